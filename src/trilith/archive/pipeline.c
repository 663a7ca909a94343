/* pipeline.c - see pipeline.h. */

#include "pipeline.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <poll.h>
#include <signal.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/wait.h>
#include <unistd.h>

#include "../common/cli.h"
#include "../common/report.h"
#include "trilith/base/clock.h"
#include "trilith/base/file.h"

#define TICK_MS 100u
#define STOP_MS 3000u /* the time for a stage to release its snapshots, or to abort its upload */
#define BLOCK_BYTES 65536u
#define INHERITED_FDS_MAX 128 /* above the numbers that shells choose for <(...) */
#define NOT_STARTED 127

static const int ending_signals[] = {SIGINT, SIGTERM, SIGHUP};
static volatile sig_atomic_t is_interrupted;
static struct sigaction previous_actions[TL_COUNT_OF(ending_signals)];
static bool has_terminal;
static bool is_inherited[INHERITED_FDS_MAX];
static atomic_uint *own_progress; /* the counter of the pipeline that this process is a stage of */

void *shared_create(size_t bytes)
{
    void *memory = mmap(NULL, bytes, PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0);
    TL_ASSERT(memory != MAP_FAILED);
    return memory;
}

void shared_destroy(void *memory, size_t bytes)
{
    if (memory != NULL) (void)munmap(memory, bytes);
}

/* ---- signals ---- */

static void on_signal(int number)
{
    (void)number;
    is_interrupted = 1;
    cli_limit_requests();
}

/* Sets the handler of the ending signals. A signal that is ignored, as under nohup, stays so. */
static void handle_ending_signals(void (*handler)(int number))
{
    for (size_t i = 0; i < TL_COUNT_OF(ending_signals); i++) {
        if (signal(ending_signals[i], handler) == SIG_IGN && ending_signals[i] != SIGTERM)
            (void)signal(ending_signals[i], SIG_IGN);
    }
}

static sigset_t child_signal(void)
{
    sigset_t set;
    (void)sigemptyset(&set);
    (void)sigaddset(&set, SIGCHLD);
    return set;
}

void pipeline_prepare(void)
{
    (void)signal(SIGPIPE, SIG_IGN);
    (void)signal(SIGXFSZ, SIG_IGN);
    (void)signal(SIGCHLD, SIG_DFL);
    const sigset_t set = child_signal();
    (void)sigprocmask(SIG_BLOCK, &set, NULL);

    int terminal = open("/dev/tty", O_RDONLY | O_CLOEXEC);
    has_terminal = terminal >= 0;
    if (has_terminal) (void)close(terminal);
}

void pipeline_catch_signals(void)
{
    for (size_t i = 0; i < TL_COUNT_OF(ending_signals); i++)
        (void)sigaction(ending_signals[i], NULL, &previous_actions[i]);
    handle_ending_signals(on_signal);
}

void pipeline_release_signals(void)
{
    for (size_t i = 0; i < TL_COUNT_OF(ending_signals); i++)
        (void)sigaction(ending_signals[i], &previous_actions[i], NULL);
}

bool pipeline_is_interrupted(void)
{
    return is_interrupted != 0;
}

void pipeline_sleep(uint64_t ms)
{
    if (!pipeline_is_interrupted()) (void)poll(NULL, 0, (int)ms);
}

/* Sleeps until a child has ended, but at most for a tick. */
static void await_child(void)
{
    const sigset_t set = child_signal();
    (void)sigtimedwait(&set, NULL, &(struct timespec){.tv_nsec = TICK_MS * 1000000L});
}

/* ---- stages ---- */

void stage_report_progress(void)
{
    if (own_progress != NULL) atomic_fetch_add(own_progress, 1);
}

bool stage_copy(int input, int output, void (*on_block)(void *context, struct bytes block),
                void *context)
{
    static uint8_t buffer[BLOCK_BYTES];
    ssize_t count;
    while ((count = read(input, buffer, sizeof buffer)) > 0) {
        struct bytes block = bytes_make(buffer, (size_t)count);
        if (on_block != NULL) on_block(context, block);
        if (output >= 0 && file_write(output, block) != 0) return false;
        stage_report_progress();
    }
    return count == 0;
}

static int write_given_bytes(void *context)
{
    int error = file_write(STDOUT_FILENO, *(const struct bytes *)context);
    return error == 0 ? TRILITH_OK : TRILITH_ERROR;
}

struct stage stage_of_bytes(struct bytes *bytes)
{
    return (struct stage){.run = write_given_bytes, .context = bytes};
}

void pipeline_inherit_descriptors(void)
{
    for (int fd = 0; fd < INHERITED_FDS_MAX; fd++) is_inherited[fd] = fcntl(fd, F_GETFD) == 0;
}

static bool redirect(int from, int to)
{
    if (from < 0) from = open("/dev/null", O_RDWR);
    return from >= 0 && dup2(from, to) == to;
}

/* Runs a stage in the new child process, and returns its exit code. */
static int run_stage(const struct stage *stage, int input, int output)
{
    if (!redirect(input, STDIN_FILENO) || !redirect(output, STDOUT_FILENO)) return NOT_STARTED;
    for (int fd = STDERR_FILENO + 1; fd < INHERITED_FDS_MAX; fd++) {
        if (!is_inherited[fd]) (void)close(fd);
    }
    closefrom(INHERITED_FDS_MAX);
    for (size_t i = 0; stage->variables != NULL && stage->variables[i] != NULL; i++) {
        if (putenv(stage->variables[i]) != 0) return NOT_STARTED;
    }

    if (stage->run != NULL) {
        int code = stage->run(stage->context);
        return fflush(stdout) == 0 ? code : TRILITH_ERROR;
    }

    const sigset_t set = child_signal();
    (void)sigprocmask(SIG_UNBLOCK, &set, NULL);
    (void)execvp(stage->words[0], (char *const *)stage->words);
    (void)report_error("the program %s cannot be started: %s", stage->words[0],
                       errno == ENOENT ? "it is not installed, or is not in PATH"
                                       : strerror(errno));
    return NOT_STARTED;
}

static pid_t start_stage(struct pipeline *pipeline, const struct stage *stage, int input,
                         int output)
{
    pid_t parent = getpid(), pid = fork();
    if (pid != 0) return pid;

    /* A process group ends together with its own children, but cannot ask for a passphrase. */
    if (!has_terminal) (void)setpgid(0, 0);
    handle_ending_signals(SIG_DFL);
    (void)signal(SIGPIPE, SIG_DFL);
    is_interrupted = 0;
    own_progress = pipeline->progress;
    (void)prctl(PR_SET_PDEATHSIG, (long)SIGTERM, 0L, 0L, 0L);
    _exit(getppid() == parent ? run_stage(stage, input, output) : NOT_STARTED);
}

/* ---- starting and stopping ---- */

void pipeline_add(struct pipeline *pipeline, struct stage stage)
{
    TL_ASSERT(pipeline->count < PIPELINE_STAGES_MAX);
    pipeline->stages[pipeline->count++] = stage;
}

static bool fail_to_start(struct pipeline *pipeline)
{
    pipeline->code = NOT_STARTED;
    return report_error("a process cannot be started: %s", strerror(errno));
}

void pipeline_start(struct pipeline *pipeline, int input, int output)
{
    (void)fflush(NULL); /* The children would write the buffered output again. */
    pipeline->progress = shared_create(sizeof *pipeline->progress);
    for (uint32_t i = 0; i < pipeline->count; i++) {
        int ends[2] = {-1, output};
        bool is_last = i + 1 == pipeline->count;
        bool has_pipe = !is_last && pipeline->code == 0 &&
                        (pipe2(ends, O_CLOEXEC) == 0 || fail_to_start(pipeline));
        pid_t pid =
            pipeline->code == 0 ? start_stage(pipeline, &pipeline->stages[i], input, ends[1]) : 0;
        if (pid < 0) (void)fail_to_start(pipeline);
        pipeline->pids[i] = TL_MAX(pid, 0);

        if (has_pipe) (void)close(ends[1]);
        if (i > 0 && input >= 0) (void)close(input);
        input = ends[0];
    }
}

FILE *pipeline_open(struct pipeline *pipeline, bool is_writing)
{
    int ends[2];
    if (pipe2(ends, O_CLOEXEC) != 0) {
        (void)fail_to_start(pipeline);
        return NULL;
    }
    pipeline_start(pipeline, is_writing ? ends[0] : -1, is_writing ? -1 : ends[1]);
    (void)close(ends[!is_writing]);
    FILE *stream = fdopen(ends[is_writing], is_writing ? "wb" : "rb");
    TL_ASSERT(stream != NULL);
    return stream;
}

/* Collects the stages that have ended, and returns whether any stage still runs. */
static bool reap(struct pipeline *pipeline)
{
    bool is_running = false;
    for (uint32_t i = 0; i < pipeline->count; i++) {
        int status;
        if (pipeline->pids[i] == 0) continue;
        if (waitpid(pipeline->pids[i], &status, WNOHANG) <= 0) {
            is_running = true;
            continue;
        }

        pipeline->pids[i] = 0;
        if (pipeline->code != 0) continue;
        pipeline->code = WIFEXITED(status) ? WEXITSTATUS(status) : TRILITH_ERROR;
        if (WIFSIGNALED(status) && WTERMSIG(status) != SIGPIPE && !pipeline_is_interrupted()) {
            const char *name = pipeline->stages[i].words[0];
            (void)report_error("%s has ended with a signal: %s",
                               name != NULL ? name : "a child process",
                               strsignal(WTERMSIG(status)));
        }
    }
    return is_running;
}

bool pipeline_has_ended(struct pipeline *pipeline)
{
    return !reap(pipeline) || pipeline->code != 0;
}

void pipeline_stop(struct pipeline *pipeline)
{
    /* A stage that survives even SIGKILL hangs in the kernel, and is abandoned. */
    static const int signals[] = {SIGTERM, SIGKILL};
    for (size_t round = 0; round < TL_COUNT_OF(signals) && reap(pipeline); round++) {
        if (pipeline->code == 0) pipeline->code = TRILITH_ERROR;
        for (uint32_t i = 0; i < pipeline->count; i++) {
            pid_t pid = pipeline->pids[i];
            if (pid != 0 && kill(-pid, signals[round]) != 0) (void)kill(pid, signals[round]);
        }
        uint64_t deadline_ms = clock_monotonic_ms() + TL_MAX(STOP_MS, pipeline->stop_ms);
        while (reap(pipeline) && clock_monotonic_ms() < deadline_ms) await_child();
    }
    shared_destroy((void *)TL_TAKE(&pipeline->progress), sizeof *pipeline->progress);
}

int pipeline_wait(struct pipeline *pipeline)
{
    while (!pipeline_has_ended(pipeline) && !pipeline_is_interrupted()) await_child();
    pipeline_stop(pipeline);
    return pipeline->code;
}

/* ---- supervising ---- */

/* Waits for a tick, and appends the available output. Returns false at the end of the output. */
static bool read_output(struct pipeline *pipeline, int fd, struct strbuf *output)
{
    if (poll(&(struct pollfd){.fd = fd, .events = POLLIN}, 1, TICK_MS) <= 0) return true;
    uint8_t buffer[BLOCK_BYTES];
    ssize_t count = read(fd, buffer, sizeof buffer);
    if (count < 0) pipeline->code = TRILITH_ERROR;
    if (count <= 0) return false;
    strbuf_add(output, bytes_make(buffer, (size_t)count));
    atomic_fetch_add(pipeline->progress, 1);
    return true;
}

int pipeline_run(struct pipeline *pipeline, struct supervisor *supervisor, const char *what,
                 struct strbuf *output, size_t output_bytes_max)
{
    FILE *stream = output != NULL ? pipeline_open(pipeline, false) : NULL;
    if (output == NULL) pipeline_start(pipeline, -1, -1);

    bool is_reading = stream != NULL, is_ok = true;
    unsigned seen = 0;
    uint64_t progress_ms = clock_monotonic_ms();
    while (is_ok && (!pipeline_has_ended(pipeline) || (is_reading && pipeline->code == 0))) {
        if (seen != atomic_load(pipeline->progress)) {
            seen = atomic_load(pipeline->progress);
            progress_ms = clock_monotonic_ms();
        } else if (clock_monotonic_ms() - progress_ms > supervisor->stall_ms) {
            supervisor->has_stalled = true;
            is_ok = report_error("%s has made no progress for %" PRIu64 "s", what,
                                 supervisor->stall_ms / 1000u);
        }
        is_ok = is_ok && (supervisor->on_tick == NULL || supervisor->on_tick(supervisor->context));

        if (is_reading) {
            is_reading = read_output(pipeline, fileno(stream), output);
            if (output->count > output_bytes_max) is_ok = report_error("%s is too large", what);
        } else {
            await_child();
        }
    }

    if (!is_ok) pipeline->code = TRILITH_ERROR;
    pipeline_stop(pipeline);
    if (stream != NULL) (void)fclose(stream);
    return pipeline->code;
}
