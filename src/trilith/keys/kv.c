/* kv.c - the verbs get, checkpoint, put, append, incr, touch and delete. */

#include <jansson.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>

#include "../common/records.h"
#include "../common/report.h"
#include "revision.h"
#include "trilith/base/alloc.h"
#include "trilith/base/base64.h"
#include "trilith/base/utf8.h"

static void print_raw(const void *data, size_t bytes)
{
    (void)fwrite(data, 1, bytes, stdout); /* main checks stdout once at the end */
}

/* Prints text for a terminal, and ends its last line. */
static void print_plain(const uint8_t *data, size_t bytes)
{
    for (size_t i = 0; i < bytes; i++) {
        bool is_blank = data[i] == '\n' || data[i] == '\t';
        (void)putchar(is_blank ? data[i] : cli_plain_byte(data, bytes, i));
    }
    if (bytes == 0 || data[bytes - 1] != '\n') (void)putchar('\n');
}

static bool is_text(const uint8_t *data, size_t bytes)
{
    return memchr(data, '\0', bytes) == NULL && utf8_is_valid(bytes_make(data, bytes));
}

static json_t *base64_string(const uint8_t *data, size_t bytes)
{
    size_t count = base64_encoded_bytes(bytes);
    char *text = xmalloc(count + 1);
    base64_encode(bytes_make(data, bytes), text);
    json_t *string = json_stringn(text, count);
    free(text);
    return string;
}

/* Returns a JSON string of the bytes if `is_plain` is set, and otherwise of their base64. */
static json_t *text_or_base64(const uint8_t *data, size_t bytes, bool is_plain)
{
    return is_plain ? json_stringn((const char *)data, bytes) : base64_string(data, bytes);
}

/* Adds the response's TTL and lease to the JSON object, and returns the object, which may be
 * NULL. */
static json_t *add_expiry(const struct trilith_response *response, json_t *object)
{
    if (response->ttl_s != 0) cli_json_put(object, "ttl", json_integer(response->ttl_s));
    if (response->lease != 0) {
        cli_json_put(object, "lease", json_sprintf("%llu", (unsigned long long)response->lease));
    }
    return object;
}

static int print_value(const struct cli *cli, const char *key,
                       const struct trilith_response *response)
{
    TL_ASSERT(response->body != NULL || response->body_bytes == 0);
    const uint8_t *body = response->body != NULL ? response->body : (const uint8_t *)"";
    bool is_plain = is_text(body, response->body_bytes);

    if (cli->format == CLI_FORMAT_RAW) {
        print_raw(body, response->body_bytes);
        return TRILITH_OK;
    }
    if (cli->format == CLI_FORMAT_JSON) {
        bool is_key_plain = is_text((const uint8_t *)key, strlen(key));
        [[gnu::cleanup(json_decrefp)]] json_t *item = add_expiry(
            response,
            json_pack("{s:o, s:s*, s:o, s:s, s:I, s:s}", "key",
                      text_or_base64((const uint8_t *)key, strlen(key), is_key_plain),
                      "key_encoding", is_key_plain ? NULL : "base64", "value",
                      text_or_base64(body, response->body_bytes, is_plain), "encoding",
                      is_plain ? "utf-8" : "base64", "revision", (json_int_t)response->revision,
                      "content_type", response->content_type));
        if (item == NULL) return report_exit(TRILITH_ERROR, "the response cannot be shown as JSON");
        cli_print_json_line(item);
        return TRILITH_OK;
    }

    if (is_plain) {
        print_plain(body, response->body_bytes);
    } else {
        (void)printf("(%zu bytes that are not text; -o raw prints them)\n", response->body_bytes);
    }
    return TRILITH_OK;
}

enum trilith_status cli_read_key(const struct cli *cli, const void *key, size_t key_bytes,
                                 struct trilith_response *out_response)
{
    if (cli->options->revision != 0) {
        return revision_read(cli->client, bytes_make(key, key_bytes), cli->options->revision,
                             out_response);
    }
    if (cli->options->scan.at != NULL) {
        return trilith_get_at(cli->client, key, key_bytes, cli->options->scan.at, out_response);
    }
    return trilith_get(cli->client, key, key_bytes, cli->options->consistency, out_response);
}

int cli_get(struct cli *cli)
{
    [[gnu::cleanup(trilith_response_clear)]] struct trilith_response response;
    const char *key = cli->args[0];
    enum trilith_status status = cli_read_key(cli, key, strlen(key), &response);
    return status == TRILITH_OK ? print_value(cli, key, &response)
                                : cli_report(&response, status, key);
}

int cli_checkpoint(struct cli *cli)
{
    [[gnu::cleanup(trilith_response_clear)]] struct trilith_response response;
    char position[TRILITH_POSITION_BYTES];
    enum trilith_status status = trilith_checkpoint(cli->client, position, &response);
    if (status != TRILITH_OK) return cli_report(&response, status, "checkpoint");

    [[gnu::cleanup(json_decrefp)]] json_t *result = json_pack("{s:s}", "position", position);
    utf8_mask_unprintable(position);
    records_print_result(cli->format, result, NULL, "%s", position);
    return TRILITH_OK;
}

/* Shows the number that is the member, or else what the write has done. */
static void show_outcome(struct strbuf *cell, const json_t *row, const char *member)
{
    const json_t *replaced = json_object_get(row, "replaced");
    if (member != NULL) {
        strbuf_printf(cell, "%s %lld", member, cli_json_integer(row, member));
    } else if (json_is_true(json_object_get(row, "deleted"))) {
        strbuf_add(cell, bytes_of("deleted"));
    } else if (replaced == NULL) {
        strbuf_add(cell, bytes_of("touched"));
    } else {
        strbuf_add(cell, bytes_of(json_is_true(replaced) ? "replaced" : "created"));
    }
}

/* Prints the result of a write, and clears the response. Raw output is the member `number_name`, or
 * the revision if that is NULL. */
static int finish_write(const struct cli *cli, enum trilith_status status,
                        struct trilith_response *response, const char *number_name)
{
    const struct column columns[] = {
        {"KEY", .member = "key"},
        {"REVISION", "revision", .is_raw = number_name == NULL},
        {"OUTCOME", number_name, .is_raw = number_name != NULL, .show = show_outcome},
        {}};
    int code;
    json_t *root = cli_take_page(response, status, cli->args[0], &code);
    return root != NULL ? records_print_one(cli->format, columns, root) : code;
}

/* Reads the value from the second argument, or from standard input if that is "-" or missing.
 * Returns an exit code. */
static int read_value(const struct cli *cli, uint8_t **out_data, size_t *out_bytes)
{
    if (cli->args_count == 2 && strcmp(cli->args[1], "-") != 0) {
        *out_bytes = strlen(cli->args[1]);
        *out_data = (uint8_t *)strdup(cli->args[1]);
        return *out_data != NULL ? TRILITH_OK : TRILITH_ERROR;
    }
    if (!cli_read_input("-", out_data, out_bytes)) return TRILITH_ERROR;
    if (*out_bytes > 1 || (*out_bytes == 1 && **out_data != '\n')) return TRILITH_OK;

    /* An unset variable, its echo, or a failed command before the pipe gives such an input. */
    free(*out_data);
    (void)fputs("trilith: the value is missing, and standard input is empty or an empty line; pass "
                "'' as VALUE to "
                "store an empty value\n",
                stderr);
    return TRILITH_USAGE;
}

int cli_put(struct cli *cli)
{
    uint8_t *value;
    size_t value_bytes;
    int code = read_value(cli, &value, &value_bytes);
    if (code != TRILITH_OK) return code;
    struct trilith_response response;
    enum trilith_status status = trilith_put(cli->client, cli->args[0], strlen(cli->args[0]), value,
                                             value_bytes, &cli->options->write, &response);
    free(value);
    return finish_write(cli, status, &response, NULL);
}

int cli_append(struct cli *cli)
{
    uint8_t *value;
    size_t value_bytes;
    int code = read_value(cli, &value, &value_bytes);
    if (code != TRILITH_OK) return code;
    struct trilith_response response;
    enum trilith_status status =
        trilith_append(cli->client, cli->args[0], strlen(cli->args[0]), value, value_bytes,
                       &cli->options->write, &response);
    free(value);
    return finish_write(cli, status, &response, "length");
}

int cli_incr(struct cli *cli)
{
    struct trilith_response response;
    enum trilith_status status =
        trilith_incr(cli->client, cli->args[0], strlen(cli->args[0]), cli->options->incr_by,
                     &cli->options->write, &response);
    return finish_write(cli, status, &response, "value");
}

int cli_touch(struct cli *cli)
{
    struct trilith_response response;
    enum trilith_status status = trilith_touch(cli->client, cli->args[0], strlen(cli->args[0]),
                                               &cli->options->write, &response);
    return finish_write(cli, status, &response, NULL);
}

struct trilith_range cli_range(const struct cli *cli)
{
    const struct trilith_scan_options *scan = &cli->options->scan;
    return (struct trilith_range){scan->prefix,      scan->prefix_bytes, scan->start,
                                  scan->start_bytes, scan->end,          scan->end_bytes};
}

bool cli_has_range(const struct cli *cli)
{
    return cli->options->is_all || cli->options->scan.prefix != NULL ||
           cli->options->scan.start != NULL || cli->options->scan.end != NULL;
}

/* Returns why the options of a deletion are refused, or NULL. */
static const char *check_range(const struct cli *cli, const struct trilith_range *range)
{
    bool has_bound = range->prefix_bytes + range->start_bytes + range->end_bytes > 0;
    const struct trilith_write_options *write = &cli->options->write;
    if (write->if_match != 0 || write->if_absent || write->if_exists)
        return "a range takes no condition";
    if (has_bound && cli->options->is_all) return "--all excludes a prefix, a start and an end";
    return has_bound || cli->options->is_all ? NULL
                                             : "this would delete all keys, which requires --all";
}

/* Asks for confirmation of `delete --all`, but only on a terminal. */
static bool confirm_all(const struct cli *cli)
{
    const char *endpoint = trilith_client_endpoint(cli->client);
    if (cli_confirm(cli, "Delete all keys of the cluster at %s?", endpoint)) return true;
    return report_error("nothing was deleted");
}

int cli_delete_range(struct cli *cli)
{
    const struct trilith_range range = cli_range(cli);
    const char *mistake = check_range(cli, &range);
    if (mistake != NULL) {
        return report_exit(TRILITH_USAGE, "%s", mistake);
    }
    if (cli->options->is_all && !confirm_all(cli)) return TRILITH_ERROR;

    struct trilith_response response;
    enum trilith_status status = trilith_delete_range(
        cli->client, cli->options->is_all ? NULL : &range, &cli->options->write, &response);
    int code;
    [[gnu::cleanup(json_decrefp)]] json_t *root = cli_take_page(&response, status, "delete", &code);
    if (status == TRILITH_UNKNOWN) {
        (void)report_error("some of the keys may have been deleted; repeat the command, with a "
                           "longer --timeout if the range is large");
    }
    if (root == NULL) return code;

    unsigned long long count = cli_json_number(root, "deleted");
    bool had_steps = count > 1 && json_is_false(json_object_get(root, "atomic"));
    records_print_result(cli->format, root, "deleted", "Deleted %llu key%s.%s", count,
                         count == 1 ? "" : "s", had_steps ? " The deletion was not atomic." : "");
    return code;
}

int cli_delete(struct cli *cli)
{
    if (cli_has_range(cli)) return cli_delete_range(cli);
    struct trilith_response response;
    enum trilith_status status = trilith_delete(cli->client, cli->args[0], strlen(cli->args[0]),
                                                &cli->options->write, &response);
    return finish_write(cli, status, &response, NULL);
}
