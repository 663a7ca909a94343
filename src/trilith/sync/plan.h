/* plan.h - the difference between the entries of a source and one state of their prefix.
 *
 * Role:       Merges the two sorted lists in one pass, and keeps only the values that differ.
 * Errors:     Each function returns an exit code, and has printed the reason for a failure.
 * Thread:     one.
 */

#ifndef TRILITH_PLAN_H
#define TRILITH_PLAN_H

#include "scope.h"

enum sync_action { SYNC_ADD, SYNC_CHANGE, SYNC_DELETE, SYNC_ACTIONS_COUNT };

/* A key that differs. All its parts are owned. */
struct sync_change {
    enum sync_action action;
    struct buf *key;
    struct buf *value;     /* NULL for a deletion */
    char *content_type;    /* NULL for a deletion, and for a value without a type */
    struct buf *old_value; /* NULL for an addition, and without --diff */
    size_t old_bytes;
    uint64_t old_revision;   /* 0 for an addition */
    struct hash128 old_hash; /* the result of sync_hash_value() for the old value */
    bool has_new_type;       /* true if a change replaces the key's content type */
};

struct sync_plan {
    const struct cli *cli;
    const char *prefix;          /* borrowed */
    struct sync_scope *scope;    /* borrowed */
    struct sync_change *changes; /* sorted by key */
    uint32_t changes_count;
    uint32_t action_counts[SYNC_ACTIONS_COUNT];
    uint32_t unchanged_count;
    uint32_t skipped_count;
    /* The keys of the markers that a release ends: all unfinished ones, and that of an older
     * version's sync of this prefix. */
    struct buf **markers;
    uint32_t markers_count;
    bool is_unfinished, has_older_marker;
    struct position position; /* the state that was read */
    struct hash128 digest; /* the digest of the names and revisions of the scope's permanent keys */
};

/* Reads the prefix, and compares it with the sorted entries. The caller calls sync_plan_clear() in
 * any case.
 *
 * contests  true if the entries may claim keys of inner prefixes with an owner */
int sync_plan_make(const struct cli *cli, struct sync_scope *scope, struct sync_entries *entries,
                   bool contests, struct sync_plan *out_plan);
void sync_plan_clear(struct sync_plan *plan);

/* Returns the change of this key, or NULL. */
const struct sync_change *sync_plan_find(const struct sync_plan *plan, struct bytes key);

/* One state of the keys of a plan's scope. */
struct sync_state {
    struct position position;
    struct hash128 digest;
};

/* Reads the prefix again. Returns TRILITH_CONDITION_FAILED, without a message, if it is not what
 * the plan has read, or with `is_written` what the plan has made of that. */
int sync_plan_verify(const struct sync_plan *plan, bool is_written, struct sync_state *out_state);

/* Returns the hash of a value and its content type, which may be NULL or empty. */
struct hash128 sync_hash_value(struct bytes value, const char *content_type);

#endif
