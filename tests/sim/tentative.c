/* tentative.c - the checks of writes that a node accepts without a quorum (invariants 89 to 92).
 * Each such write takes effect once, or is dropped for a reason that the committed log shows, and
 * it never overwrites a later write. */

#include "sim_internal.h"

#include <inttypes.h>
#include <stdio.h>

static struct attempt *find_kept(struct sim *sim, uint32_t store, uint64_t number)
{
    for (size_t i = sim->attempts_count; i > 0; i--) {
        struct attempt *attempt = &sim->attempts[i - 1];
        if (attempt->outbox_number == number && attempt->store == store) return attempt;
    }
    return NULL;
}

void tentative_on_kept(struct sim *sim, const struct sim_node *node, uint64_t number,
                       uint64_t outbox_number)
{
    struct attempt *attempt = &sim->attempts[number - 1];
    attempt->store = node->store;
    attempt->outbox_number = outbox_number;
    attempt->kept_ns = sim->now_ns;
    sim->result->counters.writes_kept++;
}

/* Parses a node's log message for a report that it dropped a write accepted without a quorum. */
void tentative_on_log(struct sim *sim, const struct sim_node *node, const char *text)
{
    uint64_t number = 0;
    const char *at = strstr(text, "number=");
    if (at == NULL || sscanf(at, "number=%" SCNu64, &number) != 1) {
        sim_fail(sim, "node %u drops a write without a number", node->number);
        return;
    }
    sim->result->counters.writes_dropped++;
    struct attempt *attempt = find_kept(sim, node->store, number);
    /* A dropped write without a matching request was never acknowledged, and needs no check. */
    if (attempt != NULL) attempt->is_dropped = true;
}

/* Returns whether, of two writes accepted without a quorum, one was queued to directly follow the
 * other. */
static bool follows(const struct sim *sim, const struct attempt *attempt,
                    const struct attempt *other)
{
    if (other->outbox_number == 0 || other->store != attempt->store) return false;
    if (other->outbox_number >= attempt->outbox_number || other->key != attempt->key) return false;
    for (size_t i = 0; i < sim->attempts_count; i++) {
        const struct attempt *between = &sim->attempts[i];
        if (between->store != attempt->store || between->key != attempt->key) continue;
        if (between->outbox_number > other->outbox_number &&
            between->outbox_number < attempt->outbox_number) {
            return false;
        }
    }
    return true;
}

/* Returns the client request that last wrote the key before log entry `index`, or NULL. */
static const struct attempt *find_old(const struct sim *sim, raft_group group, struct bytes key,
                                      raft_index index)
{
    const struct model_version *old = model_find(&sim->models[group], key, index - 1);
    if (old == NULL || !old->exists) return NULL;
    return &sim->attempts[old->header.origin - 1];
}

void tentative_on_committed(struct sim *sim, raft_group group, const struct buf *entry)
{
    struct command command;
    enum tl_err err = command_decode(entry_payload(entry), &command);
    TL_ASSERT(err == TL_OK);
    struct attempt *attempt = &sim->attempts[command.origin - 1];
    if (!attempt->is_causal) return;
    raft_index index = entry_index(entry);
    const struct kv_result *result = &model_step(&sim->models[group], index)->result;
    if ((result->flags & KV_RESULT_REPLAYED) != 0) return;
    const struct attempt *old = find_old(sim, group, command.key, index);
    bool has_effect = result->status == KV_CREATED || result->status == KV_REPLACED ||
                      result->status == KV_DELETED;
    if (has_effect && ++attempt->effects_count > 1) {
        sim_fail(sim, "[89] attempt %" PRIu64 " takes effect twice, the second time at %" PRIu64,
                 command.origin, index);
    }
    if (attempt->outbox_number == 0 || old == NULL) return;
    if (has_effect && old->begun_ns > attempt->kept_ns) {
        sim_fail(sim,
                 "[90] attempt %" PRIu64 ", kept on node %u alone, takes back at %" PRIu64
                 " what a quorum has written since",
                 command.origin, sim->stores[attempt->store].node, index);
    }
    if (result->status == KV_CONDITION_FAILED && follows(sim, attempt, old)) {
        sim_fail(sim, "[91] attempt %" PRIu64 " is dropped although its key is as it has left it",
                 command.origin);
    }
}

void tentative_judge_all(struct sim *sim)
{
    for (size_t i = 0; i < sim->attempts_count; i++) {
        const struct attempt *attempt = &sim->attempts[i];
        if (attempt->outbox_number == 0) continue;
        if ((attempt->effects_count == 1) != attempt->is_dropped) continue;
        sim_fail(sim, "[92] attempt %zu, kept on node %u, %s", i + 1,
                 sim->stores[attempt->store].node,
                 attempt->is_dropped ? "was committed and is called dropped" : "is lost");
        return;
    }
}
