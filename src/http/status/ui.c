/* ui.c - GET / and /ui/: the dashboard, whose files are compiled into the program.
 *
 * A browser may execute and load nothing but these files, and no other site may frame the page,
 * because its buttons change the cluster.
 */

#include "status.h"

#define CONTENT_POLICY \
    "default-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'"
#define ETAG_BYTES 32u
#define PAGE_NAME "index.html"

struct ui_file {
    const char *name;
    struct bytes bytes;
    struct bytes gzip_bytes;
    uint64_t hash; /* the beginning of the SHA-256 of `bytes` */
};

#include "src/http/ui_files.inc" /* ui_files[], generated from src/dashboard/ and Chart.js */

static const char *content_type_of(const struct ui_file *file)
{
    const char *extension = strrchr(file->name, '.');
    if (strcmp(extension, ".js") == 0) return "text/javascript; charset=utf-8";
    if (strcmp(extension, ".css") == 0) return "text/css; charset=utf-8";
    if (strcmp(extension, ".svg") == 0) return "image/svg+xml";
    TL_ASSERT(strcmp(extension, ".html") == 0);
    return "text/html; charset=utf-8";
}

/* Returns the file with this name, or NULL if there is none. The empty name is index.html. */
static const struct ui_file *find_file(struct bytes name)
{
    for (size_t i = 0; i < TL_COUNT_OF(ui_files); i++) {
        const struct ui_file *file = &ui_files[i];
        if (text_is(name, strcmp(file->name, PAGE_NAME) == 0 ? "" : file->name)) return file;
    }
    return NULL;
}

static bool can_send_gzip(const struct exchange *exchange)
{
    for (size_t i = 0; i < exchange->request.fields_count; i++) {
        const struct http_field *field = &exchange->request.fields[i];
        if (text_is(field->name, "accept-encoding") && codings_have(field->value, "gzip"))
            return true;
    }
    return false;
}

static void send_file(struct exchange *exchange, const struct ui_file *file)
{
    /* The ETag is weak, because both encodings share it. */
    struct text etag = text_make(exchange->pool, ETAG_BYTES);
    text_add_string(&etag, "W/\"");
    text_add_u64(&etag, file->hash);
    text_add_string(&etag, "\"");
    respond_header(exchange, "ETag", text_bytes(&etag));
    respond_header(exchange, "Vary", bytes_of("Accept-Encoding"));
    respond_header(exchange, "Content-Security-Policy", bytes_of(CONTENT_POLICY));
    respond_header(exchange, "X-Content-Type-Options", bytes_of("nosniff"));
    exchange->is_body_static = true;
    if (exchange_has_etag(exchange, file->hash)) {
        respond_empty(exchange, 304);
        return;
    }

    bool is_gzip = can_send_gzip(exchange);
    if (is_gzip) respond_header(exchange, "Content-Encoding", bytes_of("gzip"));
    respond(exchange, 200, bytes_of(content_type_of(file)),
            is_gzip ? file->gzip_bytes : file->bytes);
}

void ui_serve(struct exchange *exchange)
{
    const struct ui_file *file = find_file(bytes_skip(exchange->path, strlen(UI_PREFIX)));
    if (file == NULL) {
        respond_refusal(exchange, REFUSAL_ROUTE);
    } else if (exchange_expect_get(exchange, NULL, 0)) {
        send_file(exchange, file);
    }
}

/* The location is relative, so that the dashboard also works under a proxy's path prefix. */
void ui_enter(struct exchange *exchange)
{
    if (!exchange_expect_get(exchange, NULL, 0)) return;
    respond_header(exchange, "Location", bytes_of("ui/"));
    respond_empty(exchange, 302);
}

void root_serve(struct exchange *exchange)
{
    if (exchange_is_from_browser(exchange)) {
        ui_enter(exchange);
    } else if (exchange_expect_get(exchange, NULL, 0)) {
        respond_text(exchange, 200, "trilith: see /v1/status, /v1/cluster, /metrics, /readyz\n");
    }
}
