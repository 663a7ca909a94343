/* hook.c - see hook.h. */

#include "hook.h"

#include <signal.h>
#include <unistd.h>

#include "../archive/pipeline.h"
#include "program.h"

constexpr uint64_t RUN_MS_MAX = 300'000;

/* Turns a stage of a pipeline into the program. Returns an exit code after a failure. */
static int become_program(void *context)
{
    const struct hook *hook = context;
    sigset_t none;
    (void)sigemptyset(&none);
    (void)sigprocmask(SIG_SETMASK, &none, NULL);
    (void)signal(SIGXFSZ, SIG_DFL);
    (void)dup2(STDERR_FILENO, STDOUT_FILENO); /* The output would be discarded. */

    char variable[sizeof "TRILITH_GENERATION=" + PATH_MAX + MIRROR_NAME_BYTES];
    (void)snprintf(variable, sizeof variable, "TRILITH_GENERATION=%s/" MIRROR_GENERATION "%llu",
                   hook->dir->path, hook->generation);
    return program_exec(hook->words, (char *[]){variable}, 1);
}

static bool on_tick(void *context)
{
    const struct hook *hook = context;
    if (pipeline_is_interrupted()) return false;
    reporter_tick(hook->reporter);
    return true;
}

int hook_run(struct hook hook)
{
    if (pipeline_is_interrupted()) return TRILITH_ERROR;
    struct pipeline pipeline = {};
    pipeline_add(&pipeline,
                 (struct stage){.words = {hook.words[0]}, .run = become_program, .context = &hook});
    struct supervisor supervisor = {.stall_ms = hook.has_time_limit ? RUN_MS_MAX : UINT64_MAX,
                                    .on_tick = on_tick,
                                    .context = &hook};

    /* A mirror that reports catches the signals all the time. */
    if (hook.reporter == NULL) pipeline_catch_signals();
    int code = pipeline_run(&pipeline, &supervisor, hook.what, NULL, 0);
    if (hook.reporter == NULL) pipeline_release_signals();
    return code;
}
