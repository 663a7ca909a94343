/* tablet.h - the tablets of a sharded key space: their number, and the tablet of a key.
 *
 * Role:       A cluster that is formed with shards divides its key space by hash into tablets. Each
 *             tablet is a Raft group, and a key never changes its tablet (src/wire/FORMAT.md 9).
 * Thread:     pure.
 */

#ifndef TL_TABLET_H
#define TL_TABLET_H

#include "trilith/wire/entry.h"

/* The number of tablets, which are groups 1 to 24. It divides evenly by 2, 3, 4, 6, 8 and 12, and
 * is also the largest number of shards. */
#define TABLETS_COUNT 24u

/* Returns the tablet of the key. Keys with the same tag are in one tablet: the tag is the text
 * between the first '{' and the next '}', if it is not empty. */
raft_group tablet_of_key(struct bytes key);
/* Returns whether a key has a tag. If a prefix has one, all its keys are in one tablet. */
bool key_has_tag(struct bytes key);

#endif
