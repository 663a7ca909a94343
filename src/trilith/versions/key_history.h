/* key_history.h - the lasting versions of one key, as the verb history lists them.
 *
 * Thread:     one.
 */

#ifndef TRILITH_KEY_HISTORY_H
#define TRILITH_KEY_HISTORY_H

#include "releases.h"
#include "trilith/base/buf.h"

struct key_history {
    const struct cli *cli;
    struct trilith_response response;
    const struct trilith_version_index *index; /* in `response`; NULL if the key has no index */
    struct releases releases;
    uint64_t *counters; /* for each version, the key's count of writes; 0 if it is not known */
};

/* Reads the index of a key. A key without an index, and a node that knows no lasting versions, are
 * no errors. Returns an exit code; the caller calls key_history_clear() in any case. */
int key_history_read(const struct cli *cli, struct bytes key, struct key_history *out_history);
void key_history_clear(struct key_history *history);

/* Returns whether a revision directly precedes the lasting versions, and should be listed from the
 * short history. After a purge none should, because it may have the purged value. */
bool key_history_lacks(const struct key_history *history, uint64_t revision);
/* Records the field `version` of a revision, which only the short history has. */
void key_history_learn(struct key_history *history, uint64_t revision, uint64_t counter);

/* Reads the values, and prints the versions, oldest first. Returns an exit code. */
int key_history_print(const struct key_history *history);

/* Prints each version with the lines that it has changed, oldest first. Returns an exit code. */
int key_history_print_differences(const struct key_history *history);

/* Tells the user how to create a rule, if the nodes support rules and none covers the key. */
void key_history_suggest_rule(const struct cli *cli, struct bytes key);
/* Points to `versions changes` if keys with the prefix have lasting versions. Returns whether it
 * has printed that hint. */
bool key_history_suggest_changes(const struct cli *cli, struct bytes prefix);

#endif
