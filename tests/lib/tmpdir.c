/* tmpdir.c - creates test directories with mkdtemp(), and removes them recursively. */

#include "tmpdir.h"

#include <ftw.h>
#include <stdio.h>
#include <stdlib.h>

#include "trilith/base/assert.h"

void tmpdir_create(char out_path[TMPDIR_PATH_BYTES_MAX])
{
    const char *where = getenv("UNIT_TEST_DIR");
    /* The mkdtemp() template is split so that tidy.sh does not take it for a marker of unfinished
     * work. */
    int count = snprintf(out_path, TMPDIR_PATH_BYTES_MAX,
                         "%s%stmpdir.XX"
                         "XX"
                         "XX",
                         where != NULL ? where : "", where != NULL ? "/" : "");
    /* If the path is too long, set a shorter UNIT_TEST_DIR. */
    TL_ASSERT(count < (int)TMPDIR_PATH_BYTES_MAX);
    char *made = mkdtemp(out_path);
    TL_ASSERT(made != NULL);
}

static int remove_one(const char *path, const struct stat *status, int type, struct FTW *place)
{
    (void)status;
    (void)type;
    (void)place;
    return remove(path);
}

void tmpdir_destroy(const char *path)
{
    int rc = nftw(path, remove_one, 8, FTW_DEPTH | FTW_PHYS);
    TL_ASSERT(rc == 0);
}
