/* system.c - helpers for files, programs and the terminal; see cli.h. */

#include <ftw.h>
#include <limits.h>
#include <string.h>
#include <unistd.h>

#include "cli.h"

static int remove_entry(const char *path, const struct stat *status, int type, struct FTW *place)
{
    (void)status, (void)type, (void)place;
    (void)remove(path); /* The other entries are removed nevertheless. */
    return 0;
}

void cli_remove_tree(const char *path)
{
    (void)nftw(path, remove_entry, 8, FTW_DEPTH | FTW_PHYS);
    if (access(path, F_OK) == 0) (void)fprintf(stderr, "trilith: %s could not be removed\n", path);
}

void cli_find_server(char *out_path)
{
    static const char name[] = "trilithd";
    ssize_t count = readlink("/proc/self/exe", out_path, PATH_MAX - sizeof name);
    char *slash = count > 0 ? memrchr(out_path, '/', (size_t)count) : NULL;
    if (slash != NULL) memcpy(slash + 1, name, sizeof name);
    if (slash == NULL || access(out_path, X_OK) != 0) memcpy(out_path, name, sizeof name);
}

bool cli_read_yes(void)
{
    char reply[sizeof "yes" + 1] = ""; /* A longer reply is cut off, and then matches nothing. */
    size_t count = 0;
    char c = '\0';
    while (read(STDIN_FILENO, &c, 1) == 1 && c != '\n') {
        if (count < sizeof reply - 1) reply[count++] = c;
    }
    if (c != '\n') (void)fputc('\n', stderr);
    return c == '\n' && (strcasecmp(reply, "y") == 0 || strcasecmp(reply, "yes") == 0);
}
