/* help.c - prints the help of the program and of each verb from the tables of verbs and options. */

#include <string.h>

#include "command.h"
#include "common/node_config.h"
#include "source/source.h"

#include "trilith/base/assert.h"
#include "trilith/base/hints.h"

#define TEXT_COLUMN 26 /* where the description of a verb or an option begins */
#define LINE_COLUMNS 79

static const char prologue[] =
    "Usage: trilith [OPTION...] VERB [ARGUMENT...]\n"
    "Reads, writes and manages a cluster of Trilith, a key/value database.";

static const char epilogue[] =
    "`trilith VERB --help` shows the options of a verb. If a key or a value begins\n"
    "with -, write -- before it to end the options. The verbs put, append and txn\n"
    "read standard input if their last argument is - or is missing.\n"
    "\n"
    "In a pipe, a verb whose result is a value, a number or a list of keys prints\n"
    "only that result. Other verbs print their usual table. For JSON, use -o json.\n"
    "\n"
    "You can also set the endpoints with TRILITH_ENDPOINTS, and the credentials with\n"
    ""
    "TRILITH_TOKEN_FILE, TRILITH_CA, TRILITH_SECRET_FILE, TRILITH_CLIENT_CERT and\n"
    "TRILITH_CLIENT_KEY. If you give credentials, every endpoint uses TLS unless it\n"
    "begins with http://.\n"
    "\n"
    "If you give no endpoints, trilith uses the first of these that it finds:\n"
    "  1. the node and the credentials in " NODE_CONFIG_PATH ", if that file\n"
    "     is readable and sets an address\n"
    "  2. the nodes and the credentials in " NODE_CONFIG_INSTANCES "\n"
    "  3. the endpoint 127.0.0.1:8081\n"
    "\n"
    "A TIME is a whole number with a unit: 500ms, 30s, 5m, 2h or 7d. Without a unit\n"
    "it is in seconds, or in milliseconds for `fault`. For the archive and for\n"
    "versions, --until and --since take a date and time, which is local unless it\n"
    "has a zone, or an age:\n"
    "'2026-01-05 14:30', 2026-01-05T14:30:00Z, 14:30 or '2 hours ago'.\n"
    "\n"
    "Exit codes: 0 ok, 1 error, 2 usage, 3 not found, 4 condition failed,\n"
    "5 unavailable, 6 outcome unknown.";

static const char short_epilogue[] =
    "Examples:\n"
    "  trilith demo\n"
    "  trilith -e 10.0.0.1:8081 put color blue\n"
    "\n"
    "`trilith VERB --help` shows the options and examples of a verb.\n"
    "`trilith help all` shows all verbs, common options, variables and exit codes.";

/* The descriptions of options whose meaning for one verb is not that of command_options[]. */
static const struct {
    const char *verb_names; /* separated by spaces */
    int key;
    const char *text;
    const char *value; /* the name of the value, or NULL for the usual one */
} own_meanings[] = {
    {"delete del", OPTION_ALL, "delete all keys", NULL},
    {"watch", OPTION_LIMIT, "exit after N lines with events", NULL},
    {"events", OPTION_LIMIT, "show N events (100)", NULL},
    {"log", OPTION_LIMIT, "show N entries (20)", NULL},
    {"status", OPTION_GROUP, "show the replicas of this Raft group in detail", NULL},
    {"log", OPTION_GROUP, "the Raft group (1)", NULL},
    {"lock", OPTION_TTL, "how long the lock stays held if its holder dies (10s)", NULL},
    {"log", OPTION_ALL, "verify the log of every member, and compare the logs", NULL},
    {"backup verify restore recover", OPTION_AT,
     "with --archive, the backup or restore point of this name in `archive list`", "NAME"},
    {"export", OPTION_AT,
     "read the state at this position of checkpoint, history or watch; with --archive, a name from "
     "`archive list`",
     NULL},
    {"recover", OPTION_DIR,
     "the data directory to recover, whose store is replaced (default: the configured one)", NULL},
    {"recover", OPTION_YES, "do not ask for confirmation", NULL},
    {"recover", OPTION_TEMP_DIR, "the directory for temporary copies (default: the data directory)",
     NULL},
    {"export", OPTION_UNTIL,
     "read the state of this time, such as '2026-01-05 14:30' or '2 hours ago', from the archive "
     "or with --versions",
     NULL},
    {"export", OPTION_UNTIL_REVISION,
     "read the state of this revision, from the archive or with --versions; not with shards", NULL},
    {"versions", OPTION_COUNT,
     "keep N versions of each key, from 2 to 100; 0 removes the rule and its versions", "N"},
    {"versions", OPTION_ALL, "set or remove the rule for all keys, instead of a prefix", NULL},
    {"versions", OPTION_LIMIT, "list the newest N changes (100)", NULL},
    {"versions", OPTION_YES, "do not ask for confirmation; rollback needs this without a terminal",
     NULL},
    {"versions rollback", OPTION_UNTIL_REVISION, "roll back to this revision; not with shards",
     NULL},
    {"versions rollback", OPTION_SKIP_LOST,
     "leave alone the keys whose past value is purged, displaced or undated", NULL},
    {"sync versions rollback", OPTION_SKIP_EXPIRING,
     "leave alone the keys with a TTL or a lease, such as locks", NULL},
    {"sync versions rollback", OPTION_DRY_RUN,
     "only show the changes; exits with 4 if there are any", NULL},
    {"sync rollback", OPTION_YES, "write the changes without asking", NULL},
    {"sync versions rollback", OPTION_MESSAGE,
     "the message of the release, in one line of at most 200 bytes", NULL},
    {"sync", OPTION_FROM, "take the keys of this prefix as the source", "PREFIX"},
    {"rollback", OPTION_UNTIL, "roll back to this time, such as 14:30 or '10 minutes ago'", NULL},
    {"history", OPTION_DIFF, "show what each lasting version of the key has changed", NULL},
    {"sync import", OPTION_FORMAT,
     "export, lines, array, object, env, etcd or consul (default: detected)", NULL},
    {"import", OPTION_DRY_RUN, "check the file, and count the keys that would change", NULL},
    {"mirror", OPTION_MODE, "the permissions of the files, in octal (600)", NULL},
    {"mirror exec", OPTION_ALLOW_EMPTY, "continue although the prefix has no keys", NULL},
    {"du", OPTION_DELIMITER, "the text that ends the name of a folder (/)", NULL},
    {"archive versions", OPTION_SINCE,
     "list from this time on, such as '2026-01-05 14:30' or '2 hours ago'", "TIME"},
    {"archive", OPTION_UNTIL, "list up to this time", NULL},
    {"versions", OPTION_UNTIL, "list up to this time, or roll back to it", NULL},
};

/* Prints word-wrapped text beside a label that was just printed, or below a wide label. */
static void print_description(int head_columns, const char *text)
{
    int column = head_columns;
    bool is_first = true;
    while (text[0] != '\0') {
        int count = (int)strcspn(text, " ");
        if (is_first ? column + 2 > TEXT_COLUMN : column + 1 + count > LINE_COLUMNS) {
            (void)putchar('\n');
            column = 0;
        }
        column +=
            printf("%*s%.*s", column < TEXT_COLUMN ? TEXT_COLUMN - column : 1, "", count, text);
        text += count + (text[count] == ' ');
        is_first = false;
    }
    (void)putchar('\n');
}

void verb_format_synopsis(const struct verb *verb, char out_text[VERB_SYNOPSIS_BYTES])
{
    (void)snprintf(out_text, VERB_SYNOPSIS_BYTES, "%s%s%s%s%s", verb->name,
                   verb->action != NULL ? " " : "", verb->action != NULL ? verb->action : "",
                   verb->arguments[0] != '\0' ? " " : "", verb->arguments);
}

void help_print_row(const struct verb *verb)
{
    char synopsis[VERB_SYNOPSIS_BYTES];
    verb_format_synopsis(verb, synopsis);
    print_description(printf("  %s", synopsis), verb->help);
}

static void print_option(const struct argp_option *option)
{
    int columns = option->key < OPTION_USAGE ? printf("  -%c, ", option->key) : printf("      ");
    columns += printf("--%s", option->name);
    if (option->arg != NULL) columns += printf("=%s", option->arg);
    print_description(columns, option->doc);
}

void help_print_own_options(const char *verb_name, option_set set)
{
    if (set != 0) (void)puts("\nOptions:");
    for (const struct argp_option *option = command_options; option->name != NULL; option++) {
        if (option->key <= OPTION_TIMEOUT || (set & BIT(option->key)) == 0) continue;
        struct argp_option own = *option;
        if ((own.flags & OPTION_ARG_OPTIONAL) != 0) own.arg = NULL;
        for (size_t i = 0; i < TL_COUNT_OF(own_meanings); i++) {
            if (own_meanings[i].key == own.key &&
                hint_is_listed(own_meanings[i].verb_names, verb_name)) {
                own.doc = own_meanings[i].text;
                if (own_meanings[i].value != NULL) own.arg = own_meanings[i].value;
            }
        }
        print_option(&own);
    }
}

static void print_all(void)
{
    (void)puts(prologue);
    for (const struct verb *verb = verbs; verb->name != NULL; verb++) {
        if (verb->heading != NULL) (void)printf("\n%s:\n", verb->heading);
        help_print_row(verb);
    }
    (void)puts("\nOptions of every verb:");
    for (const struct argp_option *option = command_options; option->name != NULL; option++) {
        if (option->key <= OPTION_TIMEOUT) print_option(option);
    }
    (void)printf("\n%s\n", epilogue);
}

/* Prints the verbs that have a summary, and then the names of the others. */
static void print_summaries(void)
{
    const char *heading = NULL;
    for (const struct verb *verb = verbs; verb->name != NULL; verb++) {
        if (verb->heading != NULL) heading = verb->heading;
        if (verb->summary == NULL) continue;
        if (heading != NULL) (void)printf("\n%s:\n", heading);
        heading = NULL;
        const char *actions = verb->action != NULL ? "ACTION" : "[ACTION]";
        const char *arguments = verb_has_actions(verb->name) ? actions : verb->arguments;
        print_description(printf("  %s %s", verb->name, arguments), verb->summary);
    }

    int column = printf("\nMore verbs:");
    for (const struct verb *verb = verbs; verb->name != NULL; verb++) {
        if (verb->summary != NULL || verb != verb_find(verb->name, NULL)) continue;
        if (column + 1 + (int)strlen(verb->name) > LINE_COLUMNS) column = printf("\n%11s", "");
        column += printf(" %s", verb->name);
    }
    (void)putchar('\n');
}

static void print_short(void)
{
    (void)puts(prologue);
    print_summaries();
    (void)puts("\nOptions:");
    for (const struct argp_option *option = command_options; option->name != NULL; option++) {
        int key = option->key;
        if (key < OPTION_USAGE || key == OPTION_TOKEN_FILE || key == OPTION_CA)
            print_option(option);
    }
    (void)printf("\n%s\n", short_epilogue);
}

static void print_examples(const char *lines)
{
    while (lines[0] != '\0') {
        int count = (int)strcspn(lines, "\n");
        (void)printf("  %s%.*s\n", lines[0] == ' ' ? "" : "trilith ", count, lines);
        lines += count + (lines[count] == '\n');
    }
}

static void print_sources(const struct verb *verb)
{
    static const struct {
        const char *syntax, *text;
    } kinds[SOURCE_KINDS_COUNT] = {
        [SOURCE_FILE] = {"BACKUP|-", "a file of `trilith backup`, or standard input"},
        [SOURCE_DIR] = {"--dir DIR", "the data directory of a stopped node"},
        [SOURCE_ARCHIVE] = {"--archive",
                            "the scheduled backups and the log (`trilith help archive`), at their "
                            "newest point, --at a stored backup, or --until a time"},
        [SOURCE_ETCD] = {"--etcd URL", "a running etcd"},
        [SOURCE_CLUSTER] = {"nothing", "the running cluster"},
    };
    (void)puts("\nA SOURCE is one of these:");
    for (enum source_kind kind = 0; kind < SOURCE_KINDS_COUNT; kind++) {
        /* For recover, --dir names the node that is recovered. */
        if (verb->run == cli_recover && kind == SOURCE_DIR) continue;
        if ((verb->sources & SOURCE_BIT(kind)) != 0)
            print_description(printf("   %s", kinds[kind].syntax), kinds[kind].text);
    }
}

bool help_is_about(const struct cli_command *topic, const struct verb *verb)
{
    if (topic->verb == NULL) return true;
    if (strcmp(verb->name, topic->verb->name) != 0) return false;
    return topic->cli->args_count == 0 || verb->action == topic->verb->action;
}

void help_print(const struct cli_command *topic)
{
    if (topic->verb == NULL) {
        print_short();
        return;
    }
    (void)printf("Usage: trilith [OPTION...] %s [ARGUMENT...]\n\n", topic->verb->name);
    option_set options = 0;
    for (const struct verb *verb = verbs; verb->name != NULL; verb++) {
        if (!help_is_about(topic, verb)) continue;
        help_print_row(verb);
        options |= verb->options;
    }
    if ((topic->verb->sources & SOURCE_BIT(SOURCE_ETCD)) == 0) options &= ~BIT(OPTION_ETCD);

    const struct verb *first = verb_find(topic->verb->name, NULL);
    if (first->sources != 0) print_sources(first);
    if (first->notes != NULL) (void)printf("\n%s\n", first->notes);
    help_print_own_options(topic->verb->name, options);

    (void)puts("\nExamples:");
    for (const struct verb *verb = verbs; verb->name != NULL; verb++) {
        if (help_is_about(topic, verb)) print_examples(verb->examples);
    }
    (void)puts("\n`trilith help all` shows the options that every verb takes, such as -e and -o.");
}

static bool is_for_all(const struct cli *cli)
{
    return cli->args_count == 1 && strcmp(cli->args[0], "all") == 0;
}

int help_run(const struct cli *cli, void (*print)(const struct cli_command *topic))
{
    struct cli words = {};
    struct cli_command topic;
    command_init(&topic, &words);
    for (int i = 0; i < cli->args_count && !is_for_all(cli); i++) {
        if (command_add_word(&topic, cli->args[i])) continue;
        command_print_error(&topic);
        return TRILITH_USAGE;
    }
    print(&topic);
    return TRILITH_OK;
}

int cli_help(struct cli *cli)
{
    if (!is_for_all(cli)) return help_run(cli, help_print);
    print_all();
    return TRILITH_OK;
}
