/* lock.c - the verb lock: takes a lock, and renews it while a command runs.
 *
 * This process only talks to the cluster. The guard (lock_guard.h) starts the command, and kills it
 * before the lock expires, whatever happens to this process.
 */

#include <errno.h>
#include <signal.h>
#include <stdio.h>
#include <string.h>

#include "../common/cli.h"
#include "lock_guard.h"

#include "../common/report.h"
#include "trilith/base/assert.h"
#include "trilith/client/client_waiting.h"

#define TTL_S_DEFAULT 10u
#define PAUSE_MS 100u

struct holder {
    struct cli *cli;
    struct trilith_lock lock;
    /* When to stop waiting; UINT64_MAX if unlimited or once the lock is held. */
    uint64_t wait_until_ms;
    bool is_lost;
};

/* ---- signals ---- */

/* The signals whose actions `lock` changes. The last three are not forwarded to the command:
 * SIGCHLD only interrupts a request when the guard has exited, and SIGTSTP and SIGTTOU would stop
 * this process and its renewals. */
static const int signals[] = {SIGHUP,  SIGINT,  SIGQUIT, SIGTERM, SIGUSR1,
                              SIGUSR2, SIGCHLD, SIGTSTP, SIGTTOU};
static struct sigaction previous_actions[TL_COUNT_OF(signals)];
static struct guard guard;
static volatile sig_atomic_t forwarded_signal;

/* The handler forwards the signal itself, because the process may be waiting for a response. */
static void on_signal(int number)
{
    if (number == SIGCHLD) return;
    int saved_errno = errno;
    forwarded_signal = number;
    guard_signal(&guard, number);
    errno = saved_errno;
}

/* Installs the handler that forwards signals. A signal that is ignored, as under nohup, remains
 * ignored. */
static void catch_signals(void)
{
    const struct sigaction action = {.sa_handler = on_signal, .sa_flags = SA_RESTART};
    forwarded_signal = 0;
    for (size_t i = 0; i < TL_COUNT_OF(signals); i++) {
        (void)sigaction(signals[i], NULL, &previous_actions[i]);
        bool stops = signals[i] == SIGTSTP || signals[i] == SIGTTOU;
        if (!stops && previous_actions[i].sa_handler != SIG_IGN) {
            (void)sigaction(signals[i], &action, NULL);
        }
    }
}

static void restore_signals(void)
{
    for (size_t i = 0; i < TL_COUNT_OF(signals); i++) {
        (void)sigaction(signals[i], &previous_actions[i], NULL);
    }
}

/* ---- the lock ---- */

static bool is_stopped(void *context)
{
    const struct holder *holder = context;
    return guard_has_ended(&guard) || trilith_lock_clock_ms() >= holder->wait_until_ms;
}

static void on_permanent_key(void)
{
    (void)report_error("waiting until the key is deleted; it holds data without a TTL or lease, "
                       "and a lock needs a key of its own");
}

/* Waits for the lock and returns an exit code. Reports any error, unless a signal ended the
 * wait. */
static int acquire(struct holder *holder)
{
    bool waits = !holder->cli->options->tries_lock_once;
    const char *value = holder->cli->options->lock_value;
    size_t value_bytes = value != NULL ? strlen(value) : 0;
    bool is_waiting = false;
    for (;;) {
        struct trilith_response response;
        enum trilith_status status = trilith_lock_acquire_with_value(
            holder->cli->client, &holder->lock, value, value_bytes, waits, &response);
        bool is_outage = (status == TRILITH_UNAVAILABLE || status == TRILITH_UNKNOWN) &&
                         !cli_is_denied(&response);
        bool is_over = !is_outage || !waits || is_stopped(holder);
        if (!is_over && !is_waiting) {
            (void)report_error("%s; still trying", response.message);
        } else if (is_over && status != TRILITH_OK && !guard_has_ended(&guard)) {
            /* An unknown outcome concerns only the key. The command was certainly not executed. */
            if (is_outage) status = TRILITH_UNAVAILABLE;
            (void)cli_report(&response, status, "lock");
        }
        trilith_response_clear(&response);
        if (is_over) return (int)status;
        is_waiting = true;
        guard_wait(&guard, trilith_lock_clock_ms() + PAUSE_MS);
    }
}

/* Renews the lock until the guard has ended or the lock is lost. */
static void hold(struct holder *holder)
{
    struct trilith_lock *lock = &holder->lock;
    uint64_t third_ms = (uint64_t)lock->ttl_s * 1000u / 3;
    uint64_t next_ms = lock->renewed_ms + third_ms;
    bool is_failing = false;
    holder->wait_until_ms = UINT64_MAX;

    /* If the terminal stopped this process, the renewals would stop too. */
    (void)signal(SIGTSTP, SIG_IGN);
    (void)signal(SIGTTOU, SIG_IGN);

    /* The first extension starts the command. */
    guard_extend(&guard, lock->fence, lock->renewed_ms);

    while (!holder->is_lost && !guard_has_ended(&guard)) {
        if (trilith_lock_clock_ms() < next_ms) {
            guard_wait(&guard, next_ms);
            continue;
        }

        struct trilith_response response;
        enum trilith_status status = trilith_lock_renew(holder->cli->client, lock, &response);
        holder->is_lost = status == TRILITH_CONDITION_FAILED;
        next_ms = trilith_lock_clock_ms() + PAUSE_MS;
        if (status == TRILITH_OK) {
            guard_extend(&guard, lock->fence, lock->renewed_ms);
            next_ms = lock->renewed_ms + third_ms;
        } else if (holder->is_lost) {
            /* Another client may hold the lock already, so the command gets no time to clean up. */
            guard_signal(&guard, SIGKILL);
        } else if (!is_failing && !guard_has_ended(&guard)) {
            (void)report_error("a renewal has failed: %s", response.message);
        }
        is_failing = status != TRILITH_OK;
        trilith_response_clear(&response);
    }
}

static void release(struct holder *holder)
{
    struct trilith_response response;
    enum trilith_status status =
        trilith_lock_release(holder->cli->client, &holder->lock, &response);
    if (status == TRILITH_CONDITION_FAILED) {
        (void)report_error("the lock was lost before it could be released");
    } else if (status != TRILITH_OK) {
        (void)report_error("the release has failed, so the lock will expire: %s", response.message);
    }
    trilith_response_clear(&response);
}

static void print_report(const struct holder *holder, const struct guard_report *report)
{
    const char *message = NULL;
    if (report->exec_errno != 0) {
        (void)report_error("%s: %s", holder->cli->options->program[0],
                           strerror(report->exec_errno));
    } else if (report->has_died) {
        message = "the guard process was killed, and the command with it";
    } else if (holder->is_lost) {
        message = "the lock was lost, so the command was killed";
    } else if (report->is_overdue) {
        message = "the lock was not renewed in time, so the command was ended";
    }
    if (message != NULL) (void)report_error("%s", message);
}

int cli_lock_key(struct cli *cli, const void *key, size_t key_bytes)
{
    uint32_t ttl_s = cli->options->write.ttl_s != 0 ? cli->options->write.ttl_s : TTL_S_DEFAULT;
    struct holder holder = {
        .cli = cli,
        .lock = {.key = key, .key_bytes = key_bytes, .ttl_s = ttl_s},
        .wait_until_ms = cli->has_timeout ? trilith_lock_clock_ms() + cli->timeout_ms : UINT64_MAX};
    /* Start the guard first, so that it is not forked while resolver threads are running. */
    if (!guard_begin(&guard, cli->options->program, ttl_s)) {
        return report_exit(TRILITH_ERROR, "no process can be started: %s", strerror(errno));
    }

    catch_signals();
    trilith_client_set_stop(cli->client, is_stopped, &holder);
    client_set_on_permanent_key(cli->client, on_permanent_key);
    int code = acquire(&holder);
    if (code == TRILITH_OK) hold(&holder);
    trilith_client_set_stop(cli->client, NULL, NULL);

    bool has_guard_code = code == TRILITH_OK || guard_has_ended(&guard);
    restore_signals();
    struct guard_report report;
    int guard_code = guard_end(&guard, &report);
    print_report(&holder, &report);
    /* The lock is released only now that the command's processes are gone. */
    if (code == TRILITH_OK && !holder.is_lost) release(&holder);

    if (!has_guard_code) return code;
    /* A shell ends a loop after Ctrl-C only if the program has died of the signal. */
    if (forwarded_signal == SIGINT && guard_code == 128 + SIGINT) (void)raise(SIGINT);
    return guard_code;
}

int cli_lock(struct cli *cli)
{
    return cli_lock_key(cli, cli->args[0], strlen(cli->args[0]));
}
