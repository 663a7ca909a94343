/* recover.h - the verb recover, which turns a surviving node into a new cluster of one node.
 *
 * Thread:     one.
 */

#ifndef TRILITH_RECOVER_H
#define TRILITH_RECOVER_H

#include "reader.h"

#define RECOVER_FILES_MAX 32u

/* The command line of the verb. All strings are borrowed. */
struct recover_options {
    const char *dir;      /* the data directory, or NULL for that of this machine's node */
    const char *temp_dir; /* the place of the temporary files, or NULL for the data directory */
    bool is_confirmed;
    bool omits_archive;   /* true with --no-archive */
    char *const *files;   /* further backups of the cluster; "-" is standard input */
    uint32_t files_count; /* at most RECOVER_FILES_MAX */
};

/* Runs the verb, and returns the exit code. `settings` is NULL if no archive is used. A process of
 * root continues as the owner of the data directory. */
int verb_recover(const struct recover_options *options, const struct settings *settings,
                 const struct read_options *read);

#endif
