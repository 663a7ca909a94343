/* run.c - the log of a seed, and the schedule of its two replicas. */

#include "random.h"

#include <stdlib.h>

#include "tests/lib/large_pages.h"

static void append_entry(struct run *run, struct buf *entry)
{
    size_t count = run->model.steps_count;
    struct entry_header header = {
        .group = GROUP, .index = count + 1, .term = 1, .time_us = ++run->time_us};
    entry_seal(entry, count > 0 ? entry_hash(run->log[count - 1].entry) : (struct hash128){},
               &header);

    run->log = model_grow(run->log, count, &run->log_capacity, sizeof *run->log);
    run->log[count] = (struct logged){.entry = entry};
    run->log_bytes += entry->count;
    REQUIRE_OK(model_apply(&run->model, entry));
}

void run_append(struct run *run, const struct command *command)
{
    if (!command_is_enabled(command, run->model.formats)) return;
    append_entry(run, command_encode(command));
    run->totals->commands[command->type]++;
    run->totals->statuses[model_step(&run->model, run->model.steps_count)->result.status]++;
}

void run_init(struct run *run, const char *dir, uint32_t old_page_bytes, uint8_t formats)
{
    model_init(&run->model);
    run->time_us = any_number(1, ENTRY_TIME_MAX_US / 2);

    /* The configuration is part of the state row, so its size matters too. */
    struct raft_conf conf = {
        .voters_count = 1, .voters = {1}, .learners_count = any_size(CLUSTER_MEMBERS_MAX) - 1};
    for (uint32_t i = 0; i < conf.learners_count; i++) conf.learners[i] = 2 + i;
    append_entry(run, conf_entry_create_first(&conf, formats));

    large_pages_set(old_page_bytes);
    for (uint32_t i = 0; i < TL_COUNT_OF(run->replicas); i++)
        replica_init(&run->replicas[i], run, dir, i);
    large_pages_set(0);
    compare_page_size(run->replicas[0].dir, old_page_bytes);
    compare_page_size(table_dir(run->replicas[0].table), old_page_bytes);
}

void run_finish(struct run *run)
{
    for (uint32_t i = 0; i < TL_COUNT_OF(run->replicas); i++) {
        replica_catch_up(&run->replicas[i]);
        replica_flush(&run->replicas[i], 0);
        replica_restart(&run->replicas[i]);
        replica_deinit(&run->replicas[i]);
    }
    for (size_t i = 0; i < run->model.steps_count; i++) buf_release(run->log[i].entry);
    free(run->log);
    version_counters_add(&run->totals->versions, &run->model.lasting.counters);
    model_deinit(&run->model);
}

/* The second replica lags, so it has larger flushes, and needs snapshots. */
void run_step_replicas(struct run *run)
{
    for (uint32_t i = 0; i < TL_COUNT_OF(run->replicas); i++) {
        struct replica *replica = &run->replicas[i];
        if (i > 0 && !one_in(4)) continue;
        if (one_in(i > 0 ? 6 : 30)) replica_install(replica, &run->replicas[1 - i]);

        replica_catch_up(replica);
        if (!one_in(4)) replica_flush(replica, below(VIEW_FROZEN_MAX + 1));
        if (one_in(10)) replica_toggle_history(replica);
        replica_step_history(replica);
        if (one_in(20)) compare_all(replica);
        if (one_in(40)) replica_install(replica, replica);
        if (one_in(40)) replica_restart(replica);
    }
}
