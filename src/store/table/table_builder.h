/* table_builder.h - writes a new table in key order.
 *
 * Role:       Puts items into an LMDB file with a temporary name, flushes it once at the end, and
 *             renames it. So a directory with a data.mdb has a complete table.
 * Thread:     one at a time; a batch must stay on one thread (LMDB's write transaction).
 */

#ifndef TL_STORE_TABLE_BUILDER_H
#define TL_STORE_TABLE_BUILDER_H

#include "trilith/wire/row.h"

/* A size of a batch that makes commits cheap, and needs little memory. */
#define TABLE_BUILDER_BATCH_BYTES (1024u * 1024u)

struct table_builder;

/* Begins a table in an existing directory, and deletes the files of an earlier table there. Errors
 * of all functions: TL_ERR_IO, TL_ERR_NO_SPACE, TL_ERR_FULL (the map); after an error only
 * table_builder_destroy() may be called. */
enum tl_err table_builder_create(const char *dir, raft_group group, size_t map_bytes,
                                 struct table_builder **out_builder, struct tl_fault *out_fault);
void table_builder_destroy(struct table_builder *builder); /* accepts NULL; leaves the files */

/* These three functions write a batch of items. Keys must increase across all batches,
 * and must not include the state row's key.
 */
enum tl_err table_builder_begin(struct table_builder *builder, struct tl_fault *out_fault);
enum tl_err table_builder_put(struct table_builder *builder, struct bytes env_key,
                              struct bytes value, struct tl_fault *out_fault);
enum tl_err table_builder_commit(struct table_builder *builder, struct tl_fault *out_fault);

/* Writes an item of a batch in any order of keys, unless the table has the key already. */
enum tl_err table_builder_insert(struct table_builder *builder, struct bytes env_key,
                                 struct bytes value, bool *out_is_new, struct tl_fault *out_fault);

/* Writes the state row, flushes the table, and renames it to its final name. In rare cases
 * the table has to be copied first; that fails with TL_ERR_NO_SPACE when less than free_bytes_min
 * is free. */
enum tl_err table_builder_finish(struct table_builder *builder, const struct group_state *state,
                                 struct bytes conf, uint64_t free_bytes_min,
                                 struct tl_fault *out_fault);

#endif
