/* commit_delay.h - decides whether a commit of the log waits for more entries.
 *
 * Role:       A commit costs about five writes, however few entries it has. On a disk with few
 *             IOPS, commits that follow each other without a pause leave nothing for the tables.
 *             A commit therefore waits, like one with PostgreSQL's commit_delay, if two conditions
 *             hold:
 *
 *             - The disk is *congested*: entries have recently waited for the running commit about
 *               as long as the delay would make them wait. A fast disk has no delay.
 *             - More entries are expected. Those of the last commit and those that arrived during
 *               it were concurrent, and their clients will probably write again. So a single
 *               client never waits, and n clients wait only until all n entries have arrived. If
 *               entries arrive at a fixed rate, the expected number grows until the time limit
 *               ends each wait.
 * Thread:     pure.
 */

#ifndef TL_COMMIT_DELAY_H
#define TL_COMMIT_DELAY_H

#include <stdint.h>

#define COMMIT_DELAY_NS 6000000ull /* the longest wait, counted from the end of the last commit */
#define COMMIT_DELAY_BYTES (256u * 1024u) /* the size from which a commit's fixed cost is small */
#define COMMIT_DELAY_CONGESTED_NS 60000000000ull /* the time for which congestion is remembered */

/* The state begins as a zeroed struct. */
struct commit_delay {
    uint64_t window_ns;          /* the start of the current window of measurement */
    uint64_t squares_us2;        /* the sum of the squared durations of the window's commits */
    uint32_t slow_windows_count; /* the number of consecutive windows with long waits */
    uint64_t congested_until_ns;
    uint64_t ended_ns;       /* the end of the last commit */
    uint32_t expected_count; /* the number of entries for which the next commit waits */
    uint32_t skips_count;    /* the number of further commits that do not wait */
    uint32_t backoff_count;  /* the value of skips_count after the next useless wait */
};

/* Records the times of a commit. Returns true if the next commit may wait; the caller then calls
 * commit_delay_expect(). */
bool commit_delay_record_commit(struct commit_delay *delay, uint64_t began_ns, uint64_t ended_ns);
/* Sets the number of entries that were in the last commit or queued at its end. */
void commit_delay_expect(struct commit_delay *delay, uint32_t entries_count);
/* Returns the time until which a commit of this size waits for more entries, or 0. */
uint64_t commit_delay_deadline_ns(const struct commit_delay *delay, uint32_t entries_count,
                                  uint64_t bytes);
/* Records whether a wait has added entries to its commit. Useless waits become rare. */
void commit_delay_record_wait(struct commit_delay *delay, bool has_gained);

#endif
