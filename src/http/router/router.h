/* router.h - passes each request to its handler.
 *
 * Role:       This is the entry point for every protocol.
 * Thread:     the loop thread.
 */

#ifndef TL_HTTP_ROUTER_H
#define TL_HTTP_ROUTER_H

#include "../compat/compat.h"

/* Serves an exchange after exchange_init(). The response follows now or later. */
void router_serve(struct exchange *exchange);
/* Returns the largest body that the resource with this request target accepts. */
size_t router_body_bytes_max(const struct http_server *server, struct bytes target);

#endif
