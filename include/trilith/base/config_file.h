/* config_file.h - reads the configuration files of the nodes and of the archive, and .env files.
 *
 * Role:       A line is NAME = VALUE. A # begins a comment at the start of a line, and after white
 *             space outside of quotes. A value may be enclosed in " or ', and has no escapes.
 *             The files of nodes also have the forms of INI: sections, NAME: VALUE, comments
 *             that begin with a semicolon, and indented lines that continue a value.
 *             An .env file may have `export` before a name, line ends inside of quotes, and
 *             escapes inside of ". $NAME and ${NAME} are expanded there, and any other value that a
 *             shell would expand is an error.
 * Thread:     one for each file.
 * Errors:     a sentence in `error`, which quotes no value unless that names a directory.
 */

#ifndef TL_CONFIG_FILE_H
#define TL_CONFIG_FILE_H

#include <stdio.h>

#include "trilith/base/strbuf.h"

#define CONFIG_FILE_BYTES_MAX (1024u * 1024u)
/* The most bytes that the references of an .env file add. Each line could double a value. */
#define CONFIG_EXPANDED_BYTES_MAX (16u * 1024u * 1024u)

enum config_syntax { CONFIG_VARIABLES, CONFIG_NODE, CONFIG_ENV };

struct config_file {
    /* These fields describe the current setting. */
    unsigned line; /* the line at which the setting begins, or that of the error */
    struct strbuf name;
    struct strbuf value;
    struct strbuf literal; /* the value with its quotes, and with a comment that begins with # */
    bool is_quoted;
    struct bytes text; /* a setting of an .env file as it is written, even if it is refused */

    struct strbuf error; /* empty unless a call has failed */

    /* The reader of an .env file sets these fields. The function finds the value that an earlier
     * line has given to a name, and returns whether there is one. */
    bool (*find_value)(void *context, struct bytes name, struct bytes *out_value);
    void *context;

    /* These fields are private. */
    enum config_syntax syntax;
    struct bytes rest;
    unsigned lines_count;
    size_t expanded_bytes;
};

/* Appends the rest of the stream to *content. Returns false, with errno set, if the stream cannot
 * be read or has more than CONFIG_FILE_BYTES_MAX bytes. */
bool config_file_load(FILE *in, struct strbuf *content);

/* Prepares to read `content`, which is borrowed until config_file_end(). */
void config_file_begin(struct config_file *file, struct bytes content, enum config_syntax syntax);
/* Reads the next setting. Returns false at the end, and after an error. In an .env file, a blank
 * line or a comment counts as a setting without a name. */
bool config_file_next(struct config_file *file);
/* Checks that the current value means what it says if it is a path: it needs no shell to expand it,
 * and no directory with files has its quotes or its comment in the name. */
bool config_file_check_value(struct config_file *file);
/* Records an error at the current line, and returns false. */
[[gnu::format(printf, 2, 3)]] bool config_file_refuse(struct config_file *file, const char *format,
                                                      ...);
void config_file_end(struct config_file *file);

/* Checks a path that does not come from a file, as config_file_check_value() does. Appends the
 * reason to *error if it returns false. */
bool config_check_path(const char *path, struct strbuf *error);
/* Parses yes, true, no or false, in any case. Returns false for any other text. */
bool config_parse_flag(const char *text, bool *out_is_set);

#endif
