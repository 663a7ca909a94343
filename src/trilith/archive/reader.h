/* reader.h - reads the archive.
 *
 * Role:       A reader runs in a child process with a private directory, which the parent removes
 *             however the child ends. A file is copied into that directory and is compared with its
 *             manifest before anything decodes it.
 * Errors:     A function that fails has printed the reason, unless its comment says otherwise.
 * Thread:     one.
 */

#ifndef TRILITH_READER_H
#define TRILITH_READER_H

#include "../catalog/plan.h"
#include "../catalog/recovery.h"
#include "../common/cli.h"
#include "destination.h"

/* The place of one catalog. */
struct history {
    char cluster[CLUSTER_DIGITS + 1];
    uint32_t timeline;
};

struct archive_reader {
    /* These fields are set by the caller of reader_run(), and all others are zero at first. */
    const struct cli *cli; /* a command that has called archive_begin() */
    struct plan_target target;
    void (*narrow)(struct archive_reader *reader); /* a filter for several histories, or NULL */
    void *context;

    const struct cli_archive *options;
    struct destination destination;
    struct catalog_source source;
    const char *dir; /* the private directory */
    char downloads[PATH_MAX + sizeof "/downloads"];
    struct history *histories; /* the result of reader_find_histories(), in ascending order */
    size_t histories_count;
    struct catalog catalog;
    struct plan plan;
    bool is_misused; /* true if the failure is due to a missing or wrong option */
};

/* Calls `run` in the child process, and returns the exit code. The borrowed descriptor `output`
 * becomes its standard output. */
int reader_run(struct archive_reader *reader, bool (*run)(struct archive_reader *reader),
               int output);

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

#endif
