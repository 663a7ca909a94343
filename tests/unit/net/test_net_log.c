/* Tests that a blocked stderr stalls neither the node nor its shutdown, and that log lines are
 * dropped only as a whole. Also tests the outcomes of batches. */

#include <stdio.h>
#include <string.h>
#include <sys/resource.h>
#include <unistd.h>

#include "tests/lib/unit.h"
#include "trilith/base/log.h"
#include "trilith/net/log_relay.h"

#define LINES_COUNT 5000u /* more log lines than fit into two pipe buffers */

/* Reads `count` log lines and checks that each line is complete. */
static void read_lines(int fd, uint64_t count)
{
    FILE *stream = fdopen(fd, "r");
    char line[4096];
    for (uint64_t i = 0; i < count; i++) {
        cr_assert_not_null(fgets(line, sizeof line, stream));
        cr_assert_not_null(strstr(line, " event=tick number="), "%s", line);
        cr_assert_eq(line[strlen(line) - 1], '\n');
    }
    (void)fclose(stream);
}

Test(net_log, a_stream_that_is_not_read_stops_nothing, .timeout = 600)
{
    int ends[2];
    cr_assert_eq(pipe(ends), 0);
    int saved = dup(STDERR_FILENO);
    cr_assert_eq(dup2(ends[1], STDERR_FILENO), STDERR_FILENO);
    (void)close(ends[1]);
    enum tl_err err = log_relay_start();
    for (uint32_t i = 0; i < LINES_COUNT; i++) log_event(LOG_LEVEL_INFO, "tick", "number=%u", i);
    log_flush();
    uint64_t dropped_count = log_dropped_count();
    if (dropped_count < LINES_COUNT) read_lines(ends[0], LINES_COUNT - dropped_count);
    (void)dup2(saved, STDERR_FILENO);
    cr_assert_eq(err, TL_OK);
    cr_assert_gt(dropped_count, 0, "the pipes held everything");
    cr_assert_lt(dropped_count, LINES_COUNT);
}

static enum log_batch_state write_batch(const char *text)
{
    struct strbuf lines = {};
    strbuf_add(&lines, bytes_of(text));
    log_relay_begin_batch(&lines, NULL, NULL);
    enum log_batch_state state;
    while ((state = log_relay_poll_batch()) == LOG_BATCH_PENDING) (void)usleep(1000);
    return state;
}

/* The limit on a file's size stands for a full disk. */
Test(net_log, a_batch_that_is_cut_off_fails_and_the_next_begins_a_line, .timeout = 600)
{
    FILE *file = tmpfile();
    cr_assert_not_null(file);
    struct rlimit usual;
    cr_assert_eq(getrlimit(RLIMIT_FSIZE, &usual), 0);
    cr_assert_eq(log_relay_start(), TL_OK);

    int saved = dup(STDERR_FILENO);
    cr_assert_eq(dup2(fileno(file), STDERR_FILENO), STDERR_FILENO);
    (void)setrlimit(RLIMIT_FSIZE, &(struct rlimit){.rlim_cur = 9, .rlim_max = usual.rlim_max});
    enum log_batch_state first = write_batch("first\n");
    enum log_batch_state second = write_batch("second\n");
    (void)setrlimit(RLIMIT_FSIZE, &usual);
    enum log_batch_state third = write_batch("third\n");
    log_flush();
    (void)dup2(saved, STDERR_FILENO);

    cr_assert_eq(first, LOG_BATCH_WRITTEN);
    cr_assert_eq(second, LOG_BATCH_FAILED);
    cr_assert_eq(third, LOG_BATCH_WRITTEN);
    char text[32] = "";
    cr_assert_gt(pread(fileno(file), text, sizeof text - 1, 0), 0);
    cr_assert_str_eq(text, "first\nsec\nthird\n");
    (void)fclose(file);
}
