/* prefix.h - a prefix that holds configuration: its form, its marker, and one state of its keys.
 *
 * Role:       sync, versions rollback, mirror and exec treat a prefix as a directory. Each sync
 *             rewrites the prefix's marker key, so that two syncs conflict even if they change
 *             different keys. Markers are not part of the configuration, at any depth.
 * Thread:     one.
 */

#ifndef TRILITH_PREFIX_H
#define TRILITH_PREFIX_H

#include "../common/cli.h"
#include "trilith/base/strbuf.h"

#define PREFIX_MARKER ".trilith-sync" /* the last part of a marker's key */
#define PREFIX_EMPTY_FORMAT \
    "%s has no keys, or only keys that expire; check the prefix, or pass --allow-empty"

/* A key of a prefix. Its bytes are borrowed until the visitor returns. */
struct prefix_item {
    struct bytes name; /* the key without the prefix */
    struct bytes value;
    const char *content_type; /* NULL if the value has none */
    uint64_t revision;
    bool is_expiring; /* true if the key has a TTL or a lease, which an event cannot rule out */
    bool is_deleted;  /* true for the event of a deletion */
};

/* Returns false to end the read, after it has printed an error. */
typedef bool prefix_visitor(void *context, const struct prefix_item *item);

/* Checks that a prefix is not empty, and ends with a slash. Returns false after it has printed an
 * error. */
bool prefix_check(const char *prefix);

/* Returns whether a name is that of the prefix's marker, or of the marker of a longer prefix. */
bool prefix_is_marker(struct bytes name);

/* Returns whether the item only stands for a folder, as in Consul: its key ends with a slash, and
 * it has no value. */
bool prefix_is_folder(const struct prefix_item *item);

/* Appends a key to a message, in quotes and with escapes for its control characters. */
void prefix_quote_key(const char *prefix, struct bytes name, struct strbuf *out);

/* Visits the keys of one linearizable state in order, including the markers. Returns an exit code,
 * and has printed the reason for a failure. */
int prefix_read(const struct cli *cli, const char *prefix, prefix_visitor *visit, void *context);

/* Does the same as prefix_read(), but leaves a failure to the caller, as pages_try_visit() does.
 *
 * at  the position of the state, or NULL for the present. The response then has the position; but
 *     if the prefix has a tag, that is the position of one tablet, at which no watch can begin. */
enum trilith_status prefix_try_read(const struct cli *cli, const char *prefix, const char *at,
                                    prefix_visitor *visit, void *context,
                                    struct trilith_response *out_response);

/* Visits the events in a line of a watch of the prefix. Returns false if the line is malformed, or
 * if the visitor has returned false. */
bool prefix_visit_events(const char *prefix, const struct trilith_watch_line *line,
                         prefix_visitor *visit, void *context);

#endif
