/* Tests of access control: the rights that routes require, stored tokens, and browser requests. */

#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#include "http_client.h"
#include "src/http/router/router.h"
#include "tests/lib/key_files.h"
#include "tests/lib/unit.h"

#define DIGITS "00000000000000000000000000000000000000000000000000000000000000"

/* The kinds of HTTP callers, in order of increasing access rights, except that read and write
 * tokens do not include the right to take backups. */
enum caller { NOBODY, ANY_TOKEN, SAVER, READER, WRITER, ADMIN, CALLERS_COUNT };
static const char *const needs[] = {"nothing", "any token", "`backup`",
                                    "`read`",  "`write`",   "`admin`"};
static const char *const texts[] = {"",
                                    "trl_" DIGITS "01",
                                    "trl_" DIGITS "02",
                                    "trl_" DIGITS "03",
                                    "trl_" DIGITS "04",
                                    "trl_" DIGITS "05"};
static const char *const keys[] = {"", "token/a", "token/b", "token/c", "token/d", "token/e"};

static struct key_files files;

static void begin_waiting(void)
{
    key_files_open(&files, SECRET_A);
    server_begin_secured(files.credentials);
    for (enum caller caller = ANY_TOKEN; caller < CALLERS_COUNT; caller++) {
        struct token token = {
            .is_admin = caller == ADMIN,
            .has_backup = caller == SAVER,
            .grants_count = caller == READER || caller == WRITER,
            .grants = {{caller == READER ? RIGHT_READ : RIGHT_WRITE, bytes_of("k"), false}},
        };
        const struct bytes text = bytes_of(texts[caller]);
        sha256(&text, 1, token.digest);
        fake.tokens[fake.tokens_count++] = (struct fake_token){keys[caller], token_encode(&token)};
    }
}

static void await_tokens(void)
{
    while (server->tokens.state != TOKENS_CONFIRMED) server_turn();
    fake.reads_count = 0;
}

static void begin_secured(void)
{
    begin_waiting();
    await_tokens();
}

static void end_secured(void)
{
    server_end();
    key_files_close(&files);
}

TestSuite(http_access, .init = begin_secured, .fini = end_secured, .timeout = 600);
TestSuite(http_access_start, .init = begin_waiting, .fini = end_secured, .timeout = 600);
TestSuite(http_browser, .init = server_begin, .fini = server_end, .timeout = 600);

static struct response *request_as(const char *token, const char *method, const char *target,
                                   const char *headers, const char *body)
{
    char all[512];
    (void)snprintf(all, sizeof all, token[0] != '\0' ? "%sAuthorization: Bearer %s\r\n" : "%s%s",
                   headers, token);
    return request(method, target, all, body);
}

static bool has_metric(const char *text)
{
    return strstr(body_of(request_as(texts[ANY_TOKEN], "GET", "/metrics", "", NULL)), text) != NULL;
}

Test(http_access, the_metrics_count_a_token_until_it_is_renewed_but_do_not_name_it)
{
    cr_assert(has_metric("\ntrilith_token_expiry_timestamp_seconds +Inf\n"));
    const uint64_t day_ms = 86400000;
    uint64_t now_ms = http_clock_ms();
    struct fake_token *row = &fake.tokens[fake.tokens_count++];
    *row = (struct fake_token){"token/zebra", NULL};

    const struct token states[] = {
        {.created_ms = now_ms - 90 * day_ms, .expires_ms = now_ms + day_ms},
        {.created_ms = now_ms - 90 * day_ms, .expires_ms = now_ms - day_ms},
        {.created_ms = now_ms, .expires_ms = now_ms + day_ms},
    };
    char expiry[80];
    (void)snprintf(expiry, sizeof expiry, "\ntrilith_token_expiry_timestamp_seconds %llu\n",
                   (unsigned long long)(now_ms + day_ms) / 1000);
    for (size_t i = 0; i < TL_COUNT_OF(states); i++) {
        buf_release(row->value);
        row->value = token_encode(&states[i]);
        fake.applied_revision++;
        cr_assert_eq(has_metric("\ntrilith_tokens_expiring 1\n"), i == 0);
        cr_assert_eq(has_metric("\ntrilith_tokens_expired 1\n"), i == 1);
        cr_assert_eq(has_metric(expiry), i != 1);
        cr_assert_not(has_metric("zebra"));
    }
}

/* ---- the access rights that each route requires ---- */

/* Sample requests that read and write the key `k`, for each HTTP route that accesses keys. */
static const struct sample {
    const char *path;
    const char *read_target;
    const char *method;
    const char *headers;
    const char *body;
} samples[] = {
    {"/v1/kv", "/v1/kv?prefix=k", "DELETE", "", NULL},
    {"/v1/watch", "/v1/watch?prefix=k&since=99", "POST", "", "{}"},
    {"/v1/leases", "/v1/leases?ttl=1", "POST", "", NULL},
    {"/v1/leases/", "/v1/leases/1", "POST", "", NULL},
    {"/v1/kv/", "/v1/kv/k", "PUT", "", "v"},
    {"/v1/version-rules", "/v1/version-rules?prefix=k", "PUT", "", NULL},
    {"/v1/versions", "/v1/versions?prefix=k", "DELETE", "", NULL},
    {"/v1/versions/", "/v1/versions/k", "DELETE", "", NULL},
    {"/v1/hosts", "/v1/hosts?prefix=k", "POST", "", NULL},
    {"/v1/txn", "/v1/txn", "POST", "", "{\"then\":[{\"op\":\"delete\",\"key\":\"k\"}]}"},
    {"/keys/", "/keys/k", "POST", "Content-Type: application/json\r\n",
     "{\"type\":\"PUT\",\"value\":[\"v\"]}"},
    {"/key-value-store", "/key-value-store/k", "PUT", "", "{\"value\":1}"},
    {"/kvs", "/kvs?key=k", "PUT", "", "value=v"},
};

static bool is_denial(const struct response *response)
{
    if (strstr(body_of(response), "\"code\":\"unauthenticated\"") != NULL) {
        cr_assert_eq(response->status, 401);
        cr_assert_str_eq(header(response, "WWW-Authenticate"), "Bearer");
    } else if (strstr(body_of(response), "\"code\":\"forbidden\"") != NULL) {
        cr_assert_eq(response->status, 403);
    } else if (strstr(body_of(response), "etcdserver: invalid auth token") != NULL) {
        cr_assert_eq(response->status, 401);
    } else if (strstr(body_of(response), "etcdserver: user name is empty") != NULL) {
        cr_assert_eq(response->status, 400);
    } else if (strstr(body_of(response), "etcdserver: permission denied") != NULL) {
        cr_assert_eq(response->status, 403);
    } else {
        return false;
    }
    cr_assert_null(strstr(response->text, "Trilith-"));
    return true;
}

/* Sends the request as every kind of caller and returns the access right that it requires, or "405"
 * if the route does not support the method. */
static const char *probe(const char *method, const char *target, const char *headers,
                         const char *body)
{
    const char *need = NULL;
    for (enum caller caller = NOBODY; caller < CALLERS_COUNT; caller++) {
        uint32_t operations_count = fake.writes_count + fake.reads_count + fake.changes_count;
        const struct response *response = request_as(texts[caller], method, target, headers, body);
        if (need == needs[SAVER] && caller != ADMIN) {
            cr_assert(is_denial(response), "%s %s: the right backup is not needed", method, target);
        } else if (is_denial(response)) {
            cr_assert_null(need, "%s %s: more rights are denied", method, target);
            cr_assert_eq(fake.writes_count + fake.reads_count + fake.changes_count,
                         operations_count);
        } else if (need == NULL) {
            cr_assert(caller > NOBODY || strstr(response->text, "Trilith-") == NULL);
            need =
                response->status == 405 && caller == ANY_TOKEN ? "any token (405)" : needs[caller];
        }
    }
    cr_assert_not_null(need, "%s %s: an admin is denied", method, target);
    bool is_public = need == needs[NOBODY];
    cr_assert_neq(is_denial(request_as("trl_" DIGITS "ff", method, target, headers, body)),
                  is_public);
    return need;
}

static void describe_route(const char *path, char *out_row, size_t row_bytes)
{
    struct sample sample = {path, path, "POST", "", "{}"};
    for (size_t i = 0; i < TL_COUNT_OF(samples); i++) {
        if (strcmp(samples[i].path, path) == 0) sample = samples[i];
    }
    const char *read = probe("GET", sample.read_target, "", NULL);
    const char *write = probe(sample.method, sample.read_target, sample.headers, sample.body);
    if (strncmp(path, "/v3", 3) == 0) {
        write = "[depends on the call](etcd.md#secured-clusters)";
    }
    char reading[64] = "";
    if (strcmp(path, "/v1/txn") == 0) {
        const char *body = "{\"if\":[{\"key\":\"k\",\"exists\":true}],"
                           "\"then\":[{\"op\":\"get\",\"key\":\"k\"}]}";
        (void)snprintf(reading, sizeof reading, "%s for conditions and `get`, otherwise ",
                       probe("POST", path, "", body));
    }
    (void)snprintf(out_row, row_bytes, "| `%s` | %s | %s%s |\n", path, read, reading, write);
}

Test(http_access, every_route_needs_what_the_document_says)
{
    static char document[64 * 1024];
    FILE *file = fopen(TL_SRCDIR "/docs/tokens.md", "r");
    cr_assert_not_null(file);
    cr_assert_lt(fread(document, 1, sizeof document, file), sizeof document);
    cr_assert_eq(fclose(file), 0);
    /* Only access checks matter, so let all writes fail instead of scripting a result for each. */
    fake.write_err = TL_ERR_NO_QUORUM;
    const char *path;
    for (size_t i = 0; (path = router_path_at(i)) != NULL; i++) {
        char row[256];
        describe_route(path, row, sizeof row);
        cr_expect_not_null(strstr(document, row), "docs/tokens.md lacks the row %s", row);
    }
    cr_assert_str_eq(probe("GET", "/readyz?verbose", "", NULL), "any token");
    cr_assert_str_eq(probe("GET", "/no/such/route", "", NULL), "`admin`");
}

Test(http_access, every_call_of_etcd_needs_what_the_document_says)
{
    const char *key = "{\"key\":\"aw==\"}";
    const char *const calls[][3] = {
        {"/v3/kv/range", key, "`read`"},
        {"/v3/kv/put", key, "`write`"},
        {"/v3/kv/deleterange", key, "`write`"},
        {"/v3/kv/txn", "{\"compare\":[{\"key\":\"aw==\"}]}", "`read`"},
        {"/v3/kv/txn", "{\"failure\":[{\"request_put\":{\"key\":\"aw==\"}}]}", "`write`"},
        /* Compaction needs access to all keys, which only the admin token has in this test. */
        {"/v3/kv/compaction", "{}", "`admin`"},
        {"/v3/lease/grant", "{}", "`write`"},
        {"/v3/lease/revoke", "{\"ID\":1}", "`write`"},
        {"/v3/lease/timetolive", "{\"ID\":1}", "any token"},
        {"/v3/lease/leases", "{}", "`write`"},
        {"/v3/maintenance/status", "{}", "any token"},
        {"/v3/maintenance/alarm", "{}", "any token"},
        {"/v3/maintenance/defragment", "{}", "`admin`"},
        {"/v3/cluster/member/list", "{}", "nothing"},
    };
    fake.write_err = TL_ERR_NO_QUORUM;
    for (size_t i = 0; i < TL_COUNT_OF(calls); i++) {
        cr_expect_str_eq(probe("POST", calls[i][0], "", calls[i][1]), calls[i][2], "%s",
                         calls[i][0]);
    }
}

/* ---- stored access tokens ---- */

Test(http_access, a_credential_must_be_one_bearer_token)
{
    static const char *const wrong[] = {
        "Authorization: Basic " SECRET_A_ROOT "\r\n",
        "Authorization: Bearer " SECRET_A_ROOT "0\r\n",
        "Authorization: Bearer\r\n",
        "Authorization:\r\n",
        "Authorization: Bearer " SECRET_A_ROOT "\r\nAuthorization: Bearer " SECRET_A_ROOT "\r\n",
    };
    for (size_t i = 0; i < TL_COUNT_OF(wrong); i++) {
        expect_failure(request("GET", "/v1/status", wrong[i], NULL), 401, "unauthenticated");
    }
    const char *right = "authorization: bEARER  " SECRET_A_ROOT " \r\n";
    cr_assert_eq(request("GET", "/v1/status", right, NULL)->status, 200);
    const char *of_etcd = "Authorization: " SECRET_A_ROOT "\r\n";
    cr_assert_eq(request("GET", "/v1/status", of_etcd, NULL)->status, 200);
}

Test(http_access_start, a_node_is_healthy_only_when_it_admits_logins)
{
    /* Only the read of the tokens has to wait. */
    fake.is_held = true;
    while (!server->tokens.is_reading) server_turn();
    server->tokens.wait_deadline_ns = UINT64_MAX;
    fake.read_is_ready = true;
    cr_assert_eq(request("GET", "/health?serializable=true", "", NULL)->status, 503);
    cr_assert_eq(request("GET", "/health", "", NULL)->status, 503);

    fake.is_held = false;
    await_tokens();
    cr_assert_eq(request("GET", "/health?serializable=true", "", NULL)->status, 200);
    cr_assert_eq(request("GET", "/health", "", NULL)->status, 200);
}

Test(http_access, a_removed_token_is_refused_once_the_removal_is_applied)
{
    cr_assert_eq(request_as(texts[ADMIN], "GET", "/v1/status", "", NULL)->status, 200);
    buf_release(fake.tokens[--fake.tokens_count].value);
    fake.applied_revision++;
    cr_assert_eq(request_as(texts[ADMIN], "GET", "/v1/status", "", NULL)->status, 401);
}

Test(http_access, tokens_do_not_share_idempotency_keys)
{
    struct hash128 hashes[3];
    for (size_t i = 0; i < TL_COUNT_OF(hashes); i++) {
        const char *token = texts[i < 2 ? WRITER : ADMIN];
        cr_assert_eq(request_as(token, "PUT", "/v1/kv/k", "Idempotency-Key: 1\r\n", "v")->status,
                     201);
        hashes[i] = fake.command.idempotency_key;
    }
    cr_assert(hash_equal(hashes[0], hashes[1]));
    cr_assert_not(hash_equal(hashes[0], hashes[2]));
}

Test(http_access, a_refused_lease_is_tried_once_with_partners)
{
    struct token token = {.grants_count = 1, .grants = {{RIGHT_WRITE, bytes_of("k"), false}}};
    fake.tokens[fake.tokens_count++] = (struct fake_token){"token/f", token_encode(&token)};
    token.expires_ms = 1;
    fake.tokens[fake.tokens_count++] = (struct fake_token){"token/g", token_encode(&token)};
    fake.applied_revision++;

    cr_assert_eq(request_as(texts[WRITER], "PUT", "/v1/kv/k?lease=1", "", "v")->status, 201);
    cr_assert(fake.writes_count == 1 && fake.command.partners.count == 0);

    fake.result.status = KV_NOT_OWNER;
    cr_assert_eq(request_as(texts[WRITER], "PUT", "/v1/kv/k?lease=1", "", "v")->status, 403);
    cr_assert_eq(fake.writes_count, 3);
    cr_assert(bytes_equal(fake.command.partners, bytes_of("\1f")));
}

Test(http_access, a_lease_whose_keys_cannot_be_read_is_not_revoked)
{
    fake.fetch_errs[NODE_DATA_GROUP] = TL_ERR_NO_QUORUM;
    cr_assert_eq(request_as(texts[WRITER], "DELETE", "/v1/leases/1", "", NULL)->status, 503);
    fake.fetch_refusals[NODE_DATA_GROUP] = TL_ERR_FULL;
    cr_assert_eq(request_as(texts[WRITER], "DELETE", "/v1/leases/1", "", NULL)->status, 429);
    cr_assert_eq(fake.writes_count, 0);
    cr_assert_eq(request_as(texts[ADMIN], "DELETE", "/v1/leases/1", "", NULL)->status, 200);
}

Test(http_access, partners_are_compared_once_for_each_load_of_the_tokens)
{
    struct token token = {.grants_count = 1, .grants = {{RIGHT_WRITE, bytes_of("k"), false}}};
    fake.tokens[fake.tokens_count++] = (struct fake_token){"token/f", token_encode(&token)};
    fake.applied_revision++;
    cr_assert(token_cache_refresh(server));
    struct stored_token *caller = token_cache_find_name(&server->tokens, bytes_of("d"));
    caller->refs_count++;
    const struct exchange exchange = {.server = server, .is_admitted = true, .caller = caller};
    const struct lease lease = {.owner = bytes_of("f")};
    cr_assert(exchange_may_use_lease(&exchange, &lease));

    /* Only another comparison would notice this. */
    token_cache_find_name(&server->tokens, lease.owner)->token.grants_count = 0;
    cr_assert(exchange_may_use_lease(&exchange, &lease));

    /* The caller's rights change during its request. */
    token.grants[0].prefix = bytes_of("k/");
    buf_release(fake.tokens[WRITER - 1].value);
    fake.tokens[WRITER - 1].value = token_encode(&token);
    fake.applied_revision++;
    cr_assert(token_cache_refresh(server));
    cr_assert_not(exchange_may_use_lease(&exchange, &lease));
    stored_token_release(caller);
}

static bool has_hashes(const struct response *response)
{
    return strstr(body_of(response), "_hash\"") != NULL ||
           strstr(body_of(response), "_digest\"") != NULL;
}

Test(http_access, only_an_admin_sees_hashes_of_the_data)
{
    const char *path;
    for (size_t i = 0; (path = router_path_at(i)) != NULL; i++) {
        cr_assert_not(has_hashes(request_as(texts[WRITER], "GET", path, "", NULL)), "%s", path);
    }
    cr_assert_not(has_hashes(request_as(texts[WRITER], "GET", "/readyz?verbose", "", NULL)));
    cr_assert(has_hashes(request_as(texts[ADMIN], "GET", "/v1/status", "", NULL)));
    cr_assert_eq(key_files_change(&files, SECRET_A "\nopen"), TL_OK);
    cr_assert(has_hashes(request("GET", "/v1/status", "", NULL)));
}

Test(http_access, an_outsider_is_refused_before_a_large_body)
{
    static const char head[] = "PUT /v1/kv/k HTTP/1.1\r\nHost: a\r\nContent-Length: 16385\r\n\r\n";
    int fd = client_connect();
    client_send(fd, head, strlen(head));
    cr_assert(is_denial(client_receive(fd, true)));
    cr_assert(client_sees_end(fd));
    cr_assert_eq(close(fd), 0);
}

Test(http_access, a_new_token_is_stored_as_a_digest_and_is_never_written_twice)
{
    for (uint32_t i = 0; i < 3; i++) fake.status.member_group_0_revisions[i] = i == 1 ? 11 : 12;
    const char *body = "{\"name\":\"new\",\"read\":[\"r\"]}";
    json_t *json = json_of(request_as(SECRET_A_ROOT, "POST", "/v1/tokens", "", body), 201);
    const json_t *lagging = json_object_get(json, "lagging");
    cr_assert_eq(json_array_size(lagging), 1);
    cr_assert_str_eq(json_string_value(json_array_get(lagging, 0)), "two.test:8082");
    cr_assert(fake.write_group == 0 && !fake.write_was_keyed);
    cr_assert(bytes_equal(fake.command.key, bytes_of("token/new")));
    struct token token;
    uint8_t digest[SHA256_BYTES];
    const struct bytes text = bytes_of(json_string_value(json_object_get(json, "token")));
    sha256(&text, 1, digest);
    cr_assert_eq(token_decode(fake.command.value, &token), TL_OK);
    cr_assert_arr_eq(token.digest, digest, sizeof digest);
    cr_assert(!token.is_admin && token.grants_count == 1 && token.grants[0].right == RIGHT_READ);
    json_decref(json);
}

Test(http_access, a_rotation_replaces_only_the_row_that_it_has_read)
{
    for (uint32_t i = 0; i < 3; i++) fake.status.member_group_0_revisions[i] = 12;
    const char *path = "/v1/tokens/b/rotate", *body = "{\"overlap\":60}";
    cr_assert_eq(request_as(SECRET_A_ROOT, "POST", path, "", body)->status, 200);
    cr_assert(fake.write_group == 0 && !fake.write_was_keyed);
    cr_assert(fake.command.condition == CONDITION_REVISION && fake.command.condition_revision == 7);
    /* After a conflict the row is read again, until the deadline. */
    fake.result.status = KV_CONDITION_FAILED;
    expect_failure(request_as(SECRET_A_ROOT, "POST", path, "", body), 503, "timeout");
}

Test(http_access_start, only_root_is_accepted_until_group_0_was_read)
{
    fake.read_err = TL_ERR_NO_QUORUM;
    expect_failure(request_as(texts[ADMIN], "GET", "/v1/status", "", NULL), 503, "starting");
    cr_assert_eq(request("GET", "/readyz", "", NULL)->status, 503);
    cr_assert_eq(request_as(SECRET_A_ROOT, "GET", "/v1/status", "", NULL)->status, 200);
    server->tokens.wait_deadline_ns = 1;
    while (server->tokens.state == TOKENS_WAITING) server_turn();
    const struct response *response =
        request_as(texts[ANY_TOKEN], "GET", "/readyz?verbose", "", NULL);
    cr_assert(response->status == 200 && strstr(body_of(response), "removed tokens") != NULL);
    fake.read_err = TL_OK;
    await_tokens();
    response = request_as(texts[ANY_TOKEN], "GET", "/readyz?verbose", "", NULL);
    cr_assert_null(strstr(body_of(response), "removed tokens"));
}

#define LOGIN "/v3/auth/authenticate"
#define WRONG_LOGIN "{\"name\":\"a\",\"password\":\"wrong\"}"
#define UNKNOWN_LOGIN "{\"name\":\"unknown\",\"password\":\"wrong\"}"

static void leave_tokens_unconfirmed(void)
{
    fake.read_err = TL_ERR_NO_QUORUM;
    server->tokens.wait_deadline_ns = 1;
    while (server->tokens.state == TOKENS_WAITING) server_turn();
}

/* Checks the error of a call of etcd's API. It must be `final_status` if the tokens are confirmed,
 * and otherwise an error after which clients try again. */
static void expect_etcd_refusal(const char *token, const char *path, const char *body,
                                int final_status)
{
    bool is_final = server->tokens.state == TOKENS_CONFIRMED;
    const struct response *response = request_as(token, "POST", path, "", body);
    cr_assert_eq(response->status, is_final ? final_status : 503, "%s", body_of(response));
    cr_assert_eq(strstr(body_of(response), "etcdserver: ") != NULL, is_final);
}

Test(http_access_start, etcd_refuses_for_good_only_with_confirmed_tokens)
{
    leave_tokens_unconfirmed();
    for (uint32_t round = 1; round <= 2; round++) {
        expect_etcd_refusal("", LOGIN, WRONG_LOGIN, 400);
        expect_etcd_refusal("", LOGIN, UNKNOWN_LOGIN, 400);
        cr_assert_eq(server->counters.denials[REFUSAL_PASSWORD], 2 * round);
        expect_etcd_refusal("trl_" DIGITS "99", "/v3/kv/put", "{\"key\":\"aw==\"}", 401);
        expect_etcd_refusal(texts[READER], "/v3/kv/put", "{\"key\":\"aw==\"}", 403);
        fake.read_err = TL_OK;
        await_tokens();
    }
}

Test(http_access_start, v1_refuses_for_good_only_with_confirmed_tokens)
{
    const char *unknown = "trl_" DIGITS "99";
    leave_tokens_unconfirmed();
    cr_assert_eq(request_as(unknown, "PUT", "/v1/kv/k", "", "v")->status, 503);
    cr_assert_eq(request_as(texts[READER], "PUT", "/v1/kv/k", "", "v")->status, 503);
    cr_assert_eq(server->counters.denials[REFUSAL_UNKNOWN_TOKEN], 1);

    fake.read_err = TL_OK;
    await_tokens();
    cr_assert_eq(request_as(unknown, "PUT", "/v1/kv/k", "", "v")->status, 401);
    cr_assert_eq(request_as(texts[READER], "PUT", "/v1/kv/k", "", "v")->status, 403);
}

Test(http_access_start, a_password_that_was_hashed_across_the_confirmation_is_not_refused_for_good)
{
    leave_tokens_unconfirmed();
    fake.is_held = true;
    fake.read_err = TL_OK;
    while (!server->tokens.is_reading) server_turn();

    char text[256];
    int count = snprintf(text, sizeof text,
                         "POST " LOGIN " HTTP/1.1\r\nHost: a\r\nContent-Length: %zu\r\n\r\n%s",
                         strlen(UNKNOWN_LOGIN), UNKNOWN_LOGIN);
    int fd = client_connect();
    client_send(fd, text, (size_t)count);
    while (!logins_is_hashing(server) && server->counters.denials[REFUSAL_PASSWORD] == 0)
        server_turn();

    fake.is_held = false;
    fake_turn();
    cr_assert_eq(server->tokens.state, TOKENS_CONFIRMED);
    while (logins_count(server) > 0) server_turn();
    cr_assert_eq(client_receive(fd, true)->status, 503);
    (void)close(fd);
}

/* ---- requests from browsers ---- */

Test(http_browser, a_page_of_another_origin_cannot_write)
{
    static const struct {
        const char *headers;
        int status;
    } cases[] = {
        {"Sec-Fetch-Site: cross-site\r\n", 403},
        {"Sec-Fetch-Site: same-site\r\nOrigin: http://test\r\n", 403},
        {"Origin: http://test:81\r\n", 403},
        {"Origin: http://test.evil.example\r\n", 403},
        {"Origin: null\r\n", 403},
        {"Origin:\r\n", 403},
        {"Origin: https://TEST\r\n", 201},
        {"Sec-Fetch-Site: same-origin\r\nOrigin: https://proxy.example\r\n", 201},
        {"Sec-Fetch-Site: none\r\n", 201},
    };
    for (size_t i = 0; i < TL_COUNT_OF(cases); i++) {
        const struct response *response =
            request("POST", "/v1/kv/k?op=append", cases[i].headers, "v");
        cr_assert_eq(response->status, cases[i].status, "%s", cases[i].headers);
    }
    cr_assert_eq(fake.writes_count, 3);
    cr_assert_eq(request("GET", "/v1/status", cases[0].headers, NULL)->status, 200);
}

Test(http_browser, a_page_of_another_origin_cannot_tell_whether_a_key_exists)
{
    static const char *const foreign[] = {"Sec-Fetch-Site: cross-site\r\n",
                                          "Sec-Fetch-Site: same-site\r\n",
                                          "Origin: http://evil.example\r\n"};
    static const char *const own[] = {"", "Sec-Fetch-Site: none\r\n",
                                      "Sec-Fetch-Site: same-origin\r\n"};
    for (size_t i = 0; i < TL_COUNT_OF(samples); i++) {
        const char *target = samples[i].read_target;
        for (size_t j = 0; j < TL_COUNT_OF(foreign); j++) {
            fake.reads_count = 0;
            expect_failure(request("GET", target, foreign[j], NULL), 403, "foreign_origin");
            cr_assert_eq(request("HEAD", target, foreign[j], NULL)->status, 403);
            cr_assert_eq(fake.reads_count, 0);
            cr_assert_neq(request("GET", target, own[j], NULL)->status, 403, "%s", target);
        }
    }
    expect_failure(request("GET", "/v1/log", foreign[0], NULL), 403, "foreign_origin");
    cr_assert_eq(request("GET", "/ui/", foreign[0], NULL)->status, 200);
}

static int status_of(const char *method, const char *path, const char *host, const char *headers)
{
    char head[256];
    int count = snprintf(head, sizeof head, "%s %s HTTP/1.1\r\nHost: %s\r\n%s\r\n\r\n", method,
                         path, host, headers);
    int fd = client_connect();
    client_send(fd, head, (size_t)count);
    int status = client_receive(fd, strcmp(method, "HEAD") != 0)->status;
    cr_assert_eq(close(fd), 0);
    return status;
}

/* Returns the status of a browser's GET with the given Host header. */
static int status_for_host(const char *path, const char *host)
{
    return status_of("GET", path, host, "Accept-Language: en");
}

Test(http_browser, an_open_node_refuses_a_public_name_that_it_does_not_know)
{
    static const char *const known[] = {"10.1.2.3:80", "[::1]:80", "node",       "a.localhost", "",
                                        "a.b.svc:1",   "a.local.", "ONE.test:9", "two.test"};
    static const char *const unknown[] = {"evil.example", "1.2.3.4.example:80", "local.example",
                                          "one.test.evil.example", "a.xlocal"};
    for (size_t i = 0; i < TL_COUNT_OF(known); i++) {
        cr_assert_eq(status_for_host("/v1/status", known[i]), 200, "%s", known[i]);
    }
    for (size_t i = 0; i < TL_COUNT_OF(unknown); i++) {
        cr_assert_eq(status_for_host("/v1/status", unknown[i]), 421, "%s", unknown[i]);
    }
    cr_assert_eq(status_for_host("/livez", unknown[0]), 200);
    server->options.aliases = unknown;
    server->options.aliases_count = 1;
    cr_assert_eq(status_for_host("/v1/status", "evil.example:8081"), 200);
    server->options.accepts_any_host = true;
    cr_assert_eq(status_for_host("/v1/status", unknown[1]), 200);
}

Test(http_browser, a_final_dot_does_not_distinguish_names)
{
    static const char *const aliases[] = {"alias.example."};
    static const char *const hosts[] = {"own.example",    "own.example.:80", "alias.example",
                                        "alias.example.", "member.example",  "member.example."};
    server->options.address = "own.example.:8081";
    server->options.aliases = aliases;
    server->options.aliases_count = 1;
    static const char member[] = "member.example.:8082";
    memcpy(fake.status.members[1].address, member, sizeof member);
    for (size_t i = 0; i < TL_COUNT_OF(hosts); i++) {
        cr_assert_eq(status_for_host("/v1/status", hosts[i]), 200, "%s", hosts[i]);
    }
    cr_assert_eq(status_for_host("/v1/status", "own.example.."), 421);
    cr_assert_eq(status_for_host("/v1/status", "own.example%.evil.example"), 421);
}

Test(http_browser, only_browsers_need_a_known_name)
{
    static const struct {
        const char *headers;
        bool may_get;
        bool may_post;
    } cases[] = {
        {"User-Agent: Go-http-client/1.1\r\nAccept-Encoding: gzip", true, true},
        {"User-Agent: Mozilla/5.0 (Windows NT 10.0; en-US) PowerShell/7.4.0", true, true},
        {"accept-language: *\r\nsec-fetch-mode: cors\r\nuser-agent: node", true, true},
        {"Accept-Language: *\r\nUser-Agent: node", false, true},
        {"Accept-Language:\r\nUser-Agent:", false, true},
        {"User-Agent: Mozilla/5.0 (X11) AppleWebKit/537.36 (KHTML, like Gecko)", false, false},
        {"Origin: http://a.example", false, false},
        {"Sec-Fetch-Mode: cors\r\nSec-Fetch-Site: same-origin", false, false},
    };
    static const char *const paths[] = {"/metrics", "/readyz?verbose", "/v1/status"};
    for (size_t i = 0; i < TL_COUNT_OF(cases); i++) {
        const char *headers = cases[i].headers;
        int status = cases[i].may_get ? 200 : 421;
        for (size_t j = 0; j < TL_COUNT_OF(paths); j++) {
            cr_assert_eq(status_of("GET", paths[j], "a.example", headers), status, "%s", headers);
            cr_assert_eq(status_of("HEAD", paths[j], "a.example", headers), status, "%s", headers);
        }
        status = status_of("POST", "/v1/kv/k?op=append", "a.example", headers);
        cr_assert_eq(status, cases[i].may_post ? 201 : 421, "%s", headers);
    }
}
