/* model_group.c - the settings of a whole group in the reference model: its format, its compacted
 * revision, and whether it is read-only. */

#include "model_internal.h"

struct kv_result model_run_mark(struct model *model, const struct command *command)
{
    model->formats = TL_MAX(model->formats, command->format_version);
    return (struct kv_result){.status = KV_CREATED};
}

struct kv_result model_run_compact(struct model *model, const struct command *command)
{
    uint64_t revision = command->compact_revision;
    bool is_repeated = model->compacted_revision != 0 && revision <= model->compacted_revision;
    if (is_repeated || revision > model->revision)
        return (struct kv_result){.status = KV_CONDITION_FAILED};
    model->compacted_revision = revision;
    return (struct kv_result){.status = KV_REPLACED};
}

struct kv_result model_run_read_only(struct model *model, const struct command *command)
{
    const struct kv_result result = {.status = model->is_read_only ? KV_REPLACED : KV_CREATED};
    model->is_read_only = command->is_read_only == 1;
    model->message = bytes_make(model_keep_text(model, command->value), command->value.count);
    return result;
}

static bool has_write(const struct txn *txn)
{
    for (uint32_t branch = 0; branch < TXN_BRANCHES_COUNT; branch++) {
        for (uint32_t i = 0; i < txn->ops_count[branch]; i++) {
            const struct txn_op *op = &txn->ops[branch][i];
            if (op->type == COMMAND_TXN ? has_write(op->nested) : op->type != COMMAND_GET)
                return true;
        }
    }
    return false;
}

static bool is_change(const struct model *model, const struct command *command)
{
    switch (command->type) {
    case COMMAND_PUT:
    case COMMAND_DELETE:
    case COMMAND_APPEND:
    case COMMAND_INCR:
    case COMMAND_LIST_APPEND:
    case COMMAND_DELETE_RANGE:
    case COMMAND_GRANT:
    case COMMAND_LOAD:
    case COMMAND_UNLOCK:
        return true;
    case COMMAND_TOUCH: {
        const struct model_version *row = model_find(model, command->key, model->steps_count);
        return row != NULL && row->exists && !expiry_is_set(row->header.expiry);
    }
    case COMMAND_DECIDE: {
        const struct attempt_step step = attempt_step_of(command);
        if (step.verdicts[TXN_THEN].writers != 0 || step.verdicts[TXN_ELSE].writers != 0)
            return true;
        [[fallthrough]];
    }
    case COMMAND_TXN: {
        struct txn *txn = txn_of_command(command);
        bool is_write = has_write(txn);
        txn_destroy(txn);
        return is_write;
    }
    default:
        return false;
    }
}

bool model_is_refused(struct model *model, const struct command *command,
                      struct kv_result *out_result)
{
    if (!model->is_read_only || command->is_tentative || !is_change(model, command)) return false;
    model->lasting.counters.refused_read_only++;
    *out_result = (struct kv_result){.status = KV_READ_ONLY, .results = model->message};
    return true;
}
