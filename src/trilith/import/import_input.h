/* import_input.h - reads the rows of the input of an import.
 *
 * Role:       Reads the formats of import_format.h. It holds one line or entry of JSON in memory at
 *             a time, but all of an .env file, and never rewinds the input.
 * Thread:     one.
 */

#ifndef TRILITH_IMPORT_INPUT_H
#define TRILITH_IMPORT_INPUT_H

#include <stdio.h>

#include "env_file.h"
#include "import_format.h"
#include "json_wrapper.h"
#include "trilith/encoding/json.h"

/* The largest value fits even if each byte is written as \u0000. */
#define IMPORT_ITEM_BYTES_MAX (16u * 1024u * 1024u)
/* The most bytes of a stream for one line or entry, because it may never end either of them. */
#define IMPORT_STREAM_BYTES_MAX (2 * IMPORT_ITEM_BYTES_MAX)
#define IMPORT_BUFFER_BYTES 16384u

struct import_input {
    FILE *in;                  /* borrowed */
    FILE *copy;                /* borrowed; the file that gets every byte that is read, or NULL */
    enum import_format format; /* A detected format may change with the first entries. */
    uint64_t position;         /* the number of the last line or entry read, from 1 */
    uint32_t missing_count;    /* the number of tablets that the export lacks */
    uint64_t leases_count;     /* the rows that had a lease */
    uint64_t values_count;     /* the rows of etcd or Consul that had a value */
    uint64_t flags_count;      /* the rows that had flags in Consul */
    uint64_t entries_count;    /* the lines or entries with a key */
    bool is_scan;              /* true if the lines are those of a scan, which has no last line */
    bool has_other_shape;      /* true if the input has failed at JSON that is no entry */
    /* The remaining fields are private. */
    char refusal[IMPORT_REASON_BYTES]; /* why the format is IMPORT_UNKNOWN */
    const char *encoding_error;        /* NULL unless the input is UTF-16 or UTF-32 */
    const char *path;                  /* borrowed */
    bool is_stream;                    /* true unless `in` is a regular file */
    bool is_chosen;                    /* true if the user has named the format */
    uint64_t encoded_count; /* the first entries of an array, as far as they look like etcd's */
    uint8_t buffer[IMPORT_BUFFER_BYTES]; /* the last block that was read */
    size_t buffer_count;
    size_t buffer_at;             /* the index of the next byte */
    size_t streamed_bytes;        /* the bytes of a stream since the last line or entry */
    int next;                     /* the next byte, or EOF */
    struct strbuf item;           /* the current line or JSON value */
    struct json_place item_place; /* where the item begins */
    struct json_place place;      /* the place of buffer[place_at] */
    size_t place_at;
    bool is_free_form;     /* true if brackets delimit the objects, instead of line ends */
    bool is_too_long;      /* true if the item was cut at IMPORT_ITEM_BYTES_MAX */
    bool is_begun;         /* true after the first bracket, or when an .env file has been read */
    bool is_in_list;       /* true inside the array of entries, or the object of keys */
    bool is_first;         /* true before the list's first entry */
    bool has_parsed_entry; /* true after the first entry that was not too long */
    bool has_more;         /* true if etcd has more keys than it returned */
    struct strbuf name;    /* the name of the current member of an object of keys */
    struct strbuf scope;   /* the partition and namespace of Consul's first entry */
    struct env_file env;
    struct json_wrapper_survey wrapper; /* the members of an object of keys */
};

enum import_step {
    IMPORT_STEP_ROW,     /* The caller owns *out_row. */
    IMPORT_STEP_REFUSED, /* The line or entry at `position` is too large; the input continues. */
    IMPORT_STEP_END,     /* The input was complete. */
    IMPORT_STEP_FAILED   /* The input is incomplete, unreadable, or not in its format. */
};

/* `copy` may be NULL. The caller checks it for write errors. */
void import_input_init(struct import_input *input, FILE *in, FILE *copy);
/* Chooses the format before the first row is read. `path` is the name of the file, and stays
 * borrowed. `format` is the text of --format, or NULL to detect the format. Returns false, with a
 * reason, if no format has that name. */
bool import_input_choose(struct import_input *input, const char *path, const char *format,
                         char out_reason[IMPORT_REASON_BYTES]);
void import_input_deinit(struct import_input *input);

/* Reads the next row. After a refusal or a failure, out_reason says what is wrong. */
enum import_step import_input_next(struct import_input *input, struct import_row *out_row,
                                   char out_reason[IMPORT_REASON_BYTES]);
/* Returns what a position counts: "line" or "entry". */
const char *import_input_unit(const struct import_input *input);

#endif
