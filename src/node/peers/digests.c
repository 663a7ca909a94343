/* digests.c - compares digests (hashes) of the groups' applied states between the members.
 *
 * Equal logs give equal states, unless a node has a fault in its memory, its compiler or this
 * program. The hashes that protect the log cannot detect that, because they do not cover the state.
 * So each replica computes a digest of its state at every 256th applied index, and sends it to all
 * other replicas, at most once per heartbeat interval and only when there is a new digest. A
 * "point" is a digest with its index. A replica keeps a ring buffer of recent points for each
 * member, and compares two points of the same index as soon as it has both. A difference is logged.
 * If a quorum has the peer's digest rather than this replica's, this replica has "diverged".
 *
 * A node with a diverged replica serves no requests and hands over the leadership of all its
 * groups. It still stores and acknowledges entries and votes: its logs are protected by their
 * hashes, and the others may need it for their quorum. A marker file in the data directory prevents
 * it from serving after a restart. Its LMDB tables are left as they are, so that the operator can
 * look for the cause. But the table is verified first. If it is damaged, that explains the
 * difference, and the repair ends this state.
 *
 * If no digest has a quorum, as with two voters or three different digests, the correct state is
 * not known: all replicas report the difference, and continue to serve.
 *
 * Invariants, checked by digests_check():
 *   1. the first ring buffer is this node's, and holds its latest digest (at digests.index).
 *   2. a node counts as diverged only if it has a diverged replica or the marker file.
 */

#include "peers.h"

/* Discards this replica's hashes of its applied state. The other members' hashes are kept, because
 * their states have not changed. */
void node_group_reset_digests(struct node_group *group)
{
    TL_ASSERT(group->node->self != RAFT_ID_NONE);
    group->digests.rings[0] = (struct node_digest_ring){.id = group->node->self};
    group->digests.index = 0;
}

/* ---- ring buffers of state hashes ---- */

static struct digest_point *slot_of(struct node_digest_ring *ring, const struct node_group *group,
                                    raft_index index)
{
    TL_ASSERT(index % group->node->options.digest_interval == 0);
    return &ring->points[index / group->node->options.digest_interval % DIGEST_POINTS_MAX];
}

static const struct digest_point *find_point(const struct node_digest_ring *ring,
                                             const struct node_group *group, raft_index index)
{
    const struct digest_point *point =
        &ring->points[index / group->node->options.digest_interval % DIGEST_POINTS_MAX];
    return point->index == index ? point : NULL;
}

/* Returns the ring buffer of the state hashes that the member has reported. A new member gets a
 * free buffer, or that of a removed member. */
static struct node_digest_ring *ring_of(struct node_group *group, raft_id id)
{
    TL_ASSERT(id != RAFT_ID_NONE);
    TL_ASSERT(node_find_peer(group->node, id) != NULL);
    struct node_digest_ring *unused = NULL;
    for (uint32_t i = 0; i < NODE_DIGEST_RINGS; i++) {
        struct node_digest_ring *ring = &group->digests.rings[i];
        if (ring->id == id) return ring;
    }
    for (uint32_t i = 1; i < NODE_DIGEST_RINGS && unused == NULL; i++) {
        struct node_digest_ring *ring = &group->digests.rings[i];
        if (node_find_peer(group->node, ring->id) == NULL) unused = ring;
    }
    TL_ASSERT(unused != NULL); /* there are enough ring buffers for all members */
    *unused = (struct node_digest_ring){.id = id};
    return unused;
}

/* ---- comparison ---- */

struct same_digest {
    const struct node_group *group;
    const struct digest_point *point;
};

static bool has_same_digest(const void *context, raft_id replica)
{
    const struct same_digest *same = context;
    raft_id id = node_store_of(same->group->node, replica);
    for (uint32_t i = 0; i < NODE_DIGEST_RINGS; i++) {
        const struct node_digest_ring *ring = &same->group->digests.rings[i];
        if (ring->id != id) continue;
        const struct digest_point *point = find_point(ring, same->group, same->point->index);
        return point != NULL && hash_equal(point->digest, same->point->digest);
    }
    return false;
}

static bool quorum_has(const struct node_group *group, const struct digest_point *point)
{
    TL_ASSERT(point->index > 0);
    struct raft_status status;
    raft_get_status(group->raft, &status);
    const struct same_digest same = {.group = group, .point = point};
    return raft_conf_has_quorum(&status.conf, has_same_digest, &same);
}

static void diverge(struct node_group *group, raft_index index)
{
    TL_ASSERT(index > 0);
    struct node *node = group->node;
    if (group->digests.diverged_at != 0) return;
    group->digests.diverged_at = index;
    node_group_set_unchecked(group, !node_group_is_damaged(group));
    node->digests.is_diverged = true;
    node_log(node, LOG_LEVEL_ERROR, "diverged",
             "group=%u index=%llu reason=\"the state differs from that of most replicas; this node "
             "no longer serves requests\"",
             group->id, (unsigned long long)index);
    node->requests.has_new = true; /* make the event loop run again, to transfer leadership */
}

/* Records in the data directory that this node's state differs from the other replicas'. This is
 * the only file that the event loop thread writes; blocking delays no client, because such a node
 * serves none. */
static void mark_directory(struct node *node)
{
    TL_ASSERT(node->digests.is_diverged);
    TL_ASSERT(node->groups_count > 0);
    node->digests.is_marked = true;
    const struct node_group *group = node->groups[0];
    for (uint32_t i = 0; i < node->groups_count; i++) {
        if (node->groups[i]->digests.diverged_at != 0) group = node->groups[i];
    }
    struct tl_fault fault;
    if (data_dir_mark_diverged(node->store.data_dir, group->id, group->digests.diverged_at,
                               &fault) != TL_OK) {
        node_fail(node, &fault);
    }
}

enum tl_err node_recover_diverged(struct node *node, struct tl_fault *out_fault)
{
    raft_group id = 0;
    raft_index index = 0;
    enum tl_err err = data_dir_diverged(node->store.data_dir, &id, &index, out_fault);
    if (err != TL_OK) return err == TL_ERR_NOT_FOUND ? TL_OK : err;
    node->digests.is_marked = true;
    node->digests.is_diverged = true;
    for (uint32_t i = 0; i < node->groups_count; i++) {
        if (node->groups[i]->id == id) node->groups[i]->digests.diverged_at = TL_MAX(index, 1u);
    }
    node_log(node, LOG_LEVEL_ERROR, "diverged",
             "group=%u index=%llu reason=\"detected before the restart; this node serves no "
             "requests; empty its data directory and restart it\"",
             id, (unsigned long long)index);
    return TL_OK;
}

void node_group_end_divergence(struct node_group *group)
{
    struct node *node = group->node;
    for (uint32_t i = 1; i < NODE_DIGEST_RINGS; i++) group->digests.rings[i].differs_at = 0;
    if (group->digests.diverged_at == 0) return;
    group->digests.diverged_at = 0;
    node->digests.is_diverged = node->digests.is_marked = false;
    for (uint32_t i = 0; i < node->groups_count; i++) {
        if (node->groups[i]->digests.diverged_at != 0) node->digests.is_diverged = true;
    }
    if (node->digests.is_diverged) return; /* node_digests_step() writes the marker file again */
    data_dir_unmark_diverged(node->store.data_dir);
    node_log(node, LOG_LEVEL_INFO, "divergence_repaired", "group=%u", group->id);
}

void node_digests_forget(struct node *node, raft_id peer, uint64_t groups)
{
    for (uint32_t i = 0; i < node->groups_count && groups != 0; i++) {
        if ((groups >> node->groups[i]->id & 1) == 0) continue;
        struct node_digest_ring *ring = ring_of(node->groups[i], peer);
        *ring = (struct node_digest_ring){.id = peer, .sent = ring->sent};
    }
}

static void record_difference(struct node_group *group, struct node_digest_ring *ring,
                              const struct digest_point *own, const struct digest_point *theirs)
{
    TL_ASSERT(own->index == theirs->index);
    TL_ASSERT(ring != &group->digests.rings[0]);
    struct node *node = group->node;
    if (ring->differs_at == 0) {
        const struct member *member = node_member(node, ring->id);
        char texts[2][HASH_TEXT_BYTES];
        hash_format(own->digest, texts[0]);
        hash_format(theirs->digest, texts[1]);
        ring->differs_at = own->index;
        group->digests.has_differed = true;
        node_log(node, LOG_LEVEL_ERROR, "digests_differ",
                 "group=%u index=%llu member=%s own=%s other=%s", group->id,
                 (unsigned long long)own->index, member != NULL ? member->address : "none",
                 texts[0], texts[1]);
    }
    if (!quorum_has(group, own) && quorum_has(group, theirs)) diverge(group, own->index);
}

static void digests_check(const struct node_group *group)
{
    /* (1) the first ring buffer holds this node's own state hashes. */
    TL_ASSERT(group->digests.rings[0].id == group->node->self);
    TL_ASSERT(group->digests.index <= group->state.group.index);
    TL_ASSERT(group->digests.index % group->node->options.digest_interval == 0);
    if (group->digests.index > 0) { /* (1) this node's latest state hash is in its ring buffer */
        TL_ASSERT(find_point(&group->digests.rings[0], group, group->digests.index) != NULL);
    }
    /* (2) if one replica's state differs from the other replicas', the whole node is flagged. */
    if (group->digests.diverged_at != 0) TL_ASSERT(group->node->digests.is_diverged);
}

/* Compares the hash of this replica's state at log index `index` with a peer's, if both are
 * known. */
static void compare(struct node_group *group, struct node_digest_ring *ring, raft_index index)
{
    TL_ASSERT(ring != &group->digests.rings[0]);
    const struct digest_point *own = find_point(&group->digests.rings[0], group, index);
    const struct digest_point *theirs = find_point(ring, group, index);
    if (own == NULL || theirs == NULL || group->node->is_failed) return;
    if (node_group_is_damaged(group)) return; /* the repair replaces this replica's state anyway */
    if (!hash_equal(own->digest, theirs->digest)) {
        record_difference(group, ring, own, theirs);
    } else if (index > ring->differs_at) {
        /* The state hashes match again, so the wrong state has been replaced. */
        ring->differs_at = 0;
    }
}

/* ---- recording and receiving state hashes ---- */

void node_group_record_digest(struct node_group *group)
{
    const struct group_state *state = &group->state.group;
    TL_ASSERT(state->index > group->digests.index);
    *slot_of(&group->digests.rings[0], group, state->index) =
        (struct digest_point){.index = state->index, .digest = group_state_digest(state)};
    group->digests.index = state->index;
    digests_check(group);
    group->node->digests.has_new = true;
    for (uint32_t i = 1; i < NODE_DIGEST_RINGS; i++) {
        if (group->digests.rings[i].id != RAFT_ID_NONE)
            compare(group, &group->digests.rings[i], state->index);
    }
}

static void handle_report(struct node_group *group, raft_id peer,
                          const struct digest_report *report)
{
    TL_ASSERT(peer != group->node->self);
    digests_check(group);
    struct node_digest_ring *ring = ring_of(group, peer);
    for (uint32_t i = 0; i < report->points_count; i++) {
        const struct digest_point *point = &report->points[i];
        if (point->index % group->node->options.digest_interval != 0) continue;
        struct digest_point *slot = slot_of(ring, group, point->index);
        if (slot->index > point->index) continue; /* an old state hash, resent after a reconnect */
        *slot = *point;
        compare(group, ring, point->index);
    }
}

enum tl_err node_on_digests(struct node *node, raft_id peer, struct bytes payload)
{
    struct reader reader = reader_make(payload);
    while (!reader_is_done(&reader)) {
        struct digest_report report;
        enum tl_err err = digest_report_decode(&reader, &report);
        if (err != TL_OK) return err;
        struct node_group *group = node_find_group(node, report.group);
        if (group != NULL && !node->is_failed) handle_report(group, peer, &report);
    }
    return TL_OK;
}

/* ---- sending ---- */

void node_digests_peer_up(struct node *node, raft_id peer)
{
    if (peer == node->self) return;
    for (uint32_t i = 0; i < node->groups_count; i++) ring_of(node->groups[i], peer)->sent = 0;
    node->digests.has_new = true;
}

/* Fills `report` with the hashes of the group's state that have not been sent to the peer yet. */
static void make_report(struct node_group *group, raft_id peer, struct digest_report *report)
{
    report->group = group->id;
    report->points_count = 0;
    digests_check(group);
    if (node_group_is_damaged(group)) return;
    raft_index interval = group->node->options.digest_interval;
    raft_index kept = interval * DIGEST_POINTS_MAX;
    raft_index sent = ring_of(group, peer)->sent;
    raft_index index = group->digests.index > kept ? group->digests.index - kept : 0;
    for (index = TL_MAX(index, sent) + interval; index <= group->digests.index; index += interval) {
        const struct digest_point *point = find_point(&group->digests.rings[0], group, index);
        TL_ASSERT(report->points_count < DIGEST_POINTS_MAX);
        if (point != NULL) report->points[report->points_count++] = *point;
    }
}

static bool has_unsent_digests(struct node *node, raft_id peer)
{
    TL_ASSERT(peer != node->self);
    for (uint32_t i = 0; i < node->groups_count; i++) {
        struct node_group *group = node->groups[i];
        if (!placement_gives(node->placement, peer, group->id)) continue;
        if (node_group_is_damaged(group)) continue;
        if (ring_of(group, peer)->sent < group->digests.index) return true;
    }
    return false;
}

static void send_digests(struct node *node, struct node_peer *peer)
{
    TL_ASSERT(peer->id != node->self);
    TL_ASSERT(peer->is_up[PEER_CLASS_RAFT]);

    struct buf *frame = buf_create(FRAME_HEADER_BYTES +
                                   node->groups_count * digest_report_bytes(DIGEST_POINTS_MAX));
    frame->count = FRAME_HEADER_BYTES;
    for (uint32_t i = 0; i < node->groups_count; i++) {
        struct digest_report report;
        if (!placement_gives(node->placement, peer->id, node->groups[i]->id)) continue;
        make_report(node->groups[i], peer->id, &report);
        if (report.points_count > 0) digest_report_encode(&report, frame);
    }
    frame_seal(frame, FRAME_DIGESTS);

    peer->digests_ns = node->now_ns;
    node->metrics.frames_sent_count++;
    if (!node->io.send(node->io.context, peer->id, PEER_CLASS_RAFT, frame)) return;

    /* The digests count as sent only now, so that the next frame repeats them after a failure. */
    for (uint32_t i = 0; i < node->groups_count; i++) {
        struct node_group *group = node->groups[i];
        ring_of(group, peer->id)->sent = group->digests.index;
    }
}

void node_digests_step(struct node *node)
{
    if (node->digests.is_diverged && !node->digests.is_marked) mark_directory(node);
    if (node->is_failed) return;

    bool is_due = node->now_ns >= node->digests.deadline_ns;
    if (!node->digests.has_new && !is_due) return;
    node->digests.has_new = false;
    node->digests.deadline_ns = NODE_NEVER;
    for (uint32_t i = 0; i < node->peers_count; i++) {
        struct node_peer *peer = &node->peers[i];
        if (peer->id == node->self || !peer->is_up[PEER_CLASS_RAFT]) continue;
        if (!has_unsent_digests(node, peer->id)) continue;

        /* A peer gets at most one frame per heartbeat interval, however fast entries are
         * applied. */
        uint64_t due_ns = peer->digests_ns + node->options.heartbeat_interval_ns;
        if (peer->digests_ns == 0 || node->now_ns >= due_ns) {
            send_digests(node, peer);
        } else {
            node->digests.deadline_ns = TL_MIN(node->digests.deadline_ns, due_ns);
        }
    }
}

/* ---- queries ---- */

static bool differs(const struct node_group *group, raft_id id)
{
    if (!group->digests.has_differed) return false;
    for (uint32_t i = 1; i < NODE_DIGEST_RINGS; i++) {
        const struct node_digest_ring *ring = &group->digests.rings[i];
        if (ring->id == id) return ring->differs_at != 0;
    }
    return false;
}

bool node_differs(const struct node *node, raft_id id)
{
    for (uint32_t i = 0; i < node->groups_count && !node->digests.is_diverged; i++) {
        if (differs(node->groups[i], id)) return true;
    }
    return false;
}

void node_group_describe_digests(const struct node_group *group,
                                 struct node_group_status *out_status)
{
    out_status->differs_at = group->digests.diverged_at;
    for (uint32_t i = 1; i < NODE_DIGEST_RINGS; i++) {
        const struct node_digest_ring *ring = &group->digests.rings[i];
        if (ring->id == RAFT_ID_NONE || ring->differs_at == 0) continue;
        if (node_find_peer(group->node, ring->id) == NULL) continue;
        TL_ASSERT(out_status->differing_count < TL_COUNT_OF(out_status->differing));
        out_status->differing[out_status->differing_count++] = ring->id;
        if (out_status->differs_at == 0 || ring->differs_at < out_status->differs_at) {
            out_status->differs_at = ring->differs_at;
        }
    }
    if (out_status->differing_count > 0) out_status->digests = NODE_DIGESTS_DIFFER;
    if (group->digests.diverged_at != 0) out_status->digests = NODE_DIGESTS_DIVERGED;
}
