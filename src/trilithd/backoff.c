/* backoff.c - counts storage failures and crashes across restarts.
 *
 * The length of the file is the number of failures, and its modification time is that of the last
 * failure. The file has no data blocks, so a full disk does not prevent the counting.
 */

#include "backoff.h"

#include <fcntl.h>
#include <limits.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>

#include "trilith/base/log.h"
#include "trilith/base/variables.h"
#include "trilith/store/data_dir.h"

/* Restarts after the first failures are not delayed, because they repair some kinds of damage. */
#define UNDELAYED_FAILURES_MAX 2u
#define FIRST_DELAY_S 10u
#define DELAY_S_MAX 300u
/* A series of failures ends after this long without one. */
#define SERIES_GAP_S_MAX (3 * DELAY_S_MAX)

static char path[PATH_MAX];

void backoff_init(const char *data_dir)
{
    const char *dir = variables_get("RUNTIME_DIRECTORY");
    if (dir == NULL) dir = data_dir;
    (void)text_format(path, sizeof path, "%s/" DATA_DIR_FAILURES_NAME, dir);
}

/* Returns the seconds since the last failure; 0 if the clock has gone back since then. */
static time_t age_s_of(const struct stat *status)
{
    time_t now_s = time(NULL);
    return now_s > status->st_mtime ? now_s - status->st_mtime : 0;
}

void backoff_count_failure(void)
{
    int fd = open(path, O_WRONLY | O_CREAT | O_NOFOLLOW | O_NONBLOCK | O_CLOEXEC, 0600);
    if (fd < 0) return;
    struct stat status;
    if (fstat(fd, &status) == 0) {
        bool continues_series = age_s_of(&status) <= SERIES_GAP_S_MAX;
        (void)!ftruncate(fd, continues_series ? status.st_size + 1 : 1);
        (void)futimens(fd, NULL); /* record the time even if the length is unchanged */
    }
    (void)close(fd);
}

void backoff_reset(void)
{
    (void)unlink(path); /* usually the file does not exist */
}

uint32_t backoff_delay_s(uint32_t delay_s_max, uint32_t *out_failures_count)
{
    struct stat status;
    *out_failures_count = 0;
    if (stat(path, &status) != 0) return 0;
    uint32_t count = (uint32_t)TL_MIN(status.st_size, (off_t)UINT32_MAX);
    *out_failures_count = count;
    if (count <= UNDELAYED_FAILURES_MAX) return 0;
    uint32_t doublings_count = TL_MIN(count - UNDELAYED_FAILURES_MAX - 1, 16u);
    uint32_t delay_s = TL_MIN(FIRST_DELAY_S << doublings_count, TL_MIN(delay_s_max, DELAY_S_MAX));
    time_t age_s = age_s_of(&status);
    return age_s < delay_s ? delay_s - (uint32_t)age_s : 0;
}
