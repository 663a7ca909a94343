/* report.c - see report.h. */

#include "report.h"

#include <errno.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "trilith/base/assert.h"
#include "trilith/base/error.h"
#include "trilith/base/utf8.h"

static const char *running_verb = "";
static bool is_output_json;

void report_begin(const char *verb, bool is_json)
{
    running_verb = verb;
    is_output_json = is_json;
}

void report_add_action(const char *action)
{
    static char both[64];
    TL_ASSERT(running_verb != both);
    (void)snprintf(both, sizeof both, "%s %s", running_verb, action);
    running_verb = both;
}

const char *report_verb(void)
{
    return running_verb;
}

bool report_is_json(void)
{
    return is_output_json;
}

/* Returns the length of the part of a message in which a newline can only come from a key or a
 * name. That part ends before a final %s, and is empty if the format has several lines. */
[[gnu::format(printf, 1, 0)]] static size_t count_head(const char *format, va_list args)
{
    if (strchr(format, '\n') != NULL) return 0;
    size_t count = strlen(format);
    if (count >= 2 && strcmp(format + count - 2, "%s") == 0) count -= 2;
    char *head = strndup(format, count);
    if (head == NULL) abort();

    va_list copy;
    va_copy(copy, args);
#pragma GCC diagnostic push
#pragma GCC diagnostic ignored "-Wformat-nonliteral" /* The whole format has been checked. */
    int head_bytes = vsnprintf(NULL, 0, head, copy);
#pragma GCC diagnostic pop
    va_end(copy);
    free(head);
    return head_bytes > 0 ? (size_t)head_bytes : 0;
}

/* Prints a message, which begins with its subject and a label unless `subject` is NULL. */
[[gnu::format(printf, 4, 0)]] static void print(FILE *out, const char *subject, const char *label,
                                                const char *format, va_list args)
{
    size_t head_bytes = count_head(format, args);
    char *message;
    if (vasprintf(&message, format, args) < 0) abort();
    for (size_t i = 0; i < head_bytes; i++) {
        if (message[i] == '\n') message[i] = '?';
    }
    utf8_mask_lines(message, strlen(message)); /* `out` may be standard output */

    if (subject != NULL) {
        (void)fprintf(out, "trilith: %s: %s%s\n", subject, label, message);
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
    print(stderr, running_verb, "", format, args);
    va_end(args);
    return false;
}

int report_exit(int code, const char *format, ...)
{
    va_list args;
    va_start(args, format);
    print(stderr, running_verb, "", format, args);
    va_end(args);
    return code;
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
    print(stderr, running_verb, "warning: ", format, args);
    va_end(args);
}

void report_note(const char *format, ...)
{
    (void)fflush(stdout); /* main() checks standard output at the end. */
    va_list args;
    va_start(args, format);
    print(stderr, running_verb, "", format, args);
    va_end(args);
}

void report_hint(const char *format, ...)
{
    (void)fflush(stdout); /* main() checks standard output at the end. */
    va_list args;
    va_start(args, format);
    print(stderr, "hint", "", format, args);
    va_end(args);
}

void report_line(const char *format, ...)
{
    va_list args;
    va_start(args, format);
    print(is_output_json ? stderr : stdout, NULL, "", format, args);
    va_end(args);
}
