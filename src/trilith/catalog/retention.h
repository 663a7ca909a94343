/* retention.h - chooses the files of a timeline that are deleted.
 *
 * Role:       Both functions set `is_selected` in the expired files, including the remains of
 *             failed uploads. No backup may be in progress. They return false after a failed
 *             listing or read, and nothing may be deleted then.
 * Thread:     one.
 */

#ifndef TRILITH_RETENTION_H
#define TRILITH_RETENTION_H

#include "catalog.h"

struct retention {
    uint32_t hours_count; /* the hours of which all backups and segments are kept */
    uint32_t days_count;  /* the days of which the last backup is kept */
    uint32_t weeks_count; /* the weeks of which the last backup is kept */
};

bool retention_select_backups(struct catalog *catalog, const struct retention *retention);
/* Lists the days that have expired segments. No day should have been listed before, because the
 * days in between would be listed too. */
bool retention_select_segments(struct catalog *catalog, const struct retention *retention);

#endif
