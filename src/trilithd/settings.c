/* settings.c - collects the texts of settings from command line, environment and file. */

#include "options_internal.h"

#include <argp.h>
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>

#include "trilith/base/alloc.h"
#include "trilith/base/config_file.h"
#include "trilith/base/hints.h"
#include "trilith/base/log.h"

#define OPTION_KEY_USAGE 0x100
#define OPTION_KEY_FIRST 0x101 /* above all characters, because no setting has a short name */
#define HINTED_OPTION_BYTES 64u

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

static const struct argp_option fixed_options[] = {
    {.doc = "Essential options:", .group = SETTINGS_ESSENTIAL},
    {.doc = "Network:", .group = SETTINGS_NETWORK},
    {.doc = "Shards and members:", .group = SETTINGS_MEMBERS},
    {.doc = "Security:", .group = SETTINGS_SECURITY},
    {.doc = "Storage:", .group = SETTINGS_STORAGE},
    {.doc = "Timing:", .group = SETTINGS_TIMING},
    {.doc = "Limits and memory:", .group = SETTINGS_LIMITS},
    {.doc = "Logging:", .group = SETTINGS_LOGGING},
    {.doc = "The older APIs:", .group = SETTINGS_OLDER_APIS},
    {.doc = "Tests and experiments:", .group = SETTINGS_TESTS},
    {.name = "help", .key = 'h', .doc = "Print this help", .group = -1},
    {.name = "usage", .key = OPTION_KEY_USAGE, .doc = "List the options", .group = -1},
    {.name = "version", .key = 'V', .doc = "Print the version", .group = -1},
};

/* An empty row ends the list. */
#define ARGP_ROWS_COUNT (TL_COUNT_OF(fixed_options) + SETTINGS_COUNT + 1)

static void list_options(struct argp_option out_rows[ARGP_ROWS_COUNT])
{
    memcpy(out_rows, fixed_options, sizeof fixed_options);
    struct argp_option *next = out_rows + TL_COUNT_OF(fixed_options);
    for (size_t i = 0; i < SETTINGS_COUNT; i++) {
        const struct setting_row *row = &setting_rows[i];
        *next++ = (struct argp_option){.name = row->name,
                                       .key = OPTION_KEY_FIRST + (int)i,
                                       .arg = row->argument,
                                       .flags = row->kind == KIND_FLAG ? OPTION_ARG_OPTIONAL : 0,
                                       .doc = row->help,
                                       .group = (int)row->group};
    }
    *next = (struct argp_option){};
}

/* Returns the help of a setting with its default and its bounds filled in; argp frees that text.
 * Returns the other texts of the help unchanged. */
static char *fill_help(int key, const char *text, void *input)
{
    (void)input;
    if (key < OPTION_KEY_FIRST || key >= OPTION_KEY_FIRST + (int)SETTINGS_COUNT)
        return (char *)text;

    const struct setting_row *row = &setting_rows[key - OPTION_KEY_FIRST];
    struct strbuf help = {};
    for (const char *at = text; *at != '\0';) {
        const char *value = NULL;
        if (bytes_have_prefix(bytes_of(at), bytes_of("{default}"))) value = row->default_text;
        if (bytes_have_prefix(bytes_of(at), bytes_of("{low}"))) value = row->low_text;
        if (bytes_have_prefix(bytes_of(at), bytes_of("{high}"))) value = row->high_text;
        strbuf_add(&help, value != NULL ? bytes_of(value) : bytes_make(at, 1));
        at += value != NULL ? strcspn(at, "}") + 1 : 1;
    }
    if (row->default_text != NULL && strstr(text, "{default}") == NULL)
        strbuf_printf(&help, " (%s)", row->default_text);
    return (char *)help.data;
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

static void set_argument(struct settings *settings, size_t id, const char *text)
{
    struct setting *setting = &settings->all[id];
    struct strbuf joined = {};
    if (setting_rows[id].is_repeatable && setting->text != NULL)
        strbuf_printf(&joined, "%s,%s", setting->text, text);
    set_borrowed(settings, id, SETTING_OPTION, text, "--", setting_rows[id].name);
    if (joined.count > 0) setting->text = setting->owned = (char *)joined.data;
}

static error_t on_argp(int key, char *argument, struct argp_state *state)
{
    struct settings *settings = state->input;
    if (key >= OPTION_KEY_FIRST && key < OPTION_KEY_FIRST + (int)SETTINGS_COUNT) {
        size_t id = (size_t)(key - OPTION_KEY_FIRST);
        set_argument(settings, id, argument == NULL ? "yes" : argument);
        settings->all[id].position = state->next;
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
    struct argp_option options[ARGP_ROWS_COUNT];
    list_options(options);

    const struct argp argp = {
        .options = options,
        .parser = on_argp,
        .help_filter = fill_help,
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
        const char *name = setting_rows[i].variable;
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
        for (size_t j = 0; j < TL_COUNT_OF(setting_rows[i].variables); j++) {
            const char *name = setting_rows[i].variables[j];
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
    while (id < SETTINGS_COUNT && strcmp(setting_rows[id].name, name) != 0) id++;
    if (id == SETTINGS_COUNT || id == SETTING_CONFIG || id == SETTING_CHECK_CONFIG) {
        char word[HINTED_OPTION_BYTES];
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
    setting->text = setting->owned = xstrdup((const char *)file->value.data);
    (void)text_format(setting->source, sizeof setting->source, "%s:%u: %s",
                      settings->all[SETTING_CONFIG].text, file->line, name);
    return true;
}

static enum tl_err apply_file(struct settings *settings, struct bytes content)
{
    struct config_file file;
    bool was_seen[SETTINGS_COUNT] = {};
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
    struct strbuf content = {};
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
