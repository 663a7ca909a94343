/* security.c - loads the secret file and the TLS files, and reloads them every second. */

#include "security.h"

#include <fcntl.h>
#include <sys/prctl.h>
#include <unistd.h>

#include "trilith/base/log.h"
#include "trilith/store/data_dir.h"

#define RELOAD_INTERVAL_MS 1000u

static_assert(OPTIONS_ALIASES_MAX < CREDENTIALS_HOSTS_MAX, "the certificate has all names");

/* A core dump without secrets is not achievable: h2o, nghttp2 and OpenSSL leave copies of tokens
 * and keys in the heap, and memcpy() may leave them in registers. So there is no core dump.
 * RLIMIT_CORE would not do, because the kernel ignores it when a program collects the dumps. */
void security_forbid_core_dumps(const struct options *options)
{
    if (options->secret_file[0] == '\0' || options->allows_core_dumps) return;
    /* root can still run gcore, which obeys this filter. The file is written first, because it
     * belongs to root after the prctl(). The filter is optional, so errors are ignored. */
    int fd = open("/proc/self/coredump_filter", O_WRONLY | O_CLOEXEC);
    if (fd >= 0) {
        (void)!write(fd, "0", 1);
        (void)close(fd);
    }
    if (prctl(PR_SET_DUMPABLE, 0L, 0L, 0L, 0L) != 0) {
        log_event(LOG_LEVEL_WARN, "core_dumps_possible",
                  "reason=\"the system has refused prctl(PR_SET_DUMPABLE)\"");
    }
}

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
        .allows_p384 = options->allows_p384,
    };
    for (uint32_t i = 0; i < options->http.aliases_count; i++) {
        security->aliases[i] = options->aliases[i];
        files->hosts[files->hosts_count++] = options->aliases[i];
    }
}

static enum tl_err open_credentials(struct security *security, struct tl_fault *out_fault)
{
    struct tl_fault fault;
    enum tl_err err = credentials_open(&security->files, &security->credentials, &fault);
    if (err == TL_OK) return TL_OK;
    if (err == TL_ERR_DENIED) {
        tl_fault_set(out_fault, "", UINT32_MAX, 0, "--secret-file: %s", fault.reason);
        return TL_ERR_INVALID;
    }
    *out_fault = fault;
    return TL_ERR_NOT_FOUND;
}

/* Warns of each secret or key that all users can read, once until its mode changes. */
static void log_exposed_files(struct security *security)
{
    for (enum credentials_part part = 0; part < CREDENTIALS_PARTS_COUNT; part++) {
        const char *path = credentials_exposed_file(security->credentials, part);
        if (path != NULL && !security->is_exposure_logged[part]) {
            struct tl_fault fault; /* makes the path safe for the log */
            tl_fault_set(&fault, path, UINT32_MAX, 0,
                         "all users can read the file, unless a directory above it keeps them out; "
                         "run `chmod o-r` on it");
            log_event(LOG_LEVEL_WARN, "file_exposed", "file=\"%s\" reason=\"%s\"", fault.file,
                      fault.reason);
        }
        security->is_exposure_logged[part] = path != NULL;
    }
}

enum tl_err security_open(struct security *security, const struct options *options,
                          struct tl_fault *out_fault)
{
    if (security->credentials != NULL) return TL_OK;
    security->options = options;
    describe_files(security);
    if (security->files.secret_file != NULL) return open_credentials(security, out_fault);
    if (!data_dir_is_secured(options->data_dir)) return TL_OK;
    tl_fault_set(out_fault, "", UINT32_MAX, 0,
                 "--secret-file is missing, but the data directory was used with a secret; to "
                 "serve it to anyone, give a secret file whose first line is `open`");
    return TL_ERR_INVALID;
}

enum tl_err security_check(const struct options *options, struct tl_fault *out_fault)
{
    struct security security = {};
    enum tl_err err = security_open(&security, options, out_fault);
    if (security.credentials != NULL) {
        err = credentials_reload(security.credentials, out_fault);
        log_exposed_files(&security);
    }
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
    log_exposed_files(security);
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
    log_exposed_files(security);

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
