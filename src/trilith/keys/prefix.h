/* prefix.h - a prefix that holds configuration: its form, its marker, and one state of its keys.
 *
 * Role:       sync, rollback, mirror and exec treat a prefix as a directory. While a sync in steps
 *             has written only a part of a prefix's changes, that prefix contains a marker with the
 *             value PREFIX_UNFINISHED. A marker with another value shows that an older version has
 *             synced its folder. Markers are not part of the configuration, at any depth.
 * Thread:     one.
 */

#ifndef TRILITH_PREFIX_H
#define TRILITH_PREFIX_H

#include "../common/cursor.h"
#include "trilith/diagnosis/host_keys.h"

#define PREFIX_EXECUTABLE_TYPE "application/x-executable" /* the content type of such a file */
#define PREFIX_LEVELS_MAX 64u                             /* the most folders above a file */
#define PREFIX_EMPTY_FORMAT \
    "%s has no keys, or only keys that expire; check the prefix, or pass --allow-empty"

/* A key of a prefix. Its bytes are borrowed until the next key is read. */
struct prefix_item {
    struct bytes name; /* the key without the prefix */
    struct bytes value;
    const char *content_type; /* NULL if the value has none */
    uint64_t revision;
    bool is_expiring; /* true if the key has a TTL or a lease */
    bool is_deleted;  /* true for the event of a deletion */
};

/* Checks that a prefix is not empty, and ends with a slash. Returns false after it has printed an
 * error. */
bool prefix_check(const char *prefix);

/* Returns why a name is no plain relative path that a mirror can write, or NULL. */
const char *prefix_check_path(struct bytes name);

/* Returns whether the item only stands for a folder, as in Consul: its key ends with a slash, and
 * it has no value. */
bool prefix_is_folder(const struct prefix_item *item);

/* Appends a key to a message, in quotes and with escapes for its control characters. */
void prefix_quote_key(const char *prefix, struct bytes name, struct strbuf *out);

/* Opens a cursor for one linearizable state of the prefix, which the cursor borrows.
 *
 * at  the position of the state, or NULL for the present. The cursor then gets the position; but
 *     if the prefix has a tag, that is the position of one tablet, at which no watch can begin. */
struct cursor prefix_open(const struct cli *cli, const char *prefix, const char *at);
/* Reads the next key like keys_next(). The markers are included. */
bool prefix_next(struct cursor *cursor, struct prefix_item *out_item);
/* Prints the reason if the read has failed. Returns an exit code. */
int prefix_report(const struct cursor *cursor);

#endif
