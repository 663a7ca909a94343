/* Tests that merging the scan pages of tablets gives the same rows as a sorted list, for any page
 * size and order of arrival. */

#include <stdio.h>
#include <stdlib.h>

#include "src/http/kv/merge.h"
#include "tests/lib/unit.h"
#include "trilith/base/prng.h"

#define ROWS_MAX 400u
#define SEEDS_COUNT 300u

static h2o_mem_pool_t pool;

static void setup(void)
{
    h2o_mem_init_pool(&pool);
}

static void teardown(void)
{
    h2o_mem_clear_pool(&pool);
}

TestSuite(http_merge, .init = setup, .fini = teardown);

struct model_row {
    char key[16];
    uint32_t source;
    uint32_t value_bytes;
};

struct model {
    uint64_t seed;
    bool is_reverse;
    uint32_t count;
    struct model_row rows[ROWS_MAX]; /* all rows, in scan order */
    uint32_t given[TABLETS_COUNT];   /* the number of rows merged from each tablet */
};

static int compare(const void *a, const void *b)
{
    return strcmp(((const struct model_row *)a)->key, ((const struct model_row *)b)->key);
}

static int compare_reverse(const void *a, const void *b)
{
    return compare(b, a);
}

static void model_make(struct model *model, struct prng *prng)
{
    uint32_t sources_count = 1 + (uint32_t)prng_below(prng, TABLETS_COUNT);
    model->is_reverse = prng_below(prng, 2) == 1;
    model->count = (uint32_t)prng_below(prng, ROWS_MAX + 1);
    for (uint32_t i = 0; i < model->count; i++) {
        struct model_row *row = &model->rows[i];
        (void)snprintf(row->key, sizeof row->key, "%04u-%u", (unsigned)prng_below(prng, 5000),
                       (unsigned)i);
        row->source = (uint32_t)prng_below(prng, sources_count);
        row->value_bytes = (uint32_t)prng_below(prng, 40);
    }
    qsort(model->rows, model->count, sizeof model->rows[0],
          model->is_reverse ? compare_reverse : compare);
}

static void write_row(struct buf *rows, const struct model_row *row)
{
    static const uint8_t value[64];
    struct row_header header = {.revision = 2, .version = 1, .value_bytes = row->value_bytes};
    uint8_t encoded[ROW_HEADER_BYTES + sizeof value] = {};
    row_encode_head(&header, bytes_make(NULL, 0), encoded);
    fetch_row_write(rows, bytes_of(row->key), bytes_make(encoded, row_bytes(&header)));
}

/* Fills `page` with the next rows of a tablet. Returns true if the tablet has no more rows. */
static bool next_page(struct model *model, uint32_t source, uint32_t rows_max, struct buf *page)
{
    uint32_t seen = 0;
    uint32_t added = 0;
    for (uint32_t i = 0; i < model->count; i++) {
        if (model->rows[i].source != source || seen++ < model->given[source]) continue;
        if (added == rows_max) {
            model->given[source] += added;
            return false;
        }
        write_row(page, &model->rows[i]);
        added++;
    }
    model->given[source] += added;
    return true;
}

/* Returns how many rows the merged page should have, given its limits on rows and bytes. */
static uint32_t wanted_count(const struct model *model, const struct merge *merge)
{
    size_t bytes = 0;
    uint32_t count = 0;
    while (count < model->count && count < merge->rows_max &&
           (count == 0 || bytes < merge->bytes_max)) {
        bytes += strlen(model->rows[count].key) + model->rows[count].value_bytes;
        count++;
    }
    return count;
}

/* Asserts that the first `count` merged rows equal those of the reference model. */
static void expect_rows(const struct model *model, const struct merge *merge, uint32_t count)
{
    struct reader reader = reader_make(merge->rows);
    struct bytes key, content_type, value;
    struct row_header header;
    cr_assert_leq(count, merge->rows_count, "seed %lu", (unsigned long)model->seed);
    for (uint32_t i = 0; i < count; i++) {
        cr_assert(fetch_row_next(&reader, &key, &header, &content_type, &value));
        cr_assert(bytes_equal(key, bytes_of(model->rows[i].key)), "seed %lu: row %u",
                  (unsigned long)model->seed, (unsigned)i);
        cr_assert_eq(value.count, model->rows[i].value_bytes);
    }
}

static void run(uint64_t seed)
{
    struct prng prng;
    static struct model model;
    prng_init(&prng, seed);
    memset(&model, 0, sizeof model);
    model.seed = seed;
    model_make(&model, &prng);
    struct merge merge = {
        .pool = &pool,
        .is_reverse = model.is_reverse,
        .rows_max = 1 + (uint32_t)prng_below(&prng, 100),
        .bytes_max = prng_below(&prng, 2) == 0 ? 1000000 : 1 + prng_below(&prng, 1000),
    };
    struct buf *kept = NULL;
    bool has_asked = true;
    while (has_asked) {
        has_asked = false;
        uint32_t first = (uint32_t)prng_below(&prng, TABLETS_COUNT);
        for (uint32_t i = 0; i < TABLETS_COUNT; i++) {
            uint32_t source = (first + i) % TABLETS_COUNT;
            if (!merge_needs(&merge, source)) continue;
            struct buf *page = buf_create(ROWS_MAX * 200);
            bool is_last = next_page(&model, source, 1 + (uint32_t)prng_below(&prng, 30), page);
            struct buf *merged = merge_add(&merge, source, buf_bytes(page), is_last);
            buf_release(page);
            buf_release(kept);
            kept = merged;
            has_asked = true;
            expect_rows(&model, &merge, merge_count_certain(&merge));
        }
    }
    uint32_t wanted = wanted_count(&model, &merge);
    cr_assert_eq(merge.rows_count, wanted, "seed %lu: %u rows, not %u", (unsigned long)seed,
                 (unsigned)merge.rows_count, (unsigned)wanted);
    cr_assert_eq(merge_count_certain(&merge), wanted, "seed %lu", (unsigned long)seed);
    expect_rows(&model, &merge, wanted);
    if (merge_is_complete(&merge))
        cr_assert_eq(wanted, model.count, "seed %lu", (unsigned long)seed);
    buf_release(kept);
}

Test(http_merge, a_page_is_the_beginning_of_all_rows)
{
    for (uint64_t seed = 1; seed <= SEEDS_COUNT; seed++) run(seed);
}

/* Once a row is dropped because the page is full, no row that sorts after it may enter the page. */
Test(http_merge, nothing_follows_a_row_that_was_dropped)
{
    static const struct model_row rows[] = {
        {.key = "a", .value_bytes = 40}, {.key = "b", .value_bytes = 40}, {.key = "c"}};
    struct merge merge = {.pool = &pool, .rows_max = 10, .bytes_max = 41};
    struct buf *first = buf_create(1000);
    struct buf *second = buf_create(1000);
    write_row(first, &rows[0]);
    write_row(first, &rows[1]);
    write_row(second, &rows[2]);
    struct buf *kept = merge_add(&merge, 0, buf_bytes(first), true);
    cr_assert_eq(merge.rows_count, 1);
    cr_assert(merge.is_cut);
    struct buf *merged = merge_add(&merge, 1, buf_bytes(second), true);
    cr_assert_eq(merge.rows_count, 1);
    cr_assert(bytes_equal(merge.last, bytes_of("a")));
    cr_assert_not(merge_is_complete(&merge));
    buf_release(kept);
    buf_release(merged);
    buf_release(first);
    buf_release(second);
}
