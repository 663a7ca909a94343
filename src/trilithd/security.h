/* security.h - loads the secret file and the TLS files, and reloads them every second.
 *
 * Thread:     the main thread.
 */

#ifndef TL_TRILITHD_SECURITY_H
#define TL_TRILITHD_SECURITY_H

#include <uv.h>

#include "options.h"
#include "trilith/net/pump.h"

struct security {
    const struct options *options;
    struct address self;
    const char *aliases[OPTIONS_ALIASES_MAX];
    struct credentials_options files; /* the paths; secret_file is NULL on an open node */
    struct credentials *credentials;  /* NULL if the node has no --secret-file */
    struct pump *pump;
    uv_timer_t timer;
    /* Why the last reload of each part has failed; zeros after a success. */
    struct tl_fault logged_faults[CREDENTIALS_PARTS_COUNT];
    /* True while all users can read the part's secret or key, once that has been logged. */
    bool is_exposure_logged[CREDENTIALS_PARTS_COUNT];
};

/* Turns core dumps off if the node has a secret file and lacks --allow-core-dumps. Call this
 * function before the secret is read. */
void security_forbid_core_dumps(const struct options *options);
/* Loads the files, unless an earlier call has done so. The options are borrowed until
 * security_close(). A wrong TLS file is no error, because the node can vote without it.
 *
 * TL_ERR_NOT_FOUND  the secret file is missing or wrong; a later call may succeed.
 * TL_ERR_INVALID    other users can write the secret file, or the data directory needs a secret
 *                   and the options have none. */
enum tl_err security_open(struct security *security, const struct options *options,
                          struct tl_fault *out_fault);
/* Checks for --check-config that all files can be used now. */
enum tl_err security_check(const struct options *options, struct tl_fault *out_fault);
/* Marks the data directory as used with a secret, logs the credentials, and starts the reload
 * timer. The pump must be open, and the loop must not have run yet. Errors are those of
 * data_dir_mark_secured(). */
enum tl_err security_start(struct security *security, uv_loop_t *loop, struct pump *pump,
                           struct tl_fault *out_fault);
/* Reloads the files now, after security_start(). */
void security_reload(struct security *security);
/* Frees the credentials. The loop must have stopped, and the pump must have been destroyed. */
void security_close(struct security *security);

#endif
