/* fault.c - the verb fault: injects a fault into one node. */

#include "trilith/base/fault_command.h"

#include <jansson.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "../common/cli.h"
#include "trilith/base/clock.h"

/* Creates a client for the first endpoint only, so that a failover cannot inject the fault into
 * another node. */
static struct trilith_client *connect_first(const struct cli *cli)
{
    char *endpoint = strndup(cli->endpoints, strcspn(cli->endpoints, ","));
    if (endpoint == NULL) return NULL;
    struct trilith_client *client = cli_connect(cli, endpoint, cli->timeout_ms);
    if (client == NULL) {
        (void)fprintf(stderr, "trilith: \"%s\" is not a HOST:PORT\n", endpoint);
    } else {
        trilith_client_set_single_attempt(client);
    }
    free(endpoint);
    return client;
}

/* Prints the node's response, which is a sentence or, for `fault print`, JSON. */
static void print_text(const struct cli *cli, const char *text)
{
    int count = (int)strlen(text);
    if (count > 0 && text[count - 1] == '\n') count--;
    json_t *document = json_loads(text, JSON_DECODE_ANY | JSON_ALLOW_NUL, NULL);
    if (cli->format == CLI_FORMAT_JSON && document == NULL) {
        document = json_pack("{s:s#}", "message", text, count);
        cli_print_json(document);
    } else {
        cli_write_json(text); /* escapes the control characters of keys and values */
        if (text[count] != '\n') (void)putchar('\n');
    }
    json_decref(document);
}

int cli_fault(struct cli *cli)
{
    struct fault_command command;
    if (!fault_command_parse(cli->args_count, cli->args, &command)) {
        (void)fprintf(stderr, "trilith: the commands of fault injection are\n%s",
                      fault_command_usage);
        return TRILITH_USAGE;
    }

    struct trilith_client *client = connect_first(cli);
    if (client == NULL) return TRILITH_USAGE;

    const void *body = command.body[0] != '\0' ? command.body : NULL;
    bool is_write = strcmp(command.method, "GET") != 0;
    uint64_t begin_ms = clock_monotonic_ms();
    struct trilith_response response;
    enum trilith_status status =
        trilith_request(client, command.method, command.path, body, strlen(command.body),
                        cli_json_headers, is_write, &response);

    /* A node that the fault has killed sends no response. It differs from a node that hangs in that
     * the request ends before the timeout. */
    bool is_cut_off = status == TRILITH_UNKNOWN && response.http_status == 0 &&
                      clock_monotonic_ms() - begin_ms < cli->timeout_ms;
    int code = TRILITH_OK;
    if (command.ends_process && is_cut_off) {
        print_text(cli, "The process died");
    } else if (status == TRILITH_OK) {
        print_text(cli, response.body != NULL ? (const char *)response.body : "");
    } else {
        code = cli_report(&response, status, cli->args[0]);
    }

    trilith_response_clear(&response);
    trilith_client_destroy(client);
    return code;
}
