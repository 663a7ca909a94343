/* client_waiting.h - lets the command line say what it is waiting for.
 *
 * Role:       The header is not installed.
 * Thread:     the client's.
 */

#ifndef TRILITH_CLIENT_WAITING_H
#define TRILITH_CLIENT_WAITING_H

#include "trilith/client.h"

/* Makes the client call on_waiting at most once: when it is about to try all endpoints again, and
 * none has ever responded. `reason` names the last endpoint and its error. */
void client_set_on_waiting(struct trilith_client *client, void (*on_waiting)(const char *reason));

/* Makes the client call on_permanent_key at most once: when it is the first waiter for a lock whose
 * key has neither a TTL nor a lease. */
void client_set_on_permanent_key(struct trilith_client *client, void (*on_permanent_key)(void));

#endif
