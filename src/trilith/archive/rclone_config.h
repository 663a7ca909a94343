/* rclone_config.h - a private, writable copy of rclone's configuration file.
 *
 * Role:       rclone saves what it learns about a remote in its configuration, and sleeps for
 *             seconds whenever that fails. It therefore gets a copy of a file that it cannot save.
 *             The copy has credentials, so it is removed even if this process is killed.
 * Errors:     If no copy can be made, a warning is printed, and rclone gets the original.
 * Thread:     one.
 */

#ifndef TRILITH_RCLONE_CONFIG_H
#define TRILITH_RCLONE_CONFIG_H

struct rclone_config;

/* Creates the object, but no file yet. The borrowed `temp_dir` is the place for the copy. */
struct rclone_config *rclone_config_create(const char *temp_dir);
/* Removes the copy. Accepts NULL. */
void rclone_config_destroy(struct rclone_config *config);

/* Makes a new copy if the file of RCLONE_CONFIG needs one, and has changed since the last call.
 * Returns the variables that the next rclone needs, as NAME=VALUE and followed by NULL. No rclone
 * may be using the result of an earlier call. */
char *const *rclone_config_prepare(struct rclone_config *config);

#endif
