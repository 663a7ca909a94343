/* client_session.c - decides when a client sends its writes in a session.
 *
 * A node without sessions ignores Trilith-Sequence, and would take the second write of a session
 * for a retry of the first. Two rules prevent that:
 *
 * 1. A client sends plain keys until a response has shown that the cluster has sessions.
 * 2. A session continues only if a node with sessions has responded to its last write, or that
 *    write was certainly not executed. So a cluster that is replaced by an older one gets at most
 *    one write with the session's key.
 */

#include <string.h>

#include "client_internal.h"

#define FORMAT_VERSION_SESSIONS 5u

static bool has_sessions(const struct trilith_response *response)
{
    return response->format_version >= FORMAT_VERSION_SESSIONS;
}

enum client_key client_key_after_refusal(enum client_key key,
                                         const struct trilith_response *response)
{
    if (key == CLIENT_KEY_PLAIN && has_sessions(response) &&
        strcmp(response->code, "too_many_idempotency_keys") == 0) {
        return CLIENT_KEY_SESSION;
    }
    if (key == CLIENT_KEY_SESSION && !has_sessions(response) &&
        strcmp(response->code, "not_enabled") == 0) {
        return CLIENT_KEY_PLAIN;
    }
    return key;
}

void client_session_update(struct client_session *session, enum client_key key,
                           enum trilith_status status, const struct trilith_response *response)
{
    if (key == CLIENT_KEY_NONE) return;
    if (response->http_status != 0) session->is_enabled = has_sessions(response);
    /* These errors mean that another process, such as a clone of this virtual machine, has used the
     * session's idempotency key. */
    bool is_shared = strcmp(response->code, "stale_sequence") == 0 ||
                     strcmp(response->code, "idempotency_key_reused") == 0;
    bool is_unconfirmed = status == TRILITH_UNKNOWN && !has_sessions(response);
    if (!session->is_enabled || is_shared || is_unconfirmed) session->sequence = 0;
}
