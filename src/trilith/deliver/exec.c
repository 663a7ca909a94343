/* exec.c - the verb exec: runs a program with the keys of prefixes as further variables.
 *
 * It reads all prefixes before it checks any key, because a key counts only if no later prefix has
 * the same name, and only if the state is whole.
 */

#include <fnmatch.h>
#include <jansson.h>
#include <unistd.h>

#include "../common/report.h"
#include "../common/retry.h"
#include "../keys/prefix.h"
#include "program.h"
#include "trilith/base/alloc.h"
#include "trilith/base/clock.h"
#include "trilith/wire/tablet.h"

#define REFUSALS_MAX 20u       /* the most keys that are named */
#define PAUSE_MS 250u          /* the time between two reads of a half-written state */
#define VARIABLE_PAGES_MAX 32u /* Linux's limit for NAME=VALUE and its NUL */
#define NAME_BYTES "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789_"

/* Patterns for the variables that make common programs load or run other code. No such list can be
 * complete, so it prevents accidents rather than attacks. */
static const char *const reserved_names[] = {
    "TRILITH_*",
    /* The dynamic linker, the C library and OpenSSL read these. */
    "LD_*", "GCONV_PATH", "GLIBC_TUNABLES", "HOSTALIASES", "LOCPATH", "MALLOC_TRACE", "NLSPATH",
    "OPENSSL_CONF", "OPENSSL_ENGINES", "OPENSSL_MODULES",
    /* Shells read these. */
    "BASH_*", "BASHOPTS", "CDPATH", "FPATH", "GLOBIGNORE", "HOME", "IFS", "PATH", "PROMPT_COMMAND",
    "PS[0-4]", "SHELL", "SHELLOPTS", "ZDOTDIR",
    /* Interpreters read these. */
    "CLASSPATH", "DOTNET_STARTUP_HOOKS", "GEM_HOME", "GEM_PATH", "JAVA_TOOL_OPTIONS",
    "JDK_JAVA_OPTIONS", "_JAVA_OPTIONS", "LUA_CPATH*", "LUA_INIT*", "LUA_PATH*", "NODE_OPTIONS",
    "NODE_PATH", "PERL5DB", "PERL5LIB", "PERL5OPT", "PERLLIB", "PHPRC", "PHP_INI_SCAN_DIR",
    "PYTHONBREAKPOINT", "PYTHONHOME", "PYTHONINSPECT", "PYTHONPATH", "PYTHONPLATLIBDIR",
    "PYTHONPYCACHEPREFIX", "PYTHONSTARTUP", "PYTHONUSERBASE", "PYTHONWARNINGS", "RUBYLIB",
    "RUBYOPT", "TCLLIBPATH"};

struct variable {
    const char *prefix; /* the prefix of its key */
    struct strbuf text; /* NAME=VALUE */
    size_t name_bytes;
};

struct environment {
    struct variable *variables;
    uint32_t count;
    json_t *indexes;        /* the index of each name in `variables` */
    size_t bytes;           /* the space that the variables need in the new process */
    const char *empty;      /* a prefix without a permanent key, or NULL */
    const char *unfinished; /* a prefix that a sync has written only partly, or NULL */
};

static void environment_clear(struct environment *environment)
{
    for (uint32_t i = 0; i < environment->count; i++) strbuf_clear(&environment->variables[i].text);
    free(environment->variables);
    json_decref(environment->indexes);
    *environment = (struct environment){};
}

/* ---- reading ---- */

/* Adds a key, or replaces that of an earlier prefix. Returns false after printing an error. */
static bool add_variable(struct environment *environment, const char *prefix,
                         const struct prefix_item *item)
{
    const char *name = (const char *)item->name.data;
    const json_t *found = json_object_getn(environment->indexes, name, item->name.count);
    uint32_t index = found != NULL ? (uint32_t)json_integer_value(found) : environment->count;
    if (found == NULL) {
        if (json_object_setn_new_nocheck(environment->indexes, name, item->name.count,
                                         json_integer(index)) != 0)
            abort();
        environment->variables = array_grow(environment->variables, index, sizeof(struct variable));
        environment->variables[environment->count++] =
            (struct variable){.name_bytes = item->name.count};
        environment->bytes += 1 + sizeof(char *);
    }

    struct variable *variable = &environment->variables[index];
    environment->bytes -= variable->text.count;
    variable->prefix = prefix;
    strbuf_clear(&variable->text);
    strbuf_add(&variable->text, item->name);
    strbuf_add_byte(&variable->text, '=');
    strbuf_add(&variable->text, item->value);
    environment->bytes += variable->text.count;

    size_t bytes_max = (size_t)sysconf(_SC_ARG_MAX);
    return environment->bytes <= bytes_max ||
           report_error("the keys of %s exceed the %zu bytes that Linux allows for an environment; "
                        "`trilith mirror` delivers them as files",
                        prefix, bytes_max);
}

/* Reads a prefix at the position, or sets the position if that is empty. Returns an exit code. */
static int read_prefix(const struct cli *cli, const char *prefix,
                       char position[TRILITH_POSITION_BYTES], struct environment *environment)
{
    bool has_position = position[0] != '\0', has_permanent_key = false;
    [[gnu::cleanup(cursor_close)]] struct cursor cursor =
        prefix_open(cli, prefix, has_position ? position : NULL);
    if (!has_position) cursor.options.consistency = cli->options->consistency;

    for (struct prefix_item item; prefix_next(&cursor, &item);) {
        if (prefix_is_unfinished(item.name, item.value)) {
            environment->unfinished = prefix;
            return TRILITH_OK;
        }
        if (prefix_is_marker(item.name) || prefix_is_folder(&item)) continue;
        if (!add_variable(environment, prefix, &item)) return TRILITH_ERROR;
        has_permanent_key |= !item.is_expiring;
    }

    if (!has_permanent_key) environment->empty = prefix;
    if (!has_position) memcpy(position, cursor.position, TRILITH_POSITION_BYTES);
    int code = prefix_report(&cursor);
    if (strcmp(cursor.response.code, "forbidden") == 0)
        report_hint("the token needs the right to read %s", prefix);
    return code;
}

/* Returns whether the position of the first prefix may lack the tablet of another. */
static bool needs_checkpoint(const struct cli *cli)
{
    const char *consistency = cli->options->consistency;
    const struct bytes first = bytes_of(cli->args[0]);
    if (!key_has_tag(first) || (consistency != NULL && strcmp(consistency, "local") == 0))
        return false;
    for (int i = 1; i < cli->args_count; i++) {
        const struct bytes other = bytes_of(cli->args[i]);
        if (!key_has_tag(other) || tablet_of_key(other) != tablet_of_key(first)) return true;
    }
    return false;
}

/* Reads all prefixes at one position, because one sync may have written several of them. Local
 * reads have no position. Returns an exit code. */
static int read_state(const struct cli *cli, struct environment *environment)
{
    environment_clear(environment);
    environment->indexes = json_object();
    char position[TRILITH_POSITION_BYTES] = "";
    if (needs_checkpoint(cli)) {
        [[gnu::cleanup(trilith_response_clear)]] struct trilith_response response;
        enum trilith_status status = trilith_checkpoint(cli->client, position, &response);
        if (status != TRILITH_OK) return cli_report(&response, status, report_verb());
    }

    int code = TRILITH_OK;
    for (int i = 0; i < cli->args_count && code == TRILITH_OK; i++)
        code = read_prefix(cli, cli->args[i], position, environment);
    return code;
}

/* Reads until no sync has written only a part of the state. Returns an exit code. */
static int read_whole_state(const struct cli *cli, struct environment *environment)
{
    const struct retry retry = retry_begin(cli->timeout_ms);
    for (bool is_first = true;; is_first = false) {
        int code = read_state(cli, environment);
        if (code != TRILITH_OK || environment->unfinished == NULL) return code;
        if (retry_is_over(&retry)) {
            return report_exit(TRILITH_UNAVAILABLE,
                               "a sync has written only a part of %s; unless it is still running, "
                               "repeat the sync, or roll back with `trilith rollback`",
                               environment->unfinished);
        }
        if (is_first) report_note("waiting for the end of a sync of %s", environment->unfinished);
        clock_sleep_ms(PAUSE_MS);
    }
}

/* ---- checking ---- */

/* Returns whether the text is neither a path nor something that a shell expands. */
static bool is_word(struct bytes text)
{
    for (size_t i = 0; i < text.count; i++) {
        if (strchr(NAME_BYTES "-", text.data[i]) == NULL) return false;
    }
    return true;
}

/* Returns why a key cannot become a variable, or NULL. `name` is a copy of the item's name. */
static const char *find_obstacle(const struct prefix_item *item, const char *name, bool overrides)
{
    bool is_name = name[0] != '\0' && (name[0] < '0' || name[0] > '9');
    if (!is_name || strspn(name, NAME_BYTES) != item->name.count) {
        return "is not the name of a variable, which has only ASCII letters, digits and "
               "underscores, and does not begin with a digit; rename or delete the key";
    }
    for (size_t i = 0; i < TL_COUNT_OF(reserved_names); i++) {
        if (fnmatch(reserved_names[i], name, 0) != 0) continue;
        return "names a variable that controls which code runs, or Trilith itself; delete the "
               "key, and set the variable where you start trilith";
    }
    if (strcmp(name, "ENV") == 0 && !is_word(item->value)) {
        return "names a file that interactive shells run, unless its value is a plain word such as "
               "production; delete the key, and set the variable where you start trilith";
    }
    const char *inherited = overrides ? NULL : program_getenv(name);
    if (inherited != NULL && !bytes_equal(bytes_of(inherited), item->value)) {
        return "names a variable that is already set to another value; pass --override to replace "
               "that, or unset it, or delete the key";
    }

    if (memchr(item->value.data, '\0', item->value.count) != NULL)
        return "has a NUL byte in its value, which no variable can hold; encode the value";
    size_t bytes = item->name.count + item->value.count + sizeof "=";
    if (bytes > VARIABLE_PAGES_MAX * (size_t)sysconf(_SC_PAGESIZE)) {
        return "is too large for a variable, for which Linux usually allows 128 KiB; "
               "`trilith mirror` delivers it as a file";
    }
    return NULL;
}

/* Returns whether a key can become a variable, and otherwise prints the reason. */
static bool check_variable(const struct variable *variable, bool overrides)
{
    const struct bytes text = strbuf_bytes(&variable->text);
    const struct prefix_item item = {.name = bytes_make(text.data, variable->name_bytes),
                                     .value = bytes_skip(text, variable->name_bytes + 1)};
    [[gnu::cleanup(strbuf_clear)]] struct strbuf name = {}, key = {};
    strbuf_add(&name, item.name);
    const char *obstacle =
        find_obstacle(&item, name.count > 0 ? (const char *)name.data : "", overrides);
    if (obstacle == NULL) return true;
    prefix_quote_key(variable->prefix, item.name, &key);
    return report_error("the key %s %s", (const char *)key.data, obstacle);
}

/* Returns whether the program may start, and otherwise prints the reasons. */
static bool check_environment(const struct cli *cli, const struct environment *environment)
{
    uint32_t refusals_count = 0;
    for (uint32_t i = 0; i < environment->count; i++) {
        if (refusals_count == REFUSALS_MAX)
            return report_error("the remaining keys were not checked");
        refusals_count +=
            !check_variable(&environment->variables[i], cli->options->config.overrides);
    }
    if (refusals_count > 0) return false;
    return environment->empty == NULL || cli->options->config.allows_empty ||
           report_error(PREFIX_EMPTY_FORMAT, environment->empty);
}

/* ---- the verb ---- */

int cli_exec(struct cli *cli)
{
    for (int i = 0; i < cli->args_count; i++) {
        if (!prefix_check(cli->args[i])) return TRILITH_USAGE;
    }

    [[gnu::cleanup(environment_clear)]] struct environment environment = {};
    int code = read_whole_state(cli, &environment);
    if (code != TRILITH_OK) return code;
    if (!check_environment(cli, &environment)) return TRILITH_ERROR;

    char **texts = xcalloc(environment.count + 1, sizeof *texts);
    for (uint32_t i = 0; i < environment.count; i++)
        texts[i] = (char *)environment.variables[i].text.data;
    cli_close(cli); /* The program must not inherit the connections. */
    code = program_exec(cli->options->program, texts, environment.count);
    free(texts);
    return code;
}
