/* inquiry.h - queries that a node sends to other members on behalf of an operator.
 *
 * Role:       Encodes and decodes FRAME_INQUIRY and cluster events; src/wire/FORMAT.md 7. Cluster
 *             events are those of GET /v1/events, and are unrelated to the events of watches.
 * Ownership:  decoded bytes are borrowed from the input.
 * Thread:     pure.
 */

#ifndef TL_INQUIRY_H
#define TL_INQUIRY_H

#include "trilith/wire/frame.h"

#define INQUIRY_BODY_BYTES_MAX 1024u
#define INQUIRY_REPLY_BYTES_MAX (1024u * 1024u)

/* These numbers are sent to peers. */
enum inquiry_kind {
    INQUIRY_REPORT = 1,
    INQUIRY_HISTORY = 2,
    INQUIRY_EVENTS = 3,
    INQUIRY_FAULT = 4,
    INQUIRY_STOPPING = 5,   /* the sender's planned stop */
    INQUIRY_TOKEN_USES = 6, /* only for a member that supports FORMATS_TOKEN_USES */
};

struct inquiry {
    enum inquiry_kind kind;
    raft_group group; /* the group for INQUIRY_HISTORY; otherwise 0 */
    struct store_id cluster_id;
    struct store_id from;
    struct store_id to;
    struct bytes body; /* the arguments of INQUIRY_FAULT; otherwise empty */
};
struct buf *inquiry_encode(const struct inquiry *inquiry); /* returns a sealed frame */
enum tl_err inquiry_decode(struct bytes payload, struct inquiry *out_inquiry);

#define CLUSTER_EVENTS_MAX 256u /* limit of the events kept by a node, and of those in a reply */
#define CLUSTER_EVENT_KIND_BYTES_MAX 32u
#define CLUSTER_EVENT_TEXT_BYTES_MAX 768u
#define CLUSTER_EVENT_TIME_MS_MAX UINT64_C(253402300799999) /* the end of the year 9999 */
#define CLUSTER_EVENT_NO_GROUP UINT32_MAX
#define CLUSTER_EVENT_WINDOW_UNLIMITED UINT32_MAX

enum cluster_event_level {
    CLUSTER_EVENT_INFO = 0,
    CLUSTER_EVENT_WARNING = 1,
    CLUSTER_EVENT_ERROR = 2
};

struct cluster_event {
    uint64_t time_ms;
    /* Key for deduplication, or 0 for none. Events of different nodes describe the same occurrence
     * if they have the same key and follow the first such event within window_ms. */
    uint64_t key;
    uint32_t window_ms;
    raft_group group; /* the only data group, or else group 0, or CLUSTER_EVENT_NO_GROUP */
    /* All groups that the event concerns; bit n is set for group n. An event that is encoded with
     * 0, or whose text leaves no space for the list, is decoded with only `group`. */
    uint64_t groups;
    enum cluster_event_level level;
    struct bytes kind; /* lower-case letters and underscores */
    struct bytes text; /* UTF-8 without control characters */
};
struct buf *cluster_event_encode(const struct cluster_event *event);
/* Decodes the next cluster event of a sequence. */
enum tl_err cluster_event_decode(struct reader *reader, struct cluster_event *out_event);

#endif
