/* Tests that the readers of other processes cannot harm the log. */

#include "foreign_reader.h"
#include "log_store_fixture.h"
#include "tests/lib/unit.h"

#define MIB (1024u * 1024u)

TestSuite(log_store_readers, .init = fixture_setup, .fini = fixture_teardown, .timeout = 600);

/* Commits small entries one by one. Together they have 40 kB, and change about 8 MB of pages. */
static void append_small_entries(struct log_model *model)
{
    for (uint32_t i = 0; i < 400; i++) model_append(model, 1, 20);
}

Test(log_store_readers, a_dead_reader_does_not_make_the_file_grow)
{
    struct log_model *model = model_create(1);
    model_append_conf(model, ENTRY_GENESIS, 10);
    foreign_reader_kill(foreign_reader_start(fixture_dir, 1));

    append_small_entries(model);
    cr_assert_lt(log_store_file_bytes(fixture_store), 2 * MIB);
    cr_assert_eq(log_store_report_foreign_reader(fixture_store), 0);
}

Test(log_store_readers, a_living_reader_that_makes_the_file_grow_is_reported_once)
{
    struct log_model *model = model_create(1);
    model_append_conf(model, ENTRY_GENESIS, 10);
    pid_t reader = foreign_reader_start(fixture_dir, 1);
    model_append(model, 1, 20);
    cr_assert_eq(log_store_report_foreign_reader(fixture_store), 0);

    append_small_entries(model);
    cr_assert_eq(log_store_report_foreign_reader(fixture_store), (uint32_t)reader);
    append_small_entries(model);
    cr_assert_eq(log_store_report_foreign_reader(fixture_store), 0);

    foreign_reader_kill(reader);
    uint64_t bytes = log_store_file_bytes(fixture_store);
    append_small_entries(model);
    cr_assert_lt(log_store_file_bytes(fixture_store), bytes + 2 * MIB);
}

Test(log_store_readers, dead_readers_do_not_use_up_the_slots)
{
    struct log_model *model = model_create(1);
    model_append_conf(model, ENTRY_GENESIS, 10);
    foreign_reader_kill(foreign_reader_start(fixture_dir, UINT32_MAX));
    model_assert_stored(model, "after the death of the readers");
}
