/* prefetch.c - reads keys and ranges in rounds.
 *
 * A round first requests the pages of all its tasks in parallel (lmdb_tree.h), and then executes
 * each task as an ordinary read of the view. That maps the pages, and finds the items that the
 * task's items refer to, which are the tasks of the next round. The longest chain of references is
 * deadline -> keys of a lease -> row -> index of versions -> value.
 */

#include "trilith/store/prefetch.h"

#include "../table/table_internal.h"
#include "trilith/base/alloc.h"
#include "trilith/wire/lease.h"
#include "trilith/wire/versions.h"
#include "view_internal.h"

#define READERS_MAX 32u /* more than the number of groups */
/* The limits of a unit, which are larger than what one step of a deletion reads. */
#define UNIT_ITEMS_MAX 8192u
#define UNIT_BYTES_MAX (5u * 1024u * 1024u)
#define DEFER_AFTER_BYTES (8u * 1024u * 1024u)
/* The limits of the deleted items in a walk: within its range, and directly after it. A tick skips
 * the latter to find the next deadline. */
#define DELETED_MAX (4u * MEMTABLE_SCALE_MAX * MEMTABLE_ROWS_MAX)
#define DELETED_AFTER_MAX 1024u

struct unit {
    uint32_t items_count;       /* the items that have been read so far */
    size_t bytes;               /* the size of these items */
    uint32_t range_items_count; /* the result of prefetch_items_count() */
    bool is_deferred;
    bool is_large;
    enum prefetch_versions versions;
};

/* A key or a range. A key is a range with an empty end. */
struct task {
    struct view_reader *reader;
    uint32_t unit;
    struct prefetch_range range;
    bool is_unlimited;    /* true for a key whose value is read even if the unit is full */
    uint8_t *keys;        /* owned; the bytes of range.start and range.end */
    struct buf *leaf_key; /* owned; the stored key of a segmented key, or NULL */
};

struct prefetch {
    struct views *views[READERS_MAX];
    struct view_reader *readers[READERS_MAX];
    uint32_t readers_count;
    struct unit *units;
    uint32_t units_count;
    struct task *tasks;
    uint32_t tasks_count;
    /* The reader and the unit of the tasks that are added next. */
    struct view_reader *reader;
    uint32_t unit;
    size_t bytes;        /* the size of the items that have been read so far */
    uint64_t last_lease; /* the lease that was last added for a row; 0 if none */
};

struct prefetch *prefetch_create(void)
{
    return xcalloc(1, sizeof(struct prefetch));
}

void prefetch_destroy(struct prefetch *prefetch)
{
    if (prefetch == NULL) return;
    for (uint32_t i = 0; i < prefetch->readers_count; i++)
        view_reader_destroy(prefetch->readers[i]);
    for (uint32_t i = 0; i < prefetch->tasks_count; i++) {
        free(prefetch->tasks[i].keys);
        buf_release(prefetch->tasks[i].leaf_key);
    }
    free(prefetch->tasks);
    free(prefetch->units);
    free(prefetch);
}

bool prefetch_select(struct prefetch *prefetch, struct views *views)
{
    for (uint32_t i = 0; i < prefetch->readers_count; i++) {
        prefetch->reader = prefetch->readers[i];
        if (prefetch->views[i] == views) return true;
    }
    prefetch->reader = NULL;
    struct view_reader *reader = NULL;
    raft_index applied;
    if (prefetch->readers_count == READERS_MAX || view_reader_create(views, &reader) != TL_OK)
        return false;
    if (view_begin(reader, &applied, NULL) != TL_OK) {
        view_reader_destroy(reader);
        return false;
    }
    prefetch->views[prefetch->readers_count] = views;
    prefetch->readers[prefetch->readers_count++] = prefetch->reader = reader;
    return true;
}

/* ---- adding tasks ---- */

uint32_t prefetch_begin_unit(struct prefetch *prefetch)
{
    prefetch->units = array_grow(prefetch->units, prefetch->units_count, sizeof(struct unit));
    prefetch->unit = prefetch->units_count++;
    prefetch->units[prefetch->unit] = (struct unit){.range_items_count = PREFETCH_UNLIMITED};
    return prefetch->unit;
}

uint32_t prefetch_units_count(const struct prefetch *prefetch)
{
    return prefetch->units_count;
}

void prefetch_enlarge_unit(struct prefetch *prefetch)
{
    TL_ASSERT(prefetch->units_count > 0);
    prefetch->units[prefetch->unit].is_large = true;
}

void prefetch_set_versions(struct prefetch *prefetch, enum prefetch_versions versions)
{
    TL_ASSERT(prefetch->units_count > 0);
    prefetch->units[prefetch->unit].versions = versions;
}

void prefetch_add_range(struct prefetch *prefetch, const struct prefetch_range *range)
{
    TL_ASSERT(prefetch->reader != NULL && prefetch->units_count > 0);
    TL_ASSERT(range->start.count > 0 && range->start.count <= ENV_KEY_BYTES_MAX);
    prefetch->tasks = array_grow(prefetch->tasks, prefetch->tasks_count, sizeof(struct task));
    uint8_t *keys = xmalloc(range->start.count + range->end.count);
    memcpy(keys, range->start.data, range->start.count);
    if (range->end.count > 0) memcpy(keys + range->start.count, range->end.data, range->end.count);
    struct task *task = &prefetch->tasks[prefetch->tasks_count++];
    *task = (struct task){
        .reader = prefetch->reader, .unit = prefetch->unit, .range = *range, .keys = keys};
    task->range.start.data = keys;
    task->range.end.data = keys + range->start.count;
}

void prefetch_add_rows(struct prefetch *prefetch, struct prefetch_range range)
{
    static const uint8_t next_kind = ENV_KEY_ROW + 1;
    uint8_t start[ENV_KEY_BYTES_MAX];
    uint8_t end[ENV_KEY_BYTES_MAX];
    range.start = env_key_make(ENV_KEY_ROW, range.start, start);
    range.end =
        range.end.count > 0 ? env_key_make(ENV_KEY_ROW, range.end, end) : bytes_make(&next_kind, 1);
    prefetch_add_range(prefetch, &range);
}

void prefetch_add_key(struct prefetch *prefetch, struct bytes env_key)
{
    prefetch_add_range(prefetch, &(struct prefetch_range){.start = env_key});
}

void prefetch_add_row(struct prefetch *prefetch, struct bytes key)
{
    uint8_t buffer[ENV_KEY_BYTES_MAX];
    prefetch_add_key(prefetch, env_key_make(ENV_KEY_ROW, key, buffer));
}

void prefetch_add_condition(struct prefetch *prefetch, struct bytes key, bool compares_value)
{
    prefetch_add_row(prefetch, key);
    struct task *task = &prefetch->tasks[prefetch->tasks_count - 1];
    task->range.has_no_values = !compares_value;
    task->is_unlimited = compares_value;
}

void prefetch_add_lease(struct prefetch *prefetch, uint64_t id, struct bytes after,
                        uint32_t items_max, bool follows_references)
{
    static const uint8_t next_kind = ENV_KEY_LEASE + 1;
    uint8_t start[ENV_KEY_BYTES_MAX];
    uint8_t end[ENV_KEY_BYTES_MAX];
    const struct bytes none = bytes_make(NULL, 0);
    if (after.count > 0) prefetch_add_key(prefetch, lease_key_make(id, none, start));
    const struct prefetch_range range = {
        .start = lease_key_make(id, after, start),
        .end = id < UINT64_MAX ? lease_key_make(id + 1, none, end) : bytes_make(&next_kind, 1),
        .items_max = items_max,
        .bytes_max = SIZE_MAX,
        .follows_references = follows_references,
    };
    prefetch_add_range(prefetch, &range);
}

uint32_t prefetch_count(const struct prefetch *prefetch)
{
    return prefetch->tasks_count;
}

bool prefetch_is_deferred(const struct prefetch *prefetch, uint32_t unit)
{
    TL_ASSERT(unit < prefetch->units_count);
    return prefetch->units[unit].is_deferred;
}

uint32_t prefetch_items_count(const struct prefetch *prefetch, uint32_t unit)
{
    TL_ASSERT(unit < prefetch->units_count);
    return prefetch->units[unit].range_items_count;
}

/* ---- executing tasks ---- */

struct walk {
    struct prefetch *prefetch;
    struct prefetch_range range; /* a copy, because adding a task may move the array */
    uint32_t items_count;
    uint32_t deleted_count;
    uint32_t deleted_after_count;
    size_t bytes; /* the amount that counts against range.bytes_max */
    bool is_cut;
};

static bool is_unit_full(const struct unit *unit)
{
    if (unit->is_large) return false;
    return unit->items_count >= UNIT_ITEMS_MAX || unit->bytes >= UNIT_BYTES_MAX;
}

/* Returns the size above which a task reads only the first page of a value. */
static size_t value_bytes_max_of(const struct prefetch_range *range)
{
    if (range->has_no_values) return 0;
    return range->value_bytes_max > 0 ? range->value_bytes_max + SMALLEST_PAGE_BYTES : SIZE_MAX;
}

static void touch(struct bytes value)
{
    const volatile uint8_t *data = value.data;
    for (size_t at = 0; at < value.count; at += SMALLEST_PAGE_BYTES) (void)data[at];
    if (value.count > 0) (void)data[value.count - 1];
}

/* Adds a task for the item that a deadline, a key of a lease or a queue item refers to. */
static void add_referenced(struct prefetch *prefetch, struct bytes env_key, struct bytes value)
{
    struct deadline deadline;
    struct queue_item item;
    uint64_t id;
    struct bytes key;
    if (deadline_key_parse(env_key, &deadline) && deadline.lease != 0) {
        prefetch_add_lease(prefetch, deadline.lease, bytes_make(NULL, 0), UNIT_ITEMS_MAX, true);
    } else if (deadline_key_parse(env_key, &deadline)) {
        prefetch_add_row(prefetch, deadline.key);
    } else if (lease_key_parse(env_key, &id, &key) && key.count > 0) {
        prefetch_add_row(prefetch, key);
    } else if (env_key.data[0] == ENV_KEY_QUEUE && queue_item_decode(value, &item) == TL_OK) {
        uint8_t record_key[1 + HASH_BYTES] = {ENV_KEY_RECORD};
        hash_put(record_key + 1, item.key);
        prefetch_add_key(prefetch, bytes_make(record_key, sizeof record_key));
    }
}

static void add_versions_item(struct prefetch *prefetch, struct versions_key key)
{
    uint8_t space[ENV_KEY_BYTES_MAX];
    prefetch_add_range(prefetch,
                       &(struct prefetch_range){.start = versions_key_make(key, space),
                                                .has_no_values = key.item != VERSIONS_INDEX});
}

/* Adds tasks for the items that a write of a row, or a visit of an index or value, reads too. */
static void add_versions(struct prefetch *prefetch, struct bytes env_key, bool is_in_walk)
{
    enum prefetch_versions wanted = prefetch->units[prefetch->unit].versions;
    struct versions_key key = {.item = VERSIONS_NONE, .key = bytes_skip(env_key, 1)};
    bool is_row = env_key.data[0] == ENV_KEY_ROW && key.key.count <= KEY_BYTES_MAX;
    if (wanted == PREFETCH_NO_VERSIONS || (!is_row && !versions_key_parse(env_key, &key))) return;
    if (is_row || (is_in_walk && key.item == VERSIONS_VALUE))
        add_versions_item(prefetch, (struct versions_key){.item = VERSIONS_INDEX, .key = key.key});

    struct bytes row;
    struct row_header header;
    struct version_index index;
    if (key.item != VERSIONS_INDEX || view_get(prefetch->reader, env_key, &row, NULL) != TL_OK ||
        row_decode(row, true, &header) != TL_OK ||
        !version_index_decode(row_value(row, &header), &index)) {
        return;
    }
    bool wants_all = is_in_walk && wanted == PREFETCH_ALL_VERSIONS;
    if (wants_all) add_versions_item(prefetch, (struct versions_key){.key = key.key});
    for (uint32_t i = 0; i < index.count; i++) {
        if (!wants_all && i > 0 && i + 1 < index.count) continue;
        add_versions_item(
            prefetch, (struct versions_key){VERSIONS_VALUE, index.versions[i].revision, key.key});
    }
}

/* Counts an item of which read_bytes have been read, and adds a task for the lease of a row.
 * `header` is zeroed unless the item is a row. */
static void account_item(struct prefetch *prefetch, const struct row_header *header,
                         size_t read_bytes)
{
    prefetch->units[prefetch->unit].items_count++;
    prefetch->units[prefetch->unit].bytes += read_bytes;
    prefetch->bytes += read_bytes;
    if (header->expiry.lease == 0 || header->expiry.lease == prefetch->last_lease) return;
    uint8_t buffer[ENV_KEY_BYTES_MAX];
    prefetch->last_lease = header->expiry.lease;
    prefetch_add_key(prefetch, lease_key_make(header->expiry.lease, bytes_make(NULL, 0), buffer));
}

/* Adds a task for the headers of the rows that a walk has not reached, from env_key on. */
static void add_headers(const struct walk *walk, struct bytes env_key)
{
    const struct prefetch_range *range = &walk->range;
    const struct prefetch_range rest = {.start = env_key,
                                        .end = range->end,
                                        .is_reverse = range->is_reverse,
                                        .items_max = range->items_max - walk->items_count,
                                        .bytes_max = range->headers_bytes_max,
                                        .has_no_values = true};
    if (rest.items_max > 0 && rest.bytes_max > 0) prefetch_add_range(walk->prefetch, &rest);
}

static bool on_item(void *context, struct bytes env_key, struct bytes value)
{
    struct walk *walk = context;
    struct prefetch *prefetch = walk->prefetch;
    const struct prefetch_range *range = &walk->range;
    if ((bytes_compare(env_key, range->end) < 0) == range->is_reverse) {
        return range->follows_references && value.data == NULL &&
               ++walk->deleted_after_count < DELETED_AFTER_MAX;
    }

    if (value.data == NULL) return ++walk->deleted_count < DELETED_MAX;
    if (range->skips_start && bytes_equal(env_key, range->start)) return true;
    walk->is_cut = walk->items_count >= range->items_max || walk->bytes >= range->bytes_max ||
                   is_unit_full(&prefetch->units[prefetch->unit]);
    if (walk->is_cut) {
        add_headers(walk, env_key);
        return false;
    }

    /* Only the size of a row has been checked. The other items are small. */
    struct row_header header = {};
    bool is_row = env_key_has_row(env_key) && row_decode(value, true, &header) == TL_OK;
    bool is_whole = is_row && value.count <= value_bytes_max_of(range);
    if (is_whole) touch(value);
    walk->items_count++;
    walk->bytes += env_key.count - 1 + (range->has_no_values ? 0 : header.value_bytes);
    account_item(prefetch, &header,
                 is_whole ? value.count : TL_MIN(value.count, SMALLEST_PAGE_BYTES));
    if (range->follows_references) add_referenced(prefetch, env_key, value);
    add_versions(prefetch, env_key, true);
    return true;
}

static void read_range(struct prefetch *prefetch, struct prefetch_range range)
{
    struct walk walk = {.prefetch = prefetch, .range = range};
    struct table_reader *table = view_reader_table(prefetch->reader);
    table_reader_set_read_ahead(table, true, value_bytes_max_of(&range));
    enum tl_err err =
        view_walk(prefetch->reader, range.start, range.is_reverse, on_item, &walk, NULL);
    table_reader_set_read_ahead(table, false, 0);
    prefetch->units[prefetch->unit].range_items_count =
        err == TL_OK && walk.is_cut ? TL_MAX(walk.items_count, 1u) : PREFETCH_UNLIMITED;
}

/* Reads an item. Returns false instead if the item is a large row and defers_large is true. */
static bool read_key(struct prefetch *prefetch, const struct task *task, bool defers_large)
{
    struct bytes env_key = task->range.start;
    struct row_header header = {};
    struct bytes value;
    add_versions(prefetch, env_key, false);
    if (!env_key_has_row(env_key)) {
        if (view_get(prefetch->reader, env_key, &value, NULL) != TL_OK) return true;
    } else if (view_get_header(prefetch->reader, env_key, &header, NULL) != TL_OK) {
        return true;
    }

    /* A value of this size is in the same page as its header, unless a long key precedes it. */
    bool is_small =
        header.value_bytes <= (env_key_is_segmented(env_key) ? 0 : SMALLEST_PAGE_BYTES / 2);
    bool needs_pages = !is_small && !task->range.has_no_values;
    if (needs_pages && defers_large) return false;
    bool is_allowed = task->is_unlimited || !is_unit_full(&prefetch->units[prefetch->unit]);
    bool is_whole = is_small || (needs_pages && is_allowed &&
                                 view_get(prefetch->reader, env_key, &value, NULL) == TL_OK);
    account_item(prefetch, &header, is_whole ? header.value_bytes : 0);
    return true;
}

/* Executes a task. With may_defer, its unit is deferred instead if the task is large. */
static void execute(struct prefetch *prefetch, struct task task, bool may_defer)
{
    struct unit *unit = &prefetch->units[task.unit];
    if (prefetch->reader != task.reader) prefetch->last_lease = 0;
    prefetch->reader = task.reader;
    prefetch->unit = task.unit;
    if (unit->is_deferred) return;
    if (task.range.end.count == 0) {
        unit->is_deferred = !read_key(prefetch, &task, may_defer);
    } else if (may_defer) {
        unit->is_deferred = true;
    } else if (!is_unit_full(unit)) {
        read_range(prefetch, task.range);
    }
}

/* Returns the stored key at which a task begins. A walk begins at the top level. */
static struct bytes search_key_of(struct task *task)
{
    if (task->range.end.count > 0 || !env_key_is_segmented(task->range.start))
        return task->range.start;
    struct key_segments segments;
    task->leaf_key = buf_copy(key_segments_init(&segments, task->range.start));
    return buf_bytes(task->leaf_key);
}

/* Requests the pages of the tasks in [first, end), apart from keys that are in a memtable. */
static void request_pages(struct prefetch *prefetch, uint32_t first, uint32_t end)
{
    struct lmdb_search *searches = xmalloc((end - first) * sizeof *searches);

    uint32_t count = 0;
    for (struct task *task = &prefetch->tasks[first]; task < &prefetch->tasks[end]; task++) {
        const struct prefetch_range *range = &task->range;
        struct memtable_version version;
        if (range->end.count == 0 && view_find(view_reader_view(task->reader), 0, range->start,
                                               view_reader_applied(task->reader), &version)) {
            continue;
        }
        searches[count++] = (struct lmdb_search){
            .tree = table_reader_tree(view_reader_table(task->reader)),
            .key = search_key_of(task),
            .end = range->end,
            .is_reverse = range->is_reverse,
            .items_count = range->items_max,
            .value_bytes_max = value_bytes_max_of(range),
        };
    }

    lmdb_tree_prefetch(searches, count);
    free(searches);
}

void prefetch_run(struct prefetch *prefetch)
{
    for (uint32_t first = 0, end; first < prefetch->tasks_count; first = end) {
        end = prefetch->tasks_count;
        request_pages(prefetch, first, end);
        bool may_defer = false;
        for (uint32_t i = first; i < end; i++) {
            /* The decision is made between two units, before their references are followed. */
            if (first == 0 && i > 0 && prefetch->tasks[i].unit != prefetch->tasks[i - 1].unit)
                may_defer = prefetch->bytes >= DEFER_AFTER_BYTES;
            execute(prefetch, prefetch->tasks[i], may_defer);
        }
    }
}
