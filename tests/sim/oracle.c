/* oracle.c - the safety checks. Each group has a reference log (struct ghost), the simulator's own
 * record of the committed entries. An entry is added when the first node has a commit index that
 * covers it; at that moment a quorum must have it on disk. Everything else is compared with that
 * log, and with the sequential model that applies it. docs/testing/simulator.md describes the
 * invariants.
 */

#include "sim_internal.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#include "trilith/wire/frame.h"
#include "../lib/raft_names.h"

static struct ghost_entry *ghost_at(struct ghost_log *ghost, raft_index index)
{
    TL_ASSERT(index >= 1);
    TL_ASSERT(index <= ghost->count);
    return &ghost->entries[index - 1];
}

static uint32_t node_of_disk(const struct sim *sim, const struct mem_disk *disk)
{
    uint32_t number = 0;
    while (sim->nodes[number].disk != disk) number++;
    return number;
}

/* ---- checks of writes before they become durable ---- */

/* Checks that a stored term never decreases, and that a node votes once per term (invariants 6,
 * 7). */
static void check_hard_state(struct sim *sim, uint32_t node, const struct mem_log *log,
                             const struct log_op *op)
{
    const struct raft_hard_state *old = &log->hard_state;
    const struct raft_hard_state *new = op->hard_state;
    if (new->term < old->term) {
        sim_fail(sim,
                 "[6] group %" PRIu32 ": the term of node %u falls from %" PRIu64 " to %" PRIu64,
                 op->group, node, old->term, new->term);
    }
    /* Compare with every disk that this replica has had, so that restoring an older copy of a disk
     * cannot hide a second vote. */
    for (uint32_t i = 0; i < sim->stores_count; i++) {
        const struct mem_log *other = &sim->stores[i].disk->logs[op->group];
        if (sim->stores[i].id != sim->nodes[node].id || other->joined != log->joined) continue;
        old = &other->hard_state;
        bool has_voted = new->term == old->term && old->vote != RAFT_ID_NONE;
        bool is_known = old == &log->hard_state || new->vote != RAFT_ID_NONE;
        if (!has_voted || !is_known || new->vote == old->vote) continue;
        sim_fail(sim, "[7] group %" PRIu32 ": node %u votes twice in term %" PRIu64, op->group,
                 node, new->term);
    }
}

/* Invariant 20: a committed entry is never removed from a disk, except by retention. There is one
 * exception: a disk may have got the entry from an earlier leader than the one that committed it.
 * Until the disk has the term in which the entry was committed, a late message of a leader in
 * between may replace it.
 */
static void check_truncation(struct sim *sim, uint32_t node, const struct mem_log *log,
                             const struct log_op *op)
{
    struct ghost_log *ghost = &sim->ghosts[op->group];
    for (raft_index i = op->truncate_from; i <= TL_MIN(log->last, ghost->count); i++) {
        const struct buf *entry = mem_log_entry(log, i);
        if (entry == NULL || !hash_equal(entry_hash(entry), ghost_at(ghost, i)->hash)) continue;
        if (log->hard_state.term < ghost_at(ghost, i)->committed_term) continue;
        sim_fail(sim, "[20] group %" PRIu32 ": node %u truncates the committed entry %" PRIu64,
                 op->group, node, i);
        return;
    }
}

/* Invariants 20, 22: a snapshot contains only committed entries, and committed entries after it are
 * kept. */
static void check_install(struct sim *sim, uint32_t node, const struct mem_log *log,
                          const struct log_op *op)
{
    struct ghost_log *ghost = &sim->ghosts[op->group];
    const struct log_install *install = op->install;
    raft_index index = install->base.index;
    if (index > ghost->count || !hash_equal(install->base.hash, ghost_at(ghost, index)->hash)) {
        sim_fail(sim,
                 "[22] group %" PRIu32 ": node %u installs a snapshot at %" PRIu64
                 " that is not of the committed log",
                 op->group, node, index);
        return;
    }
    const struct buf *same = mem_log_entry(log, index);
    bool is_suffix = same != NULL && hash_equal(entry_hash(same), install->base.hash);
    if (index <= log->hard_state.commit || (install->keeps_suffix && !is_suffix)) {
        sim_fail(sim,
                 "[22] group %" PRIu32 ": node %u, at %" PRIu64 ", installs a snapshot at %" PRIu64
                 " and keeps a log that is none of it",
                 op->group, node, log->hard_state.commit, index);
        return;
    }
    for (raft_index i = index + 1; i <= TL_MIN(log->last, ghost->count); i++) {
        const struct buf *entry = mem_log_entry(log, i);
        if (install->keeps_suffix || entry == NULL) continue;
        if (!hash_equal(entry_hash(entry), ghost_at(ghost, i)->hash)) continue;
        sim_fail(sim,
                 "[20] group %" PRIu32 ": node %u drops the committed entry %" PRIu64
                 " after its snapshot",
                 op->group, node, i);
        return;
    }
}

/* Returns the last log index that the group's table on this disk includes. */
static raft_index table_index(const struct mem_disk *disk, raft_group group)
{
    char name[64];
    (void)snprintf(name, sizeof name, "/kv.%" PRIu32 ".%" PRIu64, group,
                   disk->logs[group].table_number);
    for (uint32_t i = 0; i < disk->tables_count; i++) {
        const struct mem_table *table = &disk->tables[i];
        const char *found = strstr(table->path, "/kv.");
        if (found != NULL && strcmp(found, name) == 0 && table->current != NULL) {
            return table->current->index;
        }
    }
    return 0;
}

static void on_log_op(void *context, struct mem_disk *disk, const struct log_op *op)
{
    struct sim *sim = context;
    uint32_t node = node_of_disk(sim, disk);
    const struct mem_log *log = &disk->logs[op->group];
    sim_trace(sim, "n%u log g%" PRIu32 " cut %" PRIu64 " +%" PRIu32 " term %" PRIu64, node,
              op->group, op->truncate_from, op->entries_count,
              op->hard_state == NULL ? 0 : op->hard_state->term);
    if (op->replica == LOG_REPLICA_NEW_TABLE) return;
    if (op->replica != LOG_REPLICA_STAYS) {
        tablets_on_log_op(sim, node, op);
        return;
    }
    if (op->hard_state != NULL) check_hard_state(sim, node, log, op);
    if (op->truncate_from != 0) check_truncation(sim, node, log, op);
    if (op->install != NULL) check_install(sim, node, log, op);
    if (op->install != NULL) ack_on_install(sim, node, log, op);
    conf_on_log_op(sim, node, log, op);
    if (op->damaged_index > op->deletable) {
        sim_fail(sim, "[25] node %u would delete a damaged entry that is not flushed", node);
    }
    /* Invariant 25: a log entry may be deleted only after its effect was flushed to the table. */
    if (op->deletable > table_index(disk, op->group)) {
        sim_fail(sim,
                 "[25] group %" PRIu32 ": node %u would delete up to %" PRIu64
                 ", flushed is %" PRIu64,
                 op->group, node, op->deletable, table_index(disk, op->group));
    }
}

/* Returns the highest index up to which the log of every disk agrees with the committed log. */
static raft_index retain_floor(void *context, raft_group group)
{
    struct sim *sim = context;
    struct ghost_log *ghost = &sim->ghosts[group];
    raft_index floor = ghost->count;
    if (sim->swarm.has_snapshots) return floor;
    for (uint32_t n = 0; n < sim->swarm.nodes_count; n++) {
        const struct mem_log *log = &sim->nodes[n].disk->logs[group];
        if (!tablets_is_assigned(sim, &sim->nodes[n], group)) continue;
        floor = TL_MIN(floor, log->last);
        while (floor > log->base.index &&
               !hash_equal(entry_hash(mem_log_entry(log, floor)), ghost_at(ghost, floor)->hash)) {
            floor--;
        }
    }
    return floor;
}

/* ---- checks of the tables on disk ---- */

struct table_check {
    struct sim *sim;
    uint32_t node;
    raft_group group;
    raft_index index;
    uint64_t rows_count;
    uint64_t records_count;
    uint64_t deadlines_count;
    uint64_t leases_count;
    uint64_t attachments_count; /* the number of table items that attach a key to a lease */
    uint64_t leased_rows_count;
    struct hash128 versions_digest;
    bool has_damaged_versions;
};

static bool row_equals(struct bytes row, const struct model_version *version)
{
    struct row_header header;
    if (version == NULL || !version->exists) return false;
    if (row_decode(row, true, &header) != TL_OK) return false;
    return model_has_header(version, &header) &&
           bytes_equal(row_value(row, &header), buf_bytes(version->value));
}

static struct expiry expiry_in_model(const struct table_check *check, struct bytes key)
{
    const struct model_version *version =
        model_find(&check->sim->models[check->group], key, check->index);
    return version != NULL && version->exists ? version->header.expiry : (struct expiry){0, 0};
}

static bool check_deadline_item(struct table_check *check, const struct mem_table_item *item)
{
    struct deadline deadline;
    check->deadlines_count++;
    if (!deadline_key_parse(buf_bytes(item->key), &deadline)) return false;
    if (deadline.lease == 0) {
        return expiry_in_model(check, deadline.key).deadline_us == deadline.time_us;
    }
    const struct model_lease *lease =
        model_find_lease(&check->sim->models[check->group], deadline.lease, check->index);
    return lease != NULL && lease->deadline_us == deadline.time_us;
}

static bool check_lease_item(struct table_check *check, const struct mem_table_item *item)
{
    uint64_t id;
    struct bytes key;
    if (!lease_key_parse(buf_bytes(item->key), &id, &key)) return false;
    if (key.count > 0) {
        check->attachments_count++;
    } else {
        check->leases_count++;
    }
    if (key.count > 0) return expiry_in_model(check, key).lease == id;
    if (item->is_damaged) return true;
    struct lease lease;
    if (lease_decode(buf_bytes(item->key), buf_bytes(item->value), &lease) != TL_OK) return false;
    const struct model_lease *own =
        model_find_lease(&check->sim->models[check->group], id, check->index);
    return own != NULL && lease.deadline_us == own->deadline_us && lease.ttl_s == own->ttl_s &&
           bytes_equal(lease.owner, bytes_of(own->owner));
}

static bool has_state_of(const struct group_state *state, const struct model_step *step)
{
    return state->formats == step->formats && state->lease_time_us == step->lease_time_us &&
           state->deadlines_count == step->deadlines_count &&
           state->leases_count == step->leases_count &&
           state->compacted_revision == step->compacted_revision &&
           state->intents_count == step->intents_count &&
           state->commits_count == step->commits_count && state->fence_us == step->fence_us &&
           state->hold_id == step->hold_id && state->clock_us == step->clock_us &&
           state->is_read_only == step->is_read_only &&
           bytes_equal(group_state_message(state), step->message) &&
           hash_equal(state->versions_digest, step->versions_digest);
}

static void check_table_item(struct table_check *check, const struct mem_table_item *item)
{
    uint8_t kind = item->key->data[0];
    if (kind == ENV_KEY_RECORD) check->records_count++;
    if (kind == ENV_KEY_VERSIONS && item->is_damaged) check->has_damaged_versions = true;
    if (kind == ENV_KEY_VERSIONS && !item->is_damaged)
        digest_add(&check->versions_digest,
                   row_element(buf_bytes(item->key), buf_bytes(item->value)));
    if ((kind == ENV_KEY_DEADLINE && !check_deadline_item(check, item)) ||
        (kind == ENV_KEY_LEASE && !check_lease_item(check, item))) {
        sim_fail(check->sim,
                 "[23] node %u recovers a table at %" PRIu64 " with an item '%c' that the model "
                 "does not have",
                 check->node, check->index, kind);
    }
    if (kind != ENV_KEY_ROW) return;
    struct bytes key = bytes_make(item->key->data + 1, item->key->count - 1);
    check->rows_count++;
    check->leased_rows_count += expiry_in_model(check, key).lease != 0;
    if (item->is_damaged) return;
    const struct model_version *version =
        model_find(&check->sim->models[check->group], key, check->index);
    if (!row_equals(buf_bytes(item->value), version)) {
        sim_fail(check->sim,
                 "[23] node %u recovers a table at %" PRIu64 " whose row %.*s is not the model's",
                 check->node, check->index, (int)key.count, (const char *)key.data);
    }
}

/* Invariant 23: the table at index F contains exactly the result of applying the log up to F. */
static void on_table_open(void *context, struct mem_disk *disk, raft_group group,
                          const struct mem_table_version *version)
{
    struct sim *sim = context;
    if (version->index == 0 || group == 0 || disk->is_altered) return;
    const struct model *model = &sim->models[group];
    struct table_check check = {.sim = sim, .node = node_of_disk(sim, disk), .group = group};
    check.index = version->index;
    const struct mem_table_item *meta = &version->items[0];
    struct group_state state;
    struct bytes conf;
    enum tl_err err = group_state_decode(buf_bytes(meta->value), &state, &conf);
    TL_ASSERT(err == TL_OK);
    if (version->index > model->steps_count) {
        sim_fail(sim, "[23] node %u recovers a table at %" PRIu64 ", committed is %zu", check.node,
                 version->index, model->steps_count);
        return;
    }
    for (size_t i = 1; i < version->items_count; i++) check_table_item(&check, &version->items[i]);
    const struct model_step *step = model_step(model, version->index);
    if (check.rows_count != step->rows_count || state.rows_count != step->rows_count ||
        check.records_count != step->records_count || state.revision != step->revision ||
        group_state_records_count(&state) != step->records_count) {
        sim_fail(sim,
                 "[23] node %u recovers a table at %" PRIu64 " with %" PRIu64 " rows, %" PRIu64
                 " records, revision %" PRIu64 "; the model has %" PRIu64 ", %" PRIu64 ", %" PRIu64,
                 check.node, version->index, check.rows_count, check.records_count, state.revision,
                 step->rows_count, step->records_count, step->revision);
    }
    if (!check.has_damaged_versions && !hash_equal(check.versions_digest, step->versions_digest)) {
        sim_fail(sim,
                 "[23] node %u recovers a table at %" PRIu64 " whose versions are not the model's",
                 check.node, version->index);
    }
    if (!has_state_of(&state, step) || check.deadlines_count != step->deadlines_count ||
        check.leases_count != step->leases_count ||
        check.attachments_count != check.leased_rows_count) {
        sim_fail(sim,
                 "[23] node %u recovers a table at %" PRIu64
                 " whose formats, lease time, deadlines, leases or attempts are not the model's",
                 check.node, version->index);
    }
}

static void on_damage_found(void *context, struct mem_disk *disk)
{
    struct sim *sim = context;
    rot_on_found(sim, &sim->nodes[node_of_disk(sim, disk)]);
}

void oracle_init(struct sim *sim)
{
    sim->groups_count = sim_is_sharded(sim) ? SIM_GROUPS_MAX : 2;
    for (size_t g = 0; g < SIM_GROUPS_MAX; g++) model_init(&sim->models[g]);
    mem_disk_hooks.on_damage_found = on_damage_found;
    mem_disk_hooks.context = sim;
    mem_disk_hooks.on_log_op = on_log_op;
    mem_disk_hooks.retain_floor = retain_floor;
    mem_disk_hooks.on_table_open = on_table_open;
}

static void judgement_clear(struct judgement *judgement)
{
    for (size_t k = 0; k < SIM_KEYS_MAX; k++) buf_release(judgement->values[k]);
    buf_release(judgement->results);
}

void oracle_deinit(struct sim *sim)
{
    for (size_t g = 0; g < sim->groups_count; g++) {
        free(sim->ghosts[g].entries);
        free(sim->ghosts[g].leaders);
        free(sim->ghosts[g].confs);
        buf_release(sim->ghosts[g].newest_payload);
        sim->result->counters.dedupe_hits += sim->models[g].idempotent_retries_count;
        sim->result->counters.stale_sequences += sim->models[g].stale_sequences_count;
        sim->result->counters.copied_sessions += sim->models[g].copied_sessions_count;
        sim->result->counters.sessions_evicted += sim->models[g].session_evictions_count;
        sim->result->counters.records_evicted += sim->models[g].evictions_count;
        model_deinit(&sim->models[g]);
    }
    for (size_t i = 0; i < sim->judgements_count; i++) {
        judgement_clear(&sim->judgements[i]);
    }
    free(sim->judgements);
}

/* ---- the reference log of committed entries ---- */

/* Invariant 14: a write that was reported as not executed is not committed, and a write without an
 * Idempotency-Key is committed at most once. */
void oracle_note_executed(struct sim *sim, raft_group group, raft_index index)
{
    uint64_t number = model_step(&sim->models[group], index)->origin;
    if (number == 0 || number > sim->attempts_count) {
        sim_fail(sim, "entry %" PRIu64 " is of no client", index);
        return;
    }
    struct attempt *attempt = &sim->attempts[number - 1];
    if (attempt->state == ATTEMPT_DEFINITE) {
        sim_fail(sim,
                 "[14] attempt %" PRIu64 ", reported as not executed, is committed at %" PRIu64,
                 number, index);
    }
    if (attempt->first_index != 0 && !attempt->may_resend) {
        sim_fail(sim, "[14] attempt %" PRIu64 " is committed twice, at %" PRIu64 " and %" PRIu64,
                 number, attempt->first_index, index);
    }
    if (attempt->first_index == 0) attempt->first_index = index;
}

void oracle_on_attempt_done(struct sim *sim, uint64_t number, enum attempt_state state)
{
    struct attempt *attempt = &sim->attempts[number - 1];
    TL_ASSERT(attempt->state == ATTEMPT_OPEN);
    attempt->state = state;
    if (state == ATTEMPT_DEFINITE && attempt->first_index != 0) {
        sim_fail(sim,
                 "[14] attempt %" PRIu64 " is reported as not executed, but committed at %" PRIu64,
                 number, attempt->first_index);
    }
}

/* A log entry of one disk, which is searched for on the other disks to count a quorum. */
struct holding {
    const struct sim *sim;
    raft_group group;
    raft_index index;
    const struct buf *entry;
};

/* Returns whether a replica has the log entry on disk. Emptied disks count with their last
 * contents, because they had the entry when they acknowledged it. */
static bool has_entry(void *context, raft_id id)
{
    const struct holding *holding = context;
    const struct sim *sim = holding->sim;
    for (uint32_t i = 0; i < sim->stores_count; i++) {
        if (tablets_replica_on(&sim->stores[i], holding->group) != id) continue;
        const struct mem_log *log = &sim->stores[i].disk->logs[holding->group];
        /* An entry that was applied, flushed and deleted from the log still counts as stored. */
        if (holding->index <= log->base.index) return true;
        const struct buf *entry = mem_log_entry(log, holding->index);
        if (entry != NULL && hash_equal(entry_hash(entry), entry_hash(holding->entry))) return true;
    }
    return false;
}

/* Finds the first Raft configuration after `index` in a log. Raft may use such a configuration
 * before the preceding entries are committed. */
static bool find_next_conf(const struct mem_log *log, raft_index index, struct raft_conf *out_conf)
{
    for (raft_index i = index + 1; i <= log->last; i++) {
        const struct buf *entry = mem_log_entry(log, i);
        if (entry == NULL || entry_type_of(entry) != ENTRY_CONF) continue;
        return conf_payload_decode(entry_payload(entry), out_conf) == TL_OK;
    }
    return false;
}

/* Returns the entry that a quorum of disks has at `index`, or NULL if there is none (invariant 20).
 * `active` is NULL or the leader's current configuration, which may not be on any disk yet. */
static const struct buf *find_quorum_entry(struct sim *sim, raft_group group, raft_index index,
                                           const struct raft_conf *active)
{
    struct holding holding = {.sim = sim, .group = group, .index = index};
    const struct raft_conf *conf = conf_at(sim, group, index);
    for (uint32_t i = 0; i < sim->stores_count; i++) {
        const struct mem_log *log = &sim->stores[i].disk->logs[group];
        holding.entry = mem_log_entry(log, index);
        if (holding.entry == NULL) continue;
        /* The first log entry needs no quorum, because a single node decides it when the cluster is
         * formed. */
        if (index == 1) return holding.entry;
        if (conf == NULL) continue;
        if (active != NULL && conf_holds(active, has_entry, &holding)) return holding.entry;
        struct raft_conf next;
        if (find_next_conf(log, index - 1, &next) && conf_holds(&next, has_entry, &holding)) {
            return holding.entry;
        }
        /* A new configuration already decides the quorum for its own entry. */
        bool is_conf = entry_type_of(holding.entry) == ENTRY_CONF;
        if (!is_conf && conf_holds(conf, has_entry, &holding)) return holding.entry;
    }
    return NULL;
}

static void ghost_push(struct ghost_log *ghost, const struct buf *entry, raft_term term)
{
    if (ghost->count == ghost->capacity) {
        ghost->capacity = ghost->capacity == 0 ? 256 : 2 * ghost->capacity;
        ghost->entries = realloc(ghost->entries, ghost->capacity * sizeof *ghost->entries);
        TL_ASSERT(ghost->entries != NULL);
    }
    ghost->entries[ghost->count++] = (struct ghost_entry){
        .term = entry_term(entry),
        .committed_term = term,
        .hash = entry_hash(entry),
        .time_us = entry_time_us(entry),
    };
}

/* Checks a committed command against the client request that caused it. Commands for expiry,
 * upgrades, two-phase commits and checkpoints come from the nodes themselves, and those for
 * versions and for a read-only state are checked in versions.c. */
static void record_command(struct sim *sim, const struct sim_node *node, raft_group group,
                           const struct buf *entry)
{
    struct command command;
    enum tl_err err = command_decode(entry_payload(entry), &command);
    TL_ASSERT(err == TL_OK);
    const struct model *model = &sim->models[group];
    raft_index index = entry_index(entry);
    enum command_class class = command_row(command.type)->class;
    TL_ASSERT(command_is_enabled(&command, model_step(model, index)->formats));

    if (command.type == COMMAND_MARK) {
        sim->result->counters.marks++;
    } else if (command.type == COMMAND_PREPARE || command.type == COMMAND_DECIDE ||
               class == CMD_CLASS_CHECKPOINT) {
        moments_note_step(sim, node, command.origin);
    } else if (command.type != COMMAND_TICK && command.type != COMMAND_SWEEP &&
               command.type != COMMAND_READ_ONLY && class != CMD_CLASS_VERSIONS &&
               class != CMD_CLASS_ATTEMPT && model_step(model, index)->result.status != KV_LOCKED) {
        oracle_note_executed(sim, group, index);
        if (!sim->is_over) tentative_on_committed(sim, group, entry);
    }
    serial_on_committed(sim, group, &command);
    expiry_on_committed(sim, group, entry);
}

static void ghost_extend(struct sim *sim, const struct sim_node *node, raft_group group,
                         const struct raft_status *status)
{
    struct ghost_log *ghost = &sim->ghosts[group];
    const struct raft_conf *active = status->role == RAFT_LEADER ? &status->conf : NULL;
    while (ghost->count < status->commit && !sim->is_over) {
        raft_index index = ghost->count + 1;
        const struct buf *entry = find_quorum_entry(sim, group, index, active);
        if (entry == NULL) {
            sim_fail(sim,
                     "[20] group %" PRIu32 ": node %u calls entry %" PRIu64
                     " committed, which no quorum of disks has",
                     group, node->number, index);
            return;
        }
        ghost_push(ghost, entry, status->term);
        sim->result->counters.entries_committed++;
        conf_on_committed(sim, group, entry);
        if (group == 0) members_on_committed(sim, entry);
        if (group == 0) {
            clocks_on_committed(sim, group, entry);
            continue;
        }
        enum tl_err err = model_apply(&sim->models[group], entry);
        if (err != TL_OK) sim_fail(sim, "entry %" PRIu64 " does not decode", index);
        if (err != TL_OK) return;
        if (entry_type_of(entry) == ENTRY_COMMAND) record_command(sim, node, group, entry);
        tablets_check_command(sim, group, entry);
        clocks_on_committed(sim, group, entry);
    }
}

/* ---- checks after each event loop iteration ---- */

/* Invariants 1 and 4: a term has at most one leader, and the newest leader has all committed
 * entries. */
static void check_leader(struct sim *sim, const struct sim_node *node, raft_group group,
                         const struct raft_status *status)
{
    struct ghost_log *ghost = &sim->ghosts[group];
    if (status->term >= ghost->leaders_count) {
        size_t count = (size_t)status->term + 64;
        ghost->leaders = realloc(ghost->leaders, count * sizeof *ghost->leaders);
        TL_ASSERT(ghost->leaders != NULL);
        memset(ghost->leaders + ghost->leaders_count, 0,
               (count - ghost->leaders_count) * sizeof *ghost->leaders);
        ghost->leaders_count = count;
    }
    raft_id *leader = &ghost->leaders[status->term];
    if (*leader == RAFT_ID_NONE) {
        sim->result->counters.leaders++;
        ghost->leader_since_ns = sim->now_ns;
        deposal_on_leader(sim, node);
        moments_note(sim, node, MOMENT_ELECTION);
        sim_trace(sim, "g%" PRIu32 " n%u leads term %" PRIu64, group, node->number, status->term);
    }
    raft_id replica = node->groups[group].replica;
    if (*leader != RAFT_ID_NONE && *leader != replica) {
        sim_fail(sim, "[1] group %" PRIu32 ": node %u is not the first to lead term %" PRIu64,
                 group, node->number, status->term);
    }
    if (ghost->kept_term != 0 && status->term > ghost->kept_term) {
        sim_fail(sim,
                 "[38] group %" PRIu32 ": node %u takes over in term %" PRIu64
                 ", although nothing ails the leader that does not ail all",
                 group, node->number, status->term);
    }
    *leader = replica;
    ghost->leader_term_max = TL_MAX(ghost->leader_term_max, status->term);
    if (status->term == ghost->leader_term_max && status->last < ghost->count) {
        sim_fail(sim,
                 "[4] group %" PRIu32 ": node %u leads term %" PRIu64 " and ends at %" PRIu64
                 ", committed is %zu",
                 group, node->number, status->term, status->last, ghost->count);
    }
}

/* Invariants 6, 10, 12: terms and indexes never decrease, and the indexes are in the required
 * order. */
static void check_order(struct sim *sim, struct sim_node *node, raft_group group,
                        const struct node_group_status *status)
{
    const struct raft_status *raft = &status->raft;
    struct sim_node_group *seen = &node->groups[group];
    /* Repairing or compacting a table may move the applied state back, once per new table, and so
     * may closing a suspect table. Raft's applied index then stands still until the state has
     * caught up. */
    uint64_t table_number = node->disk->logs[group].table_number;
    bool may_rewind = table_number != seen->rewound_table || status->is_damaged;
    if (status->state.index < raft->applied && may_rewind) {
        seen->rewound_table = table_number;
        seen->rewound_from = raft->applied;
    }
    bool is_valid = raft->commit >= seen->commit && raft->applied >= seen->applied &&
                    raft->term >= seen->term && raft->commit <= raft->last &&
                    raft->applied <= raft->commit && raft->applied <= raft->durable &&
                    status->flushed <= raft->applied && raft->first <= status->flushed + 1 &&
                    raft->applied == TL_MAX(status->state.index, seen->rewound_from);
    if (!is_valid) {
        sim_fail(sim,
                 "[10] group %" PRIu32 " of node %u: term %" PRIu64 " first %" PRIu64
                 " last %" PRIu64 " durable %" PRIu64 " commit %" PRIu64 " applied %" PRIu64
                 " state %" PRIu64 " flushed %" PRIu64 "; before: term %" PRIu64 " commit %" PRIu64
                 " applied %" PRIu64,
                 group, node->number, raft->term, raft->first, raft->last, raft->durable,
                 raft->commit, raft->applied, status->state.index, status->flushed, seen->term,
                 seen->commit, seen->applied);
    }
    if (status->frozen_count > seen->frozen_count) {
        sim->result->counters.freezes++;
        moments_note(sim, node, MOMENT_FREEZE);
    }
    seen->commit = raft->commit;
    seen->applied = raft->applied;
    seen->term = raft->term;
    seen->frozen_count = status->frozen_count;
}

/* Checks that the log entries in a replica's memory stay within their byte limit, however slowly
 * they are applied. */
static void check_memory(struct sim *sim, const struct sim_node *node, raft_group group,
                         const struct raft_status *status)
{
    bool has_tail = status->commit < status->last || status->durable < status->last;
    uint64_t newest_bytes = ENTRY_HEADER_BYTES + ENTRY_PAYLOAD_BYTES_MAX;
    const struct buf *newest = mem_log_entry(&node->disk->logs[group], status->last);
    if (newest != NULL) newest_bytes = newest->count;
    if (!has_tail && status->memory_bytes > sim->swarm.log_cache_bytes + newest_bytes) {
        sim_fail(sim,
                 "[86] group %" PRIu32 " of node %u: %" PRIu64 " bytes of entries in memory, all "
                 "committed and durable; applied %" PRIu64 " of %" PRIu64,
                 group, node->number, status->memory_bytes, status->applied, status->last);
    }
}

/* Invariants 2, 8: the entries that a node regards as committed are on its disk and equal the
 * reference log. */
static void check_prefix(struct sim *sim, struct sim_node *node, raft_group group,
                         const struct raft_status *status)
{
    struct sim_node_group *seen = &node->groups[group];
    const struct mem_log *log = &node->disk->logs[group];
    raft_index end = TL_MIN(status->commit, status->durable);
    seen->verified = TL_MAX(seen->verified, log->base.index);
    for (raft_index i = seen->verified + 1; i <= end; i++) {
        const struct buf *entry = mem_log_entry(log, i);
        if (entry == NULL ||
            !hash_equal(entry_hash(entry), ghost_at(&sim->ghosts[group], i)->hash)) {
            sim_fail(sim,
                     "[2] group %" PRIu32 ": node %u calls its entry %" PRIu64
                     " committed, which is another",
                     group, node->number, i);
            return;
        }
    }
    seen->verified = TL_MAX(seen->verified, end);
}

/* Checks that replicas at the same applied index have the same state as each other and as the
 * reference model (invariant 5). */
static void check_state(struct sim *sim, const struct sim_node *node, raft_group group,
                        const struct group_state *state)
{
    if (state->index == 0) return;
    struct ghost_entry *ghost = ghost_at(&sim->ghosts[group], state->index);
    bool is_valid = state->term == ghost->term && state->time_us == ghost->time_us &&
                    hash_equal(state->chain_hash, ghost->hash);
    if (group != 0) {
        const struct model_step *step = model_step(&sim->models[group], state->index);
        is_valid = is_valid && state->revision == step->revision && has_state_of(state, step) &&
                   state->rows_count == step->rows_count &&
                   group_state_records_count(state) == step->records_count;
    }
    if (!ghost->has_state) {
        ghost->has_state = true;
        ghost->rows_digest = state->rows_digest;
        ghost->records_digest = state->records_digest;
    }
    is_valid = is_valid && hash_equal(ghost->rows_digest, state->rows_digest) &&
               hash_equal(ghost->records_digest, state->records_digest);
    if (!is_valid) {
        sim_fail(sim,
                 "[5] group %" PRIu32 ": the state of node %u at %" PRIu64
                 " is not that of the others or of the model (revision %" PRIu64 ", rows %" PRIu64
                 ")",
                 group, node->number, state->index, state->revision, state->rows_count);
    }
}

void oracle_on_start(struct sim *sim, struct sim_node *node)
{
    node->replayed_count = 0;
    for (raft_group g = 1; g < sim->groups_count; g++) {
        if (!host_has(node, g)) continue;
        struct node_group_status status;
        host_get_status(node, g, &status);
        node->replayed_count += status.replay_left;
        sim->result->counters.replayed_at_start += status.replay_left;
        /* Invariant 24: a restarted replica resumes at the index of its last flush, unless its
         * table is unusable. */
        raft_index flushed = table_index(node->disk, g);
        if (status.state.index >= flushed || status.is_damaged) continue;
        sim_fail(sim,
                 "[24] group %" PRIu32 ": node %u recovers at %" PRIu64 ", flushed was %" PRIu64, g,
                 node->number, status.state.index, flushed);
    }
}

static void judge(struct sim *sim, const struct judgement *judgement);

void oracle_observe(struct sim *sim, struct sim_node *node)
{
    if (!host_has_cluster(node)) return;
    for (raft_group g = 0; g < sim->groups_count && !sim->is_over; g++) {
        struct sim_node_group *seen = &node->groups[g];
        raft_id replica = tablets_replica_on(&sim->stores[node->store], g);
        bool is_here = host_has(node, g);
        if (!is_here || seen->replica != replica) *seen = (struct sim_node_group){};
        if (!is_here) continue;
        seen->replica = replica;
        if (!host_needs_check(node, g, &seen->look)) continue;
        struct node_group_status status;
        host_get_status(node, g, &status);
        /* A failed node may have stopped halfway through an update, which leaves its indexes
         * inconsistent. */
        if (!node->has_failed) check_order(sim, node, g, &status);
        seen->role = status.raft.role;
        seen->conf_index = status.raft.conf_index;
        ghost_extend(sim, node, g, &status.raft);
        if (sim->is_over) return;
        if (status.raft.role == RAFT_LEADER) check_leader(sim, node, g, &status.raft);
        conf_observe(sim, node, &status.raft, g);
        clocks_observe(sim, node, g, &status.raft);
        if (node->disk->is_altered) {
            rot_observe(sim, node, g, &status.raft);
            /* A log that the simulator has falsified cannot match the committed log. */
            continue;
        }
        check_prefix(sim, node, g, &status.raft);
        check_memory(sim, node, g, &status.raft);
        /* A replica with a damaged table has no state that could be compared. */
        if (!status.is_damaged) check_state(sim, node, g, &status.state);
    }
    for (size_t i = 0; i < sim->judgements_count; i++) {
        struct judgement *judgement = &sim->judgements[i];
        judge(sim, judgement);
        judgement_clear(judgement);
    }
    sim->judgements_count = 0;
}

/* ---- checks of outgoing messages ---- */

/* Checks that a vote or an acknowledgement is on the sender's disk before it is sent (invariant
 * 8). */
static void check_promise(struct sim *sim, const struct sim_node *from,
                          const struct raft_message *message)
{
    const struct mem_log *log = &from->disk->logs[message->group];
    const struct raft_hard_state *durable = &log->hard_state;
    bool is_vote = message->type == RAFT_VOTE_REPLY && message->granted;
    bool is_append = message->type == RAFT_APPEND_REPLY && message->reject == RAFT_REJECT_NONE;
    bool is_own_term = message->type == RAFT_VOTE || message->type == RAFT_APPEND;
    if (!is_vote && !is_append && !is_own_term) return;
    bool is_here = tablets_replica_on(&sim->stores[from->store], message->group) == message->from;
    bool is_valid = is_here && durable->term >= message->term;
    if (is_own_term && durable->term == message->term) {
        is_valid = is_valid && durable->vote == message->from;
    }
    if (is_vote && durable->term == message->term) {
        is_valid = is_valid && durable->vote == message->to;
    }
    if (is_append && durable->term == message->term) {
        is_valid = is_valid && log->last >= message->index;
    }
    if (!is_valid) {
        sim_fail(sim,
                 "[8] group %" PRIu32 ": node %u sends a %s of term %" PRIu64
                 " before what it promises is on its disk",
                 message->group, from->number, raft_message_type_name(message->type),
                 message->term);
    }
}

void oracle_observe_message(struct sim *sim, struct sim_node *from, struct bytes frame)
{
    struct frame_header header;
    if (frame_header_decode(frame.data, &header) != TL_OK || header.type != FRAME_RAFT) return;
    struct reader reader =
        reader_make(bytes_make(frame.data + FRAME_HEADER_BYTES, frame.count - FRAME_HEADER_BYTES));
    struct raft_batch_head head;
    enum tl_err err = raft_batch_head_decode(&reader, &head);
    for (uint32_t i = 0; err == TL_OK && i < head.messages_count; i++) {
        struct raft_message message;
        err = raft_message_decode(&reader, &message);
        if (err != TL_OK) break;
        check_promise(sim, from, &message);
        ack_on_sent(sim, from, &message);
        read_on_sent(sim, from, &message);
        deposal_on_sent(sim, from, &message);
        rot_check_sent(sim, from, &message);
        if (message.type == RAFT_TIMEOUT_NOW) moments_note(sim, from, MOMENT_TRANSFER);
        if (message.type == RAFT_VOTE_REPLY) moments_note(sim, from, MOMENT_VOTE);
        sim_trace(sim,
                  "n%u sends %s g%" PRIu32 " term %" PRIu64 " index %" PRIu64 " commit %" PRIu64
                  " +%" PRIu32,
                  from->number, raft_message_type_name(message.type), message.group, message.term,
                  message.index, message.commit, message.entries_count);
        raft_message_clear(&message);
    }
    if (err != TL_OK) sim_fail(sim, "node %u sends what does not decode", from->number);
}

/* ---- checks of responses to clients ---- */

void oracle_judge(struct sim *sim, const struct judgement *judgement)
{
    if (sim->judgements_count == sim->judgements_capacity) {
        sim->judgements_capacity =
            sim->judgements_capacity == 0 ? 64 : 2 * sim->judgements_capacity;
        sim->judgements =
            realloc(sim->judgements, sim->judgements_capacity * sizeof *sim->judgements);
        TL_ASSERT(sim->judgements != NULL);
    }
    sim->judgements[sim->judgements_count++] = *judgement;
}

static bool result_equals(const struct kv_result *a, const struct kv_result *b)
{
    return a->status == b->status && a->flags == b->flags && a->revision == b->revision &&
           a->version == b->version && a->raw_number == b->raw_number && a->time_us == b->time_us &&
           a->group_revision == b->group_revision && a->index == b->index &&
           bytes_equal(a->results, b->results);
}

/* Invariants 13 and 16: an acknowledged write is committed with the reported result, after all
 * writes that were acknowledged before it was sent. */
static void judge_write(struct sim *sim, const struct judgement *judgement)
{
    raft_index index = judgement->result.index;
    const struct model *model = &sim->models[judgement->group];
    sim->result->counters.writes_ok++;
    if (index < 1 || index > model->steps_count) {
        sim_fail(sim, "[13] attempt %" PRIu64 " is acknowledged at %" PRIu64 ", committed is %zu",
                 judgement->attempt, index, model->steps_count);
        return;
    }
    const struct model_step *step = model_step(model, index);
    if (step->origin != judgement->attempt) {
        sim_fail(sim,
                 "[13] attempt %" PRIu64 " is acknowledged at %" PRIu64
                 ", the index of attempt %" PRIu64,
                 judgement->attempt, index, step->origin);
    }
    const struct kv_result *result = &judgement->result;
    sim->result->counters.txns_applied += result->status == KV_TXN;
    if (!result_equals(result, &step->result)) {
        sim_fail(sim,
                 "[13] attempt %" PRIu64 " at %" PRIu64 " has returned status %d revision %" PRIu64
                 " version %" PRIu64 " number %" PRIu64 " flags %d; the model says %d %" PRIu64
                 " %" PRIu64 " %" PRIu64 " %d",
                 judgement->attempt, index, (int)result->status, result->revision, result->version,
                 result->raw_number, result->flags, (int)step->result.status, step->result.revision,
                 step->result.version, step->result.raw_number, step->result.flags);
    }
    if (index <= judgement->floor) {
        sim_fail(sim,
                 "[16] attempt %" PRIu64 " is at %" PRIu64 ", before %" PRIu64
                 ", which was acknowledged before it was asked",
                 judgement->attempt, index, judgement->floor);
    }
}

static void judge_read_key(struct sim *sim, const struct judgement *judgement, uint32_t i)
{
    uint8_t buffer[KEY_BYTES_MAX];
    struct bytes key = bytes_make(buffer, workload_key(sim, judgement->keys[i], buffer));
    const struct model_version *version =
        model_find(&sim->models[judgement->group], key, judgement->applied);
    const struct buf *value = judgement->values[i];
    const struct row_header *header = &judgement->headers[i];
    bool exists = version != NULL && version->exists;
    bool is_valid = exists == (value != NULL);
    if (exists && value != NULL) {
        is_valid = bytes_equal(buf_bytes(value), buf_bytes(version->value)) &&
                   header->revision == version->header.revision &&
                   header->version == version->header.version &&
                   header->origin == version->header.origin;
    }
    if (is_valid) return;
    sim_fail(sim,
             "[17] attempt %" PRIu64 " reads %.*s at %" PRIu64 ": %s revision %" PRIu64
             "; the model has %s revision %" PRIu64,
             judgement->attempt, (int)key.count, (const char *)key.data, judgement->applied,
             value == NULL ? "absent" : "there", value == NULL ? 0 : header->revision,
             exists ? "there" : "absent", exists ? version->header.revision : 0);
}

/* Returns whether the key is in the scan's range and exists at the scan's index. */
static bool is_expected(const struct sim *sim, const struct judgement *judgement, uint32_t number)
{
    const struct sim_scan *scan = &judgement->scan;
    uint8_t buffers[3][KEY_BYTES_MAX];
    struct bytes key = bytes_make(buffers[0], workload_key(sim, number, buffers[0]));
    struct bytes start = bytes_make(buffers[1], workload_key(sim, scan->start, buffers[1]));
    struct bytes end = bytes_make(buffers[2], workload_key(sim, scan->end, buffers[2]));
    const struct model_version *version =
        model_find(&sim->models[judgement->group], key, judgement->applied);
    return version != NULL && version->exists &&
           (!scan->has_start || bytes_compare(key, start) >= 0) &&
           (!scan->has_end || bytes_compare(key, end) < 0);
}

/* Checks that a scan returns the reference model's keys in order and without gaps, up to its limit.
 * Key names have one digit, so they sort like their numbers. */
static void judge_scan(struct sim *sim, const struct judgement *judgement)
{
    static_assert(SIM_KEYS_MAX <= 10, "keys have one digit");
    const struct sim_scan *scan = &judgement->scan;
    uint32_t seen = 0;
    bool is_valid = true;
    bool is_last = true;
    for (uint32_t i = 0; i < SIM_KEYS_MAX; i++) {
        uint32_t number = scan->is_reverse ? SIM_KEYS_MAX - 1 - i : i;
        if (!is_expected(sim, judgement, number)) continue;
        /* A scan of a past revision may end its page early, when its time is up. */
        bool is_cut = judgement->is_past && seen > 0 && seen == judgement->keys_count;
        if (seen == scan->rows_max || is_cut) {
            is_last = false;
            break;
        }
        is_valid = is_valid && seen < judgement->keys_count && judgement->keys[seen] == number;
        seen++;
    }
    sim->result->counters.scans_checked++;
    bool may_continue = judgement->is_past && seen > 0 && !judgement->is_last_page;
    is_valid = is_valid && (is_last == judgement->is_last_page || may_continue);
    if (is_valid && seen == judgement->keys_count) return;
    sim_fail(sim, "[17] scan %" PRIu64 " at %" PRIu64 " has %u rows, the model %u; or other ones",
             judgement->attempt, judgement->applied, judgement->keys_count, seen);
}

static void judge_count(struct sim *sim, const struct judgement *judgement)
{
    uint64_t count = 0;
    for (uint32_t i = 0; i < SIM_KEYS_MAX; i++) count += is_expected(sim, judgement, i);
    if (count == judgement->rows_count) return;
    sim_fail(sim,
             "[17] count %" PRIu64 " at %" PRIu64 " finds %" PRIu64 " rows, the model %" PRIu64,
             judgement->attempt, judgement->applied, judgement->rows_count, count);
}

/* Checks a "not found" from another node. The key must have been absent at some index at or after
 * the last index that was acknowledged before the read was sent. */
static void judge_absent(struct sim *sim, const struct judgement *judgement, raft_index floor)
{
    const struct model *model = &sim->models[judgement->group];
    uint8_t buffer[KEY_BYTES_MAX];
    struct bytes key = bytes_make(buffer, workload_key(sim, judgement->keys[0], buffer));
    for (raft_index i = floor; i <= model->steps_count; i++) {
        const struct model_version *version = model_find(model, key, i);
        if (version == NULL || !version->exists) return;
    }
    sim_fail(sim,
             "[18] attempt %" PRIu64 " does not find %.*s, which is there since before %" PRIu64,
             judgement->attempt, (int)key.count, (const char *)key.data, floor);
}

/* Checks that a read returns the state at a single log index (invariants 17 to 19). A linearizable
 * read must include all writes acknowledged before it was sent, and a causal read all writes up to
 * its token. */
static void judge_read(struct sim *sim, const struct judgement *judgement)
{
    if (judgement->is_of_altered) return;
    sim->result->counters.reads_checked++;
    const struct model *model = &sim->models[judgement->group];
    raft_index floor = serial_read_floor(sim, judgement);
    if (judgement->is_absent) {
        judge_absent(sim, judgement, floor);
        return;
    }
    raft_index applied = judgement->applied;
    if (applied > model->steps_count) {
        sim_fail(sim, "[17] attempt %" PRIu64 " reads at %" PRIu64 ", committed is %zu",
                 judgement->attempt, applied, model->steps_count);
        return;
    }
    if (applied < floor) {
        sim_fail(sim, "[18] the read %" PRIu64 " is of %" PRIu64 ", but must include %" PRIu64,
                 judgement->attempt, applied, floor);
    }
    if (judgement->causal_token_us > 0 &&
        (applied == 0 || model_step(model, applied)->time_us < judgement->causal_token_us)) {
        sim_fail(sim, "[19] the causal read %" PRIu64 " at %" PRIu64 " does not cover its token",
                 judgement->attempt, applied);
    }
    /* The reference model lacks the value of an uncommitted write accepted without a quorum. */
    if (judgement->is_kept) return;
    for (uint32_t i = 0; i < judgement->keys_count; i++) judge_read_key(sim, judgement, i);
    if (judgement->is_count) {
        judge_count(sim, judgement);
    } else if (judgement->scan.is_scan) {
        judge_scan(sim, judgement);
    }
}

static void judge(struct sim *sim, const struct judgement *judgement)
{
    if (judgement->is_read) {
        judge_read(sim, judgement);
    } else if (judgement->is_checkpoint) {
        serial_judge_checkpoint(sim, judgement);
    } else if (judgement->is_cross) {
        serial_judge_txn(sim, judgement);
    } else {
        judge_write(sim, judgement);
    }
}
