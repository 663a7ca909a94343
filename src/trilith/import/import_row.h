/* import_row.h - parses a line of an export, and builds the requests that import it.
 *
 * Role:       Parses lines in the format of `trilith export` or `trilith scan -o json`, and builds
 *             the transactions that write their keys.
 * Thread:     one for each row.
 */

#ifndef TRILITH_IMPORT_ROW_H
#define TRILITH_IMPORT_ROW_H

#include "../common/cli.h"
#include "trilith/base/strbuf.h"

#define IMPORT_REASON_BYTES 512u

struct import_row {
    uint64_t position; /* the number of the row's line or entry in the input */
    struct cli_bytes key;
    struct cli_bytes value;
    char *content_type; /* owned; NULL if the value has no content type */
    uint32_t ttl_s;     /* 0 if the key does not expire */
    size_t json_bytes;  /* an upper bound on the row's size in a transaction */
    uint64_t revision;  /* the key's expected revision in the cluster; 0 if absent */
    bool is_key_only;   /* true if etcd gave no value: an empty value, or --keys-only */
    bool is_leased;     /* true if the key has a lease in etcd, or in a scan */
    bool is_foreign;    /* true if the line has something that an export never has */
    bool is_scan;       /* true if the line has a revision, as in a scan */
    bool may_be_equal;  /* true if the key has the row's value, but may have an expiry */
    bool is_settled;    /* true if the row needs no further request */
    bool is_in_doubt;   /* true if a write of the row has had an unknown outcome */
};

/* The content of an export's last line. */
struct import_end {
    uint64_t keys_count;
    uint32_t missing_count; /* the number of tablets that could not be exported completely */
};

enum import_kind {
    IMPORT_ROW,
    IMPORT_END,
    IMPORT_TOO_LARGE, /* a well-formed row whose key or value exceeds a limit */
    IMPORT_DAMAGED
};
/* Parses one line of an export. With IMPORT_ROW the caller owns *out_row, with IMPORT_END *out_end
 * is set, and otherwise out_reason says what is wrong, provided that the line is valid JSON. */
enum import_kind import_row_parse(const char *line, size_t line_bytes, struct import_row *out_row,
                                  struct import_end *out_end, char out_reason[IMPORT_REASON_BYTES]);

/* The members of a line. Those of the key come first. */
enum import_member {
    IMPORT_KEY,
    IMPORT_KEY_ENCODING,
    IMPORT_VALUE,
    IMPORT_ENCODING,
    IMPORT_CONTENT_TYPE,
    IMPORT_TTL,
    IMPORT_MEMBERS_COUNT
};
/* Finds the JSON text of each named member of an object, which is empty if the member is absent.
 * Returns whether `text` is a JSON object without other members, and with no member twice. */
bool import_find_members(struct bytes text, const char *const *names, size_t names_count,
                         struct bytes *out_members);
/* Returns whether a member that import_find_members() has looked for is a string. */
bool import_is_string(struct bytes member);
/* Makes a row from the JSON texts of a line's members. A value that is not a string is stored as it
 * is written. Never returns IMPORT_END. */
enum import_kind import_row_of_members(const struct bytes members[IMPORT_MEMBERS_COUNT],
                                       struct import_row *out_row,
                                       char out_reason[IMPORT_REASON_BYTES]);
/* Makes a row from a key and a value that are valid UTF-8. Never returns IMPORT_END. */
enum import_kind import_row_of_text(struct bytes key, struct bytes value,
                                    struct import_row *out_row,
                                    char out_reason[IMPORT_REASON_BYTES]);
/* Puts the prefix before the row's key. Returns false, after it has cleared the row, if the key
 * becomes too long. */
bool import_row_add_prefix(struct import_row *row, struct bytes prefix,
                           char out_reason[IMPORT_REASON_BYTES]);
/* Makes a row with the value, the content type and the revision in the JSON result of a
 * transaction's get. Returns false if the result has no value, because the key is absent. */
bool import_row_of_result(struct bytes result, struct import_row *out_row);
void import_row_clear(struct import_row *row);

/* Returns whether the row has this value and content type. A missing content type counts as
 * application/octet-stream. */
bool import_row_is_equal(const struct import_row *row, const uint8_t *value, size_t value_bytes,
                         const char *content_type);

/* Returns whether PUT /kvs would store exactly this row. That API accepts values that are larger
 * than --max-value-size. */
bool import_row_fits_kvs(const struct import_row *row);
/* Builds the form body of a PUT /kvs request for the row. */
void import_row_make_form(const struct import_row *row, struct strbuf *out_form);

/* Returns a transaction that writes the unsettled rows if all their keys have the expected
 * revisions, and otherwise reads the keys. With only_reads, it always reads them. The caller frees
 * the JSON. */
char *import_row_make_txn(const struct import_row *rows, size_t rows_count, bool only_reads);

#endif
