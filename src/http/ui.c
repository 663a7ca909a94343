/* ui.c - GET / and /ui/: the dashboard, whose files are compiled into the program.
 *
 * A browser may execute and load nothing but these files, and no other site may frame the page,
 * because its buttons change the cluster.
 */

#include "http_internal.h"

#include "src/http/ui_files.inc" /* made of src/http/ui/ by local.mk: an array for each file */

#define CONTENT_POLICY \
    "default-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'"

static const struct page {
    const char *name;
    const char *content_type;
    struct bytes bytes;
} pages[] = {
    {"", "text/html; charset=utf-8", {index_html, sizeof index_html}},
    {"style.css", "text/css; charset=utf-8", {style_css, sizeof style_css}},
    {"app.js", "text/javascript; charset=utf-8", {app_js, sizeof app_js}},
    {"icon.svg", "image/svg+xml", {icon_svg, sizeof icon_svg}},
};

static void add_header(struct exchange *exchange, const char *name, const char *value)
{
    h2o_add_header_by_str(&exchange->req->pool, &exchange->req->res.headers, name, strlen(name), 1,
                          NULL, value, strlen(value));
}

void ui_serve(struct exchange *exchange)
{
    struct bytes name = bytes_skip(exchange->path, strlen(UI_PREFIX));
    const struct page *page = NULL;
    for (size_t i = 0; i < TL_COUNT_OF(pages); i++) {
        if (text_is(name, pages[i].name)) page = &pages[i];
    }
    if (page == NULL) {
        respond_refusal(exchange, REFUSAL_ROUTE);
    } else if (exchange_take_get(exchange, NULL, 0)) {
        add_header(exchange, "content-security-policy", CONTENT_POLICY);
        add_header(exchange, "x-content-type-options", "nosniff");
        respond(exchange, 200, bytes_of(page->content_type), page->bytes);
    }
}

/* The location is relative, so that the dashboard also works below a path of a proxy. */
void ui_enter(struct exchange *exchange)
{
    if (!exchange_take_get(exchange, NULL, 0)) return;
    add_header(exchange, "location", "ui/");
    respond_empty(exchange, 302);
}

/* Browsers name the type when they open a page, other clients accept any. */
static bool is_browser(const struct exchange *exchange)
{
    const h2o_headers_t *headers = &exchange->req->headers;
    ssize_t accept = h2o_find_header(headers, H2O_TOKEN_ACCEPT, -1);
    if (accept < 0) return false;
    const h2o_iovec_t *types = &headers->entries[accept].value;
    return h2o_strstr(types->base, types->len, H2O_STRLIT("text/html")) != SIZE_MAX;
}

void root_serve(struct exchange *exchange)
{
    if (is_browser(exchange)) {
        ui_enter(exchange);
    } else if (exchange_take_get(exchange, NULL, 0)) {
        respond_text(exchange, 200, "trilith: see /v1/status, /v1/cluster, /metrics, /readyz\n");
    }
}

void ui_isolate(struct exchange *exchange)
{
    if (is_browser(exchange)) add_header(exchange, "content-security-policy", "sandbox");
}
