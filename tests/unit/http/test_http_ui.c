/* Tests of the dashboard's static files, which are served at / and /ui/. */

#include <regex.h>

#include "http_client.h"
#include "src/http/protocol/protocol.h"
#include "tests/lib/unit.h"

TestSuite(http_ui, .init = server_begin, .fini = server_end);

Test(http_ui, root_is_text_for_programs_and_leads_browsers_to_the_dashboard)
{
    static const struct {
        const char *headers;
        int status;
    } clients[] = {
        {"", 200},
        {"Accept: */*\r\n", 200},
        {"Accept: application/json\r\n", 200},
        {"Accept: text/html,application/xhtml+xml,application/xml;q=0.9,*/*;q=0.8\r\n", 302},
    };
    for (size_t i = 0; i < TL_COUNT_OF(clients); i++) {
        struct response *response = request("GET", "/", clients[i].headers, NULL);
        cr_assert_eq(response->status, clients[i].status, "%s", clients[i].headers);
        if (response->status == 302) {
            cr_assert_str_eq(header(response, "Location"), "ui/");
        } else {
            cr_assert_str_eq(header(response, "Content-Type"), "text/plain; charset=utf-8");
            cr_assert_eq(strncmp(body_of(response), "trilith: ", 9), 0);
        }
    }
    cr_assert_eq(request("GET", "/ui", "", NULL)->status, 302);
}

static const struct {
    const char *target;
    const char *content_type;
    const char *text; /* a string that the served file must contain */
} files[] = {
    {"/ui/", "text/html; charset=utf-8", "<script type=\"module\" src=\"app.js\">"},
    {"/ui/style.css", "text/css; charset=utf-8", "prefers-color-scheme: dark"},
    {"/ui/app.js", "text/javascript; charset=utf-8", "/v1/overview"},
    {"/ui/icon.svg", "image/svg+xml", "</svg>"},
};

Test(http_ui, each_file_has_its_media_type_and_is_protected)
{
    for (size_t i = 0; i < TL_COUNT_OF(files); i++) {
        struct response *response = request("GET", files[i].target, "", NULL);
        cr_assert_eq(response->status, 200, "%s", files[i].target);
        cr_assert_not_null(strstr(body_of(response), files[i].text), "%s", files[i].target);
        cr_assert_str_eq(header(response, "Content-Type"), files[i].content_type);
        cr_assert_str_eq(header(response, "X-Content-Type-Options"), "nosniff");
        const char *policy = header(response, "Content-Security-Policy");
        cr_assert_not_null(strstr(policy, "default-src 'self'"), "%s", policy);
        cr_assert_not_null(strstr(policy, "frame-ancestors 'none'"), "%s", policy);
    }
    expect_untouched();
}

/* The dashboard's content security policy forbids inline scripts and styles, and every file that
 * the page refers to must exist. */
Test(http_ui, page_loads_only_files_of_the_dashboard)
{
    static char page[RESPONSE_BYTES_MAX];
    (void)snprintf(page, sizeof page, "%s", body_of(request("GET", "/ui/", "", NULL)));
    /* A pattern for inline styles, inline event handlers and URLs of other sites. */
    regex_t forbidden;
    cr_assert_eq(regcomp(&forbidden, "<style| (style|on[a-z]+)=|//", REG_EXTENDED | REG_NOSUB), 0);
    cr_assert_eq(regexec(&forbidden, page, 0, NULL, 0), REG_NOMATCH);
    regfree(&forbidden);
    for (size_t i = 1; i < TL_COUNT_OF(files); i++) {
        cr_assert_not_null(strstr(page, strrchr(files[i].target, '/') + 1), "%s", files[i].target);
    }
}

Test(http_ui, file_is_compressed_only_if_the_client_accepts_gzip)
{
    static const struct {
        const char *codings;
        bool is_gzip;
    } cases[] = {
        {"gzip, deflate, br", true},
        {"br;q=0, GZIP ; q=0.001", true},
        {"br\r\nAccept-Encoding: gzip", true},
        {"", false},
        {"identity", false},
        {"gzip;q=0", false},
        {"gzip;q=0.000, *;q=1", false},
        {",;,gzipped,", false},
    };
    for (size_t i = 0; i < TL_COUNT_OF(cases); i++) {
        char headers[80];
        (void)snprintf(headers, sizeof headers, "Accept-Encoding: %s\r\n", cases[i].codings);
        struct response *response = request("GET", "/ui/", headers, NULL);
        cr_assert_eq(response->status, 200);
        cr_assert_eq(header(response, "Content-Encoding") != NULL, cases[i].is_gzip, "%s", headers);
        cr_assert_eq(body_of(response)[0], cases[i].is_gzip ? 0x1f : '<', "%s", headers);
        cr_assert_str_eq(header(response, "Vary"), "Accept-Encoding");
    }
}

Test(http_ui, head_has_the_length_alone)
{
    struct response *response = request("GET", "/ui/app.js", "", NULL);
    size_t body_bytes = response->body_bytes;
    int fd = client_connect();
    const char *head =
        "HEAD /ui/app.js HTTP/1.1\r\nHost: t\r\n\r\nGET /livez HTTP/1.1\r\nHost: t\r\n\r\n";
    client_send(fd, head, strlen(head));
    response = client_receive(fd, false);
    cr_assert_eq(response->status, 200);
    cr_assert_eq(strtoull(header(response, "Content-Length"), NULL, 10), body_bytes);
    cr_assert_str_eq(body_of(client_receive(fd, true)), "ok\n", "nothing between the responses");
    (void)close(fd);
}

Test(http_ui, other_methods_paths_and_parameters_are_refused)
{
    static const char *const targets[] = {"/", "/ui", "/ui/", "/ui/app.js"};
    for (size_t i = 0; i < TL_COUNT_OF(targets); i++) {
        struct response *response = request("POST", targets[i], "Accept: text/html\r\n", "");
        expect_failure(response, 405, "method_not_allowed");
        cr_assert_str_eq(header(response, "Allow"), "GET, HEAD");
    }
    static const char *const absent[] = {
        "/ui/x",        "/ui/app", "/ui/app.js/",    "/ui/../ui/app.js",
        "/ui/%61pp.js", "/ui//",   "/ui/index.html", "/uix"};
    for (size_t i = 0; i < TL_COUNT_OF(absent); i++) {
        expect_failure(request("GET", absent[i], "", NULL), 404, "no_route");
    }
    expect_failure(request("GET", "/ui/?x=1", "", NULL), 400, "bad_request");
}

Test(http_ui, requests_are_counted)
{
    (void)request("GET", "/ui/", "", NULL);
    (void)request("GET", "/ui/x", "", NULL);
    struct response *response = request("GET", "/metrics", "", NULL);
    static const char *const counts[] = {
        "trilith_http_requests_total{family=\"ui\",method=\"GET\",status=\"200\"} 1\n",
        "trilith_http_requests_total{family=\"ui\",method=\"GET\",status=\"404\"} 1\n",
    };
    for (size_t i = 0; i < TL_COUNT_OF(counts); i++) {
        cr_assert_not_null(strstr(body_of(response), counts[i]), "%s", counts[i]);
    }
}

Test(http_ui, a_stored_page_has_no_rights_in_a_browser)
{
    fake_add_row("page", "<script>", 7);
    struct response *response = request("GET", "/v1/kv/page", "Accept: text/html,*/*\r\n", NULL);
    cr_assert_eq(response->status, 200);
    cr_assert_str_eq(header(response, "Content-Security-Policy"), "sandbox");
    response = request("GET", "/v1/kv/page", "Accept: */*\r\n", NULL);
    cr_assert_str_eq(body_of(response), "<script>");
    cr_assert_str_eq(header(response, "Content-Security-Policy"), "sandbox");
    cr_assert_str_eq(header(response, "X-Content-Type-Options"), "nosniff");
    cr_assert_str_eq(header(response, "Cross-Origin-Resource-Policy"), "same-origin");
}
