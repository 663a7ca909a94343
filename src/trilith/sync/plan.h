/* plan.h - the difference between the entries of a source and one state of their prefix.
 *
 * Role:       Merges the two sorted lists in one pass, and keeps only the values that differ.
 * Errors:     Each function returns an exit code, and has printed the reason for a failure.
 * Thread:     one.
 */

#ifndef TRILITH_PLAN_H
#define TRILITH_PLAN_H

#include "entries.h"
#include "trilith/base/hash.h"

enum sync_action { SYNC_ADD, SYNC_CHANGE, SYNC_DELETE, SYNC_ACTIONS_COUNT };

/* A key that differs. All its parts are owned. */
struct sync_change {
    enum sync_action action;
    struct buf *key;
    struct buf *value;     /* NULL for a deletion */
    char *content_type;    /* NULL for a deletion, and for a value without a type */
    struct buf *old_value; /* NULL for an addition, and without --diff */
    size_t old_bytes;
    uint64_t old_revision; /* 0 for an addition */
    bool has_new_type;     /* true if a change replaces the key's content type */
};

struct sync_marker {
    struct buf *key; /* owned */
    uint64_t revision;
};

struct sync_plan {
    const struct cli *cli;
    const char *prefix;          /* borrowed */
    struct buf *marker;          /* owned; the key of the prefix's own marker */
    struct sync_change *changes; /* sorted by key */
    uint32_t changes_count;
    struct sync_marker *markers; /* the markers that exist, at any depth; sorted by key */
    uint32_t markers_count;
    uint32_t action_counts[SYNC_ACTIONS_COUNT];
    uint32_t unchanged_count;
    uint32_t skipped_count;
    struct hash128 digest; /* the digest of the names and revisions of the permanent keys */
};

/* Reads the prefix, and compares it with the sorted entries, whose values it takes. The caller
 * calls sync_plan_clear() in any case. */
int sync_plan_make(const struct cli *cli, struct sync_entries *entries, struct sync_plan *out_plan);
void sync_plan_clear(struct sync_plan *plan);

/* Reads the prefix again. Returns TRILITH_CONDITION_FAILED, without a message, if any permanent key
 * has changed since the plan was made. */
int sync_plan_verify(const struct sync_plan *plan);

/* Returns the revision that the marker with this key had, or 0 if it was absent. */
uint64_t sync_plan_find_marker(const struct sync_plan *plan, struct bytes key);

#endif
