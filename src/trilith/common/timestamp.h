/* timestamp.h - parses the times of --until and --since.
 *
 * Role:       Accepts these forms. A time without a zone is local.
 *               2026-01-05T14:30:00.123Z, 2026-01-05T15:30:00+01:00    RFC 3339
 *               2026-01-05 14:30:00 UTC, 20260105T143000.123Z          our output and file names
 *               2026-01-05 14:30, 2026-01-05, 14:30, yesterday 14:30   shortened
 *               2 hours ago, 90m ago, now                              relative
 *               @1767623400.123                                        Unix time
 * Thread:     one, because it reads the time zone of the process.
 */

#ifndef TRILITH_TIMESTAMP_H
#define TRILITH_TIMESTAMP_H

#include <stdint.h>

enum timestamp_result {
    TIMESTAMP_OK,
    TIMESTAMP_INVALID,  /* The text has no known form, or is not a time from 1970 to 9999. */
    TIMESTAMP_AMBIGUOUS /* A change of the local clock has skipped or repeated the time. */
};

/* Parses a time into milliseconds since 1970, which are above 0. `now_ms` is the present time. */
enum timestamp_result timestamp_parse(const char *text, uint64_t now_ms, uint64_t *out_ms);

/* Returns whether a valid time means the same moment whenever it is parsed. */
bool timestamp_is_absolute(const char *text);

#endif
