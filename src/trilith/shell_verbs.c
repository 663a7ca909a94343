/* shell_verbs.c - the verbs of the shell that take Python literals. */

#include <errno.h>
#include <jansson.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>

#include "shell.h"

#include "trilith/wire/lease.h"
#include "trilith/wire/row.h"

#define LOOKS_MAX 100u /* at a key that others create and delete at the same time */

/* One request about the first argument. */
struct request {
    struct shell *shell;
    const char *verb;
    struct text key;
    struct text value;
    struct trilith_answer answer;
};

/* false: the key is too long, which has been reported. */
static bool request_begin(struct request *request, struct cli *cli, const char *verb)
{
    *request = (struct request){.shell = shell_of(cli), .verb = verb};
    literal_to_key(text_bytes(&request->shell->literals[0]), &request->key);
    if (request->key.count <= KEY_BYTES_MAX) return true;
    (void)fprintf(stderr, "trilith: %s: the key has %zu bytes, more than %u\n", verb,
                  request->key.count, KEY_BYTES_MAX);
    text_clear(&request->key);
    return false;
}

/* Prints `success`, what is missing or what went wrong, and returns the exit code. */
static int request_end(struct request *request, enum trilith_status status, const char *success)
{
    int code = (int)status;
    if (status == TRILITH_OK) {
        (void)puts(success);
    } else if (status == TRILITH_NOT_FOUND && strcmp(request->answer.code, "no_lease") != 0) {
        (void)puts("KEY_DOES_NOT_EXIST");
    } else {
        code = cli_report(&request->answer, status, request->verb);
    }
    trilith_answer_clear(&request->answer);
    text_clear(&request->key);
    text_clear(&request->value);
    return code;
}

static enum trilith_status look(struct request *request)
{
    trilith_answer_clear(&request->answer);
    return trilith_get(request->shell->cli.client, request->key.data, request->key.count, NULL,
                       &request->answer);
}

/* A node closes the connection of a larger request without an answer. */
static bool is_too_large(struct request *request)
{
    if (request->value.count <= VALUE_BYTES_MAX) return false;
    (void)snprintf(request->answer.message, sizeof request->answer.message,
                   "the value has %zu bytes, more than %u", request->value.count, VALUE_BYTES_MAX);
    return true;
}

/* Stores request->value. */
static enum trilith_status store(struct request *request, const char *content_type, bool if_absent)
{
    struct trilith_write_options options = request->shell->cli.write;
    options.content_type = content_type;
    options.if_absent = if_absent;
    trilith_answer_clear(&request->answer);
    if (is_too_large(request)) return TRILITH_USAGE;
    return trilith_put(request->shell->cli.client, request->key.data, request->key.count,
                       request->value.data, request->value.count, &options, &request->answer);
}

int shell_get(struct cli *cli)
{
    struct request request;
    if (!request_begin(&request, cli, "get")) return TRILITH_USAGE;
    enum trilith_status status = look(&request);
    struct text literal = {.count = 0};
    if (status == TRILITH_OK) {
        literal_of_value(bytes_make(request.answer.body, request.answer.body_bytes),
                         request.answer.content_type, &literal);
    }
    int code = request_end(&request, status, (const char *)literal.data);
    text_clear(&literal);
    return code;
}

int shell_put(struct cli *cli)
{
    struct request request;
    if (!request_begin(&request, cli, "put")) return TRILITH_USAGE;
    const char *content_type =
        literal_to_value(text_bytes(&request.shell->literals[1]), &request.value);
    return request_end(&request, store(&request, content_type, false), "success");
}

int shell_touch(struct cli *cli)
{
    struct request request;
    if (!request_begin(&request, cli, "touch")) return TRILITH_USAGE;
    enum trilith_status status = trilith_touch(cli->client, request.key.data, request.key.count,
                                               &cli->write, &request.answer);
    return request_end(&request, status, "success");
}

int shell_delete(struct cli *cli)
{
    if (cli_has_range(cli)) {
        struct cli command = *cli;
        command.format = CLI_FORMAT_TABLE;
        return cli_delete_range(&command);
    }
    struct request request;
    if (!request_begin(&request, cli, "delete")) return TRILITH_USAGE;
    enum trilith_status status =
        trilith_delete(cli->client, request.key.data, request.key.count, NULL, &request.answer);
    return request_end(&request, status, "success");
}

/* ---- incr and append ----
 *
 * The server increments and appends atomically. But if the key is absent, its new value would have
 * no content type that shows a number or a list, so the shell creates the key. If another client is
 * faster, it reads the value again. Each answer shows whether the request was executed.
 */

/* Stores `literal`. TRILITH_CONDITION_FAILED: the key exists by now. */
static enum trilith_status create(struct request *request, struct bytes literal)
{
    text_cut(&request->value, 0);
    return store(request, literal_to_value(literal, &request->value), true);
}

/* Adds to the number and writes the new one to `out`. */
static enum trilith_status increment(struct request *request, long long by, struct text *out)
{
    trilith_answer_clear(&request->answer);
    enum trilith_status status =
        trilith_incr(request->shell->cli.client, request->key.data, request->key.count, by,
                     &request->shell->cli.write, &request->answer);
    if (status != TRILITH_OK) return status;
    json_t *root =
        json_loadb((const char *)request->answer.body, request->answer.body_bytes, 0, NULL);
    text_add_format(out, "%lld", cli_json_integer(root, "value"));
    json_decref(root);
    return status;
}

int shell_incr(struct cli *cli)
{
    const struct shell *shell = shell_of(cli);
    const char *by_text = shell->literals_count > 1 ? (const char *)shell->literals[1].data : "1";
    char *end;
    errno = 0;
    long long by = strtoll(by_text, &end, 10);
    if (errno != 0 || *end != '\0') {
        (void)fprintf(stderr, "trilith: incr: %.40s is no whole number of 64 bits\n", by_text);
        return TRILITH_USAGE;
    }
    struct request request;
    if (!request_begin(&request, cli, "incr")) return TRILITH_USAGE;
    struct text value = {.count = 0};
    enum trilith_status status = look(&request);
    if (status == TRILITH_NOT_FOUND) {
        status = create(&request, bytes_of(by_text));
        if (status == TRILITH_OK) text_add(&value, bytes_of(by_text));
    }
    if (value.count == 0 && (status == TRILITH_OK || status == TRILITH_CONDITION_FAILED)) {
        status = increment(&request, by, &value);
    }
    int code = request_end(&request, status, (const char *)value.data);
    text_clear(&value);
    return code;
}

/* A string, or a list with one element. */
static enum trilith_status create_appended(struct request *request, struct bytes literal)
{
    if (literal.data[0] == '\'' || literal.data[0] == '"') return create(request, literal);
    struct text list = {.count = 0};
    text_add_byte(&list, '[');
    text_add(&list, literal);
    text_add_byte(&list, ']');
    enum trilith_status status = create(request, text_bytes(&list));
    text_clear(&list);
    return status;
}

/* Appends to the value that has been looked at. */
static enum trilith_status append(struct request *request, struct bytes literal)
{
    text_cut(&request->value, 0);
    struct trilith_write_options options = request->shell->cli.write;
    options.content_type =
        literal_to_appended(literal, request->answer.content_type, &request->value);
    trilith_answer_clear(&request->answer);
    if (options.content_type == NULL) {
        (void)snprintf(request->answer.message, sizeof request->answer.message,
                       "only a string can be appended to a string, and only JSON values to a list");
        return TRILITH_USAGE;
    }
    if (is_too_large(request)) return TRILITH_USAGE;
    return trilith_append(request->shell->cli.client, request->key.data, request->key.count,
                          request->value.data, request->value.count, &options, &request->answer);
}

int shell_append(struct cli *cli)
{
    struct request request;
    if (!request_begin(&request, cli, "append")) return TRILITH_USAGE;
    struct bytes literal = text_bytes(&request.shell->literals[1]);
    enum trilith_status status = TRILITH_CONDITION_FAILED;
    for (uint32_t i = 0; i < LOOKS_MAX && status == TRILITH_CONDITION_FAILED; i++) {
        status = look(&request);
        if (status == TRILITH_OK) {
            status = append(&request, literal);
        } else if (status == TRILITH_NOT_FOUND) {
            status = create_appended(&request, literal);
        }
    }
    return request_end(&request, status, "success");
}

/* ---- scan ---- */

int shell_scan(struct cli *cli)
{
    const struct shell *shell = shell_of(cli);
    struct text prefix = {.count = 0};
    struct literal_error error;
    if (shell->literals_count > 0 &&
        !literal_translate(text_bytes(&shell->literals[0]), LITERAL_PYTHON, LITERAL_CHARS, &prefix,
                           NULL, &error)) {
        (void)fprintf(stderr, "trilith: scan: a prefix is a string\n");
        return TRILITH_USAGE;
    }
    struct cli scan = *cli;
    scan.args_count = 0;
    scan.format = CLI_FORMAT_LITERAL;
    scan.scan.keys_only = true;
    scan.scan.prefix = prefix.data;
    scan.scan.prefix_bytes = prefix.count;
    int code = cli_scan(&scan);
    text_clear(&prefix);
    return code;
}

/* ---- verbs that run until Ctrl-C ---- */

static volatile sig_atomic_t is_interrupted;

static void on_interrupt(int number)
{
    (void)number;
    is_interrupted = 1;
}

static bool is_stopped(void *context)
{
    (void)context;
    return is_interrupted != 0;
}

/* The first Ctrl-C ends only the verb. A second one ends the shell, as it does during a request. */
static void interrupt_begin(struct cli *cli, struct sigaction *out_previous)
{
    const struct sigaction action = {.sa_handler = on_interrupt,
                                     .sa_flags = (int)(SA_RESETHAND | SA_RESTART)};
    is_interrupted = 0;
    (void)sigaction(SIGINT, NULL, out_previous);
    if (out_previous->sa_handler != SIG_IGN) (void)sigaction(SIGINT, &action, NULL);
    cli->is_stopped = is_stopped;
    trilith_client_set_stop(cli->client, is_stopped, NULL);
}

static void interrupt_end(struct cli *cli, const struct sigaction *previous)
{
    cli->is_stopped = NULL;
    trilith_client_set_stop(cli->client, NULL, NULL);
    (void)sigaction(SIGINT, previous, NULL);
}

int shell_watch(struct cli *cli)
{
    struct request request = {.verb = "watch"};
    bool has_key = shell_of(cli)->literals_count > 0;
    if (has_key && !request_begin(&request, cli, "watch")) return TRILITH_USAGE;
    struct sigaction previous;
    interrupt_begin(cli, &previous);
    int code = cli_watch_key(cli, request.key.data, request.key.count);
    interrupt_end(cli, &previous);
    text_clear(&request.key);
    return code;
}

int shell_lock(struct cli *cli)
{
    struct request request;
    if (!request_begin(&request, cli, "lock")) return TRILITH_USAGE;
    int code = cli_lock_key(cli, request.key.data, request.key.count);
    text_clear(&request.key);
    return code;
}

int shell_lease(struct cli *cli)
{
    struct cli command = *cli;
    uint64_t ttl_s = 0;
    command.args[0] = cli->args[1];
    command.args[1] = cli->args[2];
    command.args_count = cli->args_count - 1;
    if (command.args_count == 3 && strcmp(cli->args[2], "--ttl") == 0 &&
        cli_parse_positive(cli->args[3], TTL_S_MAX, &ttl_s)) {
        command.args_count = 1;
        command.write.ttl_s = (uint32_t)ttl_s;
    }
    /* As for the other verbs of the shell, a pipe gets what a terminal gets. */
    if (command.format == CLI_FORMAT_RAW) command.format = CLI_FORMAT_TABLE;
    struct sigaction previous;
    interrupt_begin(&command, &previous);
    int code = cli_lease(&command);
    interrupt_end(&command, &previous);
    return code;
}
