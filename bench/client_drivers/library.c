/* library.c - the operations of the driver for C, with libtrilith. */

#include <err.h>
#include <inttypes.h>
#include <jansson.h>
#include <stdio.h>
#include <string.h>

#include "driver.h"
#include "trilith/client.h"

constexpr uint32_t TIMEOUT_MS = 10'000;
constexpr uint32_t LOCK_TTL_S = 10;
constexpr uint32_t PAGE_ITEMS_MAX = 1000;

static void check(enum trilith_status status, const struct trilith_response *response)
{
    if (status != TRILITH_OK) errx(1, "%s", response->message);
}

static void *library_create(const char *url)
{
    struct trilith_client *client = trilith_client_create(url, TIMEOUT_MS);
    if (client == nullptr) errx(1, "no client for %s", url);

    struct trilith_credentials_options options = {};
    if (trilith_credentials_complete(&options)) {
        char message[TRILITH_MESSAGE_BYTES];
        struct trilith_credentials *credentials = trilith_credentials_create(&options, message);
        if (credentials == nullptr) errx(1, "%s", message);
        if (!trilith_client_set_credentials(client, credentials)) errx(1, "out of memory");
        trilith_credentials_destroy(credentials);
    }
    return client;
}

static void library_destroy(void *client)
{
    trilith_client_destroy(client);
}

static size_t library_get(void *client, const struct task *task)
{
    [[gnu::cleanup(trilith_response_clear)]] struct trilith_response response = {};
    check(trilith_get(client, task->key, strlen(task->key), nullptr, &response), &response);
    return response.body_bytes / DRIVER_VALUE_BYTES;
}

static size_t library_put(void *client, const struct task *task)
{
    [[gnu::cleanup(trilith_response_clear)]] struct trilith_response response = {};
    check(trilith_put(client, task->key, strlen(task->key), task->value, DRIVER_VALUE_BYTES,
                      nullptr, &response),
          &response);
    return 1;
}

static size_t library_scan(void *client, const struct task *task)
{
    struct trilith_scan_options options = {
        .prefix = task->key, .prefix_bytes = strlen(task->key), .limit = PAGE_ITEMS_MAX};
    char after[256];
    for (size_t count = 0;;) {
        [[gnu::cleanup(trilith_response_clear)]] struct trilith_response response = {};
        check(trilith_scan(client, &options, &response), &response);
        const struct trilith_page *page = trilith_scan_result(&response);
        if (page == nullptr || page->next_bytes > sizeof after) errx(1, "unexpected page");

        count += page->items_count;
        if (page->next == nullptr) return count;
        options.after = memcpy(after, page->next, page->next_bytes);
        options.after_bytes = page->next_bytes;
    }
}

struct progress {
    size_t count;
    size_t wanted_count;
};

static bool on_line(void *context, const struct trilith_watch_line *line)
{
    struct progress *progress = context;
    json_auto_t *json = json_loadb(line->json, line->json_bytes, 0, nullptr);
    progress->count += json_array_size(json_object_get(json, "events"));
    return progress->count < progress->wanted_count;
}

static size_t library_watch(void *client, const struct task *task)
{
    char since[TRILITH_POSITION_BYTES];
    (void)snprintf(since, sizeof since, "%" PRIu64, task->revision);
    struct progress progress = {.wanted_count = task->items_count};
    struct trilith_watch_options options = {
        .range = {.prefix = task->key, .prefix_bytes = strlen(task->key)},
        .since = since,
        .on_line = on_line,
        .context = &progress,
    };

    [[gnu::cleanup(trilith_response_clear)]] struct trilith_response response = {};
    check(trilith_watch(client, &options, &response), &response);
    return progress.count;
}

static size_t library_lock(void *client, const struct task *task)
{
    struct trilith_lock lock = {
        .key = task->key, .key_bytes = strlen(task->key), .ttl_s = LOCK_TTL_S};
    [[gnu::cleanup(trilith_response_clear)]] struct trilith_response response = {};
    check(trilith_lock_acquire(client, &lock, true, &response), &response);
    trilith_response_clear(&response);
    check(trilith_lock_release(client, &lock, &response), &response);
    return 1;
}

const struct client_kind library_kind = {
    .create = library_create,
    .destroy = library_destroy,
    .get = library_get,
    .put = library_put,
    .scan = library_scan,
    .watch = library_watch,
    .lock = library_lock,
};
