/* shell.c - the shell verb: reads lines, parses their verb and arguments, and changes to another
 * node when the present one does not answer.
 *
 * Each write is one request of libtrilith, which repeats it with the same Idempotency-Key until its
 * outcome is known or its time is over. So it is executed only once, even if nodes fail meanwhile.
 */

#include <jansson.h>
#include <stdio.h>
#include <unistd.h>

#include "shell.h"

#define TIMEOUT_MS 30000u /* elections, and a node that comes back */
#define SILENCE_S 6u      /* a node that works has answered after its --request-timeout, 5 s */
#define MEMBERS_TIMEOUT_MS 2000u /* a request without them is possible */
#define EXCERPT_BYTES 60u        /* of a line, on either side of a mistake */

/* ---- verbs ---- */

static int run_txn(struct cli *cli)
{
    if (cli->args[0][0] == '{') return cli_txn(cli);
    (void)fprintf(stderr, "trilith: txn: a transaction is JSON and begins with {\n");
    return TRILITH_USAGE;
}

/* Injects the fault into the present node. */
static int run_fault(struct cli *cli)
{
    struct cli node = *cli;
    node.endpoints = shell_of(cli)->endpoint;
    return cli_fault(&node);
}

static int run_help(struct cli *cli)
{
    (void)cli;
    for (const struct shell_verb *verb = shell_verbs; verb->name != NULL; verb++) {
        int count = printf("%s %s", verb->name, verb->usage);
        (void)printf("%s%*s%s\n", count < 24 ? "" : "\n", count < 24 ? 24 - count : 24, "",
                     verb->help);
    }
    (void)puts("put, append and incr take --ttl SECONDS or --lease ID.");
    (void)puts("watch takes --since POSITION, --previous, --keys-only and --limit LINES.");
    (void)puts("Keys and values are Python literals: 'a string', 1, 2.5, True, [1, 2], {'a': 1}.");
    return TRILITH_OK;
}

static int run_exit(struct cli *cli)
{
    shell_of(cli)->is_over = true;
    return TRILITH_OK;
}

#define EXPIRY (SHELL_TTL | SHELL_LEASE)

const struct shell_verb shell_verbs[] = {
    {"get", "KEY", "print a value", SHELL_LITERALS, 1, 1, shell_get, 0},
    {"put", "KEY VALUE", "store a value", SHELL_LITERALS, 2, 2, shell_put, EXPIRY},
    {"append", "KEY VALUE", "to a string, or an element to a list", SHELL_LITERALS, 2, 2,
     shell_append, EXPIRY},
    {"incr", "KEY [N]", "add to a whole number", SHELL_LITERALS, 1, 2, shell_incr, EXPIRY},
    {"touch", "KEY --ttl SECONDS|--lease ID", "set when a key expires", SHELL_LITERALS, 1, 1,
     shell_touch, EXPIRY},
    {"delete", "KEY|--prefix PREFIX|--all", "delete a key, or many", SHELL_LITERALS, 0, 1,
     shell_delete, SHELL_PREFIX | SHELL_ALL},
    {"scan", "[PREFIX]", "list keys in order", SHELL_LITERALS, 0, 1, shell_scan, 0},
    {"txn", "JSON", "execute a transaction", SHELL_LINE, 1, 1, run_txn, 0},
    {"watch", "[KEY|--prefix PREFIX]", "print changes until Ctrl-C", SHELL_LITERALS, 0, 1,
     shell_watch, SHELL_PREFIX | SHELL_WATCH},
    {"lease", "ACTION", "grant --ttl SECONDS, or renew|keep|show|revoke ID", SHELL_WORDS, 2, 3,
     shell_lease, 0},
    {"lock", "KEY [--ttl SECONDS] -- COMMAND", "run a command of /bin/sh while holding a lock",
     SHELL_LITERALS, 1, 1, shell_lock, SHELL_TTL | SHELL_COMMAND},
    {"status", "", "the nodes, and how many more may fail", SHELL_WORDS, 0, 0, cli_status, 0},
    {"shards", "", "members, leaders, keys and bytes of each shard", SHELL_WORDS, 0, 0, cli_shards,
     0},
    {"token", "add|list|remove", "manage tokens, with the arguments of `trilith token`", SHELL_LINE,
     1, 1, shell_token, 0},
    {"failProcess", "", "kill this node, as by SIGKILL", SHELL_WORDS, 0, 0, run_fault, 0},
    {"failLink", "ADDRESS|PORT", "drop all traffic with a node", SHELL_WORDS, 1, 1, run_fault, 0},
    {"fixLink", "ADDRESS|PORT", "restore the traffic with it", SHELL_WORDS, 1, 1, run_fault, 0},
    {"print", "WHAT", "bc, kv, depth, rq, sl or bl of this node", SHELL_WORDS, 1, 1, run_fault, 0},
    {"pause", "MS", "stop this node's event loop for so long", SHELL_WORDS, 1, 1, run_fault, 0},
    {"slowDisk", "MS", "delay each of its log flushes by so much", SHELL_WORDS, 1, 1, run_fault, 0},
    {"fullDisk", "on|off", "treat its file system as full", SHELL_WORDS, 1, 1, run_fault, 0},
    {"help", "", "list the verbs", SHELL_WORDS, 0, 0, run_help, 0},
    {"exit", "", "leave the shell", SHELL_WORDS, 0, 0, run_exit, 0},
    {"quit", "", "leave the shell", SHELL_WORDS, 0, 0, run_exit, 0},
    {.name = NULL},
};

const struct shell_verb *shell_find_verb(struct bytes name)
{
    const struct shell_verb *verb = shell_verbs;
    while (verb->name != NULL && !bytes_equal(name, bytes_of(verb->name))) verb++;
    return verb->name != NULL ? verb : NULL;
}

/* ---- arguments ---- */

static int refuse(const struct shell_verb *verb)
{
    (void)puts("Invalid command.");
    if (verb == NULL) {
        (void)fprintf(stderr, "trilith: there is no such verb; help lists them\n");
    } else {
        (void)fprintf(stderr, "trilith: usage: %s%s%s\n", verb->name,
                      verb->usage[0] != '\0' ? " " : "", verb->usage);
    }
    return TRILITH_USAGE;
}

static bool is_within_character(uint8_t c)
{
    return (c & 0xc0) == 0x80;
}

/* Shows the place in the line, and a mark below it. */
static int report_literal(const struct shell *shell, const struct literal_error *error)
{
    const uint8_t *line = shell->line.data;
    size_t begin = error->at > EXCERPT_BYTES ? error->at - EXCERPT_BYTES : 0;
    size_t end = TL_MIN(error->at + EXCERPT_BYTES, shell->line.count);
    while (begin > 0 && is_within_character(line[begin])) begin--;
    while (end < shell->line.count && is_within_character(line[end])) end++;
    (void)fprintf(stderr, "trilith: %s\n  ", error->message);
    for (size_t i = begin; i < end; i++) {
        (void)fputc(line[i] < 0x20 || line[i] == 0x7f ? ' ' : line[i], stderr);
    }
    (void)fprintf(stderr, "\n  ");
    for (size_t i = begin; i < error->at; i++) {
        if (!is_within_character(line[i])) (void)fputc(' ', stderr);
    }
    (void)fprintf(stderr, "^\n");
    return TRILITH_USAGE;
}

static size_t skip_space(const struct shell *shell, size_t at)
{
    while (at < shell->line.count && literal_is_space(shell->line.data[at])) at++;
    return at;
}

static size_t skip_word(const struct shell *shell, size_t at)
{
    while (at < shell->line.count && !literal_is_space(shell->line.data[at])) at++;
    return at;
}

/* Returns whether the literals and the options fit each other. */
static bool is_complete(const struct shell *shell, const struct shell_verb *verb)
{
    const struct cli *cli = &shell->cli;
    bool has_key = shell->literals_count > 0;
    if (shell->literals_count < verb->args_min || (has_key && cli_has_range(cli))) return false;
    if (cli->write.ttl_s != 0 && cli->write.lease != 0) return false;
    if (verb->run == shell_touch) return cli->write.ttl_s != 0 || cli->write.lease != 0;
    if (verb->run == shell_delete) return has_key || cli_has_range(cli);
    return verb->run != shell_lock || cli->command != NULL;
}

static int run_with_literals(struct shell *shell, const struct shell_verb *verb, size_t at)
{
    shell->literals_count = 0;
    for (at = skip_space(shell, at); at < shell->line.count; at = skip_space(shell, at)) {
        if (verb->options != 0 && shell_options_begin_at(shell, at)) {
            if (!shell_options_take(shell, verb, &at)) return refuse(verb);
            continue;
        }
        if (shell->literals_count == verb->args_max) return refuse(verb);
        struct text *literal = &shell->literals[shell->literals_count++];
        struct literal_error error = {.at = 0};
        size_t count;
        text_cut(literal, 0);
        bool is_ok = literal_translate(bytes_make(shell->line.data + at, shell->line.count - at),
                                       LITERAL_PYTHON, LITERAL_STORED, literal, &count, &error);
        if (is_ok && skip_word(shell, at + count) != at + count) {
            is_ok = false;
            error = (struct literal_error){count, "white space separates two arguments"};
        }
        error.at += at;
        if (!is_ok) return report_literal(shell, &error);
        at += count;
    }
    return is_complete(shell, verb) ? verb->run(&shell->cli) : refuse(verb);
}

static int run_with_words(struct shell *shell, const struct shell_verb *verb, size_t at)
{
    struct cli *cli = &shell->cli;
    cli->args_count = 0;
    for (; at < shell->line.count; at = skip_space(shell, at)) {
        if (cli->args_count > (int)verb->args_max) return refuse(verb);
        cli->args[cli->args_count++] = (char *)shell->line.data + at;
        at = skip_word(shell, at);
        if (at < shell->line.count) shell->line.data[at++] = '\0';
    }
    return cli->args_count <= (int)verb->args_min ? refuse(verb) : verb->run(cli);
}

static int run_with_line(struct shell *shell, const struct shell_verb *verb, size_t at)
{
    at = skip_space(shell, at);
    shell->cli.args[0] = (char *)shell->line.data + at;
    shell->cli.args_count = at < shell->line.count;
    return shell->cli.args_count < (int)verb->args_min ? refuse(verb) : verb->run(&shell->cli);
}

/* Carries out shell->line and returns its exit code. */
static int run_line(struct shell *shell)
{
    if (shell->line.count > SHELL_LINE_BYTES_MAX) {
        (void)fprintf(stderr, "trilith: a line has at most %u bytes\n", SHELL_LINE_BYTES_MAX);
        return TRILITH_USAGE;
    }
    size_t at = skip_space(shell, 0);
    size_t end = skip_word(shell, at);
    if (at == end) return TRILITH_OK;
    const struct shell_verb *verb = shell_find_verb(bytes_make(shell->line.data + at, end - at));
    if (verb == NULL) return refuse(NULL);
    shell_options_reset(shell);
    switch (verb->args) {
    case SHELL_LITERALS:
        return run_with_literals(shell, verb, end);
    case SHELL_WORDS:
        return run_with_words(shell, verb, at);
    case SHELL_LINE:
        return run_with_line(shell, verb, end);
    }
    return TRILITH_ERROR;
}

/* ---- nodes ---- */

/* `list` begins and ends with a comma. */
static void add_endpoint(struct text *list, const char *endpoint, size_t count)
{
    struct text item = {.count = 0};
    text_add_byte(&item, ',');
    text_add(&item, bytes_make(endpoint, count));
    text_add_byte(&item, ',');
    if (count > 0 && memmem(list->data, list->count, item.data, item.count) == NULL) {
        text_add(list, bytes_make(item.data + 1, item.count - 1));
    }
    text_clear(&item);
}

/* The node that serves, the cluster's members, and the endpoints that the user has named. */
static struct trilith_client *connect_members(const struct shell *shell, const char *endpoint,
                                              const json_t *members)
{
    struct text list = {.count = 0};
    text_add_byte(&list, ',');
    add_endpoint(&list, endpoint, strlen(endpoint));
    size_t i;
    json_t *member;
    json_array_foreach(members, i, member)
    {
        const char *address = json_string_value(json_object_get(member, "address"));
        if (address == NULL) continue;
        char found[CLI_ENDPOINT_BYTES];
        cli_member_endpoint(&shell->cli, address, found);
        add_endpoint(&list, found, strlen(found));
    }
    for (const char *at = shell->cli.endpoints; *at != '\0'; at += *at == ',') {
        size_t count = strcspn(at, ",");
        add_endpoint(&list, at, count);
        at += count;
    }
    struct trilith_client *client =
        cli_connect(&shell->cli, (const char *)list.data + 1, shell->cli.timeout_ms);
    text_clear(&list);
    return client;
}

/* So that one endpoint is enough to begin with. Without an answer the present ones are kept. */
static void find_members(struct shell *shell, const char *endpoints)
{
    struct trilith_client *asked = cli_connect(&shell->cli, endpoints, MEMBERS_TIMEOUT_MS);
    if (asked == NULL) return;
    trilith_client_set_cluster(asked, shell->cli.identity.cluster_id);
    struct trilith_answer answer;
    enum trilith_status status;
    json_t *cluster = cli_get_json(asked, "/v1/cluster", &answer, &status);
    const json_t *members = json_object_get(cluster, "members");
    struct trilith_client *client = NULL;
    const char *endpoint = trilith_client_endpoint(asked);
    if (json_array_size(members) > 0 &&
        cli_check_cluster(&shell->cli, "shell", endpoint, cluster) == TRILITH_OK) {
        client = connect_members(shell, endpoint, members);
    }
    json_decref(cluster);
    trilith_answer_clear(&answer);
    trilith_client_destroy(asked);
    if (client == NULL) return;
    trilith_client_set_silence(client, SILENCE_S);
    trilith_client_set_cluster(client, shell->cli.identity.cluster_id);
    trilith_client_destroy(shell->cli.client);
    shell->cli.client = client;
    shell->knows_members = true;
}

/* After a request: says which node serves when it is another one than before. */
static void follow(struct shell *shell, int code)
{
    if (code == TRILITH_UNAVAILABLE || code == TRILITH_UNKNOWN) return;
    const char *endpoint = trilith_client_endpoint(shell->cli.client);
    bool is_same = strcmp(endpoint, shell->endpoint) == 0;
    if (!is_same) {
        (void)fprintf(stderr, "trilith: %s does not serve; asking %s from now on\n",
                      shell->endpoint, endpoint);
        (void)snprintf(shell->endpoint, sizeof shell->endpoint, "%s", endpoint);
    }
    if (!is_same || !shell->knows_members) find_members(shell, shell->endpoint);
}

/* ---- lines ---- */

/* Reads a line of any length and keeps no more of it than shows that it is too long. */
static bool read_line(struct shell *shell)
{
    text_cut(&shell->line, 0);
    text_add(&shell->line, bytes_of(""));
    int c = getc_unlocked(stdin);
    if (c == EOF) return false;
    for (; c != EOF && c != '\n'; c = getc_unlocked(stdin)) {
        if (shell->line.count <= SHELL_LINE_BYTES_MAX) text_add_byte(&shell->line, (uint8_t)c);
    }
    return true;
}

/* Returns the exit code of the last line that failed. */
static int run_lines(struct shell *shell, struct shell_editor *editor)
{
    int last_code = TRILITH_OK;
    while (!shell->is_over && (editor != NULL ? shell_editor_read(editor) : read_line(shell))) {
        int code = run_line(shell);
        if (code != TRILITH_OK) last_code = code;
        (void)fflush(stdout); /* main reports what cannot be written */
        follow(shell, code);
    }
    return last_code;
}

int cli_shell(struct cli *cli)
{
    struct shell shell = {.cli = *cli};
    if (!cli->has_timeout) shell.cli.timeout_ms = TIMEOUT_MS;
    shell.cli.is_unrouted = true; /* the shell tells its user which node it asks */
    shell.cli.client = cli_connect(&shell.cli, cli->endpoints, shell.cli.timeout_ms);
    if (shell.cli.client == NULL) return TRILITH_ERROR;
    trilith_client_set_cluster(shell.cli.client, "");
    if (cli_check_endpoints(&shell.cli, "shell") != TRILITH_OK) {
        trilith_client_destroy(shell.cli.client);
        return TRILITH_ERROR;
    }
    (void)snprintf(shell.endpoint, sizeof shell.endpoint, "%s",
                   trilith_client_endpoint(shell.cli.client));
    find_members(&shell, cli->endpoints);
    struct shell_editor *editor = shell_editor_create(&shell);
    int code = run_lines(&shell, editor);
    if (editor != NULL) code = TRILITH_OK; /* the user has seen the errors */
    shell_editor_destroy(editor);
    trilith_client_destroy(shell.cli.client);
    for (uint32_t i = 0; i < SHELL_LITERALS_MAX; i++) text_clear(&shell.literals[i]);
    text_clear(&shell.prefix);
    text_clear(&shell.since);
    text_clear(&shell.line);
    return code;
}
