/* restore_intents.c - see restore_intents.h. */

#include "trilith/backup/restore_intents.h"

#include <stdlib.h>

#include "trilith/base/alloc.h"
#include "trilith/kv/kv_state.h"

struct commit {
    struct attempt_id id;
    enum txn_branch branch;
};

/* A row that an intent may write. */
struct locked_row {
    struct buf *env_key;
    struct buf *row; /* NULL if the key does not exist */
    struct locked_row *next;
};

struct open_intent {
    struct attempt_item item; /* its part borrows from `part` */
    struct buf *part;
    struct group_state state;
    struct locked_row *rows;
};

void restore_intents_add(struct restore_intents *intents, struct bytes env_key, struct bytes value,
                         const struct group_state *state, bool is_older)
{
    struct attempt_item item;
    enum tl_err err = attempt_item_decode(env_key, value, &item);
    TL_ASSERT(err == TL_OK);
    if (item.kind == ENV_KEY_COMMIT) {
        const struct commit commit = {.id = item.id, .branch = item.branch};
        strbuf_add(&intents->commits, bytes_make((const uint8_t *)&commit, sizeof commit));
        return;
    }
    /* The locks of intents can conflict only after a salvage. */
    const struct command part = {.type = COMMAND_TXN, .value = item.part};
    if (is_older || lock_set_conflicts(&intents->locks, &part)) {
        intents->dropped_count++;
        return;
    }

    intents->all = xreallocarray(intents->all, intents->count + 1, sizeof intents->all[0]);
    struct open_intent *intent = &intents->all[intents->count++];
    *intent = (struct open_intent){.item = item, .part = buf_copy(item.part), .state = *state};
    intent->item.part = buf_bytes(intent->part);
    lock_set_add(&intents->locks, &part, intents->count);
}

/* Returns the intent's row with this key, which is added as an absent row if necessary. */
static struct locked_row *find_row(struct open_intent *intent, struct bytes env_key)
{
    struct locked_row **at = &intent->rows;
    while (*at != NULL && !bytes_equal(buf_bytes((*at)->env_key), env_key)) at = &(*at)->next;
    if (*at == NULL) {
        *at = xcalloc(1, sizeof **at);
        (*at)->env_key = buf_copy(env_key);
    }
    return *at;
}

bool restore_intents_keep_row(struct restore_intents *intents, struct bytes env_key,
                              struct bytes row)
{
    raft_index writer = lock_set_writer(&intents->locks, bytes_skip(env_key, 1));
    if (writer == 0) return false;
    struct locked_row *locked = find_row(&intents->all[writer - 1], env_key);
    buf_release(locked->row);
    locked->row = buf_copy(row);
    return true;
}

static void execute(struct open_intent *intent, enum txn_branch branch)
{
    struct txn *part =
        txn_of_command(&(struct command){.type = COMMAND_TXN, .value = intent->item.part});
    for (uint32_t i = 0; i < part->ops_count[branch]; i++) {
        const struct txn_op *op = &part->ops[branch][i];
        if (op->type == COMMAND_GET) continue;
        uint8_t space[ENV_KEY_BYTES_MAX];
        struct locked_row *locked = find_row(intent, env_key_make(ENV_KEY_ROW, op->key, space));
        kv_restore_execute(&intent->state, &intent->item, op, &locked->row);
    }
    txn_destroy(part);
}

static int compare_commits(const void *one, const void *other)
{
    return attempt_id_compare(((const struct commit *)one)->id, ((const struct commit *)other)->id);
}

void restore_intents_end(struct restore_intents *intents,
                         void (*on_row)(void *context, struct bytes env_key, struct bytes row,
                                        uint64_t lease_time_us),
                         void *context)
{
    const size_t size = sizeof(struct commit), count = intents->commits.count / size;
    if (count > 0) qsort(intents->commits.data, count, size, compare_commits);

    for (size_t i = 0; i < intents->count; i++) {
        struct open_intent *intent = &intents->all[i];
        const struct commit wanted = {.id = intent->item.id};
        const struct commit *commit =
            count > 0 ? bsearch(&wanted, intents->commits.data, count, size, compare_commits)
                      : NULL;
        if (commit != NULL) execute(intent, commit->branch);
        intents->completed_count += commit != NULL;
        intents->dropped_count += commit == NULL;

        /* The rows were withheld from the caller, so they are passed on for a dropped intent
         * too. */
        for (const struct locked_row *at = intent->rows; at != NULL; at = at->next) {
            if (at->row == NULL) continue;
            on_row(context, buf_bytes(at->env_key), buf_bytes(at->row),
                   intent->state.lease_time_us);
        }
    }
}

void restore_intents_clear(struct restore_intents *intents)
{
    for (size_t i = 0; i < intents->count; i++) {
        struct open_intent *intent = &intents->all[i];
        buf_release(intent->part);
        while (intent->rows != NULL) {
            struct locked_row *row = intent->rows;
            intent->rows = row->next;
            buf_release(row->env_key);
            buf_release(row->row);
            free(row);
        }
    }
    free(intents->all);
    lock_set_clear(&intents->locks);
    strbuf_clear(&intents->commits);
    *intents = (struct restore_intents){};
}
