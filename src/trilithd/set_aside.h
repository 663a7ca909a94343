/* set_aside.h - replaces a store whose log is damaged, before the node is opened. */

#ifndef TL_TRILITHD_SET_ASIDE_H
#define TL_TRILITHD_SET_ASIDE_H

#include "options.h"
#include "trilith/security/credentials.h"

/* Moves the files of a store that is marked as damaged into the folder set-aside, if a member
 * confirms that the cluster can do without the store. Blocks while it asks the members. Returns an
 * error only if the move fails. Sets *out_is_marked if the marker file `damaged` was found. */
TL_MUST_CHECK enum tl_err set_aside_if_damaged(const struct options *options,
                                               const struct credentials *credentials,
                                               bool *out_is_marked, struct tl_fault *out_fault);

#endif
