/* key_files.h - creates a temporary file with a cluster secret, and loads credentials from it.
 *
 * Thread:     the test's.
 */

#ifndef TL_TESTS_KEY_FILES_H
#define TL_TESTS_KEY_FILES_H

#include "tmpdir.h"
#include "trilith/security/credentials.h"

#define SECRET_A "000102030405060708090a0b0c0d0e0f101112131415161718191a1b1c1d1e1f"
#define SECRET_B "bbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbb"
/* The expected values derived from the test secrets were computed with Python's hmac module. */
#define SECRET_A_ID "b1603d4f0a05e772daa173b6664d0a3c"
#define SECRET_A_ROOT "trl_b778d3b66bcdd6c70199bc180f762a68fa6e0de6a3b4ea4dbcc95d0436e2b1e6"
#define KEY_FILES_HOST "node.example"

struct key_files {
    char dir[TMPDIR_PATH_BYTES_MAX];
    char path[TMPDIR_PATH_BYTES_MAX + 8];
    struct credentials *credentials;
};

/* Writes the secret file, and opens credentials for the host KEY_FILES_HOST. */
void key_files_open(struct key_files *files, const char *text);
/* Replaces the secret file, and returns the result of credentials_reload(). */
enum tl_err key_files_change(struct key_files *files, const char *text);
void key_files_close(struct key_files *files);

#endif
