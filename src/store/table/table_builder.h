/* table_builder.h - writes a new table in key order.
 *
 * Role:       Puts items into an LMDB file of another name, flushes it once at the end, and renames
 *             it. So a directory with a data.mdb has a complete table.
 * Thread:     one; between begin and commit the same one (LMDB's write transaction).
 */

#ifndef TL_STORE_TABLE_BUILDER_H
#define TL_STORE_TABLE_BUILDER_H

#include "trilith/wire/row.h"

struct table_builder;

/* Begins a table in an existing directory, and deletes the files of an earlier one there. Errors of
 * all functions: TL_ERR_IO, TL_ERR_NO_SPACE, TL_ERR_FULL (the map); after one of them only
 * table_builder_destroy() may be called. */
TL_MUST_CHECK enum tl_err table_builder_create(const char *dir, raft_group group, size_t map_bytes,
                                               struct table_builder **out_builder,
                                               struct tl_fault *out_fault);
void table_builder_destroy(struct table_builder *builder); /* accepts NULL; leaves the files */

/* A batch is written as a whole or not at all. Keys rise over all batches; none is the state row's.
 */
TL_MUST_CHECK enum tl_err table_builder_begin(struct table_builder *builder,
                                              struct tl_fault *out_fault);
TL_MUST_CHECK enum tl_err table_builder_put(struct table_builder *builder, struct bytes env_key,
                                            struct bytes value, struct tl_fault *out_fault);
TL_MUST_CHECK enum tl_err table_builder_commit(struct table_builder *builder,
                                               struct tl_fault *out_fault);

/* Puts the state row, and makes the table durable under its name. */
TL_MUST_CHECK enum tl_err table_builder_finish(struct table_builder *builder,
                                               const struct group_state *state, struct bytes conf,
                                               struct tl_fault *out_fault);

#endif
