/* formats.h - the format version, which says which stored formats a group may use.
 *
 * Role:       A group uses a new command, item or field only after an entry, the mark, has raised
 *             `formats` in its state (src/wire/FORMAT.md 11). Until then an older version can read
 *             all of its data. A new cluster gets its version from entry 1 of each group.
 * Thread:     pure.
 */

#ifndef TL_FORMATS_H
#define TL_FORMATS_H

#include "trilith/wire/entry.h"

/* These numbers are stored, and must not change. The versions 7 to 10 are closed. */
#define FORMATS_NONE 0u    /* a directory or table that has neither entry 1 nor a snapshot yet */
#define FORMATS_OLDEST 7u  /* the oldest version that this program reads */
#define FORMATS_NEWEST 10u /* the version of a new cluster */
#define FORMATS_MAX 255u   /* the largest version that the encodings can represent */

#define FORMATS_REDO 8u    /* the first version with redo records and partial drains in the log */
#define FORMATS_AUTHORS 9u /* the first version whose commands have a format, author and clock */
#define FORMATS_JSON_LISTS 9u   /* the first version in which a JSON append begins a list */
#define FORMATS_KEPT_RECORDS 9u /* the first version that evicts no idempotency record early */
#define FORMATS_LONG_PARTS 9u   /* the first version with compound transactions across tablets */

#define FORMATS_REPEATS 10u    /* the first version in which equal writes make one version */
#define FORMATS_PURGES 10u     /* the first version in which a purge hides values of the history */
#define FORMATS_LOG_AGES 10u   /* the first version that forgets a deleted key by log time too */
#define FORMATS_TOKEN_USES 10u /* the first version with the inquiry for the uses of tokens */
#define FORMATS_READ_ONLY 10u  /* the first version in which a group can be read-only */
#define FORMATS_WAITERS 10u    /* the first version with COMMAND_LOCK and COMMAND_UNLOCK */
#define FORMATS_LARGE_DELETIONS 10u /* the first version with DELETION_LARGE */

/* The version that a peer must know, because an upgrade must not skip a version. */
#define FORMATS_PREVIOUS (FORMATS_NEWEST - 1u)

/* Returns whether data with this format version is too old for this program. */
static inline bool formats_is_too_old(uint64_t formats)
{
    return formats != FORMATS_NONE && formats < FORMATS_OLDEST;
}

/* Returns the format version that entry 1 or a mark sets, which may be above FORMATS_NEWEST, and
 * FORMATS_NONE for other entries. The entry must have passed entry_decode(), but its payload may be
 * malformed. */
uint32_t entry_formats(const struct buf *entry);

#endif
