/* generator.c - generates valid commands of every type.
 *
 * A seed chooses a few families of keys, and a weight for each type of command (Groce et al.,
 * "Swarm Testing", ISSTA 2012). Commands come in bursts of one type on neighbouring keys.
 * Independent commands would mix all sizes evenly, and would never add up to a limit.
 */

#include "random.h"

#include <stdio.h>
#include <stdlib.h>

#include "trilith/wire/formats.h"
#include "trilith/wire/restore.h"
#include "trilith/kv/waiters.h"

/* A run ends when it has exceeded one of these limits. */
#define RUN_ENTRIES_MAX 4000u
#define RUN_EVENTS_MAX 20000u
#define RUN_BYTES_MAX (32u * MIB)

/* What the commands of a burst have in common. */
struct burst {
    const struct family *family;
    uint32_t number; /* the number of the last key */
    uint32_t stride;
    bool is_uniform;           /* true if no command deviates from the burst */
    enum command_type op_type; /* the operation of transactions */
    uint32_t list_max;
    uint64_t ttl_s;
    uint64_t lease;
    bool is_keyed;
};

struct generator {
    struct run *run;
    const struct model *model;
    struct family families[FAMILIES_MAX];
    uint32_t families_count;
    uint32_t weights[COMMAND_RELEASE + 1];
    uint32_t records_max;
    uint64_t stamp_us;
    struct buf *lock; /* the key of most commands of locks; NULL if the run has none */
    bool has_shards;
    struct burst burst;

    /* The memory of the current command. */
    struct buf **held;
    size_t held_count;
    size_t held_capacity;
    size_t held_bytes;
};

/* Keeps a buf until the current command is complete, and returns its bytes. */
static struct bytes hold(struct generator *gen, struct buf *buf)
{
    gen->held = model_grow(gen->held, gen->held_count, &gen->held_capacity, sizeof buf);
    gen->held[gen->held_count++] = buf;
    gen->held_bytes += buf->count;
    return buf_bytes(buf);
}

static void release_held(struct generator *gen)
{
    while (gen->held_count > 0) buf_release(gen->held[--gen->held_count]);
    gen->held_bytes = 0;
}

/* ---- arguments ---- */

static bool deviates(const struct generator *gen)
{
    return !gen->burst.is_uniform && one_in(6);
}

static struct bytes any_key(struct generator *gen)
{
    const struct family *family = &gen->families[below(gen->families_count)];
    return hold(gen, family_key(family, below(family->keys_count)));
}

/* Returns the run's lock, or the key of an entry in its queue. */
static struct bytes key_near_lock(struct generator *gen)
{
    struct waiters names;
    waiters_init(&names, buf_bytes(gen->lock), gen->has_shards);
    uint64_t lease = gen->burst.lease;
    if (lease == 0) lease = names.first_lease + gen->model->revision + 3 - any_size(16);
    if (names.prefix_bytes == 0 || one_in(3)) return buf_bytes(gen->lock);
    return hold(gen, buf_copy(waiters_key(&names, lease)));
}

static struct bytes next_key(struct generator *gen)
{
    if (gen->lock != NULL && gen->burst.op_type != COMMAND_GET && one_in(16))
        return key_near_lock(gen);
    if (deviates(gen)) return any_key(gen);
    gen->burst.number += gen->burst.stride;
    return hold(gen, family_key(gen->burst.family, gen->burst.number));
}

/* Returns the end of a range that begins at the last key. The range may be empty or inverted. */
static struct bytes range_end(struct generator *gen)
{
    if (one_in(6)) return one_in(2) ? bytes_make(NULL, 0) : any_key(gen);
    gen->burst.number += any_size(gen->burst.family->keys_count) - 1;
    return hold(gen, family_key(gen->burst.family, gen->burst.number));
}

static struct model_version current(const struct generator *gen, struct bytes key)
{
    const struct model_version *version = model_find(gen->model, key, gen->model->steps_count);
    return version != NULL && version->exists ? *version : (struct model_version){};
}

static uint64_t any_lease(const struct generator *gen)
{
    /* Prefer the lease of a key, so that some leases have many keys, or locked ones. */
    if (gen->model->keys_count > 0 && one_in(2)) {
        const struct model_key *key = &gen->model->keys[below(gen->model->keys_count)];
        uint64_t lease = current(gen, buf_bytes(key->key)).header.expiry.lease;
        if (lease != 0) return lease;
    }

    size_t count = gen->model->leases_count;
    if (count == 0 || one_in(16)) return any_number(1, UINT64_MAX);
    return gen->model->leases[count - any_size((uint32_t)count)].id;
}

static uint64_t any_ttl(uint64_t max)
{
    return one_in(3) ? any_number(1, max) : any_size(300);
}

static struct bytes any_caller(struct generator *gen)
{
    return hold(gen,
                value_create(FORM_BYTES, deviates(gen) ? ONE_OF(1, LEASE_OWNER_BYTES_MAX) : 0));
}

/* Returns a list with about half of the short names of any_caller(), and sometimes a long name. */
static struct bytes any_partners(struct generator *gen)
{
    struct buf *partners = buf_create(2 * 26 + 1 + LEASE_OWNER_BYTES_MAX);
    struct bytes first = any_caller(gen);
    if (first.count > 0) TL_ASSERT(partners_add(partners, first));
    for (char name = 'a'; name <= 'z'; name++) {
        if (one_in(2)) TL_ASSERT(partners_add(partners, bytes_make(&name, 1)));
    }
    return hold(gen, partners);
}

static void choose_value(struct generator *gen, struct txn_op *op)
{
    const struct family *family = gen->burst.family;
    enum value_form form = op->type == COMMAND_LIST_APPEND ? FORM_STRING : family->form;
    if (deviates(gen)) form = (enum value_form)below(FORMS_COUNT);
    size_t bytes = family->value_bytes + below(family->value_spread + 1);
    if (deviates(gen)) bytes = any_size(4 * KIB) - 1;
    op->value = hold(gen, value_create(form, TL_MIN(bytes, VALUE_BYTES_MAX)));

    op->value_is_json = form >= FORM_STRING;
    if (op->value_is_json) op->content_type = bytes_of("application/json");
    if (deviates(gen))
        op->content_type =
            hold(gen, value_create(FORM_BYTES, any_number(0, CONTENT_TYPE_BYTES_MAX)));
}

/* Returns an operation on a key or a range, for a transaction or for a command of its own. */
static struct txn_op make_op(struct generator *gen, enum command_type type)
{
    struct txn_op op = {.type = type, .key = next_key(gen)};
    if (type == COMMAND_DELETE_RANGE) op.value = range_end(gen);
    if (command_has_flag(type, CMD_HAS_OPERAND)) op.increment = (int64_t)any_number(0, UINT64_MAX);
    if (command_has_flag(type, CMD_HAS_VALUE)) choose_value(gen, &op);
    if (command_has_flag(type, CMD_SETS_EXPIRY) || type == COMMAND_TOUCH) {
        op.ttl_s = gen->burst.ttl_s;
        op.lease = gen->burst.lease;
        if (op.lease == 0 && (type == COMMAND_TOUCH || deviates(gen)))
            op.ttl_s = any_ttl(TTL_S_MAX);
    }
    return op;
}

static void fill_single(struct generator *gen, struct command *command)
{
    const struct txn_op op = make_op(gen, command->type);
    command->key = op.key;
    command->value = op.value;
    command->content_type = op.content_type;
    command->value_is_json = op.value_is_json;
    command->increment = op.increment;
    command->ttl_s = op.ttl_s;
    command->lease = op.lease;
    command->is_timed = op.ttl_s != 0 || op.lease != 0;
    if (!deviates(gen)) return;

    if (command->type == COMMAND_DELETE_RANGE) {
        command->key = bytes_make(NULL, 0);
    } else {
        command->condition = (enum command_condition)below(CONDITION_ABSENT + 1);
        command->condition_revision =
            one_in(3) ? any_number(0, UINT64_MAX) : current(gen, op.key).header.revision;
    }
}

/* ---- transactions ---- */

/* The features that a transaction may use. */
enum dialect { DIALECT_PART, DIALECT_PLAIN, DIALECT_EXTENDED };

static enum command_type any_op_type(void)
{
    return (enum command_type)ONE_OF(COMMAND_PUT, COMMAND_PUT, COMMAND_PUT, COMMAND_DELETE,
                                     COMMAND_APPEND, COMMAND_INCR, COMMAND_GET,
                                     COMMAND_DELETE_RANGE, COMMAND_TXN);
}

/* Returns a condition that holds unless it deviates, so that long lists are evaluated to their
 * end. */
static struct txn_condition make_condition(struct generator *gen, enum dialect dialect)
{
    bool is_extended = dialect == DIALECT_EXTENDED;
    struct txn_condition condition = {.key = next_key(gen)};
    const struct model_version row = current(gen, condition.key);
    condition.type =
        (enum txn_condition_type)(1 + below(is_extended ? TXN_IF_LEASE : TXN_IF_EXISTS));
    if (condition.type == TXN_IF_VALUE && !row.exists && !deviates(gen))
        condition.type = TXN_IF_EXISTS;
    const uint64_t numbers[] = {[TXN_IF_REVISION] = row.header.revision,
                                [TXN_IF_VERSION] = row.header.version,
                                [TXN_IF_EXISTS] = row.exists,
                                [TXN_IF_CREATE_REVISION] = row.header.create_revision,
                                [TXN_IF_LEASE] = row.header.expiry.lease};
    condition.number = numbers[condition.type];
    if (condition.type == TXN_IF_EXISTS) return condition;

    bool has_number = condition.type != TXN_IF_VALUE;
    if (is_extended && one_in(2)) {
        condition.comparison = TXN_NOT_EQUAL;
        condition.number = has_number ? INT64_MAX - 9 : 0;
        condition.is_range = one_in(2);
        if (condition.is_range) condition.end = range_end(gen);
    } else if (!has_number && row.exists) {
        condition.value = hold(gen, buf_acquire(row.value));
    }
    if (has_number && deviates(gen)) condition.number = any_number(0, UINT64_MAX);
    if (is_extended && deviates(gen))
        condition.comparison = (enum txn_comparison)below(TXN_NOT_EQUAL + 1);
    return condition;
}

static struct txn *make_txn(struct generator *gen, enum dialect dialect, uint32_t list_max,
                            uint32_t depth);

static struct txn_op make_txn_op(struct generator *gen, enum dialect dialect, uint32_t depth,
                                 bool may_nest)
{
    enum command_type type = deviates(gen) ? any_op_type() : gen->burst.op_type;
    bool is_extended = dialect == DIALECT_EXTENDED;
    if (type == COMMAND_TXN && is_extended && may_nest && depth < TXN_DEPTH_MAX)
        return (struct txn_op){.type = type, .nested = make_txn(gen, dialect, 2, depth + 1)};
    if (type == COMMAND_TXN || (type == COMMAND_DELETE_RANGE && !is_extended)) type = COMMAND_PUT;

    struct txn_op op = make_op(gen, type);
    if (dialect == DIALECT_PART) op.lease = 0;
    if (type == COMMAND_PUT && is_extended && (current(gen, op.key).exists || one_in(100))) {
        if (one_in(3))
            op = (struct txn_op){
                .type = type, .key = op.key, .lease = op.lease, .keeps_value = true};
        op.keeps_expiry = op.ttl_s == 0 && op.lease == 0 && one_in(3);
    }
    return op;
}

static struct txn *make_txn(struct generator *gen, enum dialect dialect, uint32_t list_max,
                            uint32_t depth)
{
    size_t bytes_max =
        (dialect == DIALECT_EXTENDED ? TXN_EXTENDED_BYTES_MAX : TXN_BYTES_MAX) / 16 * 15;
    struct txn *txn = txn_create(list_max, list_max, list_max);
    uint32_t count = one_in(2) ? 0 : any_size(list_max);
    while (txn->conditions_count < count && gen->held_bytes < bytes_max / 2)
        txn->conditions[txn->conditions_count++] = make_condition(gen, dialect);

    for (uint32_t branch = 0; branch < TXN_BRANCHES_COUNT; branch++) {
        struct txn_op *ops = txn->ops[branch];
        uint32_t wanted = branch == TXN_THEN ? list_max : any_size(list_max + 1) - 1;
        for (count = 0; count < wanted && gen->held_bytes < bytes_max; count++) {
            bool may_nest = (branch == TXN_THEN && count == 0) || one_in(32 * depth);
            ops[count] = make_txn_op(gen, dialect, depth, may_nest);
        }

        /* The branch ends before it would write a key twice. */
        for (uint32_t end; (end = txn_find_second_write(ops, count)) < count;) {
            while (count > end) txn_destroy(ops[--count].nested);
        }
        txn->ops_count[branch] = count;
    }
    return txn;
}

/* Returns a transaction within the limits, and sets the command's value and flags for it. */
static struct txn *fill_txn(struct generator *gen, struct command *command, enum dialect dialect)
{
    command->is_extended = dialect == DIALECT_EXTENDED;
    bool is_long_part = dialect == DIALECT_PART && gen->model->formats >= FORMATS_LONG_PARTS &&
                        gen->burst.list_max > TXN_LIST_MAX;
    if (is_long_part) command->format = FORMATS_LONG_PARTS;
    uint32_t list_max =
        TL_MIN(gen->burst.list_max,
               command->is_extended || is_long_part ? TXN_COMPOUND_LIST_MAX : TXN_LIST_MAX);
    for (;; list_max /= 2) {
        gen->held_bytes = 0;
        struct txn *txn = list_max > 0 ? make_txn(gen, dialect, list_max, 1) : txn_create(0, 0, 0);
        struct buf *encoded = txn_check(txn) == TXN_VALID ? txn_encode(txn) : NULL;
        if (encoded != NULL) command->value = hold(gen, encoded);
        if (encoded != NULL && (command->is_extended || encoded->count <= TXN_BYTES_MAX)) {
            command->is_timed = txn_traits(txn).is_timed && command->type != COMMAND_PREPARE;
            command->is_compound = command->is_extended && txn_traits(txn).is_compound;
            return txn;
        }
        txn_destroy(txn);
    }
}

/* ---- transactions across tablets ---- */

/* Returns the id of one of these attempts, or a new id. */
static struct attempt_id any_attempt(const struct generator *gen,
                                     const struct model_attempt *attempts, size_t count,
                                     bool is_known)
{
    if (count > 0 && is_known != deviates(gen)) return attempts[below(count)].id;
    uint64_t start_us = gen->model->fence_us + below(1000);
    if (deviates(gen) && one_in(8)) start_us = any_number(0, ATTEMPT_START_LIMIT);
    return (struct attempt_id){TL_MIN(start_us, ATTEMPT_START_LIMIT - 1),
                               prng_next(&random_source)};
}

static struct verdict make_verdict(struct generator *gen, uint32_t ops_count, uint8_t format)
{
    uint32_t list_max = format >= FORMATS_LONG_PARTS ? TXN_COMPOUND_LIST_MAX : TXN_LIST_MAX;
    struct verdict verdict = {.status = KV_TXN, .has_results = !deviates(gen)};
    verdict.writers = deviates(gen) ? 0 : 2u << below(TABLETS_COUNT);
    if (deviates(gen)) verdict.effect_bytes = (uint32_t)any_number(0, TXN_EFFECT_BYTES_MAX);
    if (deviates(gen)) {
        verdict.status = (enum kv_status)ONE_OF(KV_NOT_INTEGER, KV_TOO_LARGE, KV_TXN_TOO_LARGE);
        verdict.position = below(list_max);
    }

    struct buf *results = buf_create(RECORD_RESULTS_BYTES_MAX);
    for (uint32_t i = any_size(results->capacity / TXN_RESULT_HEAD_BYTES);
         i > 0 && verdict.has_results; i--)
        txn_result_encode(&(struct txn_result){.status = KV_CREATED, .version = i}, results);
    verdict.results = hold(gen, results);

    uint16_t positions[TXN_COMPOUND_LIST_MAX];
    for (uint32_t i = 0; i < ops_count; i++) positions[i] = (uint16_t)(i * list_max / ops_count);
    uint8_t space[sizeof positions];
    verdict.positions = hold(gen, buf_copy(verdict_positions_encode(positions, ops_count, space)));
    return verdict;
}

static void fill_step(struct generator *gen, struct command *command)
{
    const struct model *model = gen->model;
    enum command_type type = command->type;
    bool has_part = command_has_flag(type, CMD_HAS_TXN);
    struct txn *part = has_part ? fill_txn(gen, command, DIALECT_PART) : NULL;
    struct attempt_step step = {.part = command->value};
    step.id = type == COMMAND_PREPARE || type == COMMAND_FINISH
                  ? any_attempt(gen, model->intents, model->intents_count, !has_part)
                  : any_attempt(gen, model->commits, model->commits_count, !has_part);

    if (type == COMMAND_PREPARE) {
        step.home = 1 + below(TABLETS_COUNT);
        step.wait = (enum prepare_wait)below(PREPARE_WAITS_ALWAYS + 1);
    } else if (type == COMMAND_FINISH) {
        step.outcome = (enum attempt_outcome)below(ATTEMPT_ABORTED + 1);
        command->is_timed = step.outcome != ATTEMPT_ABORTED;
    } else if (type == COMMAND_DECIDE) {
        step.conditions_hold = !deviates(gen);
        command->fingerprint = hash_bytes(step.part);
        for (uint32_t i = 0; i < TXN_BRANCHES_COUNT; i++)
            step.verdicts[i] = make_verdict(gen, part->ops_count[i], command->format);
    }
    command->value = hold(gen, attempt_step_encode(type, &step));
    txn_destroy(part);
}

static void fill_forget(struct generator *gen, struct command *command)
{
    struct buf *ids = buf_create(any_size(FORGET_IDS_MAX) * ATTEMPT_ID_BYTES);
    for (; ids->count < ids->capacity; ids->count += ATTEMPT_ID_BYTES)
        attempt_id_put(ids->data + ids->count,
                       any_attempt(gen, gen->model->commits, gen->model->commits_count, true));
    command->value = hold(gen, ids);
}

/* ---- leases ---- */

static int compare_ids(const void *left, const void *right)
{
    uint64_t a = *(const uint64_t *)left, b = *(const uint64_t *)right;
    return (a > b) - (a < b);
}

static struct buf *lease_list_create(const struct generator *gen)
{
    uint64_t ids[RENEW_LEASES_MAX];
    uint32_t count = any_size(RENEW_LEASES_MAX);
    for (uint32_t i = 0; i < count; i++) ids[i] = any_lease(gen);
    qsort(ids, count, sizeof ids[0], compare_ids);

    struct buf *list = buf_create(sizeof ids);
    for (uint32_t i = 0; i < count; i++) {
        if (i == 0 || ids[i] != ids[i - 1]) write_u64(list, ids[i]);
    }
    return list;
}

static void fill_lease(struct generator *gen, struct command *command)
{
    command->is_timed = true;
    if (command->type == COMMAND_GRANT) {
        command->is_extended = one_in(2);
        command->ttl_s = gen->burst.ttl_s != 0
                             ? gen->burst.ttl_s
                             : any_ttl(command->is_extended ? LEASE_TTL_S_MAX : TTL_S_MAX);
        if (!command->is_extended) command->tag_tablet = any_number(0, TABLETS_COUNT);
        if (command->is_extended && deviates(gen))
            command->lease = one_in(2) ? any_lease(gen) : any_number(1, UINT64_MAX);
    } else if (command->type == COMMAND_RENEW && one_in(4)) {
        command->value = hold(gen, lease_list_create(gen));
    } else if (command->type != COMMAND_TICK) {
        command->lease = any_lease(gen);
    }
}

/* Uses few locks and few holders, so that the commands meet. */
static void fill_lock(struct generator *gen, struct command *command)
{
    static char holder[16];
    command->is_timed = true;
    command->key = deviates(gen) ? any_key(gen) : buf_bytes(gen->lock);
    command->lock_flags = gen->has_shards ? LOCK_HAS_SHARDS : 0;
    (void)snprintf(holder, sizeof holder, "holder=%u", (unsigned)below(8));

    if (command->type == COMMAND_UNLOCK && one_in(2)) {
        command->condition = CONDITION_REVISION;
        command->condition_revision = current(gen, command->key).header.revision + deviates(gen);
        return;
    }
    command->content_type = bytes_of(holder);
    if (command->type == COMMAND_UNLOCK) return;
    command->ttl_s = any_ttl(TTL_S_MAX);
    command->value = hold(gen, value_create(FORM_BYTES, any_size(LOCK_VALUE_BYTES_MAX)));
    if (!one_in(6)) command->lock_flags |= LOCK_MAY_WAIT;
    if (one_in(6)) command->lock_flags |= LOCK_NEEDS_PLACE;
}

/* ---- restores ---- */

static bool add_item(struct buf *items, struct bytes env_key, struct bytes value)
{
    size_t end = items->count + snapshot_item_bytes(env_key, value);
    if (items->count > 0 && end > LOAD_BYTES_MAX) return false;
    snapshot_item_write(items->data + items->count, env_key, value);
    items->count = (uint32_t)end;
    return true;
}

static bool add_row_item(struct generator *gen, struct buf *items)
{
    const struct txn_op op = make_op(gen, COMMAND_PUT);
    struct model_version row = {.value = buf_copy(op.value),
                                .content_type = op.value_is_json ? "application/json" : ""};
    row.header.revision = any_number(1, SEAL_REVISION_LIMIT - 1);
    row.header.create_revision = any_number(1, row.header.revision);
    row.header.version = any_number(1, SEAL_REVISION_LIMIT - 1);
    row.header.time_us = any_number(0, UINT64_MAX);
    if (op.ttl_s != 0) row.header.expiry.deadline_us = any_number(1, UINT64_MAX);
    if (model_find_lease(gen->model, op.lease, gen->model->steps_count) != NULL)
        row.header.expiry.lease = op.lease;

    uint8_t space[ENV_KEY_BYTES_MAX];
    struct bytes encoded = hold(gen, model_encode_row(op.key, &row));
    buf_release(row.value);
    return add_item(items, env_key_make(ENV_KEY_ROW, op.key, space), encoded);
}

static bool add_lease_item(struct generator *gen, struct buf *items)
{
    struct lease lease = {.id = any_number(1, UINT64_MAX)};
    lease.ttl_s = any_ttl(LEASE_TTL_S_MAX);
    lease.deadline_us = any_number(0, UINT64_MAX);
    lease.is_revoked = lease.deadline_us == 0 && one_in(2);
    lease.owner = any_caller(gen);
    uint8_t key[ENV_KEY_BYTES_MAX], value[LEASE_BYTES_MAX];
    return add_item(items, lease_key_make(lease.id, bytes_make(NULL, 0), key),
                    lease_encode(&lease, value));
}

static bool add_record_item(struct buf *items)
{
    uint8_t key[1 + HASH_BYTES] = {ENV_KEY_RECORD}, value[RECORD_BYTES];
    hash_put(key + 1, (struct hash128){.low = any_size(1000)});
    struct record record = {.status = KV_CREATED, .sequence = any_number(0, SEQUENCE_MAX)};
    if (record.sequence != 0 && one_in(4)) record.nonce = any_number(0, UINT64_MAX);
    record.position = any_number(0, UINT64_MAX);
    record.time_us = any_number(0, UINT64_MAX);
    record_encode(&record, value);
    return add_item(items, bytes_make(key, sizeof key), bytes_make(value, sizeof value));
}

static void fill_load(struct generator *gen, struct command *command)
{
    struct buf *items = buf_create(SNAPSHOT_ITEM_BYTES_MAX);
    bool fits = true;
    for (uint32_t i = 0; i < gen->burst.list_max && fits; i++)
        fits = !deviates(gen) ? add_row_item(gen, items)
               : one_in(2)    ? add_lease_item(gen, items)
                              : add_record_item(items);
    command->value = hold(gen, items);

    struct load_traits traits;
    TL_ASSERT(load_check_items(command->value, &traits) == NULL);
    command->is_timed = traits.is_timed;
    command->has_records = traits.has_records;
}

static void fill_seal(struct generator *gen, struct command *command)
{
    struct seal seal = {.rows_count = gen->model->rows_count + deviates(gen),
                        .rows_digest = model_rows_digest(gen->model)};
    seal.revision = any_number(0, SEAL_REVISION_LIMIT - 1);
    seal.time_us = any_number(0, UINT64_MAX);
    uint8_t space[SEAL_BYTES_MAX];
    command->value = hold(gen, buf_copy(seal_encode(&seal, space)));
}

/* ---- commands ---- */

static struct bytes any_message(void)
{
    static char message[READ_ONLY_MESSAGE_BYTES_MAX];
    memset(message, 'a' + (int)below(26), sizeof message);
    return bytes_make(message, any_number(0, sizeof message));
}

static void fill_command(struct generator *gen, struct command *command)
{
    const struct model *model = gen->model;
    switch (command->type) {
    case COMMAND_PUT:
    case COMMAND_DELETE:
    case COMMAND_APPEND:
    case COMMAND_INCR:
    case COMMAND_LIST_APPEND:
    case COMMAND_TOUCH:
    case COMMAND_DELETE_RANGE:
        fill_single(gen, command);
        break;
    case COMMAND_GET: /* exists only in transactions */
    case COMMAND_TXN:
        command->type = COMMAND_TXN;
        txn_destroy(fill_txn(gen, command, one_in(3) ? DIALECT_PLAIN : DIALECT_EXTENDED));
        break;
    case COMMAND_MARK:
        command->format_version = any_number(FORMATS_OLDEST, FORMATS_NEWEST);
        break;
    case COMMAND_LOAD:
        fill_load(gen, command);
        break;
    case COMMAND_SEAL:
        fill_seal(gen, command);
        break;
    case COMMAND_GRANT:
    case COMMAND_RENEW:
    case COMMAND_REVOKE:
    case COMMAND_TICK:
        fill_lease(gen, command);
        break;
    case COMMAND_LOCK:
    case COMMAND_UNLOCK:
        fill_lock(gen, command);
        break;
    case COMMAND_COMPACT:
        command->is_extended = true;
        command->compact_revision = any_number(0, one_in(2) ? model->revision : UINT64_MAX);
        break;
    case COMMAND_PREPARE:
    case COMMAND_DECIDE:
    case COMMAND_FINISH:
    case COMMAND_RESOLVE:
        fill_step(gen, command);
        break;
    case COMMAND_FORGET:
        fill_forget(gen, command);
        break;
    case COMMAND_HOLD:
    case COMMAND_RELEASE:
        command->checkpoint_id =
            model->hold_id == 0 || deviates(gen) ? any_number(1, UINT64_MAX) : model->hold_id;
        break;
    case COMMAND_READ_ONLY:
        command->is_read_only = !model->is_read_only || deviates(gen);
        if (command->is_read_only != 0) command->value = any_message();
        break;
    case COMMAND_RULE:
    case COMMAND_SWEEP:
    case COMMAND_PURGE:
        TL_ASSERT(false); /* versions.c sends these types */
    }
}

static void maybe_add_idempotency_key(struct generator *gen, struct command *command)
{
    bool is_renew_list = command->type == COMMAND_RENEW && command->lease == 0;
    bool is_allowed = command_has_flag(command->type, CMD_KEYED) && !is_renew_list;
    if (!is_allowed || gen->burst.is_keyed == deviates(gen)) return;

    command->has_idempotency_key = true;
    command->records_max = deviates(gen) ? (uint32_t)any_number(0, UINT32_MAX) : gen->records_max;
    if (one_in(2)) {
        command->idempotency_key.low = prng_next(&random_source);
    } else {
        command->idempotency_key.low = any_size(1000);
        command->sequence = deviates(gen) ? any_number(0, SEQUENCE_MAX) : gen->model->steps_count;
        if (command->sequence != 0) command->nonce = any_number(0, UINT64_MAX);
    }
}

/* Commands without a format also occur after the mark, because a leader may propose them before it
 * has applied the mark. */
static void maybe_add_format(const struct generator *gen, struct command *command)
{
    static char author[AUTHOR_BYTES_MAX];
    if (gen->model->formats < FORMATS_AUTHORS || one_in(4)) return;

    memset(author, 'a' + (int)below(26), sizeof author);
    command_set_format(command, gen->model->formats,
                       bytes_make(author, any_number(0, sizeof author)));
    command->is_tentative = command->format >= FORMATS_READ_ONLY && one_in(16);
    if (gen->run->has_versions) {
        command->clock_us = versions_read_clock(gen->run);
        bool has_large = command->format >= FORMATS_LARGE_DELETIONS;
        if (command->type == COMMAND_DELETE_RANGE)
            command->extent =
                (enum deletion_extent)below((has_large ? DELETION_LARGE : DELETION_WHOLE) + 1);
        return;
    }
    command->clock_us = deviates(gen) ? any_number(0, COMMAND_CLOCK_US_MAX)
                                      : TL_MIN(gen->run->time_us, COMMAND_CLOCK_US_MAX);
}

static void send_command(struct generator *gen, enum command_type type)
{
    struct command command = {.type = type, .origin = any_number(0, UINT64_MAX)};
    command.value_bytes_max = deviates(gen) ? (uint32_t)any_number(0, UINT32_MAX) : VALUE_BYTES_MAX;
    fill_command(gen, &command);
    maybe_add_idempotency_key(gen, &command);
    maybe_add_format(gen, &command);
    if (command.is_timed) {
        command.stamp_us = deviates(gen) ? any_number(0, gen->stamp_us) : gen->stamp_us;
        command.caller = any_caller(gen);
        command.is_admin = deviates(gen);
        command.is_first_try = one_in(2);
        if (!command.is_first_try) command.partners = any_partners(gen);
    }
    run_append(gen->run, &command);
    release_held(gen);
}

/* Sends an earlier command again, as a client or a node does after a timeout. */
static void repeat_command(struct generator *gen)
{
    size_t count = gen->model->steps_count;
    const struct buf *entry = gen->run->log[count - any_size((uint32_t)count)].entry;
    if (entry_type_of(entry) != ENTRY_COMMAND) return;
    struct command command;
    REQUIRE_OK(command_decode(entry_payload(entry), &command));
    if (command.nonce != 0 && one_in(2)) command.nonce = any_number(0, UINT64_MAX); /* a copy */
    if (gen->run->has_versions && command.format != 0)
        command.clock_us = versions_read_clock(gen->run);
    /* Only a restore repeats a load in time; later the leases of its rows may have ended. */
    if (command.type != COMMAND_LOAD || gen->stamp_us == 0) run_append(gen->run, &command);
}

/* ---- bursts ---- */

static size_t used_bytes(const struct generator *gen)
{
    return gen->run->log_bytes + gen->model->events_bytes;
}

static void choose_burst(struct generator *gen)
{
    struct burst burst = {.family = &gen->families[below(gen->families_count)]};
    burst.number = below(burst.family->keys_count);
    burst.stride = (uint32_t)ONE_OF(1, 1, 1, burst.family->keys_count - 1, 2, 3, 101, 0);
    burst.is_uniform = one_in(2);
    burst.op_type = any_op_type();
    burst.list_max = any_size(TXN_COMPOUND_LIST_MAX);
    if (one_in(4)) burst.ttl_s = any_ttl(TTL_S_MAX);
    if (burst.ttl_s == 0 && gen->model->leases_count > 0 && one_in(3)) burst.lease = any_lease(gen);
    burst.is_keyed = one_in(6);
    gen->burst = burst;
}

static void send_burst(struct generator *gen, enum command_type type)
{
    if (gen->run->has_versions) versions_step(gen->run);
    choose_burst(gen);
    uint32_t count = any_size(8);
    if (command_row(type)->class == CMD_CLASS_KEY && !command_has_flag(type, CMD_READS_RANGE))
        count = one_in(3) ? gen->burst.family->keys_count : any_size(128);

    /* Rare floods reach the limits of intents, of commit records, and of the leases in a tick. */
    if ((type == COMMAND_PREPARE || type == COMMAND_DECIDE || type == COMMAND_GRANT) &&
        one_in(100)) {
        count = 100 + (type == COMMAND_DECIDE ? KV_COMMITS_MAX : KV_INTENTS_MAX);
        gen->burst.list_max = 1;
        gen->burst.op_type = COMMAND_GET;
    }

    size_t bytes_max = used_bytes(gen) + RUN_BYTES_MAX * 2 / 3;
    for (uint32_t i = 0; i < count && used_bytes(gen) < bytes_max; i++) {
        send_command(gen, type);
        if (deviates(gen)) repeat_command(gen);
    }
    run_step_replicas(gen->run);
}

static enum command_type choose_type(const struct generator *gen)
{
    /* Holds and locks must not last long, because they make most commands fail. */
    if (gen->model->hold_id != 0 && !one_in(4)) return COMMAND_RELEASE;
    if (gen->model->formats >= FORMATS_READ_ONLY && one_in(gen->model->is_read_only ? 3 : 40))
        return COMMAND_READ_ONLY;
    if (gen->model->intents_count > 0 && one_in(4)) return COMMAND_FINISH;
    if (gen->model->formats < FORMATS_NEWEST && one_in(16)) return COMMAND_MARK;
    if (gen->lock != NULL && gen->model->formats >= FORMATS_WAITERS && !one_in(3))
        return one_in(2) ? COMMAND_LOCK : COMMAND_UNLOCK;
    for (;;) {
        uint32_t type = below(TL_COUNT_OF(gen->weights));
        if (below(64) < gen->weights[type]) return (enum command_type)type;
    }
}

static void pass_time(struct generator *gen)
{
    uint64_t span_us = ONE_OF(1, 1000, 1000000, 10000000, RECORD_KEEP_EARLY_US, RECORD_KEEP_US);
    if (one_in(200)) span_us = any_number(1, LEASE_TIME_LIMIT);
    gen->run->time_us += span_us;
    gen->stamp_us = TL_MIN(gen->stamp_us + span_us, LEASE_TIME_LIMIT - 1);
}

/* Replaces a family, and writes all its keys. Sometimes all rows are deleted first, because the
 * pages of a small tree are more uneven. */
static void replace_family(struct generator *gen)
{
    if (one_in(8)) run_append(gen->run, &(struct command){.type = COMMAND_DELETE_RANGE});
    struct family *family = &gen->families[below(gen->families_count)];
    *family = family_choose_contrasting();
    gen->burst = (struct burst){.family = family, .stride = 1, .is_uniform = true};
    for (uint32_t i = 0; i < family->keys_count; i++) send_command(gen, COMMAND_PUT);
    run_step_replicas(gen->run);
}

void generate_mixture(struct run *run)
{
    struct generator gen = {.run = run, .model = &run->model};
    gen.families_count = 1 + any_size(FAMILIES_MAX - 1);
    for (uint32_t i = 0; i < gen.families_count; i++) gen.families[i] = family_choose();
    for (uint32_t i = 1; i < TL_COUNT_OF(gen.weights); i++)
        gen.weights[i] = one_in(2) ? 0 : any_size(8);
    gen.weights[COMMAND_PUT] = 4 * any_size(16);
    if (one_in(4)) { /* leases, expiry and locks affect each other */
        gen.weights[COMMAND_GRANT] = gen.weights[COMMAND_REVOKE] = 8;
        gen.weights[COMMAND_TICK] = gen.weights[COMMAND_PREPARE] = 8;
    }
    gen.records_max = one_in(2) ? 0 : any_size(1000);
    if (one_in(6)) {
        gen.lock = family_key(&gen.families[0], 0);
        gen.has_shards = one_in(2);
    }

    /* A restore refuses a cluster with rules. Few keys give each key many versions. */
    if (run->has_versions) {
        gen.weights[COMMAND_LOAD] = gen.weights[COMMAND_SEAL] = 0;
        gen.weights[COMMAND_DELETE] = gen.weights[COMMAND_TOUCH] = gen.weights[COMMAND_TICK] = 4;
        for (uint32_t i = 0; i < gen.families_count; i++) {
            if (!one_in(8)) gen.families[i].keys_count = 1 + any_size(16);
            if (one_in(8)) gen.families[i].key_bytes = KEY_BYTES_MAX;
        }
    } else if (one_in(4)) {
        for (uint32_t i = any_size(8); i > 0; i--) send_burst(&gen, COMMAND_LOAD);
        send_burst(&gen, COMMAND_SEAL);
    }

    for (uint32_t i = one_in(3) && !run->has_versions ? 100 : 0; i > 0; i--) replace_family(&gen);

    /* The burst that exceeds a limit has the largest effect, so a few more bursts follow it. */
    for (uint32_t left_count = 6; left_count > 0;) {
        pass_time(&gen);
        send_burst(&gen, choose_type(&gen));
        left_count -= run->model.steps_count > RUN_ENTRIES_MAX ||
                      run->model.events_count > RUN_EVENTS_MAX || used_bytes(&gen) > RUN_BYTES_MAX;
    }
    buf_release(gen.lock);
    free(gen.held);
}
