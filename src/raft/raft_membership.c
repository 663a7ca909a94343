/* raft_membership.c - the configuration at each position of the log, and how it changes.
 *
 * A change of voters takes two log entries (joint consensus, Raft thesis 4.3). raft_propose_conf()
 * appends a joint configuration, which has both the old and the new voters. Once that is committed,
 * the leader appends the new configuration. A change of learners alone takes one entry.
 *
 * A configuration takes effect as soon as its entry is in the log, committed or not, and is undone
 * if the entry is truncated (thesis 4.1). Committed entries are never truncated, so only two
 * configurations are stored: the newest in the log, and the newest committed one, to fall back on
 * after a truncation. The log may have further configurations between these two, for example after
 * a restart; they are found by scanning it.
 *
 * Joint consensus is used even to change a single voter. So one code path serves all changes, and
 * replacing a member needs no intermediate configuration with fewer voters or an even number of
 * voters.
 */

#include "raft_internal.h"

#include "trilith/base/alloc.h"

static bool is_conf(const struct buf *entry)
{
    return entry_type_of(entry) == ENTRY_CONF || entry_type_of(entry) == ENTRY_GENESIS;
}

bool raft_is_entry_valid(const struct buf *entry)
{
    struct raft_conf conf;
    return !is_conf(entry) || conf_payload_decode(entry_payload(entry), &conf) == TL_OK;
}

static struct raft_conf conf_of(const struct buf *entry)
{
    struct raft_conf conf;
    enum tl_err err = conf_payload_decode(entry_payload(entry), &conf);
    /* Decoding cannot fail: the entry was created by this node, or validated when it arrived. */
    TL_ASSERT(err == TL_OK);
    return conf;
}

void raft_check_membership(const struct raft *raft)
{
    /* M1: the committed configuration's index is at most the commit index and the active
     * configuration's index, which is within the log. */
    TL_ASSERT(raft->conf_committed_index <= raft->commit);
    TL_ASSERT(raft->conf_committed_index <= raft->conf_index);
    TL_ASSERT(raft->conf_index <= raft->log.last);
    const struct buf *entry = raft_log_entry(&raft->log, raft->conf_index);
    if (entry != NULL && raft->conf_index > raft->log.base.index) TL_ASSERT(is_conf(entry));
    if (raft->conf_index <= raft->commit) {
        /* M1: once committed, the active configuration is also the committed configuration. */
        TL_ASSERT(raft->conf_committed_index == raft->conf_index);
    }
}

/* ---- quorums ---- */

bool raft_has_quorum(const struct raft *raft, bool (*holds)(const void *, raft_id))
{
    return raft_conf_has_quorum(&raft->conf, holds, raft);
}

raft_index raft_quorum_index(const struct raft *raft, raft_index (*match)(const void *, raft_id))
{
    return raft_conf_quorum_index(&raft->conf, match, raft);
}

/* ---- peers ---- */

static void grow_peers(struct raft *raft)
{
    raft->peers_capacity = TL_MAX(2 * raft->peers_capacity, 4u);
    raft->peers = xrealloc(raft->peers, raft->peers_capacity * sizeof *raft->peers);
}

static void add_peers(struct raft *raft, const raft_id *ids, uint32_t ids_count)
{
    for (uint32_t i = 0; i < ids_count; i++) {
        if (ids[i] == raft->self || raft_peer_find(raft, ids[i]) != NULL) {
            continue;
        }
        TL_ASSERT(raft->peers_count < RAFT_PEERS_MAX);
        TL_ASSERT(ids[i] != RAFT_ID_NONE);
        if (raft->peers_count == raft->peers_capacity) grow_peers(raft);
        struct raft_peer *peer = &raft->peers[raft->peers_count++];
        *peer = (struct raft_peer){.id = ids[i], .next = 1};
        if (raft->role == RAFT_LEADER) {
            raft_peer_begin(raft, peer);
        }
    }
}

/* Rebuilds the peers from the active and the committed configuration, keeping the state of those
 * that remain. Pointers to peers are invalid afterwards. */
static void update_peers(struct raft *raft)
{
    const struct raft_conf *confs[] = {&raft->conf, &raft->conf_committed};
    uint32_t kept_count = 0;
    for (uint32_t i = 0; i < raft->peers_count; i++) {
        raft_id id = raft->peers[i].id;
        if (!raft_conf_is_member(confs[0], id) && !raft_conf_is_member(confs[1], id)) {
            continue;
        }
        if (kept_count != i) {
            raft->peers[kept_count] = raft->peers[i];
        }
        kept_count++;
    }
    raft->peers_count = kept_count;

    for (uint32_t i = 0; i < TL_COUNT_OF(confs); i++) {
        add_peers(raft, confs[i]->voters, confs[i]->voters_count);
        add_peers(raft, confs[i]->outgoing, confs[i]->outgoing_count);
        add_peers(raft, confs[i]->learners, confs[i]->learners_count);
    }

    raft->has_departing = false;
    for (uint32_t i = 0; i < raft->peers_count; i++) {
        raft->has_departing |= !raft_conf_is_member(confs[0], raft->peers[i].id);
    }

    bool is_target_peer = raft_peer_find(raft, raft->transfer.target) != NULL;
    /* The target of a leadership transfer must stay a peer to get its TIMEOUT_NOW. */
    TL_ASSERT(raft->transfer.target == RAFT_ID_NONE || is_target_peer);
}

/* ---- tracking the configuration in the log ---- */

/* Returns the newest configuration entry in [first, last], or NULL. The range must be in memory. */
static const struct buf *find_conf(const struct raft *raft, raft_index first, raft_index last)
{
    TL_ASSERT(first > 0);
    for (raft_index i = last; i >= first; i--) {
        const struct buf *entry = raft_log_entry(&raft->log, i);
        TL_ASSERT(entry != NULL); /* L3: uncommitted entries are always in memory */
        if (is_conf(entry)) {
            return entry;
        }
    }
    return NULL;
}

static void find_active(struct raft *raft)
{
    const struct buf *entry = find_conf(raft, raft->commit + 1, raft->log.last);
    raft->conf = entry != NULL ? conf_of(entry) : raft->conf_committed;
    raft->conf_index = entry != NULL ? entry_index(entry) : raft->conf_committed_index;
    update_peers(raft);
}

void raft_membership_init(struct raft *raft, const struct raft_conf *conf)
{
    TL_ASSERT(raft->peers_count == 0);
    raft->conf_committed = *conf;
    raft->conf_committed_index = 0;
    find_active(raft);
}

void raft_append_entry(struct raft *raft, struct buf *entry)
{
    TL_ASSERT(entry_term(entry) <= raft->term); /* L4: no entry is from a future term */
    raft->uncommitted_bytes += entry->count;
    raft_log_append(&raft->log, entry);
    if (is_conf(entry)) {
        raft->conf = conf_of(entry);
        raft->conf_index = entry_index(entry);
        update_peers(raft);
    }
}

raft_index raft_append_own(struct raft *raft, struct buf *entry, uint64_t time_us)
{
    TL_ASSERT(raft->role == RAFT_LEADER);
    if (is_conf(entry)) {
        /* M2: a leader appends a configuration only after it has committed the previous
         * configuration and an entry of its own term. */
        TL_ASSERT(raft->conf_index <= raft->commit);
        TL_ASSERT(raft_log_term(&raft->log, raft->commit) == raft->term);
        /* The log must not grow during a leadership transfer. */
        TL_ASSERT(raft->transfer.target == RAFT_ID_NONE);
    }

    struct entry_header header = {
        .group = raft->group,
        .index = raft->log.last + 1,
        .term = raft->term,
        .time_us = TL_MAX(time_us, raft_log_last_time_us(&raft->log) + 1),
    };
    entry_seal(entry, raft_log_hash(&raft->log, raft->log.last), &header);
    raft_append_entry(raft, entry);
    return header.index;
}

void raft_membership_on_install(struct raft *raft, const struct raft_conf *conf)
{
    TL_ASSERT(raft->commit >= raft->log.base.index);
    /* The commit index may have passed the snapshot's index while the snapshot waited to be
     * installed. If a configuration newer than the snapshot's was committed in that time, keep it:
     * it could not be looked up again, because its entry may no longer be in memory. */
    if (raft->conf_committed_index <= raft->log.base.index) {
        raft->conf_committed = *conf;
        raft->conf_committed_index = 0;
    }
    find_active(raft);
}

void raft_membership_on_truncate(struct raft *raft, raft_index from)
{
    /* L2: a committed configuration is never truncated. */
    TL_ASSERT(from > raft->conf_committed_index);
    if (raft->conf_index >= from) find_active(raft);
}

void raft_membership_on_commit(struct raft *raft, raft_index commit_before)
{
    TL_ASSERT(raft->commit > commit_before);
    if (raft->conf_index <= commit_before) {
        return;
    }
    if (raft->conf_index <= raft->commit) {
        raft->conf_committed = raft->conf;
        raft->conf_committed_index = raft->conf_index;
        raft->conf_committed_ns = raft->now_ns;
        return;
    }

    /* The newest configuration is not committed yet, but an earlier one may now be. */
    const struct buf *entry = find_conf(raft, commit_before + 1, raft->commit);
    if (entry != NULL) {
        raft->conf_committed = conf_of(entry);
        raft->conf_committed_index = entry_index(entry);
    }
}

/* ---- changing the configuration ---- */

static bool is_in(const raft_id *ids, uint32_t ids_count, raft_id id)
{
    uint32_t i = 0;
    while (i < ids_count && ids[i] != id) i++;
    return i < ids_count;
}

/* Returns whether two arrays, neither of which has duplicates, contain the same ids. */
static bool is_same_part(const raft_id *a, uint32_t a_count, const raft_id *b, uint32_t b_count)
{
    for (uint32_t i = 0; i < a_count; i++) {
        if (!is_in(b, b_count, a[i])) {
            return false;
        }
    }
    return a_count == b_count;
}

static bool is_same_voters(const struct raft_conf *a, const struct raft_conf *b)
{
    return is_same_part(a->voters, a->voters_count, b->voters, b->voters_count);
}

static bool is_same(const struct raft_conf *a, const struct raft_conf *b)
{
    return is_same_voters(a, b) && a->epoch == b->epoch &&
           is_same_part(a->learners, a->learners_count, b->learners, b->learners_count);
}

/* Returns whether the configuration `target` could commit entries as soon as it takes effect: a
 * quorum of its voters has recently been heard from, and all newly added voters have caught up with
 * the log. Individual existing voters may be down, because otherwise a failed voter could not be
 * replaced (etcd #21640). */
static bool can_take_over(struct raft *raft, const struct raft_conf *target)
{
    for (uint32_t i = 0; i < target->voters_count; i++) {
        raft_id id = target->voters[i];
        bool is_new = !is_in(raft->conf.voters, raft->conf.voters_count, id);
        /* New voters must have caught up, except for this leader, which has the whole log even if
         * it has just become a learner. */
        if (is_new && id != raft->self && !raft_peer_is_caught_up(raft, raft_peer_find(raft, id))) {
            return false;
        }
    }
    return raft_conf_has_quorum(target, raft_is_heard, raft);
}

static bool are_new_voters_learners(const struct raft *raft, const struct raft_conf *target)
{
    const struct raft_conf *conf = &raft->conf;
    for (uint32_t i = 0; i < target->voters_count; i++) {
        raft_id id = target->voters[i];
        if (!is_in(conf->voters, conf->voters_count, id) &&
            !is_in(conf->learners, conf->learners_count, id)) {
            return false;
        }
    }
    return true;
}

enum tl_err raft_propose_conf(struct raft *raft, const struct raft_conf *target, uint64_t time_us,
                              raft_index *out_index, raft_term *out_term)
{
    struct raft_conf next = *target;
    next.outgoing_count = 0;
    if (target->outgoing_count > 0 || !raft_conf_is_valid(&next)) {
        return TL_ERR_INVALID;
    }

    enum tl_err err = raft_may_propose(raft, ENTRY_HEADER_BYTES);
    if (err != TL_OK) {
        return err;
    }

    /* Only one change may be in progress (M2). Until this leader has committed an entry of its own
     * term, a change by an earlier leader could still win, and the quorums of the two need not
     * overlap. */
    if (raft->conf.outgoing_count > 0 || raft->conf_index > raft->commit ||
        raft_log_term(&raft->log, raft->commit) != raft->term) {
        return TL_ERR_BUSY;
    }
    if (next.epoch < raft->conf.epoch) return TL_ERR_STALE;

    if (!is_same_voters(&next, &raft->conf)) {
        next.outgoing_count = raft->conf.voters_count;
        memcpy(next.outgoing, raft->conf.voters, sizeof next.outgoing);
    }
    if (is_same(target, &raft->conf) || !raft_conf_is_valid(&next) ||
        !are_new_voters_learners(raft, target)) {
        return TL_ERR_INVALID;
    }

    if (!can_take_over(raft, target)) {
        return TL_ERR_NO_QUORUM;
    }

    *out_index = raft_append_own(raft, conf_entry_create(&next), time_us);
    *out_term = raft->term;
    return TL_OK;
}

static void leave_joint(struct raft *raft)
{
    TL_ASSERT(raft->conf.outgoing_count > 0);
    struct raft_conf next = raft->conf;
    next.outgoing_count = 0;
    memset(next.outgoing, 0, sizeof next.outgoing);
    (void)raft_append_own(raft, conf_entry_create(&next), 0);
    raft_maybe_commit(raft); /* the new, smaller quorum may have all entries already */
}

/* Steps down once the configuration without this leader is committed. The leader first sends the
 * commit index, because members that do not know that the change is committed would go on asking
 * the removed node for votes (openraft #2091). */
static void leave_group(struct raft *raft)
{
    TL_ASSERT(raft->conf_index <= raft->commit);
    for (uint32_t i = 0; i < raft->peers_count; i++) raft_send_heartbeat(raft, &raft->peers[i]);
    raft_become_follower(raft, raft->term, RAFT_ID_NONE);
}

/* If the joint configuration removes this leader from the voters, tries once to transfer
 * leadership, so that a remaining voter completes the membership change. Returns whether a
 * leadership transfer is in progress. If no voter takes over within an election timeout, this
 * leader completes the change itself. */
static bool hand_over_first(struct raft *raft)
{
    if (raft->conf_handed_over_index != raft->conf_index &&
        !raft_conf_is_incoming(&raft->conf, raft->self)) {
        raft->conf_handed_over_index = raft->conf_index;
        /* If no voter can take over, this node keeps leading. */
        (void)!raft_transfer(raft, RAFT_ID_NONE);
    }
    return raft->transfer.target != RAFT_ID_NONE;
}

static void lead_change(struct raft *raft)
{
    bool is_own_term = raft_log_term(&raft->log, raft->commit) == raft->term;
    if (raft->conf_index > raft->commit || !is_own_term) {
        return;
    }
    if (raft->conf.outgoing_count > 0) {
        if (raft_log_capacity(&raft->log) > 0 && !hand_over_first(raft)) {
            leave_joint(raft);
        }
    } else if (!raft_conf_is_voter(&raft->conf, raft->self)) {
        leave_group(raft);
    }
}

/* Returns whether the removed peers may be dropped. A removed node is first sent the commit index
 * of its removal, because otherwise it would campaign after every election timeout, in vain. The
 * leader tries for an election timeout, because the node may have failed. */
static bool is_departure_known(const struct raft *raft)
{
    if (raft->role != RAFT_LEADER ||
        raft->now_ns - raft->conf_committed_ns >= raft->election_timeout_ns) {
        return true;
    }
    for (uint32_t i = 0; i < raft->peers_count; i++) {
        const struct raft_peer *peer = &raft->peers[i];
        if (peer->commit_sent < raft->conf_index && !raft_conf_is_member(&raft->conf, peer->id)) {
            return false;
        }
    }
    return true;
}

void raft_membership_step(struct raft *raft)
{
    if (raft->has_departing && raft->conf_index <= raft->commit && is_departure_known(raft)) {
        update_peers(raft);
    }
    if (raft->role == RAFT_LEADER) {
        lead_change(raft);
    }
}
