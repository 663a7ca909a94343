/* dialect.h - the formats that resemble .env files, and the forms that mean something else there.
 *
 * Role:       Java properties, TOML, shell scripts and others have lines NAME=VALUE too. Such a
 *             file is read as an .env file only if it has no form on which the formats disagree.
 * Thread:     one for each struct dialect.
 */

#ifndef TRILITH_DIALECT_H
#define TRILITH_DIALECT_H

#include <regex.h>

#include "trilith/base/strbuf.h"

constexpr size_t DIALECT_FORMS_MAX = 32;

struct dialect {
    const char *name;      /* a plural such as "Java properties"; NULL if the format is unknown */
    const char *converter; /* a command that converts such a file, or NULL */
    /* The remaining fields are private. */
    uint32_t forms; /* bit n is set if form n has another meaning, and patterns[n] is compiled */
    regex_t patterns[DIALECT_FORMS_MAX];
    struct strbuf subject;
};

/* Returns whether the path or the beginning of a file shows that it is of a known dialect. */
bool dialect_is_known(const char *path, struct bytes text);
/* Returns whether the text begins with the header of a section, such as [db]. */
bool dialect_is_section(struct bytes text);

/* Chooses the dialect of a file. If `path` is NULL, the user has declared it an .env file. */
void dialect_init(struct dialect *out_dialect, const char *path, struct bytes text);
void dialect_deinit(struct dialect *dialect);

/* Returns a phrase, such as "a backslash", for a form that the dialect reads differently, or NULL.
 * The text is one comment or one setting, without its last line end. */
const char *dialect_find_difference(struct dialect *dialect, struct bytes text);

#endif
