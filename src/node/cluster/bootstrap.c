/* bootstrap.c - makes a node with an empty data directory a member of a new or existing cluster.
 *
 * A "store" is a data directory, which has a unique id. The "view" is the list of addresses given
 * in --view or --join. The "placement" is the cluster's current list of members and replicas. The
 * "genesis" is the cluster's first log entry, which lists the initial members.
 *
 * The node repeatedly sends a request to every address of the view, until one of these happens:
 *   - It receives a placement that lists its store. It takes the genesis from that placement.
 *   - It is the first address of the view, and all others reply that they have no cluster, the same
 *     view, and distinct store ids. It creates a genesis, and so forms a new cluster.
 * The node writes the genesis to disk. node_bootstrap_written() then opens the Raft groups, and the
 * node is a member.
 *
 * Asking to be added binds a store to that cluster permanently. So the first message to each
 * address is only a probe, which asks for the receiver's cluster id. When all addresses have
 * replied or timed out, and the replies name exactly one cluster, the node asks that cluster to add
 * the store. A view with nodes of two clusters is an error that only the operator can correct.
 *
 * A member that gets such a request checks that the sender is reachable (joiner.c), and adds it to
 * the placement. The joining node repeats its request until the placement lists it, and the reply
 * then contains the placement. A member without a leader sends the same request to the other
 * members, and so learns the newest placement, or that it was removed.
 *
 * With a large view, the requests of all nodes to all others would overload the nodes. So the first
 * address asks a few others in each round. The other nodes ask the first address and two more, with
 * a growing pause; when they find a cluster, they probe the remaining addresses before they join.
 *
 * A node started with --replicas, but without --view and --join, sends no requests and waits for an
 * operator to add it. The leader of group 0 (the metadata group) then sends it the placement until
 * the two are connected.
 *
 * A cluster is formed only when every address of the view has just replied that it has none,
 * because an unreachable node may have data. One view cannot yield two clusters: only its first
 * address creates a genesis, and it makes that genesis durable before sending it, so it does not
 * create another after a restart. The genesis names the members by store id, so a node whose disk
 * was emptied is not mistaken for one of them.
 */

#include "cluster.h"

#include "trilith/base/alloc.h"
#include "trilith/placement/placement_plan.h"

#define BOOTSTRAP_WAIT_NS 3000000000ull
/* The addresses of a large view that a node asks in one round: if it needs the replies of all
 * addresses, and otherwise. */
#define BOOTSTRAP_SWEEP_ASKS 8u
#define BOOTSTRAP_IDLE_ASKS 2u
#define BOOTSTRAP_PAUSE_MAX_NS 2000000000ull

/* Returns the genesis (the first log entry, which lists the members) with which this node would
 * form a cluster. Only the fields that the options determine are set. */
static struct genesis genesis_of_options(const struct node *node)
{
    const struct node_options *options = &node->options;
    /* Longer address lists are refused at startup. */
    TL_ASSERT(options->seeds_count <= SHARDED_MEMBERS_MAX);
    struct genesis genesis = {
        .groups_count = 1 + options->data_groups_count,
        .members_count = options->seeds_count,
        .shards_count = options->shards_count,
        .replicas_count = options->replicas_count,
    };
    if (genesis_is_sharded(&genesis)) genesis.groups_count = 1 + TABLETS_COUNT;
    for (uint32_t i = 0; i < options->seeds_count; i++)
        genesis.members[i] = node->bootstrap.seeds[i].member;
    return genesis;
}

static const char *check_seeds(struct node *node)
{
    const struct node_options *options = &node->options;
    if (options->seeds_count > SHARDED_MEMBERS_MAX) return "the view has too many addresses";
    if (node->bootstrap.seeds_count > options->seeds_count &&
        strcmp(node->bootstrap.seeds[options->seeds_count].member.address, options->address) == 0) {
        return "a node cannot join through itself";
    }

    uint32_t selves_count = 0;
    size_t text_bytes = 0;
    for (uint32_t i = 0; i < options->seeds_count; i++) {
        const struct member *member = &node->bootstrap.seeds[i].member;
        text_bytes += strlen(member->address) + strlen(member->peer_address);
        for (uint32_t k = 0; k < i; k++) {
            if (strcmp(node->bootstrap.seeds[k].member.address, member->address) == 0) {
                return "the view contains an address twice";
            }
        }
        node->bootstrap.seeds[i].is_self = strcmp(member->address, options->address) == 0;
        if (node->bootstrap.seeds[i].is_self) selves_count++;
    }
    if (selves_count != 1) return "the view does not contain this node's address";

    bool is_sharded = options->shards_count > 0 || options->replicas_count > 0;
    if (!is_sharded && options->seeds_count > RAFT_MEMBERS_MAX && !node->bootstrap.is_joining) {
        return "the view has too many addresses for a cluster without shards";
    }
    bool has_few = options->shards_count > 1 && options->seeds_count < 2u * options->shards_count;
    if (has_few && !node->bootstrap.is_joining) {
        return "each of several shards needs two addresses of the view";
    }

    /* The initial member list must fit into the state record that every flush of a group writes. */
    size_t genesis_bytes_max =
        text_bytes + 64 + (size_t)options->seeds_count * (32 + ZONE_BYTES_MAX);
    if (genesis_bytes_max > GENESIS_BYTES_MAX) return "the view's addresses are too long";
    return NULL;
}

static bool is_in_view(const struct node *node, const struct member *member)
{
    for (uint32_t i = 0; i < node->bootstrap.seeds_count; i++) {
        if (strcmp(node->bootstrap.seeds[i].member.address, member->address) == 0) return true;
    }
    return false;
}

/* Prepares a node that has moved its damaged data aside to rejoin its cluster, also through the
 * members that it knew before. Such a node never forms a new cluster; otherwise damage on all nodes
 * would end in an empty cluster. */
static void begin_rejoining(struct node *node)
{
    struct data_dir_members former;
    data_dir_former_members(node->store.data_dir, &former);
    for (uint32_t i = 0; i < former.count; i++) {
        if (is_in_view(node, &former.members[i])) continue;
        TL_ASSERT(node->bootstrap.seeds_count < TL_COUNT_OF(node->bootstrap.seeds));
        node->bootstrap.seeds[node->bootstrap.seeds_count++].member = former.members[i];
        node->options.waits_to_be_added = false;
    }
    node->bootstrap.is_joining = true;
}

enum tl_err node_bootstrap_init(struct node *node, const char *refusal, struct tl_fault *out_fault)
{
    TL_ASSERT(node->groups_count == 0);
    const char *reason = refusal != NULL ? refusal : check_seeds(node);
    if (reason != NULL) {
        tl_fault_set(out_fault, data_dir_path(node->store.data_dir), UINT32_MAX, 0, "%s", reason);
        return TL_ERR_INVALID;
    }
    if (data_dir_has_set_aside(node->store.data_dir)) {
        begin_rejoining(node);
        return TL_OK;
    }
    const struct genesis genesis = genesis_of_options(node);
    node->bootstrap.seeds_hash = genesis_seeds_hash(&genesis);
    return TL_OK;
}

/* ---- writing and accepting a genesis (a cluster's first log entry) ---- */

/* Writes the genesis (log entry 1, which lists the initial members) to the local log of every Raft
 * group that this node belonged to when the cluster was formed, in one atomic write. A group that
 * the node has been removed from since is written too, because that group's other members may still
 * need this node's vote. */
static void write_genesis(struct node *node, const struct genesis *genesis)
{
    static const struct raft_hard_state hard_state = {.term = 1, .vote = 0, .commit = 1};
    TL_ASSERT(genesis->groups_count <= NODE_GROUPS_MAX);
    TL_ASSERT(node->groups_count == 0);
    TL_ASSERT(!node->bootstrap.is_writing);
    if (!node_require_formats(node, genesis->formats)) return;

    node->bootstrap.genesis = *genesis;
    struct placement *first = xmalloc(sizeof *first);
    placement_plan_first(first, genesis);

    struct node_batch *batch = node_take_batch(node);
    batch->is_genesis = true;
    for (raft_group id = 0; id < genesis->groups_count; id++) {
        if (!placement_gives(first, node->self, id)) continue;
        TL_ASSERT(node->bootstrap.entries[id] == NULL);
        node->bootstrap.entries[id] = placement_first_entry(first, id);
        batch->log.ops[batch->log.ops_count++] = (struct log_op){
            .group = id,
            .entries = &node->bootstrap.entries[id],
            .entries_count = 1,
            .hard_state = &hard_state,
        };
        batch->entries_count++;
    }
    free(first);

    node->bootstrap.is_writing = true;
    node_issue_batch(node, batch);
}

static enum tl_err open_groups(struct node *node, struct tl_fault *out_fault)
{
    TL_ASSERT(node->placement != NULL);
    uint32_t count = 0;
    for (raft_group id = 0; id < node->bootstrap.genesis.groups_count; id++) {
        if (node->bootstrap.entries[id] == NULL) continue;
        struct log_group_info info = {
            .exists = true,
            .hard_state = {.term = 1, .vote = RAFT_ID_NONE, .commit = 1},
            .last_index = 1,
        };
        enum tl_err err = node_group_open(node, id, &info, &node->groups[count++], out_fault);
        if (err != TL_OK) return err;
        buf_release(TL_TAKE(&node->bootstrap.entries[id]));
    }
    node_groups_opened(node, count);
    return TL_OK;
}

void node_bootstrap_written(struct node *node)
{
    TL_ASSERT(node->bootstrap.is_writing);
    TL_ASSERT(node->groups_count == 0);
    node->bootstrap.is_writing = false;
    node_member_begin(node, &node->bootstrap.genesis);
    struct tl_fault fault;
    if (open_groups(node, &fault) != TL_OK) {
        node_fail(node, &fault);
        return;
    }
    node->readiness.is_joiner = placement_has_joined(node->placement, &node->store.id);
    if (node->peers_count == 1) node->readiness.alone_since_ns = TL_MAX(node->now_ns, 1u);
    char cluster_id[HASH_TEXT_BYTES];
    store_id_format(&node->bootstrap.genesis.cluster_id, cluster_id);
    node_log(node, LOG_LEVEL_INFO, "cluster_joined", "cluster=%s members=%u groups=%u", cluster_id,
             node->peers_count, node->groups_count);
}

static void draw_id(struct node *node, struct store_id *out_id)
{
    do {
        node->io.random(node->io.context, out_id->bytes, sizeof out_id->bytes);
    } while (store_id_is_zero(out_id));
}

/* Completes the genesis of genesis_of_options() from the replies of all other addresses. Returns
 * the reason why no cluster can be formed from them, or NULL. The caller sets the cluster's id. */
static const char *complete_genesis(const struct node *node, struct genesis *genesis)
{
    genesis->formats = node->options.bootstrap_formats;
    for (uint32_t i = 1; i < genesis->members_count; i++) {
        genesis->formats = TL_MIN(genesis->formats, node->bootstrap.seeds[i].formats);
    }
    if (genesis->formats < FORMATS_OLDEST) return "the version of a node of the view is too old";
    memcpy(genesis->members[0].zone, node->options.zone, sizeof node->options.zone);
    genesis->members[0].is_non_voting = node->options.is_non_voting;
    uint32_t voters_count = 0;
    for (uint32_t i = 0; i < genesis->members_count; i++) {
        voters_count += !genesis->members[i].is_non_voting;
    }
    if (voters_count == 0) return "all nodes of the view have --non-voting; at least one must vote";
    if (genesis_is_sharded(genesis)) placement_plan_genesis(genesis);
    genesis->cluster_id = node->store.id; /* any id that is not zero */
    return genesis_is_valid(genesis) ? NULL : "two addresses of the view are one store";
}

/* Forms the cluster if this node is the first address in --view, and all other addresses have
 * replied that they have no cluster and the same --view. */
static void maybe_form(struct node *node)
{
    TL_ASSERT(node->groups_count == 0);
    if (node->bootstrap.is_joining || !node->bootstrap.seeds[0].is_self ||
        node->bootstrap.is_writing)
        return;
    for (uint32_t i = 0; i < node->options.seeds_count; i++) {
        if (!node->bootstrap.seeds[i].is_self &&
            node->bootstrap.seeds[i].reply != BOOTSTRAP_NO_CLUSTER)
            return;
    }
    struct genesis genesis = genesis_of_options(node);
    if (complete_genesis(node, &genesis) != NULL) return;
    /* Log entry timestamps start at this node's wall clock. If that clock is wrong, the leaders
     * slowly correct the timestamps (log_time.h). */
    genesis.time_us = TL_MIN(node->io.clock_us(node->io.context), GENESIS_TIME_MAX_US);
    draw_id(node, &genesis.cluster_id);
    write_genesis(node, &genesis);
}

static bool lists_this_store(const struct node *node, const struct placement *placement)
{
    const struct placement_member *found = placement_find(placement, node->self);
    return found != NULL && store_id_equal(&found->member.store_id, &node->store.id) &&
           strcmp(found->member.address, node->options.address) == 0;
}

/* Sets *out_one to the first configured address whose node belongs to a cluster, and *out_other to
 * the first whose node belongs to a different cluster. Each is NULL if there is no such address. */
static void find_clusters(const struct node *node, const struct bootstrap_address **out_one,
                          const struct bootstrap_address **out_other)
{
    *out_one = NULL;
    *out_other = NULL;
    for (uint32_t i = 0; i < node->bootstrap.seeds_count && *out_other == NULL; i++) {
        const struct bootstrap_address *address = &node->bootstrap.seeds[i];
        if (address->is_self || store_id_is_zero(&address->cluster_id)) continue;
        if (*out_one == NULL) {
            *out_one = address;
        } else if (!store_id_equal(&address->cluster_id, &(*out_one)->cluster_id)) {
            *out_other = address;
        }
    }
}

static bool has_two_clusters(const struct node *node)
{
    const struct bootstrap_address *one;
    const struct bootstrap_address *other;
    find_clusters(node, &one, &other);
    return other != NULL;
}

/* Makes this node a member of the cluster whose placement (member list) is in the message. Returns
 * false if that list is invalid or lacks this node. */
static bool adopt_placement(struct node *node, const struct bootstrap_message *message)
{
    TL_ASSERT(node->groups_count == 0);
    if (node->bootstrap.is_writing || node->is_stopping || has_two_clusters(node)) {
        return true; /* ignore the received member list for now; it will be sent again */
    }

    struct placement *placement = xmalloc(sizeof *placement);
    bool is_taken = placement_decode(message->placement, placement) == TL_OK &&
                    placement->genesis.groups_count <= NODE_GROUPS_MAX &&
                    store_id_equal(&placement->genesis.cluster_id, &message->cluster_id) &&
                    lists_this_store(node, placement);
    if (!is_taken) {
        free(placement);
        return false;
    }

    const struct genesis genesis = placement->genesis;
    if (placement->epoch > 0) { /* if the members may have changed since the cluster was formed */
        free(node->membership.hint);
        node->membership.hint = TL_TAKE(&placement);
    }
    write_genesis(node, &genesis);
    free(placement);
    return true;
}

/* Handles a member list that has this node's address, but with another store (data directory) id,
 * which happens when a member's disk was emptied. If this node was started to wait until an
 * operator adds it, it now asks the sender of the message to add it instead. */
static void maybe_join_through(struct node *node, const struct bootstrap_message *message)
{
    TL_ASSERT(node->options.seeds_count < TL_COUNT_OF(node->bootstrap.seeds));
    struct bootstrap_address *through = &node->bootstrap.seeds[node->options.seeds_count];
    if (!node->options.waits_to_be_added) return;
    if (strcmp(through->member.peer_address, message->peer_address) == 0) return;
    struct placement *placement = xmalloc(sizeof *placement);
    if (placement_decode(message->placement, placement) == TL_OK &&
        placement_holder(placement, node->options.address) != NULL) {
        *through = (struct bootstrap_address){.reply = BOOTSTRAP_SILENT};
        memcpy(through->member.address, message->address, sizeof message->address);
        memcpy(through->member.peer_address, message->peer_address, sizeof message->peer_address);
        node->bootstrap.seeds_count = node->options.seeds_count + 1;
    }
    free(placement);
}

/* ---- requests and replies ---- */

/* Returns whether this node may ask to be added: all configured addresses have replied or timed
 * out, and they do not belong to different clusters. */
static bool may_join(const struct node *node)
{
    TL_ASSERT(node->groups_count == 0);
    for (uint32_t i = 0; i < node->bootstrap.seeds_count; i++) {
        const struct bootstrap_address *address = &node->bootstrap.seeds[i];
        bool is_missing = !address->is_self && !address->has_replied;
        if (is_missing && node->now_ns < node->bootstrap.wait_ns) return false;
        if (is_missing && !address->was_asked) return false;
    }
    return !has_two_clusters(node);
}

static bool has_many_seeds(const struct node *node)
{
    return node->bootstrap.seeds_count > NODE_SMALL_CLUSTER_MAX;
}

/* Sends a request to the address, unless one is outstanding. Returns true if it sent one. */
static bool ask(struct node *node, struct bootstrap_address *address, bool is_joined)
{
    if (address->is_self || address->is_asked) return false;
    if (!address->was_asked && has_many_seeds(node)) {
        node->bootstrap.wait_ns = node->now_ns + BOOTSTRAP_WAIT_NS;
    }
    address->is_asked = true;
    address->was_asked = true;
    address->is_probe = !is_joined || store_id_is_zero(&address->cluster_id);
    node->io.ask(node->io.context, address->member.peer_address,
                 address->is_probe ? node_bootstrap_make_probe(node)
                                   : node_bootstrap_make_message(node, JOIN_STATUS_NONE, false));
    return true;
}

/* Asks the next count_max addresses of the view in turn, or only those that were never asked.
 * Returns the number of requests. */
static uint32_t ask_in_turn(struct node *node, uint32_t count_max, bool only_new, bool is_joined)
{
    struct node_bootstrap *bootstrap = &node->bootstrap;
    uint32_t count = 0;
    for (uint32_t i = 0; i < bootstrap->seeds_count && count < count_max; i++) {
        struct bootstrap_address *address =
            &bootstrap->seeds[bootstrap->next++ % bootstrap->seeds_count];
        if (!(only_new && address->was_asked) && ask(node, address, is_joined)) count++;
    }
    return count;
}

/* Returns whether this node is the one that forms the cluster if no address has one. */
static bool is_founder(const struct node *node)
{
    return !node->bootstrap.is_joining && node->bootstrap.seeds[0].is_self;
}

/* Sends one round of requests, and returns the pause until the next round. */
static uint64_t ask_round(struct node *node)
{
    struct node_bootstrap *bootstrap = &node->bootstrap;
    TL_ASSERT(!bootstrap->is_writing);
    bool is_joined = may_join(node);
    for (uint32_t i = 0; i < bootstrap->seeds_count; i++) {
        if (!bootstrap->seeds[i].is_self) continue;
        bootstrap->seeds[i].member.store_id = node->store.id;
        /* Nodes begin at different addresses, so that they do not all ask the same one. */
        if (bootstrap->pause_ns == 0) bootstrap->next = i;
    }

    if (!has_many_seeds(node)) {
        for (uint32_t i = 0; i < bootstrap->seeds_count; i++) {
            (void)ask(node, &bootstrap->seeds[i], is_joined);
        }
        return NODE_BOOTSTRAP_ASK_INTERVAL_NS;
    }

    if (is_founder(node)) {
        (void)ask_in_turn(node, BOOTSTRAP_SWEEP_ASKS, false, is_joined);
        return NODE_BOOTSTRAP_ASK_INTERVAL_NS;
    }

    const struct bootstrap_address *found;
    const struct bootstrap_address *other;
    find_clusters(node, &found, &other);
    bool needs_all = found != NULL || bootstrap->is_joining;
    if (needs_all && ask_in_turn(node, BOOTSTRAP_SWEEP_ASKS, true, is_joined) > 0) {
        return NODE_BOOTSTRAP_ASK_INTERVAL_NS;
    }

    (void)ask(node, &bootstrap->seeds[found != NULL ? found - bootstrap->seeds : 0], is_joined);
    (void)ask_in_turn(node, BOOTSTRAP_IDLE_ASKS, false, is_joined);
    uint64_t pause_ns = TL_MAX(2 * bootstrap->pause_ns, NODE_BOOTSTRAP_ASK_INTERVAL_NS);
    return TL_MIN(pause_ns, BOOTSTRAP_PAUSE_MAX_NS);
}

static void report_waiting(struct node *node)
{
    TL_ASSERT(node->groups_count == 0);
    char text[sizeof node->bootstrap.reported];
    node_bootstrap_waits_for(node, text, sizeof text);
    if (strcmp(text, node->bootstrap.reported) == 0) return;
    memcpy(node->bootstrap.reported, text, sizeof text);
    if (text[0] != '\0') node_log(node, LOG_LEVEL_INFO, "bootstrap", "state=\"%s\"", text);
}

void node_bootstrap_step(struct node *node)
{
    TL_ASSERT(node->groups_count == 0);
    if (node->is_stopping || node->bootstrap.is_writing) return;
    if (node->bootstrap.wait_ns == 0) node->bootstrap.wait_ns = node->now_ns + BOOTSTRAP_WAIT_NS;
    if (node->now_ns >= node->bootstrap.ask_ns) {
        node->bootstrap.pause_ns = ask_round(node);
        report_waiting(node);
        node->bootstrap.ask_ns = node->now_ns + node->bootstrap.pause_ns;
    }
    maybe_form(node);
}

uint64_t node_bootstrap_deadline(const struct node *node)
{
    if (node->groups_count > 0 || node->is_stopping || node->bootstrap.is_writing)
        return NODE_NEVER;
    return node->bootstrap.ask_ns;
}

/* Returns the join status with which this member replies to a bootstrap message. Begins to admit
 * the sender if it is not a member yet. */
static enum join_status join_status_for(struct node *node, const struct bootstrap_message *message)
{
    TL_ASSERT(node->groups_count > 0);
    const struct placement *placement = node_member_newest(node);
    raft_id id = store_id_raft(&message->store_id);
    if (placement_has_removed(placement, id)) return JOIN_STATUS_REMOVED;
    const struct placement_member *member = placement_find(placement, id);
    bool has_cluster = !store_id_is_zero(&message->cluster_id);
    if (member != NULL) {
        if (!store_id_equal(&member->member.store_id, &message->store_id) ||
            strcmp(member->member.address, message->address) != 0) {
            return JOIN_STATUS_OTHER_ADDRESS;
        }
        bool is_late = member->role == MEMBER_LEAVING && !has_cluster;
        return is_late ? JOIN_STATUS_REMOVED : JOIN_STATUS_MEMBER;
    }
    /* The sender belongs to another cluster, or this node does not know of its addition yet. */
    if (has_cluster) return JOIN_STATUS_NONE;
    struct member joiner = bootstrap_message_sender(message);
    return node_joiner_admit(node, &joiner);
}

static bool is_of_this_cluster(const struct node *node, const struct bootstrap_message *message)
{
    return store_id_equal(&message->cluster_id, &node->placement->genesis.cluster_id);
}

struct buf *node_on_bootstrap(struct node *node, struct bytes payload)
{
    node_enter(node);
    struct bootstrap_message message;
    if (node->is_failed || bootstrap_message_decode(payload, &message) != TL_OK) return NULL;
    enum join_status status = JOIN_STATUS_NONE;
    if (store_id_equal(&message.cluster_id, &bootstrap_spare_id)) {
        if (node_can_spare(node, &message.store_id)) status = JOIN_STATUS_SPARE;
    } else if (node->groups_count > 0) {
        if (is_of_this_cluster(node, &message))
            (void)node_member_learn_placement(node, message.placement);
        bool is_named = node_bootstrap_is_foreign(node, &message) &&
                        node_readiness_on_foreign_message(node, &message);
        status = is_named ? JOIN_STATUS_WAIT : join_status_for(node, &message);
    } else if (message.placement.count > 0 && !adopt_placement(node, &message)) {
        /* The received member list is invalid or lacks this node's store (data directory) id, but
         * may list an earlier store at this node's address. */
        maybe_join_through(node, &message);
    }
    return node_bootstrap_make_reply(node, &message, status);
}

static void record_reply(struct node *node, struct bootstrap_address *address,
                         const struct bootstrap_message *message)
{
    TL_ASSERT(node->groups_count == 0);
    TL_ASSERT(!address->is_self);

    address->member.store_id = message->store_id;
    memcpy(address->member.zone, message->zone, sizeof message->zone);
    address->member.is_non_voting = message->is_non_voting;
    address->has_replied = true;
    address->formats = message->formats;
    address->cluster_id = message->cluster_id;

    /* A sender that has a cluster is handled first, because the seeds and the address must match
     * only to form a new cluster. */
    bool has_cluster = !store_id_is_zero(&message->cluster_id);
    if (has_cluster && address->is_probe) {
        address->reply = BOOTSTRAP_FOUND;
    } else if (message->placement.count > 0) {
        if (!adopt_placement(node, message)) address->reply = BOOTSTRAP_BAD_GENESIS;
    } else if (has_cluster) {
        address->reply =
            message->status == JOIN_STATUS_NONE ? BOOTSTRAP_NOT_LISTED : BOOTSTRAP_HAS_STATUS;
        address->status = message->status;
    } else if (node->bootstrap.is_joining) {
        address->reply = BOOTSTRAP_NO_CLUSTER;
    } else if (!hash_equal(message->seeds_hash, node->bootstrap.seeds_hash)) {
        address->reply = BOOTSTRAP_OTHER_SEEDS;
    } else if (strcmp(message->address, address->member.address) != 0) {
        address->reply = BOOTSTRAP_OTHER_ADDRESS;
    } else {
        address->reply = BOOTSTRAP_NO_CLUSTER;
    }
}

/* Handles a bootstrap reply on a node that is already a member. */
static void on_member_reply(struct node *node, const struct bootstrap_message *message)
{
    TL_ASSERT(node->groups_count > 0);
    if (!is_of_this_cluster(node, message)) return;
    /* A placement (member list) in the message is used only if it is newer than the known one. */
    (void)node_member_learn_placement(node, message->placement);
    if (message->status == JOIN_STATUS_REMOVED) {
        node_member_end_removal(node);
    } else if (message->status == JOIN_STATUS_OTHER_ADDRESS) {
        node_member_removed(node, node_join_status_text(message->status));
    }
}

/* Returns whether a bootstrap reply came from another node and, if this node wants to join, from a
 * member of a cluster. A DNS name with several addresses may also lead to this node itself. */
static bool is_useful_reply(const struct node *node, const struct bootstrap_message *message)
{
    if (store_id_equal(&message->store_id, &node->store.id)) return false;
    bool is_outside = node->bootstrap.is_joining && node->groups_count == 0;
    return !is_outside || !store_id_is_zero(&message->cluster_id);
}

bool node_on_bootstrap_reply(struct node *node, const char *peer_address,
                             const struct bytes *payload)
{
    node_enter(node);
    if (node->is_failed) return true;

    struct bootstrap_message message;
    bool has_message = payload != NULL && bootstrap_message_decode(*payload, &message) == TL_OK;
    bool is_useful = has_message && is_useful_reply(node, &message);

    /* A reply names no request, so each module that may have asked this address gets it. */
    node_joiner_replied(node, peer_address, has_message ? &message : NULL);
    node_change_on_bootstrap_reply(node, peer_address, has_message ? &message : NULL);
    if (node->groups_count > 0 && has_message) on_member_reply(node, &message);

    for (uint32_t i = 0; i < node->bootstrap.seeds_count; i++) {
        struct bootstrap_address *address = &node->bootstrap.seeds[i];
        if (address->is_self || strcmp(address->member.peer_address, peer_address) != 0) continue;
        address->is_asked = false;
        if (node->groups_count > 0)
            node_readiness_on_view_reply(node, &address->member, has_message ? &message : NULL);
        if (node->groups_count > 0 || node->bootstrap.is_writing) continue;
        address->reply = BOOTSTRAP_SILENT;
        if (has_message) record_reply(node, address, &message);
    }
    return is_useful;
}

/* ---- the status text ---- */

static const char *reply_text(const struct bootstrap_address *address)
{
    switch (address->reply) {
    case BOOTSTRAP_SILENT:
        return "no reply";
    case BOOTSTRAP_NO_CLUSTER:
        return "has no cluster";
    case BOOTSTRAP_OTHER_SEEDS:
        return "another view";
    case BOOTSTRAP_OTHER_ADDRESS:
        return "reports a different address";
    case BOOTSTRAP_NOT_LISTED:
        return "its cluster does not know this store";
    case BOOTSTRAP_BAD_GENESIS:
        return "its cluster knows this store by another address";
    case BOOTSTRAP_HAS_STATUS:
        return node_join_status_text(address->status);
    case BOOTSTRAP_FOUND:
        return "has a cluster";
    }
    return "?";
}

/* Writes an error text and returns true if the configured addresses belong to two different
 * clusters. */
static bool describe_two_clusters(const struct node *node, char *out_text, size_t text_bytes)
{
    const struct bootstrap_address *one;
    const struct bootstrap_address *other;
    find_clusters(node, &one, &other);
    if (other == NULL) return false;
    char id[HASH_TEXT_BYTES];
    char other_id[HASH_TEXT_BYTES];
    store_id_format(&one->cluster_id, id);
    store_id_format(&other->cluster_id, other_id);
    (void)text_format(out_text, text_bytes,
                      "the view names nodes of two clusters, so this node joins neither: %s "
                      "belongs to %s, %s to %s",
                      one->member.address, id, other->member.address, other_id);
    return true;
}

void node_bootstrap_waits_for(const struct node *node, char *out_text, size_t text_bytes)
{
    TL_ASSERT(text_bytes > 0);
    out_text[0] = '\0';
    if (node->groups_count > 0) return;
    if (node->bootstrap.is_writing) {
        (void)text_format(out_text, text_bytes, "writing the cluster's first entry");
        return;
    }
    if (describe_two_clusters(node, out_text, text_bytes)) return;

    size_t at = 0;
    for (uint32_t i = 0; i < node->bootstrap.seeds_count; i++) {
        const struct bootstrap_address *address = &node->bootstrap.seeds[i];
        bool is_valid = address->reply == BOOTSTRAP_NO_CLUSTER && !node->bootstrap.is_joining;
        if (address->is_self || is_valid) continue;
        /* In a large view, only the first address knows which others are silent now. */
        bool is_rarely_asked = has_many_seeds(node) && !node->bootstrap.seeds[0].is_self && i > 0;
        if (is_rarely_asked && address->reply == BOOTSTRAP_SILENT) continue;
        at += text_format(out_text + at, text_bytes - at, "%s%s (%s)",
                          at == 0 ? "waiting for " : ", ", address->member.address,
                          reply_text(address));
    }
    if (at > 0) return;

    const char *first = node->bootstrap.seeds[0].member.address;
    if (node->bootstrap.is_joining) {
        (void)text_format(out_text, text_bytes,
                          "waiting to be added: ask a node of a running cluster for it (trilith "
                          "members add %s, or PUT /kvs/view_update)",
                          first);
    } else if (!node->bootstrap.seeds[0].is_self) {
        (void)text_format(out_text, text_bytes, "waiting for %s to form the cluster", first);
    } else {
        struct genesis genesis = genesis_of_options(node);
        const char *obstacle = complete_genesis(node, &genesis);
        if (obstacle != NULL) (void)text_format(out_text, text_bytes, "%s", obstacle);
    }
}
