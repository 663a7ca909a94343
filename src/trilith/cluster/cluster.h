/* cluster.h - queries all members of a cluster, and interprets their status documents. */

#ifndef TRILITH_CLUSTER_H
#define TRILITH_CLUSTER_H

#include "../common/cli.h"
#include "trilith/diagnosis/diagnosis.h"
#include "trilith/diagnosis/document.h"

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
    struct diagnosis diagnosis; /* empty until cli_diagnose() */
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

/* ---- cluster.c ---- */

/* Surveys, checks and diagnoses the cluster. The caller must call cli_survey_end(), even after an
 * error. */
int cli_get_cluster(struct cli *cli, const char *verb, struct cli_survey *out_survey);
/* Fills survey->diagnosis, and corrects survey->cluster with the responses of the members that know
 * each part best. `own` is NULL, or the /v1/status of a node that has no cluster yet. */
void cli_diagnose(struct cli_survey *survey, const struct json_t *own);
/* Returns the member that the diagnosis has found to lead the group, or NULL if none does. */
const struct cli_member *cli_survey_leader(const struct cli_survey *survey, long long group);
/* Returns whether the diagnosis has found no connection between the members at these positions. */
bool cli_is_link_down(const struct cli_survey *survey, size_t one, size_t other);
/* Returns whether the finding describes the state of this member alone. */
bool cli_is_about(const struct finding *finding, size_t position);
/* Returns whether the member does not respond, refuses the credentials, or has a finding of its own
 * that concerns more than its role. */
bool cli_has_problem(const struct cli_survey *survey, const struct cli_member *member);
/* Prints the findings on this topic. */
void cli_print_findings(const struct cli_survey *survey, enum finding_topic topic);
/* Asks for the missing voters and prints them, if the report of a change shows that some are. */
void cli_print_plan_quorum(struct cli *cli, const struct json_t *report);
/* Sets a table cell to the member's shard number, or to "none". */
void cli_table_set_shard(struct cli_table *table, uint32_t row, uint32_t column,
                         const struct json_t *member);

/* ---- status_security.c ---- */

/* Prints which nodes are open, and which secrets the nodes have. */
void cli_print_security(const struct cli_survey *survey);
/* Returns whether the client's node responds, and says that it admits requests without a token. */
bool cli_is_open(struct trilith_client *client);

/* ---- token_table.c ---- */

/* Prints the tokens, roles and blocked names of a document like that of GET /v1/tokens. */
void cli_print_tokens(const struct json_t *root);
/* Prints the last clients of each token, from a document of GET /v1/tokens?uses=1. */
void cli_print_token_uses(const struct json_t *root);
/* Prints a line with the label and the rights of a token, as that table shows them. */
void cli_print_rights(const char *label, const struct json_t *token);
/* Prints a line with the heading and the strings of a JSON array, unless the array is empty. */
void cli_print_names(const char *heading, const struct json_t *names);

/* ---- summary.c ---- */

/* Sets a table cell to the member's zone, or to "none". */
void cli_table_set_zone(struct cli_table *table, uint32_t row, uint32_t column,
                        const struct json_t *member);
/* Prints a table with the totals of each zone. */
void cli_print_zones(const struct cli_survey *survey);
/* Prints a warning if the plan in the report of a change does not survive the loss of a zone. */
void cli_print_plan_zones(const struct json_t *report);
/* Prints which shards can lose how many nodes. */
void cli_print_shard_margins(const struct json_t *cluster);

#endif
