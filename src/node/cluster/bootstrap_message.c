/* bootstrap_message.c - builds the bootstrap messages that a node sends. */

#include "cluster.h"

/* The cluster id in a probe, which is a message that asks only for the receiver's cluster id and
 * format version. No real cluster has this id. */
static const struct store_id probe_id = {.bytes = {0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff,
                                                   0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xfe}};

static void begin_message(const struct node *node, struct bootstrap_message *out_message)
{
    TL_ASSERT(!store_id_is_zero(&node->store.id));
    *out_message = (struct bootstrap_message){.store_id = node->store.id,
                                              .seeds_hash = node->bootstrap.seeds_hash};
    /* The address is never truncated, because it was checked at startup against the data
     * directory's identity file, which has the same length limit. */
    text_format(out_message->address, sizeof out_message->address, "%s", node->options.address);
    text_format(out_message->peer_address, sizeof out_message->peer_address, "%s",
                node->options.peer_address);
}

static struct buf *message_frame(const struct bootstrap_message *message)
{
    struct buf *payload = bootstrap_message_encode(message);
    struct buf *frame = frame_create(FRAME_BOOTSTRAP, buf_bytes(payload));
    buf_release(payload);
    return frame;
}

/* Builds a message. The reply to a probe also has this node's format version and traits. */
static struct buf *make_message(const struct node *node, enum join_status status,
                                bool has_placement, bool is_probe_reply)
{
    /* Only a member of a cluster sends a join status. */
    TL_ASSERT(status == JOIN_STATUS_NONE || node->groups_count > 0);
    struct bootstrap_message message;
    begin_message(node, &message);
    message.status = status;
    if (is_probe_reply) {
        message.formats = FORMATS_NEWEST;
        memcpy(message.zone, node->options.zone, sizeof message.zone);
        message.is_non_voting = node->options.is_non_voting;
    }
    struct buf *placement = NULL;
    if (node->groups_count > 0) {
        message.cluster_id = node->placement->genesis.cluster_id;
        if (has_placement) {
            placement = placement_encode(node_member_newest(node));
            message.placement = buf_bytes(placement);
        }
    }
    struct buf *frame = message_frame(&message);
    buf_release(placement);
    return frame;
}

struct buf *node_bootstrap_make_reply(const struct node *node,
                                      const struct bootstrap_message *request,
                                      enum join_status status)
{
    bool is_probe = store_id_equal(&request->cluster_id, &probe_id);
    return make_message(node, status, status == JOIN_STATUS_MEMBER, is_probe);
}

struct buf *node_bootstrap_make_message(const struct node *node, enum join_status status,
                                        bool has_placement)
{
    return make_message(node, status, has_placement, false);
}

struct buf *node_bootstrap_make_probe(const struct node *node)
{
    struct bootstrap_message message;
    begin_message(node, &message);
    message.cluster_id = probe_id;
    message.formats = FORMATS_NEWEST;
    return message_frame(&message);
}

bool node_bootstrap_is_foreign(const struct node *node, const struct bootstrap_message *message)
{
    const struct store_id *id = &message->cluster_id;
    return !store_id_is_zero(id) && !store_id_equal(id, &probe_id) &&
           !store_id_equal(id, &node->placement->genesis.cluster_id);
}

const char *node_join_status_text(enum join_status status)
{
    switch (status) {
    case JOIN_STATUS_NONE:
    case JOIN_STATUS_MEMBER:
    case JOIN_STATUS_SPARE:
        break;
    case JOIN_STATUS_WAIT:
        return "is adding this store";
    case JOIN_STATUS_REMOVED:
        return "this store was removed from its cluster; empty the directory to join again";
    case JOIN_STATUS_UNREACHED:
        return "its cluster has not found this store at its own peer address: nothing replies "
               "there, or another store does; see --address and --peer-listen";
    case JOIN_STATUS_OTHER_ADDRESS:
        return "its cluster knows this store by another address";
    case JOIN_STATUS_ADDRESS_IN_USE:
        return "another store of its cluster has this address and is alive";
    case JOIN_STATUS_NO_LEADER:
        return "its cluster has no leader that could add this store";
    case JOIN_STATUS_TWO_VOTERS:
        return "its cluster has two voters, of which this address is one: the other alone cannot "
               "replace it";
    case JOIN_STATUS_FULL:
        return "its cluster has the maximum number of members";
    case JOIN_STATUS_OLD_VERSION:
        return "its cluster uses the formats of a newer version; upgrade trilithd";
    case JOIN_STATUS_MUST_VOTE:
        return "--non-voting is only for a cluster without shards";
    case JOIN_STATUS_OTHER_PORT:
        return "its cluster knows this address with another peer address, or this peer address "
               "with another address";
    }
    return "?";
}
