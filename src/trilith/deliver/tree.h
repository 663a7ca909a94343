/* tree.h - the keys of a prefix as files and folders, in memory.
 *
 * Thread:     one for each tree.
 */

#ifndef TRILITH_TREE_H
#define TRILITH_TREE_H

#include <jansson.h>

#include "../keys/prefix.h"

/* The JSON objects serve as hash tables, which keep the order of insertion. */
struct tree {
    const char *prefix; /* borrowed */
    size_t path_bytes_max;
    json_t *files;       /* the value for each path; the paths cannot leave their directory */
    json_t *folders;     /* the paths that tree_check() has found, each before its subfolders */
    json_t *refused;     /* the reason for each quoted key that is no valid path */
    json_t *executables; /* the paths whose keys have PREFIX_EXECUTABLE_TYPE */
    json_t *expiring;    /* the paths whose keys have a TTL or a lease */
    json_t *undescribed; /* the paths for which those two properties are not known yet */
    json_t *unfinished;  /* the names of the markers that show a half-written state */
    json_t *terms;       /* the part of the digest for the name of each key except the markers */
    uint64_t digest;     /* the digest by which reports name the state */
};

void tree_init(struct tree *out_tree, const char *prefix, size_t path_bytes_max);
void tree_deinit(struct tree *tree); /* accepts a tree of all zeros */

/* Adds a key of a scan. */
void tree_add(struct tree *tree, const struct prefix_item *item);
/* Adds, replaces or deletes a key, of which a watch has told neither the content type nor the
 * expiry. Returns false if the event makes no difference, because it concerns an old marker. */
bool tree_apply_event(struct tree *tree, const struct prefix_item *item);
/* Notes the content type and the expiry of a key, if it is a file of the tree. */
void tree_describe(struct tree *tree, const struct prefix_item *item);

/* Returns the digest that the state would have without the files that expire. */
uint64_t tree_permanent_digest(const struct tree *tree);
/* Finds the folders. If a key cannot be a file, returns false and appends the reason. */
bool tree_check(struct tree *tree, struct strbuf *out_error);

#endif
