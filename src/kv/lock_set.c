/* lock_set.c - locks on keys, and the keys that each command needs. */

#include "trilith/kv/lock_set.h"

#include <search.h>
#include <stdlib.h>

#include "trilith/wire/attempt.h"

struct lock {
    struct bytes key; /* points to `data`; the first field, so that a key can stand for a lock */
    uint32_t uses_count;
    uint32_t exclusive_count; /* the uses that are exclusive */
    raft_index index;         /* the holder of the last exclusive use */
    uint8_t data[];
};

static int compare_keys(const void *a, const void *b)
{
    return bytes_compare(*(const struct bytes *)a, *(const struct bytes *)b);
}

static struct lock *find_lock(const struct lock_set *set, struct bytes key)
{
    struct lock **found = tfind(&key, &set->tree, compare_keys);
    return found != NULL ? *found : NULL;
}

void lock_set_clear(struct lock_set *set)
{
    tdestroy(set->tree, free);
    set->tree = NULL;
}

bool lock_set_has(const struct lock_set *set, struct bytes key)
{
    return find_lock(set, key) != NULL;
}

raft_index lock_set_writer(const struct lock_set *set, struct bytes key)
{
    const struct lock *lock = find_lock(set, key);
    return lock != NULL && lock->exclusive_count > 0 ? lock->index : 0;
}

/* ---- the keys of a command ---- */

/* A command's use of one key, or of the keys in [key, end). An empty end is no bound. */
struct use {
    struct bytes key;
    bool is_exclusive;
    bool is_range;
    struct bytes end;
};

typedef void (*on_use)(void *context, const struct use *use);

static void visit_txn(const struct txn *txn, on_use visit, void *context);

static void visit_op(const struct txn_op *op, on_use visit, void *context)
{
    bool is_range = op->type == COMMAND_DELETE_RANGE;
    if (op->type == COMMAND_TXN) {
        visit_txn(op->nested, visit, context);
    } else if (is_range || op->key.count > 0) {
        bool is_read = op->type == COMMAND_GET || op->type == COMMAND_TOUCH;
        visit(context, &(struct use){op->key, !is_read, is_range, op->value});
    }
}

static void visit_txn(const struct txn *txn, on_use visit, void *context)
{
    for (uint32_t i = 0; i < txn->conditions_count; i++) {
        const struct txn_condition *condition = &txn->conditions[i];
        visit(context, &(struct use){condition->key, false, condition->is_range, condition->end});
    }
    for (uint32_t branch = 0; branch < TXN_BRANCHES_COUNT; branch++) {
        for (uint32_t i = 0; i < txn->ops_count[branch]; i++)
            visit_op(&txn->ops[branch][i], visit, context);
    }
}

static void visit_command(const struct command *command, on_use visit, void *context)
{
    struct txn *txn = txn_of_command(command);
    TL_ASSERT(txn != NULL || command->type != COMMAND_TXN);
    const struct txn_op op = {.type = txn != NULL ? COMMAND_TXN : command->type,
                              .key = command->key,
                              .value = command->value,
                              .nested = txn};
    visit_op(&op, visit, context);
    txn_destroy(txn);
}

/* ---- changes ---- */

struct change {
    struct lock_set *set;
    raft_index index;
};

static void add_use(void *context, const struct use *use)
{
    const struct change *change = context;
    if (use->is_range) return;
    struct lock *lock = find_lock(change->set, use->key);
    if (lock == NULL) {
        lock = calloc(1, sizeof *lock + use->key.count);
        TL_ASSERT(lock != NULL);
        lock->key = bytes_make(memcpy(lock->data, use->key.data, use->key.count), use->key.count);
        void *inserted = tsearch(lock, &change->set->tree, compare_keys);
        TL_ASSERT(inserted != NULL);
    }
    lock->uses_count++;
    lock->exclusive_count += use->is_exclusive;
    if (use->is_exclusive) lock->index = change->index;
}

void lock_set_add(struct lock_set *set, const struct command *command, raft_index index)
{
    visit_command(command, add_use, &(struct change){set, index});
}

static void remove_use(void *context, const struct use *use)
{
    struct lock_set *set = context;
    if (use->is_range) return;
    struct lock *lock = find_lock(set, use->key);
    TL_ASSERT(lock != NULL && lock->exclusive_count >= use->is_exclusive);
    lock->exclusive_count -= use->is_exclusive;
    if (--lock->uses_count > 0) return;
    (void)tdelete(lock, &set->tree, compare_keys);
    free(lock);
}

void lock_set_remove(struct lock_set *set, const struct command *command)
{
    visit_command(command, remove_use, set);
}

/* ---- conflicts ---- */

struct search {
    const struct lock_set *set;
    const struct use *use;
    bool has_conflict;
};

static bool conflicts(const struct lock *lock, const struct use *use)
{
    return lock != NULL && (use->is_exclusive || lock->exclusive_count > 0);
}

static void check_lock(const void *node, VISIT order, void *context)
{
    struct search *search = context;
    const struct lock *lock = *(const struct lock *const *)node;
    if (search->has_conflict || (order != postorder && order != leaf)) return;
    search->has_conflict = bytes_are_within(lock->key, search->use->key, search->use->end) &&
                           conflicts(lock, search->use);
}

static void check_use(void *context, const struct use *use)
{
    struct search *search = context;
    if (search->has_conflict) return;
    if (use->is_range) {
        search->use = use;
        twalk_r(search->set->tree, check_lock, search);
    } else {
        search->has_conflict = conflicts(find_lock(search->set, use->key), use);
    }
}

bool lock_set_conflicts(const struct lock_set *set, const struct command *command)
{
    struct search search = {.set = set};
    if (set->tree != NULL) visit_command(command, check_use, &search);
    return search.has_conflict;
}
