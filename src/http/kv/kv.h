/* kv.h - the key/value API under /v1.
 *
 * Role:       Serves keys, locks, scans, transactions, watches, checkpoints, leases, versions and
 *             hosts. Each handler responds now or later.
 * Thread:     the loop thread.
 */

#ifndef TL_HTTP_KV_H
#define TL_HTTP_KV_H

#include "../status/status.h"

void kv_serve(struct exchange *exchange);
void scan_serve(struct exchange *exchange);
void delete_range_serve(struct exchange *exchange);
void txn_serve(struct exchange *exchange);
void watch_serve(struct exchange *exchange);
void checkpoint_serve(struct exchange *exchange);
void hosts_serve(struct exchange *exchange);
#define LEASES_PREFIX "/v1/leases/"
void leases_serve(struct exchange *exchange);
void lease_serve(struct exchange *exchange);
#define VERSIONS_PREFIX "/v1/versions/"
void version_rules_serve(struct exchange *exchange);
void versions_serve(struct exchange *exchange);
void versions_key_serve(struct exchange *exchange);

/* These functions serve op=lock and op=unlock. `command` has the type and the request's expiry. */
void lock_serve(struct exchange *exchange, struct command command, const struct query_param *holder,
                const struct query_param *wait);
void unlock_serve(struct exchange *exchange, struct command command,
                  const struct query_param *holder);
/* Ends the requests that wait for a lock, whose clients keep their places. */
void lock_waiters_stop(struct http_server *server);

/* Responds to a write of one key. */
void kv_on_written(struct exchange *exchange, enum tl_err err, const struct kv_result *result);
/* Responds to a GET of a value. */
void kv_respond_row(struct exchange *exchange, const struct row_view *row);
/* Serves a page of the indexes of versions, like a scan. */
void scan_serve_indexes(struct exchange *exchange);
/* Serves the values of many versions. */
void versions_serve_values(struct exchange *exchange);
/* Adds the members of an encoded index to a JSON object. Returns false if it does not decode. */
bool versions_add_index(struct text *text, struct bytes value);

/* ---- params.c: each function returns NULL if the parameters are valid ---- */

/* Parses a flag. "name", "name=1" and "name=true" set it; "name=0" and "name=false" do not. */
const struct failure *kv_parse_flag(struct exchange *exchange, const struct query_param *param,
                                    bool *out_is_set);
/* Sets exchange->key from the path after `prefix`, or else from the parameter, which proxies do not
 * rewrite. */
const struct failure *kv_parse_key(struct exchange *exchange, const char *prefix,
                                   const struct query_param *param);
/* Builds a range from the three parameters prefix, start and end, in this order. */
const struct failure *kv_parse_range(const struct query_param params[3],
                                     struct scan_range *out_range);
/* Checks that a cluster with shards can have a lease with this id in `group`. A cluster without
 * shards can have any id. */
const struct failure *kv_check_lease(const struct exchange *exchange, uint64_t id,
                                     raft_group group);
/* Sets ttl_s, lease and is_timed of a command for exchange->key. */
const struct failure *kv_parse_expiry(struct exchange *exchange, const struct query_param *ttl,
                                      const struct query_param *lease, struct command *command);
/* Parses a position for the groups_count data groups from first_group on, and writes their
 * revisions to out_revisions. A position of all tablets is also valid for one tablet. */
const struct failure *kv_parse_position(struct exchange *exchange, struct bytes text,
                                        raft_group first_group, uint32_t groups_count,
                                        uint64_t *out_revisions);
/* Sets exchange->options.at for a read of `group`, or of all tablets if that is GROUP_NONE. Must be
 * called after exchange_parse_options(). */
const struct failure *kv_parse_at(struct exchange *exchange, const struct query_param *at,
                                  raft_group group);
/* Returns the failure for the error of a read or watch that may have a position. */
const struct failure *kv_failure_of_read(const struct exchange *exchange, enum tl_err err);

#endif
