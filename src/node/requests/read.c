/* read.c - decides when this replica may serve a read.
 *
 * That depends on the consistency that the client asks for:
 *
 *   linearizable  The read waits for a Raft read index to be requested (state GATHERING), to be
 *                 confirmed by a quorum (ASKED), and to be applied here (CONFIRMED).
 *   causal        The same, but the read is served earlier if the timestamp of the last applied
 *                 entry reaches the newest timestamp that the client has seen.
 *   local         The read is served at once, and may be stale.
 *
 * After a crash a replica lacks entries that it had applied, and a new replica is empty. So a
 * replica of a data group serves no read until it has caught up once: it has applied the read index
 * of a round that this process began. Until then a local read is refused, and a causal read waits
 * like a linearizable one. After a clean stop the table has the earlier state, and serves at once.
 *
 * A repair or defragmentation replaces the table by an older copy. Reads of all three kinds then
 * wait until the replica has caught up with the reads that this node has already served.
 *
 * If the quorum is unreachable, some reads may be served without it (tentative.c).
 *
 * A "round" is one request for a read index. It is shared by the reads that arrived in the same
 * iteration of the event loop, and begins after they have arrived (Raft thesis 6.4). A read never
 * joins a round in progress, because the peers may have confirmed the leader before the read
 * arrived, and the read could then miss a newer leader's writes (compare etcd-io/etcd#20418).
 *
 * Invariants, checked by read_check():
 *   1. a read has a round number in the states ASKED and CONFIRMED, and none before.
 *   2. the linearizable reads of a group are ordered by round; reads without a round come last.
 */

#include "requests.h"

#define RECENT_AGE_MS 250u /* the age up to which a replica is taken to follow its leader */

enum read_state {
    READ_IDLE = 0,
    READ_GATHERING = 1, /* waiting for the event loop to request a Raft read index */
    READ_ASKED = 2,     /* waiting for a quorum to confirm the Raft read index */
    READ_CONFIRMED = 3, /* waiting for the applied index to reach read_index */
    READ_ENDING = 4,
};

TL_LIST_DEFINE(read_list, node_read);

static void read_check(const struct node_read *read)
{
    TL_ASSERT(read->on_ready != NULL);
    /* (1) No read index has been requested for the read yet. */
    if (read->state == READ_GATHERING) TL_ASSERT(read->round == 0);
    if (read->state == READ_ASKED || read->state == READ_CONFIRMED)
        TL_ASSERT(read->round > 0); /* (1) a read index has been requested for the read */
}

static struct read_list *list_of(struct node *node, const struct node_read *read)
{
    TL_ASSERT(read->state != READ_IDLE);
    if (read->state == READ_ENDING) return &node->requests.reads_ending;
    struct node_group *group = node_find_group(node, read->group);
    TL_ASSERT(group != NULL); /* the reads of a replica end before it is destroyed */
    if (read->consistency == NODE_LINEARIZABLE) return &group->reads.linearizable;
    return &group->reads.causal;
}

static void forget(struct node *node, struct node_read *read)
{
    read_check(read);
    read_list_remove(list_of(node, read), read);
    read->state = READ_IDLE;
    node_end_request(node, read->group, read->tenant, 0);
}

/* Records the read's outcome. node_deliver_reads() calls the read's callback later, so this
 * function is safe to use while iterating over a list. */
static void finish_later(struct node *node, struct node_read *read, enum tl_err err)
{
    read_check(read);
    TL_ASSERT(read->state != READ_ENDING);
    read_list_remove(list_of(node, read), read);
    read->state = READ_ENDING;
    read->outcome = err;
    read_list_push(&node->requests.reads_ending, read);
}

static void count_read(struct node *node, enum node_consistency consistency)
{
    switch (consistency) {
    case NODE_LINEARIZABLE:
        node->metrics.reads_linearizable_count++;
        break;
    case NODE_CAUSAL:
        node->metrics.reads_causal_count++;
        break;
    case NODE_LOCAL:
        node->metrics.reads_local_count++;
        break;
    }
}

static void finish(struct node *node, struct node_read *read)
{
    TL_ASSERT(read->state == READ_ENDING || node->is_failed);
    enum tl_err err = (enum tl_err)read->outcome;
    forget(node, read);
    if (err == TL_OK && read->is_tentative) {
        node->metrics.reads_tentative_count++;
    } else if (err == TL_OK) {
        count_read(node, read->consistency);
        histogram_add(&node->metrics.read_us, (node->now_ns - read->submitted_ns) / 1000);
    } else {
        node->metrics.reads_failed_count++;
    }
    read->on_ready(read, err);
}

void node_deliver_reads(struct node *node)
{
    while (node->requests.reads_ending.first != NULL && !node->is_failed) {
        TL_ASSERT(node->requests.reads_ending.first->state == READ_ENDING);
        finish(node, node->requests.reads_ending.first);
    }
}

static void bind_to_replica(struct node_read *read, const struct node_group *group)
{
    read->replica = group != NULL ? group->replica.id : RAFT_ID_NONE;
    read->read_index = group != NULL ? group->state.group.index : 0;
}

static bool may_serve(const struct node_group *group, const struct node_read *read)
{
    return read->accepts_damage ? node_group_is_readable(group) : !node_group_is_damaged(group);
}

bool node_read_is_valid(const struct node *node, const struct node_read *read)
{
    const struct node_group *group = node_find_group(node, read->group);
    return group != NULL && group->replica.id == read->replica && may_serve(group, read) &&
           group->state.group.index >= read->read_index && !node_group_lags_reads(group);
}

/* ---- catching up once ---- */

bool node_group_has_caught_up(const struct node_group *group)
{
    return group->id == 0 || group->reads.has_caught_up;
}

static void note_catching_up(struct node_group *group)
{
    struct group_reads *reads = &group->reads;
    if (reads->first_round == 0 || reads->first_round > group->core.reads_ready_round) return;
    if (reads->first_index == 0) reads->first_index = group->core.read_index;
    if (group->state.group.index >= reads->first_index) reads->has_caught_up = true;
}

void node_reads_record_stop(const struct node *node)
{
    raft_index indexes[NODE_GROUPS_MAX] = {};
    for (uint32_t i = 0; i < node->groups_count; i++) {
        const struct node_group *group = node->groups[i];
        raft_index served = TL_MAX(group->flush.stop_index, group->reads.fetched_index);
        if (group->reads.has_caught_up && !node_group_is_rewound(group) &&
            group->flush.durable_index >= served) {
            indexes[group->id] = group->flush.durable_index;
        }
    }
    data_dir_set_stopped(node->store.data_dir, indexes, NODE_GROUPS_MAX);
}

void node_reads_resume(struct node *node, const raft_index stopped[NODE_GROUPS_MAX])
{
    for (uint32_t i = 0; i < node->groups_count; i++) {
        struct node_group *group = node->groups[i];
        group->reads.has_caught_up = stopped[group->id] != 0 && !node_group_is_damaged(group) &&
                                     stopped[group->id] == group->state.group.index;
    }
}

enum node_lag node_lag(const struct node *node, raft_group id)
{
    const struct node_group *group = node_find_group(node, id);
    if (group == NULL || !node_group_has_caught_up(group)) return NODE_LAG_LARGE;
    struct raft_status status;
    raft_get_status(group->raft, &status);
    if (status.leader_commit <= status.last && !node_group_lags_reads(group) &&
        node_group_age_ms(group) <= RECENT_AGE_MS) {
        return NODE_LAG_SMALL;
    }
    for (uint32_t i = 0; i < SNAPSHOT_RECEIVING_MAX; i++) {
        const struct node_receiving *receiving = &node->snapshots.receivings[i];
        if (receiving->state == RECEIVING_STAGING && receiving->group == id &&
            receiving->peer != node->self) {
            return NODE_LAG_LARGE;
        }
    }
    return NODE_LAG_UNKNOWN;
}

/* ---- reads ---- */

/* Returns whether the read needs no read index. */
static bool is_covered(const struct node_group *group, const struct node_read *read)
{
    if (read->consistency == NODE_LOCAL) return true;
    return read->consistency == NODE_CAUSAL && node_group_has_caught_up(group) &&
           group->state.group.time_us >= read->causal_token_us;
}

static bool may_serve_locally(const struct node_group *group, const struct node_read *read)
{
    return node_group_has_caught_up(group) ||
           (read->accepts_rollback && group->state.group.index >= group->core.replay_target);
}

enum tl_err node_read(struct node *node, struct node_read *read, bool *out_is_ready)
{
    node_enter(node);
    read->state = READ_IDLE;
    read->is_tentative = false;

    enum tl_err err = node_admit_request(node);
    /* TL_ERR_OTHER_CLUSTER means that this node runs as a one-node cluster although another cluster
     * lists it as a member, probably because its disk was wiped. Reads with local consistency still
     * work, so that the operator can save its keys before resetting it. */
    if (err == TL_ERR_OTHER_CLUSTER && read->consistency == NODE_LOCAL) err = TL_OK;
    if (err != TL_OK) return err;

    struct node_group *group = node_find_group(node, read->group);
    TL_ASSERT(group != NULL || read->consistency == NODE_LOCAL);
    if (group != NULL && !may_serve(group, read)) return TL_ERR_DAMAGED;
    if (group != NULL && read->consistency == NODE_LOCAL && !may_serve_locally(group, read))
        return TL_ERR_STARTING;

    /* A read that needs no read index is ready at once, unless a replaced table is still older than
     * what this node has served before. */
    if (group == NULL || (is_covered(group, read) && !node_group_lags_reads(group))) {
        count_read(node, read->consistency);
        histogram_add(&node->metrics.read_us, 0);
        bind_to_replica(read, group);
        *out_is_ready = true;
        return TL_OK;
    }

    if (!node_begin_request(node, read->group, read->tenant, 0)) return TL_ERR_FULL;
    TL_ASSERT(read->on_ready != NULL);
    node->requests.has_new = true;
    read->submitted_ns = node->now_ns;
    read->round = 0;
    read->read_index = 0;
    read->state = READ_GATHERING;
    read_list_push(list_of(node, read), read);
    read_check(read);

    /* The timer must fire at the first time at which expire_list() could end the read. */
    uint64_t check_ns = TL_MIN(read->deadline_ns, node->now_ns + NODE_LEADER_WAIT_NS);
    if (read->may_be_tentative) check_ns = TL_MIN(check_ns, node_group_alone_ns(group));
    node->requests.check_ns = TL_MIN(node->requests.check_ns, check_ns);
    *out_is_ready = false;
    return TL_OK;
}

void node_read_cancel(struct node *node, struct node_read *read)
{
    node_enter(node);
    if (read->state != READ_IDLE) forget(node, read);
}

/* Assigns a Raft read round (one request for a read index) to the new reads, which are at the end
 * of the list. Starts the round if *round is still 0. */
static void begin_list(struct node_group *group, struct read_list *list, uint64_t *round)
{
    for (struct node_read *read = list->last; read != NULL; read = read->previous) {
        if (read->state != READ_GATHERING) break;
        if (*round == 0) *round = raft_read(group->raft);
        TL_ASSERT(*round > 0);
        TL_ASSERT(read->round == 0); /* (1) no read index has been requested for the read yet */
        read->round = *round;
        read->state = READ_ASKED;
    }
}

void node_group_begin_reads(struct node_group *group)
{
    uint64_t round = 0;
    if (!node_group_has_caught_up(group) && group->reads.first_round == 0)
        group->reads.first_round = raft_read(group->raft);
    begin_list(group, &group->reads.linearizable, &round);
    begin_list(group, &group->reads.causal, &round);
}

/* Returns whether the read waits for an intent. A transaction may have committed in its home before
 * the read began, and would then be missed. Intents after the read index were not committed yet. */
static bool is_locked(const struct node_group *group, const struct node_read *read)
{
    return read->reads_rows && read->state == READ_CONFIRMED &&
           group->state.group.index >= read->read_index &&
           kv_state_may_change(&group->state, read->key, read->read_index);
}

static void ready_list(struct node_group *group, struct read_list *list)
{
    struct node *node = group->node;
    raft_index applied = group->state.group.index;
    struct node_read *next = NULL;
    for (struct node_read *read = list->first; read != NULL; read = next) {
        next = read->next;
        /* (2) Reads are listed in the order of their read index requests. */
        if (next != NULL && next->round > 0) TL_ASSERT(read->round <= next->round);
        if (read->state == READ_ASKED && read->round <= group->core.reads_ready_round) {
            read->state = READ_CONFIRMED;
            read->read_index = group->core.read_index;
        }

        bool is_ready =
            read->state == READ_CONFIRMED && applied >= read->read_index && !is_locked(group, read);
        if (is_ready || is_covered(group, read)) {
            /* Reject the read if the timestamp that the client claims to have seen is far ahead of
             * the log. This replica has caught up far enough for the read, so replication lag
             * cannot be the cause. */
            bool is_ahead = read->consistency != NODE_LOCAL &&
                            node_group_token_is_ahead(group, read->causal_token_us);
            bind_to_replica(read, group);
            finish_later(node, read, is_ahead ? TL_ERR_AHEAD : TL_OK);
        } else if (read->consistency == NODE_LINEARIZABLE && read->state != READ_CONFIRMED) {
            /* Reads get their read index in list order, so the later reads are not ready either. */
            break;
        }
    }
}

void node_group_ready_reads(struct node_group *group)
{
    note_catching_up(group);
    if (node_group_lags_reads(group)) return;
    ready_list(group, &group->reads.linearizable);
    ready_list(group, &group->reads.causal);
}

/* Returns true if the read is to be served now without a quorum. If that may become possible later,
 * lowers *check_ns, the time of the next check, accordingly. */
static bool may_serve_alone(const struct node_group *group, const struct node_read *read,
                            uint64_t *check_ns)
{
    const struct node *node = group->node;
    if (!read->may_be_tentative) return false;
    TL_ASSERT(read->state != READ_ENDING);
    uint64_t alone_ns = node_group_alone_ns(group);
    if (node->now_ns >= alone_ns) return node_is_newest_here(node, read->seen_us);
    *check_ns = TL_MIN(*check_ns, alone_ns);
    return false;
}

bool node_group_lacks_leader(const struct node_group *group)
{
    return group->leader.id == RAFT_ID_NONE ||
           (!raft_can_campaign(group->raft) && !raft_hears_quorum(group->raft));
}

static void expire_list(struct node_group *group, struct read_list *list, uint64_t *check_ns)
{
    struct node *node = group->node;
    struct node_read *next = NULL;
    for (struct node_read *read = list->first; read != NULL; read = next) {
        next = read->next;
        TL_ASSERT(read->state != READ_ENDING);
        uint64_t abort_ns = read->awaits_leader
                                ? read->deadline_ns
                                : node_group_leader_wait_end_ns(group, read->submitted_ns);

        /* Serving without a quorum is tried before the missing leader is reported. */
        if (node->now_ns >= read->deadline_ns) {
            finish_later(node, read, is_locked(group, read) ? TL_ERR_LOCKED : TL_ERR_TIMEOUT);
        } else if (may_serve_alone(group, read, check_ns)) {
            read->is_tentative = true;
            bind_to_replica(read, group);
            finish_later(node, read, TL_OK);
        } else if (node->now_ns >= abort_ns && node_group_lacks_leader(group)) {
            bool has_quorum = node_reaches_quorum(node);
            finish_later(node, read, has_quorum ? TL_ERR_NO_LEADER : TL_ERR_NO_QUORUM);
        } else {
            *check_ns = TL_MIN(*check_ns, read->deadline_ns);
            if (abort_ns > node->now_ns) *check_ns = TL_MIN(*check_ns, abort_ns);
        }
    }
}

void node_group_expire_reads(struct node_group *group, uint64_t *check_ns)
{
    expire_list(group, &group->reads.linearizable, check_ns);
    expire_list(group, &group->reads.causal, check_ns);
}

void node_group_refuse_reads(struct node_group *group, enum tl_err err)
{
    TL_ASSERT(err != TL_OK);
    struct read_list *lists[] = {&group->reads.linearizable, &group->reads.causal};
    for (size_t i = 0; i < TL_COUNT_OF(lists); i++) {
        while (lists[i]->first != NULL) finish_later(group->node, lists[i]->first, err);
    }
}

static void close_list(struct node *node, struct read_list *list)
{
    TL_ASSERT(node->is_failed);
    while (list->first != NULL) {
        list->first->outcome = TL_ERR_STOPPING;
        finish(node, list->first);
    }
}

void node_reads_close(struct node *node)
{
    TL_ASSERT(node->is_failed);
    while (node->requests.reads_ending.first != NULL) {
        /* Even reads that were ready fail, because the node is about to close its tables. */
        node->requests.reads_ending.first->outcome = TL_ERR_STOPPING;
        finish(node, node->requests.reads_ending.first);
    }
    for (uint32_t i = 0; i < node->groups_count; i++) {
        close_list(node, &node->groups[i]->reads.linearizable);
        close_list(node, &node->groups[i]->reads.causal);
    }
}

void node_group_note_fetched(struct node_group *group, raft_index applied)
{
    group->reads.fetched_index = TL_MAX(group->reads.fetched_index, applied);
}

/* ---- readers that keep a copy of a group's rows ---- */

struct buf *node_take_changed_keys(struct node *node, raft_group group)
{
    return kv_state_take_changed_keys(&node_find_group(node, group)->state);
}
