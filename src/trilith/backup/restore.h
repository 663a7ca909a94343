/* restore.h - the state of a restore, and the parts of that verb; restore.c has their order.
 *
 * Errors:     A function that returns false has printed the reason on standard error.
 * Thread:     one, unless a function says otherwise.
 */

#ifndef TRILITH_RESTORE_H
#define TRILITH_RESTORE_H

#include <jansson.h>
#include <stdatomic.h>

#include "../common/report.h"
#include "backup.h"
#include "trilith/backup/backup_merge.h"
#include "trilith/backup/restore_intents.h"
#include "trilith/kv/kv_state.h"

#define RESTORE_PATH_BYTES 64u
static_assert(SOURCES_MAX <= BACKUP_INPUTS_MAX, "each source can be an input");

/* A data group of the new cluster. */
struct target {
    struct batch *batch; /* the batch that is being filled, or NULL */
    uint64_t rows_count;
    struct hash128 digest; /* the sum over the rows and the items of versions */
};

struct restore {
    struct cli *cli;
    uint32_t inputs_count;
    struct backup_input *inputs;
    struct backup_head heads[BACKUP_INPUTS_MAX];
    /* For each file, a lease that a cluster with shards cannot have, or 0. */
    uint64_t unshardable_leases[BACKUP_INPUTS_MAX];
    struct backup_merge merge;
    struct cut cut;     /* for a pipe, known only after its last item */
    uint32_t missing;   /* the set of groups that no input contains */
    json_t *older_keys; /* the keys from older states, for the output in JSON */
    /* The ids of the leases that the rows need, and of those that were sent, as big-endian numbers.
     * They are collected only for groups with skipped ranges. */
    struct strbuf needed_leases, sent_leases;
    uint64_t revision;                    /* the highest revision in any data group of any input */
    uint64_t time_us;                     /* the latest log time in any data group of any input */
    bool is_secured;                      /* true if the data of a source was secured */
    bool has_tried_begin;                 /* true once restore_maybe_begin() has been called */
    uint32_t targets_count;               /* 0 until the restore has begun */
    bool keeps_records;                   /* true if the idempotency records are restored */
    struct target targets[TABLETS_COUNT]; /* indexed by the group number minus 1 */
    /* Group 0 comes first in a backup, but its tokens are sent last, when all input is verified. */
    struct backup_tokens tokens;
    struct restore_intents intents;
    /* The rules of versions in each data group of the backup, or NULL, and the union of them. */
    struct buf *rule_values[TABLETS_COUNT];
    struct version_rules rules;
    struct trilith_client *client; /* the client for all requests but those with rows */
    struct client_pool *pool;
    /* The first permanent failure of a request. The flag is set before the text. */
    atomic_bool is_failed;
    char error[768];
};

/* ---- restore_sources.c ---- */

/* Checks that the input which was opened last fits the others. */
bool restore_check_input(struct restore *restore, bool is_alone);
bool restore_check_complete(struct restore *restore);
const struct group_state *restore_state_of(const struct backup_input *input, raft_group group);
/* Returns the item's lease if a cluster with shards cannot have it, and otherwise 0. Such a lease
 * has no tag, or has a key of another tablet. */
uint64_t restore_unshardable_lease_of(const struct backup_item *item);
void restore_report_unshardable(uint64_t lease);
/* Verifies the input files, and chooses the sources of each group. */
bool restore_verify_and_choose(struct restore *restore);
/* Refuses inputs of different histories, and without --allow-torn an inconsistent cut. */
bool restore_check_cut(struct restore *restore);
/* Judges a pipe after its last item, because its head shows neither intents nor rows. */
bool restore_check_pipe_end(struct restore *restore);

/* ---- restore_requests.c ---- */

/* Creates a client that makes one attempt per call, and moves to the next endpoint after a
 * failure. */
struct trilith_client *restore_create_client(const struct cli *cli);
/* Sends a POST request with retries, and returns the response's JSON, or NULL after a failure. Sets
 * *out_time_us to the log time of the response, unless it is NULL. Any thread may call this
 * function. */
json_t *restore_post(struct restore *restore, struct trilith_client *client, const char *path,
                     const char *content_type, struct bytes body, uint64_t *out_time_us);
/* Checks that the cluster responds, grants the right admin, and either has never stored a key or
 * has an incomplete restore. It changes nothing. */
bool restore_check_cluster(struct cli *cli);
/* Refuses to restore into a sharded cluster if it cannot have a lease. Only the leases of files
 * are known in advance; those of a pipe are refused later. */
bool restore_check_leases(const struct restore *restore, struct trilith_client *client);
/* Closes the cluster to clients, unless that has been tried. Returns whether it is closed. */
bool restore_maybe_begin(struct restore *restore);
bool restore_seal_and_end(struct restore *restore, struct trilith_client *client);
/* Waits until every member that can be reached has learned from group 0 that the restore is
 * complete. Until then a node still refuses clients, and an endpoint may lead to any node. */
void restore_await_members(struct cli *cli);

/* ---- restore_rows.c ---- */

bool restore_send_rows(struct restore *restore);

/* ---- restore_summary.c ---- */

void restore_put_cut(const struct cut *cut, json_t *root);
void restore_print_cut(const struct cut *cut);
void restore_print_summary(const struct restore *restore);

#endif
