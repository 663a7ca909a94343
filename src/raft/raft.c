/* raft.c - the Raft state machine of one replica: life cycle, inputs, output, invariants.
 *
 * The invariants below are asserted in every build, and the asserts cite their labels. `commit`,
 * `applied` and `last` are the commit index, the applied index and the log's last index. `durable`
 * is the index up to which the log is safely on the local disk.
 *
 *   T1  the term does not fall; a node votes once in a term and does not change that vote
 *   T2  a leader or candidate has voted for itself in its term; a candidate counts its own vote
 *       only when that vote is durable
 *   T3  no other node leads in a term in which this node leads (asserted in raft_hear_leader)
 *   T4  a node that campaigns knows no leader; only a leader transfers leadership
 *   C1  the commit index does not fall, and is <= the last index
 *   C2  applied <= min(commit, durable), and does not fall, so a crash cannot take from this node
 *       an entry that it has applied
 *   L1  a leader appends only: its last index does not fall while it leads a term
 *   L2  no entry at or below the commit index is truncated
 *   L3  the entry at min(commit, durable) and all entries above it are in memory; if compaction
 *       has deleted that entry, its term and hash still are
 *   L4  no entry of the log has a term above the current one
 *   M1  the active configuration is the newest in the log; the committed one is the newest at or
 *       below the commit index (raft_check_membership)
 *   M2  a leader appends a configuration only after it has committed the previous configuration and
 *       an entry of its own term; every other member of the active configuration is in raft->peers
 *   P1  on a leader, each peer's match index is below its next index and <= last, and does not fall
 *       within a term (P2 to P4 are in raft_replication.c)
 *   S1  only a follower installs a snapshot, and it does not campaign until that is done
 *   O1  the indexes that raft_output() reports for applying entries and for serving reads do not
 *       fall from one call to the next
 *   D1  once the unfinished disk writes and any pending truncation are done, the log on disk is a
 *       prefix of the log in memory (raft_ops_check)
 *   D2  the term, vote and commit index being written are never ahead of memory (raft_ops_check)
 *
 * A message is processed in three stages: its group, sender and recipient are checked, its term is
 * compared with the current term, and it is dispatched by type. A leader sends new entries when the
 * caller calls raft_output().
 */

#include "raft_internal.h"

#include "trilith/base/alloc.h"

static void check_monotone(struct raft *raft)
{
    TL_ASSERT(raft->term >= raft->checked.term);
    if (raft->term == raft->checked.term) {
        if (raft->checked.vote != RAFT_ID_NONE) TL_ASSERT(raft->vote == raft->checked.vote);
        if (raft->role == RAFT_LEADER && raft->checked.role == RAFT_LEADER) {
            TL_ASSERT(raft->log.last >= raft->checked.last);
        }
    }
    TL_ASSERT(raft->commit >= raft->checked.commit);
    TL_ASSERT(raft->applied >= raft->checked.applied);

    raft->checked.term = raft->term;
    raft->checked.vote = raft->vote;
    raft->checked.commit = raft->commit;
    raft->checked.applied = raft->applied;
    raft->checked.last = raft->log.last;
    raft->checked.role = raft->role;
}

static void check_role(const struct raft *raft)
{
    switch (raft->role) {
    case RAFT_LEADER:
        TL_ASSERT(raft->leader == raft->self); /* T3: no other node leads in this term */
        TL_ASSERT(raft->vote == raft->self);   /* T2: the node has voted for itself */
        break;
    case RAFT_CANDIDATE:
        TL_ASSERT(raft->vote == raft->self); /* T2: the node has voted for itself */
        if (raft->has_own_vote) {
            /* T2: a candidate counts its own vote only once the term and vote are durable. */
            TL_ASSERT(raft->ops.durable_term == raft->term);
            TL_ASSERT(raft->ops.durable_vote == raft->self);
        }
        TL_ASSERT(raft->leader == RAFT_ID_NONE); /* T4: a campaigning node knows no leader */
        break;
    case RAFT_PRECANDIDATE:
        TL_ASSERT(raft->leader == RAFT_ID_NONE); /* T4: a campaigning node knows no leader */
        break;
    case RAFT_FOLLOWER:
        TL_ASSERT(raft->leader != raft->self); /* T3: a follower is not its own leader */
        break;
    }
    /* T4: only a leader has a leadership transfer in progress. */
    if (raft->role != RAFT_LEADER) TL_ASSERT(raft->transfer.target == RAFT_ID_NONE);
    /* S1: only a follower installs a snapshot. */
    if (raft->role != RAFT_FOLLOWER) TL_ASSERT(raft->install.state == RAFT_INSTALL_NONE);
}

/* Asserts the invariants that hold between any two calls into the Raft core. The inputs and
 * raft_output() call this function at their end, so no output follows a violation. */
static void raft_check(struct raft *raft)
{
    check_monotone(raft); /* T1, C1, C2, L1: term, commit and applied index never decrease */
    check_role(raft);

    TL_ASSERT(raft->commit <= raft->log.last); /* C1: only entries in the log are committed */
    /* C2: only committed and durable entries are applied. */
    TL_ASSERT(raft->applied <= TL_MIN(raft->commit, raft->ops.durable));
    /* L3: the term and hash of the newest committed and durable entry are in memory. */
    TL_ASSERT(raft_log_has(&raft->log, TL_MIN(raft->commit, raft->ops.durable)));
    TL_ASSERT(raft->log.base.index <= raft->applied);
    if (raft->commit == raft->log.last) TL_ASSERT(raft->uncommitted_bytes == 0);
    raft_check_membership(raft);

    if (raft->role != RAFT_LEADER) {
        return;
    }
    for (uint32_t i = 0; i < raft->peers_count; i++) {
        /* P1: the next entry to send is after the last one that the peer has acknowledged. */
        TL_ASSERT(raft->peers[i].match < raft->peers[i].next);
        /* P1: a peer acknowledges only existing entries. */
        TL_ASSERT(raft->peers[i].match <= raft->log.last);
        TL_ASSERT(raft->peers[i].next <= raft->log.last + 1);
    }
}

/* ---- life cycle ---- */

static uint64_t or_default(uint64_t value, uint64_t value_default)
{
    TL_ASSERT(value <= value_default);
    return value != 0 ? value : value_default;
}

static void create_check_options(const struct raft_options *options)
{
    TL_ASSERT(options->self != RAFT_ID_NONE);
    TL_ASSERT(options->election_timeout_ns > 0);
    TL_ASSERT(options->heartbeat_interval_ns > 0);
    TL_ASSERT(options->heartbeat_interval_ns < options->election_timeout_ns);
    TL_ASSERT(options->heartbeat_phase_ns < options->heartbeat_interval_ns);
    TL_ASSERT(options->base.index <= options->applied);
    TL_ASSERT(options->applied <= options->last_index);
    TL_ASSERT(options->hard_state.commit <= options->last_index);
}

struct raft *raft_create(const struct raft_options *options)
{
    create_check_options(options);
    struct raft *raft = xcalloc(1, sizeof *raft);

    raft->self = options->self;
    raft->group = options->group;
    raft->election_timeout_ns = options->election_timeout_ns;
    raft->heartbeat_interval_ns = options->heartbeat_interval_ns;
    raft->heartbeat_phase_ns = options->heartbeat_phase_ns;
    raft->append_entries_max =
        (uint32_t)or_default(options->append_entries_max, RAFT_MESSAGE_ENTRIES_MAX);
    raft->inflight_messages_max =
        (uint32_t)or_default(options->inflight_messages_max, RAFT_INFLIGHT_MESSAGES_MAX);
    raft->message_bytes_max = or_default(options->message_bytes_max, RAFT_MESSAGE_BYTES_MAX);
    raft->inflight_bytes_max = or_default(options->inflight_bytes_max, RAFT_INFLIGHT_BYTES_MAX);
    raft->uncommitted_bytes_max =
        or_default(options->uncommitted_bytes_max, RAFT_UNCOMMITTED_BYTES_MAX);

    prng_init(&raft->prng, options->seed);
    raft_reads_init(raft, options->seed);

    raft->term = options->hard_state.term;
    raft->vote = options->hard_state.vote;
    raft->commit = TL_MAX(options->hard_state.commit, options->applied);
    raft->applied = options->applied;
    raft->leader_commit = raft->commit;

    raft_log_init(&raft->log, &options->base, options->entries, options->entries_count,
                  options->last_index, or_default(options->cache_bytes_max, RAFT_CACHE_BYTES_MAX));
    /* L4: no entry has a term above the current term. */
    TL_ASSERT(raft_log_term(&raft->log, raft->log.last) <= raft->term);
    for (raft_index i = raft->commit + 1; i <= raft->log.last; i++) {
        raft->uncommitted_bytes += raft_log_entry(&raft->log, i)->count;
    }

    raft_ops_init(raft, options);
    raft_membership_init(raft, &options->conf);
    raft->messages = xcalloc(RAFT_OUTPUT_MESSAGES_MAX, sizeof *raft->messages);

    raft_update_evictable(raft);
    raft_check(raft);
    return raft;
}

void raft_destroy(struct raft *raft)
{
    if (raft == NULL) {
        return;
    }
    for (uint32_t i = 0; i < raft->messages_count; i++) raft_message_clear(&raft->messages[i]);
    free(raft->messages);
    free(raft->peers);
    raft_ops_deinit(raft);
    raft_log_deinit(&raft->log);
    free(raft);
}

/* ---- helpers of all files ---- */

/* Returns the index of a peer in raft->peers, or peers_count if `id` is not a peer. */
static uint32_t peer_place(const struct raft *raft, raft_id id)
{
    uint32_t i = 0;
    while (i < raft->peers_count && raft->peers[i].id != id) i++;
    return i;
}

struct raft_peer *raft_peer_find(struct raft *raft, raft_id id)
{
    uint32_t i = peer_place(raft, id);
    return i < raft->peers_count ? &raft->peers[i] : NULL;
}

const struct raft_peer *raft_peer_find_const(const struct raft *raft, raft_id id)
{
    uint32_t i = peer_place(raft, id);
    return i < raft->peers_count ? &raft->peers[i] : NULL;
}

struct raft_message raft_message_make(const struct raft *raft, enum raft_message_type type,
                                      raft_id to)
{
    return (struct raft_message){
        .type = type, .group = raft->group, .from = raft->self, .to = to, .term = raft->term};
}

/* Queues a message for sending, and takes ownership of its entries. If the caller has ignored
 * raft_must_output() and the queue is full, the message is dropped, as a network may drop it. */
void raft_send(struct raft *raft, const struct raft_message *message)
{
    TL_ASSERT(message->from == raft->self);
    TL_ASSERT(message->to != raft->self);
    TL_ASSERT(message->to != RAFT_ID_NONE);
    struct raft_message taken = *message;
    if (raft->messages_count == RAFT_OUTPUT_MESSAGES_MAX) {
        raft->messages_dropped_count++;
        raft_message_clear(&taken);
        return;
    }
    raft->messages[raft->messages_count++] = taken;
}

/* Allows committed and durable entries to be dropped from memory, even if not yet applied: they can
 * be read from disk again. The newest of them stays in memory, because each entry's hash is
 * computed from the previous entry's hash. */
void raft_update_evictable(struct raft *raft)
{
    raft_index stable = TL_MIN(raft->commit, raft->ops.durable);
    raft_index limit = stable == 0 ? 0 : stable - 1;
    if (limit > raft->log.evictable) {
        raft_log_set_evictable(&raft->log, limit);
    }
}

void raft_commit_to(struct raft *raft, raft_index index)
{
    TL_ASSERT(index > raft->commit);
    TL_ASSERT(index <= raft->log.last); /* C1: only entries in the log are committed */
    for (raft_index i = raft->commit + 1; i <= index; i++) {
        uint32_t bytes = raft_log_entry(&raft->log, i)->count;
        TL_ASSERT(raft->uncommitted_bytes >= bytes);
        raft->uncommitted_bytes -= bytes;
    }
    raft_index commit_before = raft->commit;
    raft->commit = index;
    raft_membership_on_commit(raft, commit_before);
    raft_update_evictable(raft);
}

void raft_truncate(struct raft *raft, raft_index from)
{
    TL_ASSERT(raft->role != RAFT_LEADER); /* L1: a leader never truncates its log */
    TL_ASSERT(from > raft->commit);       /* L2: committed entries are never truncated */
    for (raft_index i = from; i <= raft->log.last; i++) {
        uint32_t bytes = raft_log_entry(&raft->log, i)->count;
        TL_ASSERT(raft->uncommitted_bytes >= bytes);
        raft->uncommitted_bytes -= bytes;
    }
    raft_ops_on_truncate(raft, from);
    raft_log_truncate(&raft->log, from);
    raft_membership_on_truncate(raft, from);
}

/* ---- inputs ---- */

void raft_advance(struct raft *raft, uint64_t now_ns)
{
    raft->now_ns = TL_MAX(raft->now_ns, now_ns);
    if (!raft->is_started) {
        raft->is_started = true;
        raft_reset_election_timer(raft);
    }

    if (raft->role == RAFT_LEADER) {
        raft_transfer_advance(raft);
    }
    /* The role is tested again, because a leader with a stalled disk may just have stepped down. */
    if (raft->role == RAFT_LEADER) {
        raft_advance_leader(raft);
    } else if (raft->now_ns >= raft->election_deadline_ns + raft_grace_ns(raft) &&
               raft->ops.count == 0 && raft_can_campaign(raft)) {
        /* A node does not campaign while a local write is in flight: a node with a slow disk should
         * not lead, and its own delay does not mean that the leader is silent (LogCabin #200). */
        raft_campaign(raft);
    }

    raft_reads_advance(raft);
    raft_check(raft);
}

static bool is_vote_request(enum raft_message_type type)
{
    return type == RAFT_PREVOTE || type == RAFT_VOTE;
}

static bool is_sent_by_leader(enum raft_message_type type)
{
    return type == RAFT_APPEND || type == RAFT_HEARTBEAT || type == RAFT_READ_REPLY ||
           type == RAFT_TIMEOUT_NOW;
}

static bool is_for_us(struct raft *raft, const struct raft_message *message)
{
    bool is_member = raft_peer_find(raft, message->from) != NULL;
    bool is_sane = message->term <= RAFT_NUMBER_MAX && message->index <= RAFT_NUMBER_MAX &&
                   message->commit <= RAFT_NUMBER_MAX;
    return message->group == raft->group && message->to == raft->self &&
           message->from != raft->self && message->from != RAFT_ID_NONE && is_sane &&
           (is_member || is_vote_request(message->type) || is_sent_by_leader(message->type));
}

/* Handles a message of an older term. The reply carries the current term, which makes an old leader
 * step down and a candidate catch up. */
static void step_older_term(struct raft *raft, const struct raft_message *message)
{
    TL_ASSERT(message->term < raft->term);
    struct raft_message reply = raft_message_make(raft, RAFT_HEARTBEAT_REPLY, message->from);
    switch (message->type) {
    case RAFT_PREVOTE:
        reply.type = RAFT_PREVOTE_REPLY;
        raft_send(raft, &reply);
        break;
    case RAFT_VOTE:
        reply.type = RAFT_VOTE_REPLY;
        raft_send_after(raft, &reply);
        break;
    case RAFT_APPEND:
        raft_keep_older_append(raft, message);
        raft_send(raft, &reply);
        break;
    case RAFT_HEARTBEAT:
        raft_send(raft, &reply);
        break;
    default:
        raft->messages_dropped_count++;
    }
}

/* Returns whether the receiver must not automatically adopt a higher term from this message. A
 * pre-vote request and a granted pre-vote carry a future term that has not begun. For a vote
 * request, step_vote() decides whether to adopt the term. */
static bool has_proposed_term(const struct raft_message *message)
{
    return is_vote_request(message->type) ||
           (message->type == RAFT_PREVOTE_REPLY && message->granted);
}

static void step_newer_term(struct raft *raft, const struct raft_message *message)
{
    TL_ASSERT(message->term > raft->term);
    if (!has_proposed_term(message)) {
        raft_become_follower(raft, message->term, RAFT_ID_NONE);
    }
}

static void step_by_type(struct raft *raft, struct raft_message *message)
{
    TL_ASSERT(message->term == raft->term || has_proposed_term(message));
    switch (message->type) {
    case RAFT_PREVOTE:
    case RAFT_VOTE:
        raft_step_vote_request(raft, message);
        break;
    case RAFT_PREVOTE_REPLY:
    case RAFT_VOTE_REPLY:
        raft_step_vote_reply(raft, message);
        break;
    case RAFT_APPEND:
        raft_step_append(raft, message);
        break;
    case RAFT_APPEND_REPLY:
        raft_step_append_reply(raft, message);
        break;
    case RAFT_HEARTBEAT:
        raft_step_heartbeat(raft, message);
        break;
    case RAFT_HEARTBEAT_REPLY:
        raft_step_heartbeat_reply(raft, message);
        break;
    case RAFT_READ:
        raft_step_read(raft, message);
        break;
    case RAFT_READ_REPLY:
        raft_step_read_reply(raft, message);
        break;
    case RAFT_TIMEOUT_NOW:
        raft_step_timeout_now(raft, message);
        break;
    default:
        raft->messages_dropped_count++;
    }
}

void raft_message(struct raft *raft, struct raft_message *message)
{
    if (!is_for_us(raft, message)) {
        raft->messages_dropped_count++;
    } else if (message->term < raft->term) {
        step_older_term(raft, message);
    } else {
        if (message->term > raft->term) {
            step_newer_term(raft, message);
        }
        step_by_type(raft, message);
    }
    raft_message_clear(message);
    raft_check(raft);
}

enum tl_err raft_may_propose(const struct raft *raft, uint32_t bytes)
{
    if (raft->role != RAFT_LEADER || raft->transfer.target != RAFT_ID_NONE) {
        return TL_ERR_NOT_LEADER;
    }
    bool is_full = raft->log.last - raft->commit >= RAFT_UNCOMMITTED_ENTRIES_MAX ||
                   raft->uncommitted_bytes + bytes > raft->uncommitted_bytes_max ||
                   raft_log_capacity(&raft->log) == 0;
    return is_full ? TL_ERR_FULL : TL_OK;
}

enum tl_err raft_propose(struct raft *raft, struct buf *entry, uint64_t time_us,
                         raft_index *out_index, raft_term *out_term)
{
    TL_ASSERT(entry_type_of(entry) != ENTRY_GENESIS);
    /* Configuration entries must be proposed with raft_propose_conf(). */
    TL_ASSERT(entry_type_of(entry) != ENTRY_CONF);
    enum tl_err err = raft_may_propose(raft, entry->count);
    if (err != TL_OK) {
        return err;
    }
    *out_index = raft_append_own(raft, entry, time_us);
    TL_ASSERT(*out_index > raft->commit);
    *out_term = raft->term;
    raft_check(raft);
    return TL_OK;
}

void raft_append_done(struct raft *raft, uint64_t sequence)
{
    raft_ops_done(raft, sequence);
    raft_update_evictable(raft);

    bool has_voted_durably =
        raft->ops.durable_term == raft->term && raft->ops.durable_vote == raft->self;
    if (raft->role == RAFT_CANDIDATE && has_voted_durably && !raft->has_own_vote) {
        raft->has_own_vote = true;
        raft_count_votes(raft);
    }

    if (raft->role == RAFT_LEADER) {
        raft_maybe_commit(raft);
    } else if (!raft->is_leader_lost) {
        /* Restart the election timer after a log write, because a slow disk may also have delayed
         * the leader's messages (LogCabin #200). */
        raft_reset_election_timer(raft);
    }
    raft_check(raft);
}

void raft_applied(struct raft *raft, raft_index index)
{
    TL_ASSERT(index >= raft->applied);
    /* C2: only committed and durable entries are applied. */
    TL_ASSERT(index <= TL_MIN(raft->commit, raft->ops.durable));
    /* No entry may be applied while a snapshot is replacing the applied state. */
    TL_ASSERT(raft->install.state != RAFT_INSTALL_ISSUED);
    raft->applied = index;
    raft_update_evictable(raft);
    raft_check(raft);
}

void raft_shrink_cache(struct raft *raft, uint64_t bytes)
{
    raft_log_shrink_cache(&raft->log, raft->applied, bytes);
    raft_check(raft);
}

enum tl_err raft_recover_applied(struct raft *raft, raft_index index, struct hash128 hash)
{
    TL_ASSERT(raft->install.state == RAFT_INSTALL_NONE);
    if (index < raft->log.base.index || index > raft->ops.durable) return TL_ERR_CORRUPT;
    if (!raft_log_has(&raft->log, index)) return TL_ERR_NOT_FOUND;
    if (!hash_equal(raft_log_hash(&raft->log, index), hash)) return TL_ERR_CORRUPT;

    if (index > raft->commit) raft_commit_to(raft, index);
    raft->leader_commit = TL_MAX(raft->leader_commit, index);
    raft_check(raft);
    return TL_OK;
}

void raft_compacted(struct raft *raft, const struct raft_base *base)
{
    TL_ASSERT(base->index >= raft->log.base.index);
    TL_ASSERT(base->index <= raft->applied);
    raft->log.base = *base;
    raft_check(raft);
}

void raft_verified(struct raft *raft)
{
    TL_ASSERT(raft->verify.index != 0);
    TL_ASSERT(raft->verify.is_requested);
    if (raft->verify.reply.to != RAFT_ID_NONE && raft->verify.term == raft->term) {
        raft_send(raft, &raft->verify.reply);
    }
    raft->verify.index = 0;
    raft_check(raft);
}

void raft_peer_lost(struct raft *raft, raft_id peer_id)
{
    struct raft_peer *peer = raft_peer_find(raft, peer_id);
    if (raft->role == RAFT_LEADER && peer != NULL && peer->state == RAFT_REPLICATE) {
        /* The appends in flight were lost with the connection. */
        raft_peer_to_probe(peer, peer->match + 1);
    }

    if (raft->role == RAFT_FOLLOWER && raft->leader == peer_id && peer_id != RAFT_ID_NONE) {
        /* Campaign soon, but after a random delay, because all followers lose their connection to
         * the leader at the same moment (cockroach #128642). */
        raft_become_follower(raft, raft->term, RAFT_ID_NONE);
        raft->is_leader_lost = true;
        raft->election_deadline_ns =
            raft->now_ns +
            prng_between(&raft->prng, RAFT_LOST_JITTER_MIN_NS, RAFT_LOST_JITTER_MAX_NS);
        if (raft->is_drained) raft->election_deadline_ns += RAFT_LOST_JITTER_MAX_NS;
    }
    raft_check(raft);
}

/* ---- output ---- */

static uint64_t deadline_of(const struct raft *raft)
{
    if (raft->is_output_short || raft_ops_can_issue(raft)) {
        return raft->now_ns;
    }

    uint64_t deadline_ns = raft_reads_deadline_ns(raft);
    if (raft->role == RAFT_LEADER) {
        deadline_ns = TL_MIN(deadline_ns, raft->heartbeat_ns);
        deadline_ns = TL_MIN(deadline_ns, raft_quorum_deadline_ns(raft));
        deadline_ns = TL_MIN(deadline_ns, raft_transfer_deadline_ns(raft));
        if (raft->commit_notify_ns != 0) {
            deadline_ns = TL_MIN(deadline_ns, raft->commit_notify_ns);
        }
    } else if (raft->ops.count == 0 && raft_can_campaign(raft)) {
        deadline_ns = TL_MIN(deadline_ns, raft->election_deadline_ns + raft_grace_ns(raft));
    }
    return deadline_ns;
}

/* Copies the commit index, the highest index that may be applied, and the progress of linearizable
 * reads into the output. Asserts that none of them decreases (invariant O1). */
static void output_progress(const struct raft *raft, struct raft_output *output)
{
    raft_index applicable = TL_MIN(raft->commit, raft->ops.durable);
    TL_ASSERT(raft->commit >= output->commit);
    TL_ASSERT(applicable >= output->applicable);
    TL_ASSERT(raft->reads.done >= output->reads_ready_round);
    TL_ASSERT(raft->reads.index >= output->read_index);
    output->commit = raft->commit;
    output->applicable = applicable;
    output->reads_ready_round = raft->reads.done;
    output->read_index = raft->reads.index;
}

const struct raft_output *raft_output(struct raft *raft)
{
    struct raft_output *output = &raft->output;
    output->log_reads_count = 0;
    output->snapshots_count = 0;

    /* The order matters: a leadership check for reads begins before the appends are sent, so that
     * they carry its sequence number. raft_reads_ask() then sends only the heartbeats that are
     * still needed. */
    raft_membership_step(raft);
    raft_reads_begin(raft);
    raft_replicate(raft);
    raft_ask_snapshots(raft);
    raft_transfer_step(raft);
    raft_reads_ask(raft);
    output->op = raft_ops_issue(raft);

    output->messages = raft->messages;
    output->messages_count = raft->messages_count;
    raft->messages_count = 0; /* the caller of raft_output() releases the messages */
    output_progress(raft, output);
    output->verify_index = raft->verify.is_requested ? 0 : raft->verify.index;
    raft->verify.is_requested = true;
    output->is_chain_broken = raft->is_chain_broken;
    output->deadline_ns = raft->is_started ? deadline_of(raft) : raft->now_ns;
    raft_check(raft);
    return output;
}

bool raft_must_output(const struct raft *raft)
{
    return raft->messages_count + RAFT_AFTER_MESSAGES_MAX + RAFT_STEP_MESSAGES_MAX >
           RAFT_OUTPUT_MESSAGES_MAX;
}

/* ---- queries ---- */

struct buf *raft_entry(const struct raft *raft, raft_index index)
{
    return raft_log_entry(&raft->log, index);
}

static void status_peers(const struct raft *raft, struct raft_status *out_status)
{
    out_status->peers_count = raft->peers_count;
    for (uint32_t i = 0; i < raft->peers_count; i++) {
        const struct raft_peer *peer = &raft->peers[i];
        out_status->peers[i] = (struct raft_peer_status){
            .id = peer->id,
            .match = peer->match,
            .next = peer->next,
            .state = peer->state,
            .is_recently_active = raft_is_heard(raft, peer->id),
            .is_awaited = !peer->has_sent_message &&
                          raft->now_ns - peer->heard_ns < raft->election_timeout_ns,
            .is_caught_up = raft_peer_is_caught_up(raft, peer),
            .has_timeout_now = peer->timeout_now_term == raft->term,
        };
    }
}

/* Returns the first index in [low, last] whose entry has the same term as entry `last`. */
static raft_index run_first(const struct raft_log *log, raft_index low, raft_index last)
{
    raft_term term = raft_log_term(log, last);
    while (low < last) {
        raft_index middle = low + (last - low) / 2;
        if (raft_log_term(log, middle) == term) {
            last = middle;
        } else {
            low = middle + 1;
        }
    }
    return last;
}

void raft_get_runs(const struct raft *raft, struct raft_runs *out_runs)
{
    const struct raft_log *log = &raft->log;
    raft_index low = TL_MAX(log->first, log->base.index + 1);
    struct raft_run newest_first[RAFT_RUNS_MAX];
    uint32_t count = 0;
    for (raft_index last = log->last; last >= low && count < RAFT_RUNS_MAX; count++) {
        raft_term term = raft_log_term(log, last);
        raft_index first = term == log->base.term ? log->base.index + 1 : run_first(log, low, last);
        newest_first[count] = (struct raft_run){.first = first, .term = term};
        last = first - 1;
    }

    *out_runs = (struct raft_runs){.count = count};
    for (uint32_t i = 0; i < count; i++) out_runs->all[i] = newest_first[count - 1 - i];
}

void raft_get_status(const struct raft *raft, struct raft_status *out_status)
{
    out_status->role = raft->role;
    out_status->term = raft->term;
    out_status->vote = raft->vote;
    out_status->leader = raft->leader;
    out_status->has_quorum = raft_hears_quorum(raft);
    out_status->lacks_leader =
        raft->leader == RAFT_ID_NONE || (!out_status->has_quorum && !raft_can_campaign(raft));

    out_status->first = raft->log.base.index + 1;
    out_status->last = raft->log.last;
    out_status->durable = raft->ops.durable;
    out_status->commit = raft->commit;
    out_status->applied = raft->applied;
    out_status->leader_commit = raft->leader_commit;
    out_status->last_time_us = raft_log_last_time_us(&raft->log);
    out_status->uncommitted_bytes = raft->uncommitted_bytes;
    out_status->memory_bytes = raft->log.bytes;

    out_status->conf = raft->conf;
    out_status->conf_index = raft->conf_index;
    out_status->is_conf_committed = raft->conf_index <= raft->commit;
    out_status->is_installing = raft->install.state != RAFT_INSTALL_NONE;
    out_status->transfer_target = raft->transfer.target;

    out_status->elections_started_count = raft->elections_started_count;
    out_status->elections_won_count = raft->elections_won_count;
    out_status->leader_changes_count = raft->leader_changes_count;
    out_status->messages_dropped_count = raft->messages_dropped_count;
    out_status->read_rounds_count = raft->read_rounds_count;
    out_status->chain_mismatches_count = raft->chain_mismatches_count;
    out_status->transfers_count = raft->transfers_count;
    out_status->disk_stalls_count = raft->disk_stalls_count;
    out_status->installs_count = raft->installs_count;

    out_status->peers_count = 0;
    if (raft->role == RAFT_LEADER) {
        status_peers(raft, out_status);
    }
}

const struct raft_conf *raft_newest_conf(const struct raft *raft)
{
    return &raft->conf;
}

raft_id raft_peer_at(const struct raft *raft, uint32_t index)
{
    return index < raft->peers_count ? raft->peers[index].id : RAFT_ID_NONE;
}

raft_index raft_peer_match(struct raft *raft, raft_id peer_id)
{
    const struct raft_peer *peer = raft_peer_find(raft, peer_id);
    return peer != NULL && raft->role == RAFT_LEADER ? peer->match : 0;
}

raft_id raft_transfer_target(const struct raft *raft)
{
    return raft->transfer.target;
}

enum raft_role raft_role_of(const struct raft *raft)
{
    return raft->role;
}

raft_id raft_leader(const struct raft *raft)
{
    return raft->leader;
}

raft_index raft_applied_index(const struct raft *raft)
{
    return raft->applied;
}

bool raft_hears_quorum(const struct raft *raft)
{
    if (raft->role == RAFT_LEADER) return raft_has_active_quorum(raft);
    uint64_t timeout_ns = raft->election_timeout_ns + raft_heartbeat_pause_ns(raft);
    return raft->leader != RAFT_ID_NONE && raft->now_ns - raft->leader_heard_ns < timeout_ns;
}

raft_term raft_current_term(const struct raft *raft)
{
    return raft->term;
}

uint64_t raft_last_time_us(const struct raft *raft)
{
    return raft_log_last_time_us(&raft->log);
}

struct raft_leadership raft_leadership_of(const struct raft *raft)
{
    TL_ASSERT(raft->role == RAFT_LEADER);
    return (struct raft_leadership){.term = raft->term,
                                    .began_ns = raft->leading_began_ns,
                                    .last_time_us = raft->leading_last_time_us};
}
