/* report.c - see report.h. */

#include "report.h"

#include <errno.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "trilith/base/error.h"
#include "trilith/base/progress.h"
#include "trilith/base/utf8.h"

static const char *running_verb = "";
static bool is_output_json;

/* Applies utf8_mask_unprintable() to each line of the text, which has a NUL after `count` bytes. */
static void mask_lines(char *text, size_t count)
{
    for (size_t at = 0; at < count; at++) {
        size_t end = at + strcspn(text + at, "\n");
        bool is_newline = text[end] == '\n';
        text[end] = '\0';
        utf8_mask_unprintable(text + at);
        if (end < count) text[end] = is_newline ? '\n' : '?';
        at = end;
    }
}

static ssize_t write_masked(void *cookie, const char *data, size_t count)
{
    (void)cookie;
    char *text = calloc(count + 1, 1);
    if (text == NULL) return 0;
    memcpy(text, data, count);
    size_t clear_bytes = strlen(PROGRESS_CLEAR);
    size_t kept_bytes = strncmp(text, PROGRESS_CLEAR, clear_bytes) == 0 ? clear_bytes : 0;
    mask_lines(text + kept_bytes, count - kept_bytes);
    int written = dprintf(STDERR_FILENO, "%s", text);
    free(text);
    return written < 0 ? 0 : written;
}

void report_mask_stderr(void)
{
    FILE *masked = fopencookie(NULL, "w", (cookie_io_functions_t){.write = write_masked});
    if (masked == NULL) abort();
    setbuf(masked, NULL);
    stderr = masked;
}

void report_begin(const char *verb, bool is_json)
{
    running_verb = verb;
    is_output_json = is_json;
}

const char *report_verb(void)
{
    return running_verb;
}

/* Prints a message, which names the verb unless `label` is NULL. */
[[gnu::format(printf, 3, 0)]] static void print(FILE *out, const char *label, const char *format,
                                                va_list args)
{
    char *message;
    if (vasprintf(&message, format, args) < 0) abort();
    mask_lines(message, strlen(message)); /* `out` may be standard output */
    if (label != NULL) {
        (void)fprintf(out, "trilith: %s: %s%s\n", running_verb, label, message);
    } else {
        (void)fprintf(out, "%s\n", message);
    }
    (void)fflush(out);
    free(message);
}

bool report_error(const char *format, ...)
{
    va_list args;
    va_start(args, format);
    print(stderr, "", format, args);
    va_end(args);
    return false;
}

bool report_errno(const char *subject)
{
    return report_error("%s: %s", subject, strerror(errno));
}

bool report_fault(const struct tl_fault *fault)
{
    return report_error("%s: %s", fault->file, fault->reason);
}

void report_warning(const char *format, ...)
{
    va_list args;
    va_start(args, format);
    print(stderr, "warning: ", format, args);
    va_end(args);
}

void report_line(const char *format, ...)
{
    va_list args;
    va_start(args, format);
    print(is_output_json ? stderr : stdout, NULL, format, args);
    va_end(args);
}
