/* kv_table.h - the newest rows of a group, for reads and writes of the state machine.
 *
 * Role:       The only interface of src/kv to storage. Looks up an env key in the active memtable,
 *             then in the frozen ones, then in the table; puts and deletes in the active one.
 * Thread:     the loop thread (apply).
 * Blocking:   a lookup may cause a page fault in the table.
 * Errors:     as in table.h; kv_table_fault() describes them.
 */

#ifndef TL_KV_TABLE_H
#define TL_KV_TABLE_H

#include "trilith/store/view.h"

struct kv_table;

enum tl_err kv_table_create(struct views *views, struct kv_table **out_table);
void kv_table_destroy(struct kv_table *table); /* accepts NULL */

/* Begins a batch of entries, which uses one read transaction of the table and ends with
 * kv_table_end(). Within a batch views_freeze() may be called between two entries, and
 * views_flushed() may not be called. */
enum tl_err kv_table_begin(struct kv_table *table);
void kv_table_end(struct kv_table *table);

/* Returns the newest value of env_key, including puts of the entry that is being applied. The value
 * is borrowed until kv_table_end(), even if the key is put or deleted before that. The header of a
 * row is checked; a caller that uses the value checks it with row_value_is_valid(). Returns
 * TL_ERR_NOT_FOUND if the key is absent. */
enum tl_err kv_table_get(struct kv_table *table, struct bytes env_key, struct bytes *out_value);

/* Walks the newest values from `start` on, as view_walk() does. Keys and values are borrowed until
 * kv_table_end(). on_item may call kv_table_get(), but must not put or delete. */
enum tl_err kv_table_walk(struct kv_table *table, struct bytes start, view_on_item on_item,
                          void *context);

/* Returns memory for the value that entry `index` gives env_key; the caller fills it before
 * kv_table_publish(). If an entry puts or deletes a key several times, the last write wins.
 *
 * replaced_bytes  length of the value that kv_table_get() returned, 0 if there was none; used to
 *                 estimate the cost of a flush, and to count rows (see memtable_put()). */
uint8_t *kv_table_put(struct kv_table *table, raft_index index, struct bytes env_key,
                      size_t value_bytes, size_t replaced_bytes);
void kv_table_delete(struct kv_table *table, raft_index index, struct bytes env_key);

/* Publishes the writes of entry `index` to readers. Called once for every entry, even if it wrote
 * nothing. */
void kv_table_publish(struct kv_table *table, raft_index index);

const struct tl_fault *kv_table_fault(const struct kv_table *table);

#endif
