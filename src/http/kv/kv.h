/* kv.h - the key/value API under /v1.
 *
 * Role:       Serves keys, scans and transactions. Each handler responds now or later.
 * Thread:     the loop thread.
 */

#ifndef TL_HTTP_KV_H
#define TL_HTTP_KV_H

#include "../status/status.h"

void kv_serve(struct exchange *exchange);
void scan_serve(struct exchange *exchange);
void txn_serve(struct exchange *exchange);

#endif
