/* fetch.c - fetches: reads of any Raft group, executed by this node or by a peer.
 *
 * A fetch reads one row, a key range, a lease, an idempotency record (the stored result of an
 * earlier write) or watch events (recent changes of keys). It comes from node_fetch() or from a
 * peer. Its states:
 *
 *   SEEKING   Chooses a node. Next is READING if the local replica is up to date, otherwise ASKED.
 *   READING   Waits until the local replica has applied a Raft read index. Next is SCANNING for a
 *             key range, otherwise READY. Returns to SEEKING if no read index arrives in time.
 *   LOCKED    Waits for transactions across tablets that may write its keys (locks.c), and keeps
 *             its read index. Returns to SEEKING if the replica stops following its leader.
 *   READY     Is read from the local replica in one step.
 *   SCANNING  Is read from the local replica in several short steps.
 *   PREFETCH  Waits for a prefetch before a step of READY or SCANNING, if the cache is cold.
 *   SHARING   Waits while another fetch of events runs the proof of the same range.
 *   ASKED     Waits for a peer's reply. Returns to SEEKING if the peer refuses, disconnects or
 *             stops responding.
 *
 * Reads are safe to repeat, so if one replica fails, the next is tried after a short delay. A fetch
 * from a peer is not retried here: this node replies with an error, and the peer tries other nodes.
 *
 * If all replicas are damaged, each may still have the rows intact (maintenance/repair.c). The
 * fetch fails with TL_ERR_DAMAGED when every reachable replica has failed to serve it.
 *
 * Each fetch counts once against the node's limit on waiting requests (requests/wait.c). The bytes
 * of its keys are not counted: they belong to the local caller, or to a peer's message, and there
 * are at most NODE_REQUESTS_MAX such messages of at most FETCH_BYTES_MAX each.
 *
 * A fetch of watch events needs no read index, and skips READING. If the replica has discarded the
 * events, the fetch goes from READY to SCANNING, to prove that its range had none (proof.c). It
 * fails with TL_ERR_COMPACTED if no reachable replica has the events or can prove that.
 *
 * A fetch at a past revision (past.c) skips READING if the replica has applied that revision.
 * Otherwise the read index shows whether the revision exists. Like a fetch of events, it tries the
 * other replicas before it fails with TL_ERR_COMPACTED.
 *
 * Neither kind may get a purged value from a replica that lags. So a replica serves its history
 * only once it has caught up after its start, and a reply that predates a known purge is ignored.
 *
 * Invariants, checked by fetch_check() when a fetch enters a state and when it ends:
 *   1. a fetch that was sent to a peer is in fetches.slots, where the reply finds it by request id.
 *   2. a fetch from a peer is never forwarded to a third node.
 *   3. only key ranges and past revisions are read in several steps.
 */

#include "fetch.h"

#include "trilith/base/alloc.h"

enum fetch_state {
    FETCH_IDLE = 0,
    FETCH_SEEKING = 1, /* looking for a node that can execute the read request */
    FETCH_READING = 2, /* waiting for this node to apply the read index */
    /* Ready to read a row, a lease, an idempotency record or events from the local replica. */
    FETCH_READY = 3,
    /* Reading a key range from the local replica, in time slices that alternate with other
     * reads. */
    FETCH_SCANNING = 4,
    FETCH_PREFETCH = 5, /* waiting for another thread to read the rows of the next step */
    FETCH_ASKED = 6,    /* sent to a peer; waiting for the reply */
    FETCH_LOCKED = 7,   /* waiting for the end of intents that precede the read index */
    FETCH_SHARING = 8,  /* waiting for the runner of its proof */
    FETCH_ENDING = 9,   /* failed; the event loop has yet to report the error to the caller */
};
static_assert(FETCH_ENDING + 1 == NODE_FETCH_STATES_COUNT, "each state has its list");

/* The limit on concurrent read requests from one peer. */
#define PEER_FETCHES_MAX (NODE_REQUESTS_MAX / 4)
/* The time that one iteration of the event loop may spend on range reads. All other reads together
 * get the same amount of time. */
#define TURN_NS 1000000ull
/* A replica serves reads only if it was up to date with its leader this recently. */
#define FRESH_NS 1000000000ull

/* A read request that a peer has sent to this node. */
struct inbound_fetch {
    struct node_fetch fetch;
    struct node *node; /* the local node, which executes the request */
    raft_id peer;
    uint64_t peer_request_id;
    /* A copy of the peer's message; the keys of the decoded request point into it. */
    uint8_t payload[];
};

/* ---- lists and states ---- */

TL_LIST_DEFINE(fetch_list, node_fetch);

static void schedule_check(struct node *node, uint64_t time_ns)
{
    node->fetches.check_ns = TL_MIN(node->fetches.check_ns, time_ns);
}

static void count_as_waiting(struct node *node, const struct node_fetch *fetch)
{
    /* The wait for a read index was counted as a request in place of this fetch, and has ended. */
    node_continue_request(node, fetch->query.group, fetch->query.tenant);
}

static struct node_fetch **slot_of(struct node *node, uint64_t request_id)
{
    return &node->fetches.slots[request_id % NODE_SLOTS_MAX];
}

static void fetch_check(struct node *node, const struct node_fetch *fetch)
{
    TL_ASSERT(fetch->on_done != NULL);
    switch ((enum fetch_state)fetch->state) {
    case FETCH_ASKED:
        /* (1) A read sent to a peer can be found by its request id. */
        TL_ASSERT(*slot_of(node, fetch->query.request_id) == fetch);
        TL_ASSERT(!fetch->is_inbound); /* (2) a peer's read is never forwarded */
        TL_ASSERT(fetch->asked != RAFT_ID_NONE);
        TL_ASSERT(fetch->asked != node->self);
        break;
    case FETCH_READY:
        TL_ASSERT(!node_fetch_is_scan(fetch)); /* (3) key ranges are not read in one step */
        break;
    case FETCH_SCANNING:
        /* (3) Only key ranges and past revisions are read in time slices. */
        TL_ASSERT(node_fetch_is_scan(fetch) || fetch->query.is_at);
        break;
    case FETCH_ENDING:
        TL_ASSERT(!fetch_has_result(fetch->outcome));
        break;
    case FETCH_SEEKING:
    case FETCH_READING:
    case FETCH_PREFETCH:
    case FETCH_LOCKED:
    case FETCH_SHARING:
        break;
    case FETCH_IDLE:
        TL_ASSERT(false); /* a read request is idle only before submission and after its end */
    }
}

static void leave_state(struct node *node, struct node_fetch *fetch)
{
    TL_ASSERT(fetch->state != FETCH_IDLE);
    fetch_list_remove(&node->fetches.lists[fetch->state], fetch);
    if (fetch->state == FETCH_ASKED) *slot_of(node, fetch->query.request_id) = NULL;
    if (fetch->state == FETCH_PREFETCH && node_prefetch_is_waiting(&fetch->prefetch))
        node_prefetch_cancel(node, &fetch->prefetch);
    if (fetch->state == FETCH_READING) {
        node_read_cancel(node, &fetch->read); /* no effect if the wait for a read index has ended */
        count_as_waiting(node, fetch);
    }
    fetch->state = FETCH_IDLE;
}

static void enter_state(struct node *node, struct node_fetch *fetch, enum fetch_state state)
{
    TL_ASSERT(fetch->state == FETCH_IDLE);
    fetch->state = state;
    fetch_list_push(&node->fetches.lists[state], fetch);
    fetch_check(node, fetch);
}

/* Detaches the fetch from its proof, if it has one. The fetches that have waited for it then use
 * the result, or one of them continues the proof. */
static void leave_proof(struct node *node, struct node_fetch *fetch)
{
    if (fetch->proof == NULL) return;
    if (fetch->proof->runner == fetch) {
        fetch->proof->runner = NULL;
        node->requests.has_new |= fetch->proof->fetches_count > 1;
    }
    proof_end(node, fetch);
}

static void forget(struct node *node, struct node_fetch *fetch)
{
    fetch_check(node, fetch);
    leave_state(node, fetch);
    buf_release(TL_TAKE(&fetch->seen));
    leave_proof(node, fetch);
    past_read_end(fetch);
    buf_release(TL_TAKE(&fetch->locked_key));
    node_end_request(node, fetch->query.group, fetch->query.tenant, 0);
}

/* Completes the read request by calling its on_done callback, which may free the request. */
static void finish(struct node *node, struct node_fetch *fetch, enum tl_err err,
                   const struct fetch_result *result)
{
    TL_ASSERT(!fetch_has_result(err) || result != NULL);
    forget(node, fetch);
    fetch->on_done(fetch, err, fetch_has_result(err) ? result : NULL);
}

/* Records that the read request has failed. Its callback is called later, so this function is safe
 * to use while iterating over a list. */
static void finish_later(struct node *node, struct node_fetch *fetch, enum tl_err err)
{
    TL_ASSERT(err != TL_OK);
    TL_ASSERT(fetch->state != FETCH_ENDING);
    leave_state(node, fetch);
    fetch->outcome = err;
    enter_state(node, fetch, FETCH_ENDING);
}

/* Restarts the read request, which will try the next replica after a short delay. */
static void try_again(struct node *node, struct node_fetch *fetch)
{
    TL_ASSERT(!fetch->is_inbound); /* (2) a peer's read is never forwarded */
    leave_state(node, fetch);
    fetch->rows_count = 0;
    buf_release(TL_TAKE(&fetch->seen));
    leave_proof(node, fetch);
    fetch->has_read_index = false;
    past_read_end(fetch);
    buf_release(TL_TAKE(&fetch->locked_key));
    fetch->retry_ns = node->now_ns + NODE_FORWARD_RETRY_NS;
    schedule_check(node, fetch->retry_ns);
    enter_state(node, fetch, FETCH_SEEKING);
}

static void make_ready(struct node *node, struct node_fetch *fetch)
{
    leave_state(node, fetch);
    enter_state(node, fetch, node_fetch_is_scan(fetch) ? FETCH_SCANNING : FETCH_READY);
}

static void on_prefetched(struct node_prefetch *prefetch)
{
    struct node_fetch *fetch = TL_CONTAINER_OF(prefetch, struct node_fetch, prefetch);
    make_ready(fetch->read.context, fetch);
}

/* ---- arrival ---- */

static bool is_below_history(const struct node *node, const struct node_fetch *fetch)
{
    if (!fetch->query.is_at && fetch->query.kind != FETCH_EVENTS) return false;
    const struct history *history = node_history(node, fetch->query.group);
    return history != NULL && fetch->query.position < history_first(history) - 1;
}

static enum tl_err submit(struct node *node, struct node_fetch *fetch)
{
    enum tl_err err = node_admit_request(node);
    if (err != TL_OK) return err;
    TL_ASSERT(fetch->on_done != NULL);
    if (!node_begin_request(node, fetch->query.group, fetch->query.tenant, 0)) return TL_ERR_FULL;

    fetch->submitted_ns = node->now_ns;
    bool is_lease = fetch_has_lease(&fetch->query); /* its keys are read without a time limit */
    fetch->prefetch = (struct node_prefetch){
        .group = fetch->query.group,
        .is_scan = fetch_has_range(&fetch->query) || fetch->query.kind == FETCH_EVENTS || is_lease,
        .is_required = is_lease,
        .describe = node_fetch_describe,
        .on_done = on_prefetched};
    fetch->asked = RAFT_ID_NONE;
    fetch->retry_ns = 0;
    fetch->compacted_count = 0;
    fetch->is_compacted_here = false;
    fetch->purge_index = 0;
    fetch->was_below_history = is_below_history(node, fetch);
    fetch->was_locked = false;
    fetch->has_read_index = false;
    fetch->past = NULL;
    fetch->locked_key = NULL;
    fetch->damaged_at = 0;
    fetch->rows_count = 0;
    fetch->seen = NULL;
    fetch->proof = NULL;
    fetch->read.context = node; /* for on_prefetched(), also if there is no read */

    schedule_check(node, fetch->deadline_ns);
    node->requests.has_new = true;
    enter_state(node, fetch, FETCH_SEEKING);
    return TL_OK;
}

enum tl_err node_fetch(struct node *node, struct node_fetch *fetch)
{
    node_enter(node);
    fetch->state = FETCH_IDLE;
    fetch->is_inbound = false;
    return submit(node, fetch);
}

void node_fetch_cancel(struct node *node, struct node_fetch *fetch)
{
    node_enter(node);
    if (fetch->state != FETCH_IDLE) forget(node, fetch);
}

/* ---- choice of the node ---- */

/* Returns the member's bit in fetch->damaged_at, or 0 if it has no replica of the tablet. A member
 * with a damaged replica of group 0 stops, and so needs no bit. */
static uint32_t bit_of(struct node *node, const struct node_fetch *fetch, raft_id store)
{
    raft_group group = fetch->query.group;
    if (!node_is_sharded(node)) {
        const struct node_peer *peer = node_find_peer(node, store);
        return peer != NULL ? 1u << (peer - node->peers) : 0;
    }
    if (group == 0 || group > TABLETS_COUNT) return 0;
    const struct tablet_replica *replica = placement_replica(node->placement, group, store);
    return replica != NULL ? 1u << (replica - node->placement->tablets[group - 1].replicas) : 0;
}

/* Returns whether the local replica is damaged in a way that keeps it from serving the fetch. */
static bool is_damaged_here(const struct node_group *group, const struct node_fetch *fetch)
{
    bool has_failed = (fetch->damaged_at & bit_of(group->node, fetch, group->node->self)) != 0;
    if (fetch->query.is_at) return node_group_is_damaged(group); /* it has no history */
    return node_group_is_damaged(group) && (has_failed || !node_group_is_confined(group));
}

/* Returns true if this replica is likely to serve a read soon. A replica that is unreadable, still
 * catching up or cut off from its leader is not. */
static bool is_fresh(const struct node_group *group)
{
    TL_ASSERT(group->raft != NULL);
    if (!node_group_is_readable(group) || node_group_defers_reads(group)) return false;
    if (raft_role_of(group->raft) == RAFT_LEADER) return true;
    if (node_group_is_overloaded(group)) return false;
    return group->leader.id != RAFT_ID_NONE && group->leader.caught_up_ns != 0 &&
           group->node->now_ns <
               group->leader.caught_up_ns + FRESH_NS + raft_heartbeat_pause_ns(group->raft);
}

uint32_t node_list_stores(const struct node *node, raft_group group,
                          raft_id out_stores[CLUSTER_MEMBERS_MAX])
{
    TL_ASSERT(node->placement != NULL);
    uint32_t count = 0;
    if (group == 0 || !genesis_is_sharded(&node->placement->genesis)) {
        for (uint32_t i = 0; i < node->peers_count; i++) out_stores[count++] = node->peers[i].id;
        return count;
    }
    TL_ASSERT(group <= TABLETS_COUNT);
    const struct tablet *tablet = &node->placement->tablets[group - 1];
    for (uint32_t i = 0; i < tablet->replicas_count; i++) {
        out_stores[count++] = tablet->replicas[i].store;
    }
    return count;
}

/* Returns the time at which the peer `store` will count as unresponsive, unless another message
 * arrives from it. */
static uint64_t silent_from_ns(struct node *node, raft_id store)
{
    const struct node_peer *peer = node_find_peer(node, store);
    return peer != NULL ? peer->heard_ns + node->options.election_timeout_ns : 0;
}

static bool is_responsive(struct node *node, raft_id store)
{
    return node->now_ns < silent_from_ns(node, store);
}

static bool may_ask(struct node *node, const struct node_fetch *fetch, raft_id store)
{
    const struct node_peer *peer = node_find_peer(node, store);
    if (peer == NULL || store == node->self || !is_responsive(node, store)) return false;
    if (fetch->query.group < NODE_GROUPS_MAX && (peer->damaged >> fetch->query.group & 1) != 0) {
        /* A damaged replica is not the first choice, and has no events. */
        if (fetch->retry_ns == 0 || fetch->query.kind == FETCH_EVENTS) return false;
        if ((fetch->damaged_at & bit_of(node, fetch, store)) != 0) return false;
    }
    return peer->is_up[PEER_CLASS_FORWARD];
}

/* Returns true if damage has kept all reachable replicas from serving the fetch. */
static bool is_damaged_everywhere(struct node *node, const struct node_fetch *fetch)
{
    const struct node_group *group = node_find_group(node, fetch->query.group);
    if (group != NULL ? !is_damaged_here(group, fetch) : fetch->damaged_at == 0) return false;
    raft_id stores[CLUSTER_MEMBERS_MAX];
    uint32_t count = node_list_stores(node, fetch->query.group, stores);
    for (uint32_t i = 0; i < count; i++) {
        const struct node_peer *peer = node_find_peer(node, stores[i]);
        if (peer == NULL || stores[i] == node->self || !peer->is_up[PEER_CLASS_RAFT]) continue;
        bool is_damaged = (peer->damaged >> fetch->query.group & 1) != 0;
        if (!is_damaged || (fetch->damaged_at & bit_of(node, fetch, stores[i])) == 0) return false;
    }
    return true;
}

/* Chooses the peer to send the read request to, or returns RAFT_ID_NONE. The leader is tried first,
 * because a follower would have to ask the leader for the read index. The other replicas follow in
 * round-robin order. */
static raft_id choose_store(struct node *node, const struct node_fetch *fetch)
{
    TL_ASSERT(!fetch->is_inbound); /* (2) a peer's read is never forwarded */
    raft_id stores[CLUSTER_MEMBERS_MAX];
    raft_group group = fetch->query.group;
    uint32_t count = node_list_stores(node, group, stores);
    if (count == 0) return RAFT_ID_NONE;
    raft_id leader = node_tablet_leader(node, group);
    if (fetch->asked == RAFT_ID_NONE && may_ask(node, fetch, leader)) return leader;
    uint32_t first = (uint32_t)(node->forwards.sequence % count);
    for (uint32_t i = 0; i < count; i++) {
        if (stores[i] == fetch->asked) first = i + 1;
    }
    for (uint32_t i = 0; i < count; i++) {
        raft_id store = stores[(first + i) % count];
        if (may_ask(node, fetch, store)) return store;
    }
    return RAFT_ID_NONE;
}

/* Registers the read request in the table of requests sent to peers, and returns the request id by
 * which the reply will find it. The table has a slot for every request that can be waiting. */
static uint64_t allocate_slot(struct node *node, struct node_fetch *fetch)
{
    uint64_t request_id = node_next_sequence(node);
    while (*slot_of(node, request_id) != NULL) request_id = node_next_sequence(node);
    *slot_of(node, request_id) = fetch;
    return request_id;
}

static void ask(struct node *node, struct node_fetch *fetch)
{
    TL_ASSERT(fetch->state == FETCH_SEEKING);
    raft_id store = choose_store(node, fetch);
    if (store == RAFT_ID_NONE || node->now_ns >= fetch->deadline_ns) {
        try_again(node, fetch);
        return;
    }

    uint64_t left_ms = (fetch->deadline_ns - node->now_ns) / 1000000;
    leave_state(node, fetch);
    const struct node_group *group = node_find_group(node, fetch->query.group);
    fetch->is_substitute =
        group != NULL && (node_group_is_damaged(group) || node_group_is_rewound(group));
    fetch->asked = store;
    fetch->query.request_id = allocate_slot(node, fetch);
    fetch->query.timeout_ms = (uint32_t)TL_MIN(left_ms, UINT32_MAX);
    enter_state(node, fetch, FETCH_ASKED);
    schedule_check(node, silent_from_ns(node, store));

    struct buf *frame = fetch_encode(&fetch->query);
    if (!node->io.send(node->io.context, store, PEER_CLASS_FORWARD, frame)) {
        try_again(node, fetch); /* the message could not be sent */
        return;
    }
    node->metrics.frames_sent_count++;
}

/* Returns the time at which the fetch fails. A peer must learn of a lock before its own
 * deadline. A SHARING fetch does not fail then, but checks has_time_for_proof(). */
static uint64_t deadline_of(const struct node *node, const struct node_fetch *fetch)
{
    if (fetch->state == FETCH_SHARING) return fetch->deadline_ns - fetch->proof_timeout_ns / 2;
    if (fetch->state != FETCH_LOCKED || !fetch->is_inbound) return fetch->deadline_ns;
    return node_lock_deadline_ns(node, fetch->submitted_ns, fetch->deadline_ns, 0);
}

static void wait_for_lock(struct node *node, struct node_fetch *fetch)
{
    fetch->was_locked = true;
    leave_state(node, fetch);
    enter_state(node, fetch, FETCH_LOCKED);
    schedule_check(node, deadline_of(node, fetch));
}

/* Continues the fetches whose locks are gone, and those whose replica would not notice that. */
static void check_locked(struct node *node)
{
    for (struct node_fetch *fetch = node->fetches.lists[FETCH_LOCKED].first, *next; fetch != NULL;
         fetch = next) {
        next = fetch->next;
        const struct node_group *group = node_find_group(node, fetch->query.group);
        if (node_read_is_valid(node, &fetch->read) && is_fresh(group)) {
            if (!node_fetch_is_locked(group, fetch)) make_ready(node, fetch);
        } else if (fetch->is_inbound) {
            finish_later(node, fetch, TL_ERR_LOCKED);
        } else {
            try_again(node, fetch);
        }
    }
}

/* Continues the fetches whose proof has lost its runner. */
static void check_sharing(struct node *node)
{
    for (struct node_fetch *fetch = node->fetches.lists[FETCH_SHARING].first, *next; fetch != NULL;
         fetch = next) {
        next = fetch->next;
        if (fetch->proof->runner == NULL) make_ready(node, fetch);
    }
}

static void on_read_ready(struct node_read *read, enum tl_err err)
{
    struct node_fetch *fetch = TL_CONTAINER_OF(read, struct node_fetch, read);
    struct node *node = read->context;
    if (err == TL_OK) {
        const struct node_group *group = node_find_group(node, read->group);
        fetch->has_read_index = true;
        (node_fetch_is_locked(group, fetch) ? wait_for_lock : make_ready)(node, fetch);
    } else if (fetch->is_inbound || err == TL_ERR_STOPPING || err == TL_ERR_DIVERGED) {
        finish_later(node, fetch, err);
    } else {
        try_again(node, fetch);
    }
}

/* Starts a linearizable read on the local replica. The read times out after one election timeout,
 * because a replica that gets no read index by then has probably lost its leader. */
static void read_here(struct node *node, struct node_fetch *fetch)
{
    TL_ASSERT(fetch->state == FETCH_SEEKING);
    leave_state(node, fetch);
    fetch->read = (struct node_read){
        .group = fetch->query.group,
        .consistency = NODE_LINEARIZABLE,
        .deadline_ns = TL_MIN(fetch->deadline_ns, node->now_ns + node->options.election_timeout_ns),
        .awaits_leader = true,
        .accepts_damage = true,
        .tenant = fetch->query.tenant,
        .on_ready = on_read_ready,
        .context = node,
    };
    bool is_ready = false;
    /* node_read() counts the request as waiting again, so avoid counting it twice. */
    node_end_request(node, fetch->query.group, fetch->query.tenant, 0);
    enum tl_err err = node_read(node, &fetch->read, &is_ready);
    TL_ASSERT(err != TL_OK || !is_ready); /* a linearizable read always needs a Raft read round */
    enter_state(node, fetch, FETCH_READING);
    if (err != TL_OK) finish_later(node, fetch, err);
}

/* Returns true if the read request should fail because it has waited long enough and a
 * majority of the group's voters is unreachable. */
static bool should_abort(struct node *node, const struct node_fetch *fetch)
{
    TL_ASSERT(fetch->state == FETCH_SEEKING);
    if (fetch->awaits_leader || fetch->is_inbound) return false;
    const struct node_group *group = node_find_route(node, fetch->query.group);
    return node->now_ns >= node_group_leader_wait_end_ns(group, fetch->submitted_ns) &&
           !node_group_hears_voters(group);
}

/* Returns true if the local replica can serve a request for the key changes after a given
 * revision: it has applied a later revision, and is not yet known to have discarded the changes. */
static bool has_events_here(const struct node *node, const struct node_fetch *fetch)
{
    const struct fetch *asked = &fetch->query;
    const struct node_group *group = node_find_group(node, asked->group);
    if (fetch->is_compacted_here || node_history(node, asked->group) == NULL) return false;
    return node_group_has_caught_up(group) && group->state.group.revision > asked->position;
}

static bool is_compacted_everywhere(struct node *node, const struct node_fetch *fetch)
{
    raft_id stores[CLUSTER_MEMBERS_MAX];
    uint32_t count = node_list_stores(node, fetch->query.group, stores);
    uint32_t askable_count = 0;
    for (uint32_t i = 0; i < count; i++) askable_count += may_ask(node, fetch, stores[i]) ? 1 : 0;
    if (askable_count > 0) return fetch->compacted_count >= askable_count;
    return fetch->is_compacted_here || fetch->compacted_count > 0;
}

/* Ends a fetch whose events no reachable replica had, unless a backfill has brought them since.
 * A node that has restarted may also lack connections yet. So during a backfill the fetch waits for
 * the first peer until its deadline, and for the others briefly. */
static void maybe_end_compacted(struct node *node, struct node_fetch *fetch)
{
    raft_group group = fetch->query.group;
    if (fetch->was_below_history && node_history(node, group) != NULL &&
        !is_below_history(node, fetch)) {
        fetch->was_below_history = fetch->is_compacted_here = false;
    } else if (!node_is_backfilling(node, group) ||
               (fetch->compacted_count > 0 &&
                node->now_ns >= fetch->submitted_ns + NODE_LEADER_WAIT_NS)) {
        finish_later(node, fetch, TL_ERR_COMPACTED);
        return;
    }
    fetch->compacted_count = 0;
    try_again(node, fetch);
}

static void seek_events(struct node *node, struct node_fetch *fetch)
{
    if (has_events_here(node, fetch)) {
        make_ready(node, fetch);
    } else if (fetch->is_inbound) {
        finish_later(node, fetch, TL_ERR_FOREIGN);
    } else if (is_compacted_everywhere(node, fetch)) {
        maybe_end_compacted(node, fetch);
    } else {
        ask(node, fetch);
    }
}

/* Asks the replicas of the fetch's group for frames at the full rate. Returns true if the fetch
 * should wait for the first of these frames: from the leader, or from all replicas if the fetch
 * fails when none of them has the history. */
static bool awaits_frames(struct node *node, const struct node_fetch *fetch)
{
    raft_group group = fetch->query.group;
    if (fetch->is_inbound || !node_is_sharded(node)) return false;
    raft_id leader = node_tablet_leader(node, group);
    node_pace_need(node, leader);
    if (group == 0) return false;
    raft_id stores[CLUSTER_MEMBERS_MAX];
    uint32_t count = node_list_stores(node, group, stores);
    bool needs_all = fetch->query.is_at || fetch->query.kind == FETCH_EVENTS;
    bool is_waiting = false;
    for (uint32_t i = 0; i < count; i++) {
        node_pace_need(node, stores[i]);
        if (needs_all || stores[i] == leader) is_waiting |= node_pace_is_awaited(node, stores[i]);
    }
    if (is_waiting) schedule_check(node, node->now_ns + NODE_FORWARD_RETRY_NS);
    return is_waiting;
}

void node_fetches_seek(struct node *node)
{
    struct node_fetch *next = NULL;
    for (struct node_fetch *fetch = node->fetches.lists[FETCH_SEEKING].first; fetch != NULL;
         fetch = next) {
        next = fetch->next;
        if (node->now_ns < fetch->retry_ns || awaits_frames(node, fetch)) continue;

        /* The local replica is preferred. A peer's fetch that it cannot serve is refused, and that
         * peer tries the next replica (2). */
        const struct node_group *group = node_find_group(node, fetch->query.group);
        if (fetch->query.kind == FETCH_EVENTS) {
            seek_events(node, fetch);
        } else if (fetch->query.is_at && past_read_is_possible(group, fetch)) {
            make_ready(node, fetch);
        } else if (fetch->query.is_at && is_compacted_everywhere(node, fetch)) {
            maybe_end_compacted(node, fetch);
        } else if (group != NULL && is_fresh(group) && !is_damaged_here(group, fetch) &&
                   !fetch->is_compacted_here) {
            read_here(node, fetch);
        } else if (fetch->is_inbound && group == NULL) {
            finish_later(node, fetch, TL_ERR_FOREIGN);
        } else if (fetch->is_inbound) {
            bool is_damaged = is_damaged_here(group, fetch);
            finish_later(node, fetch, is_damaged ? TL_ERR_DAMAGED : TL_ERR_NO_LEADER);
        } else if (is_damaged_everywhere(node, fetch)) {
            finish_later(node, fetch, TL_ERR_DAMAGED);
        } else if (should_abort(node, fetch)) {
            finish_later(node, fetch, TL_ERR_NO_QUORUM);
        } else {
            ask(node, fetch);
        }
    }
}

/* ---- outcomes ---- */

/* Completes the read request, or repeats it if the row may be stale. This node may have
 * acknowledged a write without a quorum, and had the group commit it later. A row from a replica
 * that has not applied that write yet would hide the client's own write. */
static void handle_result(struct node *node, struct node_fetch *fetch, enum tl_err err,
                          const struct fetch_result *result)
{
    raft_group group = fetch->query.group;
    bool is_own_row = !fetch->is_inbound && fetch->query.kind == FETCH_ROW && !fetch->query.is_at &&
                      fetch_has_result(err);
    if (is_own_row && group < NODE_GROUPS_MAX && result->applied < node->outbox.executed[group]) {
        try_again(node, fetch);
    } else {
        finish(node, fetch, err, result);
    }
}

/* Restarts a request for which one replica lacks the events. The next peer is asked at
 * once. */
static void handle_compacted(struct node *node, struct node_fetch *fetch)
{
    try_again(node, fetch);
    fetch->retry_ns = 0;
    node->requests.has_new = true;
}

/* Returns true if the fetch now waits for a prefetch. */
static bool maybe_prefetch(struct node *node, struct node_fetch *fetch)
{
    if (!node_prefetch_begin(node, &fetch->prefetch)) return false;
    leave_state(node, fetch);
    enter_state(node, fetch, FETCH_PREFETCH);
    return true;
}

/* Returns whether an unfinished proof may continue. The proof for a watch of this node takes as
 * long as its range needs, so its deadline moves. A peer and a probe wait only until their own
 * deadlines, so these proofs get half of the time, and leave the rest for the other replicas. */
static bool has_time_for_proof(const struct node *node, struct node_fetch *fetch)
{
    if (fetch->is_inbound || fetch->query.is_probe) {
        return node->now_ns + fetch->proof_timeout_ns / 2 < fetch->deadline_ns;
    }
    fetch->deadline_ns = node->now_ns + fetch->proof_timeout_ns;
    return true;
}

/* Judges whether a step that has used the local history, with this result, needs a longer one. */
static void note_history_use(struct node *node, const struct node_fetch *fetch, enum tl_err err)
{
    if (err == TL_ERR_COMPACTED) {
        node_demand_history(node, NODE_HISTORY_READ);
    } else {
        node_note_history_read(node, fetch->query.group, fetch->query.position);
    }
}

/* Executes one step of a fetch of events. Returns TL_ERR_BUSY if further steps follow. */
static enum tl_err step_events(struct node *node, struct node_fetch *fetch, uint64_t limit_ns,
                               struct fetch_result *out_result)
{
    struct node_group *group = node_find_group(node, fetch->query.group);
    if (fetch->state == FETCH_READY) {
        enum tl_err err = node_group_fetch_events(group, &fetch->query, out_result);
        if (err == TL_ERR_BUSY) make_ready(node, fetch);
        if (err != TL_ERR_COMPACTED || !proof_begin(group, fetch)) return err;
        fetch->proof_timeout_ns = fetch->deadline_ns - TL_MIN(fetch->deadline_ns, node->now_ns);
        make_ready(node, fetch);
        return TL_ERR_BUSY;
    }

    struct proof *proof = fetch->proof;
    if (proof->runner == NULL) proof->runner = fetch;
    if (proof->runner == fetch) {
        if (!proof->found.has_read_rows && maybe_prefetch(node, fetch)) return TL_ERR_BUSY;
        enum tl_err err = proof_step(group, fetch, limit_ns, out_result);
        node->metrics.watch_proofs_count += err == TL_OK && !fetch->query.is_probe;
        if (err != TL_ERR_BUSY) return err;
    }

    if (!has_time_for_proof(node, fetch)) {
        /* After a probe, the watch itself reports whether it can resume. */
        *out_result = (struct fetch_result){.applied = group->state.group.index,
                                            .revision = fetch->query.position,
                                            .time_us = group->state.group.time_us,
                                            .has_events = true};
        return fetch->query.is_probe ? TL_OK : TL_ERR_COMPACTED;
    }
    leave_state(node, fetch);
    enter_state(node, fetch, proof->runner == fetch ? FETCH_SCANNING : FETCH_SHARING);
    schedule_check(node, deadline_of(node, fetch));
    return TL_ERR_BUSY;
}

static void execute_events(struct node *node, struct node_fetch *fetch, uint64_t limit_ns)
{
    struct fetch_result result;
    /* The read fails with this error if the local replica was removed after the read was queued. */
    enum tl_err err = TL_ERR_FOREIGN;
    if (node->digests.is_diverged) {
        err = TL_ERR_DIVERGED;
    } else if (has_events_here(node, fetch)) {
        err = step_events(node, fetch, limit_ns, &result);
        note_history_use(node, fetch, err);
    }
    if (err == TL_ERR_BUSY || node->is_failed) return;
    if (err == TL_OK || err == TL_ERR_DIVERGED || fetch->is_inbound) {
        finish(node, fetch, err, &result);
        return;
    }
    fetch->is_compacted_here = err == TL_ERR_COMPACTED;
    (fetch->is_compacted_here ? handle_compacted : try_again)(node, fetch);
}

/* Returns whether a read index has shown that the fetch's revision does not exist yet. */
static bool is_ahead(const struct node *node, const struct node_fetch *fetch)
{
    return fetch->query.is_at && fetch->has_read_index && node_read_is_valid(node, &fetch->read) &&
           node_find_group(node, fetch->query.group)->state.group.revision < fetch->query.position;
}

static void execute_one(struct node *node, struct node_fetch *fetch, uint64_t limit_ns)
{
    TL_ASSERT(fetch->state == FETCH_READY || fetch->state == FETCH_SCANNING);
    if (fetch->query.kind == FETCH_EVENTS) {
        execute_events(node, fetch, limit_ns);
        return;
    }

    struct node_group *group = node_find_group(node, fetch->query.group);
    if (is_ahead(node, fetch)) {
        finish_later(node, fetch, TL_ERR_AHEAD);
        return;
    }
    bool is_valid = fetch->query.is_at ? past_read_is_possible(group, fetch)
                                       : node_read_is_valid(node, &fetch->read);
    if (node->digests.is_diverged || (!is_valid && fetch->is_inbound)) {
        finish_later(node, fetch, node->digests.is_diverged ? TL_ERR_DIVERGED : TL_ERR_FOREIGN);
        return;
    }
    /* The local replica was removed or damaged after the read index was obtained. */
    if (!is_valid) {
        try_again(node, fetch);
        return;
    }

    if (maybe_prefetch(node, fetch)) return;
    struct fetch_result result;
    bool is_done = false;
    enum tl_err err = node_group_fetch(group, fetch, limit_ns, &result, &is_done);
    if (node->is_failed) return;
    if (fetch->query.is_at) note_history_use(node, fetch, err);
    /* The next page needs the same position, and the client may take long to request it. */
    if (fetch->query.is_at && fetch->query.kind == FETCH_PAGE && err == TL_OK && !result.is_last)
        node_demand_history(node, NODE_HISTORY_READ);

    if (err == TL_ERR_DAMAGED && !fetch->is_inbound) {
        fetch->damaged_at |= bit_of(node, fetch, node->self);
        try_again(node, fetch);
        return;
    }
    if (err == TL_ERR_COMPACTED && !fetch->is_inbound) {
        fetch->is_compacted_here = true;
        handle_compacted(node, fetch);
        return;
    }
    if (err == TL_OK && result.has_lease && node_fetch_lease_is_locked(group, fetch, result.rows)) {
        wait_for_lock(node, fetch);
        return;
    }

    if (err != TL_OK || is_done) {
        handle_result(node, fetch, err, &result);
        return;
    }
    make_ready(node, fetch); /* at the end of the list, so that other scans get time */
}

/* Returns the first read request in `state`, or NULL. Skips requests that a test delays on
 * purpose. */
static struct node_fetch *find_due(struct node *node, enum fetch_state state)
{
    const struct node_io *io = &node->io;
    struct node_fetch *fetch = node->fetches.lists[state].first;
    while (fetch != NULL && io->delays_fetch != NULL &&
           io->delays_fetch(io->context, &fetch->query)) {
        fetch = fetch->next;
    }
    return fetch;
}

/* Executes the read requests in `state` for up to TURN_NS, but at least one request. */
static void execute_all(struct node *node, enum fetch_state state)
{
    struct node_fetch *fetch = find_due(node, state);
    if (fetch == NULL) return;
    uint64_t limit_ns = node_monotonic_ns(node) + TURN_NS;
    do {
        execute_one(node, fetch, limit_ns);
        fetch = find_due(node, state);
    } while (fetch != NULL && !node->is_failed && node_monotonic_ns(node) < limit_ns);
    /* The next iteration of the event loop executes the remaining requests. */
    if (fetch != NULL) node->requests.has_new = true;
}

static void expire_one(struct node *node, struct node_fetch *fetch)
{
    TL_ASSERT(fetch->state != FETCH_ENDING);
    if (fetch->state == FETCH_SHARING && node->now_ns >= deadline_of(node, fetch)) {
        make_ready(node, fetch);
        node->requests.has_new = true;
    } else if (node->now_ns >= deadline_of(node, fetch)) {
        finish_later(node, fetch, fetch->was_locked ? TL_ERR_LOCKED : TL_ERR_TIMEOUT);
        return;
    }
    schedule_check(node, deadline_of(node, fetch));
    if (fetch->state == FETCH_ASKED) {
        if (is_responsive(node, fetch->asked)) {
            schedule_check(node, silent_from_ns(node, fetch->asked));
        } else {
            try_again(node, fetch);
        }
    } else if (fetch->state == FETCH_SEEKING) {
        /* A request that has found no replica yet fails early if the group's quorum is
         * unreachable. */
        if (should_abort(node, fetch)) {
            finish_later(node, fetch, TL_ERR_NO_QUORUM);
        } else if (node->now_ns < fetch->retry_ns || !awaits_frames(node, fetch)) {
            schedule_check(node, fetch->retry_ns);
        }
    }
}

static void expire(struct node *node)
{
    if (node->now_ns < node->fetches.check_ns) return;
    node->fetches.check_ns = NODE_NEVER;
    for (uint32_t state = FETCH_SEEKING; state < FETCH_ENDING; state++) {
        struct node_fetch *next = NULL;
        for (struct node_fetch *fetch = node->fetches.lists[state].first; fetch != NULL;
             fetch = next) {
            next = fetch->next;
            expire_one(node, fetch);
        }
    }
}

void node_fetches_step(struct node *node)
{
    check_locked(node);
    check_sharing(node);
    execute_all(node, FETCH_READY);
    if (!node->is_failed) execute_all(node, FETCH_SCANNING);
    expire(node);
    const struct fetch_list *ending = &node->fetches.lists[FETCH_ENDING];
    while (ending->first != NULL && !node->is_failed) {
        finish(node, ending->first, (enum tl_err)ending->first->outcome, NULL);
    }
    node->requests.check_ns = TL_MIN(node->requests.check_ns, node->fetches.check_ns);
}

/* Returns the index of the last purge that the local replica has applied, or 0. */
static raft_index purge_index_here(const struct node *node, raft_group id)
{
    const struct node_group *group = node_find_group(node, id);
    if (group == NULL || group->state.history == NULL) return 0;
    return history_purges(group->state.history)->index;
}

/* Returns whether a peer's result may have values from its history that are known to be purged. */
static bool predates_purge(const struct node *node, const struct node_fetch *fetch,
                           const struct fetch_result *result)
{
    if (result->rows.count == 0 || (!fetch->query.is_at && !result->has_events)) return false;
    return result->applied < TL_MAX(fetch->purge_index, purge_index_here(node, fetch->query.group));
}

enum tl_err node_on_fetch_reply(struct node *node, raft_id peer, struct bytes payload)
{
    struct fetch_reply reply;
    enum tl_err err = fetch_reply_decode(payload, &reply);
    if (err != TL_OK) return err;

    struct node_fetch *fetch = *slot_of(node, reply.request_id);
    /* Ignore a late reply to a request that has ended or has been restarted. */
    if (fetch == NULL || fetch->query.request_id != reply.request_id) return TL_OK;
    if (fetch->asked != peer) return TL_ERR_INVALID;
    TL_ASSERT(fetch->state == FETCH_ASKED);
    if (reply.err == TL_OK && !fetch_is_served(&fetch->query, &reply.result)) return TL_ERR_INVALID;

    fetch->purge_index = TL_MAX(fetch->purge_index, reply.purge_index);
    if (reply.err == TL_OK && predates_purge(node, fetch, &reply.result))
        reply.err = TL_ERR_COMPACTED;

    if (reply.err == TL_OK || (reply.err == TL_ERR_NOT_FOUND && fetch->query.kind == FETCH_ROW)) {
        struct node_group *group = node_find_group(node, fetch->query.group);
        if (fetch->is_substitute && group != NULL)
            node_group_note_fetched(group, reply.result.applied);
        handle_result(node, fetch, reply.err, &reply.result);
    } else if (reply.err == TL_ERR_AHEAD && fetch->query.is_at) {
        finish(node, fetch, reply.err, NULL);
    } else if (reply.err == TL_ERR_COMPACTED) {
        fetch->compacted_count++;
        handle_compacted(node, fetch);
    } else {
        fetch->was_locked |= reply.err == TL_ERR_LOCKED;
        if (reply.err == TL_ERR_DAMAGED) fetch->damaged_at |= bit_of(node, fetch, peer);
        try_again(node, fetch);
    }
    return TL_OK;
}

/* ---- fetches of peers ---- */

static struct inbound_fetch *inbound_of(struct node_fetch *fetch)
{
    TL_ASSERT(fetch->is_inbound);
    return TL_CONTAINER_OF(fetch, struct inbound_fetch, fetch);
}

/* Returns the counter of the peer's read requests that this node is executing. Returns NULL if all
 * counters are in use by other peers. */
static uint32_t *count_of(struct node *node, raft_id peer)
{
    TL_ASSERT(peer != node->self);
    uint32_t free_place = CLUSTER_MEMBERS_MAX;
    for (uint32_t i = 0; i < CLUSTER_MEMBERS_MAX; i++) {
        if (node->fetches.inbound[i].count == 0) {
            free_place = i;
        } else if (node->fetches.inbound[i].peer == peer) {
            return &node->fetches.inbound[i].count;
        }
    }
    if (free_place == CLUSTER_MEMBERS_MAX) return NULL;
    node->fetches.inbound[free_place].peer = peer;
    return &node->fetches.inbound[free_place].count;
}

static void send_reply(struct node *node, raft_id peer, struct fetch_reply reply)
{
    if (node->is_failed) return;
    node->metrics.frames_sent_count++;
    struct buf *frame = fetch_reply_encode(&reply);
    if (node->io.send(node->io.context, peer, PEER_CLASS_FORWARD, frame) || reply.err != TL_OK)
        return;
    /* The send queue is too full for the result, but a short error reply may still fit. If the send
     * has failed because the connection is lost, the peer detects that itself. */
    reply.err = TL_ERR_FULL;
    (void)node->io.send(node->io.context, peer, PEER_CLASS_FORWARD, fetch_reply_encode(&reply));
}

static void destroy_inbound(struct inbound_fetch *inbound)
{
    uint32_t *count = count_of(inbound->node, inbound->peer);
    TL_ASSERT(count != NULL);
    TL_ASSERT(*count > 0);
    (*count)--;
    free(inbound);
}

static void on_inbound_done(struct node_fetch *fetch, enum tl_err err,
                            const struct fetch_result *result)
{
    struct inbound_fetch *inbound = inbound_of(fetch);
    TL_ASSERT(err != TL_OK || result != NULL);
    struct fetch_reply reply = {.request_id = inbound->peer_request_id, .err = err};
    if (result != NULL) reply.result = *result;
    if (err == TL_ERR_COMPACTED)
        reply.purge_index = purge_index_here(inbound->node, fetch->query.group);
    send_reply(inbound->node, inbound->peer, reply);
    destroy_inbound(inbound);
}

enum tl_err node_on_fetch(struct node *node, raft_id peer, struct bytes payload)
{
    struct fetch fetch;
    enum tl_err err = fetch_decode(payload, &fetch);
    if (err != TL_OK) return err;
    if (fetch.group > TABLETS_COUNT) {
        send_reply(node, peer,
                   (struct fetch_reply){.request_id = fetch.request_id, .err = TL_ERR_NOT_LEADER});
        return TL_OK;
    }

    uint32_t *count = count_of(node, peer);
    /* A tenant with few requests is not refused because another tenant has filled the limit. */
    bool is_exempt = fetch.tenant != 0 &&
                     node->requests.tenants.loads[fetch.tenant].count < PEER_FETCHES_MAX / 4;
    if (count == NULL || (*count >= PEER_FETCHES_MAX && !is_exempt)) {
        send_reply(node, peer,
                   (struct fetch_reply){.request_id = fetch.request_id, .err = TL_ERR_FULL});
        return TL_OK;
    }

    struct inbound_fetch *inbound = xcalloc(1, sizeof *inbound + payload.count);
    memcpy(inbound->payload, payload.data, payload.count);
    err = fetch_decode(bytes_make(inbound->payload, payload.count), &inbound->fetch.query);
    /* The payload is a copy of bytes that have already been decoded successfully. */
    TL_ASSERT(err == TL_OK);
    inbound->node = node;
    inbound->peer = peer;
    inbound->peer_request_id = fetch.request_id;
    inbound->fetch.deadline_ns = node->now_ns + (uint64_t)fetch.timeout_ms * 1000000;
    inbound->fetch.on_done = on_inbound_done;
    inbound->fetch.is_inbound = true;

    (*count)++;
    err = submit(node, &inbound->fetch);
    if (err != TL_OK) on_inbound_done(&inbound->fetch, err, NULL);
    return TL_OK;
}

/* ---- lost connections, and closing ---- */

void node_fetches_link_lost(struct node *node, raft_id peer)
{
    for (uint32_t state = FETCH_SEEKING; state < NODE_FETCH_STATES_COUNT; state++) {
        struct node_fetch *next = NULL;
        for (struct node_fetch *fetch = node->fetches.lists[state].first; fetch != NULL;
             fetch = next) {
            next = fetch->next;
            if (state == FETCH_ASKED && fetch->asked == peer) {
                try_again(node, fetch);
            } else if (fetch->is_inbound && inbound_of(fetch)->peer == peer) {
                /* The disconnected peer no longer waits for a reply to its request. */
                forget(node, fetch);
                destroy_inbound(inbound_of(fetch));
            }
        }
    }
}

void node_fetches_close(struct node *node)
{
    TL_ASSERT(node->is_failed);
    for (uint32_t state = FETCH_SEEKING; state < NODE_FETCH_STATES_COUNT; state++) {
        const struct fetch_list *list = &node->fetches.lists[state];
        while (list->first != NULL) finish(node, list->first, TL_ERR_STOPPING, NULL);
    }
    proofs_trim(node, 0);
    buf_release(node->fetches.rows);
}
