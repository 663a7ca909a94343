/* audit.c - logs administrative requests, deletions of ranges, refused credentials, and expiring
 * certificates. */

#include "exchange.h"

#define AUDIT_PATH_BYTES 200u

/* ---- the limit of lines ---- */

void audit_maybe_end_intervals(struct http_server *server)
{
    static const char *const names[AUDIT_KINDS_COUNT] = {[AUDIT_REQUESTS] = "requests",
                                                         [AUDIT_CERTIFICATES] = "certificates",
                                                         [AUDIT_CREDENTIALS] = "credentials",
                                                         [AUDIT_DELETIONS] = "deletions"};
    for (enum audit_kind kind = 0; kind < AUDIT_KINDS_COUNT; kind++) {
        struct audit_limit *limit = &server->audit[kind];
        if (limit->events_count == 0) continue;
        if (server->state == SERVER_OPEN && clock_boottime_ns() < limit->end_ns) continue;
        if (limit->events_count > AUDIT_REFUSALS_MAX) {
            log_event(LOG_LEVEL_WARN, "audit_suppressed", "kind=%s count=%llu", names[kind],
                      (unsigned long long)(limit->events_count - AUDIT_REFUSALS_MAX));
        }
        limit->events_count = 0;
    }
}

/* Counts an event, and returns whether it may be logged. */
static bool count_event(struct audit_limit *limit)
{
    if (limit->events_count == 0) limit->end_ns = clock_boottime_ns() + AUDIT_INTERVAL_NS;
    return ++limit->events_count <= AUDIT_REFUSALS_MAX;
}

/* ---- the lines ---- */

/* Copies the beginning of a client's text, without characters that could forge a log line. The copy
 * is cut off after the prefix of a secret token, because a user may have sent a token instead of
 * its name. */
static void copy_for_log(struct bytes text, char out_text[AUDIT_PATH_BYTES])
{
    size_t count = TL_MIN(text.count, AUDIT_PATH_BYTES - 1);
    for (size_t i = 0; i < count; i++) {
        uint8_t byte = text.data[i];
        out_text[i] = (char)(byte > ' ' && byte < 0x7f && byte != '"' ? byte : '?');
    }
    out_text[count] = '\0';
    char *token = strstr(out_text, TOKEN_TEXT_PREFIX);
    if (token != NULL) token[strlen(TOKEN_TEXT_PREFIX)] = '\0';
}

void exchange_begin_audit(struct exchange *exchange, bool is_refused)
{
    struct http_server *server = exchange->server;
    if (server->options.credentials == NULL) return;
    exchange->is_audited =
        !is_refused || (exchange->caller != NULL && count_event(&server->audit[AUDIT_REQUESTS]));
}

/* Adds a range to the target of the line, as PREFIX, START..END or PREFIX:START..END. */
static void add_range(struct exchange *exchange, const struct scan_range *range)
{
    struct text text = text_make(exchange->pool, AUDIT_PATH_BYTES);
    if (exchange->audited_name != NULL) {
        text_add_string(&text, exchange->audited_name);
        text_add_string(&text, ",");
    }
    text_add(&text, range->prefix);
    if (range->start.count > 0 || range->end.count > 0) {
        if (range->prefix.count > 0) text_add_string(&text, ":");
        text_add(&text, range->start);
        text_add_string(&text, "..");
        text_add(&text, range->end);
    }
    char *copy = exchange_alloc(exchange, AUDIT_PATH_BYTES);
    copy_for_log(text_bytes(&text), copy);
    exchange->audited_name = copy;
}

void exchange_audit_deletion(struct exchange *exchange, const struct scan_range *range,
                             bool is_refused)
{
    struct http_server *server = exchange->server;
    /* No key is empty, so etcd's clients name all keys by the start "\0". */
    bool is_all = range->prefix.count == 0 && range->end.count == 0 &&
                  bytes_compare(range->start, bytes_make("", 1)) <= 0;
    if (server->options.credentials == NULL) return;
    if (exchange->has_logged_reads) return; /* the handler's first run has selected the range */
    if (!is_all && exchange->audited_action != NULL) { /* a further range of a transaction */
        if (exchange->audited_name != NULL) add_range(exchange, range);
        return;
    }

    exchange->audited_action = is_all ? "delete_all" : "delete_range";
    exchange->audited_name = NULL;
    if (!is_all) add_range(exchange, range);
    if (is_all || is_refused || count_event(&server->audit[AUDIT_DELETIONS]))
        exchange_begin_audit(exchange, is_refused);
}

/* Copies the name of the caller's token. The token for any certificate is shared, so the common
 * name of the caller's certificate is then copied too. */
static void describe_caller(const struct exchange *exchange, char out_name[AUDIT_PATH_BYTES],
                            char out_certificate[AUDIT_PATH_BYTES])
{
    if (exchange->caller == NULL) return;
    copy_for_log(bytes_of(exchange->caller->name), out_name);
    if (!exchange->caller->token.is_any_certificate || exchange->request.tls == NULL) return;
    const char *name;
    (void)credentials_client_name(exchange->server->options.credentials, exchange->request.tls,
                                  &name);
    copy_for_log(bytes_of(name), out_certificate);
}

void exchange_audit(struct exchange *exchange, int status)
{
    if (!exchange->is_audited) return;
    exchange->is_audited = false;

    char name[AUDIT_PATH_BYTES] = "(anonymous)";
    char certificate[AUDIT_PATH_BYTES] = "";
    describe_caller(exchange, name, certificate);

    char method[AUDIT_PATH_BYTES];
    char path[AUDIT_PATH_BYTES];
    char target[AUDIT_PATH_BYTES] = "";
    copy_for_log(exchange->request.method, method);
    copy_for_log(exchange->path, path);
    if (exchange->audited_name != NULL) copy_for_log(bytes_of(exchange->audited_name), target);
    if (exchange->family == FAMILY_KV && exchange->path.count <= strlen("/v1/kv/"))
        copy_for_log(exchange->query, target); /* the key is in the query */

    const char *action = exchange->audited_action != NULL ? exchange->audited_action : "";
    log_event(LOG_LEVEL_INFO, "audit", "client=%s name=%s method=%s path=%s status=%d%s%s%s%s%s%s",
              exchange->request.remote->address, name, method, path, status,
              action[0] != '\0' ? " action=" : "", action, target[0] != '\0' ? " target=" : "",
              target, certificate[0] != '\0' ? " certificate=" : "", certificate);
}

void audit_begin_read_line(const struct exchange *exchange, struct strbuf *text)
{
    char name[AUDIT_PATH_BYTES] = "(anonymous)";
    char certificate[AUDIT_PATH_BYTES] = "";
    describe_caller(exchange, name, certificate);

    char method[AUDIT_PATH_BYTES];
    char path[AUDIT_PATH_BYTES];
    copy_for_log(exchange->request.method, method);
    copy_for_log(exchange->path, path);
    log_line_begin(text, "audit_read", "client=%s name=%s%s%s method=%s path=%s",
                   exchange->request.remote->address, name,
                   certificate[0] != '\0' ? " certificate=" : "", certificate, method, path);
}

void audit_certificate(struct http_server *server, const struct http_remote *remote,
                       const char *name, const char *reason)
{
    if (!count_event(&server->audit[AUDIT_CERTIFICATES])) return;
    char copy[AUDIT_PATH_BYTES];
    copy_for_log(bytes_of(name), copy);
    log_event(LOG_LEVEL_WARN, "audit_certificate_refused", "client=%s%s%s reason=\"%s\"",
              remote->address, copy[0] != '\0' ? " name=" : "", copy, reason);
}

void audit_credentials(struct http_server *server, const struct http_remote *remote,
                       struct bytes name, const char *reason)
{
    if (!count_event(&server->audit[AUDIT_CREDENTIALS])) return;
    char copy[AUDIT_PATH_BYTES] = "";
    if (text_is(name, TOKEN_ROOT_NAME) || token_cache_find_name(&server->tokens, name) != NULL)
        copy_for_log(name, copy);
    log_event(LOG_LEVEL_WARN, "audit_credentials_refused", "client=%s%s%s reason=\"%s\"",
              remote->address, copy[0] != '\0' ? " name=" : "", copy, reason);
}

void audit_certificate_use(struct http_server *server, const struct claim *claim, const char *name)
{
    struct validity validity = credentials_client_validity(claim->tls);
    int64_t now_s = (int64_t)(http_clock_ms() / 1000u);
    recent_certificates_add(&server->certificates, validity, now_s);

    int64_t period = server->certificates.period;
    if (claim->remote->due_logged_period == period || !renewal_is_due(validity, now_s)) return;
    if (server->due_logged_period != period) server->due_logged_count = 0;
    claim->remote->due_logged_period = server->due_logged_period = period;
    if (server->due_logged_count == AUDIT_REFUSALS_MAX) return;
    server->due_logged_count++;

    char shown[AUDIT_PATH_BYTES];
    copy_for_log(bytes_of(name), shown);
    log_event(LOG_LEVEL_WARN, "client_certificate_expires", "client=%s name=\"%s\" left_s=%lld",
              claim->remote->address, shown, (long long)(validity.end_s - now_s));
}
