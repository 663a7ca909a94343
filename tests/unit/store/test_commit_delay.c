/* Tests of the commit delay, with a model of the log writer, its disk and its clients. */

#include "tests/lib/unit.h"
#include "trilith/base/assert.h"
#include "trilith/store/commit_delay.h"

#define US 1000ull
#define MS 1000000ull
#define SECONDS 20u
#define SLICE_NS (100 * MS)
#define COMMIT_NS (300 * US)
#define RETURN_NS (100 * US) /* the interval at which clients send their next writes */

struct model {
    uint32_t slice_commits_max; /* the disk's limit of commits in a slice, or 0 */
    uint64_t commit_ns;         /* the duration of a commit under a smooth limit, or 0 */
    bool stalls_once;
    uint32_t clients_count; /* the clients that wait for each response */
    uint64_t interval_ns;   /* without such clients, the time between two entries */
    bool alternates;        /* true if every other request has two entries */
    uint64_t entry_bytes;
};

struct outcome {
    uint64_t commits_per_s;
    uint64_t entries_per_s;
    uint64_t waited_ns;
};

/* Returns the time at which a commit ends. */
static uint64_t commit_end_ns(const struct model *model, uint64_t number, uint64_t now_ns)
{
    static uint64_t slice, used_count;
    if (model->commit_ns != 0) return now_ns + model->commit_ns;
    if (number == 0 || now_ns / SLICE_NS != slice) used_count = 0;
    slice = now_ns / SLICE_NS;
    if (model->stalls_once && number == 1000) return now_ns + 2000 * MS;
    bool is_throttled = model->slice_commits_max != 0 && ++used_count >= model->slice_commits_max;
    return (is_throttled ? (slice + 1) * SLICE_NS : now_ns) + COMMIT_NS;
}

static struct outcome run(struct model model)
{
    struct commit_delay delay = {};
    uint64_t commits = 0, entries = 0, waited_ns = 0, began_ns = 0, ends_ns = 0;
    uint32_t idle = model.clients_count, queued = 0, running = 0, first_count = 0;
    for (uint64_t now_ns = MS; now_ns < SECONDS * 1000 * MS; now_ns += RETURN_NS) {
        if (model.interval_ns != 0) queued += now_ns % model.interval_ns == 0;
        if (idle > 0) {
            idle--;
            queued += model.alternates && commits % 2 == 0 ? 2 : 1;
        }

        if (running > 0 && now_ns >= ends_ns) {
            if (commit_delay_record_commit(&delay, began_ns, now_ns))
                commit_delay_expect(&delay, running + queued);
            idle += TL_MIN(running, model.clients_count);
            entries += running;
            running = 0;
        }
        if (running > 0 || queued == 0) continue;

        if (now_ns < commit_delay_deadline_ns(&delay, queued, queued * model.entry_bytes)) {
            if (first_count == 0) first_count = queued;
            waited_ns += RETURN_NS;
            continue;
        }
        if (first_count > 0) commit_delay_record_wait(&delay, queued > first_count);
        running = queued;
        queued = first_count = 0;
        began_ns = now_ns;
        ends_ns = commit_end_ns(&model, commits++, now_ns);
    }
    return (struct outcome){commits / SECONDS, entries / SECONDS, waited_ns};
}

Test(commit_delay, a_fast_disk_never_waits_even_after_a_stall)
{
    cr_assert_eq(run((struct model){.interval_ns = MS, .stalls_once = true}).waited_ns, 0);
    cr_assert_eq(run((struct model){.clients_count = 64, .stalls_once = true}).waited_ns, 0);
}

Test(commit_delay, a_single_client_never_waits)
{
    cr_assert_eq(run((struct model){.slice_commits_max = 60, .clients_count = 1}).waited_ns, 0);
}

/* The steps of a transaction across tablets look like several clients, of which some then leave. */
Test(commit_delay, useless_waits_become_rare)
{
    const struct model model = {.slice_commits_max = 60, .clients_count = 1, .alternates = true};
    cr_assert_lt(run(model).waited_ns, SECONDS * 10 * MS);
}

Test(commit_delay, a_few_clients_share_each_commit_and_do_not_wait_for_the_time_limit)
{
    struct outcome outcome = run((struct model){.slice_commits_max = 60, .clients_count = 4});
    cr_assert_gt(outcome.entries_per_s, 4 * 550);
}

Test(commit_delay, a_steady_load_leaves_most_of_a_limited_disk_free)
{
    struct outcome outcome = run((struct model){.slice_commits_max = 60, .interval_ns = MS});
    cr_assert_lt(outcome.commits_per_s, 200);
    cr_assert_geq(outcome.entries_per_s, 999);
}

/* At 3,000 IOPS, the five writes of a commit with one flush take 1.7 ms. */
Test(commit_delay, a_steady_load_does_not_saturate_a_cloud_volume)
{
    struct outcome outcome = run((struct model){.commit_ns = 1700 * US, .interval_ns = MS});
    cr_assert_lt(outcome.commits_per_s, 200);
    cr_assert_geq(outcome.entries_per_s, 999);
}

Test(commit_delay, large_entries_do_not_wait)
{
    const struct model model = {
        .slice_commits_max = 60, .interval_ns = MS, .entry_bytes = COMMIT_DELAY_BYTES};
    cr_assert_eq(run(model).waited_ns, 0);
}
