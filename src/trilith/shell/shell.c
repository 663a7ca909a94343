/* shell.c - the shell verb: reads lines, runs their verbs, and fails over to another node when
 * the current one does not respond.
 *
 * Each write is one request of libtrilith, which repeats it with the same Idempotency-Key until its
 * outcome is known or its time is over. So it is executed only once, even if nodes fail meanwhile.
 */

#include <jansson.h>
#include <stdio.h>
#include <unistd.h>

#include "shell.h"
#include "../cluster/cluster.h"
#include "../common/report.h"
#include "trilith/base/utf8.h"

#define TIMEOUT_MS 30000u        /* long enough for elections and for a node to restart */
#define IDLE_TIMEOUT_S 6u        /* a working node responds within its --request-timeout of 5 s */
#define MEMBERS_TIMEOUT_MS 2000u /* short, because requests also work without the member list */

/* ---- nodes ---- */

/* Appends an endpoint to `list` unless it is already there. `list` begins and ends with a comma. */
static void add_endpoint(struct strbuf *list, const char *endpoint, size_t count)
{
    struct strbuf item = {};
    strbuf_add_byte(&item, ',');
    strbuf_add(&item, bytes_make(endpoint, count));
    strbuf_add_byte(&item, ',');
    if (count > 0 && memmem(list->data, list->count, item.data, item.count) == NULL) {
        strbuf_add(list, bytes_make(item.data + 1, item.count - 1));
    }
    strbuf_clear(&item);
}

/* Sets shell->nodes to the node that serves, the cluster's members, and the endpoints that the user
 * has named. */
static void list_nodes(struct shell *shell, const char *endpoint, const json_t *members)
{
    struct strbuf list = {};
    strbuf_add_byte(&list, ',');
    add_endpoint(&list, endpoint, strlen(endpoint));

    size_t i;
    json_t *member;
    json_array_foreach(members, i, member)
    {
        const char *address = json_string_value(json_object_get(member, "address"));
        if (address == NULL) continue;
        char found[CLI_ENDPOINT_BYTES];
        cli_member_endpoint(&shell->session, address, found);
        add_endpoint(&list, found, strlen(found));
    }

    for (const char *at = shell->session.endpoints; *at != '\0'; at += *at == ',') {
        size_t count = strcspn(at, ",");
        add_endpoint(&list, at, count);
        at += count;
    }

    strbuf_cut(&shell->nodes, 0);
    strbuf_add(&shell->nodes, bytes_skip(strbuf_bytes(&list), 1));
    strbuf_clear(&list);
}

struct trilith_client *shell_connect(const struct shell *shell, uint32_t timeout_ms)
{
    struct trilith_client *client =
        cli_connect(&shell->session, (const char *)shell->nodes.data, timeout_ms);
    if (client == NULL) return NULL;
    trilith_client_set_cluster(client, shell->session.identity.cluster_id);
    return client;
}

/* Replaces the shell's client with one that knows all members. */
static void use_members(struct shell *shell, const char *endpoint, const json_t *members)
{
    struct strbuf previous = shell->nodes;
    shell->nodes = (struct strbuf){};
    list_nodes(shell, endpoint, members);
    struct trilith_client *client = shell_connect(shell, shell->session.timeout_ms);
    if (client == NULL) { /* There are too many endpoints for one client. */
        strbuf_clear(&shell->nodes);
        shell->nodes = previous;
        return;
    }
    strbuf_clear(&previous);
    trilith_client_set_idle_timeout(client, IDLE_TIMEOUT_S);
    trilith_client_destroy(shell->session.client);
    shell->session.client = client;
    shell->knows_members = true;
}

/* Fetches the member list, so that one endpoint is enough to start with. If no node responds, the
 * current endpoints are kept. */
static void find_members(struct shell *shell, const char *endpoints)
{
    struct trilith_client *asked = cli_connect(&shell->session, endpoints, MEMBERS_TIMEOUT_MS);
    if (asked == NULL) return;
    trilith_client_set_cluster(asked, shell->session.identity.cluster_id);
    struct trilith_response response;
    enum trilith_status status;
    json_t *cluster = cli_get_json(asked, "/v1/cluster", &response, &status);
    const json_t *members = json_object_get(cluster, "members");
    const char *endpoint = trilith_client_endpoint(asked);
    if (json_array_size(members) > 0 &&
        cli_check_cluster(&shell->session, "shell", endpoint, cluster) == TRILITH_OK) {
        use_members(shell, endpoint, members);
    }
    json_decref(cluster);
    trilith_response_clear(&response);
    trilith_client_destroy(asked);
}

/* Tells the user if the last request failed over to another node, and refreshes the member list. */
static void follow(struct shell *shell)
{
    const char *endpoint = trilith_client_endpoint(shell->session.client);
    bool is_same = strcmp(endpoint, shell->endpoint) == 0;
    if (!is_same) {
        (void)fprintf(stderr, "trilith: %s does not serve; asking %s from now on\n",
                      shell->endpoint, endpoint);
        (void)snprintf(shell->endpoint, sizeof shell->endpoint, "%s", endpoint);
    }
    if (!is_same || !shell->knows_members) find_members(shell, shell->endpoint);
}

/* ---- lines ---- */

/* Reads a line from standard input. An overlong line is cut after SHELL_LINE_BYTES_MAX + 1 bytes,
 * so that the caller can detect it. CR also ends a line, so CRLF adds an empty one. Returns false
 * at the end of input. */
static bool read_line(struct shell *shell)
{
    strbuf_cut(&shell->line, 0);
    strbuf_add(&shell->line, bytes_of(""));
    int c = getc_unlocked(stdin);
    if (c == EOF) return false;
    for (; c != EOF && c != '\n' && c != '\r'; c = getc_unlocked(stdin)) {
        if (shell->line.count <= SHELL_LINE_BYTES_MAX) strbuf_add_byte(&shell->line, (uint8_t)c);
    }
    return true;
}

static int run_command(struct shell *shell, struct shell_line *line)
{
    if (line->asks_for_help) {
        shell_print_help(&line->command);
        return TRILITH_OK;
    }
    /* A fault applies to the current node. */
    if (line->command.verb->run == cli_fault) line->cli.endpoints = shell->endpoint;
    int code =
        line->own != NULL ? line->own->run(&line->cli) : shell_run_in_child(shell, &line->command);
    (void)fflush(stdout); /* main() reports write errors */
    if (command_is_offline(&line->command) || code == TRILITH_UNAVAILABLE ||
        code == TRILITH_UNKNOWN) {
        return code;
    }
    /* The child may have changed the members, or found that the current node is down. */
    if (line->own == NULL) find_members(shell, (const char *)shell->nodes.data);
    follow(shell);
    return code;
}

/* Executes shell->line and returns its exit code. */
static int run_line(struct shell *shell)
{
    if (shell->line.count > SHELL_LINE_BYTES_MAX) {
        (void)fprintf(stderr, "trilith: a line has at most %u bytes\n", SHELL_LINE_BYTES_MAX);
        return TRILITH_USAGE;
    }
    struct shell_line line;
    int code = shell_line_parse(shell, &line) ? run_command(shell, &line) : TRILITH_USAGE;
    shell_line_clear(&line);
    (void)fflush(stdout);
    return code;
}

/* Returns the line without the white space around it. */
static struct bytes trim(struct bytes line)
{
    while (line.count > 0 && literal_is_space(line.data[0])) line = bytes_skip(line, 1);
    while (line.count > 0 && literal_is_space(line.data[line.count - 1])) line.count--;
    return line;
}

/* Removes the byte-order mark from the first line of a script. Returns false after it has reported
 * another encoding. */
static bool begin_script(struct shell *shell)
{
    struct bytes text = strbuf_bytes(&shell->line);
    const char *error = utf8_begin_file(&text);
    if (error != NULL) return report_error("standard input: %s", error);
    memmove(shell->line.data, text.data, text.count);
    strbuf_cut(&shell->line, text.count);
    return true;
}

/* Returns the exit code of the last line that failed. */
static int run_lines(struct shell *shell, struct shell_editor *editor)
{
    int last_code = TRILITH_OK;
    bool is_first = editor == NULL;
    while (editor != NULL ? shell_editor_read(editor) : read_line(shell)) {
        if (is_first && !begin_script(shell)) return TRILITH_USAGE;
        is_first = false;

        struct bytes line = trim(strbuf_bytes(&shell->line));
        if (bytes_equal(line, bytes_of("exit")) || bytes_equal(line, bytes_of("quit"))) break;
        if (line.count == 0 && shell->line.count <= SHELL_LINE_BYTES_MAX) continue;
        int code = run_line(shell);
        if (code != TRILITH_OK) last_code = code;
    }
    return last_code;
}

static int run_session(struct shell *shell)
{
    if (cli_check_endpoints(&shell->session, "shell") != TRILITH_OK) return TRILITH_ERROR;
    (void)snprintf(shell->endpoint, sizeof shell->endpoint, "%s",
                   trilith_client_endpoint(shell->session.client));
    find_members(shell, shell->session.endpoints);
    struct shell_editor *editor = shell_editor_create(shell);
    shell->is_interactive = editor != NULL;
    int code = run_lines(shell, editor);
    shell_editor_destroy(editor);
    return shell->is_interactive ? TRILITH_OK : code; /* The user has seen the errors. */
}

int cli_shell(struct cli *cli)
{
    /* A pipe gets tables too, because the raw results of several lines could not be told apart. */
    struct shell shell = {
        .session = {
            .endpoints = cli->endpoints,
            .credentials = cli->credentials,
            .format = cli->format == CLI_FORMAT_JSON ? CLI_FORMAT_JSON : CLI_FORMAT_TABLE,
            .timeout_ms = cli->has_timeout ? cli->timeout_ms : TIMEOUT_MS,
            .has_timeout = cli->has_timeout,
            .is_unrouted = true, /* The shell tells its user which node it asks. */
        }};
    strbuf_add(&shell.nodes, bytes_of(cli->endpoints));
    shell.session.client = shell_connect(&shell, shell.session.timeout_ms);
    int code = shell.session.client != NULL ? run_session(&shell) : TRILITH_ERROR;
    trilith_client_destroy(shell.session.client);
    strbuf_clear(&shell.nodes);
    strbuf_clear(&shell.line);
    return code;
}
