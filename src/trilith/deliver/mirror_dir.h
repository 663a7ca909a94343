/* mirror_dir.h - the directory that a mirror owns.
 *
 * Role:       gen-N              a generation; N rises with each switch
 *             current            the generation that readers use
 *             .trilith-reloaded  the last generation for which the command has succeeded
 *             .trilith-prefix    the prefix, which marks the directory as a mirror's
 *             .trilith-cluster   the id of the cluster; the user deletes it to accept another one
 *             .trilith-new       the next version of one of these four, before its rename
 *             .trilith-old       a generation that is being removed
 *             .trilith-lock      the file that a running mirror locks
 *
 *             All records are symbolic links, because a link is created together with its text.
 * Thread:     one.
 * Errors:     A function that returns false appends the reason to *out_error.
 */

#ifndef TRILITH_MIRROR_DIR_H
#define TRILITH_MIRROR_DIR_H

#include <limits.h>
#include <sys/types.h>

#include "tree.h"

#define MIRROR_GENERATION "gen-"
#define MIRROR_NAME_BYTES 32u /* the size of any name above, with two slashes around it */

struct mirror_dir {
    const char *prefix;  /* borrowed; set by the caller */
    mode_t mode;         /* the permissions of the files; set by the caller, or 0 for private */
    char path[PATH_MAX]; /* absolute */
    int fd, lock_fd;
    unsigned long long current, reloaded; /* the numbers of generations, or 0 */
};

/* Creates the directory if necessary, checks that it is empty or a mirror of the prefix, and locks
 * it. The caller closes the directory, also after a failure. */
bool mirror_dir_open(struct mirror_dir *dir, const char *path, struct strbuf *out_error);
void mirror_dir_close(struct mirror_dir *dir);
/* Returns false if the directory or its lock has been deleted or replaced since it was opened. */
bool mirror_dir_is_in_place(const struct mirror_dir *dir);

/* Checks that the directory was not filled from another cluster. */
bool mirror_dir_check_cluster(const struct mirror_dir *dir, const char *cluster,
                              struct strbuf *out_error);
/* Makes a checked tree the current generation, durably, unless that generation equals it. */
bool mirror_dir_publish(struct mirror_dir *dir, const struct tree *tree, const char *cluster,
                        struct strbuf *out_error);
/* Records that the command has succeeded for the current generation. */
bool mirror_dir_record_reload(struct mirror_dir *dir, struct strbuf *out_error);
/* Removes all generations except the current one, the previous one, and `spared`. */
void mirror_dir_prune(const struct mirror_dir *dir, unsigned long long spared);

#endif
