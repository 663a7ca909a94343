/* raft_read.c - linearizable reads by the ReadIndex protocol (Raft thesis 6.4), in batches.
 *
 * A read may be served once the node has applied the log up to the read's "read index". Each node
 * groups its reads into batches, numbered 1, 2, ... While one batch waits for its read index,
 * raft_read() adds new reads to the next batch.
 *
 * A leader obtains a read index by a leadership check (a "round"), once it has committed an entry
 * of its own term. It takes its commit index as the read index, and increments a sequence number
 * that appends and heartbeats carry and their replies echo. The check succeeds when a quorum has
 * echoed that number or a higher one in this term. A follower sends a request to its leader, which
 * replies with the result of its next check.
 *
 * The echoes reply to messages sent after all reads of the batch had arrived. So no newer leader
 * had been elected when the reads arrived, and every write acknowledged by then is at or below the
 * read index. This does not depend on clocks.
 *
 * A follower never reuses a request id, because a late reply to the old request would give newer
 * reads an outdated index (etcd #20418). To avoid reuse after a restart, ids count up from a random
 * number.
 *
 * Invariants (done, asked and wanted are batch numbers in struct raft_reads):
 * (1) done <= wanted; while a read index is awaited, done < asked <= wanted
 * (2) only a leader runs a leadership check; the check's sequence number is not above the current
 *     one, and its read index is committed
 * (3) replies are accepted only for requests that this node has sent
 * (4) the recorded start times of checks and requests are not in the future
 */

#include "raft_internal.h"

static void raft_reads_check(const struct raft *raft)
{
    const struct raft_reads *reads = &raft->reads;
    /* (1) Batches of reads are numbered in order, and only existing batches complete. */
    TL_ASSERT(reads->done <= reads->wanted);
    if (reads->is_asking) {
        /* (1) A pending read index request is for an existing batch of reads that is not
         * complete. */
        TL_ASSERT(reads->asked > reads->done);
        TL_ASSERT(reads->asked <= reads->wanted);
    }
    if (reads->is_round) {
        /* (2) Only a leader asks a quorum to confirm reads. The sequence number to be echoed is not
         * above the leader's current one, and the read index is committed. */
        TL_ASSERT(raft->role == RAFT_LEADER);
        TL_ASSERT(reads->round_sequence <= reads->sequence);
        TL_ASSERT(reads->round_index <= raft->commit);
    }
    /* (3) Replies are accepted only for read requests that this node has sent. */
    TL_ASSERT(reads->context_first <= reads->context + 1);
    /* (4) The last read request and the last leadership check did not begin in the future. */
    TL_ASSERT(reads->asked_ns <= raft->now_ns);
    TL_ASSERT(reads->round_ns <= raft->now_ns);
}

/* Chooses a random id for the first read request. A leader may still reply to a request from before
 * this node's restart, and that outdated reply must not match a new request. The id comes from a
 * separate random generator, so that it does not change the random election timeouts, which tests
 * reproduce from the seed. */
void raft_reads_init(struct raft *raft, uint64_t seed)
{
    struct prng prng;
    prng_init(&prng, ~seed);
    raft->reads.context = prng_next(&prng) >> 1;
    raft->reads.context_first = raft->reads.context + 1;
}

uint64_t raft_read(struct raft *raft)
{
    struct raft_reads *reads = &raft->reads;
    raft_reads_check(raft);
    uint64_t covered = reads->is_asking ? reads->asked : reads->done;
    if (reads->wanted == covered) {
        reads->wanted++;
    }
    return reads->wanted;
}

/* Abandons the read index requests in flight; the waiting reads are requested again, together with
 * newer reads. Replies to the old requests are ignored, because they would be too old for the newer
 * reads. */
void raft_reads_drop(struct raft *raft)
{
    raft->reads.is_asking = false;
    raft->reads.is_round = false;
    raft->reads.is_retry_due = false;
    raft->reads.context_first = raft->reads.context + 1;
}

/* ---- leader ---- */

/* Marks this node's batches of reads up to number `round` as ready to be served at `index`. */
static void finish_own(struct raft *raft, uint64_t round, raft_index index)
{
    struct raft_reads *reads = &raft->reads;
    TL_ASSERT(round <= reads->wanted);
    if (round <= reads->done) {
        return;
    }
    reads->done = round;
    reads->index = TL_MAX(reads->index, index);
    if (reads->is_asking && reads->asked <= round) {
        reads->is_asking = false;
    }
}

static void finish_round(struct raft *raft)
{
    struct raft_reads *reads = &raft->reads;
    TL_ASSERT(reads->is_round);
    reads->is_round = false;
    if (reads->is_asking) {
        finish_own(raft, reads->asked, reads->round_index);
    }
    for (uint32_t i = 0; i < raft->peers_count; i++) {
        struct raft_peer *peer = &raft->peers[i];
        if (peer->read_asking == 0) {
            continue;
        }
        struct raft_message reply = raft_message_make(raft, RAFT_READ_REPLY, peer->id);
        reply.index = reads->round_index;
        reply.context = peer->read_asking;
        reply.commit = TL_MIN(raft->commit, peer->match);
        peer->commit_sent = TL_MAX(peer->commit_sent, reply.commit);
        peer->read_asking = 0;
        raft_send(raft, &reply);
    }
}

static bool has_echoed(const void *context, raft_id id)
{
    const struct raft *raft = context;
    const struct raft_peer *peer = raft_peer_find_const(raft, id);
    if (peer != NULL) return peer->sequence_acked >= raft->reads.round_sequence;
    return id == raft->self;
}

static bool was_asked(const void *context, raft_id id)
{
    const struct raft *raft = context;
    const struct raft_peer *peer = raft_peer_find_const(raft, id);
    if (peer != NULL) return peer->sequence_sent >= raft->reads.round_sequence;
    return id == raft->self;
}

void raft_reads_confirm(struct raft *raft)
{
    if (!raft->reads.is_round) {
        return;
    }
    if (raft_has_quorum(raft, has_echoed)) finish_round(raft);
}

static void begin_round(struct raft *raft)
{
    TL_ASSERT(raft->role == RAFT_LEADER);
    struct raft_reads *reads = &raft->reads;
    bool is_wanted = reads->wanted > reads->done;
    bool is_any = is_wanted;
    for (uint32_t i = 0; i < raft->peers_count; i++) {
        is_any = is_any || raft->peers[i].read_gathering != 0;
    }
    /* Until it has committed an entry of its own term, a leader may not know the newest commit
     * index (etcd #7331). */
    if (!is_any || reads->is_round || raft_log_term(&raft->log, raft->commit) != raft->term) {
        return;
    }
    reads->is_asking = is_wanted;
    reads->asked = reads->wanted;
    for (uint32_t i = 0; i < raft->peers_count; i++) {
        raft->peers[i].read_asking = raft->peers[i].read_gathering;
        raft->peers[i].read_gathering = 0;
    }
    reads->is_round = true;
    reads->is_widened = false;
    reads->round_sequence = ++reads->sequence;
    reads->round_ns = raft->now_ns;
    reads->round_index = raft->commit;
    raft->read_rounds_count++;
    raft_reads_confirm(raft); /* a single voter is its own quorum */
}

/* ---- follower ---- */

static void ask_leader(struct raft *raft)
{
    TL_ASSERT(raft->leader != raft->self);
    struct raft_reads *reads = &raft->reads;
    bool is_waiting = reads->is_asking && !reads->is_retry_due;
    if (raft->leader == RAFT_ID_NONE || is_waiting || reads->wanted == reads->done) {
        return;
    }
    reads->is_asking = true;
    reads->is_retry_due = false;
    reads->asked = reads->wanted;
    reads->asked_ns = raft->now_ns;
    struct raft_message message = raft_message_make(raft, RAFT_READ, raft->leader);
    message.context = ++reads->context;
    reads->tries[message.context % RAFT_READ_TRIES_MAX] = reads->asked;
    raft_send(raft, &message);
}

void raft_step_read(struct raft *raft, const struct raft_message *message)
{
    struct raft_peer *peer = raft_peer_find(raft, message->from);
    TL_ASSERT(peer != NULL);
    if (raft->role != RAFT_LEADER) {
        /* Not the leader; the peer will repeat its read request to the new one. */
        raft->messages_dropped_count++;
        return;
    }
    peer->heard_ns = raft->now_ns;
    peer->has_sent_message = true;
    /* A peer's newest read request covers its older ones. */
    peer->read_gathering = message->context;
}

void raft_step_read_reply(struct raft *raft, const struct raft_message *message)
{
    struct raft_reads *reads = &raft->reads;
    raft_reads_check(raft);
    TL_ASSERT(message->term == raft->term);
    raft_hear_leader(raft, message->from);
    raft_index commit = TL_MIN(message->commit, raft_common_index(raft));
    if (commit > raft->commit) {
        raft_commit_to(raft, commit);
    }
    /* Accept the reply to any recent read request, for the reads that were waiting when it was
     * sent. Each retry has a new id, so if only the newest id were accepted, reads would never
     * complete while replies take longer than the retry interval. */
    bool is_remembered = message->context >= reads->context_first &&
                         message->context <= reads->context &&
                         reads->context - message->context < RAFT_READ_TRIES_MAX;
    if (is_remembered) {
        finish_own(raft, reads->tries[message->context % RAFT_READ_TRIES_MAX], message->index);
    }
    raft_reads_check(raft);
}

/* ---- leader and follower ---- */

void raft_reads_begin(struct raft *raft)
{
    raft_reads_check(raft);
    if (raft->role == RAFT_LEADER) {
        begin_round(raft);
    } else {
        ask_leader(raft);
    }
    raft_reads_check(raft);
}

/* Returns the most recently active voter not yet asked to confirm this node's leadership for the
 * pending reads, or NULL. */
static struct raft_peer *next_to_ask(struct raft *raft)
{
    TL_ASSERT(raft->reads.is_round);
    struct raft_peer *best = NULL;
    for (uint32_t i = 0; i < raft->peers_count; i++) {
        struct raft_peer *peer = &raft->peers[i];
        if (was_asked(raft, peer->id) || !raft_conf_is_voter(&raft->conf, peer->id)) {
            continue;
        }
        if (best == NULL || peer->heard_ns > best->heard_ns) {
            best = peer;
        }
    }
    return best;
}

/* Sends heartbeats until a quorum has been asked to confirm this node's leadership for the pending
 * reads. Peers that were just sent an append count as asked. */
void raft_reads_ask(struct raft *raft)
{
    if (!raft->reads.is_round) {
        return;
    }
    while (!raft_has_quorum(raft, was_asked)) {
        struct raft_peer *peer = next_to_ask(raft);
        if (peer == NULL) {
            return;
        }
        raft_send_heartbeat(raft, peer);
    }
}

void raft_reads_advance(struct raft *raft)
{
    struct raft_reads *reads = &raft->reads;
    raft_reads_check(raft);
    if (raft->role != RAFT_LEADER) {
        if (reads->is_asking && raft->now_ns - reads->asked_ns >= RAFT_READ_RETRY_NS) {
            reads->is_retry_due = true; /* the next raft_output() repeats the read request */
        }
        return;
    }
    /* After a configuration change, the peers that have already confirmed the pending reads may
     * form a quorum. A leader that has become the only voter would receive no further reply. */
    raft_reads_confirm(raft);
    if (!reads->is_round || reads->is_widened ||
        raft->now_ns - reads->round_ns < RAFT_READ_WIDEN_NS) {
        return;
    }
    reads->is_widened = true; /* ask all peers once; later retries use the regular heartbeats */
    for (uint32_t i = 0; i < raft->peers_count; i++) {
        struct raft_peer *peer = &raft->peers[i];
        if (peer->sequence_acked < reads->round_sequence && !raft_peer_is_slow(raft, peer)) {
            raft_send_heartbeat(raft, peer);
        }
    }
}

uint64_t raft_reads_deadline_ns(const struct raft *raft)
{
    const struct raft_reads *reads = &raft->reads;
    if (raft->role == RAFT_LEADER) {
        return reads->is_round && !reads->is_widened ? reads->round_ns + RAFT_READ_WIDEN_NS
                                                     : UINT64_MAX;
    }
    return reads->is_asking ? reads->asked_ns + RAFT_READ_RETRY_NS : UINT64_MAX;
}
