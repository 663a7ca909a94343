/* log.h - event lines on stderr: key=value, or JSON.
 *
 * Role:       Writes each event as one line with one write(2). Called only by the layers that
 *             handle an error finally (node through its I/O table, net, http, the programs), so
 *             that an error is logged once.
 * Thread:     any.
 */

#ifndef TL_LOG_H
#define TL_LOG_H

#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include "trilith/base/error.h"
#include "trilith/base/strbuf.h"

enum log_level { LOG_LEVEL_DEBUG = 0, LOG_LEVEL_INFO = 1, LOG_LEVEL_WARN = 2, LOG_LEVEL_ERROR = 3 };

/* Sets the log's format and minimum level. Must be called before threads start. `node`, which may
 * be NULL, is printed in every line, and is borrowed until the process ends. */
void log_configure(bool is_json, enum log_level level_min, const char *node);

/* Writes lines to `fd` from now on. A line that `fd` does not accept (EAGAIN) is dropped and
 * counted. `flush` must make the reader of `fd` write out its pending lines, within a bounded time.
 * Must be called before threads start. */
void log_redirect(int fd, void (*flush)(void));
/* Writes out pending lines. Called before the process ends; later lines may be lost. */
void log_flush(void);
uint64_t log_dropped_count(void);

/* Logs an event.
 *
 * event   one snake_case word
 * format  printf format of "key=value key2=\"two words\"" pairs. The caller puts a value with a
 *         space in double quotes; it must not contain a double quote. NULL means no pairs. */
[[gnu::format(printf, 3, 4)]] void log_event(enum log_level level, const char *event,
                                             const char *format, ...);
[[gnu::format(printf, 3, 0)]] void log_event_v(enum log_level level, const char *event,
                                               const char *format, va_list args);

/* These functions append a line of any length to `text` instead of logging it. The line has the
 * level info, whatever the minimum level is. The arguments of the first are as in log_event(). */
[[gnu::format(printf, 3, 4)]] void log_line_begin(struct strbuf *text, const char *event,
                                                  const char *format, ...);
/* Adds a pair whose value has percent escapes for all but letters, digits and /._-:@~ */
void log_line_add_bytes(struct strbuf *text, const char *name, struct bytes value);
void log_line_end(struct strbuf *text);

/* Logs a storage fault as an event, with group and index if they are known. */
void log_fault(const char *event, const struct tl_fault *fault);

/* Works like snprintf(), for layers that do not include stdio.h. Always NUL-terminates the text,
 * and returns the number of bytes written. */
[[gnu::format(printf, 3, 4)]] size_t text_format(char *out_text, size_t text_bytes,
                                                 const char *format, ...);

#endif
