/* security.c - loads the secret file and the TLS files, and reloads them every second. */

#include "security.h"

#include "trilith/base/log.h"
#include "trilith/store/data_dir.h"

#define RELOAD_INTERVAL_MS 1000u

_Static_assert(OPTIONS_ALIASES_MAX < CREDENTIALS_HOSTS_MAX, "the certificate has all names");

static const char *path_or_null(const char *path)
{
    return path[0] != '\0' ? path : NULL;
}

static void describe_files(struct security *security)
{
    const struct options *options = security->options;
    enum tl_err err = address_parse(bytes_of(options->address), &security->self);
    TL_ASSERT(err == TL_OK); /* the options were checked */
    struct credentials_options *files = &security->files;
    *files = (struct credentials_options){
        .secret_file = path_or_null(options->secret_file),
        .certificate_file = path_or_null(options->certificate_file),
        .key_file = path_or_null(options->key_file),
        .client_ca_file = path_or_null(options->client_ca_file),
        .hosts = {security->self.host},
        .hosts_count = 1,
    };
    for (uint32_t i = 0; i < options->aliases_count; i++) {
        security->aliases[i] = options->aliases[i];
        files->hosts[files->hosts_count++] = options->aliases[i];
    }
}

enum tl_err security_open(struct security *security, const struct options *options,
                          struct tl_fault *out_fault)
{
    if (security->credentials != NULL) return TL_OK;
    security->options = options;
    describe_files(security);
    if (security->files.secret_file != NULL) {
        enum tl_err err = credentials_open(&security->files, &security->credentials, out_fault);
        return err == TL_OK ? TL_OK : TL_ERR_NOT_FOUND;
    }
    if (!data_dir_is_secured(options->data_dir)) return TL_OK;
    tl_fault_set(out_fault, "", UINT32_MAX, 0,
                 "--secret-file is missing, but the data directory was used with a secret");
    return TL_ERR_INVALID;
}

enum tl_err security_check(const struct options *options, struct tl_fault *out_fault)
{
    struct security security = {.credentials = NULL};
    enum tl_err err = security_open(&security, options, out_fault);
    if (security.credentials != NULL) err = credentials_reload(security.credentials, out_fault);
    security_close(&security);
    return err;
}

static void log_open(const char *cause)
{
    log_event(LOG_LEVEL_WARN, "auth_disabled",
              "reason=\"%s, so anyone who reaches a port can read and change all data\"", cause);
}

static void log_credentials(const struct credentials *credentials)
{
    const struct secrets *secrets = &credentials_status(credentials)->secrets;
    char ids[SECRET_LINES_MAX * SECRET_ID_BYTES] = "none";
    size_t at = 0;
    for (uint32_t i = 0; i < secrets->count; i++) {
        at += text_format(ids + at, sizeof ids - at, "%s%s", i > 0 ? "," : "", secrets->all[i].id);
    }
    log_event(LOG_LEVEL_INFO, "credentials_loaded", "secrets=%s", ids);
    if (secrets->has_open) log_open("the secret file has the line `open`");
}

/* Logs a failed reload of one part of the credentials once, and again only if its reason changes.
 * Returns true if the part has just recovered from a failure. */
static bool log_failure(struct security *security, enum credentials_part part)
{
    struct tl_fault *logged = &security->logged_faults[part];
    const struct tl_fault *fault = credentials_fault(security->credentials, part);
    if (fault == NULL) {
        bool has_ended = logged->reason[0] != '\0';
        *logged = (struct tl_fault){.reason = ""};
        return has_ended;
    }
    if (strcmp(fault->reason, logged->reason) != 0 || strcmp(fault->file, logged->file) != 0) {
        log_event(LOG_LEVEL_ERROR, "reload_failed", "file=\"%s\" reason=\"%s\"", fault->file,
                  fault->reason);
    }
    *logged = *fault;
    return false;
}

void security_reload(struct security *security)
{
    if (security->credentials == NULL) return;
    uint64_t generation = credentials_status(security->credentials)->generation;
    enum tl_err err = credentials_reload(security->credentials, NULL);
    (void)err; /* the failure of each part is logged below */
    bool is_changed = credentials_status(security->credentials)->generation != generation;
    for (enum credentials_part part = 0; part < CREDENTIALS_PARTS_COUNT; part++) {
        is_changed |= log_failure(security, part);
    }
    if (is_changed) log_credentials(security->credentials);
    pump_apply_secrets(security->pump);
}

static void on_timer(uv_timer_t *timer)
{
    security_reload(timer->data);
}

enum tl_err security_start(struct security *security, uv_loop_t *loop, struct pump *pump,
                           struct tl_fault *out_fault)
{
    if (security->credentials == NULL) {
        log_open("the node has no --secret-file");
        return TL_OK;
    }
    enum tl_err err = data_dir_mark_secured(security->options->data_dir, out_fault);
    if (err != TL_OK) return err;
    log_credentials(security->credentials);
    for (enum credentials_part part = 0; part < CREDENTIALS_PARTS_COUNT; part++) {
        (void)log_failure(security, part); /* nothing can have recovered at startup */
    }
    security->pump = pump;
    int rc = uv_timer_init(loop, &security->timer);
    TL_ASSERT(rc == 0);
    security->timer.data = security;
    rc = uv_timer_start(&security->timer, on_timer, RELOAD_INTERVAL_MS, RELOAD_INTERVAL_MS);
    TL_ASSERT(rc == 0);
    return TL_OK;
}

void security_close(struct security *security)
{
    credentials_close(TL_TAKE(&security->credentials));
}
