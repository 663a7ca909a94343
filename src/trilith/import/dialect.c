/* dialect.c - see dialect.h. */

#include "dialect.h"

#include <fnmatch.h>
#include <limits.h>
#include <stdio.h>
#include <string.h>

#include "trilith/base/assert.h"

/* ---- forms ---- */

enum form {
    EXPORT,
    INDENT,
    SPACED_SIGN,
    OTHER_NAME,
    QUOTES,
    LINES,
    BACKSLASH,
    JAVA_ESCAPE,
    LINE_ESCAPE,
    COMMENT,
    HASH,
    SEMICOLON,
    INI_COMMENT,
    SEMICOLON_LINE,
    CONTINUED_COMMENT,
    LAST_BLANK,
    REFERENCE,
    DOLLAR,
    PERCENT,
    TEMPLATE,
    SHELL_SYNTAX,
    EXPRESSION,
    ANY_SETTING,
    FORMS_COUNT
};
static_assert(FORMS_COUNT <= DIALECT_FORMS_MAX);

#define FORM(name) (UINT32_C(1) << (name))

/* Every pattern is anchored, so that its time is proportional to the text. */
#define SETTING "^[ \t]*[^#; \t][^=]*="
/* These patterns continue into a value: one without quotes and before its comment, the first word
 * of such a value, one without single quotes, and one in double quotes. */
#define BARE SETTING "(([^\"' \t]|[ \t]+[^#\"' \t])([^ \t]|[ \t]+[^# \t])*)?[ \t]*"
#define WORD SETTING "([^\"' \t][^ \t]*)?"
#define EXPANDED SETTING "[ \t]*([^' \t].*)?"
#define QUOTED SETTING "\"([^\"\\]|\\\\.)*"
#define LITERAL "([\"'].*|(true|false|-?(0|[1-9][0-9]*)(\\.[0-9]+)?)([ \t]+(#.*)?)?)"

static const struct {
    const char *phrase;
    const char *pattern;
    bool is_negated; /* true if the form is whatever does not match */
} forms[FORMS_COUNT] = {
    [EXPORT] = {.phrase = "the word export", "^[ \t]*export[ \t]+[^= \t]"},
    [INDENT] = {.phrase = "an indentation", "^[ \t]+[^#; \t]"},
    [SPACED_SIGN] = {.phrase = "white space beside =",
                     "^[ \t]*[^#; \t][^=]*([ \t]=|=[ \t]+[^# \t])"},
    [OTHER_NAME] = {.phrase = "a name that no variable has",
                    "^[ \t]*(export[ \t]+)?([0-9]|[^#;=]*[-./])"},
    [QUOTES] = {.phrase = "quotes", SETTING "[ \t]*[\"']"},
    [LINES] = {.phrase = "a string of several lines", SETTING ".*[\r\n]"},
    [BACKSLASH] = {.phrase = "a backslash", SETTING ".*\\\\"},
    [JAVA_ESCAPE] = {.phrase = "an escape of Java properties",
                     BARE "\\\\([:=#! \\]|u[0-9A-Fa-f]{4})"},
    [LINE_ESCAPE] = {.phrase = "\\n or \\r in quotes", QUOTED "\\\\[nr]"},
    [COMMENT] = {.phrase = "a # after white space", SETTING ".*[ \t]#"},
    [HASH] = {.phrase = "a # in its value", SETTING ".*#"},
    [SEMICOLON] = {.phrase = "a semicolon", SETTING ".*;"},
    [INI_COMMENT] = {.phrase = "a comment of an INI file", BARE "[ \t];"},
    [SEMICOLON_LINE] = {.phrase = "a semicolon at its beginning", "^[ \t]*;"},
    [CONTINUED_COMMENT] = {.phrase = "a backslash at its end", "^.*\\\\$"},
    [LAST_BLANK] = {.phrase = "white space at its end", SETTING ".*[^ \t][ \t]+$"},
    [REFERENCE] = {.phrase = "a $ before a name", EXPANDED "\\$[A-Za-z_{]"},
    [DOLLAR] = {.phrase = "a $", SETTING ".*\\$"},
    [PERCENT] = {.phrase = "%% or %(", SETTING ".*%[%(]"},
    [TEMPLATE] = {.phrase = "a placeholder in a string", SETTING ".*[#%$]\\{"},
    [SHELL_SYNTAX] = {.phrase = "white space, quotes or a special character within its value",
                      "(" WORD "([;&|<>()\\]|:~|\\$[?@*#![])|" QUOTED "\\$[?@*#![]|" SETTING
                      "[^\"' \t][^ \t]*([\"']|[ \t]+[^# \t]))"},
    [EXPRESSION] = {.phrase = "a value that is no string, decimal number or boolean",
                    "^([ \t]*([#;].*)?|[^=]*=[ \t]*" LITERAL ")$",
                    true},
    [ANY_SETTING] = {.phrase = "a setting", SETTING},
};

/* ---- dialects ---- */

/* The forms that differ in every format that takes the rest of the line as the value. */
constexpr uint32_t VERBATIM = FORM(QUOTES) | FORM(COMMENT) | FORM(REFERENCE);
/* The forms that differ in every format whose values are literals. */
constexpr uint32_t LITERALS = FORM(EXPRESSION) | FORM(LINES) | FORM(REFERENCE);
/* The forms that betray another format, and that no documented .env file has. */
constexpr uint32_t TELLTALE = FORM(JAVA_ESCAPE) | FORM(INI_COMMENT);

struct kind {
    const char *name;
    const char *files;     /* patterns for the name of a file, each followed by a space */
    const char *beginning; /* the first bytes of such a file, if they are characteristic */
    uint32_t forms;
    const char *converter;
};

/* The first kind whose pattern matches counts, and then the first whose beginning does. */
static const struct kind kinds[] = {
    {"Java properties", "*.properties *.prefs ",
     .forms = VERBATIM | FORM(BACKSLASH) | FORM(LAST_BLANK) | FORM(EXPORT) | FORM(SEMICOLON_LINE)},
    {"TOML files", "*.toml Pipfile ", .forms = LITERALS,
     .converter = "python3 -c 'import json, sys, tomllib; "
                  "print(json.dumps(tomllib.load(sys.stdin.buffer), default=str))' < FILE"},
    {"HCL files", "*.hcl *.tf *.tfvars *.pkrvars ", .forms = LITERALS | FORM(TEMPLATE)},
    {"source files", "*.py *.rb *.js *.lua *.php *.gradle *.groovy *.kts *.nix ",
     .forms = LITERALS | FORM(TEMPLATE) | FORM(BACKSLASH)},
    {"INI files", "*.ini *.cfg *.cnf *.npmrc *.editorconfig *.gitconfig *.desktop ",
     .forms = VERBATIM | FORM(BACKSLASH) | FORM(SEMICOLON) | FORM(PERCENT) | FORM(INDENT) |
              FORM(EXPORT)},
    {"systemd units",
     "*.service *.socket *.timer *.mount *.path *.target *.slice *.network *.container ",
     .forms = FORM(ANY_SETTING)},
    {"shell scripts",
     "*.sh *.bash *.zsh *.ksh *.envrc *.bashrc *.zshrc *.zshenv .profile .*_profile .zprofile ",
     "#!",
     .forms = FORM(SPACED_SIGN) | FORM(OTHER_NAME) | FORM(LINE_ESCAPE) | FORM(SHELL_SYNTAX) |
              FORM(SEMICOLON_LINE)},
    {"Makefiles", "Makefile GNUmakefile Makefile.am Makefile.in Makefile.inc *.mk *.mak *.make ",
     .forms =
         FORM(QUOTES) | FORM(HASH) | FORM(DOLLAR) | FORM(LAST_BLANK) | FORM(CONTINUED_COMMENT)},
    {"Docker's lists of variables", "env.list *.env.list ", .forms = VERBATIM | FORM(LAST_BLANK)},
    {"Dockerfiles", "Dockerfile Containerfile *.dockerfile ", .forms = FORM(ANY_SETTING)},
    {"scripts of Windows", "*.bat *.cmd *.ps1 ", .forms = FORM(ANY_SETTING)},
    {"Xcode's settings", "*.xcconfig ", .forms = FORM(ANY_SETTING)},
    {"XML files", "*.xml *.plist ", "<", .forms = FORM(ANY_SETTING)},
    /* Programs disagree about what these files are. */
    {NULL, "*.conf *.config ", .forms = TELLTALE | FORM(BACKSLASH) | FORM(REFERENCE)},
    {NULL, "*.env .env.* *.env.* .env-* ", .forms = 0},
};

static bool has_name(const struct kind *kind, const char *name)
{
    for (const char *rest = kind->files; *rest != '\0'; rest = strchr(rest, ' ') + 1) {
        char pattern[32] = "";
        memcpy(pattern, rest, TL_MIN(strcspn(rest, " "), sizeof pattern - 1));
        if (fnmatch(pattern, name, FNM_CASEFOLD) == 0) return true;
    }
    return false;
}

static struct kind find_kind(const char *path, struct bytes text)
{
    if (path == NULL) return (struct kind){};
    const char *slash = strrchr(path, '/');
    char name[NAME_MAX + 1];
    (void)snprintf(name, sizeof name, "%s", slash != NULL ? slash + 1 : path);

    /* An unknown ending, such as .example or .j2, may follow the one that shows the format. */
    for (char *end = strchr(name, '\0'); end != NULL; end = strrchr(name, '.')) {
        *end = '\0';
        for (size_t i = 0; i < TL_COUNT_OF(kinds); i++) {
            if (has_name(&kinds[i], name)) return kinds[i];
        }
    }
    for (size_t i = 0; i < TL_COUNT_OF(kinds); i++) {
        if (kinds[i].beginning != NULL && bytes_have_prefix(text, bytes_of(kinds[i].beginning)))
            return kinds[i];
    }
    return (struct kind){.forms = TELLTALE};
}

bool dialect_is_known(const char *path, struct bytes text)
{
    return find_kind(path, text).name != NULL;
}

bool dialect_is_section(struct bytes text)
{
    size_t i = 0;
    while (i < text.count && (text.data[i] == ' ' || text.data[i] == '\t')) i++;
    if (i == text.count || text.data[i] != '[') return false;
    while (i < text.count && (text.data[i] == '[' || text.data[i] == ' ')) i++;
    return i < text.count && (text.data[i] | 0x20) >= 'a' && (text.data[i] | 0x20) <= 'z';
}

void dialect_init(struct dialect *out_dialect, const char *path, struct bytes text)
{
    const struct kind kind = find_kind(path, text);
    *out_dialect =
        (struct dialect){.name = kind.name, .converter = kind.converter, .forms = kind.forms};
    for (size_t i = 0; i < FORMS_COUNT; i++) {
        if ((kind.forms & FORM(i)) == 0) continue;
        int rc = regcomp(&out_dialect->patterns[i], forms[i].pattern, REG_EXTENDED | REG_NOSUB);
        TL_ASSERT(rc == 0);
    }
}

void dialect_deinit(struct dialect *dialect)
{
    for (size_t i = 0; i < FORMS_COUNT; i++) {
        if ((dialect->forms & FORM(i)) != 0) regfree(&dialect->patterns[i]);
    }
    strbuf_clear(&dialect->subject);
}

const char *dialect_find_difference(struct dialect *dialect, struct bytes text)
{
    strbuf_cut(&dialect->subject, 0);
    strbuf_add(&dialect->subject, text);
    for (size_t i = 0; i < FORMS_COUNT && text.count > 0; i++) {
        if ((dialect->forms & FORM(i)) == 0) continue;
        int rc = regexec(&dialect->patterns[i], (const char *)dialect->subject.data, 0, NULL, 0);
        if ((rc == 0) != forms[i].is_negated) return forms[i].phrase;
    }
    return NULL;
}
