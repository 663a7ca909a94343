/* recovery.c - ends the attempts and holds that their coordinators have left, and deletes commit
 * records.
 *
 * A tablet's leader starts a coordinator for each intent and each commit record that it has seen
 * for a second, and releases a hold that has lasted for node_hold_limit(). All of that is safe
 * while the original coordinator is still working, so no safety rule depends on these times.
 *
 * A recovery aborts all older attempts of the same home, and a coordinator may wait much longer
 * than a second for its next lock. So the leader that has proposed an intent postpones the recovery
 * until the request's deadline, as long as the sender is alive and the tablet is not held.
 *
 * A PREPARE that goes through a relay can arrive after the FINISH that aborts its attempt. No
 * coordinator will remove that intent, so its recovery is not postponed.
 */

#include "requests.h"

#include "trilith/base/alloc.h"

#define CHECK_NS 50000000ull /* the interval of the checks, while there is anything to check */
#define ABANDONED_NS 1000000000ull
#define RECOVERY_AGAIN_NS 1500000000ull /* the time from one recovery of an attempt to the next */
#define RECOVERIES_MAX 256u
#define FORGET_DELAY_NS 200000000ull /* the time for which ids are collected for one FORGET */
#define COMMAND_TIMEOUT_NS 1000000000ull
#define HOLD_COMMITS 10u /* the number of consecutive commits for which a hold may last */
#define HOLD_MAX_NS 2000000000ull

static void schedule_check(struct node *node)
{
    node->attempts.check_ns = TL_MIN(node->attempts.check_ns, node->now_ns + CHECK_NS);
}

/* ---- commands whose outcome does not matter, because a later check sends them again ---- */

static void on_sent(struct node_write *write, enum tl_err err, const struct kv_result *result)
{
    (void)err;
    (void)result;
    free(write);
}

static void send_command(struct node *node, raft_group tablet, const struct command *command)
{
    struct node_write *write = xmalloc(sizeof *write);
    *write = (struct node_write){.group = tablet,
                                 .entry = command_encode(command),
                                 .deadline_ns = node->now_ns + COMMAND_TIMEOUT_NS,
                                 .may_resend = true,
                                 .is_internal = true,
                                 .on_done = on_sent};
    if (node_write_submit(node, write) == TL_OK) return;
    buf_release(write->entry);
    free(write);
}

/* ---- commit records ---- */

static void send_forget(struct node *node, raft_group home)
{
    struct buf *ids = TL_TAKE(&node->attempts.forgotten[home].ids);
    send_command(node, home, &(struct command){.type = COMMAND_FORGET, .value = buf_bytes(ids)});
    buf_release(ids);
}

void node_forget_later(struct node *node, raft_group home, struct attempt_id id)
{
    struct forget_batch *batch = &node->attempts.forgotten[home];
    if (batch->ids == NULL) {
        *batch = (struct forget_batch){.ids = buf_create(FORGET_IDS_MAX * ATTEMPT_ID_BYTES),
                                       .due_ns = node->now_ns + FORGET_DELAY_NS};
        schedule_check(node);
    }
    attempt_id_put(batch->ids->data + batch->ids->count, id);
    batch->ids->count += ATTEMPT_ID_BYTES;
    if (batch->ids->count == FORGET_IDS_MAX * ATTEMPT_ID_BYTES) send_forget(node, home);
}

/* ---- abandoned attempts and holds ---- */

/* Returns whether a tablet that the recovery of the item needs is known to have no quorum. Such
 * recoveries would only take the places of others. */
static bool needs_unavailable_tablet(const struct node *node, const struct attempt_item *item)
{
    if (item->kind == ENV_KEY_INTENT) return node_tablet_lacks_quorum(node, item->home);
    for (raft_group tablet = 1; tablet <= TABLETS_COUNT; tablet++) {
        if ((item->writers >> tablet & 1) != 0 && node_tablet_lacks_quorum(node, tablet))
            return true;
    }
    return false;
}

bool node_sender_is_alive(struct node *node, raft_id sender, uint64_t arrived_ns)
{
    if (sender == node->self) return true;
    node_pace_need(node, sender);
    const struct node_peer *peer = node_find_peer(node, sender);
    return peer != NULL && peer->forward_lost_ns < arrived_ns &&
           node->now_ns < peer->heard_ns + ABANDONED_NS;
}

static bool is_postponed(const struct node_group *group, const struct intent_source *source)
{
    return source->term == raft_current_term(group->raft) && group->state.group.hold_id == 0 &&
           group->node->now_ns < source->deadline_ns &&
           node_sender_is_alive(group->node, source->sender, source->arrived_ns);
}

void node_note_early_finish(struct node *node, const struct buf *entry)
{
    struct command command;
    enum tl_err err = command_decode(entry_payload(entry), &command);
    TL_ASSERT(err == TL_OK); /* the entry has been applied */
    uint64_t nonce = attempt_step_of(&command).id.nonce;
    node->attempts.early_finishes[nonce % EARLY_FINISHES_MAX] = nonce;
}

static bool has_finished_early(const struct node *node, struct attempt_id id)
{
    return node->attempts.early_finishes[id.nonce % EARLY_FINISHES_MAX] == id.nonce;
}

static void check_attempts(struct node_group *group, bool may_recover)
{
    struct node *node = group->node;
    for (struct kv_attempt *attempt = group->state.attempts.first; attempt != NULL;
         attempt = attempt->next) {
        if (attempt->seen_ns == 0) {
            attempt->seen_ns = node->now_ns;
            attempt->recovery_ns = node->now_ns + ABANDONED_NS;
        }

        /* A checkpoint cannot wait for as long as other requests. */
        if (group->state.group.hold_id != 0 && attempt->item.kind == ENV_KEY_INTENT &&
            attempt->recovery_ns == attempt->seen_ns + ABANDONED_NS) {
            attempt->recovery_ns =
                TL_MIN(attempt->recovery_ns, node->now_ns + node->options.election_timeout_ns / 3);
        }

        if (!may_recover || node->now_ns < attempt->recovery_ns ||
            node->attempts.recoveries_count == RECOVERIES_MAX ||
            (is_postponed(group, &attempt->source) &&
             !has_finished_early(node, attempt->item.id)) ||
            needs_unavailable_tablet(node, &attempt->item)) {
            continue;
        }

        attempt->recovery_ns = node->now_ns + RECOVERY_AGAIN_NS;
        node_recover_attempt(node, group->id, &attempt->item);
    }
}

struct hold_limit node_hold_limit(const struct node *node)
{
    struct hold_limit limit = {.slowest = ""};
    for (uint32_t i = 0; i < node->peers_count; i++) {
        const struct node_peer *peer = &node->peers[i];
        if (peer->reported.commit_ms < limit.commit_ms || !node_peer_is_up(node, peer)) continue;
        limit.slowest = peer->member.address;
        limit.commit_ms = peer->reported.commit_ms;
    }
    limit.ns = TL_MIN(limit.commit_ms * 1000000ull * HOLD_COMMITS, HOLD_MAX_NS);
    limit.ns = TL_MAX(limit.ns, node->options.election_timeout_ns);
    return limit;
}

static void check_hold(struct node_group *group, bool may_recover)
{
    struct node *node = group->node;
    struct group_hold *hold = &group->hold;
    uint64_t id = group->state.group.hold_id;
    uint64_t release_ns = id != 0 ? node->now_ns + node_hold_limit(node).ns : 0;
    if (id != hold->id) *hold = (struct group_hold){.id = id, .release_ns = release_ns};
    if (id == 0 || !may_recover || node->now_ns < hold->release_ns) return;
    hold->release_ns = release_ns;
    send_command(node, group->id, &(struct command){.type = COMMAND_RELEASE, .checkpoint_id = id});
}

static bool has_work(const struct node_group *group)
{
    return group->state.attempts.first != NULL || group->state.group.hold_id != 0;
}

void node_recovery_step(struct node *node)
{
    if (!node_is_sharded(node)) return;

    bool is_due = node->now_ns >= node->attempts.check_ns;
    if (is_due) node->attempts.check_ns = NODE_NEVER;
    for (raft_group home = 1; home <= TABLETS_COUNT && is_due; home++) {
        const struct forget_batch *batch = &node->attempts.forgotten[home];
        if (batch->ids != NULL && node->now_ns >= batch->due_ns) send_forget(node, home);
        if (batch->ids != NULL) schedule_check(node);
    }

    /* The timer runs only while there is work, so each turn looks for new attempts and holds. */
    for (uint32_t i = 0; i < node->groups_count; i++) {
        struct node_group *group = node->groups[i];
        if (has_work(group)) schedule_check(node);
        if (!is_due) continue;
        bool may_recover = raft_role_of(group->raft) == RAFT_LEADER &&
                           !node_group_is_damaged(group) && node_admit_request(node) == TL_OK;
        check_attempts(group, may_recover);
        check_hold(group, may_recover);
    }
}

uint64_t node_group_intent_age_ns(const struct node_group *group)
{
    for (const struct kv_attempt *attempt = group->state.attempts.first; attempt != NULL;
         attempt = attempt->next) {
        if (attempt->item.kind != ENV_KEY_INTENT) continue;
        return attempt->seen_ns != 0 ? group->node->now_ns - attempt->seen_ns : 0;
    }
    return 0;
}

void node_recovery_close(struct node *node)
{
    TL_ASSERT(node->attempts.recoveries_count == 0); /* each has ended with its last command */
    for (raft_group home = 1; home <= TABLETS_COUNT; home++)
        buf_release(node->attempts.forgotten[home].ids);
}
