/* report.c - see report.h. */

#include "report.h"

#include <errno.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

static const char *running_verb = "";
static bool is_output_json;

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
__attribute__((format(printf, 3, 0))) static void print(FILE *out, const char *label,
                                                        const char *format, va_list args)
{
    char *message;
    if (vasprintf(&message, format, args) < 0) abort();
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
