/* temporary.h - temporary files and folders, which do not outlast the next run.
 *
 * Role:       A temporary file has no name if the system allows that. Otherwise its name is
 *             trilith-tmp-DIGITS, and its process holds a lock on it. A folder has the name of such
 *             a file, followed by ".d". Before a file or folder is created in a directory, those of
 *             the same user that are not locked are removed there, because their run was killed.
 * Errors:     A function that fails sets errno, and prints nothing.
 * Thread:     one.
 */

#ifndef TRILITH_TEMPORARY_H
#define TRILITH_TEMPORARY_H

#include <limits.h>

/* Sets TMPDIR to a writable directory if it is not set and /tmp is not writable, as in a container
 * with a read-only root. The programs that a verb starts then find that directory too. */
void temporary_set_fallback(void);
/* Returns whether that function has set TMPDIR. */
bool temporary_has_fallback(void);

struct temporary_file {
    int fd;              /* the descriptor that holds the lock */
    char path[PATH_MAX]; /* empty while the file has no name */
};

/* Creates a file of mode 0600 in a directory. After a success, the caller closes the file. */
bool temporary_file_create(struct temporary_file *out_file, const char *dir);
/* Gives the file a temporary name in the directory of its creation, unless it has one. */
bool temporary_file_link(struct temporary_file *file, const char *dir);
/* Removes the temporary name, if the file still has one, and closes the descriptor. */
void temporary_file_close(struct temporary_file *file);

struct temporary_folder {
    struct temporary_file lock;
    char path[PATH_MAX]; /* an absolute path */
};

/* Creates a folder of mode 0700 in a directory. After a success, the caller removes the folder. */
bool temporary_folder_create(struct temporary_folder *out_folder, const char *dir);
/* Starts a process that removes the folder as soon as this run has ended, even by SIGKILL. */
bool temporary_folder_guard(const struct temporary_folder *folder);
/* Removes the folder with its contents, and reports a failure. */
void temporary_folder_remove(struct temporary_folder *folder);

#endif
