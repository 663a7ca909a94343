/* status.h - the status documents, health checks, metrics and dashboard.
 *
 * Role:       Describes the state of the node and the cluster. No handler here changes anything.
 * Thread:     the loop thread.
 */

#ifndef TL_HTTP_STATUS_H
#define TL_HTTP_STATUS_H

#include "../exchange/exchange.h"

#define UI_PREFIX "/ui/"

/* ---- describe.c: the node's status as JSON ---- */
struct json_t;
/* Returns the address of a member, or NULL if the id is not a member's. */
const char *describe_address(const struct http_server *server, raft_id id);
/* Lists the "view" of the older APIs: the addresses of the members that are up, in the order in
 * which they were added. A node without a cluster has only its own address. The texts are borrowed
 * from `status` and `server`. Returns their number. */
uint32_t describe_view(const struct http_server *server, const struct node_status *status,
                       const char *out_addresses[CLUSTER_MEMBERS_MAX]);
/* Gets the status of a group. Returns false and zeros if this node has no replica of the group. */
bool describe_group(const struct http_server *server, const struct node_status *node,
                    raft_group group, struct node_group_status *out_status);
/* Returns the first data group that has a replica on this node. Without shards, that is
 * NODE_DATA_GROUP. */
raft_group describe_data_group(const struct node_status *node);
/* Returns whether the member with this index is connected and sends messages. Being connected is
 * not enough, because the connections of a hung process stay open. */
bool describe_is_live(const struct node_status *node, uint32_t at);
const char *describe_role(enum raft_role role);
/* Returns the role of the member with this index. */
const char *describe_member_role(const struct node_status *node, uint32_t at);
/* Returns whether the cluster is so large that data about every member from every member must be
 * avoided. */
bool describe_is_large(const struct node_status *node);
/* Adds the snapshots that this node is sending or receiving, as array `transfers`. */
void describe_transfers(const struct http_server *server, struct json_t *root);
const char *describe_stage(enum node_stage stage);
/* Returns a warning if the node has no cluster yet and has refused peers because their secret
 * differs, or if it has no valid --tls-cert. Otherwise returns NULL. */
const char *describe_security_warning(const struct http_server *server,
                                      const struct node_status *node);
/* Adds the addresses of the nodes whose links are broken by fault injection, as array `name`. */
void describe_broken_links(const struct http_server *server, struct json_t *root, const char *name);
/* Adds the numbers of waiting requests and log batches, as object `name`. */
void describe_queues(const struct http_server *server, const struct node_status *node,
                     struct json_t *root, const char *name);
/* Adds the numbers of this node's tentative writes, as object `tentative`. */
void json_put_tentative(struct json_t *root, const struct http_server *server,
                        const struct node_status *node);
/* Returns "ok", or the error code with which a leader in this state refuses writes of new data. */
const char *describe_space(enum tl_err lack);
const char *describe_digests(enum node_digests digests);
/* Adds the results of comparing a group's digests, as `digests`, `differs_at` and `differing`. */
void json_put_digests(struct json_t *group, const struct http_server *server,
                      const struct node_group_status *status);
/* Adds `read_only`, which is the message of a read-only group, and otherwise null. */
void json_put_read_only(struct json_t *group, const struct group_state *state);
void json_put_u64(struct json_t *object, const char *name, uint64_t value);
void json_put_i64(struct json_t *object, const char *name, int64_t value);
void json_put_bool(struct json_t *object, const char *name, bool value);
/* Adds a string, or null if `value` is NULL. */
void json_put_string(struct json_t *object, const char *name, const char *value);
/* Adds `survives_zone_loss`, which is null for NODE_ZONES_NONE. */
void json_put_zone_survival(struct json_t *object, enum node_zone_survival survival);
void json_put_shard(struct json_t *object, uint32_t shard); /* adds `shard`, or null for 0 */
/* Adds a set of groups, in which bit n is group n, as an array of their numbers. */
void json_put_groups(struct json_t *object, const char *name, uint64_t groups);
void json_put_hash(struct json_t *object, const char *name, struct hash128 value);
void json_put_store_id(struct json_t *object, const char *name, const struct store_id *id);
/* Returns the object named `name`, which is created if it does not exist. The result is borrowed
 * from `object`. */
struct json_t *json_put_object(struct json_t *object, const char *name);
struct json_t *json_put_array(struct json_t *object, const char *name);
struct json_t *json_add_object(struct json_t *array);
/* Adds an array with the addresses of the members. An id that is not a member's becomes null. */
void json_put_addresses(struct json_t *object, const char *name, const struct http_server *server,
                        const raft_id *ids, uint32_t ids_count);
/* Appends a document without white space to a text that has no limit. */
void text_add_document(struct text *text, const struct json_t *json);
/* Responds with a JSON document, and releases `json`. */
void respond_document(struct exchange *exchange, int status, struct json_t *json);

/* ---- the documents of /v1/status, /v1/cluster and /v1/tablets; the caller releases them ---- */

/* A brief document has no lists whose length depends on the size of the cluster, except those that
 * only the leader of group 0 knows. A brief cluster has `live_members`, a digit for each member. */
struct json_t *status_describe(struct http_server *server, bool has_hashes, bool is_brief);
struct json_t *cluster_describe(const struct http_server *server, bool is_brief);
struct json_t *tablets_describe(const struct http_server *server);

/* ---- handlers: each responds to the exchange, now or later ---- */

void status_serve(struct exchange *exchange);
void admin_serve(struct exchange *exchange);
void cluster_serve(struct exchange *exchange);
void tablets_serve(struct exchange *exchange);
void metrics_serve(struct exchange *exchange);
void livez_serve(struct exchange *exchange);
void readyz_serve(struct exchange *exchange);
void ui_serve(struct exchange *exchange);
void ui_enter(struct exchange *exchange); /* redirects to the dashboard */
void root_serve(struct exchange *exchange);

#endif
