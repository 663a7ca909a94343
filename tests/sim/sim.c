/* sim.c - the main loop. It passes each event to the module that handles it, until the cluster has
 * recovered or a check has failed. */

#include "versions.h"

#include <inttypes.h>
#include <setjmp.h>
#include <signal.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>

/* The most events in a run of a small cluster. A longer run counts as a violation of liveness. */
#define EVENTS_MAX 5000000u

static sigjmp_buf abort_jump;

void sim_push(struct sim *sim, uint64_t time_ns, const struct sim_event *event)
{
    struct sim_event added = *event;
    added.time_ns = TL_MAX(time_ns, sim->now_ns);
    event_heap_push(&sim->heap, &added);
}

void sim_fail(struct sim *sim, const char *format, ...)
{
    if (sim->is_over) return;
    sim->is_over = true;
    struct sim_result *result = sim->result;
    result->is_violated = true;
    int count = snprintf(result->violation, sizeof result->violation,
                         "at %.6f s: ", (double)sim->now_ns / (double)SIM_S);
    va_list args;
    va_start(args, format);
    (void)vsnprintf(result->violation + count, sizeof result->violation - (size_t)count, format,
                    args);
    va_end(args);
    sim_trace(sim, "VIOLATION %s", result->violation);
}

static void trace_mix(struct sim *sim, const char *text, size_t count)
{
    uint64_t hash = sim->result->trace_hash ^ sim->now_ns;
    for (size_t i = 0; i < count; i++) {
        hash = (hash ^ (uint8_t)text[i]) * 0x100000001b3u;
    }
    sim->result->trace_hash = hash ^ (hash >> 29);
}

void sim_trace(struct sim *sim, const char *format, ...)
{
    if (!sim->options.has_trace) return;
    char line[512];
    va_list args;
    va_start(args, format);
    int count = vsnprintf(line, sizeof line, format, args);
    va_end(args);
    TL_ASSERT(count >= 0);
    trace_mix(sim, line, TL_MIN((size_t)count, sizeof line - 1));
    if (sim->options.is_traced) {
        printf("%12.6f %s\n", (double)sim->now_ns / (double)SIM_S, line);
        (void)fflush(stdout); /* a failed assertion must not lose buffered trace output */
    }
}

uint64_t sim_exponential(struct prng *prng, uint64_t mean_ns)
{
    if (mean_ns == 0) return 0;
    /* Approximate -ln(u) for a uniform random u in integers: the leading zeros give the whole part
     * of log2, and the fraction is interpolated linearly. Unlike libm, this gives the same result
     * on every machine. */
    uint64_t bits = prng_next(prng) | 1;
    uint64_t zeros = (uint64_t)__builtin_clzll(bits);
    uint64_t rest = (bits << zeros) >> 11;
    uint64_t fraction = rest - (1ull << 52);
    /* The negative binary logarithm of the random fraction, in thousandths. */
    uint64_t scaled = 1000 * (zeros + 1) - ((fraction * 1000) >> 52);
    return TL_MIN(mean_ns * 10, mean_ns / 1000 * scaled * 693 / 1000);
}

/* Returns whether events of this kind are held back while their process is paused. */
static bool is_of_process(uint32_t kind)
{
    return kind != EVENT_START && kind != EVENT_CRASH;
}

static void dispatch(struct sim *sim, const struct sim_event *event)
{
    if (event->kind <= EVENT_CRASH && event->kind != EVENT_FRAME &&
        event->kind != EVENT_BOOTSTRAP_ASK && event->kind != EVENT_BOOTSTRAP_REPLY) {
        host_on_event(sim, &sim->nodes[event->node], event);
    } else if (event->kind <= EVENT_REFUSED) {
        network_on_event(sim, event);
    } else if (event->kind <= EVENT_CLIENT_GIVE_UP) {
        workload_on_event(sim, event);
    } else if (event->kind == EVENT_STORM_END) {
        liveness_begin(sim);
    } else if (event->kind == EVENT_OPERATOR) {
        members_on_event(sim, event);
    } else if (event->kind == EVENT_DEPOSAL) {
        deposal_on_event(sim, event);
    } else if (event->kind == EVENT_ROLLBACK) {
        rollback_on_event(sim, event);
    } else if (event->kind == EVENT_UPGRADE) {
        upgrade_on_event(sim);
    } else if (event->kind == EVENT_WATCHER || event->kind == EVENT_WATCH_RESUME) {
        watchers_on_event(sim, event);
    } else if (event->kind == EVENT_CHECKPOINT) {
        checkpoints_on_event(sim, event);
    } else if (event->kind == EVENT_VERSIONS) {
        versions_on_event(sim, event);
    } else if (event->kind == EVENT_OUTAGE) {
        outages_on_event(sim);
    } else if (event->kind == EVENT_SURVEY) {
        replace_on_event(sim);
    } else if (event->kind == EVENT_LIVENESS_CHECK) {
        liveness_check(sim);
    } else {
        nemesis_on_event(sim, event);
    }
}

static void run_events(struct sim *sim)
{
    uint64_t events_max =
        EVENTS_MAX * (uint64_t)TL_MAX(sim->swarm.nodes_count / SIM_SMALL_NODES_MAX, 1u);
    struct sim_event event;
    while (!sim->is_over && event_heap_pop(&sim->heap, &event)) {
        TL_ASSERT(event.time_ns >= sim->now_ns);
        sim->now_ns = event.time_ns;
        if (event.node != SIM_WORLD && is_of_process(event.kind) &&
            sim->nodes[event.node].paused_until_ns > sim->now_ns) {
            /* A resumed process gets its timers first, and then the completions of its disk
             * operations in their original order. */
            bool is_late = event.kind == EVENT_LOG_DONE || event.kind == EVENT_FLUSH_DONE;
            uint64_t late_ns = is_late ? SIM_TELL_DELAY_NS / 2 : 0;
            sim_push(sim, sim->nodes[event.node].paused_until_ns + late_ns, &event);
            continue;
        }
        sim->result->counters.events++;
        if (sim->result->counters.events > events_max) {
            sim_fail(sim, "%" PRIu64 " events and no end", events_max);
        }
        dispatch(sim, &event);
    }
}

static void drop_events(struct sim *sim)
{
    struct sim_event event;
    while (event_heap_pop(&sim->heap, &event)) {
        if (event.kind == EVENT_FRAME || event.kind == EVENT_BOOTSTRAP_ASK ||
            event.kind == EVENT_BOOTSTRAP_REPLY) {
            buf_release(event.data);
        }
        workload_drop_event(&event);
    }
    event_heap_deinit(&sim->heap);
}

static void on_mirror_difference(void *context, const char *text)
{
    struct sim *sim = context;
    /* Closing the nodes compares the simulated logs with their LMDB copies once more, so violations
     * must still be recorded. */
    sim->is_over = sim->result->is_violated;
    sim_fail(sim, "%s", text);
}

static void maybe_begin_mirrors(struct sim *sim)
{
    if (sim->swarm.mirror_tail_bytes == 0) return;
    const struct mirror_options options = {
        .tail_bytes = sim->swarm.mirror_tail_bytes,
        .seed = sim->options.seed ^ 0x6c696d6974,
        .counters = &sim->result->counters,
        .on_difference = on_mirror_difference,
        .context = sim,
    };
    mirror_logs_begin(&options);
}

static void run(struct sim *sim)
{
    event_heap_init(&sim->heap);
    swarm_draw(&sim->swarm, &sim->options);
    prng_init(&sim->net_random, sim->options.seed ^ 0x6e6574);
    prng_init(&sim->disk_random, sim->options.seed ^ 0x6469736b);
    prng_init(&sim->fault_random, sim->options.seed ^ 0x6661756c74);
    prng_init(&sim->work_random, sim->options.seed ^ 0x776f726b);
    prng_init(&sim->more_random, sim->options.seed ^ 0x6d6f7265);
    prng_init(&sim->timed_random, sim->options.seed ^ 0x74696d6564);
    prng_init(&sim->drain_random, sim->options.seed ^ 0x647261696e);
    prng_init(&sim->apply_random, sim->options.seed ^ 0x6170706c79);
    prng_init(&sim->cross_random, sim->options.seed ^ 0x63726f7373);
    mem_disks_reset(sim->options.seed ^ 0x73746f7265);
    maybe_begin_mirrors(sim);
    oracle_init(sim);
    host_init(sim);
    clocks_init(sim);
    network_init(sim);
    workload_init(sim);
    members_init(sim);
    nemesis_init(sim);
    moments_init(sim);
    upgrade_init(sim);
    watchers_init(sim);
    checkpoints_init(sim);
    versions_init(sim);
    outages_init(sim);
    replace_init(sim);
    run_events(sim);
    sim->result->end_ns = sim->now_ns;
    host_deinit(sim);
    drop_events(sim);
    versions_deinit(sim);
    oracle_deinit(sim);
    workload_deinit(sim);
    members_deinit(sim);
    clocks_deinit(sim);
    watchers_deinit(sim);
    expiry_deinit(sim);
    serial_deinit(sim);
    free(sim->attempts);
    mem_disks_reset(0);
}

static void on_abort(int signal_number)
{
    (void)signal_number;
    siglongjmp(abort_jump, 1);
}

void sim_run(const struct sim_options *options, struct sim_result *out_result)
{
    *out_result = (struct sim_result){};
    struct sim *sim = calloc(1, sizeof *sim);
    TL_ASSERT(sim != NULL);
    sim->options = *options;
    sim->result = out_result;
    struct sigaction action = {.sa_handler = on_abort};
    struct sigaction before;
    (void)sigaction(SIGABRT, &action, &before);
    if (sigsetjmp(abort_jump, 1) == 0) {
        run(sim);
        free(sim);
    } else {
        /* The failed assertion has already printed its message on stderr. */
        sim->is_over = false;
        sim_fail(sim, "an assertion of the code under test failed");
    }
    (void)sigaction(SIGABRT, &before, NULL);
    mirror_logs_end();
}

void sim_counters_add(struct sim_counters *sum, const struct sim_counters *added)
{
#define SIM_COUNTER_ADD(name) sum->name += added->name;
    SIM_COUNTERS(SIM_COUNTER_ADD)
    SIM_ROLLBACK_COUNTERS(SIM_COUNTER_ADD)
    SIM_ZONES_COUNTERS(SIM_COUNTER_ADD)
#undef SIM_COUNTER_ADD
    version_counters_add(&sum->versions, &added->versions);
}
