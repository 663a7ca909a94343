/* log_store_fixture.h - shared by the tests of the log store: a store in a directory of its own,
 * and a model of its expected contents.
 *
 * Thread:     one.
 */

#ifndef TL_TESTS_LOG_STORE_FIXTURE_H
#define TL_TESTS_LOG_STORE_FIXTURE_H

#include "log_entries.h"
#include "tmpdir.h"
#include "trilith/store/log_store.h"

#define FIXTURE_ENTRIES_MAX 20000u
#define FIXTURE_MAP_BYTES (256u * 1024u * 1024u)
#define FIXTURE_RETAIN_ALL UINT64_MAX / 2

extern char fixture_dir[TMPDIR_PATH_BYTES_MAX];
extern struct log_store_options
    fixture_options; /* the options with which the log store is opened next */
extern struct log_store *fixture_store;
extern struct tl_fault fixture_fault; /* the details of the fixture's last failed call */

/* The expected log of a Raft group. `entries` is indexed by log index, with NULL for absent
 * entries. */
struct log_model {
    struct log_chain chain;
    struct raft_base base;
    struct raft_hard_state hard_state;
    struct buf *entries[FIXTURE_ENTRIES_MAX];
};

void fixture_setup(void);
void fixture_teardown(void);

enum tl_err fixture_try_open(void);
void fixture_open(void); /* Opens the log store and asserts success. */
void fixture_reopen(void);

/* Creates a model of a group's log, which fixture_teardown() frees. A test may create at most 8. */
struct log_model *model_create(raft_group group);

/* Removes the model's entries from index `first` on. Later entries get the term `term`. */
void model_truncate(struct log_model *model, raft_index first, raft_term term);

/* Adds `count` entries to the model, and returns them as an array for log_op.entries. */
struct buf **model_extend(struct log_model *model, enum entry_type type, uint32_t count,
                          size_t payload_bytes);

/* Appends `count` entries to both the model and the log store, and asserts success. */
void model_append(struct log_model *model, uint32_t count, size_t payload_bytes);
void model_append_conf(struct log_model *model, enum entry_type type, size_t payload_bytes);

/* Commits one operation to the log store, and copies the resulting start of the log into the
 * model. */
enum tl_err model_commit(struct log_model *model, struct log_op *op);

/* Asserts that the log store's recovered state and entries match the model. */
void model_assert_stored(const struct log_model *model, const char *when);

/* Returns whether the newest configuration recovered for the group equals the entry's payload. */
bool fixture_conf_is(raft_group group, const struct buf *entry);

/* Reads the log entries from `first` to `last` into a static array. The next call releases them. */
enum tl_err fixture_read(raft_group group, raft_index first, raft_index last, uint32_t *out_count);
struct buf *fixture_read_entry(uint32_t i);

#endif
