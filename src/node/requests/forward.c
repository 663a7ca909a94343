/* forward.c - writes that a node forwards to the leader, and the leader's replies.
 *
 * The leader handles a forwarded write like a write from its own clients (write.c), and replies
 * with the outcome. The reply tells the sending node whether it may send the write again. A relay
 * is a third node that passes the write to the leader and the reply back.
 */

#include "requests.h"

#include "trilith/base/alloc.h"

/* ---- the leader's side ---- */

static void reply(struct node *node, raft_id peer, uint64_t request_id, enum tl_err err,
                  const struct kv_result *result)
{
    TL_ASSERT((err == TL_OK) == (result != NULL));
    if (node->is_failed) return;
    struct forward_reply forward_reply = {.request_id = request_id, .err = err};
    if (result != NULL) forward_reply.result = *result;
    node->metrics.frames_sent_count++;
    /* If the connection breaks and the reply is lost, the peer ends the write when it detects the
     * broken connection or when the deadline passes. */
    (void)node->io.send(node->io.context, peer, PEER_CLASS_FORWARD,
                        forward_reply_encode(&forward_reply));
}

static void on_inbound_done(struct node_write *write, enum tl_err err,
                            const struct kv_result *result)
{
    struct node_inbound *inbound = TL_CONTAINER_OF(write, struct node_inbound, write);
    struct node *node = inbound->node;
    TL_ASSERT(write->is_inbound);
    TL_ASSERT(write->entry == NULL);
    TL_ASSERT(inbound->peer != node->self);
    reply(node, inbound->peer, inbound->peer_request_id, err, result);
    inbound->next_free = node->forwards.inbounds_free;
    node->forwards.inbounds_free = inbound;
}

static struct node_inbound *allocate_inbound(struct node *node)
{
    struct node_inbound *inbound = node->forwards.inbounds_free;
    if (inbound != NULL) {
        TL_ASSERT(inbound->node == node);
        node->forwards.inbounds_free = inbound->next_free;
        return inbound;
    }
    inbound = xcalloc(1, sizeof *inbound);
    inbound->node = node;
    inbound->next_all = node->forwards.inbounds;
    node->forwards.inbounds = inbound;
    return inbound;
}

enum tl_err node_on_forward(struct node *node, raft_id peer, bool is_relay, struct bytes payload)
{
    struct forward forward;
    enum tl_err err = forward_decode(payload, &forward);
    if (err != TL_OK) return err;

    struct node_group *group = node_find_route(node, forward.group);
    bool is_leader =
        group != NULL && group->raft != NULL && raft_role_of(group->raft) == RAFT_LEADER;
    if (group == NULL || (!is_leader && !is_relay)) {
        reply(node, peer, forward.request_id, TL_ERR_NOT_LEADER, NULL);
        return TL_OK;
    }

    struct buf *entry = entry_create(ENTRY_COMMAND, forward.command.count);
    memcpy(entry->data + ENTRY_HEADER_BYTES, forward.command.data, forward.command.count);
    struct node_inbound *inbound = allocate_inbound(node);
    inbound->peer = peer;
    inbound->peer_request_id = forward.request_id;
    inbound->write = (struct node_write){
        .group = forward.group,
        .tenant = forward.tenant,
        .entry = entry,
        .deadline_ns = node->now_ns + (uint64_t)forward.timeout_ms * 1000000,
        .on_done = on_inbound_done,
        .is_inbound = true,
        .is_relayed = is_relay,
    };
    /* forward_decode() rejects an empty command. */
    TL_ASSERT(inbound->write.entry->count > ENTRY_HEADER_BYTES);

    err = node_write_submit(node, &inbound->write);
    if (err != TL_OK) {
        buf_release(TL_TAKE(&inbound->write.entry));
        on_inbound_done(&inbound->write, err, NULL);
    }
    return TL_OK;
}

void node_forwards_close(struct node *node)
{
    TL_ASSERT(node->is_failed);
    while (node->forwards.inbounds != NULL) {
        struct node_inbound *inbound = node->forwards.inbounds;
        node->forwards.inbounds = inbound->next_all;
        free(inbound);
    }
}

/* ---- the sending node's side ---- */

enum reply_meaning { REPLY_RESULT, REPLY_TRY_AGAIN, REPLY_DEFINITE, REPLY_UNKNOWN };

static enum reply_meaning classify_reply(enum tl_err err)
{
    switch (err) {
    case TL_OK:
        return REPLY_RESULT;
    case TL_ERR_NOT_LEADER:
    case TL_ERR_NO_LEADER:
    case TL_ERR_NO_QUORUM:
    case TL_ERR_STARTING:
    case TL_ERR_STOPPING:
    case TL_ERR_DIVERGED:
    case TL_ERR_DAMAGED:
        return REPLY_TRY_AGAIN;
    case TL_ERR_FULL:
    case TL_ERR_INVALID:
    case TL_ERR_NO_SPACE:
    case TL_ERR_MAP_FULL:
    case TL_ERR_STALLED:
    case TL_ERR_REPLACED:
    case TL_ERR_TIMEOUT:
    case TL_ERR_AHEAD:
    case TL_ERR_LOCKED:
    case TL_ERR_BUSY:
        return REPLY_DEFINITE;
    default:
        return REPLY_UNKNOWN; /* includes error codes that only newer versions of the server send */
    }
}

enum tl_err node_on_forward_reply(struct node *node, raft_id peer, struct bytes payload)
{
    struct forward_reply forward_reply;
    enum tl_err err = forward_reply_decode(payload, &forward_reply);
    if (err != TL_OK) return err;

    struct node_write *write = node->forwards.slots[forward_reply.request_id % NODE_SLOTS_MAX];
    /* Ignore a late reply to a write that has ended or has been sent again. */
    if (write == NULL || write->request_id != forward_reply.request_id) return TL_OK;
    if (write->forwarded_to != peer) return TL_ERR_INVALID;
    TL_ASSERT(write->entry != NULL);

    switch (classify_reply(forward_reply.err)) {
    case REPLY_RESULT:
        node_write_finish(node, write, TL_OK, &forward_reply.result);
        break;
    case REPLY_TRY_AGAIN:
        write->peer_wait_ns = TL_MAX(write->peer_wait_ns, node->now_ns - write->proposed_ns);
        node_write_requeue(node, write);
        break;
    case REPLY_DEFINITE:
        node_write_finish_later(node, write, forward_reply.err);
        break;
    case REPLY_UNKNOWN:
        node_write_finish_later(node, write, TL_ERR_UNKNOWN);
        break;
    }
    return TL_OK;
}
