/* backfill.c - gets the events below a replica's history from the other replicas.
 *
 * A table has only the newest events, so a restart or a snapshot shortens the history, and a
 * rolling restart would shorten it on all nodes. When the replica serves reads again, it therefore
 * asks a peer for the piece that ends just below its history, and then for the next older piece.
 * The backfill ends when the pool is full, when all peers lack the next revision, or after STALL_NS
 * without progress.
 *
 * All replicas have the same events for a revision. So a piece from any peer fits if it ends at the
 * right revision, also a late one, and the sender keeps no state. A node waits for one piece at a
 * time, which limits its share of the network.
 */

#include "fetch.h"

#define PIECE_BYTES (256u * 1024u)
#define CHECK_NS 50000000ull /* the interval at which a replica checks whether it can ask */
#define STALL_NS 2000000000ull
/* A request is repeated after REPLY_NS, which lets a slow link carry the largest revision. Only a
 * part of that time counts as a stall, so that several peers are tried. */
#define REPLY_NS 3000000000ull
#define REPLY_STALL_NS (STALL_NS / 4)

static_assert(PIECE_BYTES + HISTORY_READ_BYTES_MAX < FRAME_PAYLOAD_BYTES_MAX,
              "a frame holds any piece");

static void send_frame(struct node *node, raft_id peer, enum frame_type type,
                       const struct backfill *backfill)
{
    /* After a loss, the request is repeated. */
    (void)node->io.send(node->io.context, peer, PEER_CLASS_FORWARD,
                        backfill_encode(type, backfill));
    node->metrics.frames_sent_count++;
}

enum tl_err node_on_backfill(struct node *node, raft_id peer, struct bytes payload)
{
    struct backfill backfill;
    struct history_piece *piece = &backfill.piece;
    if (backfill_decode(payload, &backfill) != TL_OK || piece->first != 0) return TL_ERR_INVALID;

    struct history *history = node_history(node, backfill.group);
    struct buf *events = NULL;
    if (history != NULL && !node->digests.is_diverged &&
        piece->last >= history_first_shared(history) &&
        piece->last <= node_find_group(node, backfill.group)->state.group.revision) {
        events = history_get_piece(history, (size_t)node_limit(node, PIECE_BYTES), piece);
    }
    send_frame(node, peer, FRAME_BACKFILL_REPLY, &backfill);
    buf_release(events);
    return TL_OK;
}

/* ---- the receiver ---- */

static bool is_unfinished(const struct node_group *group)
{
    const struct history *history = group->state.history;
    return history != NULL && !group->backfill.has_ended && history_wants_older(history);
}

bool node_is_backfilling(const struct node *node, raft_group id)
{
    return node_history(node, id) != NULL && is_unfinished(node_find_group(node, id));
}

/* Returns whether the peer, which may be NULL, is known to be no source of the next piece. */
static bool is_lacking(const struct node_group *group, const struct node_peer *peer)
{
    if (peer == NULL || peer->id == group->node->self || peer->is_refusing) return true;
    for (uint32_t i = 0; i < group->backfill.lacking_count; i++) {
        if (group->backfill.lacking[i] == peer->id) return true;
    }
    return false;
}

/* Returns the peer to ask, or RAFT_ID_NONE. That is the previous peer while it delivers, and
 * otherwise the next. Ends the backfill if no peer is worth waiting for. */
static raft_id choose_source(struct node_group *group)
{
    struct node *node = group->node;
    struct group_backfill *backfill = &group->backfill;
    raft_id stores[CLUSTER_MEMBERS_MAX];
    uint32_t count = node_list_stores(node, group->id, stores);
    uint32_t first = 0;
    for (uint32_t i = 0; i < count; i++) {
        if (stores[i] == backfill->asked) first = backfill->stalled_ns == 0 ? i : i + 1;
    }

    bool has_candidate = false;
    for (uint32_t i = 0; i < count && backfill->stalled_ns < STALL_NS; i++) {
        const struct node_peer *peer = node_find_peer(node, stores[(first + i) % count]);
        if (is_lacking(group, peer)) continue;
        has_candidate = true;
        if (peer->is_up[PEER_CLASS_RAFT] && peer->is_up[PEER_CLASS_FORWARD] &&
            node->now_ns < peer->heard_ns + node->options.election_timeout_ns) {
            return peer->id;
        }
    }
    backfill->has_ended = !has_candidate;
    if (backfill->stalled_ns >= STALL_NS) {
        node_log(node, LOG_LEVEL_INFO, "backfill_aborted",
                 "group=%u reason=\"a peer that may have older events does not respond\"",
                 group->id);
    }
    return RAFT_ID_NONE;
}

/* Returns whether the replica can begin or continue a backfill. Without a leader it is probably cut
 * off from its peers, which is no reason to end the backfill. */
static bool may_ask(const struct node_group *group)
{
    return node_is_backfilling(group->node, group->id) && node_group_has_caught_up(group) &&
           node_group_reaches_leader(group);
}

/* Asks for a piece of the history that reaches back least, so that the pool gets the newest events
 * of all groups first. Returns false if no replica can ask a peer. */
static bool ask(struct node *node)
{
    struct node_group *shortest = NULL;
    for (uint32_t i = 0; i < node->groups_count; i++) {
        struct node_group *group = node->groups[i];
        if (!may_ask(group) || choose_source(group) == RAFT_ID_NONE) continue;
        if (shortest == NULL ||
            history_age_ms(group->state.history) < history_age_ms(shortest->state.history))
            shortest = group;
    }
    if (shortest == NULL) return false;

    const struct backfill request = {.group = shortest->id,
                                     .piece.last = history_first(shortest->state.history) - 1};
    shortest->backfill.asked = choose_source(shortest);
    node->backfill =
        (struct node_backfill){.awaited = shortest->id, .check_ns = node->now_ns + REPLY_NS};
    send_frame(node, shortest->backfill.asked, FRAME_BACKFILL, &request);
    return true;
}

void node_backfill_step(struct node *node)
{
    if (node->now_ns < node->backfill.check_ns) return;
    struct node_group *awaited = node_find_group(node, node->backfill.awaited);
    if (awaited != NULL && may_ask(awaited)) awaited->backfill.stalled_ns += REPLY_STALL_NS;
    if (ask(node)) return;

    /* Stalls are counted and not measured, because this node may have been paused. */
    node->backfill = (struct node_backfill){.check_ns = NODE_NEVER};
    for (uint32_t i = 0; i < node->groups_count; i++) {
        struct node_group *group = node->groups[i];
        if (may_ask(group)) group->backfill.stalled_ns += CHECK_NS;
        if (is_unfinished(group)) {
            node->backfill.check_ns = node->now_ns + CHECK_NS;
        } else {
            group->backfill.has_ended = true; /* also for the gap that a restore leaves later */
        }
    }
}

void node_backfill_link_lost(struct node *node, raft_id peer)
{
    const struct node_group *awaited = node_find_group(node, node->backfill.awaited);
    if (awaited != NULL && awaited->backfill.asked == peer) node->backfill.check_ns = 0;
}

enum tl_err node_on_backfill_reply(struct node *node, raft_id peer, struct bytes payload)
{
    struct backfill reply;
    enum tl_err err = backfill_decode(payload, &reply);
    if (err != TL_OK) return err;

    if (node_is_backfilling(node, reply.group)) {
        struct node_group *group = node_find_group(node, reply.group);
        struct group_backfill *backfill = &group->backfill;
        if (reply.piece.last + 1 != history_first(group->state.history)) return TL_OK;
        if (reply.piece.first != 0) {
            node_note_backfill(node, reply.piece.events.count);
            history_prepend(group->state.history, &reply.piece);
            *backfill = (struct group_backfill){.asked = peer};
        } else {
            backfill->lacking[backfill->lacking_count++] = peer;
            backfill->has_ended = backfill->lacking_count == TL_COUNT_OF(backfill->lacking);
        }
    }
    if (node->backfill.awaited == reply.group) node->backfill = (struct node_backfill){};
    return TL_OK;
}

void node_group_restart_backfill(struct node_group *group)
{
    group->backfill = (struct group_backfill){};
    if (group->node->backfill.awaited == 0) group->node->backfill.check_ns = 0;
}
