/* output_file.h - a private file that gets its name only when it is complete.
 *
 * Role:       Writes to a temporary file beside the target (temporary.h), and renames it at the
 *             end. Only a regular file is ever replaced. The path "-" (standard output), a FIFO and
 *             a character device are written directly.
 * Errors:     A function that returns false has printed the reason on standard error.
 * Thread:     one. A process has at most one such file open, because a signal handler removes the
 *             temporary file after SIGINT, SIGTERM, SIGHUP and SIGXFSZ.
 */

#ifndef TRILITH_OUTPUT_FILE_H
#define TRILITH_OUTPUT_FILE_H

#include <limits.h>
#include <stdio.h>

#include "temporary.h"
#include "trilith/base/hash.h"

struct output_file {
    FILE *out;      /* the stream to write to; NULL if the file is not open */
    bool is_stream; /* true if the output is written directly, and cannot be rewound or discarded */
    bool is_terminal; /* true if the stream is standard output, and that is a terminal */
    const char *verb; /* borrowed; the command's name, for error messages */
    const char *path; /* borrowed */
    struct temporary_file temporary; /* unused for a stream */
    char other_path[PATH_MAX];       /* the further name that a commit has chosen; empty if none */
};

/* Opens the output. After a success, the caller must commit or discard it. */
bool output_file_open(struct output_file *out_file, const char *verb, const char *path);

/* Starts to write the file's data to disk without waiting, so that the commit has less to flush.
 * The commit reports any error. */
void output_file_begin_flush(const struct output_file *file);

/* Flushes the file to disk, gives it its name, and flushes the directory. It fails if any earlier
 * write has failed. The file is closed in any case, and no temporary file remains. */
bool output_file_commit(struct output_file *file);

/* Commits the file, and keeps the file that it replaces as PATH.SUFFIX, which `other_path` then
 * names. If that name is taken, a number is appended to it. */
bool output_file_commit_keeping(struct output_file *file, const char *suffix);

/* Writes the id of the cluster whose data a file has to out_id, which is all zeros before the call.
 * The id need not be checked. */
typedef void output_file_identify(FILE *in, char out_id[HASH_TEXT_BYTES]);

/* Commits a file with the data of this cluster. A file that is not known to be of the same cluster
 * may be the last copy of a lost cluster, so it is kept as PATH.ID or PATH.unknown, with a warning.
 * To fail instead would end the nightly copies after a recovery. */
bool output_file_commit_of_cluster(struct output_file *file, const char *cluster_id,
                                   output_file_identify *identify);

/* Commits the file, but never replaces anything: if the name is taken, the file becomes
 * PATH.incomplete, with a number if necessary. *out_name is the name that it has in the end; it is
 * valid as long as `file` is. */
bool output_file_commit_beside(struct output_file *file, const char **out_name);

/* Closes the file and removes the temporary file. It does nothing if the file is not open. */
void output_file_discard(struct output_file *file);

/* Prints errno as the reason why a write to the file has failed. */
void output_file_report(const struct output_file *file);

/* Returns the directory for temporary files, which is TMPDIR if that is set. */
const char *output_file_temp_dir(void);
/* Creates a private file without a name in that directory. Returns NULL with errno set. */
FILE *output_file_create_unnamed(void);

#endif
