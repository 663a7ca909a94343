/* command.h - a command: its verb, arguments and options. The command line and the shell split
 * their input in different ways, and both build a command from the words with these functions. */

#ifndef TRILITH_COMMAND_H
#define TRILITH_COMMAND_H

#include <argp.h>

#include "common/cli.h"
#include "load/load.h"
#include "option_table.h"

#include "trilith/base/buf.h"

#define OPTION_KEY(id, ...) OPTION_##id,

/* The argp keys of the options. Every verb accepts the options up to OPTION_TIMEOUT. */
enum {
    OPTION_HELP = 'h',
    OPTION_VERSION = 'V',
    OPTION_ENDPOINTS = 'e',
    OPTION_OUTPUT = 'o',
    OPTION_USAGE = 256,
    OPTION_CONFIG,
    OPTION_TOKEN_FILE,
    OPTION_CA,
    OPTION_SECRET_FILE,
    OPTION_CLIENT_CERT,
    OPTION_CLIENT_KEY,
    OPTION_ALLOW_PLAIN_TOKEN,
    OPTION_TIMEOUT,
    VERB_OPTION_TABLE(OPTION_KEY, OPTION_KEY, OPTION_KEY, OPTION_KEY) OPTIONS_END
};

__extension__ typedef unsigned __int128 option_set;
static_assert(OPTIONS_END - OPTION_TIMEOUT <= 128, "each option has a bit in a set");

/* An option's bit in a set of options. Sets contain only the options after OPTION_TIMEOUT. */
#define BIT(option) ((option_set)1 << ((option) - OPTION_TIMEOUT))

#define OPTIONS_RANGE (BIT(OPTION_PREFIX) | BIT(OPTION_START) | BIT(OPTION_END))
#define OPTIONS_KEY (OPTIONS_RANGE | BIT(OPTION_ADD_PREFIX)) /* Their values are keys. */
#define OPTIONS_CONDITIONAL (BIT(OPTION_IF_MATCH) | BIT(OPTION_IF_ABSENT) | BIT(OPTION_IF_EXISTS))
/* The options that choose the archive and its history, and those that choose a point in it. */
#define OPTIONS_HISTORY (BIT(OPTION_BACKUP_CONFIG) | BIT(OPTION_CLUSTER) | BIT(OPTION_TIMELINE))
#define OPTIONS_POINT (BIT(OPTION_AT) | BIT(OPTION_UNTIL) | BIT(OPTION_UNTIL_REVISION))

/* ---- verb_table.c ---- */

/* A row of the table of verbs. A verb with actions, such as `lease`, has one row per action. */
struct verb {
    const char *name;
    const char *action;    /* the first argument, such as "grant"; NULL if there is no action */
    const char *arguments; /* the arguments after the action, as the help shows them */
    const char *help;
    int (*run)(struct cli *cli);
    int args_min; /* the minimum number of arguments, including the action */
    int args_max;
    option_set options;   /* the set of options accepted in addition to the common ones */
    uint32_t timeout_ms;  /* the default of --timeout; 0 for the general default */
    uint32_t sources;     /* the set of the kinds of sources that the verb reads, or 0 */
    bool is_offline;      /* true if the verb needs no client, or creates its own */
    bool is_standalone;   /* true if the verb cannot run in the shell */
    bool runs_program;    /* true if the words after the arguments and "--" are a command */
    const char *heading;  /* the title of the help section that begins with this verb, or NULL */
    const char *summary;  /* the verb's line in the short help; NULL if that only names the verb */
    const char *notes;    /* paragraphs for the verb's own help, or NULL */
    const char *examples; /* commands without "trilith"; an indented line is a continuation */
};

extern const struct verb verbs[]; /* terminated by a row whose name is NULL */

/* Returns the row with this name and action, or the name's first row if `action` is NULL. Returns
 * NULL if there is no such row. */
const struct verb *verb_find(const char *name, const char *action);
bool verb_has_actions(const char *name);
/* These return the verb or action that the user probably meant, or NULL. */
const char *verb_suggest(const char *typed);
const char *verb_suggest_action(const char *name, const char *typed);

/* ---- command.c ---- */

#define COMMAND_ERROR_BYTES 384u

struct cli_command {
    struct cli *cli;         /* the parsed arguments and most options; their texts are borrowed */
    const struct verb *verb; /* NULL until the verb has been parsed */
    option_set given;        /* the set of options parsed so far */
    const char *mode;        /* the text of --mode, whose meaning depends on the verb */
    struct cli_options options;
    struct load_settings load;
    struct trilith_credentials_options credentials;
    char error[COMMAND_ERROR_BYTES]; /* the reason why a function returned false */
    const char *hint;                /* static advice that belongs to `error`, or NULL */
};

extern const struct argp_option command_options[]; /* terminated by a row whose name is NULL */

void command_init(struct cli_command *command, struct cli *cli);
/* Sets command->error, and returns false. */
[[gnu::format(printf, 2, 3)]] bool command_refuse(struct cli_command *command, const char *format,
                                                  ...);
/* Prints the error and its hint on standard error, as far as they are set. */
void command_print_error(const struct cli_command *command);
/* Adds the next word that is not an option: the verb, its action, or an argument. */
bool command_add_word(struct cli_command *command, char *word);
/* Returns whether the option has a value after the words so far. This depends on the verb only for
 * --count, which is a flag of scan and a number of `versions keep`. */
bool command_takes_value(const struct cli_command *command, int key);
/* Stores an option other than --help, --usage and --version. `text` is NULL for a flag. Otherwise
 * it has `count` bytes and is followed by a NUL. */
bool command_set_option(struct cli_command *command, int key, const char *text, size_t count);
/* Checks a value that follows its option as a separate word. Refuses a bound of a range that looks
 * like another option, because the command would affect the wrong keys. */
bool command_check_next_word(struct cli_command *command, int key, struct bytes word);
/* Checks that the command is complete, and that its parts fit each other. */
bool command_check(struct cli_command *command);
/* Returns whether the verb has arguments other than its action. */
bool command_has_arguments(const struct cli_command *command);
bool command_is_offline(const struct cli_command *command);
/* Prepares the process for a checked command, before its client is created. Returns false after it
 * has printed an error. The caller calls command_end() in both cases. */
bool command_begin(struct cli_command *command);
void command_end(struct cli_command *command);

/* ---- command_sources.c ---- */

/* Checks the sources of a command and their options, and adds those that are implied. */
bool command_check_sources(struct cli_command *command);
/* Returns whether the command reads or writes the archive. */
bool command_uses_archive(const struct cli_command *command);
/* Returns whether the command reads a source instead of the running cluster. */
bool command_has_source(const struct cli_command *command);

/* ---- help.c ---- */

#define VERB_SYNOPSIS_BYTES 96u

/* Formats the verb's name, action and arguments as the help shows them. */
void verb_format_synopsis(const struct verb *verb, char out_text[VERB_SYNOPSIS_BYTES]);
/* Returns whether the help topic covers this row of the table of verbs. A topic without a verb
 * covers all rows, and a topic without an action covers all actions of its verb. */
bool help_is_about(const struct cli_command *topic, const struct verb *verb);
/* Prints the verb's synopsis and, beside it, its description. */
void help_print_row(const struct verb *verb);
/* Prints the options of the set below a heading, or nothing if it is empty. */
void help_print_own_options(const char *verb_name, option_set set);
/* Prints the help of the topic's verb, or the short help if the topic has no verb. */
void help_print(const struct cli_command *topic);
/* Runs the verb `help`, which passes the topic of its arguments to `print`. */
int help_run(const struct cli *cli, void (*print)(const struct cli_command *topic));

#endif
