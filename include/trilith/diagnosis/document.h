/* document.h - reads and describes parts of the documents /v1/status and /v1/cluster.
 *
 * Role:       What the diagnosis shares with the verbs that read the same documents.
 * Thread:     pure.
 * Errors:     none. Each JSON argument may be NULL, or of an unexpected type.
 */

#ifndef TL_DIAGNOSIS_DOCUMENT_H
#define TL_DIAGNOSIS_DOCUMENT_H

#include <jansson.h>
#include <stdint.h>

#include "trilith/wire/genesis.h"

/* ---- fields ---- */

/* Returns a string field, or "-" if there is none. */
const char *document_text(const json_t *object, const char *name);
/* Returns an integer field, or 0 if there is none. */
long long document_integer(const json_t *object, const char *name);
bool document_is_true(const json_t *object, const char *name);
bool document_has_text(const json_t *object, const char *name, const char *text);
/* Returns the number of elements of an array field, or 0 if there is none. */
size_t document_count(const json_t *object, const char *name);
/* Returns whether an array contains the string. */
bool document_lists(const json_t *array, const char *text);

/* ---- groups ---- */

/* Returns the element of the document's `groups` with this number, or NULL. */
json_t *document_find_group(const json_t *document, long long group);
/* Returns the numbers below 64 in an array as a set of bits. */
uint64_t document_group_set(const json_t *array);
/* Returns a new array with the numbers of the set. */
json_t *document_group_array(uint64_t set);
/* Returns the set of groups in a /v1/status whose `table` has this state. */
uint64_t document_groups_with_table(const json_t *status, const char *state);
/* Returns the set of groups in a /v1/status whose table is damaged, whether or not a peer is
 * repairing it. */
uint64_t document_damaged_groups(const json_t *status);

/* ---- states ---- */

bool document_is_sharded(const json_t *cluster);
/* Returns whether the cluster has too many members to list each of them. */
bool document_is_large(const json_t *cluster);
/* Returns whether a group, a shard, a member or a disk reports a lack of free space. */
bool document_is_out_of_space(const json_t *object);
/* Returns the zone of an element of `members`, or "" if the member has none. */
const char *document_zone_of(const json_t *member);
bool document_has_zones(const json_t *cluster);
/* Returns the set of the shards that can lose exactly this number of nodes. */
uint64_t document_find_shards(const json_t *cluster, long long can_lose);
/* Returns whether two values of `security` use the same secret and accept the same set. */
bool document_have_same_secrets(const json_t *one, const json_t *other);

/* ---- text ---- */

#define DOCUMENT_OPEN_MEANS "anyone who reaches a port can read and change all data"

struct phrase {
    char text[ADDRESS_BYTES_MAX + 256];
};

/* Returns a set of numbers, with ranges for consecutive numbers: "1-3, 7". */
struct phrase phrase_of_ranges(uint64_t set);
/* Returns why a replica move is blocked and how to fix that, for an element of `waiting_for`. */
struct phrase phrase_of_obstacle(const json_t *obstacle);

#endif
