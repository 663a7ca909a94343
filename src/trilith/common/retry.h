/* retry.h - repeats a request of a long command until the timeout has passed.
 *
 * Role:       libtrilith stops retrying when the nodes have waited for a quorum themselves, and
 *             after 30 s for a write of unknown outcome. A command that has done much work
 *             should wait longer. The request must be a read or a conditional write.
 * Thread:     one.
 */

#ifndef TRILITH_RETRY_H
#define TRILITH_RETRY_H

#include "trilith/client.h"

struct retry {
    uint64_t deadline_ms;
};

struct retry retry_begin(uint32_t timeout_ms);
bool retry_is_over(const struct retry *retry);
/* Pauses, and returns whether time is left. */
bool retry_pause(const struct retry *retry);
/* Returns whether the caller should send the request again, because the cluster was unavailable and
 * time is left. In that case it has paused and has cleared the response. */
bool retry_again(const struct retry *retry, enum trilith_status status,
                 struct trilith_response *response);

#endif
