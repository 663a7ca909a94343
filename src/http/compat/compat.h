/* compat.h - the older APIs, which existing scripts use.
 *
 * Role:       Serves /keys, /key-value-store* and /kvs. Each handler responds now or later.
 * Thread:     the loop thread.
 */

#ifndef TL_HTTP_COMPAT_H
#define TL_HTTP_COMPAT_H

#include "../admin/admin.h"

/* The value limit of /kvs, which is independent of --max-value-size. The body may be three times as
 * large, because a form may escape every byte. */
#define KVS_VALUE_BYTES_MAX (1536u * 1024u)
#define KVS_BODY_BYTES_MAX (3u * KVS_VALUE_BYTES_MAX + HTTP_BODY_OVERHEAD_BYTES)

void keys_serve(struct exchange *exchange);
void key_value_store_serve(struct exchange *exchange);
void key_value_store_shard_serve(struct exchange *exchange);
void key_value_store_view_serve(struct exchange *exchange);
void kvs_serve(struct exchange *exchange);
void kvs_partition_serve(struct exchange *exchange);

#endif
