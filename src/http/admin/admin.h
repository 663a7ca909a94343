/* admin.h - the administrative API.
 *
 * Role:       Serves changes of members, shards and leaders, backup and restore, maintenance,
 *             tokens, the log, and fault injection.
 * Thread:     the loop thread.
 */

#ifndef TL_HTTP_ADMIN_H
#define TL_HTTP_ADMIN_H

#include "../kv/kv.h"

#define FAULTS_PREFIX "/v1/faults/"
#define DEBUG_PREFIX "/v1/debug/"
#define SNAPSHOTS_PREFIX "/v1/snapshots/"
#define TOKENS_PREFIX "/v1/tokens/"
#define BLOCKED_NAMES_PREFIX "/v1/blocked-names/"

/* ---- arguments.c: functions with an exchange respond to an invalid request themselves ---- */

/* Parses an integer from 0 to `max`, which is below 2^53. `json` may be NULL. */
bool admin_parse_number(const struct json_t *json, uint64_t max, uint64_t *out_number);
/* Checks that the request is a POST without a query. */
bool admin_expect_post(struct exchange *exchange);
/* Checks that the request is a POST without a query, and parses its body {"group": N}. */
bool admin_expect_group(struct exchange *exchange, raft_group *out_group);
/* Checks that the request's body is empty or {}. */
bool admin_expect_empty_body(struct exchange *exchange);
/* Parses the query parameters `wait` and `timeout`, and `dry_run` unless out_is_dry_run is NULL.
 * *out_until_ns is the end of the wait, or 0 if the request does not wait. */
bool admin_parse_wait(struct exchange *exchange, bool *out_is_dry_run, uint64_t *out_until_ns);
/* Responds with 504 `in_progress` to a wait that has ended early. The message says that the member
 * at `address`, which may be NULL, has the `problem`. */
void admin_respond_in_progress(struct exchange *exchange, const char *address, const char *problem);

/* ---- members.c: changes for handlers that respond when the change is complete ----
 *
 * `address` has the form of --view. If it is invalid, a function returns the error and does not
 * call on_done. Otherwise it returns NULL and calls on_done once, now or later. In on_done,
 * exchange->change->report is valid if members_failure() returns NULL. */

const struct failure *members_change(struct exchange *exchange, enum node_change_kind kind,
                                     struct bytes address, exchange_on_changed on_done);
void members_reshard(struct exchange *exchange, uint32_t shards_count, exchange_on_changed on_done);
const struct failure *members_assign(struct exchange *exchange, struct bytes address,
                                     uint32_t shard, exchange_on_changed on_done);
/* Returns why the change has failed, or NULL if it is complete. Call it from on_done. */
const struct failure *members_failure(struct exchange *exchange, enum tl_err err);
/* The error code if no node responds at the address. */
#define MEMBERS_NODE_UNREACHABLE "node_unreachable"

/* ---- access_change.c: reads and changes of tokens, roles and blocked names ---- */

struct access_change {
    /* The step that is called with a current token cache. It either responds, or calls one of the
     * functions that write. It is called again if another request has changed the row. */
    exchange_on_resume edit;
    exchange_on_resume on_done; /* the step that responds after the change */
    bool is_repeated;           /* true if `edit` is also called again after each write */
    /* The end of the wait for the members, or 0 for two seconds after the last write. */
    uint64_t until_ns;
    /* These fields are private. */
    bool has_next_write;
    uint64_t revision; /* group 0's revision after the last write */
};

/* Reads group 0 linearizably, and calls change->edit if the caller is still an admin. The change is
 * in the pool. */
void access_change_begin(struct exchange *exchange, struct access_change *change);
/* Waits until all members have applied the change, and calls on_done. Only the `edit` of a repeated
 * change has to call this function. */
void access_change_end(struct exchange *exchange);
/* Returns whether the member with this index has not confirmed the change. */
bool access_change_lags(const struct exchange *exchange, const struct node_status *status,
                        uint32_t index);

/* These functions write a row, on the condition that it is still as the cache has it. After a
 * failure they respond. The name is valid, and all arguments may borrow from the cache. */
void access_put(struct exchange *exchange, enum access_kind kind, struct bytes name,
                struct bytes value);
void access_delete(struct exchange *exchange, enum access_kind kind, struct bytes name);
void access_put_token(struct exchange *exchange, struct bytes name, const struct token *token);
/* Deletes a token, after blocking its name if it belongs to a certificate. */
void access_remove_token(struct exchange *exchange, const struct stored_token *stored);
/* Blocks a name before another write, and calls `edit` again. Returns false and does nothing if the
 * name is blocked already. */
bool access_maybe_block(struct exchange *exchange, struct bytes name);

/* ---- operation.c ---- */

/* Adds the member `operation`: an object that describes the operation of a log entry, or null if
 * the entry has no operation that this version knows. */
void operation_add(struct text *text, const struct buf *entry);

/* ---- handlers: each responds to the exchange, now or later ---- */

void members_serve(struct exchange *exchange);
void member_serve(struct exchange *exchange);
void reshard_serve(struct exchange *exchange);
void pause_replacement_serve(struct exchange *exchange);
void drain_serve(struct exchange *exchange);
void leader_serve(struct exchange *exchange);
void read_only_serve(struct exchange *exchange);
void upgrade_serve(struct exchange *exchange);
void scrub_serve(struct exchange *exchange);
void defrag_serve(struct exchange *exchange);
void snapshots_serve(struct exchange *exchange);
void snapshot_serve(struct exchange *exchange);
void schedule_claim_serve(struct exchange *exchange);
void schedule_release_serve(struct exchange *exchange);
void schedule_record_serve(struct exchange *exchange);
void schedule_archived_serve(struct exchange *exchange);
void schedule_forget_serve(struct exchange *exchange);
void restore_begin_serve(struct exchange *exchange);
void restore_rows_serve(struct exchange *exchange);
void restore_seal_serve(struct exchange *exchange);
void restore_token_serve(struct exchange *exchange);
void restore_end_serve(struct exchange *exchange);
void tokens_serve(struct exchange *exchange);
void token_serve(struct exchange *exchange);
void blocked_name_serve(struct exchange *exchange);
void log_serve(struct exchange *exchange);
void log_raw_serve(struct exchange *exchange);
void log_verify_serve(struct exchange *exchange);
void faults_serve(struct exchange *exchange);
/* Injects the fault in the body of an inquiry, and returns the payload of the reply. */
struct buf *faults_reply(struct http_server *server, struct bytes body);
void debug_serve(struct exchange *exchange);

#endif
