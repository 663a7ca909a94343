/* client_service.c - the service that test_client_soak.py describes, written with libtrilith. */

#include <inttypes.h>
#include <jansson.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

#include "trilith/client.h"

#define PREFIX "bank/"
#define ACCOUNTS_COUNT 8u
#define KEY_BYTES (sizeof PREFIX) /* the prefix and one digit */

static const char *const accounts[ACCOUNTS_COUNT] = {"bank/0", "bank/1", "bank/2", "bank/3",
                                                     "bank/4", "bank/5", "bank/6", "bank/7"};
static atomic_llong balances[ACCOUNTS_COUNT]; /* the mirror */
static atomic_bool is_stopping;

[[noreturn]] static void fail(const char *message)
{
    (void)fprintf(stderr, "client_service: %s\n", message);
    _exit(1);
}

static struct trilith_client *create_client(void)
{
    char message[TRILITH_MESSAGE_BYTES];
    struct trilith_credentials_options options = {};
    (void)trilith_credentials_complete(&options);
    struct trilith_credentials *credentials = trilith_credentials_create(&options, message);
    if (credentials == NULL) fail(message);
    const char *endpoints = getenv("TRILITH_ENDPOINTS");
    struct trilith_client *client =
        trilith_client_create(endpoints != NULL ? endpoints : "", 10000);
    if (client == NULL || !trilith_client_set_credentials(client, credentials)) fail("no client");
    trilith_credentials_destroy(credentials);
    return client;
}

/* Clears the response and returns the status. Exits after an error that no outage explains. */
static enum trilith_status finish(enum trilith_status status, struct trilith_response *response)
{
    if (status == TRILITH_ERROR || status == TRILITH_USAGE || status == TRILITH_NOT_FOUND ||
        strcmp(response->code, TRILITH_CODE_TLS_FAILED) == 0) {
        fail(response->message);
    }
    trilith_response_clear(response);
    return status;
}

static void *lead(void *context)
{
    struct trilith_client *client = create_client();
    struct trilith_lock lock = {.key = "leader", .key_bytes = strlen("leader"), .ttl_s = 10};
    struct trilith_response response;
    while (!is_stopping) {
        if (finish(trilith_lock_acquire(client, &lock, true, &response), &response) != TRILITH_OK)
            continue;
        for (int i = 0; i < 5; i++) {
            struct timespec now;
            (void)clock_gettime(CLOCK_MONOTONIC, &now);
            if (trilith_lock_clock_ms() >= lock.renewed_ms + lock.ttl_s * 1000u) break;
            printf("held %" PRIu64 " %lld\n", lock.fence, now.tv_sec * 1000000000LL + now.tv_nsec);
            (void)usleep(200000);
        }
        (void)finish(trilith_lock_release(client, &lock, &response), &response);
    }
    trilith_client_destroy(client);
    return context;
}

static enum trilith_status move(struct trilith_client *client, const char *counter)
{
    size_t from = (size_t)random() % ACCOUNTS_COUNT;
    size_t to = (from + 1 + (size_t)random() % (ACCOUNTS_COUNT - 1)) % ACCOUNTS_COUNT;
    struct trilith_response response;
    enum trilith_status status = trilith_get(client, accounts[from], KEY_BYTES, NULL, &response);
    if (status != TRILITH_OK) return finish(status, &response);
    char left[24];
    (void)snprintf(left, sizeof left, "%lld", strtoll((const char *)response.body, NULL, 10) - 1);
    const struct trilith_condition unchanged = {.kind = TRILITH_IF_REVISION,
                                                .key = accounts[from],
                                                .key_bytes = KEY_BYTES,
                                                .number = response.revision};
    trilith_response_clear(&response);
    const struct trilith_op ops[] = {
        {.kind = TRILITH_OP_PUT,
         .key = accounts[from],
         .key_bytes = KEY_BYTES,
         .value = left,
         .value_bytes = strlen(left)},
        {.kind = TRILITH_OP_INCR, .key = accounts[to], .key_bytes = KEY_BYTES, .by = 1},
        {.kind = TRILITH_OP_INCR, .key = counter, .key_bytes = strlen(counter), .by = 1},
    };
    const struct trilith_transaction txn = {
        .conditions = &unchanged, .conditions_count = 1, .then_ops = ops, .then_ops_count = 3};
    return finish(trilith_txn(client, &txn, NULL, &response), &response);
}

static void *transfer(void *name)
{
    struct trilith_client *client = create_client();
    char counter[64];
    (void)snprintf(counter, sizeof counter, "transfers/%s", (const char *)name);
    while (!is_stopping) {
        enum trilith_status status = move(client, counter);
        puts(status == TRILITH_OK        ? "moved"
             : status == TRILITH_UNKNOWN ? "unknown"
                                         : "not_executed");
        (void)usleep(300000);
    }
    puts("stopped");
    trilith_client_destroy(client);
    return NULL;
}

static bool apply_line(void *position, const struct trilith_watch_line *line)
{
    json_t *root = json_loadb(line->json, line->json_bytes, 0, NULL);
    const json_t *events = json_object_get(root, "events");
    for (size_t i = 0; i < json_array_size(events); i++) {
        const char *key, *value;
        if (json_unpack(json_array_get(events, i), "{s:s, s:s}", "key", &key, "value", &value) != 0)
            fail(line->json);
        balances[strtoul(key + strlen(PREFIX), NULL, 10) % ACCOUNTS_COUNT] =
            strtoll(value, NULL, 10);
    }
    json_decref(root);
    (void)snprintf(position, TRILITH_POSITION_BYTES, "%s", line->position);
    return true;
}

/* Reads all accounts at a new checkpoint, and returns whether that has succeeded. */
static bool load(struct trilith_client *client, char out_position[TRILITH_POSITION_BYTES])
{
    struct trilith_response response;
    enum trilith_status status =
        finish(trilith_checkpoint(client, out_position, &response), &response);
    for (size_t i = 0; status == TRILITH_OK && i < ACCOUNTS_COUNT; i++) {
        status = trilith_get_at(client, accounts[i], KEY_BYTES, out_position, &response);
        if (status == TRILITH_OK) balances[i] = strtoll((const char *)response.body, NULL, 10);
        trilith_response_clear(&response);
    }
    return status == TRILITH_OK;
}

[[noreturn]] static void *follow(void *context)
{
    (void)context;
    struct trilith_client *client = create_client();
    char position[TRILITH_POSITION_BYTES];
    const struct trilith_watch_options options = {
        .range = {.prefix = PREFIX, .prefix_bytes = strlen(PREFIX)},
        .since = position,
        .on_line = apply_line,
        .context = position};
    for (bool is_loaded = false;;) {
        while (!is_loaded) is_loaded = load(client, position);
        struct trilith_response response;
        enum trilith_status status = trilith_watch(client, &options, &response);
        is_loaded = strcmp(response.code, "compacted") != 0;
        (void)finish(is_loaded ? status : TRILITH_UNAVAILABLE, &response);
    }
}

int main(int argc, char **argv)
{
    if (argc != 2) fail("usage: client_service NAME");
    setlinebuf(stdout);
    srandom((unsigned)getpid());
    trilith_client_destroy(create_client()); /* initializes libcurl before there are threads */
    void *(*const functions[])(void *) = {lead, transfer, follow};
    for (size_t i = 0; i < sizeof functions / sizeof functions[0]; i++) {
        pthread_t thread;
        if (pthread_create(&thread, NULL, functions[i], argv[1]) != 0) fail("no thread");
    }
    for (char command[16]; fgets(command, sizeof command, stdin) != NULL;) {
        if (strcmp(command, "stop\n") == 0) {
            is_stopping = true;
            continue;
        }
        flockfile(stdout);
        printf("mirror");
        for (size_t i = 0; i < ACCOUNTS_COUNT; i++) printf(" %lld", atomic_load(&balances[i]));
        printf("\n");
        funlockfile(stdout);
    }
    _exit(0);
}
