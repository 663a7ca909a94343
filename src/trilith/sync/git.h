/* git.h - asks Git which files of a directory belong to its commit.
 *
 * Role:       All paths are absolute, and have neither links nor a final slash. A set of paths is a
 *             JSON object with these paths as its names.
 * Thread:     one.
 */

#ifndef TRILITH_GIT_H
#define TRILITH_GIT_H

#include "entries.h"

#define GIT_NAME ".git"

/* Returns whether the folder is the top of a work tree. It does not run Git. */
bool git_is_top(const char *folder);
/* Returns whether the path or one of its parents is such a top. */
bool git_is_in_work_tree(const char *path);

/* Examines a folder of a work tree, but not the work trees within it. Adds nothing if Git ignores
 * the folder itself, because it then has rendered files. Returns false after it has printed an
 * error.
 *
 * ignored  gets the files and folders that Git ignores
 * lacking  gets the paths whose content the checkout lacks, each with the reason */
bool git_examine(const char *folder, json_t *ignored, json_t *lacking);

/* Describes the commit that is checked out, if there is any. The message has its hash and subject.
 * If the file or folder differs from the commit, it has a mark, and a warning is printed. */
void git_describe(const char *path, struct sync_origin *out_origin);

#endif
