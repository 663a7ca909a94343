/* main.c - trilith-sim, which runs one cluster simulation for each random seed.
 *
 * Usage: trilith-sim [--seed N] [--seeds COUNT] [--profile NAME] [--nodes COUNT] [--trace]
 *                    [--verbose]
 *
 * --nodes sets the size of the cluster in the profile `zones`.
 *
 * Every 20th seed is run twice to check that it is deterministic. That begins with the first seed,
 * except in the profiles `zones`, `lasting` and `exchange`, whose runs are long. The exit code is 0
 * if all checks pass, 1 if a check fails, and 2 for wrong arguments.
 */

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "sim.h"

#define REPEAT_EVERY 20u
/* A batch of at least this many seeds must raise each of SIM_COUNTERS above zero. */
#define COVERAGE_SEEDS_MIN 2000u
/* A batch of the profile "rollback" with at least this many must raise SIM_ROLLBACK_COUNTERS. */
#define ROLLBACK_COVERAGE_SEEDS_MIN 100u
/* A batch of the profile "versions" with at least this many must raise that profile's counters. */
#define VERSIONS_COVERAGE_SEEDS_MIN 100u

struct arguments {
    struct sim_options options;
    uint64_t seeds_count;
    bool is_verbose;
};

static int usage(int argc, char **argv)
{
    bool is_help = argc == 2 && (strcmp(argv[1], "-h") == 0 || strcmp(argv[1], "--help") == 0);
    fprintf(is_help ? stdout : stderr,
            "usage: trilith-sim [--seed N] [--seeds COUNT] [--profile NAME] [--nodes COUNT] "
            "[--trace] [--verbose]\n"
            "--nodes needs --profile zones, and a count from %u to %u.\n",
            SIM_ZONES_NODES_MIN, SIM_NODES_MAX);
    return is_help ? 0 : 2;
}

static bool parse_number(const char *text, uint64_t *out_number)
{
    char *end = NULL;
    if (text == NULL) return false;
    *out_number = strtoull(text, &end, 10);
    return *text != '\0' && *end == '\0';
}

static bool has_profile(const struct sim_options *options, const char *name)
{
    return options->profile != NULL && strcmp(options->profile, name) == 0;
}

static bool parse(int argc, char **argv, struct arguments *arguments)
{
    *arguments = (struct arguments){.options = {.seed = 1}, .seeds_count = 1};
    for (int i = 1; i < argc; i++) {
        const char *value = i + 1 < argc ? argv[i + 1] : NULL;
        uint64_t number = 0;
        if (strcmp(argv[i], "--trace") == 0) {
            arguments->options.is_traced = true;
            continue;
        }
        if (strcmp(argv[i], "--verbose") == 0) {
            arguments->is_verbose = true;
            continue;
        }
        if (strcmp(argv[i], "--profile") == 0 && value != NULL && sim_profile_exists(value)) {
            arguments->options.profile = value;
        } else if (!parse_number(value, &number)) {
            return false;
        } else if (strcmp(argv[i], "--seed") == 0) {
            arguments->options.seed = number;
        } else if (strcmp(argv[i], "--seeds") == 0) {
            arguments->seeds_count = number;
        } else if (strcmp(argv[i], "--nodes") == 0) {
            if (number < SIM_ZONES_NODES_MIN || number > SIM_NODES_MAX) return false;
            arguments->options.nodes_count = (uint32_t)number;
        } else {
            return false;
        }
        i++;
    }
    return arguments->options.nodes_count == 0 || has_profile(&arguments->options, "zones");
}

static void print_violation(const struct sim_options *options, const struct sim_result *result)
{
    printf("seed %" PRIu64 ": %s\n", options->seed, result->violation);
    printf("replay: trilith-sim --seed %" PRIu64 " --trace", options->seed);
    if (options->profile != NULL) printf(" --profile %s", options->profile);
    if (options->nodes_count > 0) printf(" --nodes %u", options->nodes_count);
    printf("\n");
}

static bool is_repeatable(const struct sim_options *options, const struct sim_result *result)
{
    struct sim_options again_options = *options;
    again_options.is_traced = false;
    struct sim_result again;
    sim_run(&again_options, &again);
    if (again.trace_hash == result->trace_hash) return true;
    printf("seed %" PRIu64 ": two runs differ, traces %016" PRIx64 " and %016" PRIx64 "\n",
           options->seed, result->trace_hash, again.trace_hash);
    return false;
}

/* Prints a counter. Returns false if it is 0 although the batch must raise it. */
static bool print_counter(const char *name, uint64_t count, bool must_cover)
{
    printf("%-20s %12" PRIu64 "\n", name, count);
    return !must_cover || count > 0;
}

/* Prints the counters of a batch. Returns false if a counter that the batch must raise is 0. */
static bool print_counters(const struct sim_counters *sum, const struct arguments *arguments)
{
    const struct sim_options *options = &arguments->options;
    bool must_cover = options->profile == NULL && arguments->seeds_count >= COVERAGE_SEEDS_MIN;
    bool is_covered = true;
#define SIM_COUNTER_PRINT(name) is_covered &= print_counter(#name, sum->name, must_cover);
    SIM_COUNTERS(SIM_COUNTER_PRINT)
    if (has_profile(options, "zones")) {
        SIM_ZONES_COUNTERS(SIM_COUNTER_PRINT)
    }
    if (has_profile(options, "rollback")) {
        must_cover = arguments->seeds_count >= ROLLBACK_COVERAGE_SEEDS_MIN;
        SIM_ROLLBACK_COUNTERS(SIM_COUNTER_PRINT)
    }
    if (has_profile(options, "versions")) {
        const struct version_counters *versions = &sum->versions;
        must_cover = arguments->seeds_count >= VERSIONS_COVERAGE_SEEDS_MIN;
#define VERSION_COUNTER_PRINT(name) is_covered &= print_counter(#name, versions->name, must_cover);
        VERSION_COUNTERS(VERSION_COUNTER_PRINT)
        VERSION_TABLET_COUNTERS(VERSION_COUNTER_PRINT)
#undef VERSION_COUNTER_PRINT
    }
#undef SIM_COUNTER_PRINT
    if (!is_covered) printf("a counter is 0: this batch has not tested everything\n");
    return is_covered;
}

int main(int argc, char **argv)
{
    struct arguments arguments;
    if (!parse(argc, argv, &arguments)) return usage(argc, argv);
    struct sim_options options = arguments.options;
    struct sim_counters sum = {};
    for (uint64_t i = 0; i < arguments.seeds_count; i++) {
        options.seed = arguments.options.seed + i;
        bool is_long = has_profile(&options, "zones") || has_profile(&options, "lasting") ||
                       has_profile(&options, "exchange");
        bool is_repeated = (is_long ? options.seed : i) % REPEAT_EVERY == 0;
        options.has_trace = is_repeated || options.is_traced || arguments.is_verbose;
        struct sim_result result;
        sim_run(&options, &result);
        sim_counters_add(&sum, &result.counters);
        if (arguments.is_verbose) {
            printf("seed %" PRIu64 " trace %016" PRIx64 " events %" PRIu64 " end %.3f s\n",
                   options.seed, result.trace_hash, result.counters.events,
                   (double)result.end_ns / 1e9);
            (void)fflush(stdout);
        }
        if (result.is_violated) {
            print_violation(&options, &result);
            return 1;
        }
        if (is_repeated && !is_repeatable(&options, &result)) return 1;
    }
    bool is_covered = print_counters(&sum, &arguments);
    printf("%" PRIu64 " seeds from %" PRIu64 ": no violation\n", arguments.seeds_count,
           arguments.options.seed);
    return is_covered ? 0 : 1;
}
