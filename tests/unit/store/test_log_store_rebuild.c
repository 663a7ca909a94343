/* Tests that rebuilding a log either keeps the vote and all needed entries, or leaves the old file
 * in place. */

#include <stdio.h>
#include <stdlib.h>

#include "log_store_fixture.h"
#include "tests/lib/unit.h"
#include "trilith/store/log_rebuild.h"

#define PAGE_BYTES 4096u
#define FILE_BYTES_MAX (1024u * PAGE_BYTES)
#define ENTRIES_COUNT 200u
#define FLUSHED_INDEX 150u

static struct log_model *model;

TestSuite(log_rebuild, .init = fixture_setup, .fini = fixture_teardown, .timeout = 600);

static bool get_flushed(void *context, raft_group group, uint64_t number, struct raft_base *out)
{
    (void)context;
    (void)group;
    (void)number;
    struct entry_header header;
    cr_assert_eq(entry_decode(buf_bytes(model->entries[FLUSHED_INDEX]), &header), TL_OK);
    *out = (struct raft_base){
        .index = header.index, .term = header.term, .hash = header.hash, .time_us = header.time_us};
    return true;
}

static FILE *open_data(const char *mode)
{
    char path[sizeof fixture_dir + 16];
    (void)snprintf(path, sizeof path, "%s/data.mdb", fixture_dir);
    FILE *file = fopen(path, mode);
    cr_assert_not_null(file);
    return file;
}

static size_t read_data(uint8_t *out_bytes)
{
    FILE *file = open_data("r");
    size_t count = fread(out_bytes, 1, FILE_BYTES_MAX, file);
    cr_assert(feof(file));
    cr_assert_eq(fclose(file), 0);
    return count;
}

static void write_data(const uint8_t *bytes, size_t count)
{
    FILE *file = open_data("w");
    cr_assert_eq(fwrite(bytes, 1, count, file), count);
    cr_assert_eq(fclose(file), 0);
}

Test(log_rebuild, a_zeroed_page_loses_neither_the_vote_nor_a_needed_entry)
{
    model = model_create(0);
    model_append_conf(model, ENTRY_GENESIS, 50);
    model->hard_state.vote = 7;
    model_append(model, ENTRIES_COUNT - 11, 300);
    model_append(model, 10, 3000);
    log_store_close(TL_TAKE(&fixture_store));
    static uint8_t intact[FILE_BYTES_MAX], damaged[FILE_BYTES_MAX], afterwards[FILE_BYTES_MAX];
    size_t count = read_data(intact);
    uint32_t refused_count = 0;
    uint32_t shortened_count = 0;
    for (size_t at = 0; at < count; at += PAGE_BYTES) {
        memcpy(damaged, intact, count);
        memset(damaged + at, 0, PAGE_BYTES);
        if (memcmp(damaged + at, intact + at, PAGE_BYTES) == 0) continue;
        write_data(damaged, count);
        struct log_rebuild rebuild = {.options = fixture_options, .get_flushed = get_flushed};
        enum tl_err err = log_rebuild_run(&rebuild, &fixture_fault);
        if (err != TL_OK) {
            cr_assert_eq(err, TL_ERR_CORRUPT, "%s", fixture_fault.reason);
            cr_assert(read_data(afterwards) == count && memcmp(afterwards, damaged, count) == 0);
            refused_count++;
            continue;
        }
        model->base = (struct raft_base){};
        if (rebuild.shortened_groups != 0) shortened_count += get_flushed(NULL, 0, 0, &model->base);
        fixture_open();
        model_assert_stored(model, "after a rebuild");
        log_store_close(TL_TAKE(&fixture_store));
    }
    cr_assert_geq(refused_count, 15);
    cr_assert_geq(shortened_count, 10);
}
