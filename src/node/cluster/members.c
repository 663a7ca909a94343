/* members.c - reads and writes the placement, the cluster's list of members and replicas.
 *
 * The placement is one row in Raft group 0, the metadata group. It changes on an operator's
 * request, when a node joins or replaces a member, and when a removal completes.
 * node_member_write() proposes the new row, which takes effect only if the row has not changed
 * since it was read. Every node that applies the write calls node_member_load(), which updates its
 * list of peers and makes follow.c adapt the Raft configurations.
 *
 * A node whose replica of group 0 is behind may receive a newer placement directly from another
 * node. This copy, the "hint", is used only to find the members and their addresses.
 *
 * Invariants, checked by members_check(): the hint is newer than the applied placement, and the
 * peers are the members of the hint if there is one, or else of the applied placement.
 */

#include "trilith/placement/zones.h"
#include "cluster.h"

#include "trilith/base/alloc.h"
#include "trilith/base/crash_point.h"

#define MEMBER_WRITE_TIMEOUT_NS 5000000000ull

/* ---- the placement ---- */

const struct placement *node_member_newest(const struct node *node)
{
    TL_ASSERT(node->placement != NULL);
    return node->membership.hint != NULL ? node->membership.hint : node->placement;
}

static void members_check(const struct node *node)
{
    const struct placement *newest = node_member_newest(node);
    if (node->membership.hint != NULL)
        TL_ASSERT(node->membership.hint->epoch > node->placement->epoch);
    TL_ASSERT(node->peers_count == newest->members_count);
    for (uint32_t i = 0; i < node->peers_count; i++) {
        TL_ASSERT(node->peers[i].id == store_id_raft(&newest->members[i].member.store_id));
    }
}

/* Rebuilds the list of peers from the newest placement (member list); remaining members keep their
 * state. */
static void refresh_peers(struct node *node)
{
    const struct placement *placement = node_member_newest(node);
    struct node_peer *peers = xmalloc(placement->members_count * sizeof *peers);
    for (uint32_t i = 0; i < placement->members_count; i++) {
        const struct placement_member *member = &placement->members[i];
        raft_id id = store_id_raft(&member->member.store_id);
        const struct node_peer *known = node_find_peer(node, id);
        peers[i] =
            (struct node_peer){.id = id,
                               .heard_ns = node->now_ns,
                               .heard_paused_ns = node->patience.paused_ns,
                               .space = {.free_bytes = UINT64_MAX, .map_free_bytes = UINT64_MAX}};
        node_faults_reset(node, &peers[i]);
        if (known != NULL) peers[i] = *known;
        if (member->role == MEMBER_LEAVING && (known == NULL || known->role != MEMBER_LEAVING))
            peers[i].leaving_since_ns = node->now_ns;
        peers[i].member = member->member;
        peers[i].role = member->role;
        peers[i].is_drained = member->is_drained;
        if (id == node->self) node->membership.is_drained = member->is_drained;
        node->membership.was_drained |= node->membership.is_drained;
    }

    /* No reply is accepted from a removed member, so the writes forwarded to it must not wait. */
    for (uint32_t i = 0; i < node->peers_count; i++) {
        raft_id id = node->peers[i].id;
        if (placement_find(placement, id) == NULL) node_writes_link_lost(node, id);
    }

    node->peers_count = placement->members_count;
    memcpy(node->peers, peers, placement->members_count * sizeof peers[0]);
    free(peers);
    for (uint32_t i = 0; i < node->peers_count; i++) node->peer_ids[i] = node->peers[i].id;

    node_pace_find_sharers(node, placement);
    node->membership.has_new_peers = true;
    node_member_wake(node);
    members_check(node);
}

void node_member_begin(struct node *node, const struct genesis *genesis)
{
    TL_ASSERT(node->placement == NULL);
    node->placement = xmalloc(sizeof(struct placement));
    placement_plan_first(node->placement, genesis);
    refresh_peers(node);
}

/* Makes `placement` the node's current list of members and replicas, and takes ownership of it. */
static void set_placement(struct node *node, struct placement *placement, uint64_t revision)
{
    TL_ASSERT(placement != node->placement);
    free(node->placement);
    node->placement = placement;
    node->membership.placement_revision = revision;
    if (node->membership.hint != NULL && node->membership.hint->epoch <= placement->epoch)
        free(TL_TAKE(&node->membership.hint));
    refresh_peers(node);
    node_replicas_wake(node);
    node_reports_wake(node);
    node_changes_wake(node);
    node_log(node, LOG_LEVEL_INFO, "placement", "epoch=%llu members=%u removed=%u",
             (unsigned long long)placement->epoch, placement->members_count,
             placement->removed_count);
}

static enum tl_err load_failed(const struct node_group *group, const char *reason,
                               struct tl_fault *out_fault)
{
    tl_fault_set(out_fault, group->storage.table_dir, group->id, group->state.group.index, "%s",
                 reason);
    return TL_ERR_CORRUPT;
}

/* Reads and checks a row of group 0, the metadata group. Must be called between kv_table_begin()
 * and kv_table_end(). */
static enum tl_err read_row(struct node_group *group, const char *key, uint64_t *out_revision,
                            struct bytes *out_value, struct tl_fault *out_fault)
{
    uint8_t key_buffer[ENV_KEY_BYTES_MAX];
    struct bytes row;
    enum tl_err err =
        kv_table_get(group->storage.kv, env_key_make(ENV_KEY_ROW, bytes_of(key), key_buffer), &row);
    if (err == TL_ERR_NOT_FOUND) return err;
    if (err != TL_OK) {
        *out_fault = *kv_table_fault(group->storage.kv);
        return err;
    }
    struct row_header header;
    if (row_decode(row, true, &header) != TL_OK || !row_value_is_valid(row, &header)) {
        return load_failed(group, "a row of group 0 failed its check", out_fault);
    }
    *out_revision = header.revision;
    *out_value = row_value(row, &header);
    return TL_OK;
}

static enum tl_err load_restore(struct node_group *group, struct tl_fault *out_fault)
{
    uint64_t revision;
    struct bytes value;
    enum tl_err err = read_row(group, RESTORE_KEY, &revision, &value, out_fault);
    if (err != TL_OK) return err == TL_ERR_NOT_FOUND ? TL_OK : err;
    if (restore_decode(value, &group->node->membership.restore) == TL_OK) return TL_OK;
    group->node->membership.is_row_invalid = true;
    return load_failed(group, "the row of the restore does not decode", out_fault);
}

static enum tl_err load_schedules(struct node_group *group, struct tl_fault *out_fault)
{
    for (uint32_t slot = 0; slot < SCHEDULE_SLOTS_COUNT; slot++) {
        char key[SCHEDULE_KEY_BYTES];
        schedule_key(slot, key);
        uint64_t revision = 0;
        struct bytes value = bytes_of("");
        enum tl_err err = read_row(group, key, &revision, &value, out_fault);
        if (err != TL_OK && err != TL_ERR_NOT_FOUND) return err;
        schedules_load(&group->node->membership.schedules, slot, revision, value);
    }
    node_archives_observe(group->node);
    return TL_OK;
}

static enum tl_err load_placement(struct node_group *group, struct tl_fault *out_fault)
{
    struct node *node = group->node;
    uint64_t revision;
    struct bytes value;
    enum tl_err err = read_row(group, PLACEMENT_KEY, &revision, &value, out_fault);
    if (err != TL_OK) return err;
    if (node->placement != NULL && revision == node->membership.placement_revision) return TL_OK;
    struct placement *placement = xmalloc(sizeof *placement);
    if (placement_decode(value, placement) != TL_OK ||
        placement->genesis.groups_count > NODE_GROUPS_MAX) {
        free(placement);
        node->membership.is_row_invalid = true;
        return load_failed(group, "the placement does not decode", out_fault);
    }
    set_placement(node, placement, revision);
    CRASH_POINT("placement-applied");
    return TL_OK;
}

enum tl_err node_member_load(struct node *node, struct tl_fault *out_fault)
{
    struct node_group *group = node->groups[0];
    TL_ASSERT(group != NULL);
    TL_ASSERT(group->id == 0);
    enum tl_err err = kv_table_begin(group->storage.kv);
    if (err != TL_OK) {
        *out_fault = *kv_table_fault(group->storage.kv);
        return err;
    }
    node->membership.placement_index = group->state.group.index;
    err = load_restore(group, out_fault);
    if (err == TL_OK) err = load_schedules(group, out_fault);
    if (err == TL_OK) err = load_placement(group, out_fault);
    kv_table_end(group->storage.kv);
    return err;
}

void node_member_refresh(struct node *node)
{
    TL_ASSERT(node->membership.placement_index <= node->groups[0]->state.group.index);
    if (node->groups[0]->state.group.index == node->membership.placement_index) return;
    struct tl_fault fault;
    enum tl_err err = node_member_load(node, &fault);
    if (err == TL_OK || err == TL_ERR_NOT_FOUND) return;
    if (node->membership.is_row_invalid) {
        node_fail(node, &fault);
    } else {
        node_group_fail(node->groups[0], err, &fault);
    }
}

bool node_member_learn_placement(struct node *node, struct bytes encoded)
{
    TL_ASSERT(node->placement != NULL);
    if (encoded.count == 0) return false;
    const struct placement *newest = node_member_newest(node);
    struct placement *heard = xmalloc(sizeof *heard);
    if (placement_decode(encoded, heard) != TL_OK || heard->epoch <= newest->epoch ||
        !store_id_equal(&heard->genesis.cluster_id, &newest->genesis.cluster_id)) {
        free(heard);
        return false;
    }
    free(node->membership.hint);
    node->membership.hint = heard;
    refresh_peers(node);
    node_log(node, LOG_LEVEL_INFO, "placement_received", "epoch=%llu members=%u",
             (unsigned long long)heard->epoch, heard->members_count);
    return true;
}

enum tl_err node_member_write(struct node *node, struct node_write *write,
                              const struct placement *placement)
{
    TL_ASSERT(placement->epoch == node->placement->epoch + 1);

    /* The condition keeps concurrent changes from overwriting each other. A new cluster derives its
     * placement from the genesis, and has no row yet. */
    struct buf *value = placement_encode(placement);
    const struct command command = {
        .type = COMMAND_PUT,
        .condition =
            node->membership.placement_revision > 0 ? CONDITION_REVISION : CONDITION_ABSENT,
        .condition_revision = node->membership.placement_revision,
        .origin = node->self,
        .value_bytes_max = VALUE_BYTES_MAX,
        .key = bytes_of(PLACEMENT_KEY),
        .value = buf_bytes(value),
    };

    write->group = 0;
    write->entry = command_encode(&command);
    buf_release(value);
    enum tl_err err = node_write(node, write);
    if (err == TL_OK) CRASH_POINT("placement-proposed");
    if (err != TL_OK) buf_release(TL_TAKE(&write->entry));
    return err;
}

enum placement_verdict node_member_add(const struct node *node, struct placement *next,
                                       const struct member *joiner)
{
    struct member member = *joiner;
    const struct placement_member *holder = placement_holder(next, member.address);
    if (holder != NULL) {
        member.is_non_voting = holder->member.is_non_voting;
    } else if (node_is_sharded(node)) {
        member.is_non_voting = placement_voters_count(next) >= GROUP_0_VOTERS_MAX;
    }

    /* After removals the cluster is smaller than its genesis, and the joiner counts from there. */
    uint32_t voters_count = placement_voters_count(next);
    if (voters_count < placement_voters_min(next) && voters_count < next->genesis.members_count) {
        next->voters_min = (uint8_t)voters_count;
    }
    return placement_add(next, &member);
}

/* ---- the members' health and free space, as input for planning where replicas go ---- */

/* A member that has sent nothing for this long is assigned no new replicas. */
#define PLAN_SILENT_NS 1000000000ull

static bool is_up(const void *context, raft_id store)
{
    const struct member_outlook *outlook = context;
    const struct node *node = outlook->node;
    if (store == node->self || store == outlook->joiner) return true;
    const struct node_peer *peer = node_find_peer((struct node *)node, store);
    return peer != NULL && peer->is_up[PEER_CLASS_RAFT] &&
           node->now_ns < node_peer_current_ns(peer) + PLAN_SILENT_NS;
}

static bool has_quorum(const void *context, raft_group tablet)
{
    const struct member_outlook *outlook = context;
    struct report_group report;
    return node_tablet_report(outlook->node, tablet, &report) && report.can_lose >= 0;
}

/* Returns whether the replica contains the data of its tablet (data group). A replica that is only
 * planned, and not in the stored list of replicas yet, is empty. */
static bool is_filled(const void *context, raft_group tablet, const struct tablet_replica *replica)
{
    const struct node *node = ((const struct member_outlook *)context)->node;
    return replica->joined <= node->placement->epoch &&
           node_tablet_is_filled(node, tablet, replica);
}

static uint64_t free_bytes_of(const void *context, raft_id store)
{
    const struct member_outlook *outlook = context;
    return node_space_of((struct node *)outlook->node, store)->free_bytes;
}

void node_member_get_outlook(const struct node *node, raft_id joiner,
                             struct member_outlook *out_outlook)
{
    *out_outlook = (struct member_outlook){
        .plan = {.is_up = is_up,
                 .has_quorum = has_quorum,
                 .is_filled = is_filled,
                 .free_bytes = free_bytes_of,
                 .context = out_outlook,
                 .free_bytes_min = node->options.free_bytes_min,
                 .heals = node->placement->genesis.shards_count > 0 && node_demotes_members(node)},
        .node = node,
        .joiner = joiner,
    };
    for (raft_group tablet = 1; tablet <= TABLETS_COUNT && node_is_sharded(node); tablet++) {
        struct report_group report;
        /* The result is ignored, because an outdated size of the tablet (data group) is good enough
         * for planning. */
        (void)node_tablet_report(node, tablet, &report);
        out_outlook->plan.tablet_bytes[tablet - 1] = report.bytes;
    }
}

/* Returns the number of new replicas on the member `store` that still wait for their data. */
static uint32_t count_awaited(const struct node *node, raft_id store)
{
    uint32_t count = 0;
    for (raft_group tablet = 1; tablet <= TABLETS_COUNT; tablet++) {
        const struct tablet_replica *replica = placement_replica(node->placement, tablet, store);
        count += replica != NULL && replica->left == 0 &&
                 !node_tablet_is_filled(node, tablet, replica) &&
                 !node_tablet_is_settled(node, tablet);
    }
    return count;
}

enum node_zone_survival node_zone_survival_of(const struct placement *placement,
                                              struct quorum quorum)
{
    if (!placement_has_zones(placement) || quorum.is_unknown) return NODE_ZONES_NONE;
    return quorum.depends_on_zone ? NODE_ZONES_NOT_SURVIVED : NODE_ZONES_SURVIVED;
}

bool node_get_tolerance(const struct node *node, struct node_tolerance *out_tolerance)
{
    *out_tolerance = (struct node_tolerance){.quorum = QUORUM_OF_NONE};
    if (node->groups_count == 0) return false;

    struct zones zones;
    zones_init(&zones, node_member_newest(node));
    for (uint32_t i = 0; i < node->routes_count; i++)
        quorum_merge(&out_tolerance->quorum, node_group_judge(node->groups[i], zones.of));
    out_tolerance->zones = node_zone_survival_of(node_member_newest(node), out_tolerance->quorum);
    return true;
}

uint32_t node_get_obstacles(const struct node *node,
                            struct node_obstacle out_obstacles[CLUSTER_MEMBERS_MAX])
{
    if (node->groups_count == 0 || !node_is_sharded(node)) return 0;

    struct member_outlook outlook;
    node_member_get_outlook(node, RAFT_ID_NONE, &outlook);
    uint32_t count = 0;
    for (uint32_t i = 0; i < node->peers_count; i++) {
        const struct node_peer *peer = &node->peers[i];
        const struct node_obstacle obstacle = {
            .member = &peer->member,
            .replicas_count = count_awaited(node, peer->id),
            .is_down = !node_peer_is_up(node, peer),
            .missing_bytes = placement_missing_bytes(node->placement, peer->id, &outlook.plan),
        };
        if (obstacle.replicas_count > 0 && (obstacle.is_down || obstacle.missing_bytes > 0)) {
            out_obstacles[count++] = obstacle;
        }
    }
    return count;
}

/* ---- changes that the node itself decides ---- */

static void on_placement_written(struct node_write *write, enum tl_err err,
                                 const struct kv_result *result)
{
    struct node *node = TL_CONTAINER_OF(write, struct node, membership.write);
    TL_ASSERT(node->membership.is_writing);
    /* A failed write of the member list needs no handling, because the next attempt starts from the
     * stored list. */
    node->membership.is_writing = false;
    node_replacement_written(node, err == TL_OK && result->status != KV_CONDITION_FAILED);
    node_member_wake_in(node, MEMBER_RETRY_NS);
}

void node_member_write_next(struct node *node, struct placement *placement)
{
    TL_ASSERT(placement != node->placement);
    TL_ASSERT(!node->membership.is_writing);
    node->membership.write = (struct node_write){
        .deadline_ns = node->now_ns + MEMBER_WRITE_TIMEOUT_NS,
        .on_done = on_placement_written,
    };
    node->membership.is_writing =
        node_member_write(node, &node->membership.write, placement) == TL_OK;
    if (!node->membership.is_writing) node_member_wake_in(node, MEMBER_RETRY_NS);
    free(placement);
}

struct placement *node_placement_copy(const struct node *node)
{
    TL_ASSERT(node->placement != NULL);
    struct placement *copy = xmalloc(sizeof *copy);
    *copy = *node->placement;
    return copy;
}

void node_member_set_peers(struct node *node)
{
    TL_ASSERT(node->placement != NULL);
    struct member members[CLUSTER_MEMBERS_MAX];
    for (uint32_t i = 0; i < node->peers_count; i++) members[i] = node->peers[i].member;
    node->membership.has_new_peers = false;
    node->io.set_peers(node->io.context, &node->placement->genesis.cluster_id, members,
                       node->peers_count);
}
