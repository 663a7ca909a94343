/* import_row.h - a line of an export, and what it asks of the cluster.
 *
 * Role:       Parses lines that export has written, or that look like them, and makes the
 *             transactions that write their keys.
 * Thread:     one.
 */

#ifndef TRILITH_IMPORT_ROW_H
#define TRILITH_IMPORT_ROW_H

#include "../common/cli.h"
#include "../common/text.h"

#define IMPORT_REASON_BYTES 256u

struct import_row {
    uint64_t position; /* This is the number of its line or entry in the input. */
    struct cli_bytes key;
    struct cli_bytes value;
    char *content_type; /* malloced; NULL: none */
    uint32_t ttl_s;     /* 0: the key does not expire */
    char *key_json;     /* malloced: its members of an operation, without braces */
    char *value_json;   /* likewise, of the value, its content type and its TTL */
    size_t json_bytes;  /* that it adds to a transaction, at most */
    uint64_t revision;  /* that the key is taken to have in the cluster; 0: it is absent */
    bool is_key_only;   /* etcd gave no value: it is empty, or the output is of --keys-only */
    bool is_settled;    /* nothing is left to do */
};

/* The last line. */
struct import_end {
    uint64_t keys_count;
    uint32_t missing_count; /* of tablets of which nothing could be exported */
};

enum import_kind { IMPORT_ROW, IMPORT_END, IMPORT_DAMAGED };
/* out_row is the caller's with IMPORT_ROW only, out_end valid with IMPORT_END. What is wrong with a
 * damaged line is in out_reason. */
enum import_kind import_row_parse(const char *line, size_t line_bytes, struct import_row *out_row,
                                  struct import_end *out_end, char out_reason[IMPORT_REASON_BYTES]);
/* Parses an object with the members of a line. Returns IMPORT_ROW or IMPORT_DAMAGED. */
enum import_kind import_row_of_object(const struct json_t *object, struct import_row *out_row,
                                      char out_reason[IMPORT_REASON_BYTES]);
void import_row_clear(struct import_row *row);

/* Whether the cluster has this value and content type; none is application/octet-stream. */
bool import_row_is_equal(const struct import_row *row, const uint8_t *value, size_t value_bytes,
                         const char *content_type);

/* Returns whether PUT /kvs would store exactly this row. That API accepts values that are larger
 * than --max-value-size. */
bool import_row_fits_kvs(const struct import_row *row);
/* Makes the body of that request. */
void import_row_make_form(const struct import_row *row, struct text *out_form);

/* Writes those that are not settled if all of them have the revision that they are taken to have,
 * and reads them otherwise. */
void import_row_make_txn(const struct import_row *rows, size_t rows_count, struct text *out_json);

#endif
