/* env_file.h - the variables of an .env file.
 *
 * Role:       Reads a whole file with config_file.h, expands the references to earlier lines, and
 *             refuses what the file's own format would read differently (dialect.h).
 * Thread:     one for each file.
 */

#ifndef TRILITH_ENV_FILE_H
#define TRILITH_ENV_FILE_H

#include "trilith/base/strbuf.h"

struct env_file {
    struct strbuf error; /* empty unless the file is refused */
    /* The remaining fields are private. */
    struct json_t *values; /* owned; the last value of each name, in the order of the lines */
    struct json_t *lines;  /* owned; the line of that value */
    void *next;            /* an iterator of `values` */
};

/* The bytes are borrowed from the file. */
struct env_variable {
    struct bytes name;
    struct bytes value;
    unsigned line;
};

/* Reads the text, which has no byte-order mark. `path` is the file's name, or NULL if the user has
 * declared it an .env file. */
void env_file_init(struct env_file *out_file, struct bytes text, const char *path);
void env_file_deinit(struct env_file *file); /* accepts a file of all zeros */

/* Gets the next variable that no later line overrides. Returns false at the end, and at once if the
 * file is refused. */
bool env_file_next(struct env_file *file, struct env_variable *out_variable);

#endif
