/* raft_read.c - linearizable reads by the ReadIndex protocol (Raft thesis 6.4), in batches.
 *
 * A read may be served once the node has applied the log up to the read's "read index". Each node
 * groups its reads into batches, numbered 1, 2, ..., and obtains their read index in a "round". A
 * round covers only the reads that arrived before it began.
 *
 * A leader's round is a check of its leadership, and requires a committed entry of its own term.
 * The leader takes its commit index as the read index, and increments a sequence number that
 * appends and heartbeats carry and their replies echo. The check succeeds when a quorum has echoed
 * that number or a higher one in this term. Each member of that quorum was still in this term after
 * the reads had arrived. So no newer leader had been elected by then, and every write acknowledged
 * by then is at or below the read index. This does not depend on clocks.
 *
 * A follower's round is a request to its leader. The request was sent in the leader's term after
 * the follower's reads had arrived, so it replaces the follower's echo for those reads, and for no
 * others. If the two nodes are a quorum, the leader replies at once. Otherwise the request waits
 * for the missing echoes of the next check.
 *
 * Rounds overlap if they take long, so that a read waits for little more than one round trip.
 * Short rounds follow one another, which makes the batches large.
 *
 * A follower never reuses a request id, because a late reply to the old request would give newer
 * reads an outdated index (etcd #20418). To avoid reuse after a restart, ids count up from a random
 * number.
 *
 * Invariants:
 * (1) done <= asked <= wanted, which are batch numbers
 * (2) at most RAFT_READ_ROUNDS_MAX rounds are pending
 * (3) every batch that was asked for is done, or covered by a pending round
 */

#include "raft_internal.h"

#define OVERLAP_SHARE 8u /* a read waits for its round for at most 1/8 of a long round trip */

static void raft_reads_check(const struct raft *raft)
{
    const struct raft_reads *reads = &raft->reads;
    TL_ASSERT(reads->done <= reads->asked && reads->asked <= reads->wanted); /* (1) */
    TL_ASSERT(reads->pending_count <= RAFT_READ_ROUNDS_MAX);                 /* (2) */
    TL_ASSERT(reads->pending_count > 0 || reads->asked == reads->done);      /* (3) */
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
}

uint64_t raft_read(struct raft *raft)
{
    struct raft_reads *reads = &raft->reads;
    if (reads->wanted == reads->asked) reads->wanted++;
    return reads->wanted;
}

/* Abandons the pending rounds; the waiting reads are requested again, together with newer reads.
 * Replies to the old requests are ignored, because they would be too old for the newer reads. */
void raft_reads_drop(struct raft *raft)
{
    raft->reads.pending_count = 0;
    raft->reads.asked = raft->reads.done;
}

/* ---- rounds ---- */

static uint64_t newest_id(const struct raft *raft)
{
    return raft->role == RAFT_LEADER ? raft->reads.sequence : raft->reads.context;
}

/* Returns the id of the oldest pending round, or that of the next round if none is pending. */
static uint64_t oldest_id(const struct raft *raft)
{
    return newest_id(raft) + 1 - raft->reads.pending_count;
}

static const struct raft_read_round *round_of(const struct raft *raft, uint64_t id)
{
    TL_ASSERT(id >= oldest_id(raft) && id <= newest_id(raft));
    return &raft->reads.rounds[id % RAFT_READ_ROUNDS_MAX];
}

/* Returns the earliest time for another round. Under load the pending rounds span a round trip. */
static uint64_t next_round_ns(const struct raft *raft)
{
    if (raft->reads.pending_count == 0) return 0;
    uint64_t newest_ns = round_of(raft, newest_id(raft))->began_ns;
    uint64_t span_ns = newest_ns - round_of(raft, oldest_id(raft))->began_ns;
    return newest_ns + TL_MAX(span_ns / OVERLAP_SHARE, RAFT_READ_OVERLAP_NS);
}

/* Records a new round for all reads so far. In a full ring it replaces the oldest round. */
static void begin_round(struct raft *raft, uint64_t id)
{
    struct raft_reads *reads = &raft->reads;
    reads->asked = reads->wanted;
    reads->rounds[id % RAFT_READ_ROUNDS_MAX] = (struct raft_read_round){
        .batch = reads->asked, .began_ns = raft->now_ns, .commit = raft->commit};
    reads->pending_count = TL_MIN(reads->pending_count + 1, RAFT_READ_ROUNDS_MAX);
}

/* Ends a pending round and all older rounds. This node's reads in them may be served at `index`. */
static void end_round(struct raft *raft, uint64_t id, raft_index index)
{
    struct raft_reads *reads = &raft->reads;
    uint64_t batch = round_of(raft, id)->batch;
    reads->pending_count = (uint32_t)(newest_id(raft) - id);
    if (batch <= reads->done) return;
    reads->done = batch;
    reads->index = TL_MAX(reads->index, index);
}

/* ---- leader ---- */

struct echoes {
    const struct raft *raft;
    raft_id reader; /* the node whose reads are to be confirmed */
};

static uint64_t echo_of(const void *context, raft_id id)
{
    const struct echoes *echoes = context;
    if (id == echoes->raft->self || id == echoes->reader) return UINT64_MAX;
    return raft_peer_find_const(echoes->raft, id)->sequence_acked;
}

/* Returns the sequence number of the newest check that has succeeded for the reads of `reader`, or
 * UINT64_MAX if those reads need no check. */
static uint64_t confirmed_for(const struct raft *raft, raft_id reader)
{
    const struct echoes echoes = {raft, reader};
    return raft_conf_quorum_index(&raft->conf, echo_of, &echoes);
}

static void send_reply(struct raft *raft, struct raft_peer *peer, uint64_t context,
                       raft_index index)
{
    struct raft_message reply = raft_message_make(raft, RAFT_READ_REPLY, peer->id);
    reply.index = index;
    reply.context = context;
    reply.commit = TL_MIN(raft->commit, peer->match);
    peer->commit_sent = TL_MAX(peer->commit_sent, reply.commit);
    raft_send(raft, &reply);
}

/* Replies to the peer's newest request that a check has confirmed, which covers its older ones. */
static void confirm_requests(struct raft *raft, struct raft_peer *peer)
{
    uint64_t context = 0;
    raft_index index = 0;
    for (uint64_t id = oldest_id(raft); id <= newest_id(raft); id++) {
        uint64_t *request = &peer->read_requests[id % RAFT_READ_ROUNDS_MAX];
        if (*request == 0) continue;
        if (confirmed_for(raft, peer->id) < id) break;
        context = *request;
        index = round_of(raft, id)->commit;
        *request = 0;
    }
    if (context != 0) send_reply(raft, peer, context, index);
}

void raft_reads_confirm(struct raft *raft)
{
    TL_ASSERT(raft->role == RAFT_LEADER);
    if (raft->reads.pending_count == 0) return;
    for (uint32_t i = 0; i < raft->peers_count; i++) confirm_requests(raft, &raft->peers[i]);
    uint64_t confirmed = confirmed_for(raft, raft->self);
    uint64_t id = TL_MIN(confirmed, newest_id(raft));
    if (id >= oldest_id(raft)) end_round(raft, id, round_of(raft, id)->commit);
}

/* Returns whether the leader has committed an entry of its own term. Until then it may not know the
 * newest commit index (etcd #7331). */
static bool knows_commit(const struct raft *raft)
{
    return raft_log_term(&raft->log, raft->commit) == raft->term;
}

/* Replies to the requests of the followers that are a quorum together with this leader. */
static void reply_without_check(struct raft *raft)
{
    for (uint32_t i = 0; i < raft->peers_count; i++) {
        struct raft_peer *peer = &raft->peers[i];
        if (peer->read_gathering == 0 || !knows_commit(raft)) continue;
        if (confirmed_for(raft, peer->id) != UINT64_MAX) continue;
        send_reply(raft, peer, peer->read_gathering, raft->commit);
        peer->read_gathering = 0;
    }
}

/* Returns the time of the next check, or UINT64_MAX if no check is needed or possible. */
static uint64_t next_check_ns(const struct raft *raft)
{
    const struct raft_reads *reads = &raft->reads;
    bool is_wanted = reads->wanted > reads->asked;
    for (uint32_t i = 0; i < raft->peers_count; i++) {
        is_wanted = is_wanted || raft->peers[i].read_gathering != 0;
    }
    if (!is_wanted || reads->pending_count == RAFT_READ_ROUNDS_MAX || !knows_commit(raft)) {
        return UINT64_MAX;
    }
    return next_round_ns(raft);
}

static void begin_check(struct raft *raft)
{
    uint64_t id = ++raft->reads.sequence;
    begin_round(raft, id);
    for (uint32_t i = 0; i < raft->peers_count; i++) {
        raft->peers[i].read_requests[id % RAFT_READ_ROUNDS_MAX] = raft->peers[i].read_gathering;
        raft->peers[i].read_gathering = 0;
    }
    raft->read_rounds_count++;
    raft_reads_confirm(raft); /* a single voter is its own quorum */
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

static bool was_asked(const void *context, raft_id id)
{
    const struct raft *raft = context;
    const struct raft_peer *peer = raft_peer_find_const(raft, id);
    if (peer != NULL) return peer->sequence_sent == raft->reads.sequence;
    return id == raft->self;
}

/* Returns the most recently active voter that has not been sent the newest check, or NULL. */
static struct raft_peer *next_to_ask(struct raft *raft)
{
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
    if (raft->role != RAFT_LEADER || raft->reads.pending_count == 0) return;
    while (!raft_has_quorum(raft, was_asked)) {
        struct raft_peer *peer = next_to_ask(raft);
        if (peer == NULL) return;
        raft_send_heartbeat(raft, peer);
    }
}

/* Returns the time at which a pending check is sent to all peers, or UINT64_MAX. That happens once;
 * later retries use the regular heartbeats. */
static uint64_t widen_ns(const struct raft *raft)
{
    uint64_t id = TL_MAX(raft->reads.sequence_widened + 1, oldest_id(raft));
    return id <= newest_id(raft) ? round_of(raft, id)->began_ns + RAFT_READ_WIDEN_NS : UINT64_MAX;
}

void raft_reads_advance(struct raft *raft)
{
    if (raft->role != RAFT_LEADER || raft->reads.pending_count == 0) return;
    /* After a configuration change, the peers that have already confirmed the pending reads may
     * form a quorum. A leader that has become the only voter would receive no further reply. */
    raft_reads_confirm(raft);
    if (raft->now_ns < widen_ns(raft)) return;
    raft->reads.sequence_widened = raft->reads.sequence;
    for (uint32_t i = 0; i < raft->peers_count; i++) {
        struct raft_peer *peer = &raft->peers[i];
        if (peer->sequence_acked < raft->reads.sequence && !raft_peer_is_slow(raft, peer)) {
            raft_send_heartbeat(raft, peer);
        }
    }
}

/* ---- follower ---- */

/* Returns the time of the next request, or UINT64_MAX if no request is needed or possible. A
 * request is presumed lost after twice the duration of the last round. */
static uint64_t next_request_ns(const struct raft *raft)
{
    const struct raft_reads *reads = &raft->reads;
    if (raft->leader == RAFT_ID_NONE || reads->wanted == reads->done) return UINT64_MAX;
    if (reads->pending_count == 0) return 0;
    uint64_t timeout_ns = 2 * TL_MIN(reads->round_took_ns, raft->election_timeout_ns);
    uint64_t retry_ns =
        round_of(raft, reads->context)->began_ns + TL_MAX(timeout_ns, RAFT_READ_RETRY_NS);
    return reads->wanted > reads->asked ? TL_MIN(next_round_ns(raft), retry_ns) : retry_ns;
}

static void send_request(struct raft *raft)
{
    struct raft_message message = raft_message_make(raft, RAFT_READ, raft->leader);
    message.context = ++raft->reads.context;
    begin_round(raft, message.context);
    raft_send(raft, &message);
}

void raft_step_read_reply(struct raft *raft, const struct raft_message *message)
{
    struct raft_reads *reads = &raft->reads;
    TL_ASSERT(message->term == raft->term);
    raft_hear_leader(raft, message->from);
    raft_learn_commit(raft, message->commit);
    if (message->context < oldest_id(raft) || message->context > newest_id(raft)) return;
    reads->round_took_ns = raft->now_ns - round_of(raft, message->context)->began_ns;
    end_round(raft, message->context, message->index);
    if (reads->done == reads->asked) reads->pending_count = 0; /* only repetitions are left */
    raft_reads_check(raft);
}

/* ---- leader and follower ---- */

void raft_reads_begin(struct raft *raft)
{
    if (raft->role == RAFT_LEADER) {
        reply_without_check(raft);
        if (raft->now_ns >= next_check_ns(raft)) begin_check(raft);
    } else {
        /* A read index is committed, so its reads need only the entries, which may arrive later. */
        raft_learn_commit(raft, raft->reads.index);
        if (raft->now_ns >= next_request_ns(raft)) send_request(raft);
    }
    raft_reads_check(raft);
}

uint64_t raft_reads_deadline_ns(const struct raft *raft)
{
    if (raft->role != RAFT_LEADER) return next_request_ns(raft);
    return TL_MIN(next_check_ns(raft), widen_ns(raft));
}
