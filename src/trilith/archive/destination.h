/* destination.h - the files in a directory or on an rclone remote.
 *
 * Role:       Both kinds have the same operations, which run in supervised pipelines. Paths are
 *             relative to the destination.
 * Errors:     A function that fails has printed the reason.
 * Thread:     one.
 */

#ifndef TRILITH_DESTINATION_H
#define TRILITH_DESTINATION_H

#include "pipeline.h"
#include "rclone_config.h"
#include "settings.h"

#define DESTINATION_BYTES (SCHEDULE_NAME_BYTES_MAX + 2u)

struct destination {
    char base[DESTINATION_BYTES]; /* the prefix of all locations */
    bool is_remote;
    struct supervisor supervisor;
    struct rclone_config *rclone_config; /* owned, and shared with copies of this struct */
    /* These fields are private, and are the arguments of the current operation. */
    char location[DESTINATION_BYTES + FILE_PATH_BYTES + sizeof MANIFEST_SUFFIX];
    const char *local_dir;
};

/* The borrowed `temp_dir` is the place for the copy of rclone's configuration. */
void destination_init(struct destination *out_destination, const struct settings *settings,
                      const char *temp_dir);
void destination_deinit(struct destination *destination);

/* Fails if a directory does not exist, or if its files would not reach the intended disk. Listings
 * and writes include this check. */
bool destination_check(struct destination *destination);

/* These two functions implement struct catalog_source. Their context is the destination. */
struct json_t *destination_list(void *context, const char *folder);
bool destination_read(void *context, const char *path, size_t bytes, struct strbuf *out_content);

/* These functions return a stage that writes a file to its output, and a stage that creates a file
 * from its input. The stage is valid until the destination's next operation. */
struct stage destination_reader(struct destination *destination, const char *path);
struct stage destination_writer(struct destination *destination, const char *path);

/* The next functions take one path on each line. */

/* Copies files into a local directory, under the same paths. A missing file need not be an
 * error. */
bool destination_fetch(struct destination *destination, struct bytes paths, const char *dir);
/* Deletes files, and continues after a failure. A missing file is no error. */
bool destination_remove(struct destination *destination, struct bytes paths);

/* Deletes a folder if it is empty. */
void destination_remove_folder(struct destination *destination, const char *folder);

/* ---- directory.c: the stages for a directory, whose context is the destination ---- */

int directory_check(void *context);
int directory_list(void *context);
int directory_read(void *context);
int directory_write(void *context);
int directory_fetch(void *context);
int directory_remove(void *context);
int directory_remove_folder(void *context);

#endif
