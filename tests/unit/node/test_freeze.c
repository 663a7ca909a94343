/* Tests of the rule that decides when a memtable is frozen, as tables of cases. */

#include "src/node/rules/freeze.h"
#include "tests/lib/unit.h"

#define S UINT64_C(1000000000)
#define KIB UINT64_C(1024)
#define MIB (1024 * KIB)
#define LATER (9999 * S)
#define NEVER UINT64_MAX

/* Each memtable begins at the time 0. A limit or a scale that a case leaves 0 has the value that
 * complete() gives it. */
struct inputs {
    struct memtable_facts facts;
    struct memtable_limits limits;
};

static uint64_t or_else(uint64_t value, uint64_t fallback)
{
    return value != 0 ? value : fallback;
}

static struct inputs complete(struct memtable_facts facts, struct memtable_limits limits)
{
    facts.permille = (uint32_t)or_else(facts.permille, 1000);
    limits.full.bytes = or_else(limits.full.bytes, 32 * MIB);
    limits.full.flush_bytes = or_else(limits.full.flush_bytes, 4096 * UINT64_C(64000));
    limits.age_ns = 5 * S;
    limits.free_bytes = or_else(limits.free_bytes, MIB * MIB);
    limits.divisor = (uint32_t)or_else(limits.divisor, 1);
    limits.groups_count = (uint32_t)or_else(limits.groups_count, 1);
    limits.busy_groups_count = (uint32_t)or_else(limits.busy_groups_count, 1);
    return (struct inputs){facts, limits};
}

#define SMALL .has_reached_small = true
#define FULL .has_reached_small = true, .bytes = 32 * MIB

Test(freeze, reasons)
{
    static const struct {
        const char *name;
        uint64_t now_ns;
        struct memtable_facts facts;
        bool is_large;
        enum freeze_reason reason;
    } cases[] = {
        {"young", 5 * S - 1, {}, false, FREEZE_NONE},
        {"old", 5 * S, {}, false, FREEZE_AGED},
        {"old, behind a flush", LATER, {.frozen_count = 1}, false, FREEZE_NONE},
        {"small", 0, {SMALL}, false, FREEZE_SMALL},
        {"small, may grow", 0, {SMALL}, true, FREEZE_NONE},
        {"small, behind a flush", 0, {SMALL, .frozen_count = 1}, false, FREEZE_NONE},
        {"almost full", 0, {SMALL, .bytes = 32 * MIB - 1}, true, FREEZE_NONE},
        {"full", 0, {FULL}, true, FREEZE_FULL},
        {"full, behind a flush", 0, {FULL, .frozen_count = 1}, false, FREEZE_FULL},
        {"full, behind two", 0, {FULL, .frozen_count = 2}, false, FREEZE_NONE},
        {"full and old", 5 * S, {FULL}, true, FREEZE_FULL},
        {"wanted and full", 0, {FULL, .is_wanted = true}, false, FREEZE_WANTED},
        {"wanted, behind one", 0, {.is_wanted = true, .frozen_count = 1}, false, FREEZE_WANTED},
        {"wanted, behind two", 0, {.is_wanted = true, .frozen_count = 2}, false, FREEZE_NONE},
        {"backup, behind two",
         0,
         {.is_at_checkpoint = true, .frozen_count = 2},
         false,
         FREEZE_CHECKPOINT},
        {"backup, behind three",
         0,
         {.is_at_checkpoint = true, .frozen_count = 3},
         false,
         FREEZE_NONE},
        {"stopping", 0, {.is_stopping = true, .frozen_count = 1}, false, FREEZE_STOPPING},
        {"stopping, behind two", 0, {.is_stopping = true, .frozen_count = 2}, false, FREEZE_NONE},
        {"damaged and old", LATER, {SMALL, .is_damaged = true}, false, FREEZE_NONE},
        {"damaged and wanted", 0, {.is_damaged = true, .is_wanted = true}, false, FREEZE_NONE},
        {"damaged, backup", 0, {.is_damaged = true, .is_at_checkpoint = true}, false, FREEZE_NONE},
        {"damaged, stopping", 0, {.is_damaged = true, .is_stopping = true}, false, FREEZE_NONE},
        {"damaged and full", 0, {FULL, .is_damaged = true}, false, FREEZE_FULL},
        {"damaged, behind two",
         0,
         {FULL, .is_damaged = true, .frozen_count = 2},
         false,
         FREEZE_NONE},
    };
    for (size_t i = 0; i < sizeof cases / sizeof cases[0]; i++) {
        struct inputs in =
            complete(cases[i].facts, (struct memtable_limits){.is_large = cases[i].is_large});
        uint64_t due_ns = 0;
        cr_expect_eq(freeze_decide(&in.facts, &in.limits, cases[i].now_ns, &due_ns),
                     cases[i].reason, "%s", cases[i].name);
    }
}

Test(freeze, ages)
{
    static const struct {
        const char *name;
        uint64_t due_ns;
        uint64_t now_ns;
        struct memtable_facts facts;
        struct memtable_limits limits;
    } cases[] = {
        {"changes", 5 * S, 0, {.permille = 600}, {.is_sharded = false}},
        {"a later beginning", 7 * S, 2 * S, {.began_ns = 2 * S}, {.is_sharded = false}},
        {"a tablet", 3 * S, 0, {.permille = 600}, {.is_sharded = true}},
        {"renewals", 60 * S, 0, {.content = MEMTABLE_RENEWALS}, {.busy_until_ns = LATER}},
        {"ticks", 3600 * S, 0, {.content = MEMTABLE_TICKS}, {.busy_until_ns = LATER}},
        {"leaving and young", 5 * S, 0, {.is_leaving = true}, {.is_sharded = false}},
        {"leaving and old", 60 * S, 5 * S, {.is_leaving = true}, {.is_sharded = false}},
        {"busy", 30 * S, 0, {}, {.busy_until_ns = LATER}},
        {"busy for a while", 8 * S, 0, {}, {.busy_until_ns = 8 * S}},
        {"busy, ample memory", 120 * S, 0, {}, {.busy_until_ns = LATER, .full.bytes = 128 * MIB}},
        {"busy, a long log",
         30 * S,
         0,
         {.entries_bytes = 64 * MIB},
         {.busy_until_ns = LATER, .full.bytes = 128 * MIB, .busy_groups_count = 2}},
        {"behind a flush", NEVER, 0, {.frozen_count = 1}, {.busy_until_ns = LATER}},
        {"damaged", NEVER, 0, {.is_damaged = true}, {.busy_until_ns = LATER}},
    };
    for (size_t i = 0; i < sizeof cases / sizeof cases[0]; i++) {
        struct inputs in = complete(cases[i].facts, cases[i].limits);
        uint64_t due_ns = 0;
        cr_expect_eq(freeze_decide(&in.facts, &in.limits, cases[i].now_ns, &due_ns), FREEZE_NONE,
                     "%s", cases[i].name);
        cr_expect_eq(due_ns, cases[i].due_ns, "%s", cases[i].name);
    }
}

#define LOW .is_low_on_space = true

/* Each memtable has used half of its nearest limit. */
Test(freeze, fills)
{
    static const struct {
        const char *name;
        struct memtable_facts facts;
        struct memtable_limits limits;
    } cases[] = {
        {"bytes", {.bytes = 16 * MIB, .keys_count = 9, .pages = 9}, {.divisor = 1}},
        {"bytes, scaled", {.bytes = 8 * MIB, .permille = 500}, {.divisor = 1}},
        {"bytes, divided", {.bytes = 16 * KIB}, {.divisor = 1024}},
        {"bytes, four busy groups", {.bytes = 4 * MIB}, {.busy_groups_count = 4}},
        {"bytes, low on space", {.bytes = 2 * MIB}, {LOW}},
        {"rows", {.keys_count = 32768}, {.divisor = 1024}},
        {"rows, ample memory", {.keys_count = 131072}, {.full.bytes = 128 * MIB}},
        {"rows, by option", {.keys_count = 50}, {.rows_max = 100}},
        {"pages", {.pages = 32001}, {.groups_count = 1}},
        {"pages, four groups", {.pages = 8001}, {.groups_count = 4}},
        {"pages, a quarter of the space", {.pages = 16001}, {.free_bytes = 500 * KIB * 1024}},
        {"pages, at least 64 MiB", {.pages = 8192}, {.free_bytes = 100 * MIB}},
        {"pages, at most the space", {.pages = 1001}, {.free_bytes = 8000 * KIB}},
        {"pages, low on space", {.pages = 4001}, {LOW}},
        {"entries, low on space", {.entries_bytes = 4 * MIB + 1}, {LOW, .groups_count = 2}},
        {"damaged", {.is_damaged = true, .bytes = 16 * MIB, .pages = MIB, .permille = 500}, {LOW}},
    };
    for (size_t i = 0; i < sizeof cases / sizeof cases[0]; i++) {
        struct inputs in = complete(cases[i].facts, cases[i].limits);
        cr_expect_eq(freeze_fill(&in.facts, &in.limits, in.limits.full), 500, "%s", cases[i].name);
    }
}

Test(freeze, small_sizes)
{
    static const struct {
        struct memtable_size full;
        uint64_t small_flush_bytes;
        struct memtable_size small;
    } cases[] = {
        {{128 * MIB, 512 * MIB}, 128 * MIB, {64 * MIB, 128 * MIB}},
        {{128 * MIB, 512 * MIB}, 16 * MIB, {32 * MIB, 16 * MIB}},
        {{32 * MIB, 100 * MIB}, 128 * MIB, {32 * MIB, 100 * MIB}},
    };
    for (size_t i = 0; i < sizeof cases / sizeof cases[0]; i++) {
        const struct memtable_limits limits = {.full = cases[i].full,
                                               .small_flush_bytes = cases[i].small_flush_bytes};
        cr_expect_eq(freeze_small_size(&limits).bytes, cases[i].small.bytes, "case %zu", i);
        cr_expect_eq(freeze_small_size(&limits).flush_bytes, cases[i].small.flush_bytes, "case %zu",
                     i);
    }
}

Test(freeze, half_a_mib_makes_a_group_busy_and_in_a_second_the_node)
{
    cr_assert_not(freeze_is_busy_group(512 * KIB, 1));
    cr_assert(freeze_is_busy_group(512 * KIB + 1, 1));

    struct freeze_load load = {};
    freeze_load_record(&load, 512 * KIB, 5 * S, 1, 2 * S);
    cr_assert_eq(load.busy_until_ns, 0, "too slow");
    freeze_load_record(&load, MIB - 1, 5 * S, 1, 3 * S);
    cr_assert_eq(load.busy_until_ns, 0, "too little");
    freeze_load_record(&load, MIB, 5 * S, 1, 3 * S);
    cr_assert_eq(load.busy_until_ns, 4 * S);
}
