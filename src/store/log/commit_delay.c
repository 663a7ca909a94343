/* commit_delay.c - decides whether a commit of the log waits for more entries. */

#include "trilith/store/commit_delay.h"

#include "trilith/base/assert.h"

/* The disk is congested if the mean wait for the running commit reaches CONGESTED_WAIT_US in
 * several consecutive windows. A window ends with a commit, so a single stall counts once. */
#define WINDOW_NS 250000000ull
#define CONGESTED_WINDOWS_COUNT 4u
#define CONGESTED_WAIT_US 750u /* below the wait of 0.8 to 1 ms if commits use up 3,000 IOPS */
#define COMMIT_US_MAX 1000000u /* the limit that keeps the sum of squares from overflowing */

#define BACKOFF_COUNT_MAX 1024u

/* Measures the mean time for which an entry that arrives at a random moment waits for the running
 * commit. The mean duration of commits would not do: a throttled disk completes most of them
 * quickly, and then stalls. */
static void measure(struct commit_delay *delay, uint64_t began_ns, uint64_t ended_ns)
{
    uint64_t spent_us = TL_MIN((ended_ns - began_ns) / 1000, COMMIT_US_MAX);
    delay->squares_us2 += spent_us * spent_us;
    if (ended_ns < delay->window_ns + WINDOW_NS) return;

    uint64_t wait_us = delay->squares_us2 / 2 / ((ended_ns - delay->window_ns) / 1000);
    delay->slow_windows_count = wait_us >= CONGESTED_WAIT_US ? delay->slow_windows_count + 1 : 0;
    if (delay->slow_windows_count >= CONGESTED_WINDOWS_COUNT)
        delay->congested_until_ns = ended_ns + COMMIT_DELAY_CONGESTED_NS;
    delay->window_ns = ended_ns;
    delay->squares_us2 = 0;
}

bool commit_delay_record_commit(struct commit_delay *delay, uint64_t began_ns, uint64_t ended_ns)
{
    TL_ASSERT(began_ns <= ended_ns);
    measure(delay, began_ns, ended_ns);
    delay->ended_ns = ended_ns;
    delay->expected_count = 0;
    if (delay->skips_count == 0) return ended_ns < delay->congested_until_ns;
    delay->skips_count--;
    return false;
}

void commit_delay_expect(struct commit_delay *delay, uint32_t entries_count)
{
    delay->expected_count = entries_count;
}

uint64_t commit_delay_deadline_ns(const struct commit_delay *delay, uint32_t entries_count,
                                  uint64_t bytes)
{
    /* A commit without entries stores a vote or a table switch, for which no client follows. */
    bool waits =
        entries_count > 0 && entries_count < delay->expected_count && bytes < COMMIT_DELAY_BYTES;
    return waits ? delay->ended_ns + COMMIT_DELAY_NS : 0;
}

void commit_delay_record_wait(struct commit_delay *delay, bool has_gained)
{
    if (has_gained) {
        delay->backoff_count /= 2;
    } else {
        delay->skips_count = delay->backoff_count;
        delay->backoff_count = TL_MIN(4 * delay->backoff_count + 4, BACKOFF_COUNT_MAX);
    }
}
