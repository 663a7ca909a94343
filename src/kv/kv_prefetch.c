/* kv_prefetch.c - the items that each command reads. */

#include "trilith/kv/kv_prefetch.h"

#include "kv_internal.h"
#include "trilith/wire/snapshot_chunk.h"
#include "trilith/kv/waiters.h"

#define COMPARED_VALUES_MAX 8u /* more of them may be too large for the loop thread to wait for */
#define QUEUE_STEP 64u         /* the least number of queue items that are added at once */

static uint32_t lookups_of_txn(const struct command *command)
{
    struct txn *txn = txn_of_command(command);
    const struct txn_traits traits = txn_traits(txn);
    txn_destroy(txn);
    if (traits.has_ranges) return KV_LOOKUPS_RANGES;
    if (traits.compared_values_count > COMPARED_VALUES_MAX) return KV_LOOKUPS_LARGE;
    return traits.conditions_count + traits.steps_max;
}

uint32_t kv_prefetch_lookups_count(const struct buf *entry)
{
    if (entry_type_of(entry) != ENTRY_COMMAND) return 1;

    /* Most commands need not be decoded. The many keys of a load are neighbours. */
    enum command_type type = command_type_of(entry_payload(entry));
    if (command_has_flag(type, CMD_READS_RANGE)) return KV_LOOKUPS_RANGES;
    bool has_txn = command_has_flag(type, CMD_HAS_TXN);
    if (!has_txn && type != COMMAND_RENEW) return 1;

    struct command command;
    if (command_decode(entry_payload(entry), &command) != TL_OK) return 1;
    return has_txn ? lookups_of_txn(&command) : renew_count(&command);
}

/* Adds the items of one kind whose keys begin with a number in [first, end), and the items that
 * they refer to. */
static void add_numbered(struct prefetch *prefetch, enum env_key_kind kind, uint64_t first,
                         uint64_t end)
{
    uint8_t keys[2][1 + sizeof(uint64_t)] = {{(uint8_t)kind}, {(uint8_t)kind}};
    put_u64_be(keys[0] + 1, first);
    put_u64_be(keys[1] + 1, end);
    const struct prefetch_range range = {.start = bytes_make(keys[0], sizeof keys[0]),
                                         .end = bytes_make(keys[1], sizeof keys[1]),
                                         .items_max = KV_DELETION_KEYS_MAX + 1,
                                         .bytes_max = SIZE_MAX,
                                         .follows_references = true};
    prefetch_add_range(prefetch, &range);
}

/* Adds the record of an idempotency key, and the oldest records, which the entries up to `index`
 * may evict. */
static void add_records(struct prefetch *prefetch, const struct kv_state *state, raft_index index,
                        struct hash128 key, uint64_t *queue_position)
{
    uint8_t record_key[1 + HASH_BYTES] = {ENV_KEY_RECORD};
    hash_put(record_key + 1, key);
    prefetch_add_key(prefetch, bytes_make(record_key, sizeof record_key));

    uint64_t oldest = TL_MAX(state->group.records_first, state->oldest_record_position);
    uint64_t end = oldest + (index - state->group.index) * RECORD_EVICT_MAX;
    uint64_t first = TL_MAX(*queue_position, oldest);
    if (first >= end || first >= state->group.records_next) return;
    *queue_position = TL_MIN(end + QUEUE_STEP, state->group.records_next);
    add_numbered(prefetch, ENV_KEY_QUEUE, first, *queue_position);
}

static void add_op(struct prefetch *prefetch, const struct txn_op *op)
{
    uint8_t buffer[ENV_KEY_BYTES_MAX];
    if (op->lease != 0)
        prefetch_add_key(prefetch, lease_key_make(op->lease, bytes_make(NULL, 0), buffer));
    if (op->type == COMMAND_TXN) {
        for (uint32_t branch = 0; branch < TXN_BRANCHES_COUNT; branch++) {
            for (uint32_t i = 0; i < op->nested->ops_count[branch]; i++)
                add_op(prefetch, &op->nested->ops[branch][i]);
        }
    } else if (op->type == COMMAND_DELETE_RANGE) {
        prefetch_add_rows(prefetch, (struct prefetch_range){.start = op->key,
                                                            .end = op->value,
                                                            .items_max = KV_DELETION_KEYS_MAX + 1,
                                                            .bytes_max = KV_DELETION_BYTES_MAX});
    } else if (op->key.count > 0) {
        prefetch_add_row(prefetch, op->key);
    }
}

/* Adds the keys and ranges that the conditions of all levels compare. */
static void add_conditions(struct prefetch *prefetch, const struct txn *txn)
{
    for (uint32_t i = 0; i < txn->conditions_count; i++) {
        const struct txn_condition *condition = &txn->conditions[i];
        bool compares_value = condition->type == TXN_IF_VALUE;
        if (!condition->is_range) {
            prefetch_add_condition(prefetch, condition->key, compares_value);
            continue;
        }
        prefetch_add_rows(prefetch, (struct prefetch_range){.start = condition->key,
                                                            .end = condition->end,
                                                            .items_max = TXN_COMPARED_ROWS_MAX + 1,
                                                            .bytes_max = TXN_COMPARED_BYTES_MAX,
                                                            .has_no_values = !compares_value});
    }

    for (uint32_t branch = 0; branch < TXN_BRANCHES_COUNT; branch++) {
        for (uint32_t i = 0; i < txn->ops_count[branch]; i++) {
            const struct txn_op *op = &txn->ops[branch][i];
            if (op->type == COMMAND_TXN) add_conditions(prefetch, op->nested);
        }
    }
}

/* Adds the keys of all branches of a transaction. */
static void add_txn(struct prefetch *prefetch, const struct command *command)
{
    struct txn *txn = txn_of_command(command);
    add_op(prefetch, &(struct txn_op){.type = COMMAND_TXN, .nested = txn});
    /* These come last, so that their values do not use up the limit of the operations. */
    add_conditions(prefetch, txn);
    txn_destroy(txn);
}

static void add_load(struct prefetch *prefetch, struct bytes items)
{
    struct reader reader = reader_make(items);
    struct bytes env_key;
    struct bytes value;
    while (reader_left(&reader) > 0 && snapshot_item_read(&reader, &env_key, &value))
        prefetch_add_key(prefetch, env_key);
}

/* Adds the items that a sweep or a purge visits, from the env key `start` on. Without `end`, they
 * end with the kind of `start`. */
static void add_visited(struct prefetch *prefetch, struct bytes start, struct bytes end,
                        uint64_t items_max)
{
    const uint8_t next_kind = (uint8_t)(start.data[0] + 1);
    const struct prefetch_range range = {.start = start,
                                         .end = end.count > 0 ? end : bytes_make(&next_kind, 1),
                                         .items_max = (uint32_t)items_max + 1,
                                         .bytes_max = SIZE_MAX,
                                         .has_no_values = start.data[0] != ENV_KEY_ROW};
    prefetch_add_range(prefetch, &range);
}

/* Adds the rows of a range that is deleted as a whole, and the values that its events may keep. */
static void add_whole_range(struct prefetch *prefetch, const struct command *command)
{
    bool is_large = command->extent == DELETION_LARGE;
    const struct prefetch_range range = {
        .start = command->key,
        .end = command->value,
        .items_max = (is_large ? KV_LARGE_KEYS_MAX : KV_WHOLE_KEYS_MAX) + 1,
        .bytes_max = EVENT_REVISION_BYTES_MAX,
        .headers_bytes_max = is_large ? KV_LARGE_BYTES_MAX : 0,
    };
    prefetch_enlarge_unit(prefetch);
    prefetch_add_rows(prefetch, range);
}

/* Adds the key of a lock, and the entries of its queue with their leases. */
static void add_lock(struct prefetch *prefetch, const struct command *command)
{
    struct waiters names;
    waiters_init(&names, command->key, (command->lock_flags & LOCK_HAS_SHARDS) != 0);
    prefetch_add_row(prefetch, command->key);
    if (names.prefix_bytes == 0) return;

    /* The end is the prefix and some digits, so both bounds can share their bytes. */
    prefetch_add_rows(prefetch, (struct prefetch_range){.start = waiters_prefix(&names),
                                                        .end = waiters_end(&names),
                                                        .items_max = 2 * LOCK_WAITERS_MAX,
                                                        .bytes_max = KV_DELETION_BYTES_MAX});
}

/* Returns which versions the command may read together with its keys. */
static enum prefetch_versions versions_of(const struct version_rules *rules,
                                          const struct command *command)
{
    if (command->type == COMMAND_PURGE) return PREFETCH_ALL_VERSIONS;
    for (uint32_t i = 0; i < rules->count && command->type == COMMAND_SWEEP; i++) {
        if (!rules->all[i].is_ready) return PREFETCH_ALL_VERSIONS;
    }
    bool may_have_rule = command_row(command->type)->class == CMD_CLASS_KEY
                             ? version_rules_find(rules, command->key) < rules->count
                             : rules->count > 0;
    return may_have_rule ? PREFETCH_OUTER_VERSIONS : PREFETCH_NO_VERSIONS;
}

bool kv_prefetch_is_possible(const struct kv_state *state, const struct buf *entry)
{
    return entry_index(entry) == state->group.index + 1 ||
           kv_prefetch_lookups_count(entry) != KV_LOOKUPS_RANGES;
}

void kv_prefetch_add(const struct kv_state *state, const struct buf *entry,
                     uint64_t *queue_position, struct prefetch *prefetch)
{
    raft_index index = entry_index(entry);
    TL_ASSERT(index > state->group.index);
    struct command command;
    if (entry_type_of(entry) != ENTRY_COMMAND ||
        command_decode(entry_payload(entry), &command) != TL_OK) {
        return;
    }

    if (command.has_idempotency_key)
        add_records(prefetch, state, index, command.idempotency_key, queue_position);

    const struct version_rules *rules = &state->versions.rules;
    prefetch_set_versions(prefetch, versions_of(rules, &command));

    if (command.type == COMMAND_SWEEP) {
        if (command.items_max > 0)
            add_visited(prefetch, kv_sweep_start(rules), bytes_make(NULL, 0), command.items_max);
    } else if (command.type == COMMAND_PURGE) {
        uint8_t spaces[2][ENV_KEY_BYTES_MAX];
        const struct versions_key purges = {.item = VERSIONS_PURGES};
        prefetch_add_key(prefetch, versions_key_make(purges, spaces[0]));
        const struct versions_key start = {.item = VERSIONS_INDEX, .key = command.key};
        const struct versions_key end = {.item = VERSIONS_INDEX, .key = command.value};
        add_visited(prefetch, versions_key_make(start, spaces[0]),
                    end.key.count > 0 ? versions_key_make(end, spaces[1]) : end.key,
                    SWEEP_ITEMS_MAX);
    } else if (command.extent != DELETION_STEP) {
        add_whole_range(prefetch, &command);
    } else if (command.type == COMMAND_TICK) {
        add_numbered(prefetch, ENV_KEY_DEADLINE, state->first_deadline_us,
                     TL_MAX(state->group.lease_time_us, command.stamp_us) + 1);
    } else if (command.type == COMMAND_REVOKE) {
        prefetch_add_lease(prefetch, command.lease, bytes_make(NULL, 0), KV_DELETION_KEYS_MAX + 2,
                           true);
    } else if (command.type == COMMAND_LOCK || command.type == COMMAND_UNLOCK) {
        add_lock(prefetch, &command);
    } else if (command.type == COMMAND_RENEW) {
        for (uint32_t i = 0; i < renew_count(&command); i++)
            add_op(prefetch, &(struct txn_op){.lease = renew_lease(&command, i)});
    } else if (command_has_flag(command.type, CMD_HAS_TXN)) {
        add_txn(prefetch, &command);
    } else if (command.type == COMMAND_LOAD) {
        add_load(prefetch, command.value);
    } else {
        TL_ASSERT(command.type != COMMAND_TXN); /* Its row has CMD_HAS_TXN. */
        const struct txn_op op = {.type = command.type,
                                  .lease = command.lease,
                                  .key = command.key,
                                  .value = command.value};
        add_op(prefetch, &op);
    }
}
