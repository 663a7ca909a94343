/* kv_effect.c - see kv_effect.h.
 *
 * Deletions have no effect in this sense. They rewrite indexes and copy pages, but free at least as
 * much, and the size of the memtables limits what they need until then.
 */

#include "trilith/kv/kv_effect.h"

#include "kv_internal.h"
#include "trilith/kv/waiters.h"

/* What a version needs beside its key and value: two rows' headers, and its entry in the index. */
constexpr uint64_t VERSION_BYTES = 2 * ROW_HEADER_BYTES + 64 + AUTHOR_BYTES_MAX;

/* The parts of an effect, of which a transaction limits the first two. */
struct effect {
    uint64_t rewritten_bytes; /* the values that are not in the command */
    uint64_t copied_bytes;    /* the values of versions */
    uint64_t other_bytes;
};

static bool has_rules(const struct kv_outlook *outlook)
{
    return outlook->rules == NULL || outlook->rules->count > 0;
}

/* Returns the largest size that the value of a key may have before a command. */
static uint64_t value_bytes_of(const struct kv_outlook *outlook, const struct command *command,
                               struct bytes key)
{
    uint64_t limit = command->value_bytes_max != 0 ? command->value_bytes_max : VALUE_BYTES_MAX;
    if (outlook->table == NULL) return limit;

    /* An error of the table is left to be reported when the command is applied. */
    uint8_t space[ENV_KEY_BYTES_MAX];
    struct bytes row = {};
    enum tl_err err = kv_table_get(outlook->table, env_key_make(ENV_KEY_ROW, key, space), &row);
    if (err != TL_OK && err != TL_ERR_NOT_FOUND) return limit;
    return TL_MAX(row.count, TL_MIN(row.count + outlook->pending_bytes, limit));
}

static void add_op(const struct kv_outlook *outlook, const struct command *command,
                   const struct txn_op *op, struct effect *effect)
{
    if (op->nested != NULL) {
        struct effect branches[TXN_BRANCHES_COUNT] = {};
        for (uint32_t branch = 0; branch < TXN_BRANCHES_COUNT; branch++) {
            for (uint32_t i = 0; i < op->nested->ops_count[branch]; i++)
                add_op(outlook, command, &op->nested->ops[branch][i], &branches[branch]);
        }
        effect->rewritten_bytes += TL_MAX(branches[0].rewritten_bytes, branches[1].rewritten_bytes);
        effect->copied_bytes += TL_MAX(branches[0].copied_bytes, branches[1].copied_bytes);
        effect->other_bytes += TL_MAX(branches[0].other_bytes, branches[1].other_bytes);
        return;
    }
    if (command_row(op->type)->class != CMD_CLASS_KEY || op->type == COMMAND_DELETE) return;

    bool is_rewritten = op->keeps_value || (op->type != COMMAND_PUT && op->type != COMMAND_INCR);
    uint64_t old_bytes = is_rewritten ? value_bytes_of(outlook, command, op->key) : 0;
    effect->rewritten_bytes += old_bytes;

    const struct version_rules *rules = outlook->rules;
    if (rules != NULL && version_rules_find(rules, op->key) == rules->count) return;
    effect->copied_bytes += old_bytes + op->value.count;
    effect->other_bytes += VERSION_BYTES + 2 * op->key.count + op->content_type.count;
}

/* Adds a hand-over, which copies a waiter's value. With rules, the lock's key and two entries may
 * also get versions. */
static void add_hand_over(const struct kv_outlook *outlook, const struct command *command,
                          struct effect *effect)
{
    effect->rewritten_bytes += LOCK_VALUE_BYTES_MAX;
    if (!has_rules(outlook)) return;
    effect->copied_bytes += 2 * LOCK_VALUE_BYTES_MAX;
    effect->other_bytes += 3 * (VERSION_BYTES + 2 * (command->key.count + WAITER_SUFFIX_BYTES_MAX));
}

/* Returns whether a sweep may copy values, which it does only for a rule that is being built. */
static bool may_adopt(const struct version_rules *rules)
{
    if (rules == NULL) return true;
    for (uint32_t i = 0; i < rules->count; i++) {
        if (!rules->all[i].is_ready && rules->all[i].count > 0) return true;
    }
    return false;
}

bool kv_may_have_effect(const struct kv_outlook *outlook, enum command_type type)
{
    if (type == COMMAND_PUT || type == COMMAND_INCR || type == COMMAND_SWEEP)
        return has_rules(outlook);
    if (command_row(type)->class == CMD_CLASS_KEY) return type != COMMAND_DELETE;
    return command_has_flag(type, CMD_HAS_TXN);
}

uint64_t kv_effect_bytes(const struct kv_outlook *outlook, const struct command *command)
{
    if (!kv_may_have_effect(outlook, command->type)) return 0;
    if (command->type == COMMAND_SWEEP) {
        bool copies = command->items_max > 0 && may_adopt(outlook->rules);
        return copies ? KV_SWEEP_WORK_BYTES_MAX + VALUE_BYTES_MAX : 0;
    }

    struct txn *txn = txn_of_command(command);
    const struct txn_op op = {.type = command->type,
                              .key = command->key,
                              .content_type = command->content_type,
                              .value = command->value,
                              .nested = txn};
    struct effect effect = {};
    add_op(outlook, command, &op, &effect);
    txn_destroy(txn);
    if (command->type == COMMAND_LOCK || command->type == COMMAND_UNLOCK)
        add_hand_over(outlook, command, &effect);
    return TL_MIN(effect.rewritten_bytes, TXN_EFFECT_BYTES_MAX) +
           TL_MIN(effect.copied_bytes, TXN_EFFECT_BYTES_MAX) + effect.other_bytes;
}
