/* Tests that a blocked stderr stalls neither the node nor its shutdown, and that log lines are
 * dropped only as a whole. */

#include <stdio.h>
#include <string.h>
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
