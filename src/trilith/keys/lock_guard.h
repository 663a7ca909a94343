/* lock_guard.h - a process that runs the command of `trilith lock`, and ends it in time.
 *
 * Role:       The holder, which renews the lock, may hang in a request, be stopped or be killed. So
 *             the command is the child of a second process, the guard, which uses no network and
 *             writes no output. It only waits for the holder's orders, the command and the clock.
 *             Holder, guard and command are in three process groups, so that a signal for the
 *             holder's job does not stop the guard.
 * Thread:     one. guard_signal() may be called from a signal handler.
 */

#ifndef TRILITH_LOCK_GUARD_H
#define TRILITH_LOCK_GUARD_H

#include <stdint.h>
#include <sys/types.h>

/* The results that the guard and the command pass to the holder, in shared memory. */
struct guard_report {
    pid_t group;     /* the command's process group; 0 until the command has started */
    int exec_errno;  /* why the command could not be started, or 0 */
    bool is_overdue; /* true if a late renewal got the command signaled, or prevented its start */
    bool has_died;   /* true if the guard itself was killed */
};

struct guard {
    pid_t pid;
    int socket; /* the connection to the guard; readable once the guard has exited */
    int timer;
    struct guard_report *report;
};

/* Starts the guard, but not yet the command. Returns false and sets errno if that fails. */
bool guard_begin(struct guard *out_guard, char *const *command, uint32_t ttl_s);
/* Tells the guard that the lock was acquired or renewed. The arguments are the fields of struct
 * trilith_lock. The first call starts the command. */
void guard_extend(const struct guard *guard, uint64_t fence, uint64_t renewed_ms);
/* Sends a signal to the command's process group. Before the command has started, it ends the guard
 * as if the signal had ended the command. After SIGHUP, SIGINT, SIGQUIT or SIGTERM, the guard runs
 * until the whole group has exited. */
void guard_signal(const struct guard *guard, int number);
/* Waits until the guard has ended, or until this time of trilith_lock_clock_ms(). A signal may end
 * the wait earlier. */
void guard_wait(const struct guard *guard, uint64_t until_ms);
bool guard_has_ended(const struct guard *guard);
/* Kills what is left of the command's process group, and waits until it is gone. Returns the
 * command's exit code, or 128 plus the number of the signal that killed it. */
int guard_end(struct guard *guard, struct guard_report *out_report);

#endif
