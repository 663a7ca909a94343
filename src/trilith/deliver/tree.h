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
    json_t *files;     /* the value for each path; the paths cannot leave their directory */
    json_t *folders;   /* the paths that tree_check() has found, each before its subfolders */
    json_t *refused;   /* the reason for each quoted key that is no valid path */
    json_t *permanent; /* the paths whose keys are known not to expire */
};

void tree_init(struct tree *out_tree, const char *prefix, size_t path_bytes_max);
void tree_deinit(struct tree *tree); /* accepts a tree of all zeros */

/* Adds, replaces or deletes a file. */
void tree_apply(struct tree *tree, const struct prefix_item *item);
/* Finds the folders. If a key cannot be a file, returns false and appends the reason. */
bool tree_check(struct tree *tree, struct strbuf *out_error);

#endif
