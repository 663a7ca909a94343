/* report.h - the messages of trilith-backup.
 *
 * Role:       Each message is one write, because several processes share the streams.
 * Thread:     one.
 */

#ifndef TRILITH_REPORT_H
#define TRILITH_REPORT_H

#include <stdbool.h>

/* Prints an error on standard error, and returns false. */
__attribute__((format(printf, 1, 2))) bool report_error(const char *format, ...);
__attribute__((format(printf, 1, 2))) void report_warning(const char *format, ...);
/* Prints a line on standard output at once. */
__attribute__((format(printf, 1, 2))) void report_line(const char *format, ...);

#endif
