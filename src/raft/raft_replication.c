/* raft_replication.c - the leader's side: appends, acknowledgements, commitment, heartbeats.
 *
 * The leader keeps each peer in one of three states:
 *
 *     PROBE           The leader looks for the index where the logs match, with one append (a
 *                     "probe") at a time. When one is fully acknowledged: REPLICATE.
 *     REPLICATE       Several appends may be unacknowledged at once. After a rejection or a lost
 *                     connection: PROBE.
 *     NEEDS_SNAPSHOT  Compaction has deleted the next entry to send. When a snapshot has been sent,
 *                     or the peer acknowledges the newest deleted entry or a later one: PROBE.
 *
 * A peer in NEEDS_SNAPSHOT may in fact have the deleted entries, if only its acknowledgements were
 * lost. So at every heartbeat the leader asks, with an empty append, whether the peer has the
 * newest deleted entry. It sends a snapshot only after a rejection.
 *
 * The leader sends new entries in parallel with writing them to its own disk (Raft thesis 10.2.1):
 * each raft_output() calls raft_replicate(), which sends each peer as much as flow control allows.
 *
 * Invariants for each peer of a leader, besides P1 (raft.c):
 *   P2  unacknowledged appends are tracked only in REPLICATE; they are in log order, and the newest
 *       ends just before the peer's next index
 *   P3  sending to a peer is paused only in PROBE
 *   P4  the commit index and the sequence number (raft_read.c) last sent to the peer, and the time
 *       of its last message, are not ahead of the leader's current values
 */

#include "raft_internal.h"

#include "trilith/base/alloc.h"

/* A probe (a single append that tests where a follower's log matches) of at most this size is
 * resent after half a heartbeat interval; a larger one only after an election timeout. */
#define PROBE_SMALL_BYTES (64u * 1024u)

static void raft_peer_check(const struct raft *raft, const struct raft_peer *peer)
{
    if (raft->role != RAFT_LEADER) {
        return; /* only a leader keeps its peers' replication state up to date */
    }
    /* P1: a peer's next index is above its match index, and at most one past the log's end. */
    TL_ASSERT(peer->match < peer->next);
    TL_ASSERT(peer->next <= raft->log.last + 1);
    TL_ASSERT(peer->inflight_count <= RAFT_INFLIGHT_MESSAGES_MAX);
    if (peer->inflight_count > 0) {
        uint32_t newest = peer->inflight_first + peer->inflight_count - 1;
        TL_ASSERT(peer->state == RAFT_REPLICATE); /* P2: only this state pipelines appends */
        TL_ASSERT(peer->inflight[newest % RAFT_INFLIGHT_MESSAGES_MAX].last == peer->next - 1);
    } else {
        TL_ASSERT(peer->inflight_bytes == 0);
    }

    /* P3: sending pauses only while the leader probes for the index where the logs match. */
    TL_ASSERT(!peer->is_paused || peer->state == RAFT_PROBE);
    /* P4: the commit index, sequence number and time recorded for a peer are never ahead of the
     * leader's own. */
    TL_ASSERT(peer->commit_sent <= raft->commit);
    TL_ASSERT(peer->sequence_sent <= raft->reads.sequence);
    TL_ASSERT(peer->heard_ns <= raft->now_ns);
}

/* ---- the window of unacknowledged appends ---- */

static void inflight_clear(struct raft_peer *peer)
{
    peer->inflight_first = 0;
    peer->inflight_count = 0;
    peer->inflight_bytes = 0;
}

static bool inflight_is_full(const struct raft *raft, const struct raft_peer *peer)
{
    return peer->inflight_count >= raft->inflight_messages_max ||
           peer->inflight_bytes >= raft->inflight_bytes_max;
}

static void inflight_add(const struct raft *raft, struct raft_peer *peer, raft_index last,
                         uint64_t bytes)
{
    TL_ASSERT(!inflight_is_full(raft, peer));
    uint32_t at = (peer->inflight_first + peer->inflight_count) % RAFT_INFLIGHT_MESSAGES_MAX;
    peer->inflight[at] = (struct raft_inflight){.last = last, .bytes = bytes};
    peer->inflight_count++;
    peer->inflight_bytes += bytes;
}

static void inflight_remove_first(struct raft_peer *peer)
{
    TL_ASSERT(peer->inflight_count > 0);
    TL_ASSERT(peer->inflight_bytes >= peer->inflight[peer->inflight_first].bytes);
    peer->inflight_bytes -= peer->inflight[peer->inflight_first].bytes;
    peer->inflight_first = (peer->inflight_first + 1) % RAFT_INFLIGHT_MESSAGES_MAX;
    peer->inflight_count--;
}

static void inflight_free_to(struct raft_peer *peer, raft_index index)
{
    while (peer->inflight_count > 0 && peer->inflight[peer->inflight_first].last <= index) {
        inflight_remove_first(peer);
    }
}

/* ---- slow learners ---- */

void raft_set_slow(struct raft *raft, raft_id member, bool is_slow)
{
    if (member == raft->self) raft->is_slow = is_slow;
    struct raft_peer *peer = raft_peer_find(raft, member);
    if (peer != NULL) peer->is_slow = is_slow;
}

uint64_t raft_heartbeat_pause_ns(const struct raft *raft)
{
    bool is_slow = raft->is_slow && !raft_conf_is_voter(&raft->conf, raft->self);
    return is_slow ? RAFT_SLOW_HEARTBEAT_NS : 0;
}

bool raft_peer_is_slow(const struct raft *raft, const struct raft_peer *peer)
{
    return peer->is_slow && !raft_conf_is_voter(&raft->conf, peer->id);
}

uint64_t raft_peer_timeout_ns(const struct raft *raft, const struct raft_peer *peer)
{
    return raft->election_timeout_ns + (raft_peer_is_slow(raft, peer) ? RAFT_SLOW_HEARTBEAT_NS : 0);
}

/* Returns whether the peer can do without this regular heartbeat. A slow learner gets all
 * heartbeats while it lags, while it has not replied, and shortly after a commit. A lost message
 * therefore delays it no longer than a voter. */
static bool may_skip_heartbeat(const struct raft *raft, const struct raft_peer *peer)
{
    return raft_peer_is_slow(raft, peer) && peer->state == RAFT_REPLICATE &&
           peer->match == raft->log.last && peer->commit_sent == raft->log.last &&
           peer->heard_ns >= peer->heartbeat_sent_ns &&
           raft->now_ns - raft->committed_ns >= raft->election_timeout_ns &&
           raft->heartbeat_ns <= peer->heartbeat_sent_ns + RAFT_SLOW_HEARTBEAT_NS;
}

/* ---- progress ---- */

void raft_peer_to_probe(struct raft_peer *peer, raft_index next)
{
    TL_ASSERT(next > peer->match);
    peer->state = RAFT_PROBE;
    peer->next = next;
    peer->is_paused = false;
    peer->probe_ns = 0;
    peer->is_append_due = false;
    inflight_clear(peer);
}

/* Stops sending appends to the peer until it acknowledges index `last`, or the probing append is
 * presumed lost. */
static void pause_probe(const struct raft *raft, struct raft_peer *peer, raft_index last,
                        uint64_t bytes)
{
    TL_ASSERT(peer->state == RAFT_PROBE);
    peer->is_paused = true;
    peer->probe_ns = raft->now_ns;
    peer->probe_last = last;
    peer->probe_bytes = bytes;
}

/* Returns whether an unacknowledged probe (the single append that tests where the logs match)
 * should be presumed lost, now that the peer has replied to a heartbeat. The reply alone does not
 * prove a loss, because on a slow link heartbeats overtake queued appends. So the leader waits for
 * some time after its send queue has drained, and longer for a large probe, whose needless
 * repetition would delay later messages. */
static bool may_probe_be_lost(const struct raft *raft, const struct raft_peer *peer)
{
    if (peer->backlog_bytes > 0) return false;
    uint64_t left_ns = TL_MAX(peer->probe_ns, peer->backlog_ns);
    TL_ASSERT(left_ns <= raft->now_ns);
    uint64_t wait_ns = peer->probe_bytes > PROBE_SMALL_BYTES ? raft->election_timeout_ns
                                                             : raft->heartbeat_interval_ns / 2;
    return raft->now_ns - left_ns >= wait_ns;
}

void raft_set_peer_backlog(struct raft *raft, raft_id peer_id, uint64_t bytes)
{
    struct raft_peer *peer = raft_peer_find(raft, peer_id);
    if (peer == NULL) return;
    if (bytes > 0 || peer->backlog_bytes > 0) peer->backlog_ns = raft->now_ns;
    peer->backlog_bytes = bytes;
}

static bool has_backlog(const struct raft_peer *peer)
{
    return peer->backlog_bytes + peer->output_bytes >= RAFT_BACKLOG_BYTES_MAX;
}

static void peer_to_replicate(struct raft_peer *peer)
{
    TL_ASSERT(peer->state == RAFT_PROBE);
    peer->state = RAFT_REPLICATE;
    peer->next = peer->match + 1;
    peer->is_paused = false;
    peer->is_append_due = false;
    inflight_clear(peer);
}

void raft_peer_begin(const struct raft *raft, struct raft_peer *peer)
{
    peer->match = 0;
    peer->match_at_heartbeat = 0;
    peer->is_chain_broken = false;
    peer->heard_ns = raft->now_ns; /* a new leader has one election timeout to reach a quorum */
    peer->has_sent_message = false;
    peer->round_index = raft->log.last;
    peer->round_ns = raft->now_ns;
    peer->round_took_ns = UINT64_MAX;
    peer->commit_sent = 0;
    peer->sequence_sent = 0;
    peer->sequence_acked = 0;
    peer->read_gathering = 0;
    memset(peer->read_requests, 0, sizeof peer->read_requests);
    raft_peer_to_probe(peer, raft->log.last + 1);
    raft_peer_check(raft, peer);
}

/* Returns whether the peer follows the log closely enough to become a voter. It must be responding,
 * and either have all committed entries or catch up in rounds shorter than an election timeout. A
 * round ends when the peer has all entries that the leader had at the round's start. A slower peer
 * would, as a voter, delay commitment by a round's duration (Raft thesis 4.2.1). */
bool raft_peer_is_caught_up(const struct raft *raft, const struct raft_peer *peer)
{
    uint64_t timeout_ns = raft->election_timeout_ns;
    bool is_round_short =
        peer->round_took_ns < timeout_ns && raft->now_ns - peer->round_ns < timeout_ns;
    return raft->role == RAFT_LEADER && peer->state == RAFT_REPLICATE &&
           raft->now_ns - peer->heard_ns < raft_peer_timeout_ns(raft, peer) &&
           (peer->match >= raft->commit || is_round_short);
}

/* Schedules the next heartbeat at the next time t with t % heartbeat_interval_ns ==
 * heartbeat_phase_ns. That is at most one interval from now, so this alignment never lengthens the
 * gap between heartbeats. */
static void schedule_heartbeat(struct raft *raft)
{
    uint64_t interval_ns = raft->heartbeat_interval_ns;
    uint64_t since_ns = (raft->now_ns + interval_ns - raft->heartbeat_phase_ns) % interval_ns;
    raft->heartbeat_ns = raft->now_ns + interval_ns - since_ns;
    TL_ASSERT(raft->heartbeat_ns > raft->now_ns);
}

void raft_start_leading(struct raft *raft)
{
    TL_ASSERT(raft->leader == raft->self);
    raft->leader_commit = raft->commit;
    for (uint32_t i = 0; i < raft->peers_count; i++) raft_peer_begin(raft, &raft->peers[i]);
    schedule_heartbeat(raft);
    raft->commit_notify_ns = 0;

    /* Append a no-op entry. Until an entry of its own term is committed, a leader can neither
     * commit entries of older terms nor serve reads (Raft thesis 3.6.2, 6.4). */
    (void)raft_append_own(raft, entry_create(ENTRY_NOOP, 0), 0);
}

static raft_index match_of(const void *context, raft_id id)
{
    const struct raft *raft = context;
    const struct raft_peer *peer = raft_peer_find_const(raft, id);
    if (peer != NULL) return peer->match;
    TL_ASSERT(id == raft->self);
    return raft->ops.durable;
}

void raft_set_busy(struct raft *raft, bool is_busy)
{
    raft->is_busy = is_busy;
}

static uint64_t commit_notify_delay_ns(const struct raft *raft)
{
    return raft->is_busy ? RAFT_COMMIT_NOTIFY_BUSY_NS : RAFT_COMMIT_NOTIFY_NS;
}

/* Returns whether the peer has entries of which it has not been told that they are committed. */
static bool lacks_commit(const struct raft *raft, const struct raft_peer *peer)
{
    return peer->commit_sent < TL_MIN(raft->commit, peer->match);
}

/* Schedules a heartbeat that tells peers the new commit index. It is normally delayed, and skipped
 * if an append has carried the index by then. It is due at once if no append is likely to follow:
 * all entries are committed, and the commit index has been advancing only rarely. */
static void schedule_commit_notify(struct raft *raft)
{
    TL_ASSERT(raft->role == RAFT_LEADER);
    if (raft->is_commit_isolated && raft->commit == raft->log.last) {
        raft->commit_notify_ns = raft->now_ns + 1; /* at the next raft_advance() */
    } else if (raft->commit_notify_ns == 0) {
        raft->commit_notify_ns = raft->now_ns + commit_notify_delay_ns(raft);
    }
}

void raft_maybe_commit(struct raft *raft)
{
    TL_ASSERT(raft->role == RAFT_LEADER);
    raft_index index = raft_quorum_index(raft, match_of);
    TL_ASSERT(index <= raft->log.last);
    if (index <= raft->commit) {
        return;
    }
    /* Only an entry of the current term is committed by counting replicas. An older one may be on a
     * majority and still be overwritten (Raft thesis, figure 3.7). */
    if (raft_log_term(&raft->log, index) == raft->term) {
        raft_commit_to(raft, index);
        raft->leader_commit = raft->commit;
        raft->is_commit_isolated =
            raft->now_ns - raft->committed_ns >= commit_notify_delay_ns(raft);
        raft->committed_ns = raft->now_ns;
        schedule_commit_notify(raft);
    }
}

/* ---- replies ---- */

static void hear_peer(struct raft *raft, struct raft_peer *peer, uint64_t sequence)
{
    TL_ASSERT(raft->role == RAFT_LEADER);
    peer->heard_ns = raft->now_ns;
    peer->has_sent_message = true;
    if (sequence > peer->sequence_acked && sequence <= raft->reads.sequence) {
        peer->sequence_acked = sequence;
        raft_reads_confirm(raft);
    }
}

/* Returns the next index to send to a follower that has rejected an append: one after the largest
 * index that can match the index and term that the follower suggests. */
static raft_index next_by_hint(const struct raft *raft, const struct raft_message *reply)
{
    raft_index index = TL_MIN(reply->hint_index, raft->log.last);
    if (reply->hint_term != 0) {
        while (index > 0 && raft_log_has(&raft->log, index) &&
               raft_log_term(&raft->log, index) > reply->hint_term) {
            index--;
        }
    }
    return index + 1;
}

static void step_mismatch(struct raft *raft, struct raft_peer *peer,
                          const struct raft_message *reply)
{
    if (peer->state == RAFT_NEEDS_SNAPSHOT) {
        /* Compaction may have deleted more entries since the rejected append was sent. */
        raft_index next = TL_MIN(next_by_hint(raft, reply), reply->index);
        peer->is_snapshot_due = next <= raft->log.base.index;
        return;
    }

    /* Ignore the rejection of an append that newer acknowledgements have overtaken. */
    bool is_late = peer->state == RAFT_REPLICATE ? reply->index <= peer->match
                                                 : reply->index + 1 != peer->next;
    if (is_late) {
        return;
    }
    raft_index next = TL_MIN(next_by_hint(raft, reply), reply->index);
    raft_peer_to_probe(peer, TL_MAX(next, peer->match + 1));
}

static bool is_chain_broken_at(const void *context, raft_id id)
{
    const struct raft *raft = context;
    const struct raft_peer *peer = raft_peer_find_const(raft, id);
    if (peer != NULL) return peer->is_chain_broken;
    return false;
}

/* Handles a peer's report that its log hash differs from this leader's, although its own entry is
 * intact. A single peer may still be wrong, but when a quorum reports the mismatch, this leader's
 * log is the one that differs. */
static void step_chain_mismatch(struct raft *raft, struct raft_peer *peer,
                                const struct raft_message *reply)
{
    raft->chain_mismatches_count++;
    peer->is_chain_broken = true;
    raft_peer_to_probe(peer, TL_MAX(peer->match + 1, TL_MIN(reply->index + 1, raft->log.last + 1)));
    /* Send no appends to the peer until the next heartbeat. */
    pause_probe(raft, peer, RAFT_NUMBER_MAX, 0);

    if (raft_has_quorum(raft, is_chain_broken_at)) {
        raft->is_chain_broken = true;
        raft_become_follower(raft, raft->term, RAFT_ID_NONE);
        return;
    }

    /* Ask the caller to check on disk this leader's entry that the peer could not accept. Its hash
     * is computed from the previous entry's hash, so the check covers that hash, too. */
    raft_index index = reply->hint_index + 1;
    if (raft->verify.index == 0 && index > raft->log.base.index && index <= raft->ops.durable) {
        raft->verify.index = index;
        raft->verify.is_requested = false;
        raft->verify.term = raft->term;
        raft->verify.reply = (struct raft_message){.to = RAFT_ID_NONE};
    }
}

static void step_ack(struct raft *raft, struct raft_peer *peer, raft_index match)
{
    TL_ASSERT(match <= raft->log.last); /* P1: a peer acknowledges only existing entries */
    inflight_free_to(peer, match);
    if (match > peer->match) {
        peer->match = match;
        peer->next = TL_MAX(peer->next, match + 1);
        peer->is_chain_broken = false;
        if (match >= peer->round_index) {
            peer->round_took_ns = raft->now_ns - peer->round_ns;
            peer->round_index = raft->log.last;
            peer->round_ns = raft->now_ns;
        }
        raft_maybe_commit(raft);
    }

    if (peer->state == RAFT_PROBE && peer->is_paused && match >= peer->probe_last) {
        /* The peer has accepted the whole probing append, so its log matches and has free
         * capacity. */
        peer_to_replicate(peer);
    } else if (peer->state == RAFT_NEEDS_SNAPSHOT && match >= raft->log.base.index) {
        raft_peer_to_probe(peer, peer->match + 1);
    }

    if (lacks_commit(raft, peer)) {
        schedule_commit_notify(raft);
    }
}

void raft_step_append_reply(struct raft *raft, const struct raft_message *reply)
{
    struct raft_peer *peer = raft_peer_find(raft, reply->from);
    TL_ASSERT(peer != NULL);
    bool is_possible = reply->index <= raft->log.last && reply->hint_index <= RAFT_NUMBER_MAX;
    if (raft->role != RAFT_LEADER || !is_possible) {
        raft->messages_dropped_count++;
        return;
    }

    hear_peer(raft, peer, reply->sequence);
    switch (reply->reject) {
    case RAFT_REJECT_NONE:
        step_ack(raft, peer, reply->index);
        break;
    case RAFT_REJECT_MISMATCH:
        step_mismatch(raft, peer, reply);
        break;
    case RAFT_REJECT_CHAIN_MISMATCH:
        step_chain_mismatch(raft, peer, reply);
        break;
    }
    raft_peer_check(raft, peer);
}

/* Handles a heartbeat reply, and resumes sending to a peer whose appends seem lost. Otherwise a
 * leader would wait for ever for their acknowledgements (etcd #14633). */
void raft_step_heartbeat_reply(struct raft *raft, const struct raft_message *reply)
{
    struct raft_peer *peer = raft_peer_find(raft, reply->from);
    TL_ASSERT(peer != NULL);
    if (raft->role != RAFT_LEADER) {
        raft->messages_dropped_count++;
        return;
    }

    hear_peer(raft, peer, reply->sequence);
    if (may_probe_be_lost(raft, peer)) peer->is_paused = false;

    /* Lost appends would keep the window full, so free a slot. If the peer has made no progress
     * since its last heartbeat reply, send even an empty append: its reply either acknowledges the
     * entries or starts a probe. */
    if (peer->state == RAFT_REPLICATE && peer->match < raft->log.last) {
        while (inflight_is_full(raft, peer)) inflight_remove_first(peer);
        if (peer->match == peer->match_at_heartbeat) {
            peer->is_append_due = true;
        }
    } else if (peer->state == RAFT_NEEDS_SNAPSHOT) {
        peer->is_append_due = true;
    }

    peer->match_at_heartbeat = peer->match;
    raft_peer_check(raft, peer);
}

/* ---- sending ---- */

void raft_send_heartbeat(struct raft *raft, struct raft_peer *peer)
{
    TL_ASSERT(raft->role == RAFT_LEADER);
    struct raft_message message = raft_message_make(raft, RAFT_HEARTBEAT, peer->id);
    message.index = raft->commit; /* the full commit index shows a follower how far it lags */
    message.commit = TL_MIN(raft->commit, peer->match);
    message.sequence = raft->reads.sequence;
    peer->sequence_sent = raft->reads.sequence;
    peer->commit_sent = TL_MAX(peer->commit_sent, message.commit);
    peer->heartbeat_sent_ns = raft->now_ns;
    raft_send(raft, &message);
}

/* Sends an append of `entries_count` entries after `previous`, and acquires references to them. */
static void send_append(struct raft *raft, struct raft_peer *peer, raft_index previous,
                        raft_term previous_term, struct buf *const *entries, uint32_t entries_count)
{
    TL_ASSERT(raft->role == RAFT_LEADER);
    TL_ASSERT(previous + entries_count <= raft->log.last);
    TL_ASSERT(entries_count <= raft->append_entries_max);

    struct raft_message message = raft_message_make(raft, RAFT_APPEND, peer->id);
    message.index = previous;
    message.log_term = previous_term;
    message.commit = raft->commit;
    message.sequence = raft->reads.sequence;
    message.entries_count = entries_count;

    uint64_t bytes = 0;
    if (entries_count > 0) {
        message.entries = xmalloc(entries_count * sizeof(struct buf *));
        for (uint32_t i = 0; i < entries_count; i++) {
            message.entries[i] = buf_acquire(entries[i]);
            bytes += entries[i]->count;
        }
    }

    raft_index last = previous + entries_count;
    peer->sequence_sent = raft->reads.sequence;
    peer->commit_sent = TL_MAX(peer->commit_sent, TL_MIN(raft->commit, last));
    peer->is_append_due = false;
    peer->output_bytes += bytes;
    if (peer->state == RAFT_PROBE) {
        pause_probe(raft, peer, last, bytes);
    } else if (entries_count > 0) {
        inflight_add(raft, peer, last, bytes);
        peer->next = last + 1;
    }

    raft_peer_check(raft, peer);
    raft_send(raft, &message);
}

/* Returns how many of `entries` fit into one message; at least one, whatever its size. */
static uint32_t fitting_count(const struct raft *raft, struct buf *const *entries,
                              uint32_t entries_count)
{
    uint64_t bytes = 0;
    uint32_t count = 0;
    while (count < TL_MIN(entries_count, raft->append_entries_max)) {
        bytes += entries[count]->count;
        if (count > 0 && bytes > raft->message_bytes_max) {
            break;
        }
        count++;
    }
    TL_ASSERT(count > 0 || entries_count == 0);
    return count;
}

static void send_from_memory(struct raft *raft, struct raft_peer *peer)
{
    struct buf *entries[RAFT_MESSAGE_ENTRIES_MAX];
    uint32_t count = 0;
    for (raft_index i = peer->next; i <= raft->log.last && count < TL_COUNT_OF(entries); i++) {
        entries[count++] = raft_log_entry(&raft->log, i);
    }
    raft_index previous = peer->next - 1;
    send_append(raft, peer, previous, raft_log_term(&raft->log, previous), entries,
                fitting_count(raft, entries, count));
}

/* Handles a peer whose next entry is not in memory. Requests a read from the log on disk, one at a
 * time, or moves the peer to NEEDS_SNAPSHOT if compaction has deleted the entry. */
static void read_log_or_need_snapshot(struct raft *raft, struct raft_peer *peer)
{
    if (peer->next <= raft->log.base.index) {
        peer->state = RAFT_NEEDS_SNAPSHOT;
        peer->is_snapshot_due = false;
        peer->is_snapshot_asked = false;
        /* An empty append asks whether the peer has the newest compacted entry. */
        peer->is_append_due = true;
        inflight_clear(peer);
        return;
    }

    if (peer->log_read_first != 0) {
        return;
    }
    raft_index in_memory = raft->log.first;
    TL_ASSERT(peer->next <= in_memory);
    peer->log_read_first = peer->next;
    struct raft_output *output = &raft->output;
    TL_ASSERT(output->log_reads_count < RAFT_PEERS_MAX);
    output->log_reads[output->log_reads_count++] = (struct raft_log_read){
        .peer = peer->id,
        .first = peer->next,
        .last_max = TL_MAX(peer->next, in_memory - 1),
        .bytes_max = raft->message_bytes_max,
    };
}

static bool may_send(const struct raft *raft, const struct raft_peer *peer)
{
    switch (peer->state) {
    case RAFT_PROBE:
        return !peer->is_paused;
    case RAFT_REPLICATE:
        return !inflight_is_full(raft, peer) &&
               (peer->is_append_due || peer->next <= raft->log.last);
    case RAFT_NEEDS_SNAPSHOT:
        break;
    }
    return peer->is_append_due;
}

static bool has_message_capacity(const struct raft *raft)
{
    return raft->messages_count + RAFT_STEP_MESSAGES_MAX < RAFT_OUTPUT_MESSAGES_MAX;
}

void raft_replicate(struct raft *raft)
{
    raft->is_output_short = false;
    if (raft->role != RAFT_LEADER) {
        return;
    }

    bool is_commit_known = true;
    for (uint32_t i = 0; i < raft->peers_count; i++) {
        struct raft_peer *peer = &raft->peers[i];
        peer->output_bytes = 0;
        while (may_send(raft, peer)) {
            if (has_backlog(peer)) {
                /* Too many bytes are queued for this peer. If the limit is reached only by counting
                 * the appends of this call, the network may accept them at once. In that case ask
                 * the caller to report the real queue size and to call raft_output() again. */
                bool is_reported = peer->backlog_bytes >= RAFT_BACKLOG_BYTES_MAX;
                raft->is_output_short = raft->is_output_short || !is_reported;
                break;
            }

            if (!has_message_capacity(raft)) {
                raft->is_output_short = true;
                return;
            }

            if (peer->state == RAFT_NEEDS_SNAPSHOT) {
                const struct raft_base *base = &raft->log.base;
                send_append(raft, peer, base->index, base->term, NULL, 0);
                break;
            }

            bool is_in_memory =
                raft_log_has(&raft->log, peer->next - 1) &&
                (peer->next > raft->log.last || raft_log_entry(&raft->log, peer->next) != NULL);
            if (!is_in_memory) {
                read_log_or_need_snapshot(raft, peer);
                if (peer->state == RAFT_NEEDS_SNAPSHOT) {
                    continue;
                }
                break;
            }
            send_from_memory(raft, peer);
        }
        is_commit_known = is_commit_known && !lacks_commit(raft, peer);
    }

    if (is_commit_known) raft->commit_notify_ns = 0;
}

void raft_log_read_done(struct raft *raft, raft_id peer_id, struct buf *const *entries,
                        uint32_t entries_count)
{
    struct raft_peer *peer = raft_peer_find(raft, peer_id);
    if (peer == NULL || peer->log_read_first == 0) {
        return; /* the peer was removed during the disk read, and perhaps added again */
    }

    raft_index first = peer->log_read_first;
    peer->log_read_first = 0;
    bool is_wanted = raft->role == RAFT_LEADER && peer->state != RAFT_NEEDS_SNAPSHOT &&
                     peer->next == first && may_send(raft, peer);
    if (!is_wanted || !has_message_capacity(raft)) {
        return;
    }

    if (entries_count == 0) {
        raft_peer_to_probe(peer, first);
        /* The disk read found nothing, because compaction has deleted the entries. Retry at the
         * next heartbeat, by which time the caller will have called raft_compacted(). */
        pause_probe(raft, peer, RAFT_NUMBER_MAX, 0);
        return;
    }

    bool has_previous = entry_index(entries[0]) == first - 1;
    TL_ASSERT(entries_count > has_previous);
    if (!has_previous && entry_index(entries[0]) != first) {
        return; /* the disk read began before the peer was removed and added again */
    }
    if (!has_previous && !raft_log_has(&raft->log, first - 1)) {
        /* The previous entry's term is unknown, because the log was compacted during the read. */
        return;
    }

    raft_term previous_term =
        has_previous ? entry_term(entries[0]) : raft_log_term(&raft->log, first - 1);
    entries += has_previous;
    entries_count -= has_previous;
    send_append(raft, peer, first - 1, previous_term, entries,
                fitting_count(raft, entries, entries_count));
}

/* ---- time ---- */

/* Returns the next time at which some peer will have been silent for an election timeout, so that
 * the quorum must be checked again. */
uint64_t raft_quorum_deadline_ns(const struct raft *raft)
{
    uint64_t deadline_ns = UINT64_MAX;
    for (uint32_t i = 0; i < raft->peers_count; i++) {
        uint64_t silent_ns = raft->peers[i].heard_ns + raft_peer_timeout_ns(raft, &raft->peers[i]);
        if (silent_ns > raft->now_ns) {
            deadline_ns = TL_MIN(deadline_ns, silent_ns);
        }
    }
    return deadline_ns;
}

static void notify_commit(struct raft *raft)
{
    raft->commit_notify_ns = 0;
    for (uint32_t i = 0; i < raft->peers_count; i++) {
        struct raft_peer *peer = &raft->peers[i];
        if (lacks_commit(raft, peer)) {
            raft_send_heartbeat(raft, peer);
        }
    }
}

void raft_advance_leader(struct raft *raft)
{
    TL_ASSERT(raft->role == RAFT_LEADER);
    if (raft_has_active_quorum(raft)) {
        raft_record_contact(raft);
    } else if (raft->now_ns >= raft->leader_heard_ns + raft_grace_ns(raft)) {
        /* A leader without a quorum sends no further heartbeats, because they would keep the nodes
         * that receive them from electing another leader (openraft #2080). */
        raft_become_follower(raft, raft->term, RAFT_ID_NONE);
        return;
    }

    if (raft->now_ns >= raft->heartbeat_ns) {
        schedule_heartbeat(raft);
        raft->commit_notify_ns = 0; /* heartbeats carry the commit index, too */
        for (uint32_t i = 0; i < raft->peers_count; i++) {
            if (may_skip_heartbeat(raft, &raft->peers[i])) continue;
            raft_send_heartbeat(raft, &raft->peers[i]);
        }
    } else if (raft->commit_notify_ns != 0 && raft->now_ns >= raft->commit_notify_ns) {
        notify_commit(raft);
    }
}
