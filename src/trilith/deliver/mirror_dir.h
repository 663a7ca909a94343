/* mirror_dir.h - the directory that a mirror owns.
 *
 * Role:       gen-N              a generation; N rises with each new one
 *             current            the generation that readers use
 *             files              a real directory with the same files; see plain_files.h
 *             .trilith-rejected  a generation whose command has failed, until the next success
 *             .trilith-reloaded  the last generation for which the command has succeeded
 *             .trilith-prefix    the prefix, which marks the directory as a mirror's
 *             .trilith-cluster   the id of the cluster; the user deletes it to accept another one
 *             .trilith-new       the next version of a link or a file, before its rename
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

#include "generation.h"

#define MIRROR_GENERATION "gen-"
#define MIRROR_NAME_BYTES 32u /* the size of any name above, with two slashes around it */

/* The time after a successful reload for which slow readers may still use the previous generation.
 * It is then removed, so that a purged secret does not stay on the host. */
constexpr uint32_t MIRROR_PREVIOUS_KEPT_MS = 60'000;

struct mirror_dir {
    const char *prefix;  /* borrowed; set by the caller */
    mode_t mode;         /* the permissions of the files; set by the caller, or 0 for private */
    char path[PATH_MAX]; /* absolute */
    int fd, lock_fd;
    unsigned long long current, previous, reloaded; /* the numbers of generations, or 0 */
    unsigned long long highest; /* the highest number that a reader may have seen */
    size_t equal_count;         /* the result of the last comparison; see generation_compare() */
};

/* Creates the directory if necessary, checks that it is empty or a mirror of the prefix, and locks
 * it. The caller closes the directory, also after a failure. */
bool mirror_dir_open(struct mirror_dir *dir, const char *path, struct strbuf *out_error);
void mirror_dir_close(struct mirror_dir *dir);
/* Returns false if the directory or its lock has been deleted or replaced since it was opened. */
bool mirror_dir_is_in_place(const struct mirror_dir *dir);

/* Reads the id of the cluster from which the directory was filled. Returns 0 or an errno. */
int mirror_dir_read_cluster(const struct mirror_dir *dir, char out_cluster[PATH_MAX]);
/* Checks that the directory was not filled from another cluster. */
bool mirror_dir_check_cluster(const struct mirror_dir *dir, const char *cluster,
                              struct strbuf *out_error);
/* Records the prefix and the cluster, which must happen before a generation is built. */
bool mirror_dir_claim(struct mirror_dir *dir, const char *cluster, struct strbuf *out_error);

/* Compares the current generation with a checked tree, like generation_compare(). */
enum generation_match mirror_dir_compare(struct mirror_dir *dir, const struct tree *tree,
                                         const json_t *expiring);
/* Writes and flushes the tree that has just been compared, as the generation after the highest. The
 * caller then discards that generation, or switches to it. */
bool mirror_dir_build(const struct mirror_dir *dir, const struct tree *tree,
                      struct strbuf *out_error);
void mirror_dir_discard(const struct mirror_dir *dir);
bool mirror_dir_switch(struct mirror_dir *dir, struct strbuf *out_error);

/* Returns whether the command has last succeeded for another generation, which still exists. */
bool mirror_dir_can_switch_back(const struct mirror_dir *dir);
/* Switches to that generation, and records that the command has to run for it again. */
bool mirror_dir_switch_back(struct mirror_dir *dir, struct strbuf *out_error);

/* Makes `files` equal to the current generation. */
bool mirror_dir_update_files(const struct mirror_dir *dir, struct strbuf *out_error);
/* Records that the command has succeeded for the current generation. */
bool mirror_dir_record_reload(struct mirror_dir *dir, struct strbuf *out_error);
bool mirror_dir_is_reloaded(const struct mirror_dir *dir);

/* Returns whether the last switch and the last reload are older than MIRROR_PREVIOUS_KEPT_MS. */
bool mirror_dir_has_rested(const struct mirror_dir *dir);
/* Removes all generations except the current one, `spared`, and the previous one if it is kept. */
void mirror_dir_prune(const struct mirror_dir *dir, unsigned long long spared, bool keeps_previous);

#endif
