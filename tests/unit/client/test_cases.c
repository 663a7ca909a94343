/* Runs the cases of clients/cases.json, which the client libraries of all languages share. */

#include <jansson.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#include "client_internal.h"
#include "scene.h"
#include "tests/lib/net_names.h"
#include "tests/lib/unit.h"

static json_t *cases;

static void load_cases(void)
{
    cases = json_load_file(TL_SRCDIR "/clients/cases.json", JSON_ALLOW_NUL, NULL);
}

static void free_cases(void)
{
    json_decref(cases);
}

TestSuite(cases, .init = load_cases, .fini = free_cases, .timeout = 600);

/* Returns a test case from the named table of cases.json, or NULL after the last case. */
static json_t *row_of(const char *table, size_t index)
{
    json_t *row = json_array_get(json_object_get(cases, table), index);
    cr_assert(row != NULL || index > 0, "cases.json has no %s", table);
    return row;
}

static const char *text_of(const json_t *row, const char *name)
{
    return json_string_value(json_object_get(row, name));
}

struct key {
    char data[4096 + 1];
    size_t bytes;
};

/* Converts a string or an array of numbers to bytes. */
static struct key key_of(const json_t *row, const char *name)
{
    const json_t *json = json_object_get(row, name);
    struct key key = {.bytes = json_string_length(json)};
    if (key.bytes > 0) memcpy(key.data, json_string_value(json), key.bytes);
    for (; key.bytes < json_array_size(json); key.bytes++) {
        key.data[key.bytes] = (char)json_integer_value(json_array_get(json, key.bytes));
    }
    return key;
}

/* Formats a test case's response as HTTP text, which is freed with the test cases. Returns NULL for
 * a response that is to be lost. */
static const char *format_response(json_t *response)
{
    int status = (int)json_integer_value(json_object_get(response, "status"));
    if (status == 0 || text_of(response, "http") != NULL) return text_of(response, "http");
    char headers[256] = "";
    json_t *fields = json_object_get(response, "headers");
    for (void *at = json_object_iter(fields); at != NULL; at = json_object_iter_next(fields, at)) {
        snprintf(headers + strlen(headers), sizeof headers - strlen(headers), "%s: %s\r\n",
                 json_object_iter_key(at), json_string_value(json_object_iter_value(at)));
    }
    char *json = json_dumps(json_object_get(response, "body"), 0);
    const char *body = json != NULL ? json : text_of(response, "body");
    json_t *http = json_sprintf(HEAD("%d") "%s\r\n%s", status, headers, body);
    free(json);
    json_object_set_new(response, "http", http);
    return json_string_value(http);
}

static void scene_begin_row(struct scene *scene, const json_t *row)
{
    const json_t *names = json_object_get(row, "responses");
    const json_t *responses = json_object_get(cases, "responses");
    *scene = (struct scene){.servers = {{.responses_count = (uint32_t)json_array_size(names)}}};
    for (size_t i = 0; i < json_array_size(names); i++) {
        const char *name = json_string_value(json_array_get(names, i));
        scene->servers[0].responses[i] = format_response(json_object_get(responses, name));
    }
    scene_begin(scene, 1, 60000);
}

/* Runs the events of a step. `began_ns` has the gets in flight at each node, the oldest first. */
static void run_step(const struct client_replicas *replicas, const char *step,
                     uint64_t began_ns[3][16])
{
    char *event;
    uint64_t now_ns = strtoull(step, &event, 10) * 1000000u;
    for (; *event != '\0'; event += 3) {
        struct client_replica *node = replicas->of_tablets[0][event[2] - 'a'];
        uint64_t *gets = began_ns[event[2] - 'a'];
        if (event[1] == '+') {
            const struct client_replica *follower = client_replicas_choose(replicas, 1, now_ns);
            cr_assert_eq(follower != NULL ? follower->address[0] : 'a', event[2], "%s", step);
            gets[node->own_gets_count] = now_ns;
            client_replica_begin_get(node);
        } else {
            client_replica_end_get(node, event[1] == '-', gets[0], now_ns);
            memmove(gets, gets + 1, node->own_gets_count * sizeof *gets);
        }
    }
}

Test(cases, replicas)
{
    json_t *tablets = json_pack("[{s:s,s:[s,s,n,s,s]}]", "leader", "a:1", "replicas", "b:1", "a:1",
                                "x/y:1", "c:1");
    json_t *row;
    for (size_t i = 0; (row = row_of("replicas", i)) != NULL; i++) {
        struct client_replicas *replicas = client_replicas_create(tablets, NULL);
        uint64_t began_ns[3][16] = {};
        const json_t *steps = json_object_get(row, "steps");
        for (size_t k = 0; k < json_array_size(steps); k++)
            run_step(replicas, json_string_value(json_array_get(steps, k)), began_ns);
        for (uint32_t k = 0; k < replicas->nodes_count; k++) {
            struct client_replica *node = &replicas->nodes[k];
            while (node->own_gets_count > 0) client_replica_end_get(node, false, 0, 0);
        }
        free(replicas);
    }
    json_decref(tablets);
}

Test(cases, groups)
{
    json_t *row;
    for (size_t i = 0; (row = row_of("groups", i)) != NULL; i++) {
        struct client_replicas *replicas = client_replicas_create(
            client_replicas_find_tablets(json_object_get(row, "body")), NULL);
        json_int_t tablet = json_integer_value(json_object_get(row, "tablet"));
        for (size_t k = 0; k < CLIENT_TABLET_REPLICAS_MAX; k++) {
            const char *name = json_string_value(json_array_get(json_object_get(row, "nodes"), k));
            const struct client_replica *node =
                replicas != NULL ? replicas->of_tablets[tablet - 1][k] : NULL;
            cr_assert_str_eq(node != NULL ? node->address : "", name != NULL ? name : "");
        }
        free(replicas);
    }
}

static void expect_urls(const char *list, const char *expected)
{
    char urls[1024] = "";
    for (int at = 0; *list != '\0';) {
        char endpoint[CLIENT_ENDPOINT_BYTES_MAX];
        cr_assert_null(client_endpoint_parse(&list, endpoint));
        at += snprintf(urls + at, sizeof urls - (size_t)at, ",%s%s",
                       strstr(endpoint, "://") != NULL ? "" : "http://", endpoint);
    }
    cr_assert_str_eq(urls + 1, expected);
}

Test(cases, tablets_escapes_etags_and_endpoints)
{
    json_t *row;
    for (size_t i = 0; (row = row_of("tablets", i)) != NULL; i++) {
        struct key key = key_of(row, "key");
        json_int_t tablet = json_integer_value(json_object_get(row, "tablet"));
        cr_assert_eq(client_tablet_of_key(key.data, key.bytes), tablet, "row %zu", i);
    }
    for (size_t i = 0; (row = row_of("escapes", i)) != NULL; i++) {
        struct key key = key_of(row, "bytes");
        char *path = client_kv_path(key.data, key.bytes, "");
        const char *prefix =
            json_is_true(json_object_get(row, "in_query")) ? "/v1/kv/?key=" : "/v1/kv/";
        cr_assert_eq(strncmp(path, prefix, strlen(prefix)), 0, "%s", path);
        cr_assert_str_eq(path + strlen(prefix), text_of(row, "escaped"));
        free(path);
    }
    for (size_t i = 0; (row = row_of("etags", i)) != NULL; i++) {
        char line[64];
        struct trilith_response response = {};
        snprintf(line, sizeof line, "ETag: %s\r\n", text_of(row, "etag"));
        client_on_header(line, 1, strlen(line), &response);
        cr_assert_eq(response.revision, strtoull(text_of(row, "revision"), NULL, 10), "%s", line);
    }
    for (size_t i = 0; (row = row_of("endpoints", i)) != NULL; i++) {
        struct trilith_client *client = trilith_client_create(text_of(row, "text"), 100);
        cr_assert_eq(client != NULL, text_of(row, "urls") != NULL, "row %zu", i);
        if (client != NULL) expect_urls(text_of(row, "text"), text_of(row, "urls"));
        trilith_client_destroy(client);
    }
}

Test(cases, json)
{
    json_t *row;
    for (size_t i = 0; (row = row_of("json", i)) != NULL; i++) {
        struct key key = key_of(row, "bytes");
        struct trilith_condition condition = {.kind = TRILITH_IF_VALUE};
        condition.key = condition.value = key.data;
        condition.key_bytes = condition.value_bytes = key.bytes;
        char *text = client_encode_transaction(
            &(struct trilith_transaction){.conditions = &condition, .conditions_count = 1});
        json_t *root = json_loads(text, JSON_ALLOW_NUL, NULL);
        json_t *members = json_array_get(json_object_get(root, "if"), 0);
        cr_assert(json_equal(members, json_object_get(row, "members")), "%s", text);
        json_decref(root);
        free(text);
    }
}

static void expect_put_members(const struct trilith_write_options *options, json_t *members)
{
    const struct trilith_op op = {.kind = TRILITH_OP_PUT,
                                  .key = "k",
                                  .key_bytes = 1,
                                  .ttl_s = options->ttl_s,
                                  .keeps_expiry = options->keeps_expiry};
    char *text = client_encode_transaction(
        &(struct trilith_transaction){.then_ops = &op, .then_ops_count = 1});
    json_t *root = json_loads(text, 0, NULL);
    json_t *expected = json_pack("{ssssss}", "op", "put", "key", "k", "value", "");
    json_object_update(expected, members);
    cr_assert(json_equal(json_array_get(json_object_get(root, "then"), 0), expected), "%s", text);
    json_decref(expected);
    json_decref(root);
    free(text);
}

Test(cases, writes)
{
    static struct scene scene;
    const char *ok = format_response(json_object_get(json_object_get(cases, "responses"), "ok"));
    json_t *row;
    for (size_t i = 0; (row = row_of("writes", i)) != NULL; i++) {
        const json_t *given = json_object_get(row, "options");
        const struct trilith_write_options options = {
            .if_match = (uint64_t)json_integer_value(json_object_get(given, "if_revision")),
            .if_absent = json_is_false(json_object_get(given, "if_exists")),
            .if_exists = json_is_true(json_object_get(given, "if_exists")),
            .ttl_s = (uint32_t)json_integer_value(json_object_get(given, "ttl")),
            .keeps_expiry = json_is_true(json_object_get(given, "keep_expiry"))};
        scene = (struct scene){.servers = {{.responses = {ok}, .responses_count = 1}}};
        scene_begin(&scene, 1, 60000);
        cr_assert_eq(trilith_put(scene.client, "k", 1, "", 0, &options, &scene.response),
                     TRILITH_OK);
        scene_end(&scene);

        char line[64];
        snprintf(line, sizeof line, "PUT /v1/kv/k%s HTTP", text_of(row, "query"));
        expect_request(&scene.servers[0], 0, line);
        if (text_of(row, "header") != NULL) {
            expect_request(&scene.servers[0], 0, text_of(row, "header"));
        } else {
            cr_assert_null(strstr(scene.servers[0].requests[0], "Match: "), "row %zu", i);
            expect_put_members(&options, json_object_get(row, "members"));
        }
    }
}

Test(cases, retries)
{
    static struct scene scene;
    json_t *row;
    for (size_t i = 0; (row = row_of("retries", i)) != NULL; i++) {
        scene_begin_row(&scene, row);
        bool is_put = strcmp(text_of(row, "call"), "put") == 0;
        enum trilith_status status =
            is_put ? trilith_put(scene.client, "k", 1, "", 0, NULL, &scene.response)
                   : trilith_get(scene.client, "k", 1, NULL, &scene.response);
        const char *outcome = status == TRILITH_UNKNOWN ? "unknown" : "not_executed";
        const char *result = status == TRILITH_OK ? "ok" : outcome;
        uint32_t count = scene.servers[0].responses_count;
        cr_assert_str_eq(result, text_of(row, "result"), "row %zu: %s", i, result);
        cr_assert_eq(scene.response.attempts_count, count, "row %zu", i);
        scene_end(&scene);
        char keys[3 * RESPONSES_MAX + 1] = "";
        for (size_t j = 0; j < count; j++) {
            snprintf(keys + strlen(keys), sizeof keys - strlen(keys), " %s", is_put ? "a1" : "-");
        }
        expect_keys(&scene.servers[0], keys + 1);
    }
}

static uint64_t nonce_of(const char *request)
{
    const char *header = strstr(request, "Trilith-Nonce: ");
    cr_assert_not_null(header);
    return strtoull(strchr(header, ' '), NULL, 10);
}

Test(cases, sessions)
{
    static struct scene scene;
    json_t *row;
    for (size_t i = 0; (row = row_of("sessions", i)) != NULL; i++) {
        scene_begin_row(&scene, row);
        for (json_int_t left = json_integer_value(json_object_get(row, "puts")); left > 0; left--) {
            (void)trilith_put(scene.client, "k", 1, "", 0, NULL, &scene.response);
            trilith_response_clear(&scene.response);
        }
        scene_end(&scene);
        char keys[128] = "";
        const json_t *requests = json_object_get(row, "requests");
        for (size_t j = 0; j < json_array_size(requests); j++) {
            snprintf(keys + strlen(keys), sizeof keys - strlen(keys), " %s",
                     json_string_value(json_array_get(requests, j)));
            for (size_t k = 0; k < j; k++) {
                const struct server *server = &scene.servers[0];
                cr_assert_eq(nonce_of(server->requests[j]) == nonce_of(server->requests[k]),
                             json_equal(json_array_get(requests, j), json_array_get(requests, k)));
            }
        }
        expect_keys(&scene.servers[0], keys + 1);
    }
}

/* Starts the row's two servers on one port of 127.0.0.2 and 127.0.0.3, and a client for db.test. */
static void scene_begin_named(struct scene *scene, const json_t *row)
{
    *scene = (struct scene){.count = 2};
    uint16_t port = 0;
    for (uint32_t i = 0; i < scene->count; i++) {
        const char *name = json_string_value(json_array_get(json_object_get(row, "servers"), i));
        struct server *server = &scene->servers[i];
        server->responses[server->responses_count++] =
            format_response(json_object_get(json_object_get(cases, "responses"), name));
        server->address = (struct sockaddr_in){.sin_family = AF_INET,
                                               .sin_port = htons(port),
                                               .sin_addr.s_addr = htonl(INADDR_LOOPBACK + 1 + i)};
        server_start(server, &scene->threads[i]);
        port = (uint16_t)strtoul(strchr(server->endpoint, ':') + 1, NULL, 10);
    }
    char endpoint[32];
    snprintf(endpoint, sizeof endpoint, "db.test:%u", port);
    scene->client = trilith_client_create(endpoint, 60000);
}

Test(cases, addresses)
{
    static struct scene scene;
    json_t *row;
    names_set("db.test", "127.0.0.2 127.0.0.3");
    for (size_t i = 0; (row = row_of("addresses", i)) != NULL; i++) {
        scene_begin_named(&scene, row);
        cr_assert_eq(trilith_get(scene.client, "k", 1, NULL, &scene.response), TRILITH_OK);
        cr_assert_eq(scene.response.attempts_count, 2, "row %zu", i);
        scene_end(&scene);
        expect_request(&scene.servers[1], 0, "Host: db.test:");
    }
}

/* Returns the token that a letter stands for, or "" for "". The next call overwrites the token. */
static const char *token_of(const char *letter)
{
    static char token[69] = "trl_";
    memset(token + 4, letter[0], 64);
    return letter[0] != '\0' ? token : "";
}

static void write_token(int fd, const char *letter)
{
    const char *token = token_of(letter);
    cr_assert_eq(ftruncate(fd, 0), 0);
    cr_assert_eq(pwrite(fd, token, strlen(token), 0), (ssize_t)strlen(token));
}

Test(cases, tokens)
{
    static struct scene scene;
    char path[] = "/tmp/trilith-token-XXXXXX", endpoint[80], message[TRILITH_MESSAGE_BYTES];
    int fd = mkstemp(path);
    json_t *row;
    for (size_t i = 0; (row = row_of("tokens", i)) != NULL; i++) {
        const struct server *server = &scene.servers[0];
        scene_begin_row(&scene, row);
        snprintf(endpoint, sizeof endpoint, "http://%s", server->endpoint);
        trilith_client_destroy(scene.client);
        scene.client = trilith_client_create(endpoint, 60000);
        write_token(fd, "a");
        struct trilith_credentials *credentials = trilith_credentials_create(
            &(struct trilith_credentials_options){.token_file = path}, message);
        cr_assert(trilith_client_set_credentials(scene.client, credentials));
        trilith_credentials_destroy(credentials);
        (void)trilith_get(scene.client, "k", 1, NULL, &scene.response);
        trilith_response_clear(&scene.response);
        write_token(fd, text_of(row, "file"));
        cr_assert_eq(trilith_get(scene.client, "k", 1, NULL, &scene.response), TRILITH_OK);
        scene_end(&scene);
        expect_request(server, server->responses_count - 1, token_of(text_of(row, "token")));
    }
    unlink(path);
    close(fd);
}
