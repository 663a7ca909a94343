/* client_watch.c - watches: divides the stream into lines, and remembers the last position.
 *
 * A line can have tens of MiB, so this file does not parse the JSON. The position is the first
 * member of each line.
 */

#include <jansson.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "client_internal.h"

/* The size limit of one line of a watch stream. A line has up to 4 MiB of new values and 8 MiB of
 * previous ones, and JSON needs up to six bytes for each byte. */
#define LINE_BYTES_MAX (256u * 1024u * 1024u)
#define LINE_HEAD "{\"position\":\""
#define NO_EVENTS "\",\"events\":[]"
/* The callback gets one in this number of the frequent lines of an idle watch: one every 30 s. */
#define IDLE_LINES_PER_CALL 15u

struct watch {
    const struct trilith_watch_options *options;
    char position[TRILITH_POSITION_BYTES]; /* where the watch resumes after a reconnect, or "" */
    char *line;                            /* owned; the part of the next line that has arrived */
    size_t line_bytes;
    size_t capacity_bytes;
    uint32_t idle_lines_count; /* number of lines since the last call of the callback */
};

/* Returns the URL path for opening or resuming the watch. Drops an incomplete line, which the node
 * will send again. */
static char *begin(struct client_stream *stream)
{
    struct watch *watch = stream->context;
    watch->line_bytes = 0;
    return client_watch_path(watch->options, watch->position);
}

static bool append(struct watch *watch, const char *data, size_t bytes)
{
    size_t needed_bytes = watch->line_bytes + bytes + 1;
    if (needed_bytes > LINE_BYTES_MAX) return false;
    if (needed_bytes > watch->capacity_bytes) {
        char *line = realloc(watch->line, needed_bytes * 2);
        if (line == NULL) return false;
        watch->line = line;
        watch->capacity_bytes = needed_bytes * 2;
    }
    memcpy(watch->line + watch->line_bytes, data, bytes);
    watch->line_bytes += bytes;
    watch->line[watch->line_bytes] = '\0';
    return true;
}

static void parse_error_line(const struct watch *watch, struct trilith_response *failure)
{
    json_t *root = json_loadb(watch->line, watch->line_bytes, 0, NULL);
    const char *code = "";
    const char *message = "the response is not the stream of a watch";
    if (root != NULL && json_unpack(root, "{s:{s:s}}", "error", "code", &code) == 0 &&
        json_unpack(root, "{s:{s:s}}", "error", "message", &message) != 0) {
        message = code;
    }
    (void)snprintf(failure->code, sizeof failure->code, "%s", code);
    (void)snprintf(failure->message, sizeof failure->message, "%s", message);
    json_decref(root);
}

/* Passes a complete line of the watch stream to the user's callback, or records the error that the
 * line reports. Returns whether to keep reading. */
static bool handle_line(struct client_stream *stream, struct watch *watch)
{
    bool has_head = strncmp(watch->line, LINE_HEAD, strlen(LINE_HEAD)) == 0;
    const char *position = has_head ? watch->line + strlen(LINE_HEAD) : "";
    size_t count = strspn(position, "0123456789.@abcdef");
    if (count == 0 || count >= sizeof watch->position || position[count] != '"') {
        parse_error_line(watch, &stream->failure);
        return false;
    }

    bool has_moved =
        strlen(watch->position) != count || memcmp(watch->position, position, count) != 0;
    bool is_repeated = stream->has_served && !has_moved;
    stream->has_served = true;
    stream->has_moved |= has_moved;
    memcpy(watch->position, position, count);
    watch->position[count] = '\0';

    const struct trilith_watch_line line = {
        .json = watch->line,
        .json_bytes = watch->line_bytes,
        .position = watch->position,
        .has_events = strncmp(position + count, NO_EVENTS, strlen(NO_EVENTS)) != 0};
    watch->line_bytes = 0;

    /* Most lines of an idle watch only show that the node is alive. */
    if (is_repeated && !line.has_events && ++watch->idle_lines_count < IDLE_LINES_PER_CALL)
        return true;
    watch->idle_lines_count = 0;
    stream->is_over = !watch->options->on_line(watch->options->context, &line);
    return !stream->is_over;
}

static bool consume(struct client_stream *stream, const char *data, size_t bytes)
{
    struct watch *watch = stream->context;
    while (bytes > 0) {
        const char *end = memchr(data, '\n', bytes);
        size_t count = end != NULL ? (size_t)(end - data) : bytes;
        if (!append(watch, data, count)) {
            (void)client_fail(&stream->failure, TRILITH_ERROR, "a line does not fit into memory");
            stream->is_broken = true;
            return false;
        }
        if (end == NULL) break;
        if (!handle_line(stream, watch)) return false;
        data += count + 1;
        bytes -= count + 1;
    }
    return true;
}

enum trilith_status client_watch(struct trilith_client *client,
                                 const struct trilith_watch_options *options, uint32_t idle_ms,
                                 struct trilith_response *out_response)
{
    struct watch watch = {.options = options};
    if (options->key != NULL && options->key_bytes == 0) {
        return client_fail(out_response, TRILITH_USAGE, "the key is empty");
    }
    if (options->since != NULL) {
        size_t count = strlen(options->since);
        if (count == 0 || count >= sizeof watch.position) {
            return client_fail(out_response, TRILITH_USAGE, "the position is empty or too long");
        }
        memcpy(watch.position, options->since, count + 1);
    }

    struct client_stream stream = {
        .begin = begin, .consume = consume, .context = &watch, .idle_ms = idle_ms};
    enum trilith_status status = client_follow(client, &stream, out_response);
    free(watch.line);
    return status;
}

enum trilith_status trilith_watch(struct trilith_client *client,
                                  const struct trilith_watch_options *options,
                                  struct trilith_response *out_response)
{
    return client_watch(client, options, CLIENT_WATCH_IDLE_MS, out_response);
}
