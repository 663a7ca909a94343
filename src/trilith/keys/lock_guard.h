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

#include <stdbool.h>
#include <stdint.h>
#include <sys/types.h>

/* What the guard and the command leave for the holder, in shared memory. */
struct guard_report {
    pid_t group;     /* of the command; 0: it has not been started */
    int exec_errno;  /* why the command could not be started, or 0 */
    bool is_overdue; /* a renewal was too late, so the command got a signal or was not started */
    bool has_died;   /* the guard itself was killed */
};

struct guard {
    pid_t pid;
    int socket; /* It becomes readable when the guard has ended. */
    int timer;
    struct guard_report *report;
};

/* Starts the guard, but not yet the command. Returns false and sets errno if that fails. */
bool guard_begin(struct guard *out_guard, char *const *command, uint32_t ttl_s);
/* Says that the lock is held, with the fields of struct trilith_lock. The first call starts the
 * command. */
void guard_extend(const struct guard *guard, uint64_t fence, uint64_t renewed_ms);
/* Sends a signal to the command's process group. Before the command has started, it ends the guard
 * as if the signal had ended the command. */
void guard_signal(const struct guard *guard, int number);
/* Waits until the guard has ended, or until this time of trilith_lock_clock_ms(). A signal may end
 * the wait earlier. */
void guard_wait(const struct guard *guard, uint64_t until_ms);
bool guard_has_ended(const struct guard *guard);
/* Kills what is left of the command's process group, and waits until it is gone. Returns the
 * command's exit code, or 128 and the number of its signal. */
int guard_end(struct guard *guard, struct guard_report *out_report);

#endif
