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

struct options {
    uint64_t seed;
    uint64_t seeds_count;
    uint64_t seconds;
    uint64_t old_page_bytes;
    bool is_queue;
};

static bool parse_options(char **arguments, struct options *options)
{
    for (; *arguments != NULL; arguments++) {
        if (strcmp(*arguments, "--queue") == 0) {
            options->is_queue = true;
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

    struct run run = {.totals = totals};
    uint64_t formats = one_in(4) ? ONE_OF(FORMATS_OLDEST, FORMATS_PREVIOUS) : FORMATS_NEWEST;
    run_init(&run, dir, (uint32_t)page_bytes, (uint8_t)formats);
    (options->is_queue ? generate_queue : generate_mixture)(&run);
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

int main(int argc, char **argv)
{
    struct options options = {.seed = 1, .seeds_count = 1};
    if (argc < 1 || !parse_options(argv + 1, &options)) {
        bool is_help = argc == 2 && (strcmp(argv[1], "-h") == 0 || strcmp(argv[1], "--help") == 0);
        fprintf(is_help ? stdout : stderr,
                "usage: trilith-random [--seed FIRST] [--seeds COUNT] [--seconds TIME] [--queue]\n"
                "                      [--old-pages 4096|16384|32768]\n");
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
    if (!has_all && !options.is_queue && count >= COVERING_SEEDS_MIN) {
        printf("a count is 0, but this many seeds must reach every case\n");
        return 1;
    }
    printf("%" PRIu64 " seeds from %" PRIu64 ": no failure\n", count, options.seed - count);
    return 0;
}
