/* shell.h - shared declarations of the interactive shell. */

#ifndef TRILITH_SHELL_H
#define TRILITH_SHELL_H

#include "cli.h"
#include "literal.h"

#define SHELL_LITERALS_MAX 2u
#define SHELL_LINE_BYTES_MAX (8u * 1024u * 1024u) /* a value with all its escapes */

/* The kind of arguments after a verb. */
enum shell_args {
    SHELL_LITERALS, /* in `literals` of the shell */
    SHELL_LINE,     /* the rest of the line, as cli->args[0] */
    SHELL_WORDS,    /* cli->args: the words of the line, the verb first; of `failLink a:1` as of
                     * `trilith fault failLink a:1` */
};

/* The options that may stand between the literals of a verb. */
enum {
    SHELL_TTL = 1 << 0,
    SHELL_LEASE = 1 << 1,
    SHELL_PREFIX = 1 << 2,
    SHELL_ALL = 1 << 3,
    SHELL_WATCH = 1 << 4,   /* --since, --previous, --keys-only and --limit */
    SHELL_COMMAND = 1 << 5, /* "--" and the rest of the line */
};

struct shell_verb {
    const char *name;
    const char *usage; /* of its arguments */
    const char *help;
    enum shell_args args;
    uint32_t args_min; /* without the verb */
    uint32_t args_max;
    int (*run)(struct cli *cli); /* the exit code, and the answer on stdout */
    uint32_t options;
};

struct shell {
    struct cli cli;                           /* what verbs are given */
    struct text literals[SHELL_LITERALS_MAX]; /* as LITERAL_STORED */
    uint32_t literals_count;
    struct text prefix; /* of the present line's --prefix */
    struct text since;  /* of its --since */
    char *command[4];   /* of its lock */
    struct text line;   /* the present one, followed by a NUL */
    char endpoint[280]; /* of the node that answered last */
    bool knows_members;
    bool is_over;
};

static inline struct shell *shell_of(struct cli *cli)
{
    return TL_CONTAINER_OF(cli, struct shell, cli);
}

/* ---- shell.c ---- */

extern const struct shell_verb shell_verbs[];                /* ends with a name that is NULL */
const struct shell_verb *shell_find_verb(struct bytes name); /* NULL: there is none */

/* ---- shell_verbs.c: those that take literals ---- */

int shell_get(struct cli *cli);
int shell_put(struct cli *cli);
int shell_append(struct cli *cli);
int shell_incr(struct cli *cli);
int shell_delete(struct cli *cli);
int shell_scan(struct cli *cli);
int shell_touch(struct cli *cli);
int shell_watch(struct cli *cli);
int shell_lock(struct cli *cli);
int shell_lease(struct cli *cli); /* It takes words. */

/* ---- shell_options.c ---- */

struct shell_option {
    const char *name;
    uint32_t set; /* one of SHELL_TTL and the others */
    /* Takes the argument at the beginning of `rest`, and sets its length. NULL: it is a flag. */
    bool (*take)(struct shell *shell, struct bytes rest, size_t *out_count);
    size_t flag_offset; /* of its bool in struct cli */
};
extern const struct shell_option shell_options[]; /* ends with a name that is NULL */

/* Removes the options of the previous line from shell->cli. */
void shell_options_reset(struct shell *shell);
/* Returns whether an option begins at this place of the line. No literal begins like one. */
bool shell_options_begin_at(const struct shell *shell, size_t at);
/* Takes the option at *at into shell->cli, and moves *at behind it. Returns false if the verb does
 * not have the option, or if its argument is wrong. */
bool shell_options_take(struct shell *shell, const struct shell_verb *verb, size_t *at);

/* ---- shell_token.c ---- */

int shell_token(struct cli *cli);

/* ---- shell_editor.c: lines from a terminal, with history and completion ---- */

struct shell_editor;
struct shell_editor *shell_editor_create(struct shell *shell); /* NULL: there is no terminal */
void shell_editor_destroy(struct shell_editor *editor);        /* accepts NULL */
/* Reads a line into shell->line. false: the input has ended. */
bool shell_editor_read(struct shell_editor *editor);

/* ---- shell_complete.c ---- */

#define SHELL_CANDIDATES_MAX 100u
struct shell_candidates {
    struct text texts[SHELL_CANDIDATES_MAX];
    uint32_t count;
    size_t word_at; /* what they replace begins here */
};
/* What the word at the end of `line` may become: a verb, an option, or the literal of a key that
 * exists. */
void shell_complete(const struct shell *shell, struct bytes line,
                    struct shell_candidates *out_candidates);
void shell_candidates_clear(struct shell_candidates *candidates);

#endif
