/* formats.c - the data format version that the cluster uses, and the versions that its members
 * support (formats.h).
 *
 * The "mark" is the format version that a Raft group has recorded in its log. An operator upgrades
 * the cluster by raising the mark of group 0 (the metadata group). The leader of each data group
 * then copies that mark into its own group's log, so the upgrade completes even if the node that
 * received the operator's request fails.
 */

#include "peers.h"

uint32_t node_formats(const struct node *node)
{
    if (node->groups_count == 0) return FORMATS_NONE;
    return (uint32_t)TL_MAX(node->groups[0]->state.group.formats, node->placement->genesis.formats);
}

uint32_t node_peer_formats(const struct node *node, const struct node_peer *peer)
{
    return peer->id == node->self ? FORMATS_NEWEST : peer->formats;
}

bool node_group_propose_mark(struct node_group *group)
{
    struct node *node = group->node;
    struct buf *entry = command_encode(
        &(struct command){.type = COMMAND_MARK, .format_version = node_formats(node)});
    uint64_t time_us = node_group_time_us(group, node_clock_us(node));
    raft_index index;
    raft_term term;
    if (raft_propose(group->raft, entry, time_us, &index, &term) == TL_OK) return true;
    buf_release(entry);
    return false;
}

/* A command without a format comes from a node that has not applied the mark yet, or from this
 * node's own work, so it is rare or small. */
void node_group_stamp_clock(const struct node_group *group, struct buf **entry, uint64_t clock_us)
{
    if (command_format_of(entry_payload(*entry)) == 0) {
        if (group->state.group.formats < FORMATS_AUTHORS) return;
        struct command command;
        enum tl_err err = command_decode(entry_payload(*entry), &command);
        TL_ASSERT(err == TL_OK);
        command_set_format(&command, group->state.group.formats, bytes_make(NULL, 0));
        struct buf *old = *entry;
        *entry = command_encode(&command);
        buf_release(old);
    }
    command_set_clock(*entry, node_steady_us(group->node, clock_us));
}

void node_group_copy_mark(struct node_group *group)
{
    struct node *node = group->node;
    uint32_t formats = node_formats(node);
    if (group->state.group.formats >= formats || raft_role_of(group->raft) != RAFT_LEADER) return;
    if (node_group_is_damaged(group)) return;

    raft_term term = raft_current_term(group->raft);
    /* Wait until an entry of this term is applied, because until then the log may hold an earlier
     * leader's unapplied entry that raises the format version. */
    if (group->state.group.term != term) return;
    if (group->mark.term == term && group->mark.formats == formats) return;

    if (!node_group_propose_mark(group)) return; /* the next call proposes the entry again */
    group->mark.term = term;
    group->mark.formats = formats;
}
