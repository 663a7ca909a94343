/* pipeline.h - child processes that are connected by pipes, and their supervision.
 *
 * Role:       Every access to a destination runs in a pipeline. The main process thus never blocks,
 *             not even on a network file system that hangs. It can renew its claim meanwhile, and
 *             end a transfer that makes no progress.
 * Errors:     A stage prints its own errors.
 * Thread:     one.
 */

#ifndef TRILITH_PIPELINE_H
#define TRILITH_PIPELINE_H

#include <stdatomic.h>
#include <stdio.h>
#include <sys/types.h>

#include "trilith/base/strbuf.h"

#define PIPELINE_STAGES_MAX 6u
#define STAGE_WORDS_MAX 80u

/* A program, or a function that runs in a copy of this process and returns the exit code. Either
 * has no open files but its standard streams and those of pipeline_inherit_descriptors(). */
struct stage {
    const char *words[STAGE_WORDS_MAX]; /* the program and its arguments, followed by NULL */
    int (*run)(void *context);
    void *context;
    char *const *variables; /* additions to the environment, followed by NULL; may be NULL */
};

/* All zeros is an empty pipeline. */
struct pipeline {
    struct stage stages[PIPELINE_STAGES_MAX];
    uint32_t count;
    uint32_t stop_ms; /* the time between SIGTERM and SIGKILL, if that must exceed a few seconds */
    int code;         /* the exit code of the first stage that has failed, or 0 */
    /* These fields are private. */
    pid_t pids[PIPELINE_STAGES_MAX]; /* 0 for a stage that does not run */
    atomic_uint *progress;           /* a counter in shared memory */
};

struct supervisor {
    uint64_t stall_ms; /* the longest time without progress */
    /* A function that is called ten times a second, or NULL. If it returns false after it has
     * printed the reason, the pipeline is stopped. */
    bool (*on_tick)(void *context);
    void *context;
    bool has_stalled; /* set when a pipeline is stopped for lack of progress */
};

/* Prepares the process for pipelines. */
void pipeline_prepare(void);
/* Makes SIGINT, SIGTERM and SIGHUP only set a flag, until the signals are released. */
void pipeline_catch_signals(void);
void pipeline_release_signals(void);
/* Returns whether one of these signals has arrived. pipeline_wait() then stops. */
bool pipeline_is_interrupted(void);
/* Sleeps, unless a signal has arrived. */
void pipeline_sleep(uint64_t ms);
/* Passes the descriptors that are open now to all stages, because settings may name /dev/fd/N. */
void pipeline_inherit_descriptors(void);

void pipeline_add(struct pipeline *pipeline, struct stage stage);

/* Runs the stages, and returns 0 or the exit code of a failure. The output is appended to `output`,
 * and is an error beyond `output_bytes_max`. `what` is the subject of messages. */
int pipeline_run(struct pipeline *pipeline, struct supervisor *supervisor, const char *what,
                 struct strbuf *output, size_t output_bytes_max);

/* Starts the stages between two borrowed descriptors, of which -1 is /dev/null. The caller then
 * calls pipeline_wait() or pipeline_stop(). */
void pipeline_start(struct pipeline *pipeline, int input, int output);
/* Starts the stages like pipeline_start(), and returns a stream from their output or to their
 * input. The caller closes the stream before it waits. Returns NULL after an error. */
FILE *pipeline_open(struct pipeline *pipeline, bool is_writing);
/* Returns whether all stages have ended, or one has failed. */
bool pipeline_has_ended(struct pipeline *pipeline);
/* Waits without a time limit, and returns 0 or the exit code of a failure. */
int pipeline_wait(struct pipeline *pipeline);
/* Ends the remaining stages. A pipeline that does not run is left as it is. */
void pipeline_stop(struct pipeline *pipeline);

/* ---- for stages ---- */

/* Tells the supervisor of this process's pipeline that work has been done. */
void stage_report_progress(void);
/* Copies between two descriptors until the end of the input, and reports the progress. Unless
 * on_block is NULL, it gets each block. An output of -1 discards the data. Returns
 * false with errno set. */
bool stage_copy(int input, int output, void (*on_block)(void *context, struct bytes block),
                void *context);
/* Returns a stage that writes these borrowed bytes. */
struct stage stage_of_bytes(struct bytes *bytes);

/* Returns zeroed memory that stays shared with the stages, so that they can return results. */
void *shared_create(size_t bytes);
void shared_destroy(void *memory, size_t bytes); /* accepts NULL */

#endif
