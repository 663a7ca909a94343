/* records.h - prints a verb's rows as a table, as lines of JSON, or as raw lines.
 *
 * Role:       A verb declares its columns, and adds each row as a JSON object. That object is the
 *             line of -o json, and the other formats are derived from it, so all three agree.
 *             A table masks control characters, and cuts long cells.
 * Thread:     one. Only one table can be in progress.
 */

#ifndef TRILITH_RECORDS_H
#define TRILITH_RECORDS_H

#include <jansson.h>

#include "cli.h"
#include "trilith/base/strbuf.h"

/* A list of columns ends with an empty one. */
struct column {
    const char *head;
    /* The member of the row that the column shows. A string that cli_encode() has put into base64
     * appears as its size. */
    const char *member;
    /* True if raw output has the column. Without any such column, raw output is the table. */
    bool is_raw;
    const char *absent; /* the cell if the row lacks the member; NULL for "-" */
    /* Writes the cell of the table, if that is not simply the member. */
    void (*show)(struct strbuf *cell, const json_t *row, const char *member);
};

struct records {
    const struct column *columns;
    enum cli_format format;
    uint64_t rows_count;
};

struct records records_begin(enum cli_format format, const struct column *columns);
/* Prints a row or adds it to the table, and takes ownership. Returns false after it has reported a
 * key that does not fit into a raw line. */
bool records_add(struct records *records, json_t *row);
/* Prints the rest of the table, unless the verb has failed before its first row. Returns `code`. */
int records_end(struct records *records, int code);

/* Prints the raw line of a row with the columns `key` and `value`, in half the time of
 * records_add(), and fails like that function. */
bool records_print_raw_item(const struct trilith_item *item);

/* Prints a list of one row, of which it takes ownership. Returns an exit code. */
int records_print_one(enum cli_format format, const struct column *columns, json_t *row);
/* Prints the one result of a verb: the object, its member `raw_member`, or the sentence. If
 * raw_member is NULL, raw output is the sentence too. */
[[gnu::format(printf, 4, 5)]] void records_print_result(enum cli_format format,
                                                        const json_t *result,
                                                        const char *raw_member,
                                                        const char *sentence, ...);
/* Prints a node's response as indented JSON, or else the sentence. */
[[gnu::format(printf, 3, 4)]] void records_print_document(enum cli_format format,
                                                          const json_t *document,
                                                          const char *sentence, ...);

/* Shows a member as a cell does without `show`. */
void records_show_text(struct strbuf *cell, const json_t *row, const char *member);
/* Shows a number of bytes with a unit. */
void records_show_size(struct strbuf *cell, const json_t *row, const char *member);

#endif
