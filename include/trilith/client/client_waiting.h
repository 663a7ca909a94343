/* client_waiting.h - lets the command line say that it is waiting for a node.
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

#endif
