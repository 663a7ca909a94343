/* generation.h - one state of a mirror on disk: a directory that is never changed once it is built.
 *
 * Role:       Compares a generation with a tree, and builds the next generation. Unchanged files
 *             become hard links, so only the changed files are written and flushed. The comparison
 *             reads the files, so the next generation also undoes local edits.
 * Thread:     one.
 */

#ifndef TRILITH_GENERATION_H
#define TRILITH_GENERATION_H

#include <dirent.h>
#include <sys/types.h>

#include "tree.h"

/* Returns permissions for a folder that admit everybody who may read files with this mode. */
mode_t generation_folder_mode(mode_t mode);
/* Opens a directory that is not a symbolic link. Returns -1 with errno set after a failure. */
int generation_open_folder(int dir_fd, const char *path);
/* Creates a folder for files with this mode. Returns 0 or an errno. */
int generation_create_folder(int dir_fd, const char *path, mode_t mode);
/* Returns whether an entry of an open directory is a folder, and not a link to one. */
bool generation_is_folder(int dir_fd, const struct dirent *entry);

/* Opens a generation whose files the next one may share. Returns -1 if it is missing, or if it
 * lacks the group that the directory passes on to new files. */
int generation_open(int dir_fd, const char *name);

enum generation_match {
    GENERATION_EQUAL,
    GENERATION_HAS_MORE, /* the tree's permanent files are unchanged, but some are gone */
    GENERATION_DIFFERS,
};

/* Compares the open generation with the tree's files, which must have the permissions `mode`.
 *
 * expiring         the paths in the generation whose keys are known to expire, or NULL
 * out_equal_count  the number of the tree's first files that the generation has */
enum generation_match generation_compare(int fd, const struct tree *tree, mode_t mode,
                                         const json_t *expiring, size_t *out_equal_count);

/* Creates the generation `name` in an open directory, and flushes all its contents. Returns 0, or
 * an errno with the path of the file or folder in *out_path.
 *
 * old_fd       the generation with which files are shared, or -1
 * equal_count  the result of generation_compare() for it, which saves reading those files again */
int generation_write(int dir_fd, const char *name, int old_fd, size_t equal_count,
                     const struct tree *tree, mode_t mode, const char **out_path);

#endif
