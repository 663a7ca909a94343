/* set_aside.h - replaces a store whose log is damaged, before the node is opened. */

#ifndef TL_TRILITHD_SET_ASIDE_H
#define TL_TRILITHD_SET_ASIDE_H

#include "options.h"
#include "trilith/security/credentials.h"

/* Sets the files of a store with the mark `damaged` aside, if a member confirms that the cluster
 * can do without it. The call blocks while it asks the members. It returns an error only if the
 * move fails; *out_is_marked tells whether it has found the mark. */
TL_MUST_CHECK enum tl_err set_aside_if_damaged(const struct options *options,
                                               const struct credentials *credentials,
                                               bool *out_is_marked, struct tl_fault *out_fault);

#endif
