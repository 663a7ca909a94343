/* effects.c - charges each entry with its largest effect (kv_effect.h) until it is applied.
 *
 * A leader counts a write when it proposes it, so that the next write of the same turn sees the
 * charge. All other entries are counted when they are appended to the log.
 */

#include "host.h"

#include "trilith/kv/kv_effect.h"

/* Returns the rules under which the next entry will be applied, or NULL if they are unknown. */
static const struct version_rules *known_rules(const struct node_group *group)
{
    const struct kv_state *state = &group->state;
    raft_index unknown_index = TL_MAX(group->log.effects.rule_index, group->log.start_last_index);
    return state->versions.is_loaded && state->group.index >= unknown_index ? &state->versions.rules
                                                                            : NULL;
}

uint64_t node_group_effect_bytes(struct node_group *group, const struct command *command)
{
    struct node *node = group->node;
    struct kv_outlook outlook = {.rules = known_rules(group),
                                 .pending_bytes =
                                     group->log.backlog_bytes + node->store.proposed_bytes};
    if (group->id == 0 || !kv_may_have_effect(&outlook, command->type)) return 0;

    /* A lookup may wait for the disk. That is worthwhile only where the size limit of values would
     * make the node look full, and so stop the renewals of small keys. */
    uint64_t bytes = kv_effect_bytes(&outlook, command);
    if (bytes < MEMTABLE_PAGE_BYTES || !node_space_is_low(node, node_space_now(node)) ||
        node_group_is_damaged(group) || group->snapshot.installing != NULL ||
        kv_table_begin(group->storage.kv) != TL_OK) {
        return bytes;
    }
    outlook.table = group->storage.kv;
    bytes = kv_effect_bytes(&outlook, command);
    kv_table_end(group->storage.kv);
    return bytes;
}

uint64_t node_pending_effect_bytes(const struct node *node)
{
    uint64_t bytes = node->store.effect_bytes;
    for (uint32_t i = 0; i < node->groups_count; i++)
        bytes += node->groups[i]->state.attempts.effect_bytes;
    return bytes;
}

/* Removes `count` charges from the position `first` on. */
static void remove_charges(struct node_group *group, uint32_t first, uint32_t count)
{
    struct group_effects *effects = &group->log.effects;
    struct effect_charge *charges = effects->charges + first;
    for (uint32_t i = 0; i < count; i++) {
        group->node->store.effect_bytes -= charges[i].bytes;
        /* The last measurement has this charge, and is now too low. */
        node_expect_growth(group->node, node_space_for_entries(charges[i].bytes));
    }
    effects->charges_count -= count;
    memmove(charges, charges + count, (effects->charges_count - first) * sizeof *charges);
}

void node_group_drop_effects(struct node_group *group, raft_index first)
{
    struct group_effects *effects = &group->log.effects;
    uint32_t kept_count = effects->charges_count;
    while (kept_count > 0 && effects->charges[kept_count - 1].index >= first) kept_count--;
    remove_charges(group, kept_count, effects->charges_count - kept_count);
    effects->rule_index = TL_MIN(effects->rule_index, first - 1);
}

void node_group_charge_effect(struct node_group *group, raft_index index, raft_term term,
                              enum command_type type, uint64_t bytes)
{
    struct group_effects *effects = &group->log.effects;
    if (term != effects->counted_term) node_group_drop_effects(group, index);
    effects->counted_index = index;
    effects->counted_term = term;
    if (type == COMMAND_RULE || type == COMMAND_LOAD) effects->rule_index = index;
    if (bytes == 0) return;

    /* If the list is full, the last charge grows, and only lasts a little too long. */
    if (effects->charges_count < EFFECT_CHARGES_MAX)
        effects->charges[effects->charges_count++].bytes = 0;
    effects->charges[effects->charges_count - 1].index = index;
    effects->charges[effects->charges_count - 1].bytes += bytes;
    group->node->store.effect_bytes += bytes;
    node_expect_growth(group->node, node_space_for_entries(bytes));
}

void node_group_count_effect(struct node_group *group, const struct buf *entry)
{
    const struct group_effects *effects = &group->log.effects;
    if (entry_term(entry) == effects->counted_term && entry_index(entry) <= effects->counted_index)
        return;

    struct command command;
    bool is_command = entry_type_of(entry) == ENTRY_COMMAND;
    enum command_type type = is_command ? command_type_of(entry_payload(entry)) : COMMAND_GET;
    const struct kv_outlook outlook = {.rules = known_rules(group)};
    bool has_effect = kv_may_have_effect(&outlook, type) &&
                      command_decode(entry_payload(entry), &command) == TL_OK;
    node_group_charge_effect(group, entry_index(entry), entry_term(entry), type,
                             has_effect ? node_group_effect_bytes(group, &command) : 0);
}

void node_group_release_effect(struct node_group *group, const struct buf *entry)
{
    struct group_effects *effects = &group->log.effects;
    if (effects->charges_count > 0 && effects->charges[0].index <= entry_index(entry))
        remove_charges(group, 0, 1);

    uint64_t written_bytes = group->state.written_bytes;
    if (written_bytes <= entry->count + ROW_HEADER_BYTES) return;
    effects->applied_index = entry_index(entry);
    effects->applied_bytes_max = TL_MAX(effects->applied_bytes_max, written_bytes);
    group->node->store.applied_effect_bytes += written_bytes;
}
