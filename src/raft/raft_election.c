/* raft_election.c - roles, terms, votes and their timers (Raft thesis 3.4, 4.2.3, 9.6).
 *
 *     FOLLOWER     -> PRECANDIDATE  election timeout, or the connection to the leader was lost
 *     PRECANDIDATE -> CANDIDATE     a quorum has granted its pre-votes
 *     CANDIDATE    -> LEADER        a quorum has granted its votes
 *     FOLLOWER     -> CANDIDATE     the leader hands over leadership (TIMEOUT_NOW message)
 *
 * A precandidate or candidate whose election times out starts a new pre-vote. It becomes a follower
 * if it hears from the leader of its term, or if too many voters refuse. Any node becomes a
 * follower when it adopts a higher term. A leader also steps down when it has not heard from a
 * quorum for an election timeout ("CheckQuorum").
 *
 * A node may be patient, because it expects a silence to be a pause. Such a follower campaigns
 * later, and until then withholds its votes as if it still heard the leader, so that an impatient
 * minority cannot depose that leader. Such a leader steps down later. Patience affects only
 * liveness, because no read relies on a lease.
 *
 * A pre-vote asks whether a node would get the votes, and changes no node's term or vote. Both
 * pre-votes and CheckQuorum are needed: with only one of them, a partial network partition can keep
 * a cluster without a leader (Cloudflare's outage of 2020-11-02).
 */

#include "raft_internal.h"

/* ---- liveness ---- */

/* Returns whether the member has sent a message within an election timeout. A new leader counts all
 * peers as active for one timeout. `context` is a struct raft *. */
static bool raft_is_active(const void *context, raft_id id)
{
    const struct raft *raft = context;
    for (uint32_t i = 0; i < raft->peers_count; i++) {
        const struct raft_peer *peer = &raft->peers[i];
        if (peer->id == id) {
            TL_ASSERT(peer->heard_ns <= raft->now_ns);
            return raft->now_ns - peer->heard_ns < raft_peer_timeout_ns(raft, peer);
        }
    }
    return id == raft->self;
}

bool raft_is_heard(const void *context, raft_id id)
{
    const struct raft *raft = context;
    const struct raft_peer *peer = raft_peer_find_const(raft, id);
    if (peer != NULL) return peer->has_sent_message && raft_is_active(raft, id);
    return id == raft->self;
}

bool raft_has_active_quorum(const struct raft *raft)
{
    TL_ASSERT(raft->role == RAFT_LEADER);
    return raft_has_quorum(raft, raft_is_active);
}

void raft_set_patience(struct raft *raft, uint64_t patience_ns, uint64_t paused_ns)
{
    TL_ASSERT(paused_ns >= raft->paused_ns);
    raft->patience_ns = patience_ns;
    /* Without a leader the timer skips pauses too. Otherwise nodes that resume together would
     * campaign together, and split the vote after every pause. */
    if (patience_ns > 0 && raft_grace_ns(raft) == 0)
        raft->election_deadline_ns += paused_ns - raft->paused_ns;
    raft->paused_ns = paused_ns;
}

void raft_record_contact(struct raft *raft)
{
    raft->leader_heard_ns = raft->now_ns;
    raft->heard_paused_ns = raft->paused_ns;
    raft->has_patience_ended = false;
}

uint64_t raft_grace_ns(const struct raft *raft)
{
    if (raft->patience_ns == 0 || raft->leader == RAFT_ID_NONE || raft->has_patience_ended)
        return 0;
    return raft->patience_ns + (raft->paused_ns - raft->heard_paused_ns);
}

void raft_end_patience(struct raft *raft, raft_id peer)
{
    if (raft->role != RAFT_FOLLOWER || raft->leader != peer) return;
    /* All followers lose their patience at the same moment, and must not campaign together. */
    if (raft_grace_ns(raft) > 0 && raft->election_deadline_ns <= raft->now_ns) {
        raft->election_deadline_ns =
            raft->now_ns +
            prng_between(&raft->prng, RAFT_LOST_JITTER_MIN_NS, RAFT_LOST_JITTER_MAX_NS);
    }
    raft->has_patience_ended = true;
}

bool raft_has_live_leader(const struct raft *raft)
{
    if (raft->role == RAFT_LEADER) {
        return true; /* CheckQuorum makes a leader without a quorum step down */
    }
    TL_ASSERT(raft->leader_heard_ns <= raft->now_ns);
    return raft->leader != RAFT_ID_NONE &&
           raft->now_ns - raft->leader_heard_ns < raft->election_timeout_ns + raft_grace_ns(raft);
}

void raft_reset_election_timer(struct raft *raft)
{
    raft->is_leader_lost = false;
    uint64_t delay_ns = prng_below(&raft->prng, raft->election_timeout_ns);
    /* A drained node lets the others campaign first, but stays within the usual range, because it
     * may be the only node that can win. Its retries use the whole range, to end split votes. */
    if (raft->is_drained && raft->role == RAFT_FOLLOWER)
        delay_ns = raft->election_timeout_ns - delay_ns / 4;
    raft->election_deadline_ns = raft->now_ns + raft->election_timeout_ns + delay_ns;
    TL_ASSERT(raft->election_deadline_ns > raft->now_ns);
}

static void set_leader(struct raft *raft, raft_id leader)
{
    /* T3: the known leader is this node exactly when this node has the leader role. */
    TL_ASSERT((leader == raft->self) == (raft->role == RAFT_LEADER));
    if (raft->leader == leader) {
        return;
    }
    raft->leader = leader;
    raft_reads_drop(raft);
    if (leader != RAFT_ID_NONE && leader != raft->leader_last) {
        raft->leader_last = leader;
        raft->leader_changes_count++;
    }
}

/* Sets the term, and clears the vote if the term is new. Within a term the vote is never cleared,
 * not even when the node steps down, because the node could then vote twice (CCF #8094). */
static void set_term(struct raft *raft, raft_term term)
{
    TL_ASSERT(term >= raft->term);
    if (term > raft->term) {
        raft->term = term;
        raft->vote = RAFT_ID_NONE;
        raft->verified = 0;
        raft_reads_drop(raft);
    }
}

void raft_become_follower(struct raft *raft, raft_term term, raft_id leader)
{
    TL_ASSERT(leader != raft->self);
    set_term(raft, term);
    if (raft->role != RAFT_FOLLOWER) {
        raft->role = RAFT_FOLLOWER;
        raft->transfer.target = RAFT_ID_NONE;
        raft_reads_drop(raft);
        raft_reset_election_timer(raft);
    }
    set_leader(raft, leader);
}

void raft_hear_leader(struct raft *raft, raft_id leader)
{
    /* Two leaders in one term break election safety, and to continue would spread the damage. */
    TL_ASSERT(raft->role != RAFT_LEADER);
    TL_ASSERT(raft->leader == RAFT_ID_NONE || raft->leader == leader);
    raft_become_follower(raft, raft->term, leader);
    TL_ASSERT(raft->leader == leader);
    raft_record_contact(raft);
    raft_reset_election_timer(raft);
}

void raft_hear_partial(struct raft *raft, raft_id peer, uint64_t now_ns)
{
    raft->now_ns = TL_MAX(raft->now_ns, now_ns);
    if (raft->role == RAFT_FOLLOWER && raft->leader == peer && peer != RAFT_ID_NONE) {
        raft_record_contact(raft);
        raft_reset_election_timer(raft);
    }
}

/* ---- campaigning ---- */

/* Returns whether this node may be elected: it is a voter, or a node that the newest configuration
 * has removed while that configuration is not committed. Such a node may be the only node that has
 * the entry, and then no other node can be elected (thesis 4.2.2, figure 4.6). Its own vote does
 * not count in that case. */
static bool is_electable(const struct raft *raft)
{
    return raft_conf_is_voter(&raft->conf, raft->self) ||
           (raft->conf_index > raft->commit &&
            raft_conf_is_voter(&raft->conf_committed, raft->self));
}

bool raft_can_campaign(const struct raft *raft)
{
    /* A new leader needs a free slot in the in-memory log for its no-op entry. */
    return raft->role != RAFT_LEADER && !raft->is_chain_broken && !raft_is_disk_stalled(raft) &&
           raft->install.state == RAFT_INSTALL_NONE && is_electable(raft) &&
           raft->log.last - raft->log.evictable + 1 < RAFT_LOG_RING_ENTRIES;
}

static bool has_granted(const void *context, raft_id id)
{
    const struct raft *raft = context;
    const struct raft_peer *peer = raft_peer_find_const(raft, id);
    if (peer != NULL) return peer->tally == RAFT_TALLY_GRANTED;
    return id == raft->self && raft->has_own_vote;
}

static bool can_still_grant(const void *context, raft_id id)
{
    const struct raft *raft = context;
    const struct raft_peer *peer = raft_peer_find_const(raft, id);
    if (peer != NULL) return peer->tally != RAFT_TALLY_REFUSED;
    return id == raft->self;
}

static void start_tally(struct raft *raft, enum raft_role role)
{
    TL_ASSERT(role == RAFT_PRECANDIDATE || role == RAFT_CANDIDATE);
    TL_ASSERT(raft->role != RAFT_LEADER);
    raft->role = role;
    raft->has_own_vote = false;
    for (uint32_t i = 0; i < raft->peers_count; i++) raft->peers[i].tally = RAFT_TALLY_NONE;
    set_leader(raft, RAFT_ID_NONE);
    raft_reset_election_timer(raft);
}

static struct raft_message vote_request(const struct raft *raft, enum raft_message_type type,
                                        raft_id to, raft_term term)
{
    /* A pre-vote asks about the next term. */
    TL_ASSERT(term == raft->term + (type == RAFT_PREVOTE));
    struct raft_message message = raft_message_make(raft, type, to);
    message.term = term;
    message.index = raft->log.last;
    message.log_term = raft_log_term(&raft->log, raft->log.last);
    return message;
}

static void become_candidate(struct raft *raft, bool is_forced)
{
    TL_ASSERT(raft->role != RAFT_LEADER);
    /* S1: a node does not campaign while it installs a snapshot. */
    TL_ASSERT(raft->install.state == RAFT_INSTALL_NONE);

    set_term(raft, raft->term + 1);
    raft->vote = raft->self;
    raft->elections_started_count++;
    start_tally(raft, RAFT_CANDIDATE);

    for (uint32_t i = 0; i < raft->peers_count; i++) {
        raft_id to = raft->peers[i].id;
        if (raft_conf_is_voter(&raft->conf, to)) {
            struct raft_message message = vote_request(raft, RAFT_VOTE, to, raft->term);
            message.is_forced = is_forced;
            raft_send_after(raft, &message);
        }
    }
}

static void become_leader(struct raft *raft)
{
    TL_ASSERT(raft->role == RAFT_CANDIDATE);
    TL_ASSERT(raft->vote == raft->self); /* T2: a leader has voted for itself */
    raft->role = RAFT_LEADER;
    raft->conf_handed_over_index = 0;
    raft->elections_won_count++;
    raft->leading_began_ns = raft->now_ns;
    raft->leading_last_time_us = raft_log_last_time_us(&raft->log);
    set_leader(raft, raft->self);
    raft_record_contact(raft);
    raft_start_leading(raft);
}

void raft_count_votes(struct raft *raft)
{
    TL_ASSERT(raft->role == RAFT_PRECANDIDATE || raft->role == RAFT_CANDIDATE);
    if (raft_has_quorum(raft, has_granted)) {
        if (raft->role == RAFT_PRECANDIDATE) {
            become_candidate(raft, false);
        } else {
            become_leader(raft);
        }
    } else if (!raft_has_quorum(raft, can_still_grant)) {
        raft_become_follower(raft, raft->term, RAFT_ID_NONE);
    }
}

void raft_campaign(struct raft *raft)
{
    TL_ASSERT(raft_can_campaign(raft));
    start_tally(raft, RAFT_PRECANDIDATE);
    raft->has_own_vote = true; /* a pre-vote is no promise, so it need not be durable */
    for (uint32_t i = 0; i < raft->peers_count; i++) {
        raft_id to = raft->peers[i].id;
        if (raft_conf_is_voter(&raft->conf, to)) {
            struct raft_message message = vote_request(raft, RAFT_PREVOTE, to, raft->term + 1);
            raft_send(raft, &message);
        }
    }
    raft_count_votes(raft);
}

/* Starts an election at once when the leader hands over leadership. The pre-vote, which protects a
 * live leader, is skipped. */
void raft_step_timeout_now(struct raft *raft, const struct raft_message *message)
{
    TL_ASSERT(message->term == raft->term);
    bool is_obeyed = raft->role == RAFT_FOLLOWER && raft->leader == message->from &&
                     raft->log.last >= message->index && raft_can_campaign(raft);
    if (is_obeyed) {
        become_candidate(raft, true);
    } else {
        raft->messages_dropped_count++;
    }
}

/* ---- voting ---- */

static bool is_up_to_date(const struct raft *raft, const struct raft_message *request)
{
    raft_term last_term = raft_log_term(&raft->log, raft->log.last);
    return request->log_term > last_term ||
           (request->log_term == last_term && request->index >= raft->log.last);
}

static void step_prevote(struct raft *raft, const struct raft_message *request)
{
    struct raft_message reply = raft_message_make(raft, RAFT_PREVOTE_REPLY, request->from);
    /* A refusal carries this node's current term. A sender whose term is behind adopts it, and so
     * asks for a high enough term next time. Otherwise a node that missed an election could never
     * win one (canonical/raft #279). */
    reply.granted =
        request->term > raft->term && !raft_has_live_leader(raft) && is_up_to_date(raft, request);
    if (reply.granted) {
        reply.term = request->term;
    }
    raft_send(raft, &reply);
}

/* Handles a vote request. Even a learner votes: it may be a voter of a configuration that it has
 * not seen yet, and its vote would be missing in that quorum (etcd #10998). */
static void step_vote(struct raft *raft, const struct raft_message *request)
{
    if (request->term > raft->term) {
        if (raft_has_live_leader(raft) && !request->is_forced) {
            return; /* thesis 4.2.3: removed or partitioned nodes do not disrupt the cluster */
        }
        raft_become_follower(raft, request->term, RAFT_ID_NONE);
    }

    TL_ASSERT(request->term == raft->term); /* step_older_term() handles older terms */
    struct raft_message reply = raft_message_make(raft, RAFT_VOTE_REPLY, request->from);
    bool is_free = raft->vote == RAFT_ID_NONE && raft->leader == RAFT_ID_NONE;
    if ((is_free || raft->vote == request->from) && is_up_to_date(raft, request)) {
        TL_ASSERT(raft->role != RAFT_LEADER);
        raft->vote = request->from;
        reply.granted = true;
        raft_reset_election_timer(raft);
    }
    raft_send_after(raft, &reply);
}

void raft_step_vote_request(struct raft *raft, const struct raft_message *message)
{
    /* A leader that campaigns has stepped down. */
    if (message->term > raft->term) raft_end_patience(raft, message->from);
    if (message->type == RAFT_PREVOTE) {
        step_prevote(raft, message);
    } else {
        step_vote(raft, message);
    }
}

/* Returns whether the reply belongs to the current campaign, by its type and its term. Late replies
 * to the pre-vote must not count in the election that followed it (canonical/raft #386: two
 * leaders). */
static bool replies_to_campaign(const struct raft *raft, const struct raft_message *reply)
{
    if (raft->role == RAFT_PRECANDIDATE) {
        return reply->type == RAFT_PREVOTE_REPLY &&
               reply->term == raft->term + (reply->granted ? 1 : 0);
    }
    if (raft->role == RAFT_CANDIDATE) {
        return reply->type == RAFT_VOTE_REPLY && reply->term == raft->term;
    }
    return false;
}

void raft_step_vote_reply(struct raft *raft, const struct raft_message *message)
{
    struct raft_peer *peer = raft_peer_find(raft, message->from);
    TL_ASSERT(peer != NULL);
    if (!replies_to_campaign(raft, message) || peer->tally != RAFT_TALLY_NONE) {
        return; /* ignore replies to an earlier campaign, and a peer's repeated replies */
    }
    peer->tally = message->granted ? RAFT_TALLY_GRANTED : RAFT_TALLY_REFUSED;
    raft_count_votes(raft);
}
