/* fetch.h - the encoding of a read that another node executes, and of its result.
 *
 * Role:       A node without a replica of a tablet asks a node that has one for a row, a page of
 *             rows or a count (src/wire/FORMAT.md 7). Such a read is linearizable unless it names a
 *             revision, and the receiver never forwards it.
 * Thread:     pure.
 */

#ifndef TL_FETCH_H
#define TL_FETCH_H

#include "trilith/wire/event.h"
#include "trilith/wire/frame.h"
#include "trilith/wire/versions.h"

enum fetch_kind {
    FETCH_ROW = 1,    /* the row of a key */
    FETCH_PAGE = 2,   /* rows of a range, in its order */
    FETCH_COUNT = 3,  /* the number of rows in a range */
    FETCH_RECORD = 4, /* the idempotency record of a key */
    /* The events for the keys in [start, end) after the revision `position`, which is below the
     * group's revision. This kind is not linearizable. */
    FETCH_EVENTS = 5,
    FETCH_LEASE = 6, /* a page of `lease` with the keys after `after` */
    /* The row with the rules of versions, if there are any. The result's time_us is the group's
     * clock_us. */
    FETCH_RULES = 7,
    /* A page of the leases from the id `lease` on. Each is an empty row, whose key is a listed
     * lease (lease.h). */
    FETCH_LEASES = 8,
};

#define FETCH_RULES_KEY "rules" /* the key of the row in the result of a FETCH_RULES */
#define DELIMITER_BYTES_MAX 16u

/* Returns the folder of a key: its beginning up to and including the first delimiter after the
 * first prefix_bytes bytes. The result is empty if there is no such delimiter, or if that is
 * empty. */
struct bytes key_folder(struct bytes key, size_t prefix_bytes, struct bytes delimiter);
/* Returns whether the name is that of a folder, and not a key inside or outside of a folder. */
static inline bool key_is_folder(struct bytes name, size_t prefix_bytes, struct bytes delimiter)
{
    return name.count > 0 && key_folder(name, prefix_bytes, delimiter).count == name.count;
}

/* A read request for another node. The keys and bounds are user keys of at most KEY_BYTES_MAX
 * bytes; an empty bound is not set (scan.h). */
struct fetch {
    uint64_t request_id;
    raft_group group;
    uint32_t timeout_ms;
    uint16_t tenant; /* the token that the request counts against (frame.h) */
    enum fetch_kind kind;
    struct bytes key;    /* non-empty key (FETCH_ROW), or idempotency key hash (FETCH_RECORD) */
    struct bytes prefix; /* first of the four bounds of FETCH_PAGE and FETCH_COUNT */
    struct bytes start;
    struct bytes end;
    struct bytes after;
    struct bytes delimiter; /* FETCH_PAGE: the end of a folder's name (key_folder()), or empty */
    bool is_reverse;
    bool has_no_values; /* true to omit the values of the rows (FETCH_PAGE) */
    uint32_t rows_max;  /* row limit of FETCH_PAGE; at least 1 */
    /* FETCH_PAGE: true if values above FETCH_SMALL_VALUE_BYTES may be omitted. They still count
     * toward FETCH_PAGE_BYTES. */
    bool omits_large_values;
    /* True to read a row, a page or a count as of the revision `position`. The result has that
     * revision. */
    bool is_at;
    /* Arguments of FETCH_EVENTS, which also uses start, end and has_no_values. */
    uint64_t position;
    bool has_previous;
    /* FETCH_EVENTS: true to check only that the history contains the next revision. FETCH_COUNT:
     * true if only the revision is needed, so that the read ignores intents. */
    bool is_probe;
    uint64_t lease; /* the id for FETCH_LEASE and FETCH_LEASES; not 0 */
    /* What is read in place of a key's row: VERSIONS_INDEX for a row or a page, or VERSIONS_VALUE
     * with `revision` for a row. Not together with is_at. */
    enum versions_item item;
    uint64_t revision;
};

struct fetch fetch_of_events(raft_group group, const struct event_filter *filter,
                             uint64_t position);
struct event_filter fetch_filter(const struct fetch *fetch);

static inline bool fetch_has_range(const struct fetch *fetch)
{
    return fetch->kind == FETCH_PAGE || fetch->kind == FETCH_COUNT;
}

static inline bool fetch_has_lease(const struct fetch *fetch)
{
    return fetch->kind == FETCH_LEASE || fetch->kind == FETCH_LEASES;
}

/* The result of a FETCH_RECORD. */
struct fetch_record {
    bool exists;
    uint8_t status;    /* enum kv_status of the recorded write; 0 without a record */
    uint64_t revision; /* revision of the recorded write; 0 without a record */
    /* The range of sequence numbers of the group's idempotency records (struct group_state). */
    uint64_t records_first;
    uint64_t records_next;
};

/* Limits of a page: it ends early when it has this many rows, or this many bytes of keys and
 * values. It has at least one row unless the range is empty. */
#define FETCH_ROWS_MAX 1024u
#define FETCH_PAGE_BYTES (512u * 1024u)
#define FETCH_SMALL_VALUE_BYTES 1024u

/* The result of a fetch. Its bytes are borrowed from the reply frame, or from the view that was
 * read. */
struct fetch_result {
    raft_index applied; /* the replica's applied index at the time of the read */
    uint64_t revision;  /* the group's revision at that index */
    uint64_t time_us;
    uint64_t rows_count; /* FETCH_COUNT: rows in the range; otherwise the number of `rows` */
    bool is_last;        /* true if the range has no further rows (FETCH_PAGE, FETCH_LEASES) */
    struct bytes rows;   /* FETCH_ROW, FETCH_PAGE: rows for fetch_row_next() */
    /* True for FETCH_EVENTS: `rows` contains events, and `revision` is the last revision
     * examined. */
    bool has_events;
    bool has_lease;  /* true for FETCH_LEASE: `rows` is a page for lease_page_decode() */
    bool has_record; /* true for FETCH_RECORD: `record` is valid */
    struct fetch_record record;
};
/* Returns whether a fetch that ended with `err` has a result. For a row that does not exist, the
 * result contains only the replica's index, revision and time. */
static inline bool fetch_has_result(enum tl_err err)
{
    return err == TL_OK || err == TL_ERR_NOT_FOUND;
}

/* Reads the next row of `rows`. Returns false at the end. In a page without values *out_value is
 * empty, and the header still has the value's length. The header of a folder is all zeros.
 * It verifies no checksum, because the read of the table or the decoding of the reply has. */
bool fetch_row_next(struct reader *rows, struct bytes *out_key, struct row_header *out_header,
                    struct bytes *out_content_type, struct bytes *out_value);

/* fetch_row_write() appends a row for fetch_row_next(). `row` is complete, ends before its
 * value, or is empty for a folder. `rows` must have capacity for FETCH_ROW_HEAD_BYTES, the key and
 * the row. */
#define FETCH_ROW_HEAD_BYTES 16u
void fetch_row_write(struct buf *rows, struct bytes key, struct bytes row);
/* Appends header->ttl_s if the row expires. Must be called after fetch_row_write(). */
void fetch_row_write_ttl(struct buf *rows, const struct row_header *header);
/* The largest size of `rows` in a result. */
#define FETCH_RESULT_BYTES_MAX                            \
    (FETCH_PAGE_BYTES + KEY_BYTES_MAX + VALUE_BYTES_MAX + \
     FETCH_ROWS_MAX * (FETCH_ROW_HEAD_BYTES + ROW_HEADER_BYTES + CONTENT_TYPE_BYTES_MAX))

/* ---- frames ---- */

/* The size of the fixed part of a FRAME_FETCH payload, and the limit of the whole payload. */
#define FETCH_HEAD_BYTES 24u
#define FETCH_BYTES_MAX \
    (FETCH_HEAD_BYTES + 4u * (4u + KEY_BYTES_MAX) + 4u + DELIMITER_BYTES_MAX + 9u)

/* Returns a sealed frame. Fields that the kind does not use are not encoded. */
struct buf *fetch_encode(const struct fetch *fetch);
enum tl_err fetch_decode(struct bytes payload, struct fetch *out_fetch);

struct fetch_reply {
    uint64_t request_id; /* copied from the fetch */
    enum tl_err err;
    struct fetch_result result; /* if fetch_has_result(err), else zeros */
    raft_index purge_index;     /* with TL_ERR_COMPACTED, the replica's last purge; otherwise 0 */
};
struct buf *fetch_reply_encode(const struct fetch_reply *reply); /* returns a sealed frame */
/* Decodes a reply and checks its rows, except for their values, which the frame's checksum
 * covers. */
enum tl_err fetch_reply_decode(struct bytes payload, struct fetch_reply *out_reply);
/* Returns whether a result from a peer has the form that the fetch asks for. */
bool fetch_is_served(const struct fetch *fetch, const struct fetch_result *result);

/* A request for the events that end with the revision piece.last, or its reply. The piece's other
 * fields are zero in a request, and in the reply of a node that lacks the revision. */
struct backfill {
    raft_group group;
    struct history_piece piece;
};
/* Returns a sealed FRAME_BACKFILL or FRAME_BACKFILL_REPLY. */
struct buf *backfill_encode(enum frame_type type, const struct backfill *backfill);
/* Decodes either frame, and checks the events like fetch_reply_decode(). */
enum tl_err backfill_decode(struct bytes payload, struct backfill *out_backfill);

#endif
