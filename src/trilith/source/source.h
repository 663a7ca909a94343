/* source.h - the places from which backup, verify, restore, export and recover read data.
 *
 * Role:       Every source yields a backup. A verb either saves that backup to its own output, or
 *             opens it as an input, and need not know the kind of the source. Each kind has one
 *             file, source_KIND.c, which implements one of these two operations; source.c derives
 *             the other one.
 * Errors:     Functions return an exit code, and have printed the reason of a failure.
 * Thread:     one.
 */

#ifndef TRILITH_SOURCE_H
#define TRILITH_SOURCE_H

#include "backup_output.h"

enum source_kind {
    SOURCE_FILE,    /* an argument */
    SOURCE_DIR,     /* --dir */
    SOURCE_ARCHIVE, /* --archive */
    SOURCE_ETCD,    /* --etcd */
    SOURCE_CLUSTER, /* none of these */
    SOURCE_KINDS_COUNT
};

#define SOURCE_BIT(kind) (1u << (kind))
#define SOURCES_MAX CLI_ARGS_MAX

/* The row of group 0 that records that etcd has required logins, whose users a backup lacks. */
#define SOURCE_ETCD_AUTH_KEY "etcd-auth"

struct source {
    enum source_kind kind;
    const char *name; /* the path or URL, or a phrase for messages; borrowed */

    /* A verb may set these fields before it reads the source. */
    struct data_dir *locked_dir; /* a directory that the verb has opened itself; borrowed */
    void (*on_progress)(void);   /* called by any thread when the cluster has sent data */
    bool is_verified;            /* true if the verb checks the source instead of using it */

    /* These fields are results. */
    FILE *in;         /* the backup, after source_fetch(); owned */
    off_t start;      /* the backup's offset in `in`; -1 in a pipe */
    bool is_partial;  /* true if damaged data or unavailable groups were left out */
    bool is_secured;  /* true if the source is known to be from a node that has used a secret */
    bool has_changed; /* true if etcd has left the revision that was read */
    /* the options that select the same state of the archive at any later time; empty without
     * --until */
    char until_options[128];
    bool has_defect; /* true if the backup is complete, but a damaged file had to be bypassed */
};

/* The sources of a command, with the files first. */
struct sources {
    struct source all[SOURCES_MAX];
    uint32_t count;
};

/* Lists the sources that the options and the first `files_count` arguments name. If there are none,
 * the source is the running cluster. Returns false if there are too many, which command_check()
 * has ruled out for a verb. */
bool sources_collect(const struct cli *cli, int files_count, struct sources *out_sources);
void sources_clear(struct sources *sources);

/* Returns how a message or the help names a kind of source, such as "--etcd URL". */
const char *source_describe(enum source_kind kind);

/* Writes the source's backup to an output that has been opened, without completing it. */
int source_save(struct cli *cli, struct source *source, struct backup_output *output);
/* Sets source->in, unless that has been done. A source other than a file is saved in a temporary
 * file, which has no name. A partial result is an error, except in a salvage. */
int source_fetch(struct cli *cli, struct source *source);
/* Fetches the source, and opens its backup from the beginning. Only a pipe cannot be opened twice.
 * The caller closes the input in any case, and before it opens the source again. */
int source_open(struct cli *cli, struct source *source, struct backup_input *out_input);

/* ---- the kinds, for source.c ---- */

int source_file_fetch(struct cli *cli, struct source *source);
int source_archive_fetch(struct cli *cli, struct source *source);
int source_dir_save(struct cli *cli, struct source *source, struct backup_output *output);
int source_etcd_save(struct cli *cli, struct source *source, struct backup_output *output);
int source_cluster_save(struct cli *cli, struct source *source, struct backup_output *output);

/* Sets source->in to a new temporary file. Returns false after it has printed an error. */
bool source_create_temporary(struct source *source);

#endif
