/* set_aside.h - repairs or replaces a store whose log is damaged, before the node is opened. */

#ifndef TL_TRILITHD_SET_ASIDE_H
#define TL_TRILITHD_SET_ASIDE_H

#include "options.h"
#include "trilith/security/credentials.h"

/* What this process has done about the marker file `damaged`. */
enum store_repair {
    STORE_REPAIR_NONE = 0,
    STORE_REPAIR_REBUILT, /* the log is rebuilt; the marker stays until the node has opened it */
    STORE_REPAIR_ENDED,   /* the store was set aside, or has to be kept */
};

/* Takes the next step for a store that is marked as damaged, and advances *repair. The first step
 * rebuilds the log. If that is impossible or has not helped, the files are moved into the folder
 * set-aside, provided that a member confirms that the cluster can do without the store. A suspect
 * table of group 0 prevents the rebuild only if a member confirms that. Blocks while it asks the
 * members. Returns an error only if the move fails. */
enum tl_err repair_if_damaged(const struct options *options, const struct credentials *credentials,
                              enum store_repair *repair, struct tl_fault *out_fault);

#endif
