/* prefix.c - see prefix.h. */

#include "prefix.h"

#include <jansson.h>
#include <stdlib.h>
#include <string.h>

#include "../common/report.h"
#include "../literal/literal.h"
#include "pages.h"
#include "trilith/wire/tablet.h"

struct reader {
    struct bytes prefix;
    prefix_visitor *visit;
    void *context;
    bool has_begun;    /* true after the first page */
    bool is_malformed; /* true if a response was not a page of the prefix */
};

bool prefix_check(const char *prefix)
{
    size_t count = strlen(prefix);
    if (count == 0) return report_error("the prefix is empty; name one such as cfg/");
    if (prefix[count - 1] == '/') return true;
    return report_error("the prefix must end with a slash, as in \"%s/\", because \"%s\" also "
                        "matches keys such as \"%s2/a\"",
                        prefix, prefix, prefix);
}

bool prefix_is_marker(struct bytes name)
{
    const uint8_t *slash = name.count > 0 ? memrchr(name.data, '/', name.count) : NULL;
    if (slash != NULL) name = bytes_skip(name, (size_t)(slash + 1 - name.data));
    return bytes_equal(name, bytes_of(PREFIX_MARKER));
}

bool prefix_is_folder(const struct prefix_item *item)
{
    const struct bytes name = item->name;
    return item->value.count == 0 && (name.count == 0 || name.data[name.count - 1] == '/');
}

void prefix_quote_key(const char *prefix, struct bytes name, struct strbuf *out)
{
    struct strbuf key = {};
    strbuf_add(&key, bytes_of(prefix));
    strbuf_add(&key, name);
    literal_of_key(strbuf_bytes(&key), out);
    strbuf_clear(&key);
}

static bool visit_item(struct reader *reader, const json_t *json)
{
    struct cli_bytes key = cli_decode(json, "key", "key_encoding");
    struct cli_bytes value = cli_decode(json, "value", "encoding");
    bool is_deleted = strcmp(cli_json_text(json, "op"), "delete") == 0;
    reader->is_malformed = key.data == NULL || (value.data == NULL && !is_deleted) ||
                           !bytes_have_prefix(bytes_make(key.data, key.count), reader->prefix);

    bool is_ok = !reader->is_malformed;
    if (is_ok) {
        const struct prefix_item item = {
            .name = bytes_skip(bytes_make(key.data, key.count), reader->prefix.count),
            .value = bytes_make(value.data, value.count),
            .content_type = json_string_value(json_object_get(json, "content_type")),
            .revision = cli_json_number(json, "revision"),
            .is_expiring = json_object_get(json, "op") != NULL ||
                           json_object_get(json, "ttl") != NULL ||
                           json_object_get(json, "lease") != NULL,
            .is_deleted = is_deleted};
        is_ok = reader->visit(reader->context, &item);
    }
    free(key.data);
    free(value.data);
    return is_ok;
}

static bool visit_items(struct reader *reader, const json_t *items)
{
    /* Other JSON, such as that of a proxy, must not pass for an empty prefix. */
    reader->is_malformed = !json_is_array(items);
    for (size_t i = 0; i < json_array_size(items); i++) {
        if (!visit_item(reader, json_array_get(items, i))) return false;
    }
    return !reader->is_malformed;
}

static bool visit_page(void *context, const json_t *page)
{
    struct reader *reader = context;
    reader->has_begun = true;
    return visit_items(reader, json_object_get(page, "items"));
}

bool prefix_visit_events(const char *prefix, const struct trilith_watch_line *line,
                         prefix_visitor *visit, void *context)
{
    struct reader reader = {.prefix = bytes_of(prefix), .visit = visit, .context = context};
    json_t *root = json_loadb(line->json, line->json_bytes, JSON_ALLOW_NUL, NULL);
    bool is_ok = visit_items(&reader, json_object_get(root, "events"));
    json_decref(root);
    return is_ok;
}

enum trilith_status prefix_try_read(const struct cli *cli, const char *prefix, const char *at,
                                    prefix_visitor *visit, void *context,
                                    struct trilith_response *out_response)
{
    struct reader reader = {.prefix = bytes_of(prefix), .visit = visit, .context = context};
    struct pages_scan scan = {.options = {.prefix = prefix,
                                          .prefix_bytes = strlen(prefix),
                                          .has_content_types = true,
                                          .at = at},
                              .visit = visit_page,
                              .context = &reader};

    /* A scan of one tablet needs no checkpoint, which would hold up the writes of all tablets. A
     * cluster without shards refuses the first page, unless the tablet is its only group. */
    if (key_has_tag(reader.prefix)) scan.options.group = tablet_of_key(reader.prefix);
    enum trilith_status status = pages_try_visit(cli, &scan, out_response);
    if (strcmp(out_response->code, "no_group") == 0 && !reader.has_begun) {
        trilith_response_clear(out_response);
        scan.options.group = 0;
        status = pages_try_visit(cli, &scan, out_response);
    }

    /* The library's message recommends independent pages, which these verbs must not use. */
    const char *reason = NULL;
    if (strcmp(out_response->code, "compacted") == 0)
        reason = "the keys changed too fast to be read as one state; try again";
    if (reader.is_malformed) reason = "the response is not a page of the prefix's keys";
    if (reason != NULL)
        (void)snprintf(out_response->message, sizeof out_response->message, "%s", reason);
    return status;
}

int prefix_read(const struct cli *cli, const char *prefix, prefix_visitor *visit, void *context)
{
    struct trilith_response response;
    enum trilith_status status = prefix_try_read(cli, prefix, NULL, visit, context, &response);
    if (status != TRILITH_OK && response.message[0] != '\0')
        (void)cli_report(&response, status, report_verb());
    trilith_response_clear(&response);
    return (int)status;
}
