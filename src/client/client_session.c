/* client_session.c - decides when a client sends its writes in a session.
 *
 * In a session, all writes share one Idempotency-Key and are told apart by the number in their
 * Trilith-Sequence header. An older node that does not support sessions ignores that header, and
 * would mistake the second write for a retry of the first. Two rules prevent that:
 *
 * 1. Each write gets its own random key until a response shows that the cluster supports sessions.
 * 2. The session's key is used again only if the previous write got its response from a node that
 *    supports sessions, or was certainly not executed. So if the cluster is replaced by one with
 *    older software, that cluster executes at most one write with the session's key.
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
