/* txn.c - the txn verb. */

#include <jansson.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "../common/records.h"
#include "../common/report.h"
#include "trilith/base/utf8.h"

static void show_outcome(struct strbuf *cell, const json_t *row, const char *)
{
    const json_t *deleted = json_object_get(row, "deleted");
    const char *number = json_is_integer(json_object_get(row, "value")) ? "value" : "length";
    if (json_is_false(json_object_get(row, "exists")) || json_is_boolean(deleted)) {
        strbuf_add(cell, bytes_of(json_is_true(deleted) ? "deleted" : "absent"));
    } else if (json_is_integer(json_object_get(row, number))) {
        strbuf_printf(cell, "%s %lld", number, cli_json_integer(row, number));
    } else if (strcmp(cli_json_text(row, "op"), "get") == 0) {
        strbuf_add(cell, bytes_of("found"));
    } else {
        bool is_replaced = json_is_true(json_object_get(row, "replaced"));
        strbuf_add(cell, bytes_of(is_replaced ? "replaced" : "created"));
    }
}

/* Shows the revision, which is null if a retry has lost it, and absent for an absent key. */
static void show_revision(struct strbuf *cell, const json_t *row, const char *member)
{
    if (json_is_null(json_object_get(row, member))) {
        strbuf_add(cell, bytes_of("unknown"));
    } else {
        strbuf_printf(cell, "%lld", cli_json_integer(row, member));
    }
}

static void show_json(struct strbuf *cell, const json_t *row, const char *member)
{
    char *json = json_dumps(json_object_get(row, member), JSON_ENCODE_ANY);
    if (json != NULL) strbuf_add(cell, bytes_of(json));
    free(json);
}

/* Shows the value that a get has read, but not the number of an increment. */
static void show_read(struct strbuf *cell, const json_t *row, const char *member)
{
    const json_t *value = json_object_get(row, member);
    if (json_is_string(value))
        strbuf_add(cell, bytes_make(json_string_value(value), json_string_length(value)));
}

static void print_table(const json_t *root)
{
    static const struct column columns[] = {{"OP", .member = "op"},
                                            {"REVISION", "revision", .show = show_revision},
                                            {"OUTCOME", .show = show_outcome},
                                            {"KEY", "key", .show = show_json},
                                            {"VALUE", "value", .show = show_read},
                                            {}};
    struct records records = records_begin(CLI_FORMAT_TABLE, columns);
    const json_t *results = json_object_get(root, "results");
    for (size_t i = 0; i < json_array_size(results); i++)
        (void)records_add(&records, json_incref(json_array_get(results, i)));
    (void)records_end(&records, TRILITH_OK);

    bool has_succeeded = json_is_true(json_object_get(root, "succeeded"));
    long long revision = json_integer_value(json_object_get(root, "revision"));
    (void)printf("%s", has_succeeded ? "All conditions hold." : "A condition does not hold.");
    if (revision != 0) (void)printf(" Revision %lld.", revision); /* 0 with several tablets */
    (void)printf("\n");
}

static int print_response(const struct cli *cli, const struct trilith_response *response)
{
    if (cli->format == CLI_FORMAT_JSON) {
        cli_print_json_body(response);
        return TRILITH_OK;
    }
    json_t *root = cli_parse_items(response);
    if (root == NULL) {
        return report_exit(TRILITH_ERROR, "the response is not JSON");
    }
    print_table(root);
    json_decref(root);
    return TRILITH_OK;
}

/* Reads the transaction. The argument is the JSON itself if it begins with "{", and otherwise the
 * name of a file. */
static bool read_txn(const struct cli *cli, uint8_t **out_data, size_t *out_bytes)
{
    const char *argument = cli->args_count > 0 ? cli->args[0] : "-";
    if (argument[0] == '{') {
        *out_bytes = strlen(argument);
        *out_data = (uint8_t *)strdup(argument);
        return *out_data != NULL;
    }
    return cli_read_input(argument, out_data, out_bytes);
}

int cli_txn(struct cli *cli)
{
    uint8_t *json;
    size_t json_bytes;
    if (!read_txn(cli, &json, &json_bytes)) {
        return TRILITH_ERROR;
    }
    struct bytes text = bytes_make(json, json_bytes);
    const char *error = utf8_begin_file(&text);
    if (error != NULL) {
        free(json);
        return report_exit(TRILITH_ERROR, "%s", error);
    }

    struct trilith_response response;
    enum trilith_status status = trilith_txn_json(cli->client, (const char *)text.data, text.count,
                                                  &cli->options->write, &response);
    free(json);
    bool has_result = status == TRILITH_OK || status == TRILITH_CONDITION_FAILED;
    int code = has_result ? print_response(cli, &response) : cli_report(&response, status, "txn");
    trilith_response_clear(&response);
    return code == TRILITH_OK ? (int)status : code;
}
