/* settings.c - collects the texts of settings from command line, environment and file. */

#include "options_internal.h"

#include <argp.h>
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>

#include "trilith/base/config_file.h"
#include "trilith/base/hints.h"
#include "trilith/base/log.h"

#define OPTION_KEY_USAGE 0x100
#define OPTION_KEY_FIRST 0x101 /* above all characters, because no setting has a short name */

static const struct {
    const char *name;
    const char *argument;     /* NULL for a flag, whose argument is optional */
    const char *variables[2]; /* alternatives to TRILITH_NAME; the second takes precedence */
    const char *help;
} table[SETTINGS_COUNT] = {
    [SETTING_ADDRESS] = {"address",
                         "HOST:PORT",
                         {"ip_port", "SOCKET_ADDRESS"},
                         "Address of this node for clients and peers"},
    [SETTING_VIEW] = {"view",
                      "HOST:PORT[/PEERPORT],...",
                      {"VIEW", NULL},
                      "Initial members, including this node; the same list on every "
                      "node (default: a cluster of only this node)"},
    [SETTING_LISTEN] = {"listen",
                        "HOST:PORT|IP",
                        {NULL, NULL},
                        "Where to listen for HTTP. With a host name, the node listens on all local "
                        "addresses of that name. An IP address without a port uses the port of "
                        "--address (default: --address)"},
    [SETTING_PEER_LISTEN] = {"peer-listen",
                             "HOST:PORT",
                             {NULL, NULL},
                             "Where to listen for other nodes (default: the host of "
                             "--address, with its port + 10000)"},
    [SETTING_METRICS_LISTEN] = {"metrics-listen",
                                "HOST:PORT",
                                {NULL, NULL},
                                "Where to serve metrics and health checks to anyone, without TLS "
                                "or tokens (default: nowhere)"},
    [SETTING_DATA_DIR] = {"data-dir",
                          "DIR",
                          {NULL, NULL},
                          "Directory for the node's data (./data/HOST_PORT)"},
    [SETTING_SHARDS] = {"shards",
                        "N",
                        {"SHARD_COUNT", NULL},
                        "Form a cluster with N shards, from 1 to 24. With more than one shard, "
                        "each needs two nodes. You can change the number later. Such a cluster "
                        "does not serve etcd's API, even with one shard"},
    [SETTING_REPLICAS] =
        {"replicas",
         "K",
         {"K", NULL},
         "Form a cluster whose shards have at most K nodes each, so that the number of shards "
         "follows the number of nodes; use this instead of --shards. "
         "Without --view and --join, the node waits to be added to a "
         "running cluster"},
    [SETTING_JOIN] =
        {"join",
         "HOST:PORT[/PEERPORT]",
         {NULL, NULL},
         "Join a running cluster through one of its members; use this instead of --view"},
    [SETTING_ZONE] = {"zone",
                      "NAME",
                      {NULL, NULL},
                      "The data centre, rack or machine of this node. Replicas are placed so that "
                      "the loss of one zone stops no shard (default: a zone of its own)"},
    [SETTING_NON_VOTING] = {"non-voting",
                            NULL,
                            {NULL, NULL},
                            "Keep a copy of all data without voting, for example to serve local "
                            "reads and watches at another site. Not available with shards"},
    [SETTING_REPLACE_AFTER] =
        {"replace-after",
         "TIME",
         {NULL, NULL},
         "In a cluster with shards, replace a member that has been down or unhealthy for this "
         "long. 0 turns replacement off. In any cluster, 0 also stops new nodes from taking over "
         "the votes of dead ones (10m; 0 "
         "with SOCKET_ADDRESS)"},
    [SETTING_REMOVE_AFTER] =
        {"remove-after",
         "TIME",
         {NULL, NULL},
         "Remove a member that has lost its vote and has been down for this long. The time must be "
         "at least --replace-after; 0 turns removal off (0)"},
    [SETTING_AWAIT_RESTORE] = {"await-restore",
                               NULL,
                               {NULL, NULL},
                               "Serve no keys until `trilith restore` has filled the new cluster. "
                               "After that, the option has no effect"},
    [SETTING_SECRET_FILE] = {"secret-file",
                             "FILE",
                             {NULL, NULL},
                             "The cluster's secret, created by `trilith init`. With it, "
                             "both ports use TLS and clients need tokens. Without it, "
                             "the node listens only on loopback, unless you give --open"},
    [SETTING_OPEN] = {"open",
                      NULL,
                      {NULL, NULL},
                      "Let a node without a secret listen beyond loopback, where anyone who "
                      "reaches it can read and change all data"},
    [SETTING_ALIAS] = {"alias",
                       "HOST,...",
                       {NULL, NULL},
                       "Additional names or IP addresses by which clients reach this "
                       "node; * lets a node without a secret accept any Host header"},
    [SETTING_TLS_CERT] =
        {"tls-cert",
         "FILE",
         {NULL, NULL},
         "PEM certificate chain for clients (default: a certificate derived from the secret)"},
    [SETTING_TLS_KEY] = {"tls-key", "FILE", {NULL, NULL}, "PEM key of --tls-cert"},
    [SETTING_TLS_CLIENT_CA] =
        {"tls-client-ca",
         "FILE",
         {NULL, NULL},
         "PEM certificates of the CAs whose client certificates are accepted instead of tokens. A "
         "client that logs in with a password over TLS must then present such a certificate too"},
    [SETTING_ALLOW_PLAIN_HTTP] =
        {"allow-plain-http",
         NULL,
         {NULL, NULL},
         "Accept clients without TLS, such as a proxy; they still need tokens"},
    [SETTING_ALLOW_P384] =
        {"allow-p384",
         NULL,
         {NULL, NULL},
         "Accept P-384 for the key exchanges of clients; such handshakes take more CPU time"},
    [SETTING_ALLOW_CORE_DUMPS] =
        {"allow-core-dumps",
         NULL,
         {NULL, NULL},
         "Allow core dumps of a node with --secret-file; they contain the secret and tokens"},
    [SETTING_CONFIG] = {"config",
                        "FILE",
                        {NULL, NULL},
                        "Configuration file with lines of the form OPTION = VALUE"},
    [SETTING_CHECK_CONFIG] = {"check-config",
                              NULL,
                              {NULL, NULL},
                              "Check the options and the files that they name, then exit: 0 "
                              "if they are valid, otherwise 2"},
    [SETTING_LOG_RETAIN] = {"log-retain",
                            "SIZE",
                            {NULL, NULL},
                            "Amount of Raft log to keep, so that a lagging node can catch "
                            "up without a snapshot (128MiB)"},
    [SETTING_MAP_SIZE] = {"map-size",
                          "SIZE",
                          {NULL, NULL},
                          "Maximum size of each table, at most 16TiB (1TiB, or what fits into the "
                          "address space)"},
    [SETTING_SCRUB_INTERVAL] = {"scrub-interval",
                                "TIME",
                                {NULL, NULL},
                                "Time between two background checks of all stored data; 0s "
                                "disables them (24h)"},
    [SETTING_SKIP_START_CHECK] = {"skip-start-check",
                                  NULL,
                                  {NULL, NULL},
                                  "Do not read and verify the tables after the start"},
    [SETTING_DEFRAG_AFTER] = {"defrag-after",
                              "TIME",
                              {NULL, NULL},
                              "Rewrite a table once most of its pages have been free for this "
                              "long; 0 turns this off (10m)"},
    [SETTING_REQUEST_TIMEOUT] =
        {"request-timeout",
         "TIME",
         {NULL, NULL},
         "How long a request may take before the node responds with an error (5s)"},
    [SETTING_WATCH_PROGRESS_INTERVAL] = {"watch-progress-interval",
                                         "TIME",
                                         {NULL, NULL},
                                         "How often an idle watch of etcd's API gets a "
                                         "notification, if it has set progress_notify (30s)"},
    [SETTING_START_TIMEOUT] =
        {"start-timeout",
         "TIME",
         {NULL, NULL},
         "How long startup waits for the secret file, the node's name "
         "and address, its ports and its data directory. After repeated storage failures, the node "
         "also delays its start by up to this time. 0s disables both "
         "the wait and the delay (60s)"},
    [SETTING_ELECTION_TIMEOUT] =
        {"election-timeout",
         "TIME",
         {NULL, NULL},
         "How long followers wait to hear from the leader before they start an election, from "
         "300ms to 5s. Raise it on slow networks (300ms)"},
    [SETTING_MAX_VALUE_SIZE] = {"max-value-size",
                                "SIZE",
                                {NULL, NULL},
                                "Maximum size of a value, at most 2MiB (1MiB)"},
    [SETTING_MAX_REQUEST_SIZE] =
        {"max-request-size",
         "SIZE",
         {NULL, NULL},
         "Maximum size of a request of etcd's API, from 1KiB to 2MiB (1536KiB)"},
    [SETTING_MAX_TXN_OPS] = {"max-txn-ops",
                             "N",
                             {NULL, NULL},
                             "How many comparisons a transaction of etcd's API may contain, and "
                             "how many operations in each branch; at most 1024 (128)"},
    [SETTING_CLIENT_MEMORY] = {"client-memory",
                               "SIZE",
                               {NULL, NULL},
                               "Memory limit for incomplete request bodies and unsent "
                               "responses (256MiB)"},
    [SETTING_HISTORY] = {"history",
                         "SIZE",
                         {NULL, NULL},
                         "Memory for the recent changes from which watches resume, at least 16MiB "
                         "(64MiB; it grows on demand to hold up to ten minutes of changes, using "
                         "at most an eighth of the memory)"},
    [SETTING_FLUSH_MEMORY] =
        {"flush-memory",
         "SIZE",
         {NULL, NULL},
         "Memory for the changed pages of the tables while they are flushed to disk, from 16MiB to "
         "384MiB. More memory speeds up large tables (56MiB, and up to 256MiB "
         "if the load needs it)"},
    [SETTING_IDEMPOTENCY_RECORDS] =
        {"idempotency-records",
         "N",
         {NULL, NULL},
         "Number of sessions and single Idempotency-Keys to remember; the "
         "largest value among the members applies (262144)"},
    [SETTING_LOG_FORMAT] = {"log-format",
                            "text|json",
                            {NULL, NULL},
                            "Format of the log on standard error (text)"},
    [SETTING_LOG_LEVEL] = {"log-level",
                           "info|warn|error",
                           {NULL, NULL},
                           "Lowest severity that is logged (info)"},
    [SETTING_LIST_FORMAT] = {"list-format",
                             "array|string",
                             {NULL, NULL},
                             "Format of lists and shard ids in the /key-value-store API; "
                             "older clients need string (array)"},
    [SETTING_TENTATIVE_WRITES] = {"tentative-writes",
                                  NULL,
                                  {NULL, NULL},
                                  "Let /key-value-store and /kvs accept writes without a "
                                  "quorum. Only this node stores them until a quorum returns, "
                                  "and conflicting ones are then dropped"},
    [SETTING_ALLOW_ANY_FS] = {"allow-any-fs",
                              NULL,
                              {NULL, NULL},
                              "Accept a data directory on a file system where fsync does "
                              "not guarantee durability (tmpfs, overlay, FUSE, NFS); for "
                              "tests only"},
    [SETTING_FAULT_INJECTION] = {"enable-fault-injection",
                                 NULL,
                                 {NULL, NULL},
                                 "Allow clients to inject faults into this node; for "
                                 "experiments and tests only"},
};

enum tl_err settings_refuse(struct settings *settings, const char *format, ...)
{
    if (settings->message[0] == '\0') {
        va_list args;
        va_start(args, format);
        /* Truncation is acceptable. */
        (void)vsnprintf(settings->message, OPTIONS_MESSAGE_BYTES, format, args);
        va_end(args);
    }
    return TL_ERR_INVALID;
}

/* Clears and returns the setting if a value of this rank overrides its current value. Returns NULL
 * otherwise. */
static struct setting *setting_claim(struct settings *settings, size_t id, enum setting_rank rank)
{
    struct setting *setting = &settings->all[id];
    if (setting->rank > rank) {
        return NULL;
    }
    free(TL_TAKE(&setting->owned));
    setting->rank = rank;
    setting->other_variable = NULL;
    return setting;
}

static void set_borrowed(struct settings *settings, size_t id, enum setting_rank rank,
                         const char *text, const char *source_prefix, const char *source)
{
    struct setting *setting = setting_claim(settings, id, rank);
    if (setting != NULL) {
        setting->text = text;
        if (rank == SETTING_OTHER) setting->other_variable = source;
        (void)text_format(setting->source, sizeof setting->source, "%s%s", source_prefix, source);
    }
}

/* ---- command line ---- */

/* The help shows these settings first. */
static const enum setting_id essentials[] = {
    SETTING_ADDRESS,     SETTING_VIEW,   SETTING_JOIN,        SETTING_DATA_DIR,
    SETTING_SECRET_FILE, SETTING_CONFIG, SETTING_CHECK_CONFIG};

/* The other groups of the help. A group ends where the next one begins in enum setting_id. */
static const char *const headings[SETTINGS_COUNT] = {
    [SETTING_LISTEN] = "Network:",
    [SETTING_SHARDS] = "Shards and members:",
    [SETTING_OPEN] = "Security:",
    [SETTING_LOG_RETAIN] = "Storage:",
    [SETTING_REQUEST_TIMEOUT] = "Timing:",
    [SETTING_MAX_VALUE_SIZE] = "Limits and memory:",
    [SETTING_LOG_FORMAT] = "Logging:",
    [SETTING_LIST_FORMAT] = "The older APIs:",
    [SETTING_ALLOW_ANY_FS] = "Tests and experiments:",
};

static const struct argp_option fixed_options[] = {
    {.doc = "Essential options:", .group = 1},
    {.name = "help", .key = 'h', .doc = "Print this help", .group = -1},
    {.name = "usage", .key = OPTION_KEY_USAGE, .doc = "List the options", .group = -1},
    {.name = "version", .key = 'V', .doc = "Print the version", .group = -1},
};

/* Each setting may have a heading, and an empty row ends the list. */
#define ARGP_ROWS_MAX (TL_COUNT_OF(fixed_options) + 2 * SETTINGS_COUNT + 1)

static void list_options(struct argp_option out_rows[ARGP_ROWS_MAX])
{
    memcpy(out_rows, fixed_options, sizeof fixed_options);
    struct argp_option *row = out_rows + TL_COUNT_OF(fixed_options);
    int group = 1;
    for (size_t i = 0; i < SETTINGS_COUNT; i++) {
        if (headings[i] != NULL)
            *row++ = (struct argp_option){.doc = headings[i], .group = ++group};
        bool is_flag = table[i].argument == NULL;
        bool is_essential = false;
        for (size_t j = 0; j < TL_COUNT_OF(essentials); j++) is_essential |= essentials[j] == i;
        *row++ = (struct argp_option){.name = table[i].name,
                                      .key = OPTION_KEY_FIRST + (int)i,
                                      .arg = is_flag ? "yes|no" : table[i].argument,
                                      .flags = is_flag ? OPTION_ARG_OPTIONAL : 0,
                                      .doc = table[i].help,
                                      .group = is_essential ? 1 : group};
    }
    *row = (struct argp_option){.name = NULL};
}

/* Prints a hint for each of etcd's options, because a copied command line has several. */
static void print_hints(int argc, char **argv)
{
    for (int i = 1; i < argc; i++) {
        const char *hint = hint_find("trilithd", argv[i]);
        if (hint == NULL) continue;
        (void)fprintf(stderr, "trilithd: hint: etcd's %.*s: %s\n", (int)strcspn(argv[i], "="),
                      argv[i], hint);
    }
}

static error_t on_argp(int key, char *argument, struct argp_state *state)
{
    struct settings *settings = state->input;
    if (key >= OPTION_KEY_FIRST && key < OPTION_KEY_FIRST + (int)SETTINGS_COUNT) {
        size_t id = (size_t)(key - OPTION_KEY_FIRST);
        set_borrowed(settings, id, SETTING_OPTION, argument == NULL ? "yes" : argument, "--",
                     table[id].name);
        return 0;
    }

    switch (key) {
    case 'h':
        argp_state_help(state, stdout, ARGP_HELP_STD_HELP);
        return 0;
    case OPTION_KEY_USAGE:
        argp_state_help(state, stdout, ARGP_HELP_USAGE | ARGP_HELP_EXIT_OK);
        return 0;
    case 'V':
        if (argp_program_version != NULL) (void)puts(argp_program_version);
        exit(0);
    case ARGP_KEY_INIT:
        state->err_stream = NULL; /* Otherwise argp would exit before ARGP_KEY_ERROR. */
        return 0;
    case ARGP_KEY_ARG:
        (void)fprintf(stderr, "trilithd: unexpected argument \"%s\"\n", argument);
        return EINVAL;
    case ARGP_KEY_ERROR:
        print_hints(state->argc, state->argv);
        argp_state_help(state, stderr, ARGP_HELP_STD_ERR);
        return 0;
    default:
        return ARGP_ERR_UNKNOWN;
    }
}

static enum tl_err collect_arguments(struct settings *settings, int argc, char **argv)
{
    struct argp_option options[ARGP_ROWS_MAX];
    list_options(options);

    const struct argp argp = {
        .options = options,
        .parser = on_argp,
        .doc = "A node of Trilith, a durable, replicated key/value database.\n\n"
               "A single node, and the first of three nodes:\n"
               "  trilithd --address 127.0.0.1:8081\n"
               "  trilithd --address a:8081 --view a:8081,b:8081,c:8081 --secret-file secret\v"
               "Defaults are in parentheses. Every option can also be set by an environment "
               "variable (TRILITH_LOG_RETAIN for --log-retain) or in the --config file. The "
               "command line overrides the variables, and the variables override the file.\n\n"
               "Without --shards or --replicas, a cluster is one Raft group: every node stores "
               "every key, and you cannot reshard it later. With either option, the cluster does "
               "not serve etcd's API.\n\n"
               "Scripts for the older APIs may start a node with the variables SOCKET_ADDRESS, "
               "ip_port, VIEW, SHARD_COUNT and K. These override the file, but not the TRILITH_ "
               "variables. They imply --open. "
               "If the address comes from SOCKET_ADDRESS or ip_port, --tentative-writes "
               "is on by default. If SOCKET_ADDRESS has port 8080, --list-format also defaults to "
               "string.\n\n"
               "Sizes: 4096, 64KiB, 128MiB, 1GiB, 1TiB. Times: 500ms, 5s, 2m, 1h.\n"
               "If the machine or the node's cgroup has less than 2GiB of memory, the defaults of "
               "--client-memory, --flush-memory and --history are smaller.\n\n"
               "Exit codes: 0 stopped, 1 failed to start, 2 wrong option, 3 data directory that "
               "this node must not use, 4 storage failed. After 2 or 3, restarting the node does "
               "not help."};

    argp_err_exit_status = 2;
    if (argp_parse(&argp, argc, argv, ARGP_IN_ORDER | ARGP_NO_HELP, NULL, settings) != 0) {
        return settings_refuse(settings, "the command line cannot be read");
    }
    return TL_OK;
}

/* ---- environment ---- */

void settings_name_variable(enum setting_id id, char out_variable[SETTING_VARIABLE_BYTES])
{
    size_t count = text_format(out_variable, SETTING_VARIABLE_BYTES, "TRILITH_%s", table[id].name);
    for (size_t i = 0; i < count; i++) {
        char c = out_variable[i];
        out_variable[i] = c == '-' ? '_' : (char)(c >= 'a' && c <= 'z' ? c - 'a' + 'A' : c);
    }
}

/* Returns the variable's value, or NULL if the variable is unset. */
static const char *variable_get(char *const *environment, const char *name)
{
    size_t count = strlen(name);
    for (char *const *at = environment; *at != NULL; at++) {
        if (strncmp(*at, name, count) == 0 && (*at)[count] == '=') {
            return *at + count + 1;
        }
    }
    return NULL;
}

/* Returns the variable's value, or NULL if the variable is unset or empty. */
static const char *variable_find(char *const *environment, const char *name)
{
    const char *text = variable_get(environment, name);
    return text != NULL && text[0] != '\0' ? text : NULL;
}

/* Returns whether the node is started as by a script for the older APIs. Other nodes ignore the
 * variables without a prefix, because a name such as K may be set for any other purpose. */
static bool is_scripted(const struct settings *settings, char *const *environment)
{
    if (settings->all[SETTING_ADDRESS].rank == SETTING_OPTION) return false;
    if (variable_find(environment, "SOCKET_ADDRESS") != NULL) return true;
    if (variable_find(environment, "ip_port") != NULL) return true;

    /* A script may use TRILITH_ADDRESS to avoid the defaults that come with these two. */
    if (variable_find(environment, "TRILITH_ADDRESS") == NULL) return false;
    if (variable_find(environment, "VIEW") != NULL) return true;

    /* With K and no other source of members, the node waits to be added, and forms no cluster. */
    const struct setting *all = settings->all;
    return variable_find(environment, "K") != NULL && all[SETTING_CONFIG].text == NULL &&
           all[SETTING_VIEW].text == NULL && all[SETTING_JOIN].text == NULL;
}

static void collect_environment(struct settings *settings, char *const *environment)
{
    for (size_t i = 0; i < SETTINGS_COUNT; i++) {
        char name[SETTING_VARIABLE_BYTES];
        settings_name_variable((enum setting_id)i, name);
        const char *text = variable_find(environment, name);
        settings->all[i].has_empty_variable =
            text == NULL && variable_get(environment, name) != NULL;
        if (text != NULL) {
            set_borrowed(settings, i, SETTING_VARIABLE, text, "variable ", name);
        }
    }

    settings->is_scripted = is_scripted(settings, environment);
    if (!settings->is_scripted) settings->ignored_view = variable_find(environment, "VIEW");
    for (size_t i = 0; i < SETTINGS_COUNT; i++) {
        for (size_t j = 0; j < TL_COUNT_OF(table[i].variables); j++) {
            const char *name = table[i].variables[j];
            const char *text = name == NULL ? NULL : variable_find(environment, name);
            if (text != NULL && settings->is_scripted) {
                set_borrowed(settings, i, SETTING_OTHER, text, "variable ", name);
            } else if (text != NULL && settings->ignored_variable == NULL) {
                settings->ignored_variable = name;
            }
        }
    }
}

/* ---- file ---- */

/* Applies the file's current setting, unless another source overrides it. */
static bool apply_line(struct settings *settings, struct config_file *file,
                       bool was_seen[SETTINGS_COUNT])
{
    const char *name = (const char *)file->name.data;
    size_t id = 0;
    while (id < SETTINGS_COUNT && strcmp(table[id].name, name) != 0) id++;
    if (id == SETTINGS_COUNT || id == SETTING_CONFIG || id == SETTING_CHECK_CONFIG) {
        char word[SETTING_VARIABLE_BYTES];
        (void)snprintf(word, sizeof word, "--%s", name); /* A truncated name has no hint. */
        const char *hint = hint_find("trilithd", word);
        return config_file_refuse(file, "unknown option \"%s\"%s%s", name, hint != NULL ? "; " : "",
                                  hint != NULL ? hint : "");
    }
    if (was_seen[id]) return config_file_refuse(file, "\"%s\" is set twice", name);
    was_seen[id] = true;

    struct setting *setting = &settings->all[id];
    if (setting_claim(settings, id, SETTING_FILE) == NULL) {
        setting->contradicts_file = setting->rank != SETTING_OPTION &&
                                    strcmp(setting->text, (const char *)file->value.data) != 0;
        return true;
    }
    if (!config_file_check_value(file)) return false;
    setting->text = setting->owned = strdup((const char *)file->value.data);
    TL_ASSERT(setting->owned != NULL);
    (void)text_format(setting->source, sizeof setting->source, "%s:%u: %s",
                      settings->all[SETTING_CONFIG].text, file->line, name);
    return true;
}

static enum tl_err apply_file(struct settings *settings, struct bytes content)
{
    struct config_file file;
    bool was_seen[SETTINGS_COUNT] = {false};
    config_file_begin(&file, content, CONFIG_NODE);
    while (config_file_next(&file) && apply_line(settings, &file, was_seen)) continue;

    enum tl_err err = TL_OK;
    if (file.error.count > 0) {
        err = settings_refuse(settings, "%s:%u: %s", settings->all[SETTING_CONFIG].text, file.line,
                              (const char *)file.error.data);
    }
    config_file_end(&file);
    return err;
}

/* Reports that the configuration file cannot be read. The file may still appear, so only
 * --check-config treats this as a usage error. */
static enum tl_err refuse_unreadable(struct settings *settings, int error)
{
    const struct setting *config = &settings->all[SETTING_CONFIG];
    enum tl_err err = settings_refuse(settings, "%s: cannot read \"%s\": %s", config->source,
                                      config->text, strerror(error));
    return settings->all[SETTING_CHECK_CONFIG].text != NULL ? err : TL_ERR_NOT_FOUND;
}

static enum tl_err collect_file(struct settings *settings)
{
    const struct setting *config = &settings->all[SETTING_CONFIG];
    if (config->text == NULL) {
        return TL_OK;
    }
    FILE *in = fopen(config->text, "re");
    if (in == NULL) {
        return refuse_unreadable(settings, errno);
    }
    struct strbuf content = {.count = 0};
    enum tl_err err = config_file_load(in, &content) ? apply_file(settings, strbuf_bytes(&content))
                                                     : refuse_unreadable(settings, errno);
    (void)fclose(in); /* the file was only read */
    strbuf_clear(&content);
    return err;
}

enum tl_err settings_collect(struct settings *settings, int argc, char **argv,
                             char *const *environment)
{
    enum tl_err err = collect_arguments(settings, argc, argv);
    if (err != TL_OK) {
        return err;
    }
    collect_environment(settings, environment);
    return collect_file(settings);
}

void settings_clear(struct settings *settings)
{
    for (size_t i = 0; i < SETTINGS_COUNT; i++) {
        free(TL_TAKE(&settings->all[i].owned));
    }
}
