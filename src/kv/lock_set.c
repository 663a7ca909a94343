/* lock_set.c - locks on keys, and the keys that each command needs. */

#include "trilith/kv/lock_set.h"

#include <search.h>
#include <stdlib.h>

#include "trilith/base/alloc.h"
#include "trilith/wire/attempt.h"

struct lock {
    struct bytes key; /* points to `data`; the first field, so that a key can stand for a lock */
    uint32_t uses_count;
    raft_index index; /* the holder of the last use */
    uint8_t data[];
};

struct range_lock {
    struct buf *start;
    struct buf *end;
    struct range_lock *next;
};

enum { SHARED = false, EXCLUSIVE = true }; /* the indexes of lock_set.trees */

static int compare_keys(const void *a, const void *b)
{
    return bytes_compare(*(const struct bytes *)a, *(const struct bytes *)b);
}

static struct lock *find_lock(const struct lock_set *set, bool is_exclusive, struct bytes key)
{
    struct lock **found = tfind(&key, &set->trees[is_exclusive], compare_keys);
    return found != NULL ? *found : NULL;
}

struct lower_bound {
    struct bytes start;
    struct bytes after;
    const struct lock **found;
};

/* Leads tfind() to the first lock that satisfies the bound, and records that lock. */
static int compare_bound(const void *a, const void *b)
{
    const struct lower_bound *bound = a;
    const struct lock *lock = b;
    if (bytes_compare(lock->key, bound->start) < 0 || bytes_compare(lock->key, bound->after) <= 0)
        return 1;
    *bound->found = lock;
    return -1;
}

/* Returns the first lock in [start, end) whose key is greater than `after`, or NULL. */
static const struct lock *find_first(const struct lock_set *set, bool is_exclusive,
                                     struct bytes start, struct bytes end, struct bytes after)
{
    const struct lock *lock = NULL;
    (void)tfind(&(struct lower_bound){start, after, &lock}, &set->trees[is_exclusive],
                compare_bound);
    return lock != NULL && bytes_are_within(lock->key, start, end) ? lock : NULL;
}

void lock_set_clear(struct lock_set *set)
{
    tdestroy(set->trees[SHARED], free);
    tdestroy(set->trees[EXCLUSIVE], free);
    for (struct range_lock *range = set->ranges, *next; range != NULL; range = next) {
        next = range->next;
        buf_release(range->start);
        buf_release(range->end);
        free(range);
    }
    *set = (struct lock_set){};
}

bool lock_set_has(const struct lock_set *set, struct bytes key)
{
    return find_lock(set, EXCLUSIVE, key) != NULL || find_lock(set, SHARED, key) != NULL;
}

raft_index lock_set_writer(const struct lock_set *set, struct bytes key)
{
    const struct lock *lock = find_lock(set, EXCLUSIVE, key);
    return lock != NULL ? lock->index : 0;
}

struct bytes lock_set_find_written(const struct lock_set *set, struct bytes start, struct bytes end,
                                   struct bytes after, raft_index index_max)
{
    const struct lock *lock = find_first(set, EXCLUSIVE, start, end, after);
    while (lock != NULL && lock->index > index_max)
        lock = find_first(set, EXCLUSIVE, start, end, lock->key);
    return lock != NULL ? lock->key : bytes_make(NULL, 0);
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
    enum command_class class = command_row(op->type)->class;
    bool is_range = class == CMD_CLASS_RANGE;
    if (op->type == COMMAND_TXN) {
        visit_txn(op->nested, visit, context);
    } else if (is_range || (op->key.count > 0 && class != CMD_CLASS_VERSIONS)) {
        bool is_read = command_has_flag(op->type, CMD_SHARES_LOCK);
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
    struct lock *lock = find_lock(change->set, use->is_exclusive, use->key);
    if (lock == NULL) {
        lock = xcalloc(1, sizeof *lock + use->key.count);
        lock->key = bytes_make(memcpy(lock->data, use->key.data, use->key.count), use->key.count);
        void *inserted = tsearch(lock, &change->set->trees[use->is_exclusive], compare_keys);
        TL_ASSERT(inserted != NULL);
    }
    lock->uses_count++;
    lock->index = change->index;
}

void lock_set_add(struct lock_set *set, const struct command *command, raft_index index)
{
    visit_command(command, add_use, &(struct change){set, index});
}

void lock_set_add_range(struct lock_set *set, struct bytes start, struct bytes end)
{
    struct range_lock *range = xmalloc(sizeof *range);
    *range = (struct range_lock){buf_copy(start), buf_copy(end), set->ranges};
    set->ranges = range;
}

static void remove_use(void *context, const struct use *use)
{
    struct lock_set *set = context;
    if (use->is_range) return;
    struct lock *lock = find_lock(set, use->is_exclusive, use->key);
    TL_ASSERT(lock != NULL);
    if (--lock->uses_count > 0) return;
    (void)tdelete(lock, &set->trees[use->is_exclusive], compare_keys);
    free(lock);
}

void lock_set_remove(struct lock_set *set, const struct command *command)
{
    visit_command(command, remove_use, set);
}

/* ---- conflicts ---- */

struct search {
    const struct lock_set *set;
    bool has_conflict;
};

static bool has_lock(const struct lock_set *set, bool is_exclusive, const struct use *use)
{
    if (!use->is_range) return find_lock(set, is_exclusive, use->key) != NULL;
    return find_first(set, is_exclusive, use->key, use->end, bytes_make(NULL, 0)) != NULL;
}

static bool conflicts(const struct lock_set *set, const struct use *use)
{
    for (const struct range_lock *range = set->ranges; range != NULL && !use->is_range;
         range = range->next) {
        if (bytes_are_within(use->key, buf_bytes(range->start), buf_bytes(range->end))) return true;
    }
    return has_lock(set, EXCLUSIVE, use) || (use->is_exclusive && has_lock(set, SHARED, use));
}

static void check_use(void *context, const struct use *use)
{
    struct search *search = context;
    search->has_conflict = search->has_conflict || conflicts(search->set, use);
}

bool lock_set_conflicts(const struct lock_set *set, const struct command *command)
{
    struct search search = {.set = set};
    if (set->trees[SHARED] != NULL || set->trees[EXCLUSIVE] != NULL || set->ranges != NULL)
        visit_command(command, check_use, &search);
    return search.has_conflict;
}
