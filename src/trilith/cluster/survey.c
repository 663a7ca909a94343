/* survey.c - finds the members of the cluster, and checks that the nodes are the expected ones.
 *
 * An address is not an identity. A member's name may not resolve where the command runs, and its
 * address may lead to an emptied data directory or to another cluster. So endpoints are matched to
 * members by store id, and a node speaks for a member only if it has that member's store.
 *
 * An endpoint may also be a load balancer. Members are asked at their own addresses if possible.
 * For the others, the survey repeats its requests on new connections until those members respond.
 */

#include <jansson.h>
#include <stdio.h>
#include <string.h>

#include "cluster.h"
#include "trilith/base/alloc.h"
#include "trilith/base/assert.h"
#include "trilith/client/client_credentials.h"

#define NODE_TIMEOUT_MS 1000u
/* The timeout for a member of a large cluster that the cluster has lost contact with. A whole zone
 * may be silent, and members are asked in turn. */
#define LOST_NODE_TIMEOUT_MS 200u
#define NODE_LOOKUP_S 10u /* the DNS timeout; enough for a slow name server */
/* A search through a balancer is limited in rounds, each of which has one request per member. With
 * this limit, a random balancer misses a member once in nine million searches. */
#define SEARCH_ROUNDS_MAX 16u
#define SEARCH_DOWN_ROUNDS_MAX 3u /* the limit if all missing members are believed to be down */
#define SEARCH_SILENT_ROUNDS 2u   /* the rounds that a request without a response uses up */
#define SEARCH_SAME_MAX 16u       /* this many responses from only one node rule out a balancer */

/* Fetches a JSON document and adds it to `node` under `name`. If the credentials are refused, adds
 * the reason as `denial`. Returns whether the document was fetched. */
static bool add_document(struct trilith_client *client, const char *path, json_t *node,
                         const char *name)
{
    struct trilith_response response;
    enum trilith_status status;
    json_t *root = cli_get_json(client, path, &response, &status);
    if (root != NULL) cli_json_put(node, name, root);
    if (cli_is_denied(&response)) cli_json_put(node, "denial", json_string(response.message));
    trilith_response_clear(&response);
    return root != NULL;
}

static struct trilith_client *connect_node(const struct cli *cli, const char *endpoint,
                                           uint32_t timeout_ms)
{
    struct trilith_client *client = cli_connect(cli, endpoint, timeout_ms);
    if (client == NULL) return NULL;
    trilith_client_set_resolve_timeout(client, NODE_LOOKUP_S);
    trilith_client_set_single_attempt(client);
    return client;
}

/* Returns the address in a /v1/status, or `otherwise` if there is none. */
static const char *address_of(const json_t *status, const char *otherwise)
{
    const char *address = json_string_value(json_object_get(status, "address"));
    return address != NULL ? address : otherwise;
}

/* Returns an object with the node's `status` and `cluster`, as far as the node responds. Both
 * requests use one client, so that the name is looked up only once. */
static json_t *ask_node(const struct cli *cli, const char *endpoint, uint32_t timeout_ms)
{
    json_t *node = json_object();
    struct trilith_client *client = connect_node(cli, endpoint, timeout_ms);
    if (client == NULL) return node;
    if (add_document(client, "/v1/status", node, "status")) {
        trilith_client_set_node(client, address_of(json_object_get(node, "status"), ""));
        (void)add_document(client, "/v1/cluster", node, "cluster");
    }
    trilith_client_destroy(client);
    return node;
}

static bool have_same(const json_t *one, const json_t *other, const char *name)
{
    return strcmp(cli_json_text(one, name), cli_json_text(other, name)) == 0;
}

/* ---- endpoints ---- */

/* Returns the document's cluster id, or NULL if the id is all zeros: the node has no cluster
 * yet. */
static const char *cluster_id_of(const json_t *document)
{
    const char *id = json_string_value(json_object_get(document, "cluster_id"));
    return id != NULL && id[strspn(id, "0")] != '\0' ? id : NULL;
}

int cli_check_cluster(struct cli *cli, const char *verb, const char *endpoint,
                      const json_t *document)
{
    struct cli_identity *identity = &cli->identity;
    const char *id = cluster_id_of(document);
    if (id == NULL || strcmp(id, identity->cluster_id) == 0) return TRILITH_OK;
    if (identity->cluster_id[0] == '\0') {
        (void)snprintf(identity->cluster_id, sizeof identity->cluster_id, "%s", id);
        (void)snprintf(identity->endpoint, sizeof identity->endpoint, "%s", endpoint);
        trilith_client_set_cluster(cli->client, id);
        return TRILITH_OK;
    }
    (void)fprintf(stderr,
                  "trilith: %s: the nodes are in different clusters: %s is in %s, %s is in %s\n",
                  verb, identity->endpoint, identity->cluster_id, endpoint, id);
    return TRILITH_ERROR;
}

/* Adds the result of ask_node() for each endpoint to `nodes`. */
static int ask_endpoints(struct cli *cli, const char *verb, json_t *nodes)
{
    int code = TRILITH_OK;
    for (const char *at = cli->endpoints; *at != '\0'; at += *at == ',') {
        char endpoint[CLI_ENDPOINT_BYTES];
        size_t count = strcspn(at, ",");
        (void)snprintf(endpoint, sizeof endpoint, "%.*s", (int)count, at);
        at += count;
        json_t *node = ask_node(cli, endpoint, NODE_TIMEOUT_MS);
        const json_t *status = json_object_get(node, "status");
        if (cli_check_cluster(cli, verb, endpoint, status) != TRILITH_OK) code = TRILITH_ERROR;
        cli_json_put(nodes, endpoint, node);
    }
    return code;
}

int cli_check_endpoints(struct cli *cli, const char *verb)
{
    if (strchr(cli->endpoints, ',') == NULL) return TRILITH_OK;
    json_t *nodes = json_object();
    int code = ask_endpoints(cli, verb, nodes);
    json_decref(nodes);
    return code;
}

/* ---- members ---- */

/* Gets the list of members. It prefers an endpoint that is known to have one. */
static int ask_cluster(struct cli *cli, const char *verb, json_t *nodes, json_t **out_cluster)
{
    const char *endpoint;
    json_t *node;
    json_object_foreach(nodes, endpoint, node)
    {
        const json_t *cluster = json_object_get(node, "cluster");
        if (json_array_size(json_object_get(cluster, "members")) == 0) continue;
        *out_cluster = json_deep_copy(cluster); /* the caller changes it */
        return cli_check_cluster(cli, verb, endpoint, cluster);
    }
    struct trilith_response response;
    enum trilith_status status;
    *out_cluster = cli_get_json(cli->client, "/v1/cluster", &response, &status);
    int code =
        *out_cluster == NULL
            ? cli_report(&response, status, verb)
            : cli_check_cluster(cli, verb, trilith_client_endpoint(cli->client), *out_cluster);
    trilith_response_clear(&response);
    /* The client may have waited for an endpoint to start, which outdates `nodes`. */
    bool has_members = json_array_size(json_object_get(*out_cluster, "members")) > 0;
    return code == TRILITH_OK && has_members ? ask_endpoints(cli, verb, nodes) : code;
}

/* Returns the endpoint that has the member's store; otherwise one that has its address with another
 * store; otherwise NULL. */
static const char *find_endpoint(json_t *nodes, const struct cli_member *member)
{
    const char *found = NULL;
    const char *endpoint;
    json_t *node;
    json_object_foreach(nodes, endpoint, node)
    {
        const json_t *status = json_object_get(node, "status");
        if (!json_is_string(json_object_get(status, "store_id"))) continue;
        if (have_same(status, member->entry, "store_id")) return endpoint;
        if (have_same(status, member->entry, "address")) found = endpoint;
    }
    return found;
}

static void clear_member(struct cli_member *member)
{
    json_decref(TL_TAKE(&member->status));
    json_decref(TL_TAKE(&member->cluster));
    json_decref(TL_TAKE(&member->other));
    json_decref(TL_TAKE(&member->denial));
}

/* Asks the member at its own address, unless one of `nodes`, which may be NULL, is that member. */
static void ask_member(const struct cli *cli, json_t *nodes, json_t *entry, uint32_t timeout_ms,
                       struct cli_member *out_member)
{
    *out_member = (struct cli_member){.entry = entry, .address = cli_json_text(entry, "address")};
    const char *endpoint = find_endpoint(nodes, out_member);
    if (endpoint != NULL) {
        (void)snprintf(out_member->endpoint, sizeof out_member->endpoint, "%s", endpoint);
    } else {
        cli_member_endpoint(cli, out_member->address, out_member->endpoint);
        endpoint = out_member->endpoint;
    }

    json_t *known = json_object_get(nodes, endpoint);
    out_member->is_endpoint = known != NULL;
    json_t *node = known != NULL ? json_incref(known) : ask_node(cli, endpoint, timeout_ms);

    json_t *status = json_incref(json_object_get(node, "status"));
    out_member->denial = json_incref(json_object_get(node, "denial"));
    if (have_same(status, entry, "store_id")) {
        out_member->status = status;
        out_member->cluster = json_incref(json_object_get(node, "cluster"));
    } else {
        out_member->other = status;
    }
    json_decref(node);
}

/* Prefers the member's own address to the endpoint that has led to the member, because that
 * endpoint may be a balancer. */
static void maybe_bypass_endpoint(const struct cli *cli, struct cli_member *member)
{
    const char *address = member->endpoint + strlen(client_scheme_of(member->endpoint));
    if (member->status == NULL || strcmp(address, member->address) == 0) return;
    struct cli_member direct;
    ask_member(cli, NULL, member->entry, NODE_TIMEOUT_MS, &direct);
    direct.is_endpoint = true;
    if (direct.cluster != NULL) {
        clear_member(member);
        *member = direct;
    } else {
        clear_member(&direct);
    }
}

/* ---- balancers ---- */

/* The search for members through one endpoint. */
struct search {
    struct cli_survey *survey;
    const char *endpoint;
    bool wants_status;              /* true to collect /v1/status, false for /v1/cluster */
    char first[CLI_ENDPOINT_BYTES]; /* the first node that has responded */
    bool is_balancer;               /* true once another node has responded */
};

static bool is_wanted(const struct search *search, const struct cli_member *member)
{
    if (search->wants_status) return member->status == NULL;
    return member->status != NULL && member->cluster == NULL &&
           strcmp(member->endpoint, search->endpoint) == 0;
}

/* Returns how many requests the search is worth; 0 if it is complete. */
static size_t search_requests_max(const struct search *search)
{
    size_t rounds = 0;
    for (size_t i = 0; i < search->survey->members_count; i++) {
        const struct cli_member *member = &search->survey->members[i];
        if (!is_wanted(search, member)) continue;
        bool is_up = member->status != NULL || json_is_true(json_object_get(member->entry, "live"));
        rounds = TL_MAX(rounds, is_up ? SEARCH_ROUNDS_MAX : SEARCH_DOWN_ROUNDS_MAX);
    }
    size_t count = rounds * search->survey->members_count;
    return search->is_balancer ? count : TL_MIN(count, SEARCH_SAME_MAX);
}

/* Gives the document that `node` has sent to the member that lacks it. */
static void assign_document(const struct search *search, const char *node, json_t *document)
{
    if (search->wants_status && !json_is_string(json_object_get(document, "store_id"))) return;
    for (size_t i = 0; i < search->survey->members_count; i++) {
        struct cli_member *member = &search->survey->members[i];
        if (!is_wanted(search, member)) continue;
        if (!search->wants_status) {
            if (strcmp(node, address_of(member->status, member->address)) != 0) continue;
            member->cluster = json_incref(document);
        } else if (have_same(document, member->entry, "store_id")) {
            clear_member(member);
            member->status = json_incref(document);
            member->is_endpoint = true;
            (void)snprintf(member->endpoint, sizeof member->endpoint, "%s", search->endpoint);
        } else if (member->other == NULL && have_same(document, member->entry, "address")) {
            member->other = json_incref(document);
        }
    }
}

/* Requests one kind of document, each time on a new connection, until no member lacks it. Any
 * node's response is useful, so a node that hangs does not hide the others. */
static int search_documents(struct cli *cli, const char *verb, struct search *search)
{
    int code = TRILITH_OK;
    for (size_t count = 0; code == TRILITH_OK && count < search_requests_max(search); count++) {
        struct trilith_client *client = connect_node(cli, search->endpoint, NODE_TIMEOUT_MS);
        if (client == NULL) break;

        struct trilith_response response;
        enum trilith_status status;
        const char *path = search->wants_status ? "/v1/status" : "/v1/cluster";
        json_t *document = cli_get_json(client, path, &response, &status);

        if (response.http_status == 0) {
            count += SEARCH_SILENT_ROUNDS * search->survey->members_count - 1;
        } else if (document != NULL) {
            if (search->first[0] == '\0')
                memcpy(search->first, response.node, sizeof search->first);
            search->is_balancer |= strcmp(search->first, response.node) != 0;
            code = cli_check_cluster(cli, verb, search->endpoint, document);
            assign_document(search, response.node, document);
        }

        json_decref(document);
        trilith_response_clear(&response);
        trilith_client_destroy(client);
    }
    return code;
}

/* Looks for the members that have not responded behind an endpoint, unless the endpoint is a
 * member's own address. `status` is the endpoint's first response, or NULL. */
static int search_endpoint(struct cli *cli, const char *verb, const char *endpoint,
                           const json_t *status, struct cli_survey *survey)
{
    if (cli_survey_find(survey, endpoint + strlen(client_scheme_of(endpoint))) != NULL) {
        return TRILITH_OK;
    }
    struct search search = {.survey = survey, .endpoint = endpoint, .wants_status = true};
    (void)snprintf(search.first, sizeof search.first, "%s", address_of(status, ""));
    int code = search_documents(cli, verb, &search);
    search.wants_status = false;
    if (code == TRILITH_OK) code = search_documents(cli, verb, &search);
    for (size_t i = 0; i < survey->members_count && search.is_balancer; i++) {
        survey->members[i].is_balanced |= strcmp(survey->members[i].endpoint, endpoint) == 0;
    }
    return code;
}

/* Handles the endpoints that may be balancers. A sole endpoint is searched even if its first
 * request has failed, because that may have gone to a node that hangs. */
static int search_endpoints(struct cli *cli, const char *verb, json_t *nodes,
                            struct cli_survey *survey)
{
    /* With an endpoint for each member, the members' own addresses are probably of no use. */
    bool has_few = json_object_size(nodes) < survey->members_count;
    for (size_t i = 0; i < survey->members_count && has_few; i++) {
        maybe_bypass_endpoint(cli, &survey->members[i]);
    }
    const char *endpoint;
    json_t *node;
    json_object_foreach(nodes, endpoint, node)
    {
        const json_t *status = json_object_get(node, "status");
        if (status == NULL && json_object_size(nodes) > 1) continue;
        int code = search_endpoint(cli, verb, endpoint, status, survey);
        if (code != TRILITH_OK) return code;
    }
    return TRILITH_OK;
}

/* ---- the survey ---- */

/* Asks without TLS, and therefore without the token. The response is trusted only for a warning. */
static bool serves_openly(const char *endpoint)
{
    struct trilith_client *client =
        trilith_client_create(endpoint + strlen(client_scheme_of(endpoint)), NODE_TIMEOUT_MS);
    if (client == NULL) return false;
    trilith_client_set_single_attempt(client);
    bool is_open = cli_is_open(client);
    trilith_client_destroy(client);
    return is_open;
}

/* Replaces the advice `old` at the end of the member's denial message with `advice`. Returns false
 * if the message does not contain `old`. */
static bool replace_advice(struct cli_member *member, const char *old, const char *advice)
{
    const char *text = json_string_value(member->denial);
    const char *found = text != NULL ? strstr(text, old) : NULL;
    if (found == NULL) return false;
    json_t *denial = json_sprintf("%.*s%s", (int)(found - text), text, advice);
    json_decref(member->denial);
    member->denial = denial;
    return true;
}

/* Corrects the advice in TLS errors. The client library sees only one node, and so suggests other
 * client options. If the same options work with another member, the node is at fault. */
static void correct_advice(const struct cli *cli, struct cli_survey *survey)
{
    bool has_verified = false;
    for (size_t i = 0; i < survey->members_count; i++) {
        const struct cli_member *member = &survey->members[i];
        has_verified |=
            member->status != NULL && client_uses_tls(member->endpoint, cli->credentials);
    }
    for (size_t i = 0; i < survey->members_count && has_verified; i++) {
        struct cli_member *member = &survey->members[i];
        (void)replace_advice(member, CLIENT_ADVICE_CA,
                             "the certificates of other members are accepted, so compare this "
                             "node's --secret-file and --tls-cert with theirs");
        if (replace_advice(member, CLIENT_ADVICE_PLAIN,
                           "other members have TLS, so start it with their --secret-file")) {
            member->lacks_security = serves_openly(member->endpoint);
        }
    }
}

int cli_survey_begin(struct cli *cli, const char *verb, struct cli_survey *out_survey)
{
    *out_survey = (struct cli_survey){};
    json_t *nodes = json_object();
    int code = ask_endpoints(cli, verb, nodes);
    if (code == TRILITH_OK) code = ask_cluster(cli, verb, nodes, &out_survey->cluster);

    const json_t *entries = json_object_get(out_survey->cluster, "members");
    if (code == TRILITH_OK && json_array_size(entries) > 0) {
        out_survey->members_count = json_array_size(entries);
        out_survey->members = xcalloc(out_survey->members_count, sizeof *out_survey->members);
    }

    for (size_t i = 0; i < out_survey->members_count; i++) {
        json_t *entry = json_array_get(entries, i);
        bool is_lost =
            document_is_large(out_survey->cluster) && json_is_false(json_object_get(entry, "live"));
        ask_member(cli, nodes, entry, is_lost ? LOST_NODE_TIMEOUT_MS : NODE_TIMEOUT_MS,
                   &out_survey->members[i]);
    }

    /* Members that have not responded may still be reachable through an endpoint that is a
     * balancer. */
    if (code == TRILITH_OK) code = search_endpoints(cli, verb, nodes, out_survey);
    correct_advice(cli, out_survey);
    json_decref(nodes);
    return code;
}

void cli_survey_end(struct cli_survey *survey)
{
    for (size_t i = 0; i < survey->members_count; i++) clear_member(&survey->members[i]);
    free(survey->members);
    json_decref(survey->cluster);
    diagnosis_deinit(&survey->diagnosis);
    *survey = (struct cli_survey){};
}

/* A new store at the member's address is not an error unless it belongs to another cluster, because
 * replacing a disk passes through that state. */
int cli_survey_check(struct cli *cli, const char *verb, const struct cli_survey *survey)
{
    int code = TRILITH_OK;
    for (size_t i = 0; i < survey->members_count; i++) {
        const struct cli_member *member = &survey->members[i];
        if (member->other == NULL) continue;
        if (cli_check_cluster(cli, verb, member->endpoint, member->other) == TRILITH_OK &&
            have_same(member->other, member->entry, "address")) {
            continue;
        }

        (void)fprintf(stderr,
                      "trilith: %s: the member %s has the store %s, but the node at that address "
                      "is %s with the store %s\n",
                      verb, member->address, cli_json_text(member->entry, "store_id"),
                      cli_json_text(member->other, "address"),
                      cli_json_text(member->other, "store_id"));
        code = TRILITH_ERROR;
    }
    return code;
}

struct trilith_client *cli_connect_member(const struct cli *cli, const struct cli_member *member,
                                          uint32_t timeout_ms)
{
    struct trilith_client *client = cli_connect(cli, member->endpoint, timeout_ms);
    if (client != NULL)
        trilith_client_set_node(client, address_of(member->status, member->address));
    return client;
}

const struct cli_member *cli_survey_find(const struct cli_survey *survey, const char *address)
{
    const struct cli_member *found = NULL;
    for (size_t i = 0; i < survey->members_count; i++) {
        const struct cli_member *member = &survey->members[i];
        if (strcmp(member->address, address) != 0) continue;
        if (found == NULL || member->status != NULL) found = member;
    }
    return found;
}
