/* log.c - event lines. For JSON the formatted pairs are parsed again. Events are rare, so this
 * costs little and keeps the callers readable. */

#include "trilith/base/log.h"

#include <errno.h>
#include <stdatomic.h>
#include <stdint.h>
#include <stdio.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

#include "trilith/base/ascii.h"
#include "trilith/base/utf8.h"

#define LINE_BYTES_MAX 2048u

static struct {
    bool is_json;
    enum log_level level_min;
    const char *node;
    int fd;
    void (*flush)(void); /* NULL if no lines are buffered */
} settings = {.level_min = LOG_LEVEL_INFO, .fd = STDERR_FILENO};

static atomic_ullong dropped_count;

static const char *const level_names[] = {"debug", "info", "warn", "error"};

void log_configure(bool is_json, enum log_level level_min, const char *node)
{
    settings.is_json = is_json;
    settings.level_min = level_min;
    settings.node = node;
}

void log_redirect(int fd, void (*flush)(void))
{
    settings.fd = fd;
    settings.flush = flush;
}

void log_flush(void)
{
    if (settings.flush != NULL) settings.flush();
}

uint64_t log_dropped_count(void)
{
    return atomic_load(&dropped_count);
}

size_t text_format(char *out_text, size_t text_bytes, const char *format, ...)
{
    va_list args;
    va_start(args, format);
    int count = vsnprintf(out_text, text_bytes, format, args);
    va_end(args);
    if (count < 0) {
        return 0;
    }
    return (size_t)count < text_bytes ? (size_t)count : text_bytes - 1;
}

struct line {
    char text[LINE_BYTES_MAX];
    size_t count;
};

static void line_add(struct line *line, const char *text, size_t count)
{
    /* reserve two bytes for a newline and a NUL */
    size_t left_bytes = sizeof line->text - 2 - line->count;
    count = count < left_bytes ? count : left_bytes;
    memcpy(line->text + line->count, text, count);
    line->count += count;
}

static void line_add_text(struct line *line, const char *text)
{
    line_add(line, text, strlen(text));
}

/* Appends the text, escaped as the contents of a JSON string. */
static void line_add_escaped(struct line *line, const char *text, size_t count)
{
    for (size_t i = 0; i < count; i++) {
        unsigned char c = (unsigned char)text[i];
        char escaped[8];
        if (c == '"' || c == '\\') {
            (void)snprintf(escaped, sizeof escaped, "\\%c", c);
        } else if (c < 0x20) {
            (void)snprintf(escaped, sizeof escaped, "\\u%04x", c);
        } else {
            (void)snprintf(escaped, sizeof escaped, "%c", c);
        }
        line_add_text(line, escaped);
    }
}

static void line_add_json_pair(struct line *line, const char *key, size_t key_count,
                               const char *value, size_t value_count)
{
    line_add_text(line, ",\"");
    line_add_escaped(line, key, key_count);
    line_add_text(line, "\":\"");
    line_add_escaped(line, value, value_count);
    line_add_text(line, "\"");
}

/* Parses "key=value key2="two words"" and appends the pairs as JSON. */
static void line_add_json_pairs(struct line *line, const char *pairs)
{
    while (*pairs != '\0') {
        pairs += strspn(pairs, " ");
        size_t key_count = strcspn(pairs, "= ");
        if (pairs[key_count] != '=') {
            break;
        }
        const char *key = pairs;
        const char *value = pairs + key_count + 1;
        bool is_quoted = *value == '"';
        value += is_quoted;
        size_t value_count = strcspn(value, is_quoted ? "\"" : " ");
        line_add_json_pair(line, key, key_count, value, value_count);
        pairs = value + value_count;
        pairs += is_quoted && *pairs == '"';
    }
}

/* Returns the line of an event, without line_ending(). */
[[gnu::format(printf, 3, 0)]] static struct line line_make(enum log_level level, const char *event,
                                                           const char *format, va_list args)
{
    char pairs[LINE_BYTES_MAX] = "";
    if (format != NULL) {
        (void)vsnprintf(pairs, sizeof pairs, format, args);
        utf8_mask_unprintable(pairs);
    }

    struct timespec now;
    (void)clock_gettime(CLOCK_REALTIME, &now); /* cannot fail with a valid clock and pointer */
    struct tm utc;
    (void)gmtime_r(&now.tv_sec, &utc); /* fails only past year 2^31 */
    char stamp[64];
    size_t stamp_count = strftime(stamp, sizeof stamp, "%Y-%m-%dT%H:%M:%S", &utc);
    (void)snprintf(stamp + stamp_count, sizeof stamp - stamp_count, ".%03ldZ",
                   now.tv_nsec / 1000000);

    struct line line = {};
    line_add_text(&line, settings.is_json ? "{\"time\":\"" : "time=");
    line_add_text(&line, stamp);
    line_add_text(&line, settings.is_json ? "\",\"level\":\"" : " level=");
    line_add_text(&line, level_names[level]);
    line_add_text(&line, settings.is_json ? "\",\"event\":\"" : " event=");
    line_add_text(&line, event);
    line_add_text(&line, settings.is_json ? "\"" : "");

    if (settings.is_json) {
        if (settings.node != NULL) {
            line_add_json_pair(&line, "node", 4, settings.node, strlen(settings.node));
        }
        line_add_json_pairs(&line, pairs);
    } else {
        if (settings.node != NULL) {
            line_add_text(&line, " node=");
            line_add_text(&line, settings.node);
        }
        line_add_text(&line, pairs[0] != '\0' ? " " : "");
        line_add_text(&line, pairs);
    }
    return line;
}

static const char *line_ending(void)
{
    return settings.is_json ? "}" : "";
}

void log_event_v(enum log_level level, const char *event, const char *format, va_list args)
{
    if (level < settings.level_min) {
        return;
    }
    struct line line = line_make(level, event, format, args);
    line_add_text(&line, line_ending());

    /* A single write keeps the lines of different threads apart. */
    line.text[line.count++] = '\n';
    bool is_written = write(settings.fd, line.text, line.count) >= 0;
    if (!is_written && errno == EAGAIN) atomic_fetch_add(&dropped_count, 1);
}

void log_event(enum log_level level, const char *event, const char *format, ...)
{
    va_list args;
    va_start(args, format);
    log_event_v(level, event, format, args);
    va_end(args);
}

void log_line_begin(struct strbuf *text, const char *event, const char *format, ...)
{
    va_list args;
    va_start(args, format);
    const struct line line = line_make(LOG_LEVEL_INFO, event, format, args);
    va_end(args);
    strbuf_add(text, bytes_make(line.text, line.count));
}

void log_line_add_bytes(struct strbuf *text, const char *name, struct bytes value)
{
    constexpr size_t step_bytes = 256;
    strbuf_add(text, bytes_of(settings.is_json ? ",\"" : " "));
    strbuf_add(text, bytes_of(name));
    strbuf_add(text, bytes_of(settings.is_json ? "\":\"" : "="));
    for (size_t at = 0; at < value.count; at += step_bytes) {
        char escaped[(3 * step_bytes) + 1];
        struct bytes step = bytes_make(value.data + at, TL_MIN(value.count - at, step_bytes));
        const char *end = percent_encode(escaped, step, "/._-:@~");
        strbuf_add(text, bytes_make(escaped, (size_t)(end - escaped)));
    }
    if (settings.is_json) strbuf_add_byte(text, '"');
}

void log_line_end(struct strbuf *text)
{
    strbuf_add(text, bytes_of(line_ending()));
    strbuf_add_byte(text, '\n');
}

void log_fault(const char *event, const struct tl_fault *fault)
{
    if (fault->group == UINT32_MAX) {
        log_event(LOG_LEVEL_ERROR, event, "file=\"%s\" reason=\"%s\"", fault->file, fault->reason);
    } else {
        log_event(LOG_LEVEL_ERROR, event, "file=\"%s\" group=%lu index=%llu reason=\"%s\"",
                  fault->file, (unsigned long)fault->group, (unsigned long long)fault->index,
                  fault->reason);
    }
}
