/* settings.h - the settings of the archive, from the environment and from a file.
 *
 * Role:       The file's variables are added to the environment until the settings are cleared,
 *             because rclone and the connection to the cluster read theirs from there.
 * Thread:     one.
 */

#ifndef TRILITH_SETTINGS_H
#define TRILITH_SETTINGS_H

#include "../catalog/retention.h"
#include "trilith/wire/schedule.h"

#define SETTINGS_RECIPIENTS_MAX 32u
#define SETTINGS_FILES_MAX 3u /* the configuration, and two files of keys */

/* All zeros are cleared settings. Strings are valid until settings_clear(). */
struct settings {
    const char *destination;
    char name[SCHEDULE_NAME_BYTES_MAX + 1]; /* the name of the destination's schedule */
    const char *token_file;                 /* NULL if it is not set */
    const char *recipients[SETTINGS_RECIPIENTS_MAX];
    uint32_t recipients_count;
    uint64_t recipients_hash; /* a hash that does not depend on their order; 0 without any */
    struct manifest_keys keys;
    bool ends_encryption; /* true if BACKUP_RECIPIENTS is "none" */
    bool ends_signatures; /* true if BACKUP_SIGNING_KEY is "none" */
    bool is_append_only;
    bool is_continuous;
    bool is_shared; /* true if a new cluster may use a destination with other clusters' backups */
    uint64_t interval_s;
    uint64_t stall_s;
    uint64_t segment_interval_s;
    struct retention retention;

    /* These fields are private. */
    struct json_t *exported; /* the set of variables that were added to the environment */
    char *recipients_text;
    bool has_rclone_file;
    struct {
        const char *path;
        struct hash128 hash; /* the hash of the content; zeros if the file is unreadable */
    } files[SETTINGS_FILES_MAX];
    uint32_t files_count;
};

/* Returns whether the default file or the environment has settings. */
bool settings_exist(void);
/* Reads the settings and the keys. `path` is the configuration file, or NULL for the default.
 * Returns false after it has printed an error, which quotes no value, because that may be a
 * credential. The caller clears the settings in both cases. */
bool settings_read(struct settings *out_settings, const char *path, bool is_writing);
/* Returns whether a file that settings_read() has tried to read is different now. */
bool settings_have_changed(const struct settings *settings);
void settings_clear(struct settings *settings);
/* Reads a regular file into an empty text. The hash is zeros if that fails. */
bool settings_read_file(const char *path, struct strbuf *out_content, struct hash128 *out_hash);

#endif
