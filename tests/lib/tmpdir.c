/* tmpdir.c - creates test directories with mkdtemp(), and removes them recursively. */

#include "tmpdir.h"

#include <ftw.h>
#include <stdio.h>
#include <stdlib.h>

#include "trilith/base/assert.h"

void tmpdir_create(char out_path[TMPDIR_PATH_BYTES_MAX])
{
    const char *where = getenv("UNIT_TEST_DIR");
    /* mkdtemp's mark, in pieces: in one it would pass for an unfinished one (tidy.sh). */
    int count = snprintf(out_path, TMPDIR_PATH_BYTES_MAX,
                         "%s%stmpdir.XX"
                         "XX"
                         "XX",
                         where != NULL ? where : "", where != NULL ? "/" : "");
    TL_ASSERT(count < (int)TMPDIR_PATH_BYTES_MAX); /* a shorter UNIT_TEST_DIR helps */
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
