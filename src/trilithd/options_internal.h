/* options_internal.h - the texts of the settings and their sources.
 *
 * Role:       settings.c collects the texts, and options.c interprets them.
 *
 * Thread:     the main thread.
 */

#ifndef TL_TRILITHD_OPTIONS_INTERNAL_H
#define TL_TRILITHD_OPTIONS_INTERNAL_H

#include "options.h"
#include "trilith/base/option_table.h"

#define SETTING_ID(id, ...) SETTING_##id,
enum setting_id { OPTION_TABLE_EACH(SETTING_ID) SETTINGS_COUNT };

/* The headings of the help, in their order. */
enum setting_group {
    SETTINGS_ESSENTIAL = 1,
    SETTINGS_NETWORK,
    SETTINGS_MEMBERS,
    SETTINGS_SECURITY,
    SETTINGS_STORAGE,
    SETTINGS_TIMING,
    SETTINGS_LIMITS,
    SETTINGS_LOGGING,
    SETTINGS_OLDER_APIS,
    SETTINGS_TESTS,
};

enum setting_kind { KIND_FLAG, KIND_CHOICE, KIND_TIME, KIND_SIZE, KIND_COUNT, KIND_TEXT };

struct settings;

/* A row of OPTION_TABLE, which explains the columns. */
struct setting_row {
    enum setting_kind kind;
    enum setting_group group;
    const char *name;
    const char *variable; /* the TRILITH_ variable */
    const char *argument; /* the value's name in the help */
    const char *help;
    const char *default_text, *low_text, *high_text; /* NULL if the row has none */
    const char *other_text;                          /* the second word of a CHOICE */
    size_t field_offset, field_bytes;                /* the field in struct options */

    /* The remaining members are optional. */
    const char *variables[2]; /* alternatives to TRILITH_NAME; the second takes precedence */
    bool needs_secret;        /* true if the flag may be on only with --secret-file */
    bool is_repeatable;       /* true if repetitions on the command line are joined by commas */
    /* The function that runs after the field is set, or that parses a TEXT. If consecutive rows
     * have the same function, it runs only for the last of them. */
    enum tl_err (*then)(struct settings *settings, struct options *options);
};
extern const struct setting_row setting_rows[SETTINGS_COUNT];

/* A later source replaces an earlier one. */
enum setting_rank { SETTING_UNSET, SETTING_FILE, SETTING_OTHER, SETTING_VARIABLE, SETTING_OPTION };

struct setting {
    enum setting_rank rank;
    int position;     /* the place on the command line, from 1; 0 for the other sources */
    const char *text; /* NULL if unset; borrowed, or equal to `owned` */
    char *owned;      /* the text if it comes from the file or is joined; otherwise NULL */
    /* The variable's name (static) if the rank is SETTING_OTHER; otherwise NULL. */
    const char *other_variable;
    bool has_empty_variable; /* true if the TRILITH_ variable is set but empty */
    bool contradicts_file;   /* true if the text is from a variable, and the file has another */
    /* The value's origin, for messages: "--view", "variable TRILITH_VIEW" or "node.ini:3: view". */
    char source[OPTIONS_PATH_BYTES + 64];
};

struct settings {
    struct setting all[SETTINGS_COUNT];
    bool is_scripted;             /* true if the variables of the older APIs start the node */
    const char *ignored_variable; /* see struct options */
    const char *ignored_view;     /* the value of VIEW if that is ignored, or NULL */
    char *message;                /* the first error; a buffer of OPTIONS_MESSAGE_BYTES */
};

enum tl_err settings_collect(struct settings *settings, int argc, char **argv,
                             char *const *environment);
void settings_clear(struct settings *settings);

/* Writes the message, unless there is one already, and returns TL_ERR_INVALID. */
[[gnu::format(printf, 2, 3)]] enum tl_err settings_refuse(struct settings *settings,
                                                          const char *format, ...);

#endif
