/* exec.c - the verb exec: runs a program with the keys of a prefix as further variables. */

#include <fnmatch.h>
#include <unistd.h>

#include "../common/report.h"
#include "../keys/prefix.h"
#include "program.h"
#include "trilith/base/alloc.h"

#define REFUSALS_MAX 20u       /* the most keys that are named before the read ends */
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

struct environment {
    const char *prefix;
    char **variables; /* owned texts of the form NAME=VALUE */
    uint32_t variables_count;
    size_t bytes; /* the space that the variables need in the new process */
    uint32_t refusals_count;
    bool has_permanent_key;
};

/* Returns whether the text is neither a path nor something that a shell expands. */
static bool is_word(struct bytes text)
{
    for (size_t i = 0; i < text.count; i++) {
        if (strchr(NAME_BYTES "-", text.data[i]) == NULL) return false;
    }
    return true;
}

/* Returns why a key cannot become a variable, or NULL. `name` is a copy of the item's name. */
static const char *find_obstacle(const struct prefix_item *item, const char *name)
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
    if (getenv(name) != NULL)
        return "names a variable that is already set; unset it, or delete the key";

    if (memchr(item->value.data, '\0', item->value.count) != NULL)
        return "has a NUL byte in its value, which no variable can hold; encode the value";
    size_t bytes = item->name.count + item->value.count + sizeof "=";
    if (bytes > VARIABLE_PAGES_MAX * (size_t)sysconf(_SC_PAGESIZE)) {
        return "is too large for a variable, for which Linux usually allows 128 KiB; "
               "`trilith mirror` delivers it as a file";
    }
    return NULL;
}

/* Reports a key, and returns whether further keys should be checked. */
static bool refuse(struct environment *environment, struct bytes name, const char *obstacle)
{
    struct strbuf key = {};
    prefix_quote_key(environment->prefix, name, &key);
    (void)report_error("the key %s %s", (const char *)key.data, obstacle);
    strbuf_clear(&key);
    return ++environment->refusals_count < REFUSALS_MAX ||
           report_error("the remaining keys were not checked");
}

static bool add_variable(struct environment *environment, const struct prefix_item *item)
{
    if (prefix_is_marker(item->name) || prefix_is_folder(item)) return true;

    struct strbuf variable = {};
    strbuf_add(&variable, item->name);
    const char *obstacle = find_obstacle(item, variable.count > 0 ? (char *)variable.data : "");
    if (obstacle != NULL) {
        strbuf_clear(&variable);
        return refuse(environment, item->name, obstacle);
    }

    environment->has_permanent_key |= !item->is_expiring;
    strbuf_add_byte(&variable, '=');
    strbuf_add(&variable, item->value);
    environment->variables =
        array_grow(environment->variables, environment->variables_count, sizeof(char *));
    environment->variables[environment->variables_count++] = (char *)variable.data;

    environment->bytes += variable.count + 1 + sizeof(char *);
    size_t bytes_max = (size_t)sysconf(_SC_ARG_MAX);
    return environment->bytes <= bytes_max ||
           report_error("the keys of %s exceed the %zu bytes that Linux allows for an environment; "
                        "`trilith mirror` delivers them as files",
                        environment->prefix, bytes_max);
}

/* Reads the variables, and returns an exit code. */
static int read_environment(const struct cli *cli, struct environment *environment)
{
    [[gnu::cleanup(cursor_close)]] struct cursor cursor =
        prefix_open(cli, environment->prefix, NULL);
    for (struct prefix_item item; prefix_next(&cursor, &item);) {
        if (!add_variable(environment, &item)) return TRILITH_ERROR;
    }
    if (cursor.status != TRILITH_OK) return prefix_report(&cursor);
    if (environment->refusals_count > 0) return TRILITH_ERROR;
    if (environment->has_permanent_key || cli->options->config.allows_empty) return TRILITH_OK;
    (void)report_error(PREFIX_EMPTY_FORMAT, environment->prefix);
    return TRILITH_ERROR;
}

int cli_exec(struct cli *cli)
{
    struct environment environment = {.prefix = cli->args[0]};
    if (!prefix_check(environment.prefix)) return TRILITH_USAGE;

    int code = read_environment(cli, &environment);
    if (code == TRILITH_OK) {
        cli_close(cli); /* The program must not inherit the connections. */
        code =
            program_exec(cli->options->program, environment.variables, environment.variables_count);
    }

    for (uint32_t i = 0; i < environment.variables_count; i++) free(environment.variables[i]);
    free(environment.variables);
    return code;
}
