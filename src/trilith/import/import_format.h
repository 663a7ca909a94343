/* import_format.h - names the formats of an import, and detects them.
 *
 * Role:       The first block of the input only suggests a format. The reader then checks that
 *             every entry has its shape.
 * Thread:     pure.
 */

#ifndef TRILITH_IMPORT_FORMAT_H
#define TRILITH_IMPORT_FORMAT_H

#include "import_row.h"

enum import_format {
    IMPORT_EXPORT, /* lines {"key":..,"value":..}, and a last line that counts them */
    IMPORT_LINES,  /* such lines, where the last line is optional */
    IMPORT_ARRAY,  /* an array of such objects */
    IMPORT_OBJECT, /* an object whose members are the keys */
    IMPORT_ENV,
    IMPORT_ETCD,
    IMPORT_CONSUL,
    IMPORT_UNKNOWN
};

/* Returns the name of a known format, as --format takes it. */
const char *import_format_name(enum import_format format);
/* Returns the format with this name, or IMPORT_UNKNOWN with a reason that lists the names. */
enum import_format import_format_parse(const char *name, char out_reason[IMPORT_REASON_BYTES]);

/* Returns the format that the first block and the path of a file suggest. All lines of JSON are
 * IMPORT_EXPORT, and all arrays are IMPORT_ARRAY, because only their entries tell more. With
 * IMPORT_UNKNOWN, the reason names the format and a converting command, if it can. */
enum import_format import_format_detect(struct bytes head, const char *path,
                                        char out_reason[IMPORT_REASON_BYTES]);
/* Returns whether the first JSON object of the block spans lines, or shares its line. */
bool import_format_is_free_form(struct bytes head);

#endif
