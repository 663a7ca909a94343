/* reader.h - what the verbs that read a destination share.
 *
 * Role:       These verbs run in a child process with a private directory, which the parent removes
 *             however the child ends. A file is copied into that directory and is compared with its
 *             manifest before anything decodes it.
 * Errors:     A function that fails has printed the reason, unless its comment says otherwise.
 * Thread:     one.
 */

#ifndef TRILITH_READER_H
#define TRILITH_READER_H

#include "archive/plan.h"
#include "archive/recovery.h"
#include "../trilith/backup/backup.h"
#include "destination.h"

/* The command line of these verbs. A field is zero or NULL if its option is not given. */
struct read_options {
    char cluster[CLUSTER_DIGITS + 1];
    uint32_t timeline;
    const char *identity;
    struct plan_target target;
    uint64_t since_ms;
    const char *prefix;
    bool shows_points;
};

/* The place of one catalog. */
struct history {
    char cluster[CLUSTER_DIGITS + 1];
    uint32_t timeline;
};

struct archive_reader {
    const struct read_options *options;
    struct destination destination;
    struct catalog_source source;
    const char *dir; /* the private directory */
    char downloads[PATH_MAX];
    struct history *histories; /* the result of reader_find_histories(), in ascending order */
    size_t histories_count;
    void (*narrow)(struct archive_reader *reader); /* a filter for several histories, or NULL */
    struct catalog catalog;
    struct plan plan;
    bool is_misused; /* true if the failure is due to a missing or wrong option */
};

/* Runs a verb, and returns the exit code. `default_dir` is used unless TMPDIR is set. The
 * borrowed descriptor `output` becomes the verb's standard output. */
int reader_run(bool (*verb)(struct archive_reader *reader), const struct settings *settings,
               const struct read_options *options, const char *default_dir, int output);

/* Lists the clusters and timelines that match the options. */
bool reader_find_histories(struct archive_reader *reader);
bool reader_open_history(struct archive_reader *reader, const struct history *history);
/* Opens the catalog of the only history that matches the options and has a complete file. */
bool reader_choose_history(struct archive_reader *reader);

/* Replaces the local copies by those of these files, or only of their manifests. Then checks the
 * files. It succeeds also if it has found defects. */
bool reader_fetch(struct archive_reader *reader, struct catalog_file *const *files, size_t count,
                  bool has_contents);

/* Opens the local copy of a file. Returns -1 with errno set, and prints nothing. */
int reader_open_copy(const struct archive_reader *reader, const char *path);

/* ---- download.c: executing the reader's plan ---- */

enum outcome {
    OUTCOME_DONE,
    OUTCOME_FAILED,
    OUTCOME_DEFECT,  /* A file has got a defect, so another plan may succeed. */
    OUTCOME_FOREIGN, /* The segments do not continue the backup. Nothing was printed. */
};

/* Writes the plan's backup as it is. */
enum outcome reader_copy_backup(struct archive_reader *reader, FILE *out);
/* Loads the plan's backup into a recovery, and applies its segments. Unless `out_segment` is NULL,
 * it is set before each segment. The caller deinitializes the recovery in any case. */
enum outcome reader_replay(struct archive_reader *reader, struct recovery *recovery,
                           const struct catalog_file **out_segment);

/* ---- the verbs ---- */

bool verb_list(struct archive_reader *reader);
bool verb_changes(struct archive_reader *reader);
bool verb_cat(struct archive_reader *reader);
bool verb_verify(struct archive_reader *reader);
bool verb_restore(struct archive_reader *reader);

#endif
