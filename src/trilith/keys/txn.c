/* txn.c - the txn verb. */

#include <jansson.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "../common/cli.h"
#include "../common/report.h"
#include "trilith/base/utf8.h"

static const char *outcome_of(const json_t *result, char *out_text, size_t text_bytes)
{
    const json_t *value = json_object_get(result, "value");
    const json_t *length = json_object_get(result, "length");

    if (json_is_false(json_object_get(result, "exists")) ||
        json_is_false(json_object_get(result, "deleted"))) {
        return "absent";
    }
    if (json_is_true(json_object_get(result, "deleted"))) {
        return "deleted";
    }

    if (json_is_integer(value)) {
        (void)snprintf(out_text, text_bytes, "value %lld", (long long)json_integer_value(value));
    } else if (json_is_integer(length)) {
        (void)snprintf(out_text, text_bytes, "length %lld", (long long)json_integer_value(length));
    } else if (strcmp(cli_json_text(result, "op"), "get") == 0) {
        return "found";
    } else {
        return json_is_true(json_object_get(result, "replaced")) ? "replaced" : "created";
    }
    return out_text;
}

static void print_table(const json_t *root)
{
    static const char *const heads[] = {"OP", "REVISION", "OUTCOME", "KEY", "VALUE"};
    static struct cli_table table;
    cli_table_begin(&table, heads, sizeof heads / sizeof heads[0]);

    size_t i;
    json_t *result;
    json_array_foreach(json_object_get(root, "results"), i, result)
    {
        if (table.rows_count == CLI_TABLE_ROWS_MAX) {
            cli_table_print(&table);
            table.rows_count = 0; /* the next portion keeps the widths, and sets every cell */
        }

        char text[CLI_TABLE_CELL_BYTES_MAX];
        uint32_t row = table.rows_count;
        const char *op = cli_json_text(result, "op");
        cli_table_set_bytes(&table, row, 0, op, strlen(op));
        const json_t *revision = json_object_get(result, "revision");
        cli_table_set(&table, row, 1, "%lld", (long long)json_integer_value(revision));
        if (json_is_null(revision)) cli_table_set(&table, row, 1, "unknown");
        cli_table_set(&table, row, 2, "%s", outcome_of(result, text, sizeof text));
        char *key = json_dumps(json_object_get(result, "key"), JSON_ENCODE_ANY);
        if (key != NULL) cli_table_set_bytes(&table, row, 3, key, strlen(key));
        free(key);
        /* The value that a get has read. The table cell shows only its beginning. */
        const json_t *value = json_object_get(result, "value");
        cli_table_set_bytes(&table, row, 4, json_string_value(value), json_string_length(value));
    }
    cli_table_print(&table);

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
        (void)fprintf(stderr, "trilith: txn: the response is not JSON\n");
        return TRILITH_ERROR;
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
        (void)report_error("%s", error);
        return TRILITH_ERROR;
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
