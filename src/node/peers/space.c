/* space.c - decides whether this node and the other voters have enough free space for a write.
 *
 * Every replica has to write the entries of the log, and a write that fails for lack of space stops
 * its node. So the leader refuses commands before they are in the log, while every node can still
 * start and serve reads.
 *
 * All limits apply to the space that remains if every accepted write makes the files grow. Each
 * node subtracts its unflushed writes from the free space that it reports (host/free_space.c), and
 * the leader subtracts the writes that a report may not include yet. The free pages of a table
 * never add to that space, because a write may be unable to use them. They only select a lower
 * limit:
 *
 *                  limit                     if the table's free pages make up the difference
 *   large writes   options.free_bytes_min    twice the last reserve
 *   small writes   options.free_bytes_min    the last reserve
 *   incidental     1.5 last reserves         the last reserve
 *   deletions      the last reserve          a small part of the last reserve
 *   checkpoints    that small part           that small part
 *
 * A write counts with its entry, and with its largest effect (host/effects.c). That is mostly far
 * more than it will take, so such writes wait for each other instead of making a node look full.
 *
 * An incidental write stores no value, but could still fill the disk if it were repeated. Below
 * that limit the idempotency records stop growing too, because a deletion may add a record.
 *
 * So new data leaves the last reserve, and deletions do not use it up: the pages that they copy
 * become free pages, and the log and the history stop growing (host/free_space.c, replica/flush.c).
 * New data is also refused if a table or the log has reached its size limit.
 *
 * These limits must be met by the leader and by a quorum, because too few voters would otherwise be
 * left when the full ones fail. An unresponsive voter does not count toward that quorum.
 *
 * A change of the placement (the list of members and replicas) is never refused, because it may add
 * a node with more space. Disk blocks for such changes are preallocated in the LMDB file of the
 * metadata group (store/table/table.c).
 *
 * A leader without free space transfers leadership to a voter that has some (leadership/leader.c).
 */

#include "peers.h"

#include "trilith/wire/txn.h"

/* the size of an entry whose row fits into one page, with the row's header */
#define SMALL_ENTRY_BYTES_MAX (MEMTABLE_PAGE_BYTES - 128u)
/* the size above which an entry is too long for a deletion, as with a condition on a large value */
#define DELETION_ENTRY_BYTES_MAX (64u * 1024u)
/* the number of idempotency records that the groups of a node may have even on a full disk */
#define FULL_RECORDS_COUNT 4096u
/* deletions that have free pages are accepted down to the last reserve divided by this */
#define DELETIONS_RESERVE_SHARE 16u
/* writes with an effect wait when the charges reach the spare space divided by this */
constexpr uint64_t EFFECTS_SHARE = 4;
/* Near a limit, the decision may change with every flush. */
#define LOG_INTERVAL_NS 1000000000ull

/* ---- decisions ---- */

static uint64_t limit_bytes(const struct node *node, enum space_need need, bool is_reusing)
{
    uint64_t reserve_bytes = node_last_reserve_bytes(node);
    if (need == SPACE_NEED_STATE || (need == SPACE_NEED_NONE && is_reusing))
        return reserve_bytes / DELETIONS_RESERVE_SHARE;
    if (need == SPACE_NEED_NONE) return reserve_bytes;
    if (is_reusing) return need == SPACE_NEED_LARGE ? 2 * reserve_bytes : reserve_bytes;
    return need == SPACE_NEED_INCIDENTAL ? reserve_bytes * 3 / 2 : node->options.free_bytes_min;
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
    if (space->free_bytes < node->options.free_bytes_min) return TL_ERR_NO_SPACE;
    return space->map_free_bytes == 0 ? TL_ERR_MAP_FULL : TL_OK;
}

enum tl_err node_space_lack(struct node *node, raft_id id)
{
    return node_space_verdict(node, node_space_of(node, id));
}

/* Returns the size and the effects of the accepted entries that the member's free space may not
 * include. A peer reports its space with each acknowledgement, but may lag while full voters commit
 * entries. */
static uint64_t unreported_bytes(const struct node *node, raft_id id)
{
    if (id == node->self) return node->store.proposed_bytes;
    uint64_t lag_bytes = 0;
    for (uint32_t i = 1; i < node->groups_count; i++) {
        const struct node_group *other = node->groups[i];
        raft_index match = raft_peer_match(other->raft, node_group_replica(other, id));
        raft_index applied = other->state.group.index;
        if (match == 0 || match >= applied) continue;
        const struct group_effects *effects = &other->log.effects;
        lag_bytes += (applied - match) * other->log.entry_bytes_max +
                     left_of(effects->applied_index, match) * effects->applied_bytes_max;
    }
    const struct node_store *store = &node->store;
    return store->proposed_bytes + store->backlog_bytes + store->effect_bytes + lag_bytes;
}

/* Returns whether the entries that the member may not have reported fit into spare_bytes. */
static bool fits_unreported(const struct node *node, raft_id id, uint64_t spare_bytes)
{
    /* No member lacks more than the whole log, so ample space needs no closer check. */
    const struct node_store *store = &node->store;
    uint64_t bytes_max = store->proposed_bytes + store->backlog_bytes + store->effect_bytes +
                         log_store_used_bytes(store->log) + store->applied_effect_bytes;
    return node_space_for_entries(bytes_max) <= spare_bytes ||
           node_space_for_entries(unreported_bytes(node, id)) <= spare_bytes;
}

enum tl_err node_group_space_lack(const struct node_group *group, raft_id id, enum space_need need)
{
    struct node *node = group->node;
    const struct node_space *space = node_space_of(node, id);
    uint64_t limit = limit_bytes(node, need, (space->reusing >> group->id & 1) != 0);
    if (space->free_bytes < limit) return TL_ERR_NO_SPACE;
    if (need <= SPACE_NEED_NONE) return TL_OK;
    if (!fits_unreported(node, id, space->free_bytes - limit)) return TL_ERR_NO_SPACE;
    if (need == SPACE_NEED_INCIDENTAL) return TL_OK;
    return space->map_free_bytes == 0 ? TL_ERR_MAP_FULL : TL_OK;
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
                                  uint32_t voters_count, enum space_need need)
{
    TL_ASSERT(voters_count > 0);
    struct node *node = group->node;
    enum tl_err lack = TL_OK;
    uint32_t able_count = 0;
    for (uint32_t i = 0; i < voters_count; i++) {
        raft_id store = node_store_of(node, voters[i]);
        enum tl_err err = node_group_space_lack(group, store, need);
        if (err != TL_OK) {
            lack = err;
        } else if (!is_silent(group, store)) {
            able_count++;
        }
    }
    return able_count < voters_count / 2 + 1 ? lack : TL_OK;
}

enum tl_err node_group_quorum_space(const struct node_group *group, enum space_need need)
{
    TL_ASSERT(group->raft != NULL);
    const struct raft_conf *conf = raft_newest_conf(group->raft);
    enum tl_err err = lack_of_voters(group, conf->voters, conf->voters_count, need);
    if (err != TL_OK || conf->outgoing_count == 0) return err;
    return lack_of_voters(group, conf->outgoing, conf->outgoing_count, need);
}

enum tl_err node_group_space(const struct node_group *group, enum space_need need)
{
    bool is_leader = raft_role_of(group->raft) == RAFT_LEADER;
    enum tl_err err =
        node_group_space_lack(group, is_leader ? group->node->self : group->leader.id, need);
    return err != TL_OK ? err : node_group_quorum_space(group, need);
}

bool node_group_effect_must_wait(const struct node_group *group, uint64_t effect_bytes)
{
    struct node *node = group->node;
    if (effect_bytes < MEMTABLE_PAGE_BYTES || node->store.effect_bytes == 0) return false;

    /* A voter that is full does not count toward the quorum that needs space. */
    uint64_t needed_bytes =
        EFFECTS_SHARE * node_space_for_entries(node->store.effect_bytes + effect_bytes);
    uint64_t limit = limit_bytes(node, SPACE_NEED_LARGE, false);
    const struct raft_conf *conf = raft_newest_conf(group->raft);
    for (uint32_t i = 0; i < conf->voters_count; i++) {
        uint64_t free_bytes = node_space_of(node, node_store_of(node, conf->voters[i]))->free_bytes;
        if (free_bytes >= limit && free_bytes - limit < needed_bytes) return true;
    }
    return left_of(node_space_now(node)->free_bytes, node_last_reserve_bytes(node)) < needed_bytes;
}

bool node_command_is_placement(raft_group group, const struct command *command)
{
    return group == 0 && bytes_equal(command->key, bytes_of(PLACEMENT_KEY));
}

/* Returns whether the command may need more disk space. Commands of group 0 (the metadata group)
 * never count, because it has only a few small rows. */
static bool command_may_grow(raft_group group, const struct command *command)
{
    if (group == 0) return false;
    if (!command_has_flag(command->type, CMD_PASSES_FULL)) return true;
    if (!command_has_flag(command->type, CMD_HAS_TXN)) return false;

    struct txn *txn = txn_of_command(command);
    bool may_grow = txn_traits(txn).may_grow;
    txn_destroy(txn);
    return may_grow;
}

/* Returns whether the key exists, and has neither a deadline nor a lease. An error of the table is
 * left to be reported when the command is applied. */
static bool is_permanent(const struct node_group *group, struct bytes key)
{
    struct kv_table *table = group->storage.kv;
    if (kv_table_begin(table) != TL_OK) return false;

    uint8_t buffer[ENV_KEY_BYTES_MAX];
    struct bytes row;
    struct row_header header;
    bool exists = kv_table_get(table, env_key_make(ENV_KEY_ROW, key, buffer), &row) == TL_OK &&
                  row_decode(row, true, &header) == TL_OK;
    kv_table_end(table);
    return exists && header.expiry.deadline_us == 0 && header.expiry.lease == 0;
}

static uint32_t full_records_count(const struct node *node)
{
    return FULL_RECORDS_COUNT / TL_MAX(node->groups_count - 1, 1u);
}

/* Returns whether a command that stores no value may take space all the same. */
static bool is_incidental(const struct node_group *group, const struct command *command,
                          size_t entry_bytes)
{
    /* A key's first expiry adds an index item. Renewals must continue as long as keys expire. */
    if (command->type == COMMAND_TOUCH) return is_permanent(group, command->key);
    if (!command_has_flag(command->type, CMD_HAS_TXN)) return false;

    /* A transaction's record has its results, and so may be larger than the record it replaces. */
    uint64_t records_count = group_state_records_count(&group->state.group);
    return entry_bytes > DELETION_ENTRY_BYTES_MAX ||
           (command->has_idempotency_key && records_count > full_records_count(group->node));
}

uint32_t node_group_records_allowed(const struct node_group *group, const struct command *command)
{
    if (!command->has_idempotency_key || node_group_space(group, SPACE_NEED_INCIDENTAL) == TL_OK)
        return UINT32_MAX;

    /* At this limit a new record has to evict an old record. Plain keys get only a part of it. */
    const struct group_state *state = &group->state.group;
    uint64_t count = group_state_records_count(state);
    if (command->sequence == 0) {
        count = TL_MAX(count, records_max_for_plain(count - state->sessions_count));
    } else if (state->sessions_count < full_records_count(group->node)) {
        /* A client that frees space must not wait minutes for a plain key's record to expire. */
        count += full_records_count(group->node) - state->sessions_count;
    }
    return (uint32_t)TL_MAX(count, full_records_count(group->node));
}

enum space_need node_command_need(const struct node_group *group, const struct command *command,
                                  size_t entry_bytes, uint64_t effect_bytes)
{
    /* A sweep without items only advances the clock, which the export of a past state needs. */
    if (command_has_flag(command->type, CMD_STATE_ONLY) ||
        (command->type == COMMAND_SWEEP && command->items_max == 0)) {
        return SPACE_NEED_STATE;
    }
    if (!command_may_grow(group->id, command)) {
        if (!is_incidental(group, command, entry_bytes)) return SPACE_NEED_NONE;
        /* The headroom of a full map is enough for records, but not for every key's index item. */
        bool is_map_full = node_space_now(group->node)->map_free_bytes == 0;
        if (!is_map_full || command->type != COMMAND_TOUCH) return SPACE_NEED_INCIDENTAL;
    }

    return entry_bytes + effect_bytes <= SMALL_ENTRY_BYTES_MAX ? SPACE_NEED_SMALL
                                                               : SPACE_NEED_LARGE;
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
    node->space_log.next_ns = node->now_ns + LOG_INTERVAL_NS;
    unsigned long long free_bytes = space->free_bytes;
    if (lack == TL_OK) {
        node_log(node, LOG_LEVEL_INFO, "space_recovered", "free_bytes=%llu", free_bytes);
    } else {
        node_log(node, LOG_LEVEL_WARN, "space_low", "code=%s free_bytes=%llu", code_of(lack),
                 free_bytes);
    }
}

enum tl_err node_group_refusal(const struct node_group *group, enum space_need need)
{
    /* During a transfer of leadership, writes wait for the next leader. */
    bool decides = group->id > 0 && raft_role_of(group->raft) == RAFT_LEADER &&
                   raft_transfer_target(group->raft) == RAFT_ID_NONE;
    return decides ? node_group_space(group, need) : TL_OK;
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
    if (node->now_ns < node->space_log.next_ns) return;
    log_own_space(node);

    char full[NODE_TEXT_BYTES];
    bool is_any_full = list_full_members(node, full, sizeof full);
    enum tl_err new_data = TL_OK;
    enum tl_err deletions = TL_OK;
    for (uint32_t i = 0; is_any_full && i < node->groups_count; i++) {
        if (new_data == TL_OK) new_data = node_group_refusal(node->groups[i], SPACE_NEED_LARGE);
        if (deletions == TL_OK) deletions = node_group_refusal(node->groups[i], SPACE_NEED_NONE);
    }

    struct node_space_log *logged = &node->space_log;
    if (new_data == logged->new_data && deletions == logged->deletions) return;
    logged->new_data = new_data;
    logged->deletions = deletions;
    logged->next_ns = node->now_ns + LOG_INTERVAL_NS;
    if (new_data == TL_OK) {
        node_log(node, LOG_LEVEL_INFO, "stopped_refusing_writes", NULL);
    } else {
        node_log(node, LOG_LEVEL_WARN, "refusing_writes", "code=%s deletions=%s full=%s",
                 code_of(new_data), deletions == TL_OK ? "accepted" : "refused", full);
    }
}
