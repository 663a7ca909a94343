/* formats.h - the number that says which stored formats a group may use.
 *
 * Role:       A group uses a new command, item or field only after an entry, the mark, has raised
 *             `formats` in its state (src/wire/FORMAT.md 11). Until then an older version can read
 *             all of its data. A new cluster is marked by entry 1 of each group.
 * Thread:     pure.
 */

#ifndef TL_FORMATS_H
#define TL_FORMATS_H

#include "trilith/wire/entry.h"

/* These numbers are stored, and must not change. */
#define FORMATS_BACKUP 1u /* checksums of keys; the commands load and seal */
#define FORMATS_WATCH 2u  /* the history in the table; deadlines, leases, deletion of ranges */
#define FORMATS_ETCD 3u   /* the extended commands (command.h), which etcd's API needs */
#define FORMATS_TAIL 4u   /* the shared tail of the log (log_store.h) */
#define FORMATS_NEWEST FORMATS_TAIL
#define FORMATS_MAX 255u /* the limit of the encodings */

/* Returns the number to which the entry raises `formats`; 0 for most entries. The number may be
 * above FORMATS_NEWEST. The entry has passed entry_decode(), but its payload may be malformed. */
uint32_t entry_formats(const struct buf *entry);

#endif
