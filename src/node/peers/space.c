/* space.c - decides whether this node and the other voters have enough free space for a write.
 *
 * Every replica has to write the entries of the log, and a write that fails for lack of space stops
 * its node. So the leader refuses commands before they are in the log, while every node can still
 * start and serve reads:
 *   - commands that may add data are refused if less than options.free_bytes_min is free, or if a
 *     group's LMDB table or the log has reached its size limit;
 *   - other commands, such as deletions, are the way to free space, so they are refused only below
 *     a smaller threshold, node_last_reserve_bytes().
 * These limits must be met by the leader and by a quorum, because too few voters would otherwise be
 * left when the full ones fail. An unresponsive voter does not count toward that quorum.
 *
 * A change of the placement (the list of members and replicas) is never refused, because it may add
 * a node with more space. Disk blocks for such changes are preallocated in the LMDB file of the
 * metadata group (store/table/table.c).
 *
 * host/host.c measures this node's space, and decides when reusable pages inside a group's LMDB
 * file count as free space for that group. A leader without free space transfers leadership to a
 * voter that has some (leadership/leader.c).
 */

#include "peers.h"

#include "trilith/wire/txn.h"

/* ---- decisions ---- */

static enum tl_err lack_of(const struct node *node, const struct node_space *space, bool may_grow)
{
    uint64_t free_bytes_min = node->options.free_bytes_min;
    if (!may_grow) free_bytes_min = node_last_reserve_bytes(node);
    if (space->free_bytes < free_bytes_min) return TL_ERR_NO_SPACE;
    return may_grow && space->map_free_bytes == 0 ? TL_ERR_MAP_FULL : TL_OK;
}

const struct node_space *node_space_of(struct node *node, raft_id id)
{
    static const struct node_space unknown = {.free_bytes = UINT64_MAX,
                                              .map_free_bytes = UINT64_MAX};
    if (id == node->self) return node_space_now(node);
    const struct node_peer *peer = node_find_peer(node, id);
    return peer != NULL ? &peer->space : &unknown;
}

enum tl_err node_space_verdict(const struct node *node, const struct node_space *space)
{
    return lack_of(node, space, true);
}

enum tl_err node_space_lack(struct node *node, raft_id id)
{
    return lack_of(node, node_space_of(node, id), true);
}

static enum tl_err lack_in_group(const struct node_group *group, raft_id id, bool may_grow)
{
    struct node *node = group->node;
    struct node_space space = *node_space_of(node, id);
    if ((space.reusing >> group->id & 1) != 0 &&
        space.free_bytes >= node_last_reserve_bytes(node)) {
        space.free_bytes = TL_MAX(space.free_bytes, node->options.free_bytes_min);
    }
    return lack_of(node, &space, may_grow);
}

enum tl_err node_group_space_lack(const struct node_group *group, raft_id id)
{
    return lack_in_group(group, id, true);
}

/* Returns true if the member has sent nothing for two election timeouts. Only the time under the
 * current leader counts, because a new leader may not have received every member's report yet. */
static bool is_silent(const struct node_group *group, raft_id id)
{
    struct node *node = group->node;
    const struct node_peer *peer = node_find_peer(node, id);
    if (id == node->self || peer == NULL) return false;
    uint64_t since_ns = TL_MAX(node_peer_current_ns(peer), group->leader.since_ns);
    return node->now_ns >= since_ns + 2 * node->options.election_timeout_ns;
}

static enum tl_err lack_of_voters(const struct node_group *group, const raft_id *voters,
                                  uint32_t voters_count, bool may_grow)
{
    TL_ASSERT(voters_count > 0);
    struct node *node = group->node;
    enum tl_err lack = TL_OK;
    uint32_t able_count = 0;
    for (uint32_t i = 0; i < voters_count; i++) {
        raft_id store = node_store_of(node, voters[i]);
        enum tl_err err = lack_in_group(group, store, may_grow);
        if (err != TL_OK) {
            lack = err;
        } else if (!is_silent(group, store)) {
            able_count++;
        }
    }
    return able_count < voters_count / 2 + 1 ? lack : TL_OK;
}

enum tl_err node_group_quorum_space(const struct node_group *group, bool may_grow)
{
    TL_ASSERT(group->raft != NULL);
    const struct raft_conf *conf = raft_newest_conf(group->raft);
    enum tl_err err = lack_of_voters(group, conf->voters, conf->voters_count, may_grow);
    if (err != TL_OK || conf->outgoing_count == 0) return err;
    return lack_of_voters(group, conf->outgoing, conf->outgoing_count, may_grow);
}

enum tl_err node_group_space(const struct node_group *group, bool may_grow)
{
    bool is_leader = raft_role_of(group->raft) == RAFT_LEADER;
    enum tl_err err =
        lack_in_group(group, is_leader ? group->node->self : group->leader.id, may_grow);
    return err != TL_OK ? err : node_group_quorum_space(group, may_grow);
}

bool node_command_is_placement(raft_group group, const struct command *command)
{
    return group == 0 && bytes_equal(command->key, bytes_of(PLACEMENT_KEY));
}

/* Returns whether the command may need more disk space. Commands of group 0 (the metadata group)
 * never count, because it has only a few small rows. */
bool node_command_may_grow(raft_group group, const struct command *command)
{
    if (group == 0) return false;
    switch (command->type) {
    case COMMAND_DELETE:
    case COMMAND_DELETE_RANGE:
    case COMMAND_MARK:
    case COMMAND_SEAL:
    case COMMAND_TOUCH:
    case COMMAND_RENEW:
    case COMMAND_REVOKE:
    case COMMAND_COMPACT:
    case COMMAND_FINISH:
    case COMMAND_RESOLVE:
    case COMMAND_FORGET:
    case COMMAND_HOLD:
    case COMMAND_RELEASE:
        return false;
    case COMMAND_TXN:
    case COMMAND_PREPARE:
    case COMMAND_DECIDE:
        break;
    default:
        return true;
    }
    struct txn *txn = txn_of_command(command);
    bool may_grow = txn_traits(txn).may_grow;
    txn_destroy(txn);
    return may_grow;
}

/* ---- logging ---- */

static const char *code_of(enum tl_err lack)
{
    return lack == TL_ERR_MAP_FULL ? "map_full" : "disk_full";
}

static void log_own_space(struct node *node)
{
    const struct node_space *space = node_space_now(node);
    enum tl_err lack = node_space_verdict(node, space);
    if (lack == node->space_log.own) return;
    node->space_log.own = lack;
    unsigned long long free_bytes = space->free_bytes;
    if (lack == TL_OK) {
        node_log(node, LOG_LEVEL_INFO, "space_recovered", "free_bytes=%llu", free_bytes);
    } else {
        node_log(node, LOG_LEVEL_WARN, "space_low", "code=%s free_bytes=%llu", code_of(lack),
                 free_bytes);
    }
}

enum tl_err node_group_refusal(const struct node_group *group, bool may_grow)
{
    /* During a transfer of leadership, writes wait for the next leader. */
    bool decides = group->id > 0 && raft_role_of(group->raft) == RAFT_LEADER &&
                   raft_transfer_target(group->raft) == RAFT_ID_NONE;
    return decides ? node_group_space(group, may_grow) : TL_OK;
}

/* Writes the addresses of the members that lack free space to out_text. Returns true if there are
 * any. */
static bool list_full_members(struct node *node, char *out_text, size_t text_bytes)
{
    size_t at = 0;
    out_text[0] = '\0';
    for (uint32_t i = 0; i < node->peers_count; i++) {
        const struct node_peer *peer = &node->peers[i];
        const struct node_space *space =
            peer->id == node->self ? node_space_now(node) : &peer->space;
        if (node_space_verdict(node, space) == TL_OK) continue;
        at += text_format(out_text + at, text_bytes - at, "%s%s", at > 0 ? "," : "",
                          peer->member.address);
    }
    return at > 0;
}

/* Logs changes in this node's free space, and when it starts or stops refusing writes. One line
 * covers all groups, because they share the disks. */
void node_space_step(struct node *node)
{
    log_own_space(node);
    char full[NODE_TEXT_BYTES];
    bool is_any_full = list_full_members(node, full, sizeof full);
    enum tl_err new_data = TL_OK;
    enum tl_err deletions = TL_OK;
    for (uint32_t i = 0; is_any_full && i < node->groups_count; i++) {
        if (new_data == TL_OK) new_data = node_group_refusal(node->groups[i], true);
        if (deletions == TL_OK) deletions = node_group_refusal(node->groups[i], false);
    }
    struct node_space_log *logged = &node->space_log;
    if (new_data == logged->new_data && deletions == logged->deletions) return;
    logged->new_data = new_data;
    logged->deletions = deletions;
    if (new_data == TL_OK) {
        node_log(node, LOG_LEVEL_INFO, "stopped_refusing_writes", NULL);
    } else {
        node_log(node, LOG_LEVEL_WARN, "refusing_writes", "code=%s deletions=%s full=%s",
                 code_of(new_data), deletions == TL_OK ? "accepted" : "refused", full);
    }
}
