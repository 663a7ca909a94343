/* key_files.c - writes temporary secret files and loads credentials from them. */

#include "key_files.h"

#include <stdio.h>
#include <sys/stat.h>

static void write_secret(const struct key_files *files, const char *text)
{
    FILE *file = fopen(files->path, "w");
    TL_ASSERT(file != NULL);
    bool is_written = fputs(text, file) >= 0 && fclose(file) == 0;
    TL_ASSERT(is_written);
}

void key_files_open(struct key_files *files, const char *text)
{
    (void)umask(S_IRWXG | S_IRWXO); /* A group-writable secret file would be refused. */
    tmpdir_create(files->dir);
    (void)snprintf(files->path, sizeof files->path, "%s/secret", files->dir);
    write_secret(files, text);
    const struct credentials_options options = {
        .secret_file = files->path, .hosts = {KEY_FILES_HOST, "192.0.2.1"}, .hosts_count = 2};
    enum tl_err err = credentials_open(&options, &files->credentials, NULL);
    TL_ASSERT(err == TL_OK);
}

enum tl_err key_files_change(struct key_files *files, const char *text)
{
    write_secret(files, text);
    return credentials_reload(files->credentials, NULL);
}

void key_files_close(struct key_files *files)
{
    if (files->credentials == NULL) return;
    credentials_close(TL_TAKE(&files->credentials));
    tmpdir_destroy(files->dir);
}
