/* reporter.h - a mirror's side of the reports: writes its keys, and asks for its wave's turn.
 *
 * Role:       The setters only remember, and reporter_tick() writes. The reporter has a client of
 *             its own, so the mirror can call it from the callbacks of a watch or of a command.
 * Errors:     A failure is printed once, and the request is repeated at a later tick.
 * Thread:     one.
 */

#ifndef TRILITH_REPORTER_H
#define TRILITH_REPORTER_H

#include "../common/cli.h"

/* All functions accept NULL, which reports nothing, and may take every state. */
struct reporter;

/* Creates a reporter for a directory with an absolute path. The prefix is borrowed.
 *
 * has_files  true if the directory has a generation from an earlier run */
struct reporter *reporter_create(const struct cli *cli, const char *endpoints, const char *prefix,
                                 const char *directory, bool has_files);
/* Deletes the host's keys, except those of a rejection, and frees the reporter. */
void reporter_destroy(struct reporter *reporter);

/* Names the only cluster that gets reports. Nothing is written before the first call, because any
 * write would bar a blank cluster from a restore. */
void reporter_set_cluster(struct reporter *reporter, const char *cluster);

/* Records that the host runs the present state, which ends any rejection and any trouble. */
void reporter_apply(struct reporter *reporter, uint64_t digest, const char *position);
/* Records that the host has left the state that it had applied. */
void reporter_withdraw(struct reporter *reporter);
/* Records a rejection. The reason must quote neither keys nor output, which can have secrets. */
void reporter_reject(struct reporter *reporter, uint64_t digest, const char *reason);
/* Records what else keeps the host behind, under the same rule, or "". */
void reporter_set_trouble(struct reporter *reporter, const char *trouble);

/* Writes or renews the keys if that is due. The mirror calls it about once a second. */
void reporter_tick(struct reporter *reporter);

/* Returns whether the lower waves admit a state, and prints each new reason against it. It asks the
 * cluster less often the longer the state waits, and returns false in between. */
bool reporter_may_take(struct reporter *reporter, uint64_t digest, bool has_files);

#endif
