/* import_input.h - reads the rows of the input of an import.
 *
 * Role:       Detects the format: the lines of `trilith export`, the object of `etcdctl get -w
 *             json`, or the array of `consul kv export`. It holds one line or entry in memory at a
 *             time, and never rewinds the input.
 * Thread:     one.
 */

#ifndef TRILITH_IMPORT_INPUT_H
#define TRILITH_IMPORT_INPUT_H

#include <stdio.h>

#include "import_row.h"

/* The largest value fits even if each byte is written as \u0000. */
#define IMPORT_ITEM_BYTES_MAX (16u * 1024u * 1024u)

enum import_format { IMPORT_LINES, IMPORT_ETCD, IMPORT_CONSUL, IMPORT_UNKNOWN };

struct import_input {
    FILE *in; /* The caller owns it. */
    enum import_format format;
    uint64_t position;      /* This is the number of the last line or entry, from 1. */
    uint32_t missing_count; /* The export lacks this many tablets. */
    uint64_t leases_count;  /* This many rows had a lease in etcd. */
    uint64_t flags_count;   /* This many rows had flags in Consul. */
    /* The remaining fields are private. */
    uint8_t head[256]; /* The detection has read these bytes. They are read again. */
    size_t head_count;
    size_t head_at;
    int next;          /* This is the next byte, or EOF. */
    struct text item;  /* This is the present line or JSON value. */
    bool is_too_long;  /* The item is longer than IMPORT_ITEM_BYTES_MAX, and was cut. */
    bool is_in_object; /* The opening brace of etcd's object has been read. */
    bool is_in_array;  /* The next token belongs to the array of entries. */
    bool is_first;     /* No entry of that array has been read. */
    bool has_more;     /* etcd has more keys than it returned. */
    char *scope;       /* This has the partition and namespace of Consul's first entry. */
};

enum import_step {
    IMPORT_STEP_ROW,     /* The caller owns *out_row. */
    IMPORT_STEP_REFUSED, /* The line or entry at `position` is invalid; the input continues. */
    IMPORT_STEP_END,     /* The input was complete. */
    IMPORT_STEP_FAILED   /* The input is incomplete, or cannot be read any further. */
};

void import_input_init(struct import_input *input, FILE *in);
void import_input_deinit(struct import_input *input);

/* Reads the next row. After a refusal or a failure, out_reason says what is wrong. */
enum import_step import_input_next(struct import_input *input, struct import_row *out_row,
                                   char out_reason[IMPORT_REASON_BYTES]);
/* Returns what a position counts: "line" or "entry". */
const char *import_input_unit(const struct import_input *input);

#endif
