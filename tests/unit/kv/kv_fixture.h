/* kv_fixture.h - a state machine with a table in memory that checks the rules of kv_table.h.
 *
 * Role:       kv_fixture.c also implements kv_table.h: an ordered array. A borrowed value is freed
 *             at the end of the batch, and a key put or deleted twice in an entry, a publish out of
 *             order or a call outside begin/end fails the test.
 * Thread:     pure.
 */

#ifndef TL_KV_FIXTURE_H
#define TL_KV_FIXTURE_H

#include "trilith/kv/kv_state.h"

struct kv_fixture {
    struct kv_table *table;
    struct kv_state state;
    uint64_t time_us;    /* the timestamp of the next log entry, incremented for each entry */
    struct buf *results; /* the results of the last transaction, valid until the next log entry */
};

/* Creates the state machine and applies the genesis entry, which is the first entry of a log. */
void kv_fixture_init(struct kv_fixture *fixture);
void kv_fixture_deinit(struct kv_fixture *fixture);

/* Applies `entry` as the next log entry, and takes ownership of it. out_result may be NULL. */
enum tl_err kv_fixture_apply(struct kv_fixture *fixture, struct buf *entry,
                             struct kv_result *out_result);
/* Applies a command, and asserts that it succeeds and that the state's digests and counts match the
 * table. */
struct kv_result kv_fixture_do(struct kv_fixture *fixture, const struct command *command);

/* Asserts that the state machine's row count and digests match the contents of the table. */
void assert_digests_are_right(const struct kv_fixture *fixture);

/* Looks up the row of a key, and returns false if there is none. The outputs are valid until the
 * table changes. */
bool kv_fixture_row(const struct kv_fixture *fixture, const char *key,
                    struct row_header *out_header, struct bytes *out_content_type,
                    struct bytes *out_value);
void assert_value(const struct kv_fixture *fixture, const char *key, const char *content_type,
                  const char *value);

/* ---- direct access to the fake table ---- */

/* Returns the bytes stored under env_key, which a test may corrupt, or NULL if the key is
 * absent. */
struct buf *kv_fake_find(const struct kv_table *table, struct bytes env_key);
void kv_fake_remove(struct kv_table *table, struct bytes env_key);
size_t kv_fake_count(const struct kv_table *table, enum env_key_kind kind);
bool kv_fake_equal(const struct kv_table *a, const struct kv_table *b);
/* Makes the n-th table lookup from now fail with TL_ERR_IO. If n is 0, no lookup fails. */
void kv_fake_fail_get(struct kv_table *table, uint32_t n);

#endif
