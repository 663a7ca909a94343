/* view.c - views, pins, and the order of a read.
 *
 * A view is replaced by one pointer store and freed when no slot refers to it (hazard pointers,
 * Michael 2004). A reader writes the pointer into its slot and then checks that the view is still
 * current. If it is, the pointer was in the slot before the writer replaced the view, and the
 * writer, which reads the slots afterwards, finds it there. Both sides are sequentially consistent,
 * so that no load is reordered before an earlier store.
 *
 * The order of a read. Let the pinned view have base B, let R be the applied index that the reader
 * takes, and F the index of its table transaction.
 *   - The pin comes before R. With R first, entries R+1 ... F may be flushed and their memtable
 *     dropped before the pin; the table then shows them to a reader at R.
 *   - The view is still current after R was taken. A freeze in between starts a memtable that the
 *     pinned view does not contain. If R is in it, all entries above the freeze would be missing.
 *     A freeze publishes its view before any later entry is published, so a reader that took such
 *     an R sees the new view pointer here.
 *   - The transaction begins after the pin. In the other order a flush in between drops a memtable
 *     that the transaction does not see yet: its rows are in neither. In this order F >= B, because
 *     the view was published after the flush up to B had committed.
 *   - F <= R. Otherwise a flush that committed since R was taken shows entries above R, but only
 *     those whose keys have no version in the pinned memtables: parts of transactions.
 * With B <= F <= R every version in (F, R] is in a pinned memtable, and every one up to F is in
 * the table (those above B in both).
 *
 * The retry loop ends because a round is repeated only if the writer froze or flushed a whole
 * memtable between two neighbouring steps of it.
 *
 * An install replaces the table and all memtables: it publishes the view first, then `applied`. A
 * reader between the two sees the new view with an R below its base. It reads at the base then,
 * because that view contains all entries up to there. The other order would show the old table as
 * the state at the new index.
 *
 * Between reads a reader's table transaction is in its slot, where the writer can take it: a thread
 * that does not read any more must not keep a replaced table open for ever. The thread that has
 * exchanged the pointer for NULL owns the transaction.
 *
 * Invariants:
 * (1) base <= final indexes of the frozen memtables, which increase, <= applied
 * (2) the memtables of a view are adjacent: each begins where the next older one ended, the oldest
 *     at base; only the newest is active
 * (3) a table is retired when no view refers to it; from then on no new reader of it is created
 * (4) the current view refers to the table in use
 * (5) each open batch of apply belongs to a kv_table
 * (6) a reader has a view, and a transaction of that view's table, exactly between begin and end
 */

#include "view_internal.h"

#include <stdatomic.h>
#include <stdlib.h>

#include "../memtable/memtable_internal.h"
#include "../table/table_internal.h"
#include "trilith/base/alloc.h"

#define VIEW_BEGIN_TRIES_MAX 1000u

/* The shared state of one reader. Each slot has a cache line of its own, so that readers on
 * different cores do not contend for it. */
struct slot {
    alignas(CACHE_LINE_BYTES) _Atomic(struct view *) pinned;
    /* the idle table reader; NULL while in use or after reclaim_readers() */
    _Atomic(struct table_reader *) idle;
    atomic_bool is_taken;
};

/* A table, and how many views refer to it. */
struct table_use {
    struct table *table; /* borrowed from the caller until views_take_retired() */
    uint32_t views_count;
    struct table_use *next; /* link in views.retired_tables */
};

struct views {
    /* Shared. */
    _Atomic(struct view *) current;
    _Atomic raft_index applied;
    struct slot slots[VIEW_READERS_MAX];

    /* Owned by the loop thread. */
    struct table_use *use;            /* the table of the current view */
    struct view *retired;             /* list of replaced views, which may still be pinned */
    struct table_use *retired_tables; /* list of tables that no view refers to, but readers may */
    uint32_t applies_count;
    uint32_t kv_tables_count;
};

struct view_reader {
    struct views *views;
    struct slot *slot;
    struct table_reader *table; /* owned during a read; otherwise NULL */
    struct view *view;          /* the pinned view during a read; otherwise NULL */
    raft_index applied;
    raft_index table_index; /* the index that the table's transaction sees */
};

void (*view_begin_hook)(int step);

static void at_step(int step)
{
    if (view_begin_hook != NULL) view_begin_hook(step);
}

static void view_check(const struct view *view, raft_index applied)
{
    TL_ASSERT(view->memtables_count >= 1); /* invariant 2 */
    TL_ASSERT(view->memtables_count <= VIEW_MEMTABLES_MAX);
    TL_ASSERT(view->use->views_count > 0);                   /* invariant 3 */
    TL_ASSERT(memtable_last(view->memtables[0]) <= applied); /* invariant 1 */
    raft_index from = view->base;
    for (uint32_t i = view->memtables_count; i-- > 0;) { /* invariant 2 */
        TL_ASSERT(memtable_first(view->memtables[i]) == from);
        TL_ASSERT(memtable_is_frozen(view->memtables[i]) == (i > 0));
        from = memtable_last(view->memtables[i]);
    }
}

static void views_check(const struct views *views)
{
    const struct view *view = views_current(views);
    TL_ASSERT(view->use == views->use);                        /* invariant 4 */
    TL_ASSERT(view->retired_next == NULL);                     /* the current view is not retired */
    TL_ASSERT(view->base <= views_applied(views));             /* invariant 1 */
    TL_ASSERT(views->applies_count <= views->kv_tables_count); /* invariant 5 */
}

/* ---- Views: the loop thread ---------------------------------------------------------------- */

const struct view *views_current(const struct views *views)
{
    return atomic_load_explicit(&views->current, memory_order_relaxed);
}

/* Creates a view of the memtables over the table in use, and acquires a reference to each
 * memtable. */
static struct view *view_create(const struct views *views, raft_index base,
                                struct memtable *const *memtables, uint32_t memtables_count)
{
    TL_ASSERT(memtables_count >= 1);
    TL_ASSERT(memtables_count <= VIEW_MEMTABLES_MAX);
    struct view *view = xcalloc(1, sizeof *view);
    view->use = views->use;
    view->use->views_count++;
    view->base = base;
    view->memtables_count = memtables_count;
    for (uint32_t i = 0; i < memtables_count; i++) {
        memtable_acquire(memtables[i]);
        view->memtables[i] = memtables[i];
    }
    return view;
}

static void view_destroy(struct views *views, struct view *view)
{
    for (uint32_t i = 0; i < view->memtables_count; i++) {
        memtable_release(view->memtables[i]);
    }
    struct table_use *use = view->use;
    TL_ASSERT(use->views_count > 0);
    use->views_count--;
    if (use->views_count == 0 && use != views->use) { /* invariant 3 */
        use->next = views->retired_tables;
        views->retired_tables = use;
    }
    free(view);
}

static struct table_use *table_use_create(struct table *table)
{
    struct table_use *use = xcalloc(1, sizeof *use);
    use->table = table;
    return use;
}

static struct memtable *memtable_over_table(const struct views *views, raft_index first)
{
    struct memtable *memtable = memtable_create(first);
    memtable_set_leaf_pages(memtable, table_leaf_pages(views_table(views)));
    return memtable;
}

struct views *views_create(struct table *table)
{
    struct views *views = aligned_alloc(CACHE_LINE_BYTES, sizeof *views);
    TL_ASSERT(views != NULL);
    memset(views, 0, sizeof *views);
    views->use = table_use_create(table);
    raft_index base = table_state(table)->index;
    for (uint32_t i = 0; i < VIEW_READERS_MAX; i++) {
        atomic_init(&views->slots[i].pinned, NULL);
        atomic_init(&views->slots[i].idle, NULL);
        atomic_init(&views->slots[i].is_taken, false);
    }
    struct memtable *active = memtable_over_table(views, base);
    atomic_init(&views->current, view_create(views, base, &active, 1));
    atomic_init(&views->applied, base);
    view_check(views_current(views), base);
    views_check(views);
    return views;
}

void views_destroy(struct views *views)
{
    if (views == NULL) {
        return;
    }
    TL_ASSERT(views->applies_count == 0);
    TL_ASSERT(views->kv_tables_count == 0);
    for (uint32_t i = 0; i < VIEW_READERS_MAX; i++) {
        TL_ASSERT(!atomic_load(&views->slots[i].is_taken));
        TL_ASSERT(atomic_load(&views->slots[i].pinned) == NULL);
        table_reader_destroy(atomic_exchange(&views->slots[i].idle, NULL));
    }
    views_collect(views);
    TL_ASSERT(views->retired == NULL);
    TL_ASSERT(views->retired_tables == NULL);
    view_destroy(views, atomic_load(&views->current));
    free(views->use);
    free(views);
}

struct table *views_table(const struct views *views)
{
    return views->use->table;
}

struct memtable *views_active(struct views *views)
{
    return views_current(views)->memtables[0];
}

uint32_t views_frozen_count(const struct views *views)
{
    return views_current(views)->memtables_count - 1;
}

uint64_t views_unflushed_bytes(const struct views *views)
{
    const struct view *view = views_current(views);
    uint64_t bytes = 0;
    for (uint32_t i = 0; i < view->memtables_count; i++) {
        bytes += memtable_pages(view->memtables[i]) * MEMTABLE_PAGE_BYTES;
        const struct history_delta *delta = memtable_history(view->memtables[i]);
        for (; delta != NULL; delta = delta->next) bytes += history_delta_bytes(delta);
    }
    return bytes;
}

const struct memtable *views_oldest_frozen(const struct views *views)
{
    const struct view *view = views_current(views);
    if (view->memtables_count == 1) {
        return NULL;
    }
    const struct memtable *oldest = view->memtables[view->memtables_count - 1];
    TL_ASSERT(memtable_is_frozen(oldest)); /* invariant 2 */
    return oldest;
}

static void views_exchange(struct views *views, struct view *view)
{
    struct view *old = atomic_exchange(&views->current, view);
    TL_ASSERT(old != view);
    old->retired_next = views->retired;
    views->retired = old;
}

static void views_replace(struct views *views, struct view *view)
{
    TL_ASSERT(view->base >= views_base(views)); /* the table's index never decreases */
    view_check(view, views_applied(views));
    views_exchange(views, view);
    views_check(views);
}

void views_freeze(struct views *views, const struct group_state *final, struct bytes conf)
{
    const struct view *view = views_current(views);
    struct memtable *active = view->memtables[0];
    TL_ASSERT(views_frozen_count(views) < VIEW_FROZEN_MAX);
    TL_ASSERT(final->index == views_applied(views));
    TL_ASSERT(final->index > memtable_first(active));

    memtable_freeze(active, final, conf);
    struct memtable *next = memtable_create(final->index);
    memtable_set_leaf_pages(next, memtable_leaf_pages(active));
    struct memtable *memtables[VIEW_MEMTABLES_MAX] = {next};
    for (uint32_t i = 0; i < view->memtables_count; i++) {
        memtables[1 + i] = view->memtables[i];
    }
    views_replace(views, view_create(views, view->base, memtables, view->memtables_count + 1));
}

void views_flushed(struct views *views)
{
    const struct view *view = views_current(views);
    TL_ASSERT(view->memtables_count > 1);
    TL_ASSERT(views->applies_count == 0); /* an open batch's transaction may predate the flush */
    uint32_t left_count = view->memtables_count - 1;
    raft_index base = memtable_final(view->memtables[left_count])->index;
    TL_ASSERT(table_state(views_table(views))->index == base);

    memtable_set_leaf_pages(view->memtables[0], table_leaf_pages(views_table(views)));
    views_replace(views, view_create(views, base, view->memtables, left_count));
}

void views_rebuilt(struct views *views, struct table *table)
{
    TL_ASSERT(table != views_table(views));
    TL_ASSERT(views->kv_tables_count == 0);
    views->use = table_use_create(table);
    views_flushed(views);
}

void views_install(struct views *views, struct table *table)
{
    raft_index index = table_state(table)->index;
    TL_ASSERT(table != views_table(views));
    TL_ASSERT(views->applies_count == 0);
    TL_ASSERT(views->kv_tables_count == 0);

    views->use = table_use_create(table);
    struct memtable *active = memtable_over_table(views, index);
    struct view *view = view_create(views, index, &active, 1);
    view_check(view, index);
    views_exchange(views, view);
    at_step(5);
    atomic_store(&views->applied, index); /* must follow the new view; see the top of this file */
    views_check(views);
}

/* Destroys idle readers of retired tables. A reader of the table in use is put back into its slot,
 * unless the owner of the slot has created another one meanwhile. */
static void reclaim_readers(struct views *views)
{
    for (uint32_t i = 0; i < VIEW_READERS_MAX; i++) {
        struct table_reader *reader = atomic_exchange(&views->slots[i].idle, NULL);
        if (reader == NULL) {
            continue;
        }
        struct table_reader *none = NULL;
        if (table_reader_table(reader) != views_table(views) ||
            !atomic_compare_exchange_strong(&views->slots[i].idle, &none, reader)) {
            table_reader_destroy(reader);
        }
    }
}

struct table *views_take_retired(struct views *views)
{
    if (views->retired_tables == NULL) {
        return NULL;
    }
    reclaim_readers(views);
    for (struct table_use **link = &views->retired_tables; *link != NULL; link = &(*link)->next) {
        struct table_use *use = *link;
        TL_ASSERT(use->views_count == 0); /* invariant 3 */
        if (table_readers_count(use->table) == 0) {
            struct table *table = use->table;
            *link = use->next;
            free(use);
            return table;
        }
    }
    return NULL;
}

void views_publish(struct views *views, raft_index index)
{
    TL_ASSERT(index > views_applied(views));
    TL_ASSERT(index == memtable_last(views_active(views)));
    atomic_store_explicit(&views->applied, index, memory_order_release);
}

raft_index views_applied(const struct views *views)
{
    return atomic_load_explicit(&views->applied, memory_order_acquire);
}

raft_index views_base(const struct views *views)
{
    return views_current(views)->base;
}

void views_apply_begin(struct views *views)
{
    views->applies_count++;
    views_check(views);
}

void views_apply_end(struct views *views)
{
    TL_ASSERT(views->applies_count > 0);
    views->applies_count--;
}

void views_kv_table_opened(struct views *views)
{
    views->kv_tables_count++;
    /* invariant 5; the new kv_table has no batch yet */
    TL_ASSERT(views->applies_count < views->kv_tables_count);
}

void views_kv_table_closed(struct views *views)
{
    TL_ASSERT(views->kv_tables_count > 0);
    views->kv_tables_count--;
    TL_ASSERT(views->applies_count <= views->kv_tables_count); /* invariant 5 */
}

static bool is_pinned(const struct views *views, const struct view *view)
{
    for (uint32_t i = 0; i < VIEW_READERS_MAX; i++) {
        if (atomic_load(&views->slots[i].pinned) == view) {
            return true;
        }
    }
    return false;
}

void views_collect(struct views *views)
{
    struct view **link = &views->retired;
    while (*link != NULL) {
        struct view *view = *link;
        TL_ASSERT(view != views_current(views)); /* a reader could still pin the current view */
        if (is_pinned(views, view)) {
            link = &view->retired_next;
        } else {
            *link = view->retired_next;
            view_destroy(views, view);
        }
    }
}

/* ---- Readers: any thread ------------------------------------------------------------------- */

static struct slot *slot_acquire(struct views *views)
{
    for (uint32_t i = 0; i < VIEW_READERS_MAX; i++) {
        bool expected = false;
        if (atomic_compare_exchange_strong(&views->slots[i].is_taken, &expected, true)) {
            return &views->slots[i];
        }
    }
    return NULL;
}

/* Pins and returns the current view. Retries until the slot was set before the view was
 * replaced. */
static struct view *pin_current(struct views *views, struct slot *slot)
{
    struct view *view;
    do {
        view = atomic_load(&views->current);
        atomic_store(&slot->pinned, view);
    } while (atomic_load(&views->current) != view);
    return view;
}

enum tl_err view_table_reader_create(struct table *table, struct table_reader **out_reader)
{
    enum tl_err err = table_reader_create(table, out_reader);
    if (err == TL_OK) table_reader_set_read_ahead(*out_reader, false, 0);
    return err;
}

enum tl_err view_reader_create(struct views *views, struct view_reader **out_reader)
{
    struct slot *slot = slot_acquire(views);
    if (slot == NULL) {
        return TL_ERR_FULL;
    }
    TL_ASSERT(atomic_load(&slot->pinned) == NULL);
    struct table_reader *table = NULL;
    enum tl_err err = view_table_reader_create(pin_current(views, slot)->use->table, &table);
    atomic_store(&slot->pinned, NULL);
    if (err != TL_OK) {
        atomic_store(&slot->is_taken, false);
        return err;
    }
    struct view_reader *reader = xcalloc(1, sizeof *reader);
    *reader = (struct view_reader){.views = views, .slot = slot};
    /* reclaim_readers() may have put a reader back after the last owner had freed the slot. */
    table_reader_destroy(atomic_exchange(&slot->idle, table));
    *out_reader = reader;
    return TL_OK;
}

bool views_has_readers(const struct views *views)
{
    for (uint32_t i = 0; i < VIEW_READERS_MAX; i++) {
        if (atomic_load(&views->slots[i].is_taken)) return true;
    }
    return false;
}

void view_reader_destroy(struct view_reader *reader)
{
    if (reader == NULL) {
        return;
    }
    TL_ASSERT(atomic_load(&reader->slot->is_taken));
    view_end(reader);
    table_reader_destroy(atomic_exchange(&reader->slot->idle, NULL));
    atomic_store(&reader->slot->is_taken, false);
    free(reader);
}

/* Takes the table reader out of the slot, or creates a new one if the slot has no reader of the
 * pinned view's table. */
static enum tl_err acquire_table_reader(struct view_reader *reader, struct tl_fault *out_fault)
{
    TL_ASSERT(reader->view != NULL); /* the pin keeps the table from being retired */
    struct table *table = reader->view->use->table;
    if (reader->table == NULL) reader->table = atomic_exchange(&reader->slot->idle, NULL);
    if (reader->table != NULL && table_reader_table(reader->table) != table) {
        table_reader_destroy(TL_TAKE(&reader->table));
    }
    if (reader->table != NULL) {
        return TL_OK;
    }
    enum tl_err err = view_table_reader_create(table, &reader->table);
    if (err != TL_OK) {
        tl_fault_set(out_fault, table_dir(table), UINT32_MAX, 0, "no reader: %s", tl_err_text(err));
    }
    return err;
}

/* Makes one attempt of view_begin(). Returns false if the attempt must be repeated. */
static bool try_begin(struct view_reader *reader, enum tl_err *out_err, raft_index *out_index,
                      struct tl_fault *out_fault)
{
    struct views *views = reader->views;
    *out_err = TL_OK;
    at_step(0);
    reader->view = atomic_load(&views->current);
    atomic_store(&reader->slot->pinned, reader->view);
    at_step(1);
    reader->applied = views_applied(views);
    at_step(2);
    if (atomic_load(&views->current) != reader->view) {
        return false; /* the view may be freed already, and was not dereferenced */
    }
    /* lower only during views_install() */
    reader->applied = TL_MAX(reader->applied, reader->view->base);
    at_step(3);
    *out_err = acquire_table_reader(reader, out_fault);
    if (*out_err == TL_OK) *out_err = table_reader_begin(reader->table, out_index, out_fault);
    at_step(4);
    return *out_err != TL_OK || *out_index <= reader->applied;
}

enum tl_err view_begin(struct view_reader *reader, raft_index *out_applied,
                       struct tl_fault *out_fault)
{
    TL_ASSERT(reader->view == NULL); /* invariant 6 */
    enum tl_err err = TL_OK;
    raft_index index = 0;
    bool is_done = false;
    for (uint32_t i = 0; i < VIEW_BEGIN_TRIES_MAX && !is_done; i++) {
        is_done = try_begin(reader, &err, &index, out_fault);
    }

    /* Both conditions arise only if another process writes to the table. */
    const char *reason = NULL;
    if (!is_done) {
        reason = "the table is ahead of the applied index";
    } else if (err == TL_OK && index < reader->view->base) {
        reason = "the table's index has decreased";
    }
    if (reason != NULL) {
        const char *dir = reader->table == NULL ? "" : table_dir(table_reader_table(reader->table));
        tl_fault_set(out_fault, dir, UINT32_MAX, index, "%s", reason);
        err = TL_ERR_CORRUPT;
    }
    if (err != TL_OK) {
        view_end(reader);
        return err;
    }

    TL_ASSERT(reader->table != NULL); /* invariant 6 */
    TL_ASSERT(reader->applied >= reader->view->base);
    reader->table_index = index;
    *out_applied = reader->applied;
    return TL_OK;
}

void view_end(struct view_reader *reader)
{
    TL_ASSERT(atomic_load(&reader->slot->is_taken)); /* the slot is this reader's alone */
    if (reader->table != NULL) {
        table_reader_end(reader->table);
        /* The slot may hold another table reader, which reclaim_readers() put back after
         * view_begin() had found the slot empty. */
        table_reader_destroy(atomic_exchange(&reader->slot->idle, TL_TAKE(&reader->table)));
    }
    reader->view = NULL;
    atomic_store_explicit(&reader->slot->pinned, NULL, memory_order_release);
}

bool view_find(const struct view *view, uint32_t first, struct bytes env_key, raft_index at,
               struct memtable_version *out_version)
{
    TL_ASSERT(first <= view->memtables_count);
    for (uint32_t i = first; i < view->memtables_count; i++) {
        if (memtable_find(view->memtables[i], env_key, at, out_version)) {
            return true;
        }
    }
    return false;
}

enum tl_err view_get(struct view_reader *reader, struct bytes env_key, struct bytes *out_value,
                     struct tl_fault *out_fault)
{
    TL_ASSERT(reader->view != NULL); /* invariant 6 */
    struct memtable_version version;
    if (view_find(reader->view, 0, env_key, reader->applied, &version)) {
        if (version.value.data == NULL) {
            return TL_ERR_NOT_FOUND;
        }
        *out_value = version.value;
        return TL_OK;
    }
    return table_get_whole(reader->table, env_key, out_value, out_fault);
}

enum tl_err view_get_header(struct view_reader *reader, struct bytes env_key,
                            struct row_header *out_header, struct tl_fault *out_fault)
{
    TL_ASSERT(reader->view != NULL); /* invariant 6 */
    TL_ASSERT(env_key_has_row(env_key));
    struct memtable_version version;
    struct bytes row;
    if (view_find(reader->view, 0, env_key, reader->applied, &version)) {
        if (version.value.data == NULL) return TL_ERR_NOT_FOUND;
        row = version.value;
    } else {
        enum tl_err err = table_get(reader->table, env_key, &row, out_fault);
        if (err != TL_OK) return err;
    }
    return row_decode(row, true, out_header);
}

void view_request_value(struct bytes value)
{
    lmdb_request_value(value);
}

const struct view *view_reader_view(const struct view_reader *reader)
{
    TL_ASSERT(reader->view != NULL); /* invariant 6 */
    return reader->view;
}

raft_index view_reader_applied(const struct view_reader *reader)
{
    TL_ASSERT(reader->view != NULL); /* invariant 6 */
    return reader->applied;
}

struct table_reader *view_reader_table(const struct view_reader *reader)
{
    TL_ASSERT(reader->table != NULL); /* invariant 6 */
    return reader->table;
}

raft_index view_reader_table_index(const struct view_reader *reader)
{
    TL_ASSERT(reader->table != NULL); /* invariant 6 */
    return reader->table_index;
}

uint64_t view_reader_table_revision(const struct view_reader *reader)
{
    return table_reader_revision(view_reader_table(reader));
}
