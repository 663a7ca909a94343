/* revision.h - reads the value that a key had with a given revision.
 *
 * Role:       Asks the lasting versions first. A version that they have never included comes from
 *             the short history. A value that was purged is never read from there.
 * Thread:     one.
 */

#ifndef TRILITH_REVISION_H
#define TRILITH_REVISION_H

#include "trilith/base/buf.h"
#include "trilith/client.h"

/* Returns whether the version leaves the key in existence. */
static inline bool version_is_present(const struct trilith_version *version)
{
    return version->change == TRILITH_CHANGE_PUT || version->change == TRILITH_CHANGE_TOUCH;
}

/* Returns the version that was written with this revision, or NULL. The result is a touch only if
 * the put before it is no longer kept. */
const struct trilith_version *revision_find(struct trilith_client *client,
                                            const struct trilith_version_index *index,
                                            uint64_t revision);

/* Returns why a result of revision_find() has no value, as a predicate of "revision N", or NULL. */
const char *revision_explain(const struct trilith_version *version);

/* Returns whether a failed trilith_versions() leaves only the short history. This includes the
 * responses of nodes that are too old to know the request. */
bool revision_lacks_index(const struct trilith_response *response);

/* Reads the value and the content type of exactly this revision, like trilith_get(). */
enum trilith_status revision_read(struct trilith_client *client, struct bytes key,
                                  uint64_t revision, struct trilith_response *out_response);

#endif
