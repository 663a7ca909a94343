/* raft_transfer.c - leadership transfer (Raft thesis 3.10), by request or because of a slow disk.
 *
 * After raft_transfer(), the leader refuses proposals. Once the target node has the whole log, the
 * leader sends it TIMEOUT_NOW, and repeats that at every heartbeat interval. The target then
 * campaigns without a pre-vote, and voters consider its request even though they have a live
 * leader. If the node is still leader after an election timeout, it gives up and accepts proposals
 * again.
 *
 * A delayed TIMEOUT_NOW does no harm. A node obeys it only in the term in which it was sent, and
 * reads do not rely on a leader lease, which a sudden election could break.
 *
 * A leader whose disk hangs completes no writes, but its heartbeats need no disk and keep it leader
 * (hashicorp/raft #503). So the caller reports how long the oldest unfinished write to the log on
 * disk has been running, on this node and on each peer, and a stalled leader transfers leadership.
 * The target must have just reported a healthy disk, because a transfer does not help if all disks
 * are stalled. It must also have reported no unhealthy disk for RAFT_DISK_STALLED_NS. Otherwise, at
 * the end of a stall of all disks, leadership would move to whichever peer first reports recovery.
 *
 * Disks that are equally slow stall at different times. So the leader's stall must also be twice as
 * long as the longest recent stall of the target, up to RAFT_DISK_HUNG_NS.
 */

#include "raft_internal.h"

static bool may_take_over(const struct raft *raft, const struct raft_peer *peer)
{
    return raft_conf_is_incoming(&raft->conf, peer->id) && raft_is_heard(raft, peer->id) &&
           !peer->is_unfit;
}

static bool has_healthy_disk(const struct raft *raft, const struct raft_peer *peer)
{
    TL_ASSERT(peer->disk_heard_ns <= raft->now_ns);
    bool was_unhealthy = peer->disk_unhealthy_ns != 0 &&
                         raft->now_ns - peer->disk_unhealthy_ns < RAFT_DISK_STALLED_NS;
    return !was_unhealthy && peer->disk_heard_ns != 0 && peer->disk_age_ns < RAFT_DISK_HEALTHY_NS &&
           raft->now_ns - peer->disk_heard_ns <= RAFT_DISK_REPORT_NS;
}

/* Compares two targets whose disks are equally healthy. */
static bool is_better_target(const struct raft_peer *peer, const struct raft_peer *best)
{
    return peer->is_drained != best->is_drained ? best->is_drained : peer->match > best->match;
}

/* Returns the active voter that can take over leadership soonest, or RAFT_ID_NONE. */
static raft_id best_target(const struct raft *raft)
{
    const struct raft_peer *best = NULL;
    for (uint32_t i = 0; i < raft->peers_count; i++) {
        const struct raft_peer *peer = &raft->peers[i];
        if (!may_take_over(raft, peer)) {
            continue;
        }

        /* A healthy disk counts for more than a longer log, because the target must write its vote
         * before it can win. */
        bool is_better = best == NULL;
        if (best != NULL && has_healthy_disk(raft, peer) != has_healthy_disk(raft, best)) {
            is_better = has_healthy_disk(raft, peer);
        } else if (best != NULL) {
            is_better = is_better_target(peer, best);
        }
        if (is_better) {
            best = peer;
        }
    }
    return best != NULL ? best->id : RAFT_ID_NONE;
}

static void begin(struct raft *raft, raft_id target)
{
    TL_ASSERT(raft->role == RAFT_LEADER); /* T4: only a leader transfers leadership */
    TL_ASSERT(target != raft->self);
    TL_ASSERT(raft_conf_is_incoming(&raft->conf, target));
    if (raft->transfer.target == target) {
        return;
    }
    raft->transfer.target = target;
    raft->transfer.deadline_ns = raft->now_ns + raft->election_timeout_ns;
    raft->transfer.next_ns = raft->now_ns;
    raft->transfers_count++;
}

enum tl_err raft_transfer(struct raft *raft, raft_id target)
{
    if (raft->role != RAFT_LEADER) {
        return TL_ERR_NOT_LEADER;
    }
    if (target == RAFT_ID_NONE) {
        target = best_target(raft);
        if (target == RAFT_ID_NONE) {
            return TL_ERR_NO_QUORUM;
        }
    }
    if (target == raft->self || !raft_conf_is_incoming(&raft->conf, target)) {
        return TL_ERR_INVALID;
    }
    begin(raft, target);
    return TL_OK;
}

/* Sends TIMEOUT_NOW to the target of a leadership transfer once it has the whole log. Proposals are
 * refused during the transfer, so the last entry does not change. */
void raft_transfer_step(struct raft *raft)
{
    raft_id target = raft->transfer.target;
    if (target == RAFT_ID_NONE || raft->now_ns < raft->transfer.next_ns) {
        return;
    }

    TL_ASSERT(raft->role == RAFT_LEADER); /* T4: only a leader transfers leadership */
    struct raft_peer *peer = raft_peer_find(raft, target);
    TL_ASSERT(peer != NULL);
    if (peer->match < raft->log.last) {
        return;
    }

    /* TIMEOUT_NOW is repeated at every heartbeat interval, in case it is lost. */
    raft->transfer.next_ns = raft->now_ns + raft->heartbeat_interval_ns;
    peer->timeout_now_term = raft->term;
    struct raft_message message = raft_message_make(raft, RAFT_TIMEOUT_NOW, target);
    message.index = raft->log.last;
    message.log_term = raft_log_term(&raft->log, raft->log.last);
    raft_send(raft, &message);
}

void raft_set_peer_unfit(struct raft *raft, raft_id peer_id, bool is_unfit)
{
    struct raft_peer *peer = raft_peer_find(raft, peer_id);
    if (peer != NULL) peer->is_unfit = is_unfit;
}

void raft_set_drained(struct raft *raft, raft_id member, bool is_drained)
{
    if (member == raft->self) {
        raft->is_drained = is_drained;
        return;
    }
    struct raft_peer *peer = raft_peer_find(raft, member);
    if (peer != NULL) peer->is_drained = is_drained;
}

/* ---- the disk ---- */

void raft_set_disk_began(struct raft *raft, uint64_t began_ns)
{
    raft->disk_began_ns = began_ns;
}

static uint64_t recent_stall_ns(const struct raft *raft, const struct raft_peer *peer)
{
    return raft->now_ns < peer->disk_stall_until_ns ? peer->disk_stall_ns : 0;
}

void raft_set_peer_disk_age(struct raft *raft, raft_id peer_id, uint64_t age_ns)
{
    struct raft_peer *peer = raft_peer_find(raft, peer_id);
    if (peer == NULL) return;
    peer->disk_age_ns = age_ns;
    peer->disk_heard_ns = raft->now_ns;
    if (age_ns < RAFT_DISK_HEALTHY_NS) return;

    peer->disk_unhealthy_ns = TL_MAX(raft->now_ns, 1u);
    uint64_t longest_ns = recent_stall_ns(raft, peer);
    peer->disk_stall_ns = TL_MIN(TL_MAX(longest_ns, age_ns), RAFT_DISK_HUNG_NS / 2);
    if (age_ns >= longest_ns / 2) peer->disk_stall_until_ns = raft->now_ns + RAFT_DISK_RECENT_NS;
}

static uint64_t disk_age_ns(const struct raft *raft)
{
    bool is_busy = raft->disk_began_ns != 0 && raft->now_ns > raft->disk_began_ns;
    return is_busy ? raft->now_ns - raft->disk_began_ns : 0;
}

bool raft_is_disk_stalled(const struct raft *raft)
{
    return disk_age_ns(raft) > RAFT_DISK_STALLED_NS;
}

/* Returns the best voter that has a healthy disk and all committed entries, or
 * RAFT_ID_NONE. */
static raft_id healthy_target(const struct raft *raft)
{
    const struct raft_peer *best = NULL;
    for (uint32_t i = 0; i < raft->peers_count; i++) {
        const struct raft_peer *peer = &raft->peers[i];
        bool is_fit = may_take_over(raft, peer) && has_healthy_disk(raft, peer) &&
                      disk_age_ns(raft) > 2 * recent_stall_ns(raft, peer) &&
                      peer->match >= raft->commit;
        if (is_fit && (best == NULL || is_better_target(peer, best))) {
            best = peer;
        }
    }
    return best != NULL ? best->id : RAFT_ID_NONE;
}

static void handle_slow_disk(struct raft *raft)
{
    TL_ASSERT(raft->disk_acted_ns <= raft->now_ns);
    raft_id target = raft_is_disk_stalled(raft) ? healthy_target(raft) : RAFT_ID_NONE;
    if (target == RAFT_ID_NONE) return;
    bool has_acted = raft->disk_acted_ns != 0;
    if (!has_acted || raft->now_ns - raft->disk_acted_ns >= RAFT_DISK_ACT_NS) {
        raft->disk_acted_ns = raft->now_ns;
        raft->disk_stalls_count++;
        begin(raft, target);
    } else if (raft->disk_acted_ns > raft->disk_began_ns &&
               raft->now_ns >= raft->disk_acted_ns + RAFT_DISK_TRANSFER_NS &&
               disk_age_ns(raft) > RAFT_DISK_SILENT_NS) {
        /* The leadership transfer for this stall has failed. Stepping down stops the heartbeats, so
         * the other nodes elect a leader. */
        raft_become_follower(raft, raft->term, RAFT_ID_NONE);
    }
}

void raft_transfer_advance(struct raft *raft)
{
    TL_ASSERT(raft->role == RAFT_LEADER);
    if (raft->transfer.target != RAFT_ID_NONE && raft->now_ns >= raft->transfer.deadline_ns) {
        raft->transfer.target = RAFT_ID_NONE;
    }
    handle_slow_disk(raft);
}

static uint64_t later_than(uint64_t time_ns, uint64_t now_ns)
{
    return time_ns > now_ns ? time_ns : UINT64_MAX;
}

uint64_t raft_transfer_deadline_ns(const struct raft *raft)
{
    TL_ASSERT(raft->role == RAFT_LEADER);
    uint64_t deadline_ns = UINT64_MAX;
    if (raft->transfer.target != RAFT_ID_NONE) {
        /* An overdue TIMEOUT_NOW needs no timer: it is sent when the target of the leadership
         * transfer acknowledges the last entry. */
        deadline_ns =
            TL_MIN(raft->transfer.deadline_ns, later_than(raft->transfer.next_ns, raft->now_ns));
    }
    if (raft->disk_began_ns != 0) {
        uint64_t stalled_ns = raft->disk_began_ns + RAFT_DISK_STALLED_NS + 1;
        uint64_t silent_ns = raft->disk_began_ns + RAFT_DISK_SILENT_NS + 1;
        deadline_ns = TL_MIN(deadline_ns, later_than(stalled_ns, raft->now_ns));
        deadline_ns = TL_MIN(deadline_ns, later_than(silent_ns, raft->now_ns));
    }
    return deadline_ns;
}
