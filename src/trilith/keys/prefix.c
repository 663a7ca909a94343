/* prefix.c - see prefix.h. */

#include "prefix.h"

#include <limits.h>
#include <string.h>

#include "../common/report.h"
#include "../literal/literal.h"
#include "trilith/wire/tablet.h"

bool prefix_check(const char *prefix)
{
    size_t count = strlen(prefix);
    if (count == 0) return report_error("the prefix is empty; name one such as cfg/");
    if (prefix[count - 1] == '/') return true;
    return report_error("the prefix must end with a slash, as in \"%s/\", because \"%s\" also "
                        "matches keys such as \"%s2/a\"",
                        prefix, prefix, prefix);
}

const char *prefix_check_path(struct bytes name)
{
    if (name.count == 0 || name.data[name.count - 1] == '/') return "it ends with a slash";
    if (memchr(name.data, '\0', name.count) != NULL) return "it contains a NUL byte";

    size_t begin = 0, levels_count = 0;
    for (size_t end = 0; end <= name.count; end++) {
        if (end < name.count && name.data[end] != '/') continue;
        struct bytes part = bytes_make(name.data + begin, end - begin);
        if (part.count == 0) return "it has two slashes in a row";
        if (part.count > NAME_MAX) return "a part of it is longer than 255 bytes";
        if (bytes_equal(part, bytes_of(".")) || bytes_equal(part, bytes_of("..")))
            return "a part of it is . or ..";
        if (levels_count++ > PREFIX_LEVELS_MAX) return "it has more than 64 levels of folders";
        begin = end + 1;
    }
    return NULL;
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

/* ---- reading ---- */

struct cursor prefix_open(const struct cli *cli, const char *prefix, const char *at)
{
    /* A scan of one tablet needs no checkpoint, which would hold up the writes of all tablets. */
    const struct bytes bytes = bytes_of(prefix);
    const struct trilith_scan_options options = {.prefix = prefix,
                                                 .prefix_bytes = bytes.count,
                                                 .has_content_types = true,
                                                 .group =
                                                     key_has_tag(bytes) ? tablet_of_key(bytes) : 0,
                                                 .at = at};
    return cursor_open(cli, &options);
}

/* Ends the read with this reason, and returns false. */
static bool fail(struct cursor *cursor, const char *reason)
{
    cursor->status = TRILITH_ERROR;
    (void)snprintf(cursor->response.message, sizeof cursor->response.message, "%s", reason);
    return false;
}

bool prefix_next(struct cursor *cursor, struct prefix_item *out_item)
{
    const struct trilith_item *item;
    bool has_item = keys_next(cursor, &item);
    /* A cluster without shards refuses the first page, unless the tablet is its only group. */
    if (!has_item && cursor->pages_count == 0 && strcmp(cursor->response.code, "no_group") == 0) {
        cursor->options.group = 0;
        has_item = keys_next(cursor, &item);
    }

    /* The library's message recommends independent pages, which these verbs must not use. */
    if (!has_item && strcmp(cursor->response.code, "compacted") == 0)
        return fail(cursor, "the keys changed too fast to be read as one state; try again");
    /* The request is valid, so only its novelty can make a node refuse a parameter. */
    if (!has_item && strcmp(cursor->response.code, "bad_request") == 0 &&
        strstr(cursor->response.message, " is unknown") != NULL)
        return fail(cursor, "this node is too old for the command; upgrade all nodes");
    if (!has_item) return false;

    const struct bytes key = bytes_make(item->key, item->key_bytes);
    const struct bytes prefix = bytes_make(cursor->options.prefix, cursor->options.prefix_bytes);
    bool needs_value = !cursor->options.keys_only && cursor->delimiter.data == NULL;
    if ((item->value == NULL && needs_value) || !bytes_have_prefix(key, prefix))
        return fail(cursor, "the response is not a page of the prefix's keys");
    *out_item = (struct prefix_item){.name = bytes_skip(key, prefix.count),
                                     .value = bytes_make(item->value, item->value_bytes),
                                     .content_type = item->content_type,
                                     .revision = item->revision,
                                     .is_expiring = item->ttl_s != 0 || item->lease != 0};
    return true;
}

int prefix_report(const struct cursor *cursor)
{
    if (cursor->status == TRILITH_OK) return TRILITH_OK;
    return cli_report(&cursor->response, cursor->status, report_verb());
}
