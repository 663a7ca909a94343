/* Tests of the allocator for nghttp2: its per-session accounting and its free lists. */

#include <malloc.h>

#include "tests/lib/unit.h"

/* The allocator's source is compiled here with its free lists enabled, so that sanitizer builds
 * test them too. */
#undef TL_SMALL_MAPS
#include "src/http/protocol/http2_memory.c"

#define LARGEST_SPARE_BYTES ((HTTP2_SPARE_LISTS - 1) * HTTP2_SPARE_STEP_BYTES)

static struct http2 http2;
static struct http_server server = {.http2 = &http2};
static struct http2_session first = {.magic = HTTP2_SESSION_MAGIC, .server = &server};
static struct http2_session second = {.magic = HTTP2_SESSION_MAGIC, .server = &server};

static uint32_t count_spares(void)
{
    uint32_t total = 0;
    for (size_t list = 0; list < HTTP2_SPARE_LISTS; list++) {
        uint32_t count = 0;
        for (struct http2_spare *spare = http2.spares[list]; spare != NULL; spare = spare->next) {
            cr_assert_geq(malloc_usable_size(spare), list * HTTP2_SPARE_STEP_BYTES);
            count++;
        }
        cr_assert_eq(count, http2.spares_counts[list]);
        total += count;
    }
    return total;
}

static void expect_all_returned(void)
{
    cr_assert(first.library_bytes == 0 && second.library_bytes == 0);
    http2_memory_free_spares(&http2);
    cr_assert_eq(count_spares(), 0);
}

Test(http2_memory, every_size_gets_a_large_enough_block_that_is_counted)
{
    for (size_t bytes = 0; bytes < 2 * LARGEST_SPARE_BYTES; bytes++) {
        void *block = library_malloc(bytes, &first);
        cr_assert_geq(malloc_usable_size(block), bytes);
        cr_assert_eq(first.library_bytes, malloc_usable_size(block));
        library_free(memset(block, 0xff, bytes), &first);
    }
    cr_assert_gt(count_spares(), 0);
    expect_all_returned();
}

Test(http2_memory, a_reused_block_is_cleared_and_counted_for_its_new_session)
{
    uint8_t *old = library_malloc(100, &first);
    library_free(memset(old, 0xff, 100), &first);
    uint8_t *block = library_calloc(25, 4, &second);
    cr_assert_eq(block, old);
    for (size_t i = 0; i < 100; i++) cr_assert_eq(block[i], 0);
    cr_assert(first.library_bytes == 0 && second.library_bytes >= 100);
    cr_assert_null(library_calloc(SIZE_MAX / 2, 3, &second));
    library_free(block, &second);
    expect_all_returned();
}

Test(http2_memory, a_resized_block_goes_to_a_list_that_it_is_large_enough_for)
{
    const size_t sizes[] = {0, 1, 31, 33, 100, LARGEST_SPARE_BYTES + 1, 100000};
    for (size_t from = 0; from < TL_COUNT_OF(sizes); from++) {
        for (size_t to = 0; to < TL_COUNT_OF(sizes); to++) {
            void *block = from > 0 ? library_malloc(sizes[from], &first) : NULL;
            block = library_realloc(block, sizes[to], &first);
            cr_assert_eq(first.library_bytes, malloc_usable_size(block));
            library_free(block, &first);
            (void)count_spares();
        }
    }
    expect_all_returned();
}

Test(http2_memory, a_free_list_has_a_limited_length_and_no_large_blocks)
{
    void *blocks[1000];
    for (size_t i = 0; i < TL_COUNT_OF(blocks); i++)
        blocks[i] = library_malloc(i % 2 == 0 ? 64 : 2 * LARGEST_SPARE_BYTES, &first);
    for (size_t i = 0; i < TL_COUNT_OF(blocks); i++) library_free(blocks[i], &first);
    library_free(NULL, &first);
    cr_assert_eq(http2.spares_counts[64 / HTTP2_SPARE_STEP_BYTES], spares_count_max);
    cr_assert_leq(count_spares(), TL_COUNT_OF(blocks) / 2);
    expect_all_returned();
}
