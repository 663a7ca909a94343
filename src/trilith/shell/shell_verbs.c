/* shell_verbs.c - the verbs that differ in the shell, mostly because they take Python literals. */

#include <errno.h>
#include <jansson.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>

#include "shell.h"

#include "trilith/wire/row.h"

#define ATTEMPTS_MAX 100u /* the retry limit if others keep creating and deleting the key */

/* A request for the key in the verb's first argument. */
struct request {
    const struct cli *cli;
    const char *verb;
    struct strbuf key;
    struct strbuf value;
    struct trilith_response response;
};

/* Initializes the request with its key. Returns false after reporting that the key is too long. */
static bool request_begin(struct request *request, struct cli *cli, const char *verb)
{
    *request = (struct request){.cli = cli, .verb = verb};
    literal_to_key(bytes_of(cli->args[0]), &request->key);
    if (request->key.count <= KEY_BYTES_MAX) return true;
    (void)fprintf(stderr, "trilith: %s: the key has %zu bytes, more than %u\n", verb,
                  request->key.count, KEY_BYTES_MAX);
    strbuf_clear(&request->key);
    return false;
}

/* Prints the text `success`, KEY_DOES_NOT_EXIST or the error, frees the request, and returns the
 * exit code. */
static int request_end(struct request *request, enum trilith_status status, const char *success)
{
    int code = (int)status;
    if (status == TRILITH_OK) {
        (void)puts(success);
    } else if (status == TRILITH_NOT_FOUND && strcmp(request->response.code, "no_lease") != 0) {
        (void)puts("KEY_DOES_NOT_EXIST");
    } else {
        code = cli_report(&request->response, status, request->verb);
    }
    trilith_response_clear(&request->response);
    strbuf_clear(&request->key);
    strbuf_clear(&request->value);
    return code;
}

static enum trilith_status fetch_value(struct request *request)
{
    trilith_response_clear(&request->response);
    return cli_read_key(request->cli, request->key.data, request->key.count, &request->response);
}

/* Returns whether the value is too large, and sets the error message if so. A node would close the
 * connection without a response. */
static bool is_too_large(struct request *request)
{
    if (request->value.count <= VALUE_BYTES_MAX) return false;
    (void)snprintf(request->response.message, sizeof request->response.message,
                   "the value has %zu bytes, more than %u", request->value.count, VALUE_BYTES_MAX);
    return true;
}

/* Stores request->value. */
static enum trilith_status store(struct request *request, const char *content_type, bool if_absent)
{
    struct trilith_write_options options = request->cli->options->write;
    options.content_type = content_type;
    options.if_absent |= if_absent;
    trilith_response_clear(&request->response);
    if (is_too_large(request)) return TRILITH_USAGE;
    return trilith_put(request->cli->client, request->key.data, request->key.count,
                       request->value.data, request->value.count, &options, &request->response);
}

static int shell_get(struct cli *cli)
{
    struct request request;
    if (!request_begin(&request, cli, "get")) return TRILITH_USAGE;
    enum trilith_status status = fetch_value(&request);
    struct strbuf literal = {};
    if (status == TRILITH_OK) {
        literal_of_value(bytes_make(request.response.body, request.response.body_bytes),
                         request.response.content_type, &literal);
    }
    int code = request_end(&request, status, (const char *)literal.data);
    strbuf_clear(&literal);
    return code;
}

static int shell_put(struct cli *cli)
{
    struct request request;
    if (!request_begin(&request, cli, "put")) return TRILITH_USAGE;
    const char *content_type = literal_to_value(bytes_of(cli->args[1]), &request.value);
    return request_end(&request, store(&request, content_type, false), "success");
}

static int shell_touch(struct cli *cli)
{
    struct request request;
    if (!request_begin(&request, cli, "touch")) return TRILITH_USAGE;
    enum trilith_status status = trilith_touch(cli->client, request.key.data, request.key.count,
                                               &cli->options->write, &request.response);
    return request_end(&request, status, "success");
}

static int shell_delete(struct cli *cli)
{
    if (cli_has_range(cli)) return cli_delete_range(cli);
    struct request request;
    if (!request_begin(&request, cli, "delete")) return TRILITH_USAGE;
    enum trilith_status status = trilith_delete(cli->client, request.key.data, request.key.count,
                                                &cli->options->write, &request.response);
    return request_end(&request, status, "success");
}

/* ---- incr and append ----
 *
 * The server increments and appends atomically. But a key that it creates this way would have no
 * content type that marks a number or a list, so the shell creates an absent key itself. If another
 * client creates the key first, the shell tries again. Each response shows whether the request was
 * executed. */

/* Returns whether the condition requires an existing key, which must then not be created. */
static bool must_exist(const struct cli *cli)
{
    return cli->options->write.if_match != 0 || cli->options->write.if_exists;
}

/* Stores `literal` if the key is absent. Returns TRILITH_CONDITION_FAILED if the key exists by
 * now. */
static enum trilith_status create(struct request *request, struct bytes literal)
{
    strbuf_cut(&request->value, 0);
    return store(request, literal_to_value(literal, &request->value), true);
}

/* Increments the key's value, and appends the new value to `out`. */
static enum trilith_status increment(struct request *request, long long by, struct strbuf *out)
{
    trilith_response_clear(&request->response);
    enum trilith_status status =
        trilith_incr(request->cli->client, request->key.data, request->key.count, by,
                     &request->cli->options->write, &request->response);
    if (status != TRILITH_OK) return status;
    json_t *root = cli_parse_items(&request->response);
    strbuf_printf(out, "%lld", cli_json_integer(root, "value"));
    json_decref(root);
    return status;
}

static int shell_incr(struct cli *cli)
{
    char option_text[sizeof "-9223372036854775808"];
    (void)snprintf(option_text, sizeof option_text, "%lld", (long long)cli->options->incr_by);
    const char *by_text = cli->args_count > 1 ? cli->args[1] : option_text;
    if (cli->args_count > 1 && cli->options->incr_by != 1) {
        (void)fprintf(stderr, "trilith: incr: N and --by exclude each other\n");
        return TRILITH_USAGE;
    }

    char *end;
    errno = 0;
    long long by = strtoll(by_text, &end, 10);
    if (errno != 0 || *end != '\0') {
        (void)fprintf(stderr, "trilith: incr: %.40s is not a 64-bit integer\n", by_text);
        return TRILITH_USAGE;
    }

    struct request request;
    if (!request_begin(&request, cli, "incr")) return TRILITH_USAGE;
    struct strbuf value = {};
    enum trilith_status status = must_exist(cli) ? TRILITH_OK : fetch_value(&request);
    if (status == TRILITH_NOT_FOUND) {
        status = create(&request, bytes_of(by_text));
        if (status == TRILITH_OK) strbuf_add(&value, bytes_of(by_text));
    }
    if (value.count == 0 && (status == TRILITH_OK || status == TRILITH_CONDITION_FAILED)) {
        status = increment(&request, by, &value);
    }

    int code = request_end(&request, status, (const char *)value.data);
    strbuf_clear(&value);
    return code;
}

/* Creates the key for an append: a string is stored as it is, any other literal as a list of one
 * element. */
static enum trilith_status create_appended(struct request *request, struct bytes literal)
{
    if (literal.data[0] == '\'' || literal.data[0] == '"') return create(request, literal);
    struct strbuf list = {};
    strbuf_add_byte(&list, '[');
    strbuf_add(&list, literal);
    strbuf_add_byte(&list, ']');
    enum trilith_status status = create(request, strbuf_bytes(&list));
    strbuf_clear(&list);
    return status;
}

/* Appends the literal to the key's value, whose content type is in request->response. */
static enum trilith_status append(struct request *request, struct bytes literal)
{
    strbuf_cut(&request->value, 0);
    struct trilith_write_options options = request->cli->options->write;
    options.content_type =
        literal_to_appended(literal, request->response.content_type, &request->value);
    trilith_response_clear(&request->response);
    if (options.content_type == NULL) {
        (void)snprintf(request->response.message, sizeof request->response.message,
                       "only a string can be appended to a string, and only JSON values to a list");
        return TRILITH_USAGE;
    }
    if (is_too_large(request)) return TRILITH_USAGE;
    return trilith_append(request->cli->client, request->key.data, request->key.count,
                          request->value.data, request->value.count, &options, &request->response);
}

static int shell_append(struct cli *cli)
{
    struct request request;
    if (!request_begin(&request, cli, "append")) return TRILITH_USAGE;
    struct bytes literal = bytes_of(cli->args[1]);
    enum trilith_status status = TRILITH_CONDITION_FAILED;
    uint32_t attempts_max = must_exist(cli) || cli->options->write.if_absent ? 1 : ATTEMPTS_MAX;
    for (uint32_t i = 0; i < attempts_max && status == TRILITH_CONDITION_FAILED; i++) {
        status = fetch_value(&request);
        if (status == TRILITH_OK) {
            status = append(&request, literal);
        } else if (status == TRILITH_NOT_FOUND && !must_exist(cli)) {
            status = create_appended(&request, literal);
        }
    }
    return request_end(&request, status, "success");
}

/* ---- scan ---- */

static int shell_scan(struct cli *cli)
{
    struct strbuf prefix = {};
    struct literal_error error;
    if (cli->args_count > 0 && !literal_translate(bytes_of(cli->args[0]), LITERAL_PYTHON,
                                                  LITERAL_CHARS, &prefix, NULL, &error)) {
        (void)fprintf(stderr,
                      "trilith: scan: a prefix is a string; quote one that looks like a number\n");
        return TRILITH_USAGE;
    }

    /* The prefix goes into the options, because it may contain a NUL, which an argument cannot. */
    struct cli_options options = *cli->options;
    struct cli scan = *cli;
    scan.options = &options;
    scan.args_count = 0;
    scan.format = CLI_FORMAT_LITERAL;
    options.scan.keys_only = true;
    if (cli->args_count > 0) {
        options.scan.prefix = prefix.data;
        options.scan.prefix_bytes = prefix.count;
    }
    int code = cli_scan(&scan);
    strbuf_clear(&prefix);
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

/* Installs a handler so that the first Ctrl-C ends only the verb. A second one ends the shell, as
 * Ctrl-C does during an ordinary request. */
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

/* Runs a verb that takes a key or a range, and that Ctrl-C can end. */
static int run_interruptible(struct cli *cli, const char *verb,
                             int (*run)(struct cli *cli, const void *key, size_t key_bytes))
{
    struct request request = {.verb = verb};
    bool has_key = cli->args_count > 0;
    if (has_key && !request_begin(&request, cli, verb)) return TRILITH_USAGE;
    struct sigaction previous;
    interrupt_begin(cli, &previous);
    int code = run(cli, request.key.data, request.key.count);
    interrupt_end(cli, &previous);
    strbuf_clear(&request.key);
    return code;
}

static int shell_watch(struct cli *cli)
{
    return run_interruptible(cli, "watch", cli_watch_key);
}

static int shell_history(struct cli *cli)
{
    return run_interruptible(cli, "history", cli_history_key);
}

static int shell_lock(struct cli *cli)
{
    struct request request;
    if (!request_begin(&request, cli, "lock")) return TRILITH_USAGE;
    int code = cli_lock_key(cli, request.key.data, request.key.count);
    strbuf_clear(&request.key);
    return code;
}

static int shell_lease(struct cli *cli)
{
    struct sigaction previous;
    interrupt_begin(cli, &previous);
    int code = cli_lease(cli);
    interrupt_end(cli, &previous);
    return code;
}

/* ---- the table, and the help ---- */

static int shell_help(struct cli *cli)
{
    return help_run(cli, shell_print_help);
}

/* The verbs that the shell implements itself. They lack --type, because a literal determines its
 * content type. incr and append may need several requests, which cannot share an idempotency
 * key. */
static const struct shell_verb own_verbs[] = {
    {cli_get, shell_get, .has_literals = true},
    {cli_put, shell_put, true, "KEY VALUE", 2, 2, BIT(OPTION_TYPE)},
    {cli_append, shell_append, true, "KEY VALUE", 2, 2,
     BIT(OPTION_TYPE) | BIT(OPTION_IDEMPOTENCY_KEY)},
    {cli_incr, shell_incr, true, "KEY [N]", 1, 2, BIT(OPTION_IDEMPOTENCY_KEY)},
    {cli_touch, shell_touch, .has_literals = true},
    {cli_delete, shell_delete, .has_literals = true},
    {cli_scan, shell_scan, .has_literals = true},
    {cli_watch, shell_watch, .has_literals = true},
    {cli_history, shell_history, .has_literals = true},
    {cli_lock, shell_lock, .has_literals = true},
    {cli_txn, cli_txn, false, "JSON|FILE", 1, 1, 0},
    {cli_lease, shell_lease, .has_literals = false},
    {cli_fault, cli_fault, .has_literals = false},
    {cli_help, shell_help, .has_literals = false},
};

const struct shell_verb *shell_find_own(const struct verb *verb)
{
    for (size_t i = 0; i < TL_COUNT_OF(own_verbs); i++) {
        if (own_verbs[i].original == verb->run) return &own_verbs[i];
    }
    return NULL;
}

struct verb shell_adapt(const struct verb *verb)
{
    const struct shell_verb *own = shell_find_own(verb);
    struct verb adapted = *verb;
    if (own == NULL || own->arguments == NULL) return adapted;
    adapted.arguments = own->arguments;
    adapted.args_min = own->args_min;
    adapted.args_max = own->args_max;
    adapted.options &= ~own->lacks;
    return adapted;
}

void shell_print_help(const struct cli_command *topic)
{
    option_set options = 0;
    for (const struct verb *verb = verbs; verb->name != NULL; verb++) {
        if (topic->verb == NULL && verb->heading != NULL) (void)printf("%s:\n", verb->heading);
        if (!help_is_about(topic, verb) || verb->is_standalone) continue;
        const struct verb adapted = shell_adapt(verb);
        help_print_row(&adapted);
        options |= adapted.options;
    }

    if (topic->verb != NULL) {
        help_print_own_options(topic->verb->name, options);
        return;
    }

    help_print_row(
        &(struct verb){.name = "exit, quit", .arguments = "", .help = "leave the shell"});
    (void)puts(
        "\nKeys and values are bare words, which are strings, or literals of Python or JSON:\n"
        "foo, 'a string', 1, 2.5, true, [1, 2], {'a': null}.\n"
        "A fault applies to the current node, and the word fault may be left out.");
}
