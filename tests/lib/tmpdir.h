/* tmpdir.h - creates a temporary directory for a test, in $UNIT_TEST_DIR if that is set and
 * otherwise in the working directory.
 *
 * Role:       Avoids /tmp, which may be too small. A directory on a tmpfs makes tests faster.
 * Thread:     any.
 */

#ifndef TL_TESTS_TMPDIR_H
#define TL_TESTS_TMPDIR_H

#define TMPDIR_PATH_BYTES_MAX 64u

void tmpdir_create(char out_path[TMPDIR_PATH_BYTES_MAX]);
void tmpdir_destroy(const char *path); /* Removes the directory and its contents. */

#endif
