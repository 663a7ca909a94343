/* ui.c - GET / and /ui/: the dashboard, whose files are compiled into the program.
 *
 * A browser may execute and load nothing but these files, and no other site may frame the page,
 * because its buttons change the cluster.
 */

#include "status.h"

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
        respond_header(exchange, "Content-Security-Policy", bytes_of(CONTENT_POLICY));
        respond_header(exchange, "X-Content-Type-Options", bytes_of("nosniff"));
        respond(exchange, 200, bytes_of(page->content_type), page->bytes);
    }
}

/* The location is relative, so that the dashboard also works below a path of a proxy. */
void ui_enter(struct exchange *exchange)
{
    if (!exchange_take_get(exchange, NULL, 0)) return;
    respond_header(exchange, "Location", bytes_of("ui/"));
    respond_empty(exchange, 302);
}

void root_serve(struct exchange *exchange)
{
    if (exchange_is_from_browser(exchange)) {
        ui_enter(exchange);
    } else if (exchange_take_get(exchange, NULL, 0)) {
        respond_text(exchange, 200, "trilith: see /v1/status, /v1/cluster, /metrics, /readyz\n");
    }
}
