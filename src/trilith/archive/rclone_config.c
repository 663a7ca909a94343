/* rclone_config.c - see rclone_config.h.
 *
 * A file without a name would not do, because rclone saves by renaming a new file.
 */

#include "rclone_config.h"

#include <errno.h>
#include <fcntl.h>
#include <libgen.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>

#include "../common/report.h"
#include "../common/temporary.h"
#include "settings.h"
#include "trilith/base/alloc.h"

#define PATH_VARIABLE "RCLONE_CONFIG="
#define MEMORY_DIR "/dev/shm" /* writable even in a container whose root is read-only */

struct rclone_config {
    const char *temp_dir;
    struct hash128 hash; /* the hash of the original at the last attempt to copy it, or zeros */
    bool has_folder;
    struct temporary_folder folder;
    char path[sizeof PATH_VARIABLE + PATH_MAX + sizeof "/rclone.conf"];
    char *variables[2]; /* empty while there is no copy */
};

struct rclone_config *rclone_config_create(const char *temp_dir)
{
    struct rclone_config *config = xcalloc(1, sizeof *config);
    config->temp_dir = temp_dir;
    return config;
}

static void remove_copy(struct rclone_config *config)
{
    if (config->has_folder) temporary_folder_remove(&config->folder);
    *config = (struct rclone_config){.temp_dir = config->temp_dir};
}

void rclone_config_destroy(struct rclone_config *config)
{
    if (config != NULL) remove_copy(config);
    free(config);
}

/* Returns whether rclone can rename another file to this path. A file that is mounted into a
 * container cannot be replaced, whatever its permissions are. */
static bool is_replaceable(const char *path)
{
    char real[PATH_MAX];
    struct statx status;
    if (realpath(path, real) == NULL) return false;
    bool is_mounted = statx(AT_FDCWD, real, 0, 0, &status) == 0 &&
                      (status.stx_attributes & STATX_ATTR_MOUNT_ROOT) != 0;
    return !is_mounted && access(dirname(real), W_OK) == 0;
}

static const char *path_of_copy(const struct rclone_config *config)
{
    return config->path + strlen(PATH_VARIABLE);
}

static bool make_copy(struct rclone_config *config, const struct strbuf *content)
{
    config->has_folder = temporary_folder_create(&config->folder, config->temp_dir) ||
                         temporary_folder_create(&config->folder, MEMORY_DIR);
    if (!config->has_folder || !temporary_folder_guard(&config->folder)) return false;
    (void)snprintf(config->path, sizeof config->path, PATH_VARIABLE "%s/rclone.conf",
                   config->folder.path);
    FILE *out = fopen(path_of_copy(config), "wxe");
    if (out == NULL) return false;

    bool is_written = content->count == 0 || fwrite(content->data, content->count, 1, out) == 1;
    if (fclose(out) != 0 || !is_written) return false;
    config->variables[0] = config->path;
    return true;
}

char *const *rclone_config_prepare(struct rclone_config *config)
{
    const char *original = getenv("RCLONE_CONFIG");
    struct strbuf content = {};
    struct hash128 hash;
    bool needs_copy = original != NULL && !is_replaceable(original) &&
                      settings_read_file(original, &content, &hash);
    /* The copy is missing if rclone was stopped between its renames, or after a cleanup of /tmp. */
    bool is_lost = config->variables[0] != NULL && access(path_of_copy(config), F_OK) != 0;

    if (!needs_copy) {
        remove_copy(config);
    } else if (is_lost || !hash_equal(hash, config->hash)) {
        remove_copy(config);
        config->hash = hash;
        if (!make_copy(config, &content)) {
            report_warning("rclone may be slow, because it cannot save %s, and no copy can be made "
                           "in %s (TMPDIR): %s",
                           original, config->temp_dir, strerror(errno));
        }
    }
    strbuf_clear(&content);
    return config->variables;
}
