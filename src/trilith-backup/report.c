/* report.c - see report.h. */

#include "report.h"

#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>

__attribute__((format(printf, 3, 0))) static void print(FILE *out, const char *prefix,
                                                        const char *format, va_list args)
{
    char *message;
    if (vasprintf(&message, format, args) < 0) abort();
    (void)fprintf(out, "%s%s\n", prefix, message);
    (void)fflush(out);
    free(message);
}

bool report_error(const char *format, ...)
{
    va_list args;
    va_start(args, format);
    print(stderr, "trilith-backup: ", format, args);
    va_end(args);
    return false;
}

void report_warning(const char *format, ...)
{
    va_list args;
    va_start(args, format);
    print(stderr, "trilith-backup: warning: ", format, args);
    va_end(args);
}

void report_line(const char *format, ...)
{
    va_list args;
    va_start(args, format);
    print(stdout, "", format, args);
    va_end(args);
}
