/* scan.c - pages of rows over view_walk().
 *
 * A range is two env keys, low <= key < high, and a key to begin after. A page ends only when there
 * is another row, so a page that is full at the end of the range is marked as the last.
 *
 * A page that counts without a limit alternates between a short walk and view_count().
 */

#include "trilith/store/scan.h"

#include "view_internal.h"

#define STEPS_PER_CHECK 16u   /* keys visited between two calls of is_time_up() */
#define PAGES_PER_CHECK 8u    /* the same for counted pages, each of which may wait for the disk */
#define LARGE_ROW_BYTES 2048u /* a row with pages of its own, after which the time is checked */

struct walk_state {
    struct view_reader *reader;
    struct scan_page *page;
    struct bytes low;   /* inclusive lower bound, as an env key */
    struct bytes high;  /* exclusive upper bound, as an env key */
    struct bytes after; /* the user key after which the current walk begins, or empty */
    size_t bytes;       /* total size of the keys and values in the page */
    uint64_t steps_count;
    bool was_large;      /* true after a large row, a long key or a folder */
    struct bytes folder; /* the folder at which the walk has stopped for a seek, or empty */
    bool may_count;      /* true if view_count() may replace the walk */
    bool wants_count;    /* true if the walk has stopped for view_count() */
    enum tl_err err;
};

bool scan_range_is_all(const struct scan_range *range)
{
    return range->prefix.count == 0 && range->start.count == 0 && range->end.count == 0 &&
           range->after.count == 0;
}

static struct bytes larger(struct bytes a, struct bytes b)
{
    return bytes_compare(a, b) < 0 ? b : a;
}

static struct bytes env_key_of(const struct scan_range *range, struct bytes key,
                               uint8_t space[ENV_KEY_BYTES_MAX])
{
    return versions_key_make((struct versions_key){.item = range->item, .key = key}, space);
}

/* Returns the user's key in an env key of the range, or in a bound. */
static struct bytes key_of(const struct scan_range *range, struct bytes env_key)
{
    return bytes_skip(env_key, range->item == VERSIONS_NONE ? 1 : VERSIONS_HEAD_BYTES);
}

static void set_bounds(struct walk_state *state, const struct scan_range *range,
                       struct scan_bounds_space *space)
{
    struct bytes first = larger(range->prefix, range->start);
    if (!range->is_reverse) first = larger(first, range->after);
    bool skips_folder = !range->is_reverse &&
                        key_is_folder(range->after, range->prefix.count, range->delimiter) &&
                        bytes_have_prefix(first, range->after);
    state->low = env_key_of(range, skips_folder ? range->after : first, space->low);
    if (skips_folder) state->low = env_prefix_end(state->low, space->low);

    state->high = env_prefix_end(env_key_of(range, range->prefix, space->high), space->high);
    struct bytes last = range->end;
    if (range->is_reverse && range->after.count > 0 &&
        (last.count == 0 || bytes_compare(range->after, last) < 0)) {
        last = range->after;
    }
    if (last.count == 0) return;
    uint8_t buffer[ENV_KEY_BYTES_MAX];
    struct bytes end = env_key_of(range, last, buffer);
    if (bytes_compare(end, state->high) < 0) {
        memcpy(space->high, buffer, end.count);
        state->high.count = end.count;
    }
}

bool scan_range_find_bounds(const struct scan_range *range, struct scan_bounds *out_bounds)
{
    struct walk_state state;
    set_bounds(&state, range, &out_bounds->space);
    out_bounds->start = key_of(range, state.low);
    out_bounds->end = key_of(range, state.high);
    return bytes_compare(state.low, state.high) < 0;
}

static bool is_inside(const struct walk_state *state, struct bytes env_key)
{
    return state->page->range.is_reverse ? bytes_compare(env_key, state->low) >= 0
                                         : bytes_compare(env_key, state->high) < 0;
}

/* Returns whether env_key can be the key of a row. The bounds admit no other key, but a key in a
 * damaged page may be anything. */
static bool is_row_key(const struct scan_range *range, struct bytes env_key)
{
    struct versions_key key;
    if (range->item != VERSIONS_NONE)
        return versions_key_parse(env_key, &key) && key.item == range->item;
    return env_key.count >= 2 && env_key.count <= 1 + KEY_BYTES_MAX &&
           env_key.data[0] == ENV_KEY_ROW;
}

static bool is_time_up(const struct walk_state *state)
{
    const struct scan_page *page = state->page;
    return page->is_time_up != NULL && state->steps_count > 0 &&
           (state->was_large || state->steps_count % STEPS_PER_CHECK == 0) &&
           page->is_time_up(page->context);
}

/* Remembers the last key seen, after which the next page begins. */
static void set_next(struct scan_page *page, struct bytes key)
{
    TL_ASSERT(key.count >= 1);
    page->next = key.data;
    page->next_bytes = key.count;
}

enum tl_err scan_get_lease(struct view_reader *reader, uint64_t id, struct lease *out_lease,
                           struct tl_fault *out_fault)
{
    uint8_t space[ENV_KEY_BYTES_MAX];
    struct bytes env_key = lease_key_make(id, bytes_make(NULL, 0), space);
    struct bytes value;
    enum tl_err err = view_get(reader, env_key, &value, out_fault);
    if (err != TL_OK) return err;
    err = lease_decode(env_key, value, out_lease);
    if (err != TL_OK) tl_fault_set(out_fault, "", UINT32_MAX, 0, "a lease is damaged");
    return err;
}

struct lease_walk {
    uint64_t id;
    struct bytes after;
    struct buf *page;
    uint32_t count;
};

static bool on_lease_item(void *context, struct bytes env_key, struct bytes value)
{
    struct lease_walk *walk = context;
    uint64_t id;
    struct bytes key;
    if (!lease_key_parse(env_key, &id, &key) || id != walk->id) return false;
    if (value.data == NULL || bytes_equal(key, walk->after)) return true;
    if (walk->count++ == LEASE_PAGE_KEYS_MAX ||
        walk->page->count + sizeof(uint32_t) + key.count > LEASE_PAGE_BYTES_MAX) {
        lease_page_set_more(walk->page);
        return false;
    }
    write_block(walk->page, key);
    return true;
}

enum tl_err scan_lease_page(struct view_reader *reader, uint64_t id, struct bytes after,
                            uint64_t lease_time_us, struct buf *page, struct tl_fault *out_fault)
{
    struct lease lease;
    enum tl_err err = scan_get_lease(reader, id, &lease, out_fault);
    if (err != TL_OK || lease.deadline_us == 0) return err == TL_ERR_NOT_FOUND ? TL_OK : err;
    lease_page_begin(page, &lease, lease_time_us);
    uint8_t space[ENV_KEY_BYTES_MAX];
    struct lease_walk walk = {.id = id, .after = after, .page = page};
    return view_walk(reader, lease_key_make(id, after, space), false, on_lease_item, &walk,
                     out_fault);
}

struct leases_walk {
    uint64_t lease_time_us;
    struct buf *rows;
    struct buf *listed;
    uint64_t id; /* the lease of the last row, or 0 */
    uint64_t rows_count;
    uint32_t items_count;
    enum tl_err err;
};

/* Lists a lease that has ended too, because the next page begins after the last row. */
static bool list_lease(void *context, struct bytes env_key, struct bytes value)
{
    struct leases_walk *walk = context;
    uint64_t id;
    struct bytes key;
    if (!lease_key_parse(env_key, &id, &key) || ++walk->items_count > LEASE_PAGE_KEYS_MAX)
        return false;
    if (id == walk->id) return true;

    struct lease lease = {};
    if (key.count == 0 && value.data != NULL) walk->err = lease_decode(env_key, value, &lease);
    if (walk->err != TL_OK) return false;
    walk->listed->count = 0;
    write_u64(walk->listed, id);
    if (lease.deadline_us != 0) lease_page_begin(walk->listed, &lease, walk->lease_time_us);
    fetch_row_write(walk->rows, buf_bytes(walk->listed), bytes_make(NULL, 0));
    walk->id = id;
    walk->rows_count++;
    return true;
}

enum tl_err scan_leases(struct view_reader *reader, uint64_t first, uint64_t lease_time_us,
                        struct buf *rows, uint64_t *out_rows_count, bool *out_is_last,
                        struct tl_fault *out_fault)
{
    uint8_t space[ENV_KEY_BYTES_MAX];
    struct leases_walk walk = {
        .lease_time_us = lease_time_us, .rows = rows, .listed = buf_create(LISTED_LEASE_BYTES_MAX)};
    enum tl_err err = view_walk(reader, lease_key_make(first, bytes_make(NULL, 0), space), false,
                                list_lease, &walk, out_fault);
    buf_release(walk.listed);
    if (walk.err != TL_OK) tl_fault_set(out_fault, "", UINT32_MAX, 0, "a lease is damaged");
    *out_rows_count = walk.rows_count;
    *out_is_last = walk.items_count <= LEASE_PAGE_KEYS_MAX;
    return err != TL_OK ? err : walk.err;
}

void scan_leases_prefetch(uint64_t first, struct prefetch *prefetch)
{
    static const uint8_t next_kind = ENV_KEY_LEASE + 1;
    uint8_t space[ENV_KEY_BYTES_MAX];
    const struct prefetch_range range = {.start = lease_key_make(first, bytes_make(NULL, 0), space),
                                         .end = bytes_make(&next_kind, 1),
                                         .items_max = LEASE_PAGE_KEYS_MAX + 1,
                                         .bytes_max = SIZE_MAX};
    prefetch_add_range(prefetch, &range);
}

enum tl_err scan_find_ttl(struct view_reader *reader, uint64_t lease_time_us,
                          struct row_header *header, struct tl_fault *out_fault)
{
    if (!expiry_is_set(header->expiry)) return TL_OK;
    struct lease lease = {.deadline_us = header->expiry.deadline_us};
    if (header->expiry.lease != 0) {
        enum tl_err err = scan_get_lease(reader, header->expiry.lease, &lease, out_fault);
        /* A restore may load a row before its lease. */
        if (err != TL_OK) return err == TL_ERR_NOT_FOUND ? TL_OK : err;
    }
    header->ttl_s = ttl_of_deadline(lease_time_us, lease.deadline_us);
    return TL_OK;
}

static bool emit_row(struct walk_state *state, struct bytes key, struct bytes row)
{
    TL_ASSERT(row.data != NULL); /* deleted keys have no row */
    struct scan_page *page = state->page;
    struct row_header header;
    state->err = row_decode(row, true, &header);
    if (state->err == TL_OK) {
        state->err = scan_find_ttl(state->reader, page->lease_time_us, &header, NULL);
    }
    if (state->err != TL_OK) return false;
    struct bytes value = {};
    bool is_large = page->value_bytes_max > 0 && header.value_bytes > page->value_bytes_max;
    if (!page->has_no_values && !is_large) {
        value = row_value(row, &header);
        view_request_value(value);
        if (!row_value_is_valid(row, &header)) state->err = TL_ERR_CORRUPT;
        if (state->err != TL_OK) return false;
    }
    state->bytes += key.count + (page->has_no_values ? 0 : header.value_bytes);
    page->row = row;
    page->on_row(page->context, key, &header, value);
    return true;
}

static void emit_folder(struct walk_state *state, struct bytes folder)
{
    struct scan_page *page = state->page;
    state->folder = folder;
    state->was_large = true; /* the seek may wait for the disk */
    state->bytes += folder.count;
    set_next(page, folder);
    page->row = bytes_make(folder.data, 0);
    page->on_row(page->context, folder, &(struct row_header){}, page->row);
    page->rows_count++;
}

static bool on_item(void *context, struct bytes env_key, struct bytes row)
{
    struct walk_state *state = context;
    struct scan_page *page = state->page;
    if (!is_inside(state, env_key)) return false;
    if (!is_row_key(&page->range, env_key)) state->err = TL_ERR_CORRUPT;
    if (state->err != TL_OK) return false;

    struct bytes key = key_of(&page->range, env_key);
    if (bytes_equal(key, state->after)) return true;
    TL_ASSERT(page->rows_count <= page->rows_max);
    bool is_row = row.data != NULL;
    struct bytes folder = key_folder(key, page->range.prefix.count, page->range.delimiter);
    /* A deleted key with the name of a folder must not become `next`, which would skip the
     * folder. */
    if (!is_row && folder.count == key.count) return true;

    bool is_full = is_row && page->rows_count > 0 &&
                   (page->rows_count == page->rows_max || state->bytes >= page->bytes_max);
    page->is_cut = !is_full && is_time_up(state);
    if (is_full || page->is_cut) {
        page->is_last = false;
        return false;
    }

    state->steps_count++;
    /* Each segment of a long key needs a seek, which may wait for the disk. */
    state->was_large = row.count >= LARGE_ROW_BYTES || key.count > SHORT_KEY_BYTES_MAX;
    set_next(page, key);
    if (!is_row) return true;
    if (folder.count > 0) {
        emit_folder(state, folder);
        return false;
    }
    if (page->on_row != NULL && !emit_row(state, key, row)) return false;
    page->rows_count++;
    return true;
}

/* Handles an item of a page that only counts, and stops the walk when view_count() is due. */
static bool on_counted_item(void *context, struct bytes env_key, struct bytes row)
{
    struct walk_state *state = context;
    uint64_t steps_count = state->steps_count;
    if (!on_item(context, env_key, row)) return false;
    state->wants_count =
        state->steps_count > steps_count && state->steps_count % VIEW_KEYS_BEFORE_COUNT == 0;
    return !state->wants_count;
}

/* Counts a page of the table as a step. Returns whether the time is up. */
static bool end_counted_page(void *context)
{
    struct walk_state *state = context;
    state->steps_count++;
    state->was_large = state->steps_count % PAGES_PER_CHECK == 0;
    state->page->is_cut = is_time_up(state);
    return state->page->is_cut;
}

/* Counts the rows after page->next. Sets *out_after to the key after which the walk continues, or
 * leaves it empty if the page has ended. */
static enum tl_err count_rest(struct walk_state *state, struct bytes *out_after,
                              struct tl_fault *out_fault)
{
    struct scan_page *page = state->page;
    struct view_count count = {.after = bytes_make(page->next, page->next_bytes),
                               .end = bytes_skip(state->high, 1),
                               .is_time_up = end_counted_page,
                               .context = state};
    enum tl_err err = view_count(state->reader, &count, out_fault);
    if (err == TL_ERR_NOT_FOUND || count.rows_count > page->rows_max - page->rows_count) {
        state->may_count = page->is_cut = false;
        *out_after = count.after;
        return TL_OK;
    }
    if (err != TL_OK) return err;

    page->rows_count += count.rows_count;
    page->is_last = !page->is_cut;
    if (count.last.count > 0) set_next(page, count.last);
    if (!page->is_cut) *out_after = count.last;
    return TL_OK;
}

void scan_prefetch(const struct scan_page *page, struct prefetch *prefetch)
{
    struct walk_state state;
    struct scan_bounds_space space;
    set_bounds(&state, &page->range, &space);
    if (bytes_compare(state.low, state.high) >= 0) return;
    bool is_reverse = page->range.is_reverse;
    const struct prefetch_range range = {
        .start = is_reverse ? state.high : state.low,
        .end = is_reverse ? state.low : state.high,
        .is_reverse = is_reverse,
        .skips_start =
            !is_reverse && bytes_equal(key_of(&page->range, state.low), page->range.after),
        .items_max = TL_MIN(page->rows_max, PREFETCH_SLICE_ITEMS),
        .bytes_max = page->bytes_max,
        .has_no_values = page->has_no_values || page->on_row == NULL,
        .value_bytes_max = page->value_bytes_max,
    };
    prefetch_add_range(prefetch, &range);
}

enum tl_err scan_run(struct view_reader *reader, struct scan_page *page, struct tl_fault *out_fault)
{
    TL_ASSERT(page->rows_max >= 1);
    TL_ASSERT(page->range.item == VERSIONS_NONE ||
              page->on_row != NULL); /* only rows are counted */
    TL_ASSERT(page->range.prefix.count <= KEY_BYTES_MAX);
    TL_ASSERT(page->range.start.count <= KEY_BYTES_MAX);
    TL_ASSERT(page->range.end.count <= KEY_BYTES_MAX);
    TL_ASSERT(page->range.after.count <= KEY_BYTES_MAX);

    struct walk_state state = {.reader = reader, .page = page, .err = TL_OK};
    state.may_count = page->on_row == NULL && page->rows_max == UINT32_MAX &&
                      !page->range.is_reverse && page->range.delimiter.count == 0;
    struct scan_bounds_space space;
    page->rows_count = 0;
    page->is_last = true;
    page->is_cut = false;
    page->next_bytes = 0;

    /* Each folder or count ends a walk, and the next walk seeks past its keys. */
    struct scan_range rest = page->range;
    do {
        set_bounds(&state, &rest, &space);
        if (bytes_compare(state.low, state.high) >= 0) break;
        struct bytes start = rest.is_reverse ? state.high : state.low;
        state.after = rest.after;
        state.folder.count = 0;
        state.wants_count = false;
        enum tl_err err = view_walk(reader, start, rest.is_reverse,
                                    state.may_count ? on_counted_item : on_item, &state, out_fault);
        rest.after = state.folder;
        if (err == TL_OK && state.wants_count) err = count_rest(&state, &rest.after, out_fault);
        if (err != TL_OK) return err;
    } while (rest.after.count > 0);

    if (state.err != TL_OK) {
        tl_fault_set(out_fault, "", UINT32_MAX, 0, "a row is damaged");
        tl_fault_confine(out_fault);
    }
    /* the next page needs a key to continue after */
    TL_ASSERT(page->is_last || page->next_bytes > 0);
    TL_ASSERT(page->rows_count <= page->rows_max);
    return state.err;
}
