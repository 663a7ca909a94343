/* init.h - the directory with the keys of a cluster.
 *
 * Errors:     A function that returns false has printed the reason on standard error.
 * Thread:     one.
 */

#ifndef TRILITH_INIT_H
#define TRILITH_INIT_H

#include <limits.h>

#include "../common/cli.h"
#include "trilith/security/secret.h"

#define KEY_FILE_SECRET "secret"
#define KEY_FILE_CA "ca.pem"
#define KEY_FILE_TOKEN "root.token"

/* The paths of the files, and what is public about their content. */
struct key_files {
    char secret[PATH_MAX];
    char ca[PATH_MAX];
    char token[PATH_MAX];
    bool is_secret_new;
    bool has_open;
    uint32_t ids_count;
    char ids[SECRET_LINES_MAX][SECRET_ID_BYTES];
};

/* Creates the directory and the secret file unless they exist, and replaces the other two files. */
bool key_files_write(const char *dir, struct key_files *out_files);

#endif
