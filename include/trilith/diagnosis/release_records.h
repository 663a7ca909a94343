/* release_records.h - what the records of releases say about hosts and keys, for both programs.
 *
 * Role:       `records` is an object with the parsed record of each prefix. The command line writes
 *             the records, and src/trilith/versions/releases.h describes them.
 * Thread:     pure.
 * Errors:     none. A malformed record has no releases.
 */

#ifndef TL_DIAGNOSIS_RELEASE_RECORDS_H
#define TL_DIAGNOSIS_RELEASE_RECORDS_H

#include <jansson.h>

#include "trilith/base/hash.h"
#include "trilith/diagnosis/position.h"

#define RELEASES_WRITER ".writer"
#define RELEASES_MAX 20u

/* Adds a key to the digest of a release. */
void release_digest_add(struct hash128 *digest, struct bytes name, uint64_t revision);
/* Returns whether one of the patterns matches the name, or one of its folders. */
bool release_excludes(const json_t *exclusions, struct bytes name);

/* Returns the number of the newest release that a reader of the prefix has seen at the position, or
 * 0. The position is NULL for the present state. The longest prefix with a record counts. */
uint64_t release_number_at(const json_t *records, struct bytes prefix,
                           const struct position *position);

/* Compares the keys of a prefix with its newest release. It borrows all that it points to. */
struct release_check {
    const json_t *records;
    struct bytes prefix;
    const json_t *release; /* NULL if the prefix has none, or if the keys cannot be compared */
    size_t patterns_bytes; /* the size of the release's exclusions and contested prefixes */
    struct hash128 digest; /* the digest of the keys so far */
};

/* `records` must include those of all prefixes within this one. */
struct release_check release_check_make(const json_t *records, struct bytes prefix);
/* Adds a key of the prefix that does not expire. The order of the keys does not matter. */
void release_check_add(struct release_check *check, struct bytes key, uint64_t revision);
/* Returns the number of the newest release if keys have changed since, and otherwise 0. */
uint64_t release_check_changed_since(const struct release_check *check);

#endif
