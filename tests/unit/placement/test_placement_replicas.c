/* An exhaustive breadth-first search over the moves of one tablet's replicas among three nodes.
 *
 * The search tries every order of replica assignments, node actions, leader actions and crashes,
 * using the production functions for the decisions. Raft is assumed to be correct: a committed
 * configuration is never lost. Any voter may lead, even with an outdated placement (the assignment
 * of replicas to nodes), and a restart may return a node to an earlier placement. */

#include <stdio.h>
#include <stdlib.h>

#include "tests/lib/unit.h"
#include "trilith/base/hash.h"
#include "trilith/placement/placement_change.h"
#include "trilith/placement/placement_plan.h"

TestSuite(placement_replicas, .timeout = 600);

#define STORES_COUNT 3u
#define EPOCHS_MAX 12u
#define TABLET ((raft_group)1)
#define STATES_LOG 17u
#define EDGES_MAX (1u << 19)

struct listed {
    uint8_t is_listed;
    uint8_t joined;
    uint8_t left;
};

struct store {
    uint8_t applied; /* the version of the replica assignment that the node has applied */
    uint8_t flushed; /* the version of the replica assignment that survives a restart */
    uint8_t is_held;
    uint8_t joined;
    uint8_t is_filled;
    uint8_t has_destroyed;
    uint8_t destroyed;
    uint8_t role; /* the node's Raft role: 0 for none, 1 for learner, 2 for voter */
    uint8_t role_joined;
    uint8_t is_ready; /* whether leaders believe that this learner has caught up */
};

/* A state of the modeled cluster. All fields are single bytes, so that states can be compared as
 * raw memory. */
struct state {
    uint8_t epoch;
    uint8_t plans_count;
    uint8_t crashes_count;
    uint8_t conf_epoch;
    struct listed rows[EPOCHS_MAX][STORES_COUNT];
    struct store stores[STORES_COUNT];
    /* For each replica, 1 + the version of the newest Raft configuration known to exclude it.
     * Indexed by the replica's node and the version in which the replica was added. */
    uint8_t without[STORES_COUNT][EPOCHS_MAX];
};

struct search {
    const uint8_t *plans; /* the successive replica assignments, each a bit set of nodes */
    uint32_t plans_count;
    struct state *states;
    uint32_t *table; /* a hash table of state indexes plus 1; 0 marks a free slot */
    uint32_t states_count;
    uint32_t (*edges)[2];
    uint32_t edges_count;
    uint32_t at; /* the index of the state that is being expanded */
    bool is_broken;
};

/* A scratch assignment of replicas to nodes, in which only one tablet and the version are set. */
static struct placement scratch;

static raft_id id_of(uint32_t store)
{
    return (raft_id)(store + 1) << 32;
}

static uint32_t store_of(raft_id id)
{
    return (uint32_t)(id >> 32) - 1;
}

static struct placement *placement_at(const struct state *state, uint8_t epoch)
{
    struct tablet *tablet = &scratch.tablets[TABLET - 1];
    scratch.epoch = epoch;
    tablet->replicas_count = 0;
    for (uint32_t i = 0; i < STORES_COUNT; i++) {
        const struct listed *listed = &state->rows[epoch][i];
        if (!listed->is_listed) continue;
        tablet->replicas[tablet->replicas_count++] = (struct tablet_replica){
            .store = id_of(i), .joined = listed->joined, .left = listed->left};
    }
    return &scratch;
}

/* ---- the breadth-first search over states ---- */

static void reach(struct search *search, const struct state *state)
{
    uint32_t mask = (1u << STATES_LOG) - 1;
    uint32_t slot = (uint32_t)hash_checksum(bytes_make(state, sizeof *state)) & mask;
    while (search->table[slot] != 0 &&
           memcmp(&search->states[search->table[slot] - 1], state, sizeof *state) != 0) {
        slot = (slot + 1) & mask;
    }
    if (search->table[slot] == 0) {
        cr_assert_lt(search->states_count, mask / 4 * 3, "too many states");
        search->states[search->states_count] = *state;
        search->table[slot] = ++search->states_count;
    }
    cr_assert_lt(search->edges_count, EDGES_MAX);
    search->edges[search->edges_count][0] = search->at;
    search->edges[search->edges_count++][1] = search->table[slot] - 1;
}

/* ---- the model's state transitions ---- */

static void add_row(struct search *search, struct state next, const struct listed *row)
{
    cr_assert_lt(next.epoch + 1u, EPOCHS_MAX);
    memcpy(next.rows[++next.epoch], row, sizeof next.rows[0]);
    reach(search, &next);
}

/* Applies the next replica assignment. As in placement_plan.c, a replica keeps its identity if it
 * is assigned again before its removal is complete. */
static void plan(struct search *search, const struct state *state)
{
    if (state->plans_count == search->plans_count) return;
    struct state next = *state;
    uint8_t epoch = (uint8_t)(state->epoch + 1);
    uint8_t wanted = search->plans[next.plans_count++];
    struct listed row[STORES_COUNT];
    memcpy(row, state->rows[state->epoch], sizeof row);
    for (uint32_t i = 0; i < STORES_COUNT; i++) {
        bool is_wanted = (wanted >> i & 1) != 0;
        if (row[i].is_listed) {
            row[i].left = is_wanted ? 0 : row[i].left != 0 ? row[i].left : epoch;
        } else if (is_wanted) {
            row[i] = (struct listed){.is_listed = 1, .joined = epoch};
        }
    }
    add_row(search, next, row);
}

static bool is_left_out(const void *context, raft_group tablet,
                        const struct tablet_replica *replica)
{
    const struct state *state = context;
    (void)tablet;
    uint8_t without = state->without[store_of(replica->store)][replica->joined];
    return without > replica->left;
}

static void forget(struct search *search, const struct state *state)
{
    struct placement *placement = placement_at(state, state->epoch);
    if (!placement_forget(placement, is_left_out, state)) return;
    struct listed row[STORES_COUNT] = {};
    const struct tablet *tablet = &placement->tablets[TABLET - 1];
    for (uint32_t i = 0; i < tablet->replicas_count; i++) {
        const struct tablet_replica *replica = &tablet->replicas[i];
        row[store_of(replica->store)] = (struct listed){
            .is_listed = 1, .joined = (uint8_t)replica->joined, .left = (uint8_t)replica->left};
    }
    add_row(search, *state, row);
}

static bool is_ready(const void *context, raft_id id)
{
    const struct state *state = context;
    return state->stores[store_of(id)].is_ready != 0;
}

static struct raft_conf conf_of(const struct state *state)
{
    struct raft_conf conf = {.epoch = state->conf_epoch};
    for (uint32_t i = 0; i < STORES_COUNT; i++) {
        const struct store *store = &state->stores[i];
        raft_id id = raft_id_of_replica(id_of(i), store->role_joined);
        if (store->role == 1) conf.learners[conf.learners_count++] = id;
        if (store->role == 2) conf.voters[conf.voters_count++] = id;
    }
    return conf;
}

static void set_roles(struct state *next, const raft_id *ids, uint32_t ids_count, uint8_t role)
{
    for (uint32_t i = 0; i < ids_count; i++) {
        struct store *store = &next->stores[store_of(ids[i])];
        cr_assert_eq(store->role, 0, "two replicas of one store");
        store->role = role;
        store->role_joined = (uint8_t)(ids[i] & 0xff);
    }
}

/* Records which replicas the current configuration excludes, as a leader's report would. */
static void note_excluded_replicas(struct state *next)
{
    for (uint32_t i = 0; i < STORES_COUNT; i++) {
        const struct store *store = &next->stores[i];
        for (uint32_t joined = 0; joined < EPOCHS_MAX; joined++) {
            if (store->role != 0 && store->role_joined == joined) continue;
            next->without[i][joined] = (uint8_t)(next->conf_epoch + 1);
        }
    }
}

static void change_conf(struct search *search, const struct state *state,
                        const struct raft_conf *target)
{
    struct state next = *state;
    next.conf_epoch = (uint8_t)target->epoch;
    for (uint32_t i = 0; i < STORES_COUNT; i++)
        next.stores[i].role = next.stores[i].role_joined = 0;
    set_roles(&next, target->voters, target->voters_count, 2);
    set_roles(&next, target->learners, target->learners_count, 1);
    note_excluded_replicas(&next);
    for (uint32_t i = 0; i < STORES_COUNT; i++) {
        if (next.stores[i].role != 1) next.stores[i].is_ready = 0;
    }
    reach(search, &next);
}

static void lead(struct search *search, const struct state *state, const struct store *leader)
{
    bool may_lead = leader->role == 2 && leader->is_held && leader->joined == leader->role_joined;
    if (!may_lead) return;
    struct raft_conf conf = conf_of(state);
    const struct placement_outlook outlook = {
        .group = TABLET, .conf = &conf, .is_ready = is_ready, .context = state};
    struct raft_conf target;
    if (!placement_follow_tablet(placement_at(state, leader->applied), &outlook, &target)) return;
    /* As Raft does, ignore a configuration derived from an older replica assignment. */
    if (target.epoch >= conf.epoch) change_conf(search, state, &target);
}

static void create(struct search *search, const struct state *state, uint32_t i)
{
    const struct store *store = &state->stores[i];
    const struct replica_past past = {.has_destroyed = store->has_destroyed,
                                      .destroyed = store->destroyed};
    const struct tablet_replica *missing =
        placement_missing(placement_at(state, store->applied), TABLET, id_of(i), &past);
    if (store->is_held || missing == NULL) return;
    if (store->has_destroyed && store->destroyed >= missing->joined) search->is_broken = true;
    struct state next = *state;
    next.stores[i].is_held = 1;
    next.stores[i].joined = (uint8_t)missing->joined;
    next.stores[i].is_filled = 0;
    reach(search, &next);
}

static void destroy(struct search *search, const struct state *state, uint32_t i)
{
    struct state next = *state;
    struct store *store = &next.stores[i];
    const struct placement *placement = placement_at(state, store->applied);
    if (!store->is_held) return;
    if (!placement_has_forgotten(placement, TABLET, id_of(i), store->joined)) return;
    store->has_destroyed = 1;
    store->destroyed = store->joined;
    store->is_held = store->joined = store->is_filled = 0;
    reach(search, &next);
}

static void step_store(struct search *search, const struct state *state, uint32_t i)
{
    const struct store *store = &state->stores[i];
    struct state next = *state;
    if (store->applied < state->epoch) {
        next.stores[i].applied++;
        reach(search, &next);
    }
    next = *state;
    if (store->flushed < store->applied) {
        next.stores[i].flushed = store->applied;
        reach(search, &next);
        next.stores[i].flushed = next.stores[i].applied = store->flushed;
        next.crashes_count++;
        if (state->crashes_count == 0) reach(search, &next);
    }
    next = *state;
    bool is_learning = store->role == 1 && store->is_held && store->joined == store->role_joined;
    if (is_learning && !store->is_ready) {
        next.stores[i].is_filled = next.stores[i].is_ready = 1;
        reach(search, &next);
    }
    lead(search, state, store);
    create(search, state, i);
    destroy(search, state, i);
}

/* ---- the invariants of every state ---- */

static bool is_safe(const struct state *state)
{
    for (uint32_t i = 0; i < STORES_COUNT; i++) {
        const struct store *store = &state->stores[i];
        if (store->role != 2) continue;
        bool is_there = store->is_held && store->is_filled && store->joined == store->role_joined;
        if (!is_there) return false;
    }
    return true;
}

/* Returns whether exactly the assigned nodes have a replica, and all of them vote. */
static bool is_settled(const struct search *search, const struct state *state)
{
    if (state->plans_count < search->plans_count) return false;
    for (uint32_t i = 0; i < STORES_COUNT; i++) {
        const struct listed *listed = &state->rows[state->epoch][i];
        const struct store *store = &state->stores[i];
        bool is_wanted = listed->is_listed && listed->left == 0;
        if (listed->is_listed != is_wanted || store->is_held != is_wanted) return false;
        if (store->role != (is_wanted ? 2 : 0)) return false;
        if (is_wanted && store->joined != listed->joined) return false;
    }
    return true;
}

/* Returns the number of states from which the replica moves can never complete. */
static uint32_t count_stuck(const struct search *search)
{
    bool *is_good = calloc(search->states_count, sizeof *is_good);
    cr_assert_not_null(is_good);
    for (uint32_t i = 0; i < search->states_count; i++) {
        is_good[i] = is_settled(search, &search->states[i]);
    }
    /* Most transitions lead to states with higher indexes, so a few backward passes reach a fixed
     * point. */
    for (bool has_changed = true; has_changed;) {
        has_changed = false;
        for (uint32_t i = search->edges_count; i-- > 0;) {
            if (is_good[search->edges[i][0]] || !is_good[search->edges[i][1]]) continue;
            is_good[search->edges[i][0]] = has_changed = true;
        }
    }
    uint32_t stuck_count = 0;
    for (uint32_t i = 0; i < search->states_count; i++) stuck_count += !is_good[i];
    free(is_good);
    return stuck_count;
}

/* Explores all reachable states. Returns whether each is safe and can still complete the replica
 * moves. */
static bool holds(uint8_t first, const uint8_t *plans, uint32_t plans_count)
{
    struct search search = {.plans = plans, .plans_count = plans_count};
    search.states = calloc(1u << STATES_LOG, sizeof *search.states);
    search.table = calloc(1u << STATES_LOG, sizeof *search.table);
    search.edges = calloc(EDGES_MAX, sizeof *search.edges);
    cr_assert(search.states != NULL && search.table != NULL && search.edges != NULL);
    struct state begin = {};
    for (uint32_t i = 0; i < STORES_COUNT; i++) {
        bool is_first = (first >> i & 1) != 0;
        begin.rows[0][i].is_listed = is_first;
        begin.stores[i].is_held = begin.stores[i].is_filled = is_first;
        begin.stores[i].role = is_first ? 2 : 0;
    }
    note_excluded_replicas(&begin);
    reach(&search, &begin);
    for (; search.at < search.states_count && !search.is_broken; search.at++) {
        const struct state state = search.states[search.at];
        search.is_broken = !is_safe(&state);
        if (search.is_broken) break;
        plan(&search, &state);
        forget(&search, &state);
        for (uint32_t i = 0; i < STORES_COUNT; i++) step_store(&search, &state, i);
    }
    bool is_valid = !search.is_broken && count_stuck(&search) == 0;
    if (getenv("TL_TEST_LOG") != NULL) {
        fprintf(stderr, "%u states, %u steps\n", search.states_count, search.edges_count);
    }
    free(search.states);
    free(search.table);
    free(search.edges);
    return is_valid;
}

enum { A = 1, B = 2, C = 4 };

Test(placement_replicas, no_order_of_steps_loses_a_voter_or_ends_before_all_is_done)
{
    cr_assert(holds(A, (const uint8_t[]){B}, 1));
    cr_assert(holds(A, (const uint8_t[]){B, A}, 2));
    cr_assert(holds(A | B, (const uint8_t[]){A | C, A | B}, 2));
    cr_assert(holds(A | B, (const uint8_t[]){A | B | C, A | B}, 2));
}
