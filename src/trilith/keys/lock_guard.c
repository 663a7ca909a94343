/* lock_guard.c - see lock_guard.h.
 *
 * The command never outlives its supervision:
 *
 * - If the holder dies, the guard reads the end of the socket, and kills the group.
 * - If the holder hangs or is stopped, the guard receives no renewal, and kills the group before
 *   the lock expires.
 * - If the guard dies, the kernel kills the command, and the holder kills the rest of its group.
 *
 * Both are subreapers, so they can wait for all processes of the group, and notice when its id
 * becomes free.
 *
 * When the command's first process ends by itself, the guard kills the rest of the group. After a
 * signal that asks the job to end, the guard waits for the whole group instead, because a shell
 * dies at once while its children are still cleaning up.
 */

#include "lock_guard.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <poll.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/signalfd.h>
#include <sys/socket.h>
#include <sys/timerfd.h>
#include <sys/wait.h>
#include <unistd.h>

#include "trilith/base/assert.h"
#include "trilith/client.h"

#define CODE_NOT_EXECUTABLE 126 /* These three exit codes are those of sh(1). */
#define CODE_NOT_FOUND 127
#define CODE_SIGNAL 128
#define GROUP_POLL_MS 100 /* No signal reports that a process has left the group. */

/* A message from the holder to the guard. */
struct order {
    uint64_t fence;
    uint64_t renewed_ms;
    int64_t signal; /* the signal to forward, or 0 for a renewal, which sets the other fields */
};

/* The state of the guard's process. */
struct supervisor {
    int socket;
    int signals; /* a signalfd for SIGCHLD and the ending signals */
    int timer;
    int terminal;         /* the controlling terminal; -1 if there is none */
    pid_t holder_group;   /* the process group that gets the terminal back at the end */
    sigset_t mask;        /* the signal mask for the command */
    char *const *command; /* borrowed */
    uint64_t ttl_ms;
    uint64_t renewed_ms;
    bool has_sent_term;
    bool is_ending; /* true once the job has been asked to end */
    bool is_leader_reaped;
    int leader_status; /* the wait status of the command's first process, once it is reaped */
    struct guard_report *report;
};

static const int ending_signals[] = {SIGHUP, SIGINT, SIGQUIT, SIGTERM};

static bool is_ending_signal(int number)
{
    for (size_t i = 0; i < TL_COUNT_OF(ending_signals); i++) {
        if (number == ending_signals[i]) return true;
    }
    return false;
}

/* Arms the timerfd for an absolute time. A poll() timeout would not count the time in which the
 * machine is suspended. */
static void set_timer(int timer, uint64_t time_ms)
{
    const struct itimerspec time = {.it_value = {.tv_sec = (time_t)(time_ms / 1000),
                                                 .tv_nsec = (long)(time_ms % 1000) * 1000000L + 1}};
    (void)timerfd_settime(timer, TFD_TIMER_ABSTIME, &time, NULL); /* The arguments are valid. */
}

/* Returns whether this process has a child in the group, even if that is a zombie. */
static bool has_child_in(pid_t group)
{
    siginfo_t child;
    return waitid(P_PGID, (id_t)group, &child, WEXITED | WNOHANG | WNOWAIT) == 0;
}

/* Kills the group and waits for all of its processes. Stores the wait status of its leader, unless
 * `out_leader_status` is NULL because the leader has been reaped. */
static void end_group(pid_t group, int *out_leader_status)
{
    (void)kill(-group, SIGKILL);
    if (out_leader_status != NULL) {
        (void)kill(group, SIGKILL); /* The leader may have moved to another group. */
        while (waitpid(group, out_leader_status, 0) < 0 && errno == EINTR) {
        }
    }
    while (waitpid(-group, NULL, 0) > 0 || errno == EINTR) {
    }
}

/* ---- the command's process ---- */

static uint64_t term_ms_of(const struct supervisor *supervisor)
{
    return supervisor->renewed_ms + supervisor->ttl_ms * 2 / 3;
}

static uint64_t kill_ms_of(const struct supervisor *supervisor)
{
    return supervisor->renewed_ms + supervisor->ttl_ms * 9 / 10;
}

[[noreturn]] static void run_command(const struct supervisor *supervisor, pid_t guard,
                                     uint64_t fence)
{
    char text[32];
    (void)snprintf(text, sizeof text, "%" PRIu64, fence);
    (void)setpgid(0, 0);
    supervisor->report->group = getpid();
    if (prctl(PR_SET_PDEATHSIG, SIGKILL) != 0 || getppid() != guard) _exit(TRILITH_ERROR);
    /* The holder may have been stopped for a long time since it acquired the lock. */
    if (trilith_lock_clock_ms() >= term_ms_of(supervisor)) {
        supervisor->report->is_overdue = true;
        _exit(CODE_SIGNAL + SIGTERM);
    }
    (void)sigprocmask(SIG_SETMASK, &supervisor->mask, NULL);
    if (setenv("TRILITH_FENCE", text, 1) == 0)
        (void)execvp(supervisor->command[0], supervisor->command);
    supervisor->report->exec_errno = errno;
    _exit(errno == ENOENT ? CODE_NOT_FOUND : CODE_NOT_EXECUTABLE);
}

/* ---- the guard's process ---- */

/* Waits for the holder's first message, then starts the command and returns its pid. */
static pid_t start_command(struct supervisor *supervisor)
{
    struct order order;
    if (recv(supervisor->socket, &order, sizeof order, 0) != sizeof order) _exit(TRILITH_ERROR);
    if (order.signal != 0) _exit(CODE_SIGNAL + (int)order.signal);
    supervisor->renewed_ms = order.renewed_ms;
    pid_t guard = getpid();
    pid_t pid = fork();
    if (pid == 0) run_command(supervisor, guard, order.fence);
    if (pid < 0) {
        supervisor->report->exec_errno = errno;
        _exit(CODE_NOT_EXECUTABLE);
    }
    /* The child does this too, so the group exists before either continues. */
    (void)setpgid(pid, pid);
    supervisor->report->group = pid;
    return pid;
}

/* Processes the holder's pending messages. Returns false if the holder has exited or has requested
 * SIGKILL. */
static bool handle_orders(struct supervisor *supervisor, pid_t group)
{
    struct order order;
    ssize_t count;
    while ((count = recv(supervisor->socket, &order, sizeof order, MSG_DONTWAIT)) == sizeof order) {
        if (order.signal == 0) {
            supervisor->renewed_ms = order.renewed_ms;
            continue;
        }
        supervisor->is_ending |= is_ending_signal((int)order.signal);

        /* A shell starts background jobs with the keyboard's signals ignored. If only such jobs are
         * left, another Ctrl-C must still be able to end them. */
        bool is_from_keyboard = order.signal == SIGINT || order.signal == SIGQUIT;
        if (is_from_keyboard && supervisor->is_leader_reaped) order.signal = SIGTERM;
        (void)kill(-group, (int)order.signal);
        (void)kill(-group, SIGCONT); /* A stopped command would not act on the signal. */
        if (order.signal == SIGKILL) return false;
    }
    return count < 0 && (errno == EAGAIN || errno == EINTR);
}

/* Sends SIGTERM if the renewal is overdue, and arms the timer for the next deadline. Returns false
 * if the command must be killed. */
static bool check_time(struct supervisor *supervisor, pid_t group)
{
    uint64_t now_ms = trilith_lock_clock_ms();
    bool is_overdue = now_ms >= term_ms_of(supervisor);
    supervisor->report->is_overdue |= is_overdue;
    if (now_ms >= kill_ms_of(supervisor)) return false;
    if (is_overdue && !supervisor->has_sent_term) (void)kill(-group, SIGTERM);
    supervisor->has_sent_term = is_overdue;
    supervisor->is_ending |= is_overdue;
    set_timer(supervisor->timer, is_overdue ? kill_ms_of(supervisor) : term_ms_of(supervisor));
    return true;
}

/* Resumes the command after a terminal stop signal. The command gets the terminal only when it
 * tries to use it, because the holder may be part of a pipeline that needs it. Ctrl-Z is undone,
 * because the user's shell would not get the terminal back. */
static void continue_command(const struct supervisor *supervisor, pid_t group, int stop_signal)
{
    bool wants_terminal = stop_signal == SIGTTIN || stop_signal == SIGTTOU;
    if (wants_terminal && tcgetpgrp(supervisor->terminal) == supervisor->holder_group) {
        (void)tcsetpgrp(supervisor->terminal, group);
    }
    if (stop_signal != SIGSTOP && tcgetpgrp(supervisor->terminal) == group) {
        (void)kill(-group, SIGCONT);
    }
}

/* Reaps the children that have exited, and returns false if the job has ended. A leader that ends
 * the job stays a zombie. */
static bool check_children(struct supervisor *supervisor, pid_t group)
{
    /* A service manager signals all processes at once, so the holder's order may come too late. */
    struct signalfd_siginfo received;
    while (read(supervisor->signals, &received, sizeof received) > 0) {
        supervisor->is_ending |= is_ending_signal((int)received.ssi_signo);
    }

    siginfo_t child = {};
    idtype_t watched = supervisor->is_leader_reaped ? P_PGID : P_PID;
    if (waitid(watched, (id_t)group, &child, WSTOPPED | WNOHANG) == 0 && child.si_pid != 0) {
        continue_command(supervisor, group, child.si_status);
    }

    for (;;) {
        child.si_pid = 0;
        if (waitid(P_ALL, 0, &child, WEXITED | WNOHANG | WNOWAIT) != 0) return false;
        if (child.si_pid == 0) return !supervisor->is_leader_reaped || has_child_in(group);
        if (child.si_pid == group) {
            /* Ctrl-C goes directly to a command that has the terminal. */
            supervisor->is_ending |=
                child.si_code != CLD_EXITED && is_ending_signal(child.si_status);
            if (!supervisor->is_ending) return false;
            supervisor->is_leader_reaped = true;
        }
        (void)waitpid(child.si_pid, child.si_pid == group ? &supervisor->leader_status : NULL, 0);
    }
}

[[noreturn]] static void run_guard(struct supervisor *supervisor)
{
    sigset_t watched;
    (void)sigemptyset(&watched);
    (void)sigaddset(&watched, SIGCHLD);
    for (size_t i = 0; i < TL_COUNT_OF(ending_signals); i++) {
        (void)sigaddset(&watched, ending_signals[i]);
    }
    (void)setpgid(0, 0);
    (void)prctl(PR_SET_NAME, "lock-guard"); /* Another name survives `killall trilith`. */
    (void)prctl(PR_SET_CHILD_SUBREAPER, 1);
    supervisor->signals = signalfd(-1, &watched, SFD_CLOEXEC | SFD_NONBLOCK);
    supervisor->terminal = open("/dev/tty", O_RDWR | O_CLOEXEC | O_NONBLOCK);
    if (supervisor->signals < 0) {
        supervisor->report->exec_errno = errno;
        _exit(CODE_NOT_EXECUTABLE);
    }

    pid_t group = start_command(supervisor);
    while (check_children(supervisor, group) && handle_orders(supervisor, group) &&
           check_time(supervisor, group)) {
        struct pollfd fds[] = {{.fd = supervisor->socket, .events = POLLIN},
                               {.fd = supervisor->signals, .events = POLLIN},
                               {.fd = supervisor->timer, .events = POLLIN}};
        (void)poll(fds, 3, supervisor->is_leader_reaped ? GROUP_POLL_MS : -1);
    }

    int status = supervisor->leader_status;
    end_group(group, supervisor->is_leader_reaped ? NULL : &status);
    if (tcgetpgrp(supervisor->terminal) == group) {
        (void)tcsetpgrp(supervisor->terminal, supervisor->holder_group);
    }
    _exit(WIFEXITED(status) ? WEXITSTATUS(status) : CODE_SIGNAL + WTERMSIG(status));
}

/* ---- the holder's process ---- */

/* Forks the guard process, which starts with all signals blocked and never unblocks them. */
static pid_t fork_guard(struct supervisor *supervisor, const struct guard *guard)
{
    sigset_t all;
    (void)sigfillset(&all);
    (void)sigprocmask(SIG_BLOCK, &all, &supervisor->mask);
    pid_t pid = fork();
    if (pid == 0) {
        (void)close(guard->socket);
        run_guard(supervisor);
    }
    int fork_errno = errno;
    if (pid > 0) (void)setpgid(pid, pid);
    (void)sigprocmask(SIG_SETMASK, &supervisor->mask, NULL);
    errno = fork_errno;
    return pid;
}

static void release_guard(struct guard *guard)
{
    (void)prctl(PR_SET_CHILD_SUBREAPER, 0);
    if (guard->socket >= 0) (void)close(guard->socket);
    if (guard->timer >= 0) (void)close(guard->timer);
    if (guard->report != MAP_FAILED) (void)munmap(guard->report, sizeof *guard->report);
    *guard = (struct guard){.socket = -1, .timer = -1};
}

bool guard_begin(struct guard *out_guard, char *const *command, uint32_t ttl_s)
{
    int sockets[2] = {-1, -1};
    bool has_sockets = socketpair(AF_UNIX, SOCK_SEQPACKET | SOCK_CLOEXEC, 0, sockets) == 0;
    *out_guard =
        (struct guard){.pid = -1,
                       .socket = sockets[0],
                       .timer = timerfd_create(CLOCK_BOOTTIME, TFD_CLOEXEC),
                       .report = mmap(NULL, sizeof *out_guard->report, PROT_READ | PROT_WRITE,
                                      MAP_SHARED | MAP_ANONYMOUS, -1, 0)};
    struct supervisor supervisor = {.socket = sockets[1],
                                    .timer = timerfd_create(CLOCK_BOOTTIME, TFD_CLOEXEC),
                                    .holder_group = getpgrp(),
                                    .command = command,
                                    .ttl_ms = (uint64_t)ttl_s * 1000u,
                                    .report = out_guard->report};

    (void)signal(SIGCHLD, SIG_DFL); /* If SIGCHLD were ignored, waitpid() would get no status. */
    (void)prctl(PR_SET_CHILD_SUBREAPER, 1);
    if (has_sockets && out_guard->timer >= 0 && supervisor.timer >= 0 &&
        out_guard->report != MAP_FAILED) {
        out_guard->pid = fork_guard(&supervisor, out_guard);
    }

    int begin_errno = errno;
    if (has_sockets) (void)close(sockets[1]);
    if (supervisor.timer >= 0) (void)close(supervisor.timer);
    if (out_guard->pid > 0) return true;
    release_guard(out_guard);
    errno = begin_errno;
    return false;
}

/* Sends a message to the guard. Errors are ignored: a guard that has exited needs no message. */
static void send_order(const struct guard *guard, struct order order)
{
    (void)send(guard->socket, &order, sizeof order, MSG_NOSIGNAL | MSG_DONTWAIT);
}

void guard_extend(const struct guard *guard, uint64_t fence, uint64_t renewed_ms)
{
    send_order(guard, (struct order){.fence = fence, .renewed_ms = renewed_ms});
}

void guard_signal(const struct guard *guard, int number)
{
    send_order(guard, (struct order){.signal = number});
}

void guard_wait(const struct guard *guard, uint64_t until_ms)
{
    struct pollfd fds[] = {{.fd = guard->socket, .events = POLLIN},
                           {.fd = guard->timer, .events = POLLIN}};
    set_timer(guard->timer, until_ms);
    (void)poll(fds, 2, -1);
}

bool guard_has_ended(const struct guard *guard)
{
    struct pollfd fd = {.fd = guard->socket, .events = POLLIN};
    return poll(&fd, 1, 0) == 1;
}

int guard_end(struct guard *guard, struct guard_report *out_report)
{
    int status = 0;
    (void)shutdown(guard->socket, SHUT_WR);
    while (waitpid(guard->pid, &status, 0) < 0 && errno == EINTR) {
    }
    *out_report = *guard->report;
    out_report->has_died = !WIFEXITED(status);
    /* This process inherits the group's processes, unless the guard had already killed them. */
    if (out_report->has_died && out_report->group != 0 && has_child_in(out_report->group)) {
        int ignored;
        end_group(out_report->group, &ignored);
    }
    release_guard(guard);
    return out_report->has_died ? CODE_SIGNAL + SIGKILL : WEXITSTATUS(status);
}
