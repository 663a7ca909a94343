/* cluster.h - queries all members of a cluster, and interprets their status documents. */

#ifndef TRILITH_CLUSTER_H
#define TRILITH_CLUSTER_H

#include "../common/cli.h"

/* ---- survey.c ---- */

/* A member of the cluster, and the responses of the node that has the member's store. */
struct cli_member {
    struct json_t *entry;              /* borrowed from `members` of the survey's cluster */
    const char *address;               /* borrowed from the entry */
    char endpoint[CLI_ENDPOINT_BYTES]; /* the endpoint that has its store, or else its address */
    bool is_endpoint;                  /* true if one of the user's endpoints has led to it */
    bool is_balanced;                  /* true if `endpoint` is known to lead to other nodes too */
    struct json_t *status;             /* the member's /v1/status; NULL if it does not respond */
    struct json_t *cluster;            /* the member's /v1/cluster; NULL if it does not respond */
    struct json_t *other;              /* the /v1/status of another store at its address, or NULL */
    struct json_t *denial; /* a string that says why the credentials fail there, or NULL */
    bool lacks_security; /* true if it serves without TLS and tokens while other members use TLS */
};

struct cli_survey {
    struct json_t *cluster; /* the /v1/cluster of one endpoint */
    size_t members_count;
    struct cli_member *members;
};

/* The functions that return an exit code have printed the error, if there is one. */

/* Checks that a document of this endpoint names the command's cluster, or none. */
int cli_check_cluster(struct cli *cli, const char *verb, const char *endpoint,
                      const struct json_t *document);
/* Checks that all endpoints that respond are in one cluster, and binds cli->client to it. */
int cli_check_endpoints(struct cli *cli, const char *verb);
/* Checks the endpoints, and queries every member. The caller must call cli_survey_end(), even after
 * an error. */
int cli_survey_begin(struct cli *cli, const char *verb, struct cli_survey *out_survey);
void cli_survey_end(struct cli_survey *survey);
/* Checks that no member's address leads to another cluster or to another node. */
int cli_survey_check(struct cli *cli, const char *verb, const struct cli_survey *survey);
/* Creates a client that accepts responses only from this member, even if the member's endpoint is a
 * load balancer. Returns NULL as trilith_client_create() does. */
struct trilith_client *cli_connect_member(const struct cli *cli, const struct cli_member *member,
                                          uint32_t timeout_ms);
/* Returns the member with this address, preferably one that responds, or NULL if there is none. */
const struct cli_member *cli_survey_find(const struct cli_survey *survey, const char *address);
/* Returns the member that reports leading the group with a quorum, or NULL if none does. */
const struct cli_member *cli_survey_leader(const struct cli_survey *survey, long long group);
/* Returns the element of the document's `groups` with this number, or NULL. */
struct json_t *cli_find_group(const struct json_t *document, long long group);
/* Returns the numbers below 64 in a JSON array as a set of bits. */
uint64_t cli_group_set(const struct json_t *array);
/* Returns a new JSON array with the numbers of the set. */
struct json_t *cli_group_array(uint64_t set);
/* Returns the set of groups in a /v1/status whose `table` has this state. */
uint64_t cli_groups_with_table(const struct json_t *status, const char *state);
/* Returns the set of groups in a /v1/status whose table is damaged, whether or not a peer is
 * repairing it. */
uint64_t cli_damaged_groups(const struct json_t *status);

/* ---- cluster.c ---- */

/* Surveys and checks the cluster, and corrects the survey's `cluster` with the reports of the other
 * members. The caller must call cli_survey_end(), even after an error. */
int cli_get_cluster(struct cli *cli, const char *verb, struct cli_survey *out_survey);
/* Returns whether the member reaches a leader of the group, directly or through a relay. */
bool cli_reaches_leader(const struct cli_member *member, long long group);
/* Returns whether one of the members reports that it has no connection to the other one. */
bool cli_is_link_down(const struct cli_member *one, const struct cli_member *other);
/* Returns whether a JSON object, such as a group or a disk, reports a lack of free space. */
bool cli_is_out_of_space(const struct json_t *object);
/* Returns whether some group refuses new data for lack of space. */
bool cli_is_full(const struct json_t *cluster);
/* Returns whether too few voters of a group, a shard or the cluster are up. */
bool cli_lacks_quorum(const struct json_t *part);
/* Returns whether a cluster without shards refuses writes because of damaged tables. */
bool cli_is_too_damaged(const struct json_t *cluster);
bool cli_is_sharded(const struct json_t *cluster);
/* Corrects survey->cluster with the responses of the members that know each part best. */
void cli_correct_cluster(struct cli_survey *survey);
/* Returns whether a JSON array contains the address. */
bool cli_lists(const struct json_t *addresses, const char *address);
/* Prints the missing voters of the groups without a quorum, if there are any, and how many of them
 * must return. */
void cli_print_must_return(const struct json_t *cluster);
/* Asks for the missing voters and prints them, if the report of a change shows that some are. */
void cli_print_plan_quorum(struct cli *cli, const struct json_t *report);
/* Prints a sentence for each shard without a quorum or a leader. */
void cli_print_shard_problems(const struct json_t *cluster);
/* Prints why a replica move is blocked and how to fix that, for an element of the cluster's
 * `waiting_for`. */
void cli_print_obstacle(FILE *file, const struct json_t *obstacle);
/* Prints which nodes are open, and which secrets the nodes have. */
void cli_print_security(const struct cli_survey *survey);
/* Returns whether the client's node responds, and says that it admits requests without a token. */
bool cli_is_open(struct trilith_client *client);
/* Prints a sentence that says how many more nodes may fail. */
void cli_print_can_lose(const struct json_t *cluster);
/* Sets a table cell to the member's shard number, or to "none". */
void cli_table_set_shard(struct cli_table *table, uint32_t row, uint32_t column,
                         const struct json_t *member);

/* ---- read_only.c ---- */

/* Sets `read_only` in survey->cluster to null, or to an object with the `message` and the `tablets`
 * that are read-only. */
void cli_find_read_only(struct cli_survey *survey);
/* Prints a sentence if that field is not null. */
void cli_print_read_only(const struct json_t *cluster);

/* ---- token_table.c ---- */

/* Prints the tokens, roles and blocked names of a document like that of GET /v1/tokens. */
void cli_print_tokens(const struct json_t *root);
/* Prints a line with the heading and the strings of a JSON array, unless the array is empty. */
void cli_print_names(const char *heading, const struct json_t *names);

/* ---- summary.c ---- */

/* Returns whether the cluster has too many members for a row each. */
bool cli_is_large(const struct json_t *cluster);
/* Returns the zone of an element of `members`, or "" if the member has none. */
const char *cli_zone_of(const struct json_t *member);
bool cli_has_zones(const struct json_t *cluster);
/* Sets a table cell to the member's zone, or to "none". */
void cli_table_set_zone(struct cli_table *table, uint32_t row, uint32_t column,
                        const struct json_t *member);
/* Returns a static phrase for the fault of an element of `members`, such as "has a slow disk".
 * Returns NULL if there is no fault, or if the status table already shows the fault. */
const char *cli_describe_fault(const struct json_t *member);
/* Returns whether the member does not respond, is not ready, warns, is full, has a fault or has
 * been replaced. */
bool cli_has_problem(const struct cli_member *member);
#define CLI_DRAIN_TEXT_BYTES 512u
/* Returns whether the member is drained or has slow log commits. If so, out_text describes that. */
bool cli_describe_drain(const struct json_t *member, char out_text[CLI_DRAIN_TEXT_BYTES]);
/* Prints a table with the totals of each zone. */
void cli_print_zones(const struct cli_survey *survey);
/* Prints whether the cluster survives the loss of a zone, and which members have no zone. Prints
 * nothing if no member has a zone. */
void cli_print_zone_survival(const struct json_t *cluster);
/* Prints a duration in a suitable unit, such as "9 min". */
void cli_print_duration(unsigned long long seconds);
/* Prints whether replacements are paused or blocked, the next automatic step, and what an operator
 * must do. */
void cli_print_replacement(const struct json_t *cluster);
/* Prints which groups determine how many nodes a sharded cluster can lose. Prints nothing after the
 * loss of a quorum, or if all members are live and all shards have the cluster's tolerance. */
void cli_print_limiting_groups(const struct json_t *cluster);
/* Prints a warning if the plan in the report of a change does not survive the loss of a zone. */
void cli_print_plan_zones(const struct json_t *report);
/* Prints which shards can lose how many nodes. */
void cli_print_shard_margins(const struct json_t *cluster);

#endif
