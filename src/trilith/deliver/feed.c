/* feed.c - see feed.h. */

#include "feed.h"

#include "trilith/base/clock.h"
#include "trilith/wire/tablet.h"

/* Events that arrive this soon after the start of a watch may be the first of many that have
 * accumulated while the mirror was busy. */
constexpr uint32_t BACKLOG_MS = 200;
/* For more changed keys than this, one scan of their whole range replaces a request for each. */
constexpr size_t SINGLE_KEYS_MAX = 8;

/* ---- watching ---- */

/* Applies an event of the watch. Returns false if it is malformed. */
static bool apply_event(struct feed *feed, const json_t *event)
{
    const struct bytes prefix = bytes_of(feed->prefix);
    struct cli_bytes key = cli_decode(event, "key", "key_encoding");
    struct cli_bytes value = cli_decode(event, "value", "encoding");
    bool is_deleted = strcmp(cli_json_text(event, "op"), "delete") == 0;
    bool is_valid = key.data != NULL && (value.data != NULL || is_deleted) &&
                    bytes_have_prefix(bytes_make(key.data, key.count), prefix);
    if (is_valid) {
        const struct prefix_item item = {
            .name = bytes_skip(bytes_make(key.data, key.count), prefix.count),
            .value = bytes_make(value.data, value.count),
            .revision = cli_json_number(event, "revision"),
            .is_deleted = is_deleted};
        if (tree_apply_event(&feed->tree, &item)) feed->change = FEED_CHANGED;
    }
    free(key.data);
    free(value.data);
    return is_valid;
}

static bool on_position(void *context, const struct trilith_watch_line *line)
{
    struct feed *feed = context;
    (void)snprintf(feed->position, sizeof feed->position, "%s", line->position);
    return false;
}

static bool on_line(void *context, const struct trilith_watch_line *line)
{
    struct feed *feed = context;
    if (feed->watched_ms == 0) feed->watched_ms = clock_monotonic_ms();
    (void)on_position(feed, line);

    [[gnu::cleanup(json_decrefp)]] json_t *root =
        json_loadb(line->json, line->json_bytes, JSON_ALLOW_NUL, NULL);
    const json_t *events = json_object_get(root, "events");
    bool is_valid = json_is_array(events);
    for (size_t i = 0; i < json_array_size(events) && is_valid; i++)
        is_valid = apply_event(feed, json_array_get(events, i));
    if (is_valid && feed->change == FEED_UNCHANGED) return true;

    /* One read skips a whole backlog. A command for each commit might never catch up. */
    bool is_backlog = clock_monotonic_ms() - feed->watched_ms < BACKLOG_MS;
    bool spans_tablets =
        strchr(line->position, '.') != NULL && !key_has_tag(bytes_of(feed->prefix));
    if (!is_valid || is_backlog || spans_tablets) feed->change = FEED_STALE;
    return false;
}

/* Watches the prefix until it changes. Without `since`, only sets the position to the present. */
static enum trilith_status watch(struct feed *feed, const char *since,
                                 struct trilith_response *out_response)
{
    const struct trilith_watch_options options = {
        .range = {.prefix = feed->prefix, .prefix_bytes = strlen(feed->prefix)},
        .since = since,
        .on_line = since != NULL ? on_line : on_position,
        .context = feed};
    feed->watched_ms = 0;
    feed->change = FEED_UNCHANGED;
    return trilith_watch(feed->cli->client, &options, out_response);
}

enum trilith_status feed_watch(struct feed *feed, struct trilith_response *out_response)
{
    return watch(feed, feed->position, out_response);
}

/* ---- reading ---- */

/* Closes a cursor, moves its response, and returns its status. */
static enum trilith_status end_read(struct cursor *cursor, struct trilith_response *response)
{
    trilith_response_clear(response);
    *response = cursor->response;
    cursor->response = (struct trilith_response){};
    cursor_close(cursor);
    return cursor->status;
}

enum trilith_status feed_read(struct feed *feed, struct trilith_response *out_response)
{
    /* The read of one tablet yields no position for a watch, so a watch provides the position. */
    *out_response = (struct trilith_response){};
    const char *at = feed->follows && key_has_tag(bytes_of(feed->prefix)) ? feed->position : NULL;
    enum trilith_status status = at != NULL ? watch(feed, NULL, out_response) : TRILITH_OK;
    if (status != TRILITH_OK) return status;

    tree_deinit(&feed->tree);
    tree_init(&feed->tree, feed->prefix, feed->path_bytes_max);
    struct cursor cursor = prefix_open(feed->cli, feed->prefix, at);
    for (struct prefix_item item; prefix_next(&cursor, &item);) tree_add(&feed->tree, &item);
    memcpy(feed->cluster, cursor.response.cluster, sizeof feed->cluster);
    if (at == NULL) memcpy(feed->position, cursor.position, sizeof feed->position);
    return end_read(&cursor, out_response);
}

/* Describes the files from one name to another, both included, as they were at the position. */
static enum trilith_status describe(struct feed *feed, const char *first, const char *last,
                                    struct trilith_response *response)
{
    [[gnu::cleanup(strbuf_clear)]] struct strbuf start = {}, end = {};
    strbuf_printf(&start, "%s%s", feed->prefix, first);
    strbuf_printf(&end, "%s%s\x01", feed->prefix, last); /* The name of a file has no NUL. */

    struct cursor cursor = prefix_open(feed->cli, feed->prefix, feed->position);
    cursor.options.keys_only = true;
    cursor.options.start = start.data;
    cursor.options.start_bytes = start.count;
    cursor.options.end = end.data;
    cursor.options.end_bytes = end.count;
    if (strchr(feed->position, '.') == NULL) cursor.options.group = 0;
    for (struct prefix_item item; prefix_next(&cursor, &item);) tree_describe(&feed->tree, &item);
    return end_read(&cursor, response);
}

enum trilith_status feed_complete(struct feed *feed, struct trilith_response *out_response)
{
    *out_response = (struct trilith_response){};
    json_t *names = feed->tree.undescribed;
    const bool asks_singly = json_object_size(names) <= SINGLE_KEYS_MAX;
    enum trilith_status status = TRILITH_OK;
    const char *name, *first = NULL, *last = NULL;
    json_t *unused;
    json_object_foreach(names, name, unused)
    {
        if (asks_singly && status == TRILITH_OK) status = describe(feed, name, name, out_response);
        if (first == NULL || strcmp(name, first) < 0) first = name;
        if (last == NULL || strcmp(name, last) > 0) last = name;
    }

    if (!asks_singly) status = describe(feed, first, last, out_response);
    if (status == TRILITH_OK) (void)json_object_clear(names);
    return status;
}
