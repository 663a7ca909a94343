/* main.c - trilith-random: runs each seed in a process of its own, and names a seed that fails. */

#include "random.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

#include "trilith/wire/formats.h"

#define SEED_SECONDS_MAX 900u    /* the time after which a seed counts as hanging */
#define COVERING_SEEDS_MIN 1000u /* this many seeds must reach every command and status */
#define VERSIONS_SEEDS_MIN 200u  /* this many seeds must raise every counter of --versions */
#define DELETIONS_EVERY 4u       /* the seeds of --versions that this divides delete large ranges */

struct options {
    uint64_t seed;
    uint64_t seeds_count;
    uint64_t seconds;
    uint64_t old_page_bytes;
    bool is_queue;
    bool has_versions;
};

static bool parse_options(char **arguments, struct options *options)
{
    for (; *arguments != NULL; arguments++) {
        if (strcmp(*arguments, "--queue") == 0) {
            options->is_queue = true;
            continue;
        }
        if (strcmp(*arguments, "--versions") == 0) {
            options->has_versions = true;
            continue;
        }
        uint64_t *number = NULL;
        if (strcmp(*arguments, "--seed") == 0) number = &options->seed;
        if (strcmp(*arguments, "--seeds") == 0) number = &options->seeds_count;
        if (strcmp(*arguments, "--seconds") == 0) number = &options->seconds;
        if (strcmp(*arguments, "--old-pages") == 0) number = &options->old_page_bytes;
        if (number == NULL || *++arguments == NULL) return false;
        char *end;
        *number = strtoull(*arguments, &end, 10);
        if (end == *arguments || *end != '\0') return false;
    }
    uint64_t bytes = options->old_page_bytes;
    return bytes == 0 || bytes == 4 * KIB || bytes == 16 * KIB || bytes == 32 * KIB;
}

static void run_seed(const struct options *options, const char *dir, struct totals *totals)
{
    prng_init(&random_source, options->seed);
    uint64_t page_bytes = one_in(6) && !options->is_queue ? ONE_OF(16 * KIB, 32 * KIB) : 0;
    if (options->old_page_bytes != 0) page_bytes = options->old_page_bytes;

    struct run run = {.totals = totals, .has_versions = options->has_versions};
    run.clock_us = UINT64_C(1800000000) * 1000000;
    uint64_t formats =
        one_in(4) ? FORMATS_OLDEST + below(FORMATS_NEWEST - FORMATS_OLDEST) : FORMATS_NEWEST;
    bool has_deletions = options->has_versions && options->seed % DELETIONS_EVERY == 0;
    run_init(&run, dir, (uint32_t)page_bytes, has_deletions ? FORMATS_NEWEST : (uint8_t)formats);
    if (has_deletions) {
        generate_deletions(&run, options->seed / DELETIONS_EVERY);
    } else {
        (options->is_queue ? generate_queue : generate_mixture)(&run);
    }
    run_finish(&run);
}

static bool seed_passes(const char *program, const struct options *options, struct totals *totals)
{
    char dir[TMPDIR_PATH_BYTES_MAX];
    tmpdir_create(dir);
    pid_t child = fork();
    if (child == 0) {
        alarm(SEED_SECONDS_MAX);
        run_seed(options, dir, totals);
        exit(0);
    }

    int status;
    TL_ASSERT(child > 0 && waitpid(child, &status, 0) == child);
    tmpdir_destroy(dir);
    if (status == 0) return true;
    printf("seed %" PRIu64 " failed (%s). Again: %s --seed %" PRIu64 "%s", options->seed,
           WIFSIGNALED(status) ? strsignal(WTERMSIG(status)) : "exit status", program,
           options->seed, options->is_queue ? " --queue" : "");
    if (options->has_versions) printf(" --versions");
    if (options->old_page_bytes != 0) printf(" --old-pages %" PRIu64, options->old_page_bytes);
    printf("\n");
    return false;
}

/* Prints counts[1 ... last] except counts[skipped], and returns whether none is 0. */
static bool print_counts(const char *title, const uint64_t *counts, uint32_t last, uint32_t skipped)
{
    bool has_all = true;
    printf("%s:", title);
    for (uint32_t i = 1; i <= last; i++) {
        if (i == skipped) continue;
        printf(" %u=%" PRIu64, i, counts[i]);
        has_all &= counts[i] > 0;
    }
    printf("\n");
    return has_all;
}

/* Prints the counters of --versions, and returns whether none is 0. */
static bool print_version_counters(const struct version_counters *counters)
{
    bool has_all = true;
#define VERSION_COUNTER_PRINT(name)                         \
    printf("%-22s %10" PRIu64 "\n", #name, counters->name); \
    has_all &= counters->name > 0;
    VERSION_COUNTERS(VERSION_COUNTER_PRINT)
    VERSION_LIMIT_COUNTERS(VERSION_COUNTER_PRINT)
#undef VERSION_COUNTER_PRINT
    return has_all;
}

int main(int argc, char **argv)
{
    struct options options = {.seed = 1, .seeds_count = 1};
    if (argc < 1 || !parse_options(argv + 1, &options)) {
        bool is_help = argc == 2 && (strcmp(argv[1], "-h") == 0 || strcmp(argv[1], "--help") == 0);
        fprintf(is_help ? stdout : stderr,
                "usage: trilith-random [--seed FIRST] [--seeds COUNT] [--seconds TIME] [--queue]\n"
                "                      [--versions] [--old-pages 4096|16384|32768]\n");
        return is_help ? 0 : 2;
    }

    struct totals *totals =
        mmap(NULL, sizeof *totals, PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0);
    TL_ASSERT(totals != MAP_FAILED);
    uint64_t count = 0;
    time_t end = time(NULL) + (time_t)options.seconds;
    for (; count < options.seeds_count || time(NULL) < end; count++, options.seed++) {
        if (!seed_passes(argv[0], &options, totals)) return 1;
    }

    bool has_all = print_counts("commands by type", totals->commands, COMMAND_RELEASE, COMMAND_GET);
    has_all &= print_counts("results by status", totals->statuses, KV_STATUS_LAST, KV_FOUND);
    printf("%" PRIu64 " flushes, %" PRIu64 " failed splits, %" PRIu64 " snapshots, %" PRIu64
           " defrags, %" PRIu64 " restarts\n",
           totals->flushes, totals->rebuilds, totals->snapshots, totals->defrags, totals->restarts);
    printf("%" PRIu64 " histories grown, %" PRIu64 " shrunk\n", totals->growths, totals->shrinks);
    has_all &= totals->growths > 0 && totals->shrinks > 0;
    if (options.has_versions) has_all = print_version_counters(&totals->versions);
    uint64_t covering_count = options.has_versions ? VERSIONS_SEEDS_MIN : COVERING_SEEDS_MIN;
    if (!has_all && !options.is_queue && count >= covering_count) {
        printf("a count is 0, but this many seeds must reach every case\n");
        return 1;
    }
    printf("%" PRIu64 " seeds from %" PRIu64 ": no failure\n", count, options.seed - count);
    return 0;
}
