/* workload.c - the clients. Each runs one operation at a time on any node, writes unique values,
 * and retries requests with an Idempotency-Key on other nodes after a timeout. The code between
 * client and node does the same as the HTTP layer: it encodes the command, calls node_write() or
 * node_read(), reads through a view_reader, and responds. */

#include "contention.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#define CLIENT_DELAY_NS (300 * SIM_US)
#define REPEAT_DELAY_NS (30 * SIM_MS)
#define SESSION_OPS 256u /* the number of operations that a client sends in one session */
#define ATTEMPTS_MAX 5u
/* The most conditions, or operations per branch, in a random transaction. */
#define TXN_ITEMS_DRAWN_MAX 4u

/* A client request that is travelling to a node or being executed there. */
struct request {
    struct node_write write;
    struct node_read read;
    /* The state of a read that may be forwarded to another node, or NULL. */
    struct node_fetch *fetch;
    uint8_t keys[2][KEY_BYTES_MAX]; /* storage for the keys of a read request */
    struct sim *sim;
    uint32_t client;
    uint32_t node;
    uint32_t incarnation;
    uint64_t attempt;
    bool is_read;
    enum command_type type;
    bool may_grow;
    bool is_causal;
    uint64_t seen_us;
    struct buf *entry; /* the encoded write, owned until it is passed to the node */
    uint64_t causal_token_us;
    struct judgement judgement;
    struct request *next;
};

struct reply {
    uint32_t client;
    uint64_t attempt;
    enum tl_err err; /* the request's outcome; TL_ERR_UNKNOWN if the connection broke */
    raft_index index;
    uint64_t time_us;
    uint64_t revision;
    uint64_t lease; /* the id of the lease that the request was granted, or 0 */
    bool is_tentative;
    raft_group group;
    uint32_t key;
};

/* Writes the name of the key with this number, and returns its length. Names sort like their
 * numbers, even with the hash tags that keep some keys in one tablet. */
size_t workload_key(const struct sim *sim, uint32_t number, uint8_t out_key[KEY_BYTES_MAX])
{
    static const size_t long_bytes[] = {SHORT_KEY_BYTES_MAX, SHORT_KEY_BYTES_MAX + 1, 1500,
                                        KEY_BYTES_MAX - 1, KEY_BYTES_MAX};
    TL_ASSERT(number <= 9);
    char *text = (char *)out_key;
    size_t count = (size_t)(sim_is_sharded(sim) ? snprintf(text, KEY_BYTES_MAX, "{%u}key",
                                                           tablets_keys_with(sim, number).first)
                                                : snprintf(text, KEY_BYTES_MAX, "key"));
    if (sim->swarm.has_long_keys) { /* The padding sorts after every digit. */
        size_t padded = long_bytes[TL_MIN(number, TL_COUNT_OF(long_bytes) - 1)] - 1;
        memset(out_key + count, '_', padded - count);
        count = padded;
    }
    out_key[count] = (uint8_t)('0' + number);
    return count + 1;
}

static void push_client(struct sim *sim, uint64_t delay_ns, enum event_kind kind,
                        struct client *client, uint64_t attempt)
{
    struct sim_event event = {
        .kind = kind, .node = SIM_WORLD, .peer = client->number, .a = attempt};
    sim_push(sim, sim->now_ns + delay_ns, &event);
}

static void push_next(struct sim *sim, struct client *client)
{
    client->is_waiting = false;
    if (client->is_busy) clocks_note_past(sim, client);
    client->is_busy = false;
    uint64_t think = sim_exponential(&sim->work_random, sim->swarm.think_mean_ns);
    push_client(sim, think, EVENT_CLIENT_NEXT, client, 0);
}

void workload_init(struct sim *sim)
{
    for (uint32_t i = 0; i < sim->swarm.clients_count; i++) {
        sim->clients[i].number = i;
        push_next(sim, &sim->clients[i]);
    }
}

void workload_deinit(struct sim *sim)
{
    for (uint32_t i = 0; i < sim->swarm.clients_count; i++) {
        buf_release(TL_TAKE(&sim->clients[i].txn));
    }
}

bool workload_is_idle(const struct sim *sim)
{
    for (uint32_t i = 0; i < sim->swarm.clients_count; i++) {
        if (sim->clients[i].is_busy) return false;
    }
    return sim->requests == NULL;
}

/* ---- generating random commands ---- */

static void draw_condition(struct sim *sim, struct command *command, uint32_t key)
{
    switch (prng_below(&sim->work_random, 3)) {
    case 0:
        command->condition = CONDITION_ABSENT;
        break;
    case 1:
        command->condition = CONDITION_EXISTS;
        break;
    default:
        command->condition = CONDITION_REVISION;
        command->condition_revision = sim->last_revision[key];
    }
}

/* Generates a value that no other write uses. Most values are short. */
static size_t make_value(struct sim *sim, struct client *client)
{
    int count = snprintf((char *)client->value, sizeof client->value, "<%u.%" PRIu64 ">",
                         client->number, client->ops_count);
    uint32_t padding_max = sim->swarm.padding_max;
    if (padding_max == 0 || !prng_chance(&sim->more_random, 400000)) return (size_t)count;
    size_t padding = prng_below(&sim->more_random, padding_max);
    memset(client->value + count, '.', padding);
    sim->result->counters.values_large++;
    return (size_t)count + padding;
}

static void draw_type(struct sim *sim, struct client *client, uint32_t key)
{
    struct command *command = &client->command;
    uint64_t dice = prng_below(&sim->work_random, 100);
    command->type = COMMAND_PUT;
    /* A third of the keys mostly get increments, and another third mostly get appends. */
    if (dice < 60 && key % 3 == 1) command->type = COMMAND_INCR;
    if (dice < 60 && key % 3 == 2) command->type = COMMAND_APPEND;
    if (dice >= 60 && dice < 75) command->type = COMMAND_DELETE;
    /* Occasionally increment a key whose value may not be a number. */
    if (dice >= 97) command->type = COMMAND_INCR;
    if (command->type == COMMAND_PUT || command->type == COMMAND_DELETE) {
        if (prng_chance(&sim->work_random, 300000)) draw_condition(sim, command, key);
    }
    if (command->type == COMMAND_INCR) {
        command->increment = 1 + (int64_t)prng_below(&sim->work_random, 5);
        return;
    }
    if (command->type == COMMAND_DELETE) return;
    command->value = bytes_make(client->value, make_value(sim, client));

    /* The state machine relies on the flag, so the element need not be valid JSON. */
    command->value_is_json = command->type == COMMAND_APPEND && dice % 4 == 0;
    if (command->value_is_json) command->content_type = bytes_of("application/json");
}

/* ---- deadlines, leases and ranges ---- */

static bool is_timed(struct sim *sim)
{
    return prng_chance(&sim->timed_random, sim->swarm.timed_ppm);
}

static uint64_t draw_ttl_s(struct sim *sim)
{
    if (prng_chance(&sim->timed_random, 10000)) return TTL_S_MAX;
    return prng_between(&sim->timed_random, 1, sim->swarm.ttl_s_max);
}

/* Returns a lease of the key's group. The lease may have ended, or may never have existed. */
static uint64_t draw_lease(struct sim *sim, uint32_t key)
{
    raft_group group = tablets_group_of(sim, key);
    uint64_t slot = prng_below(&sim->timed_random, SIM_LEASES_MAX);
    uint64_t lease = sim->leases[group][sim_is_sharded(sim) ? 0 : slot];
    return lease != 0 ? lease : lease_id_make(group, 0);
}

static void draw_expiry(struct sim *sim, uint32_t key, uint64_t *out_ttl_s, uint64_t *out_lease)
{
    if (prng_chance(&sim->timed_random, 400000)) {
        *out_lease = draw_lease(sim, key);
    } else {
        *out_ttl_s = draw_ttl_s(sim);
    }
}

static bool writes_value(enum command_type type)
{
    return command_has_flag(type, CMD_SETS_EXPIRY);
}

static void make_timed(struct sim *sim, struct command *command)
{
    static const char *const callers[] = {"", "ann", "ann", "bob"};
    command->is_timed = true;
    command->caller = bytes_of(callers[prng_below(&sim->timed_random, TL_COUNT_OF(callers))]);
    command->is_admin = prng_chance(&sim->timed_random, 500000);
}

static void draw_range(struct sim *sim, struct client *client, uint32_t key)
{
    struct command *command = &client->command;
    uint32_t end = key + (uint32_t)prng_below(&sim->timed_random, 4);
    command->type = COMMAND_DELETE_RANGE;
    if (prng_chance(&sim->timed_random, 200000)) command->key = bytes_make(NULL, 0);
    if (end >= SIM_KEYS_MAX) return;
    command->value = bytes_make(client->value, workload_key(sim, end, client->value));
}

static void draw_timed(struct sim *sim, struct client *client, uint32_t key)
{
    struct command *command = &client->command;
    uint64_t dice = prng_below(&sim->timed_random, 100);
    /* Sharded runs grant leases more often, because each tablet needs its own leases and gets few
     * requests. */
    if (sim_is_sharded(sim) && dice >= 50 && dice < 70) dice = 70;
    if (dice < 5) {
        draw_range(sim, client, key);
        return;
    }
    if (dice < 20) {
        command->type = COMMAND_TOUCH;
        if (prng_chance(&sim->timed_random, 300000)) draw_condition(sim, command, key);
        draw_expiry(sim, key, &command->ttl_s, &command->lease);
    } else if (dice < 70) {
        draw_type(sim, client, key);
        if (!writes_value(command->type)) return;
        draw_expiry(sim, key, &command->ttl_s, &command->lease);
    } else {
        command->type = dice < 80 ? COMMAND_GRANT : dice < 95 ? COMMAND_RENEW : COMMAND_REVOKE;
        command->key = bytes_make(NULL, 0);
        if (command->type == COMMAND_GRANT) {
            command->ttl_s = draw_ttl_s(sim);
            bool has_tag = sim_is_sharded(sim) || key % 2 == 1;
            if (has_tag)
                command->tag_tablet =
                    tablet_of_key(bytes_make(client->key, workload_key(sim, key, client->key)));
        } else {
            command->lease = draw_lease(sim, key);
        }
    }
    make_timed(sim, command);
}

/* ---- transactions ---- */

static struct txn_condition draw_txn_condition(struct sim *sim, const struct client *client,
                                               uint32_t key)
{
    struct txn_condition condition = {
        .type = (enum txn_condition_type)prng_between(&sim->work_random, TXN_IF_REVISION,
                                                      TXN_IF_EXISTS),
    };
    if (condition.type == TXN_IF_REVISION) condition.number = sim->last_revision[key];
    if (condition.type == TXN_IF_VERSION) condition.number = prng_below(&sim->work_random, 3);
    if (condition.type == TXN_IF_EXISTS) condition.number = prng_below(&sim->work_random, 2);
    if (condition.type == TXN_IF_VALUE) condition.value = bytes_make(client->value, 1);
    return condition;
}

/* Generates a transaction's random reads and writes of adjacent keys. No key is written twice. */
static uint32_t draw_ops(struct sim *sim, struct client *client, struct key_range range,
                         uint8_t keys[][KEY_BYTES_MAX], struct txn_op *out_ops)
{
    uint32_t keys_count = range.count;
    uint32_t first = (uint32_t)prng_below(&sim->work_random, keys_count);
    uint32_t ops_count =
        (uint32_t)prng_below(&sim->work_random, TL_MIN(keys_count, TXN_ITEMS_DRAWN_MAX) + 1);
    for (uint32_t i = 0; i < ops_count; i++) {
        uint32_t key = range.first + (first + i) % keys_count;
        struct client drawn = *client;
        draw_type(sim, &drawn, key);
        if (prng_chance(&sim->work_random, 250000)) drawn.command.type = COMMAND_GET;
        struct txn_op *op = &out_ops[i];
        *op = (struct txn_op){.type = drawn.command.type};
        op->key = bytes_make(keys[key], workload_key(sim, key, keys[key]));
        if (command_has_flag(op->type, CMD_HAS_OPERAND)) op->increment = drawn.command.increment;
        if (command_has_flag(op->type, CMD_HAS_VALUE)) {
            op->value = bytes_make(client->value, drawn.command.value.count);
        }
        if (writes_value(op->type) && is_timed(sim)) draw_expiry(sim, key, &op->ttl_s, &op->lease);
    }
    return ops_count;
}

/* Encodes the transaction as the client's next command, and frees the transaction. */
static void set_txn(struct sim *sim, struct client *client, struct txn *txn)
{
    struct command *command = &client->command;
    const struct txn_traits traits = txn_traits(txn);
    client->txn = txn_encode(txn);
    txn_destroy(txn);
    if (traits.is_timed) make_timed(sim, command);
    command->is_extended = traits.is_extended;
    command->is_compound = traits.is_compound;
    command->type = COMMAND_TXN;
    command->key = bytes_make(NULL, 0);
    command->value = buf_bytes(client->txn);
}

/* Returns a new transaction, whose keys are stored in `keys`. */
static struct txn *make_txn(struct sim *sim, struct client *client, struct key_range range,
                            uint8_t keys[SIM_KEYS_MAX][KEY_BYTES_MAX])
{
    struct txn *txn = txn_create(TXN_ITEMS_DRAWN_MAX, TXN_ITEMS_DRAWN_MAX, TXN_ITEMS_DRAWN_MAX);
    int count = snprintf((char *)client->value, sizeof client->value, "<%u.%" PRIu64 ">",
                         client->number, client->ops_count);
    TL_ASSERT(count > 0);
    txn->conditions_count = (uint32_t)prng_below(&sim->work_random, 3);
    for (uint32_t i = 0; i < txn->conditions_count; i++) {
        uint32_t key = range.first + (uint32_t)prng_below(&sim->work_random, range.count);
        txn->conditions[i] = draw_txn_condition(sim, client, key);
        txn->conditions[i].key = bytes_make(keys[key], workload_key(sim, key, keys[key]));
    }
    for (uint32_t branch = 0; branch < TXN_BRANCHES_COUNT; branch++) {
        txn->ops_count[branch] = draw_ops(sim, client, range, keys, txn->ops[branch]);
    }
    return txn;
}

static void draw_txn(struct sim *sim, struct client *client, struct key_range range)
{
    uint8_t keys[SIM_KEYS_MAX][KEY_BYTES_MAX];
    set_txn(sim, client, make_txn(sim, client, range, keys));
}

static bool is_across_tablets(const struct txn *txn)
{
    return __builtin_popcount(txn_tablets(txn)) > 1;
}

/* Generates a transaction with keys of several tablets. Some of them only read. */
static void draw_cross_txn(struct sim *sim, struct client *client)
{
    uint8_t keys[SIM_KEYS_MAX][KEY_BYTES_MAX];
    struct txn *txn = NULL;
    do {
        txn_destroy(txn);
        txn = make_txn(sim, client, (struct key_range){.count = sim->swarm.keys_count}, keys);
    } while (!is_across_tablets(txn));
    bool is_read_only = prng_chance(&sim->cross_random, 200000);
    for (uint32_t branch = 0; branch < TXN_BRANCHES_COUNT; branch++) {
        for (uint32_t i = 0; i < txn->ops_count[branch]; i++) {
            struct txn_op *op = &txn->ops[branch][i];
            /* Replace leases by TTLs, because a transaction across tablets cannot use leases. */
            if (op->lease != 0) op->ttl_s = 1;
            op->lease = 0;
            if (is_read_only) *op = (struct txn_op){.type = COMMAND_GET, .key = op->key};
        }
    }
    set_txn(sim, client, txn);
}

static bool is_cross(const struct sim *sim, const struct command *command)
{
    if (sim->swarm.cross_ppm == 0 || command->type != COMMAND_TXN) return false;
    struct txn *txn = txn_of_command(command);
    bool is_across = is_across_tablets(txn);
    txn_destroy(txn);
    return is_across;
}

/* ---- the extended commands of etcd's API ---- */

/* Returns whether to generate a transaction with the extensions for etcd's API. Such transactions
 * use leases, so only unsharded runs with expiring keys have them. */
static bool is_extended(struct sim *sim)
{
    return sim->swarm.timed_ppm > 0 && !sim_is_sharded(sim) &&
           prng_chance(&sim->timed_random, 600000);
}

/* The state that is shared while a transaction and its nested transactions are generated. */
struct extended {
    struct sim *sim;
    struct prng *prng;
    struct bytes value;
    /* All key names, followed by an empty key that ends an unbounded range. */
    struct bytes keys[SIM_KEYS_MAX + 1];
    uint8_t texts[SIM_KEYS_MAX][KEY_BYTES_MAX];
};

/* Returns a random end for a key range that begins at this key. The range may be empty or
 * reversed. */
static struct bytes draw_end(const struct extended *draw, uint32_t key)
{
    uint64_t end = key + prng_below(draw->prng, 5);
    if (prng_chance(draw->prng, 100000)) end = prng_below(draw->prng, SIM_KEYS_MAX + 1);
    return draw->keys[TL_MIN(end, SIM_KEYS_MAX)];
}

static struct txn_condition draw_comparison(const struct extended *draw)
{
    static const enum txn_condition_type types[] = {TXN_IF_REVISION, TXN_IF_VERSION, TXN_IF_VALUE,
                                                    TXN_IF_CREATE_REVISION, TXN_IF_LEASE};
    static const char *const values[] = {"", "2", "5", "<2"};
    struct prng *prng = draw->prng;
    uint32_t key = (uint32_t)prng_below(prng, draw->sim->swarm.keys_count);
    struct txn_condition condition = {.key = draw->keys[key]};
    condition.type = types[prng_below(prng, TL_COUNT_OF(types))];
    condition.comparison = (enum txn_comparison)prng_below(prng, TXN_NOT_EQUAL + 1);
    condition.is_range = prng_chance(prng, 400000);
    if (condition.is_range) condition.end = draw_end(draw, key);
    if (condition.type == TXN_IF_VALUE) {
        condition.value = bytes_of(values[prng_below(prng, TL_COUNT_OF(values))]);
    } else if (condition.type == TXN_IF_VERSION || prng_chance(prng, 300000)) {
        condition.number = prng_below(prng, 4) - 1;
    } else {
        condition.number = condition.type == TXN_IF_LEASE ? draw_lease(draw->sim, key)
                                                          : draw->sim->last_revision[key];
    }
    return condition;
}

#define DRAWN_DEPTH_MAX 4u /* the most levels of a nested transaction */

static struct txn *draw_level(const struct extended *draw, uint32_t depth);

static struct txn_op draw_extended_op(const struct extended *draw, uint32_t depth)
{
    uint32_t key = (uint32_t)prng_below(draw->prng, draw->sim->swarm.keys_count);
    uint64_t dice = prng_below(draw->prng, 100);
    if (dice < 25 && depth < DRAWN_DEPTH_MAX)
        return (struct txn_op){.type = COMMAND_TXN, .nested = draw_level(draw, depth + 1)};
    struct txn_op op = {.type = COMMAND_DELETE_RANGE, .key = draw->keys[key]};
    if (dice < 45) {
        op.value = draw_end(draw, key);
        return op;
    }
    op.type = COMMAND_PUT;
    op.keeps_value = prng_chance(draw->prng, 100000);
    op.keeps_expiry = prng_chance(draw->prng, 100000);
    if (!op.keeps_value) op.value = draw->value;
    if (!op.keeps_expiry && prng_chance(draw->prng, 150000)) op.lease = draw_lease(draw->sim, key);
    return op;
}

static struct txn *draw_level(const struct extended *draw, uint32_t depth)
{
    struct txn *txn = txn_create(TXN_ITEMS_DRAWN_MAX, TXN_ITEMS_DRAWN_MAX, TXN_ITEMS_DRAWN_MAX);
    txn->conditions_count = (uint32_t)prng_below(draw->prng, 3);
    for (uint32_t i = 0; i < txn->conditions_count; i++) txn->conditions[i] = draw_comparison(draw);
    for (uint32_t branch = 0; branch < TXN_BRANCHES_COUNT; branch++) {
        uint32_t *count = &txn->ops_count[branch];
        for (uint64_t left = prng_below(draw->prng, TXN_ITEMS_DRAWN_MAX + 1); left > 0; left--) {
            txn->ops[branch][(*count)++] = draw_extended_op(draw, depth);
            if (txn_find_second_write(txn->ops[branch], *count) < *count)
                txn_destroy(txn->ops[branch][--*count].nested);
        }
    }
    return txn;
}

static void draw_extended(struct sim *sim, struct client *client, uint32_t key)
{
    struct extended draw = {.sim = sim, .prng = &sim->timed_random};
    if (prng_chance(draw.prng, 100000)) {
        client->command.type = COMMAND_COMPACT;
        client->command.is_extended = true;
        client->command.key = bytes_make(NULL, 0);
        client->command.compact_revision = sim->last_revision[key] + prng_below(draw.prng, 20);
        return;
    }
    draw.value = bytes_make(client->value, make_value(sim, client));
    for (uint32_t i = 0; i < SIM_KEYS_MAX; i++)
        draw.keys[i] = bytes_make(draw.texts[i], workload_key(sim, i, draw.texts[i]));
    set_txn(sim, client, draw_level(&draw, 1));
}

/* ---- choosing a client's next operation ---- */

/* Sets the idempotency key. Every second client uses sessions once the cluster allows them. It
 * abandons its session from time to time, so that idle sessions exist too. */
static void name_write(const struct sim *sim, struct client *client)
{
    struct command *command = &client->command;
    bool is_session = command->has_idempotency_key && client->number % 2 == 1;
    const uint64_t name[] = {client->number, client->ops_count / (is_session ? SESSION_OPS : 1),
                             is_session};
    command->idempotency_key = hash_bytes(bytes_make(name, sizeof name));
    command->sequence = is_session ? client->ops_count : 0;

    /* Some writes have no nonce. Some come from a copy of the client, which does not know that the
     * previous sequence number is used. */
    bool has_nonce = is_session && client->ops_count % 5 != 0;
    command->nonce = has_nonce ? command->idempotency_key.high / 2 + client->ops_count : 0;
    if (has_nonce && client->ops_count % 7 == 0 && !sim->swarm.is_contended) command->sequence--;
}

static void draw_write(struct sim *sim, struct client *client)
{
    if (clocks_draw_repeat(sim, client)) return;
    struct command *command = &client->command;
    uint32_t key = (uint32_t)prng_below(&sim->work_random, sim->swarm.keys_count);
    *command = (struct command){.records_max = sim->swarm.records_max};
    command->key = bytes_make(client->key, workload_key(sim, key, client->key));
    bool is_limited = prng_chance(&sim->work_random, 200000);
    command->value_bytes_max = is_limited ? 64 : TL_MAX(4096u, 2 * sim->swarm.padding_max);
    buf_release(TL_TAKE(&client->txn));
    if (prng_chance(&sim->cross_random, sim->swarm.cross_ppm)) {
        draw_cross_txn(sim, client);
    } else if (prng_chance(&sim->work_random, 150000)) {
        if (is_extended(sim)) {
            draw_extended(sim, client, key);
        } else {
            draw_txn(sim, client, tablets_keys_with(sim, key));
        }
    } else if (is_timed(sim)) {
        draw_timed(sim, client, key);
    } else {
        draw_type(sim, client, key);
    }
    client->read_keys[0] = (uint8_t)key;
    command->has_idempotency_key = prng_chance(&sim->work_random, sim->swarm.keyed_ppm) &&
                                   command_has_flag(command->type, CMD_KEYED);
    name_write(sim, client);
    command->causal_token_us = client->causal_token_us;
    if (prng_chance(&sim->work_random, sim->swarm.future_token_ppm)) clocks_disturb(sim, command);
}

/* Chooses whether the operation uses the causally consistent APIs, which support only plain writes
 * and reads of one key. */
static void draw_family(struct sim *sim, struct client *client)
{
    client->is_causal = false;
    if (sim->swarm.causal_ppm == 0 || sim->takes_no_more) return;
    const struct command *command = &client->command;
    bool is_plain = command->condition == CONDITION_NONE && !command->has_idempotency_key &&
                    !command->is_timed &&
                    (command->type == COMMAND_PUT || command->type == COMMAND_DELETE);
    if (client->is_read) {
        is_plain = client->consistency == NODE_LINEARIZABLE && client->read_keys_count == 1 &&
                   !client->scan.is_scan;
    }
    client->is_causal = is_plain && prng_chance(&sim->more_random, sim->swarm.causal_ppm);
    if (client->is_causal && !client->is_read) client->command.causal_token_us = 0;
}

static struct sim_scan draw_scan(struct sim *sim)
{
    struct prng *prng = &sim->work_random;
    return (struct sim_scan){
        .is_scan = true,
        .is_reverse = prng_chance(prng, 500000),
        .has_start = prng_chance(prng, 400000),
        .has_end = prng_chance(prng, 400000),
        .start = (uint8_t)prng_below(prng, SIM_KEYS_MAX),
        .end = (uint8_t)prng_below(prng, SIM_KEYS_MAX),
        .rows_max = (uint8_t)prng_between(prng, 1, SIM_KEYS_MAX),
    };
}

static void draw_read(struct sim *sim, struct client *client)
{
    client->scan = (struct sim_scan){};
    if (prng_chance(&sim->work_random, 200000)) client->scan = draw_scan(sim);
    uint64_t dice = prng_below(&sim->work_random, 100);
    client->consistency = dice < 70 ? NODE_LINEARIZABLE : dice < 85 ? NODE_CAUSAL : NODE_LOCAL;
    client->read_keys_count = 1 + (uint32_t)prng_below(&sim->work_random, SIM_READ_KEYS_MAX);
    struct key_range range = {.count = sim->swarm.keys_count};
    for (uint32_t i = 0; i < client->read_keys_count; i++) {
        uint64_t key = range.first + prng_below(&sim->work_random, range.count);
        client->read_keys[i] = (uint8_t)key;
        range = tablets_keys_with(sim, client->read_keys[0]);
    }
}

static void draw_contended(struct sim *sim, struct client *client)
{
    uint8_t keys[SIM_KEYS_MAX][KEY_BYTES_MAX];
    struct txn *txn = contention_draw(sim, client, keys);
    client->is_read = txn == NULL;
    client->command = (struct command){.value_bytes_max = SIM_VALUE_BYTES_MAX};
    buf_release(TL_TAKE(&client->txn));
    if (txn != NULL) set_txn(sim, client, txn);
}

/* ---- sending client requests ---- */

static uint64_t attempt_begin(struct sim *sim, bool may_resend)
{
    if (sim->attempts_count == sim->attempts_capacity) {
        sim->attempts_capacity = sim->attempts_capacity == 0 ? 256 : 2 * sim->attempts_capacity;
        sim->attempts = realloc(sim->attempts, sim->attempts_capacity * sizeof *sim->attempts);
        TL_ASSERT(sim->attempts != NULL);
    }
    sim->attempts[sim->attempts_count++] = (struct attempt){
        .may_resend = may_resend, .begun_ns = sim->now_ns, .begun_real_ns = clocks_real_ns(sim)};
    return sim->attempts_count;
}

/* Encodes the client's write with the format that the node knows, as the HTTP front end does. Every
 * fourth attempt has no format, as if the node had not applied the mark yet. */
static struct buf *encode_write(const struct sim *sim, const struct client *client,
                                const struct sim_node *node)
{
    struct command command = client->command;
    if (host_has_cluster(node) && client->attempt % 4 != 0) {
        struct bytes author = bytes_make("author", client->number % sizeof "author");
        command_set_format(&command, node_formats(node->node), author);
    }
    if (sim->swarm.has_versions && command.format != 0 && command.type == COMMAND_DELETE_RANGE) {
        command.extent = (enum deletion_extent)(client->attempt % (DELETION_WHOLE + 1));
        bool is_large = command.format >= FORMATS_LARGE_DELETIONS && client->number % 2 == 0;
        if (command.extent == DELETION_WHOLE && is_large) command.extent = DELETION_LARGE;
    }
    return command_encode(&command);
}

static void send_request(struct sim *sim, struct client *client, uint32_t node)
{
    client->attempts_count++;
    client->is_waiting = false;
    client->attempt = attempt_begin(sim, !client->is_read && client->command.has_idempotency_key);
    struct request *request = calloc(1, sizeof *request);
    TL_ASSERT(request != NULL);
    request->sim = sim;
    request->client = client->number;
    request->node = node;
    request->attempt = client->attempt;
    request->is_read = client->is_read;
    request->is_causal = client->is_causal;
    /* Only some causally consistent requests tell the node what the client has already seen. */
    if (client->is_causal && prng_chance(&sim->more_random, 300000)) {
        request->seen_us = client->seen_us;
    }
    struct attempt *attempt = &sim->attempts[client->attempt - 1];
    attempt->is_causal = client->is_causal;
    attempt->key = client->read_keys[0];
    attempt->node = node;
    /* The node itself may resend a write that it has accepted without a quorum. */
    if (client->is_causal) attempt->may_resend = true;
    struct judgement *judgement = &request->judgement;
    judgement->is_read = client->is_read;
    judgement->is_causal = client->is_causal;
    judgement->group = tablets_group_of(sim, client->read_keys[0]);
    raft_index acked = sim->acked_index[judgement->group];
    judgement->attempt = client->attempt;
    judgement->keys[0] = client->read_keys[0];
    if (client->is_read) {
        judgement->consistency = client->consistency;
        judgement->floor = client->consistency == NODE_LINEARIZABLE ? acked : 0;
        judgement->causal_token_us =
            client->consistency == NODE_CAUSAL ? client->causal_token_us : 0;
        judgement->keys_count = client->read_keys_count;
        memcpy(judgement->keys, client->read_keys, sizeof client->read_keys);
        judgement->scan = client->scan;
        serial_begin_read(sim, judgement);
    } else {
        judgement->floor = acked;
        client->command.origin = client->attempt;
        request->type = client->command.type;
        request->may_grow = writes_value(request->type) || request->type == COMMAND_GRANT;
        request->entry = encode_write(sim, client, &sim->nodes[node]);
        request->causal_token_us = client->command.causal_token_us;
        judgement->is_cross = is_cross(sim, &client->command);
        if (judgement->is_cross) attempt->cross_entry = command_encode(&client->command);
    }
    struct sim_event event = {.kind = EVENT_REQUEST, .node = node, .data = request};
    uint64_t delay = sim_exponential(&sim->work_random, CLIENT_DELAY_NS);
    sim_push(sim, sim->now_ns + delay, &event);
    uint64_t patience = sim->swarm.request_timeout_ns * 3 / 2 + 50 * SIM_MS;
    if (prng_chance(&sim->work_random, 100000) && !sim->swarm.is_contended) patience /= 8;
    push_client(sim, patience, EVENT_CLIENT_GIVE_UP, client, client->attempt);
}

static void begin_operation(struct sim *sim, struct client *client, bool is_read, uint32_t node)
{
    client->is_busy = true;
    client->is_read = is_read;
    client->attempts_count = 0;
    client->ops_count++;
    if (sim->swarm.is_contended && !sim->is_calm) {
        draw_contended(sim, client);
    } else if (is_read) {
        draw_read(sim, client);
    } else {
        draw_write(sim, client);
    }
    draw_family(sim, client);
    send_request(sim, client, node);
}

static uint32_t draw_node(struct sim *sim)
{
    return (uint32_t)prng_below(&sim->work_random, sim->swarm.nodes_count);
}

static void on_client_next(struct sim *sim, struct client *client)
{
    if (sim->takes_no_more || client->is_busy) return;
    bool is_read = prng_chance(&sim->work_random, sim->swarm.read_ppm);
    begin_operation(sim, client, is_read, draw_node(sim));
}

void workload_probe(struct sim *sim, uint32_t node, bool is_read)
{
    struct client *client = &sim->clients[0];
    TL_ASSERT(!client->is_busy);
    begin_operation(sim, client, is_read, node);
    /* Disables retries, because the recovered cluster must serve the first try. */
    client->attempts_count = ATTEMPTS_MAX;
}

/* ---- sending responses to clients ---- */

static void request_free(struct request *request)
{
    buf_release(request->entry);
    for (size_t i = 0; i < SIM_KEYS_MAX; i++) buf_release(request->judgement.values[i]);
    buf_release(request->judgement.results);
    free(request->fetch);
    free(request);
}

static void unlink_request(struct request *request)
{
    struct request **at = &request->sim->requests;
    while (*at != request) at = &(*at)->next;
    *at = request->next;
}

static enum attempt_state state_of(enum tl_err err)
{
    if (err == TL_OK) return ATTEMPT_OK;
    return err == TL_ERR_UNKNOWN ? ATTEMPT_UNKNOWN : ATTEMPT_DEFINITE;
}

/* The node has finished the request: checks the outcome, sends it to the client, and frees the
 * request. */
static void finish(struct request *request, enum tl_err err, bool has_response)
{
    struct sim *sim = request->sim;
    struct sim_counters *counters = &sim->result->counters;
    struct reply *reply = calloc(1, sizeof *reply);
    TL_ASSERT(reply != NULL);
    *reply = (struct reply){.client = request->client,
                            .attempt = request->attempt,
                            .group = request->judgement.group,
                            .key = request->judgement.keys[0],
                            .err = has_response ? err : TL_ERR_UNKNOWN};
    sim_trace(sim, "attempt %" PRIu64 " at n%u: %s", request->attempt, request->node,
              has_response ? tl_err_name(err) : "broken");
    counters->outcomes_replaced += has_response && err == TL_ERR_REPLACED;
    counters->outcomes_no_space += has_response && err == TL_ERR_NO_SPACE;
    counters->outcomes_map_full += has_response && err == TL_ERR_MAP_FULL;
    counters->outcomes_full += has_response && err == TL_ERR_FULL;
    counters->outcomes_unknown += has_response && err == TL_ERR_UNKNOWN;
    counters->outcomes_refused += has_response && state_of(err) == ATTEMPT_DEFINITE;
    serial_judge_error(sim, request->attempt, reply->err);
    oracle_on_attempt_done(sim, request->attempt, state_of(reply->err));
    if (has_response && err == TL_OK && request->write.is_tentative) {
        reply->is_tentative = true;
        reply->time_us = request->judgement.result.time_us;
    } else if (has_response && err == TL_OK) {
        const struct judgement *judgement = &request->judgement;
        reply->index = request->is_read ? judgement->applied : judgement->result.index;
        reply->time_us = judgement->result.time_us;
        reply->revision = judgement->result.revision;
        if (request->type == COMMAND_GRANT && judgement->result.status == KV_CREATED) {
            reply->lease = judgement->result.lease_id;
        }
        oracle_judge(sim, judgement);
        memset(request->judgement.values, 0, sizeof request->judgement.values);
        request->judgement.results = NULL;
    }
    struct sim_event event = {.kind = EVENT_REPLY, .node = SIM_WORLD, .data = reply};
    uint64_t delay = sim_exponential(&sim->work_random, CLIENT_DELAY_NS);
    sim_push(sim, sim->now_ns + delay, &event);
    request_free(request);
}

static bool is_broken(const struct request *request)
{
    const struct sim_node *node = &request->sim->nodes[request->node];
    return node->is_crashing || node->incarnation != request->incarnation;
}

static void write_done(struct node_write *write, enum tl_err err, const struct kv_result *result)
{
    struct request *request = write->context;
    unlink_request(request);
    if (!request->may_grow && request->type != COMMAND_TXN) {
        full_judge_shrinking(request->sim, request->type, err);
    }
    if (err == TL_OK) {
        struct judgement *judgement = &request->judgement;
        if (write->is_tentative && result->status != KV_NOT_FOUND && !is_broken(request)) {
            tentative_on_kept(request->sim, &request->sim->nodes[request->node], request->attempt,
                              write->outbox_number);
        }
        if (request->may_grow && !write->is_tentative &&
            (result->flags & KV_RESULT_REPLAYED) == 0) {
            full_judge_write(request->sim, &request->sim->attempts[request->attempt - 1]);
        }
        judgement->result = *result;
        judgement->results = buf_copy(result->results);
        judgement->result.results = buf_bytes(judgement->results);
    }
    finish(request, err, !is_broken(request));
}

static void read_now(struct request *request)
{
    struct sim *sim = request->sim;
    struct sim_node *node = &sim->nodes[request->node];
    if (is_broken(request) || !node_read_is_valid(node->node, &request->read) ||
        !reading_read(sim, node, &request->judgement)) {
        finish(request, TL_ERR_UNKNOWN, false);
        return;
    }
    finish(request, TL_OK, true);
    if (!sim->swarm.reads_are_inline) oracle_observe(sim, node);
}

/* Executes a read at once, or after a short delay that imitates another thread. */
static void read_soon(struct request *request)
{
    struct sim *sim = request->sim;
    raft_index *floor = &sim->nodes[request->node].read_floors[request->judgement.group];
    request->judgement.floor = TL_MAX(request->judgement.floor, *floor);
    *floor = TL_MAX(*floor, request->read.read_index);
    if (sim->swarm.reads_are_inline) {
        read_now(request);
        return;
    }
    struct sim_event event = {.kind = EVENT_READ_NOW, .node = request->node, .data = request};
    sim_push(sim, sim->now_ns + prng_below(&sim->work_random, 200 * SIM_US), &event);
}

static void read_ready(struct node_read *read, enum tl_err err)
{
    struct request *request = read->context;
    unlink_request(request);
    if (err == TL_OK && !is_broken(request)) {
        if (read->is_tentative) {
            /* Without a quorum, the read returns the local state, however stale. */
            request->judgement.floor = 0;
            memset(request->judgement.pending, 0, sizeof request->judgement.pending);
            request->sim->result->counters.reads_alone++;
        }
        read_soon(request);
    } else {
        finish(request, err, !is_broken(request));
    }
}

/* ---- executing requests on a node ---- */

static void link_request(struct request *request)
{
    request->next = request->sim->requests;
    request->sim->requests = request;
}

static void start_write(struct sim_node *node, struct request *request)
{
    const struct node_write write = {
        .group = request->judgement.is_cross ? NODE_ACROSS_TABLETS : request->judgement.group,
        .entry = TL_TAKE(&request->entry),
        .deadline_ns = request->read.deadline_ns,
        .causal_token_us = request->causal_token_us,
        .may_resend =
            request->sim->attempts[request->attempt - 1].may_resend && !request->is_causal,
        .may_be_tentative = request->is_causal,
        .seen_us = request->seen_us,
        .on_done = write_done,
        .context = request,
    };
    request->write = write;
    link_request(request);
    enum tl_err err = node_write(node->node, &request->write);
    if (err == TL_OK) return;
    unlink_request(request);
    request->entry = write.entry;
    finish(request, err, true);
}

static void start_read(struct sim_node *node, struct request *request)
{
    request->read.group = request->judgement.group;
    request->read.consistency = request->judgement.consistency;
    request->read.causal_token_us = request->judgement.causal_token_us;
    request->read.may_be_tentative = request->is_causal;
    request->read.seen_us = request->seen_us;
    request->read.reads_rows = true;
    if (request->judgement.keys_count == 1 && !request->judgement.scan.is_scan) {
        size_t count = workload_key(request->sim, request->judgement.keys[0], request->keys[0]);
        request->read.key = bytes_make(request->keys[0], count);
    }
    request->read.on_ready = read_ready;
    request->read.context = request;
    link_request(request);
    bool is_ready = false;
    enum tl_err err = node_read(node->node, &request->read, &is_ready);
    if (err == TL_OK && !is_ready) return;
    unlink_request(request);
    if (err == TL_OK) {
        read_soon(request);
    } else {
        finish(request, err, true);
    }
}

static void fetch_done(struct node_fetch *fetch, enum tl_err err, const struct fetch_result *result)
{
    struct request *request = fetch->context;
    struct sim *sim = request->sim;
    unlink_request(request);
    if (err == TL_ERR_AHEAD && !is_broken(request)) {
        sim_fail(sim, "[17] attempt %" PRIu64 " cannot find a committed revision",
                 request->attempt);
    }
    bool has_result = err == TL_OK || err == TL_ERR_NOT_FOUND;
    if (has_result && !is_broken(request)) {
        tablets_record_result(sim, &fetch->query, err, result, &request->judgement);
        err = TL_OK;
    }
    finish(request, err, !is_broken(request));
}

/* Returns whether a read goes through node_fetch(), which can forward it. That is required if the
 * node has no replica of the key, and optional otherwise. */
static bool is_fetched(struct sim *sim, const struct sim_node *node, const struct request *request)
{
    if (!sim_is_sharded(sim)) return false;
    if (sim->swarm.is_contended) return true;
    return !host_has(node, request->judgement.group) || prng_chance(&sim->work_random, 300000);
}

static void start_fetch(struct sim_node *node, struct request *request)
{
    struct judgement *judgement = &request->judgement;
    struct node_fetch *fetch = request->fetch = calloc(1, sizeof *fetch);
    TL_ASSERT(fetch != NULL);
    tablets_make_fetch(request->sim, judgement, request->keys, &fetch->query);
    tablets_maybe_read_past(request->sim, judgement, &fetch->query);
    fetch->deadline_ns = request->read.deadline_ns;
    fetch->on_done = fetch_done;
    fetch->context = request;
    link_request(request);
    enum tl_err err = node_fetch(node->node, fetch);
    if (err == TL_OK) return;
    unlink_request(request);
    finish(request, err, true);
}

static void on_request(struct sim *sim, struct request *request)
{
    struct sim_node *node = &sim->nodes[request->node];
    request->incarnation = node->incarnation;
    sim_trace(sim, "attempt %" PRIu64 " of client %u comes to n%u: %s %d", request->attempt,
              request->client, request->node, request->is_read ? "read" : "write",
              (int)request->judgement.consistency);
    if (node->node == NULL) {
        /* The node is not serving, so the client's connection is refused. */
        finish(request, TL_ERR_NO_LEADER, true);
        return;
    }
    request->read.deadline_ns = host_node_time(node, sim->now_ns) + sim->swarm.request_timeout_ns;
    if (request->is_read && is_fetched(sim, node, request)) {
        start_fetch(node, request);
    } else if (request->is_read) {
        start_read(node, request);
    } else {
        start_write(node, request);
    }
    host_wake(sim, node);
}

/* ---- how clients handle responses and timeouts ---- */

static void on_reply(struct sim *sim, const struct reply *reply)
{
    struct client *client = &sim->clients[reply->client];
    raft_index *acked = &sim->acked_index[reply->group];
    /* Ignore a response to a request that the client has abandoned. */
    if (!client->is_busy || client->attempt != reply->attempt) return;
    if (client->is_waiting) return;
    if (reply->err == TL_OK) {
        client->responses_count++;
        client->seen_us = TL_MAX(client->seen_us, reply->time_us);
        if (reply->is_tentative) {
            push_next(sim, client);
            return;
        }
        bool is_fresh = !client->is_read || client->consistency == NODE_LINEARIZABLE;
        if (is_fresh) *acked = TL_MAX(*acked, reply->index);
        /* The timestamps of different tablets are not comparable, so only unsharded runs track
         * them. */
        if (!sim_is_sharded(sim))
            client->causal_token_us = TL_MAX(client->causal_token_us, reply->time_us);
        if (!client->is_read && reply->index != 0) sim->last_revision[reply->key] = reply->revision;
        uint64_t slot = sim_is_sharded(sim) ? 0 : reply->lease % SIM_LEASES_MAX;
        if (reply->lease != 0) sim->leases[reply->group][slot] = reply->lease;
        push_next(sim, client);
        return;
    }
    /* A request that was certainly not executed can always be retried. A write with an unknown
     * outcome can be retried only with an Idempotency-Key. */
    bool may_repeat = state_of(reply->err) == ATTEMPT_DEFINITE || client->is_read ||
                      client->command.has_idempotency_key;
    if (may_repeat && client->attempts_count < ATTEMPTS_MAX &&
        prng_chance(&sim->work_random, 700000)) {
        client->is_waiting = true;
        push_client(sim, sim_exponential(&sim->work_random, REPEAT_DELAY_NS), EVENT_CLIENT_REPEAT,
                    client, client->attempt);
    } else {
        push_next(sim, client);
    }
}

static void on_repeat(struct sim *sim, struct client *client, uint64_t attempt)
{
    TL_ASSERT(client->is_busy);
    TL_ASSERT(client->attempt == attempt);
    send_request(sim, client, draw_node(sim));
}

/* Handles a client's timeout. The client closes its connection, which the node may detect. */
static void on_give_up(struct sim *sim, struct client *client, uint64_t attempt)
{
    if (!client->is_busy || client->attempt != attempt || client->is_waiting) return;
    struct request *request = sim->requests;
    while (request != NULL && request->attempt != attempt) request = request->next;
    if (request != NULL && !is_broken(request) && prng_chance(&sim->work_random, 500000)) {
        struct node *node = sim->nodes[request->node].node;
        unlink_request(request);
        if (request->fetch != NULL) {
            node_fetch_cancel(node, request->fetch);
        } else if (request->is_read) {
            node_read_cancel(node, &request->read);
        } else {
            node_write_cancel(node, &request->write);
        }
        oracle_on_attempt_done(sim, attempt, ATTEMPT_UNKNOWN);
        request_free(request);
    }
    const struct reply reply = {
        .client = client->number, .attempt = attempt, .err = TL_ERR_UNKNOWN};
    on_reply(sim, &reply);
}

void workload_drop_event(const struct sim_event *event)
{
    if (event->kind == EVENT_REQUEST || event->kind == EVENT_READ_NOW) request_free(event->data);
    if (event->kind == EVENT_REPLY) free(event->data);
}

void workload_on_event(struct sim *sim, const struct sim_event *event)
{
    switch (event->kind) {
    case EVENT_REQUEST:
        on_request(sim, event->data);
        break;
    case EVENT_READ_NOW:
        read_now(event->data);
        break;
    case EVENT_REPLY:
        on_reply(sim, event->data);
        free(event->data);
        break;
    case EVENT_CLIENT_NEXT:
        on_client_next(sim, &sim->clients[event->peer]);
        break;
    case EVENT_CLIENT_REPEAT:
        on_repeat(sim, &sim->clients[event->peer], event->a);
        break;
    case EVENT_CLIENT_GIVE_UP:
        on_give_up(sim, &sim->clients[event->peer], event->a);
        break;
    default:
        TL_ASSERT(false);
    }
}
