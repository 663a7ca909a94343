/* main.c - trilith, the command line: splits the arguments of the process, and runs the verb. */

#include <ctype.h>
#include <errno.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

#include "command.h"
#include "common/init_process.h"
#include "common/report.h"
#include "common/temporary.h"
#include "version.h"

#include "trilith/base/assert.h"
#include "trilith/base/hints.h"
#include "trilith/base/std_streams.h"
#include "trilith/base/variables.h"
#include "trilith/client/client_waiting.h"
#include "trilith/security/static_program.h"

#define RANGE_TIMEOUT_MS 60000u /* for the deletion of a range, which may have many steps */

const char *argp_program_version = "trilith " TL_VERSION;

struct parse {
    struct cli_command command;
    int info_option;    /* OPTION_HELP, OPTION_USAGE or OPTION_VERSION; 0 if none was given */
    bool is_after_verb; /* true if that option followed the verb, and so may be a key or a value */
};

/* Adds a word to the command. For a verb such as `lock`, everything after the first "--" that
 * follows its arguments is the program to run. */
static bool parse_word(struct argp_state *state, struct cli_command *command, char *word)
{
    const struct verb *verb = command->verb;
    bool expects_program =
        verb != NULL && verb->runs_program && command->cli->args_count >= verb->args_min;
    bool is_first_quoted = state->quoted == state->next - 1;
    if (!expects_program || (!is_first_quoted && strcmp(word, "--") != 0)) {
        return command_add_word(command, word);
    }
    int first = is_first_quoted ? state->next - 1 : state->next;
    if (first < state->argc) command->cli->options->program = &state->argv[first];
    state->next = state->argc;
    return true;
}

/* Refuses --help, --usage or --version where it may have been meant as a key or a value. A script
 * that runs `put "$key" "$value"` must not get a page of help and the exit code 0. */
static bool check_info_option(struct parse *parse)
{
    if (!parse->is_after_verb) return true;
    if (parse->info_option == OPTION_HELP && !command_has_arguments(&parse->command)) return true;
    return command_refuse(&parse->command,
                          "nothing was done; write -- before an argument that begins with -, or "
                          "run `trilith %s --help` for help",
                          parse->command.verb->name);
}

static error_t parse_option(int key, char *text, struct argp_state *state)
{
    struct parse *parse = state->input;
    struct cli_command *command = &parse->command;
    bool is_ok = true;
    if (key == OPTION_HELP || key == OPTION_USAGE || key == OPTION_VERSION) {
        parse->info_option = key;
        parse->is_after_verb = command->verb != NULL;
    } else if (key == ARGP_KEY_INIT) {
        state->err_stream = NULL; /* After a wrong option, argp then returns instead of exiting. */
        state->child_inputs[0] = command;
    } else if (key == ARGP_KEY_ARG) {
        is_ok = parse_word(state, command, text);
    } else if (key == ARGP_KEY_END) {
        is_ok = parse->info_option != 0 ? check_info_option(parse) : command_check(command);
    } else if (key < OPTIONS_END) { /* The other keys of argp itself are higher. */
        /* argp passes an optional value, which only --count has, only after an equals sign. */
        if (text == NULL && command_takes_value(command, key) && state->next < state->argc)
            text = state->argv[state->next++];
        bool is_next_word = text != NULL && text == state->argv[state->next - 1];
        is_ok = (!is_next_word || command_check_next_word(command, key, bytes_of(text))) &&
                command_set_option(command, key, text, text != NULL ? strlen(text) : 0);
    } else {
        return ARGP_ERR_UNKNOWN;
    }
    return is_ok ? 0 : EINVAL;
}

/* The options of etcdctl that argp would otherwise read as abbreviations. A key is the row's
 * number, counted from 1. */
static const struct argp_option etcdctl_options[] = {
    {"rev", 1, "VALUE", OPTION_HIDDEN | OPTION_ARG_OPTIONAL, NULL, 0},
    {"cert", 2, "VALUE", OPTION_HIDDEN | OPTION_ARG_OPTIONAL, NULL, 0},
    {"key", 3, "VALUE", OPTION_HIDDEN | OPTION_ARG_OPTIONAL, NULL, 0},
    {},
};

static error_t refuse_etcdctl_option(int key, char *text, struct argp_state *state)
{
    (void)text;
    if (key < 1 || (size_t)key >= TL_COUNT_OF(etcdctl_options)) return ARGP_ERR_UNKNOWN;
    (void)command_refuse(state->input, "unrecognized option '--%s'", etcdctl_options[key - 1].name);
    return EINVAL;
}

static const struct argp etcdctl_argp = {.options = etcdctl_options,
                                         .parser = refuse_etcdctl_option};
static const struct argp_child children[] = {{.argp = &etcdctl_argp}, {}};
static const struct argp argp = {.options = command_options,
                                 .parser = parse_option,
                                 .args_doc = "VERB [ARGUMENT...]",
                                 .children = children};

static int print_information(const struct parse *parse)
{
    static char name[] = "trilith";
    if (parse->info_option == OPTION_VERSION) {
        (void)puts(argp_program_version);
    } else if (parse->info_option == OPTION_USAGE) {
        argp_help(&argp, stdout, ARGP_HELP_USAGE, name);
    } else {
        help_print(&parse->command);
    }
    return TRILITH_OK;
}

/* Returns the hint for the first option that has one, or NULL. */
static const char *find_option_hint(const struct cli_command *command, int argc, char **argv)
{
    bool has_prefix = (command->given & BIT(OPTION_PREFIX)) != 0 && !command_has_arguments(command);
    for (int i = 1; i < argc && strcmp(argv[i], "--") != 0; i++) {
        if (argv[i][0] != '-' || (has_prefix && strstr(argv[i], "--prefix") == argv[i])) continue;
        /* A number after an option may be its value, as in --by -1. */
        bool is_number = isdigit((unsigned char)argv[i][1]) && argv[i - 1][0] != '-';
        const char *hint = hint_find("trilith", is_number ? HINT_NEGATIVE_NUMBER : argv[i]);
        if (hint == NULL && command->verb != NULL) hint = hint_find(command->verb->name, argv[i]);
        if (hint != NULL) return hint;
    }
    return NULL;
}

static int report_mistake(struct cli_command *command, int argc, char **argv)
{
    const char *hint = find_option_hint(command, argc, argv);
    if (hint != NULL) command->hint = hint;
    command_print_error(command);
    const struct verb *verb = command->verb;
    (void)fprintf(stderr, "Try `trilith %s%s--help' for more information.\n",
                  verb != NULL ? verb->name : "", verb != NULL ? " " : "");
    return TRILITH_USAGE;
}

static void on_waiting(const char *reason)
{
    (void)fprintf(stderr,
                  "trilith: waiting for a node (%s)\n"
                  "trilith: hint: name a running node with -e HOST:PORT, or try `trilith demo`\n",
                  reason);
}

static int run_verb(struct cli_command *command)
{
    struct cli *cli = command->cli;
    const struct verb *verb = command->verb;
    if (!cli->has_timeout && verb->timeout_ms != 0) cli->timeout_ms = verb->timeout_ms;
    bool is_range = verb->run == cli_delete && cli_has_range(cli);
    if (!cli->has_timeout && is_range) cli->timeout_ms = RANGE_TIMEOUT_MS;
    bool is_ready = command_begin(command) && (command_is_offline(command) || cli_open(cli));
    if (cli->client != NULL && verb->run != cli_shell) trilith_client_set_single_round(cli->client);
    if (cli->client != NULL) client_set_on_waiting(cli->client, on_waiting);
    int code = is_ready ? verb->run(cli) : TRILITH_USAGE;
    cli_close(cli);
    command_end(command);
    return code;
}

static void warn_of_unknown_variables(void)
{
    char *const *rest = environ;
    for (struct bytes name; (name = variables_next_unknown(&rest)).count > 0;) {
        (void)fprintf(stderr, "trilith: warning: the variable %.*s is unknown, and has no effect\n",
                      (int)name.count, (const char *)name.data);
    }
}

int main(int argc, char **argv)
{
    if (std_streams_hold() != TL_OK) return TRILITH_ERROR;
    if (!init_process_leave()) {
        perror("trilith: fork");
        return TRILITH_ERROR;
    }
    temporary_set_fallback();
    static_program_init();
    std_streams_mask_stderr(STDERR_MANY_LINES);
    warn_of_unknown_variables();
    struct cli cli = {
        .format = isatty(STDOUT_FILENO) != 0 ? CLI_FORMAT_TABLE : CLI_FORMAT_RAW,
        .timeout_ms = 10000,
    };
    struct parse parse = {};
    command_init(&parse.command, &cli);
    /* argp's built-in --help is disabled, because it would exit with 0 wherever it appears. */
    if (argp_parse(&argp, argc, argv, ARGP_IN_ORDER | ARGP_NO_HELP, NULL, &parse) != 0) {
        return report_mistake(&parse.command, argc, argv);
    }
    return cli_flush(parse.info_option != 0 ? print_information(&parse) : run_verb(&parse.command));
}
