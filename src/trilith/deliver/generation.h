/* generation.h - one state of a mirror on disk: a directory that is never changed once it is built.
 *
 * Role:       Compares a generation with a tree, and builds the next generation. Unchanged files
 *             become hard links, so only the changed files are written and flushed. The comparison
 *             reads the files, so the next generation also undoes local edits.
 * Thread:     one.
 */

#ifndef TRILITH_GENERATION_H
#define TRILITH_GENERATION_H

#include <sys/types.h>

#include "tree.h"

/* Returns permissions for a folder that admit everybody who may read files with this mode. */
mode_t generation_folder_mode(mode_t mode);
/* Opens a directory that is not a symbolic link. Returns -1 with errno set after a failure. */
int generation_open_folder(int dir_fd, const char *path);

/* Opens a generation whose files the next one may share. Returns -1 if it is missing, or if it
 * lacks the group that the directory passes on to new files. */
int generation_open(int dir_fd, const char *name);

/* Returns whether the open generation has exactly the tree's files, with the permissions `mode`. */
bool generation_is_equal(int fd, const struct tree *tree, mode_t mode);

/* Creates the generation `name` in an open directory, and flushes all its contents. Returns 0, or
 * an errno with the path of the file or folder in *out_path.
 *
 * old_fd  the generation with which files are shared, or -1 */
int generation_write(int dir_fd, const char *name, int old_fd, const struct tree *tree, mode_t mode,
                     const char **out_path);

#endif
