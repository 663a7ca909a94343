/* entries.h - the keys that a prefix should have: the source of a sync or of a rollback.
 *
 * Role:       A source lists all its keys first. It loads a value only when the plan asks for it,
 *             so that the values that do not differ are never in memory together.
 * Errors:     Each function has printed the reason for a failure.
 * Thread:     one.
 */

#ifndef TRILITH_ENTRIES_H
#define TRILITH_ENTRIES_H

#include <jansson.h>

#include "../common/cli.h"
#include "trilith/base/strbuf.h"

#define SYNC_KEYS_MAX 1000000u                 /* the files and folders, or the rows, of a source */
#define SYNC_BYTES_MAX (1024u * 1024u * 1024u) /* the keys, and the values, that are held */
#define SYNC_NO_TYPE "application/octet-stream"

struct sync_entry {
    struct buf *key;    /* owned; includes the prefix */
    struct buf *value;  /* owned; NULL until it is loaded */
    char *content_type; /* owned; NULL to keep the type that the key has */
    uint64_t revision;  /* the revision at which the key had this value, or 0 */
    bool is_skipped;    /* true if the key must stay as it is, or absent */
};

/* What a source says about itself. The texts are owned, and may be empty or be any bytes. */
struct sync_origin {
    bool is_rollback;
    struct strbuf author;  /* the default is the user who runs the command */
    struct strbuf message; /* --message replaces it */
    uint64_t commit_s;     /* the time of its commit, or 0 */
};

struct sync_entries {
    const char *prefix; /* borrowed */
    struct sync_entry *all;
    uint32_t count;
    size_t bytes; /* the size of the keys and values that were added */
    /* Sets the value of an entry that has none, and returns an exit code. After a failure, the
     * entry still has none. */
    int (*load)(const struct sync_entries *entries, struct sync_entry *entry);
    const void *context; /* borrowed; the origin of the values, for load() */
    /* True if an entry without a content type is a file that is not executable. */
    bool has_modes;
    const json_t *exclusions; /* borrowed; the patterns of the names that are left alone */
    /* Owned; an object with the names of the files and folders that Git ignores, or NULL if Git was
     * not asked. */
    json_t *ignored;
    struct sync_origin origin;
};

/* Adds an entry, and moves its parts to the list, even if it fails because of a limit. */
bool sync_entries_add(struct sync_entries *entries, struct sync_entry entry);
/* Sorts the entries by key. Returns false if a key is repeated or too long. */
bool sync_entries_sort(struct sync_entries *entries);
/* Checks that a mirror can write each of the sorted entries as a file. */
bool sync_entries_check_paths(const struct sync_entries *entries);
/* Returns whether any of the sorted entries has this prefix. */
bool sync_entries_have_prefix(const struct sync_entries *entries, struct bytes prefix);
void sync_entries_clear(struct sync_entries *entries);

/* Returns a new key: the prefix, followed by the name. */
struct buf *sync_key_of(struct bytes prefix, struct bytes name);

/* Adds the files below `root`, which is an absolute path without links, and stays borrowed. */
bool sync_read_directory(struct sync_entries *entries, const char *root, bool asks_git);
/* Adds the rows of a file in any format of import; "-" is standard input. Returns an exit code. */
int sync_read_file(struct sync_entries *entries, const struct cli *cli, const char *path);
/* Adds one state of another prefix. Returns an exit code. */
int sync_read_prefix(struct sync_entries *entries, const struct cli *cli, const char *source);

#endif
