/* merge.c - merges pages of several tablets into one page, in key order. */

#include "merge.h"

/* A sorted sequence of rows that is being merged, with its current row. */
struct run {
    struct reader reader;
    bool has_row;
    struct bytes key;   /* after the end, the last key */
    struct bytes row;   /* the encoded row in the page */
    size_t value_bytes; /* length of the row's value, even if the value is omitted */
};

static void run_next(struct run *run)
{
    struct row_header header;
    struct bytes content_type;
    struct bytes value;
    const uint8_t *at = run->reader.at;
    run->has_row = fetch_row_next(&run->reader, &run->key, &header, &content_type, &value);
    if (!run->has_row) return;
    run->row = bytes_make(at, (size_t)(run->reader.at - at));
    run->value_bytes = header.value_bytes;
}

static struct run run_begin(struct bytes rows)
{
    struct run run = {.reader = reader_make(rows)};
    run_next(&run);
    return run;
}

static struct bytes last_of(const struct merge_source *source)
{
    return key_copy_bytes(&source->last);
}

static bool is_full(const struct merge *merge)
{
    return merge->rows_count > 0 &&
           (merge->rows_count >= merge->rows_max || merge->bytes >= merge->bytes_max);
}

/* Returns the run whose current row comes next, or NULL if both runs have ended. */
static struct run *choose(const struct merge *merge, struct run *old, struct run *new)
{
    /* Several tablets may have the same folder. */
    if (old->has_row && new->has_row && bytes_equal(old->key, new->key)) run_next(new);
    if (old->has_row && new->has_row)
        return bytes_precede(merge->is_reverse, new->key, old->key) ? new : old;
    if (old->has_row) return old;
    return new->has_row ? new : NULL;
}

/* Records the page's last key. `page` is the run of its rows, which may have ended. */
static void record_page(struct merge_source *source, h2o_mem_pool_t *pool, struct run *page,
                        bool is_last)
{
    while (page->has_row) run_next(page);
    source->is_complete = is_last;
    if (page->key.count > 0) (void)key_copy_set(&source->last, pool, page->key);
}

struct buf *merge_add(struct merge *merge, uint32_t source, struct bytes page, bool is_last)
{
    TL_ASSERT(source < TABLETS_COUNT);
    struct run old = run_begin(merge->rows);
    struct run new = run_begin(page);
    struct buf *buf = buf_create(merge->rows.count + page.count);
    merge->rows_count = 0;
    merge->bytes = 0;
    merge->last = bytes_make(NULL, 0);

    for (struct run *run; (run = choose(merge, &old, &new)) != NULL; run_next(run)) {
        /* If an earlier call dropped rows, the old rows alone fill the page, so no new row is added
         * after the gap. */
        if (is_full(merge)) {
            merge->is_cut = true;
            break;
        }
        const uint8_t *at = buf->data + buf->count;
        write_bytes(buf, run->row);
        merge->last = bytes_make(at + (run->key.data - run->row.data), run->key.count);
        merge->bytes += run->key.count + (merge->has_no_values ? 0 : run->value_bytes);
        merge->rows_count++;
    }

    record_page(&merge->sources[source], merge->pool, &new, is_last);
    merge->rows = buf_bytes(buf);
    return buf;
}

bool merge_needs(const struct merge *merge, uint32_t source)
{
    TL_ASSERT(source < TABLETS_COUNT);
    const struct merge_source *from = &merge->sources[source];
    if (from->is_complete) return false;
    if (from->last.count == 0) return true;
    return !is_full(merge) || bytes_precede(merge->is_reverse, last_of(from), merge->last);
}

uint32_t merge_find_limiting(const struct merge *merge)
{
    uint32_t found = TABLETS_COUNT;
    for (uint32_t i = 0; i < TABLETS_COUNT; i++) {
        const struct merge_source *source = &merge->sources[i];
        if (source->is_complete) continue;
        if (source->last.count == 0) return i;
        if (found == TABLETS_COUNT ||
            bytes_precede(merge->is_reverse, last_of(source), last_of(&merge->sources[found]))) {
            found = i;
        }
    }
    return found;
}

uint32_t merge_count_certain(const struct merge *merge)
{
    uint32_t limiting = merge_find_limiting(merge);
    if (limiting == TABLETS_COUNT) return merge->rows_count;
    /* All tablets' rows are known up to this key. */
    struct bytes end = last_of(&merge->sources[limiting]);
    if (end.count == 0) return 0;
    if (!bytes_precede(merge->is_reverse, end, merge->last)) return merge->rows_count;

    uint32_t count = 0;
    for (struct run run = run_begin(merge->rows); run.has_row; run_next(&run)) {
        if (bytes_precede(merge->is_reverse, end, run.key)) break;
        count++;
    }
    return count;
}

bool merge_is_complete(const struct merge *merge)
{
    for (uint32_t i = 0; i < TABLETS_COUNT; i++) {
        if (!merge->sources[i].is_complete) return false;
    }
    return !merge->is_cut;
}
