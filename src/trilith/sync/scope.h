/* scope.h - which keys of a prefix belong to its syncs and rollbacks.
 *
 * Role:       A key does not belong to them if a pattern excludes it, or if it lies in an inner
 *             prefix that has an owner: releases of its own, or the marker of an older version.
 *             If the source has files in such a prefix, that prefix is contested instead.
 * Thread:     one.
 */

#ifndef TRILITH_SCOPE_H
#define TRILITH_SCOPE_H

#include "../versions/releases.h"
#include "entries.h"

struct sync_scope {
    const char *prefix;       /* borrowed */
    json_t *exclusions;       /* an array of patterns */
    struct releases releases; /* the records of the prefix, and of those within it */
    /* An object with the inner prefixes that have an owner. The value is true if it is
     * contested. */
    json_t *owners;
};

/* Begins with the patterns of --exclude, and sends no request. */
struct sync_scope sync_scope_make(const struct cli *cli, const char *prefix);
/* Reads the records, and adds their inner prefixes as not contested. Returns an exit code. */
int sync_scope_read(struct sync_scope *scope, const struct cli *cli);
void sync_scope_clear(struct sync_scope *scope);

/* Adds an inner prefix, which is contested if the sorted entries have keys there. `entries` may be
 * NULL. Returns whether the prefix is new. */
bool sync_scope_add_owner(struct sync_scope *scope, struct bytes inner,
                          const struct sync_entries *entries);

/* Returns the record of the prefix itself, or NULL. */
const struct release_record *sync_scope_record(const struct sync_scope *scope);
/* Returns the longest inner prefix with an owner that a key has; it is empty if there is none. */
struct bytes sync_scope_find_owner(const struct sync_scope *scope, struct bytes key);
/* Returns whether the key lies in an inner prefix that has an owner, and is not contested. */
bool sync_scope_is_foreign(const struct sync_scope *scope, struct bytes key);
bool sync_scope_has(const struct sync_scope *scope, struct bytes key);

/* Tells the user how an inner prefix loses its owner. */
void sync_scope_suggest_takeover(struct bytes inner);

#endif
