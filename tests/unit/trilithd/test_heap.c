/* Tests that unused memory returns to the kernel, in small steps. A sanitizer has its own malloc
 * and no spare chunks, so it only checks the accesses. */

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "src/store/memtable/arena.h"
#include "src/trilithd/heap.h"
#include "tests/lib/unit.h"
#include "trilith/base/assert.h"
#include "trilith/store/arena_spares.h"

#define MIB (1024 * 1024)
#define PIECE_BYTES 4096u
#define PIECES_COUNT (48u * MIB / PIECE_BYTES)
#define IS_MEASURED UNIT_SIZE(true, false)

static struct heap heap;
static uint64_t now_ms;
static void *volatile pieces[PIECES_COUNT];
static int64_t step_bytes_max; /* the most that one step has returned */

static void setup(void)
{
    heap_tune_for_opening(1);
    heap_tune_for_serving(1);
    heap_init(&heap);
}

TestSuite(heap, .init = setup, .timeout = 600);

static int64_t resident_bytes(void)
{
    long resident_count, shared_count;
    FILE *file = fopen("/proc/self/statm", "r");
    cr_assert_not_null(file);
    cr_assert_eq(fscanf(file, "%*s %ld %ld", &resident_count, &shared_count), 2);
    (void)fclose(file);
    return (resident_count - shared_count) * sysconf(_SC_PAGESIZE);
}

/* Advances to the next check, runs all its steps, and returns the MiB that they have returned. */
static int64_t check(void)
{
    now_ms += heap.interval_ms;
    int64_t first_bytes = resident_bytes();
    for (bool has_more = true; has_more;) {
        int64_t bytes = resident_bytes();
        has_more = heap_step(&heap, now_ms);
        step_bytes_max = TL_MAX(step_bytes_max, bytes - resident_bytes());
    }
    return (first_bytes - resident_bytes()) / MIB;
}

static void allocate_pieces(void)
{
    for (uint32_t i = 0; i < PIECES_COUNT; i++) {
        pieces[i] = malloc(PIECE_BYTES);
        memset(pieces[i], 1, PIECE_BYTES);
    }
}

/* Frees all pieces but the last of every `run_count`. */
static void free_runs(uint32_t run_count)
{
    for (uint32_t i = 0; i < PIECES_COUNT; i++) {
        if (i % run_count < run_count - 1) free(TL_TAKE(&pieces[i]));
    }
}

static void expect_kept_pieces_intact(void)
{
    for (uint32_t i = 0; i < PIECES_COUNT; i++) {
        if (pieces[i] != NULL) cr_assert_null(memchr(pieces[i], 0, PIECE_BYTES), "piece %u", i);
        free(TL_TAKE(&pieces[i]));
    }
}

static void fill_arena(struct arena *arena, size_t bytes)
{
    while (arena->bytes < bytes) memset(arena_alloc(arena, PIECE_BYTES), 1, PIECE_BYTES);
}

Test(heap, memory_that_is_free_at_two_checks_returns_in_small_steps)
{
    allocate_pieces();
    free_runs(PIECES_COUNT / 2);
    int64_t first_mib = check();
    int64_t second_mib = check();
    expect_kept_pieces_intact();
    if (!IS_MEASURED) return;
    cr_assert_leq(first_mib, 1);
    cr_assert_geq(second_mib, 44);
    cr_assert_leq(step_bytes_max, 2 * (int64_t)HEAP_STEP_BYTES);
}

Test(heap, small_gaps_return_too)
{
    allocate_pieces();
    free_runs(16);
    int64_t returned_mib = check() + check();
    expect_kept_pieces_intact();
    if (IS_MEASURED) cr_assert_geq(returned_mib, 36);
}

Test(heap, checks_are_rare_while_nothing_changes)
{
    if (!IS_MEASURED) return;
    for (uint32_t i = 0; i < 5; i++) (void)check();
    cr_assert_eq(heap.interval_ms, HEAP_CHECK_MS_MAX);
    allocate_pieces();
    free_runs(PIECES_COUNT);
    (void)check();
    cr_assert_eq(heap.interval_ms, HEAP_CHECK_MS);
}

Test(heap, only_the_spare_chunks_that_no_memtable_has_needed_are_unmapped)
{
    struct arena arena = {};
    fill_arena(&arena, 30 * MIB);
    arena_clear(&arena);
    (void)check();
    fill_arena(&arena, 10 * MIB);
    size_t needed_bytes = arena.bytes;
    arena_clear(&arena);
    (void)check();
    if (IS_MEASURED) {
        cr_assert_geq(arena_mapped_bytes() + ARENA_CHUNK_BYTES, needed_bytes);
        cr_assert_leq(arena_mapped_bytes(), needed_bytes + ARENA_CHUNK_BYTES);
        cr_assert_leq(step_bytes_max, 2 * (int64_t)HEAP_STEP_BYTES);
    }
    (void)check();
    cr_assert_eq(arena_mapped_bytes(), 0);
}

Test(heap, a_small_memtable_holds_no_large_spare_chunk)
{
    struct arena arena = {};
    fill_arena(&arena, 4 * MIB);
    arena_clear(&arena);
    fill_arena(&arena, 1);
    (void)check();
    (void)check();
    cr_assert_lt(arena_mapped_bytes(), ARENA_CHUNK_BYTES / 4);
    arena_clear(&arena);
}
