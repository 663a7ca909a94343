/* fake_node.h - scripted versions of the functions of node.h, pump.h and view.h that the HTTP front
 * end calls.
 *
 * Role:       A test can request every result of a node, also those that a real cluster gives very
 *             rarely.
 * Thread:     the test's.
 */

#ifndef TL_FAKE_NODE_H
#define TL_FAKE_NODE_H

#include "trilith/net/faults.h"
#include "trilith/net/inquiries.h"
#include "trilith/node/admin.h"
#include "trilith/node/status.h"
#include "trilith/store/scan.h"

#define FAKE_ADDRESS "one.test:8081"
#define FAKE_CONTENT_TYPE "text/plain" /* of all rows but that of fake_set_row() */
#define FAKE_ID 0x1111111111111111u
#define FAKE_ROW_TIME_US 1500u
#define FAKE_DEATH 77 /* the exit code in place of SIGKILL */
#define FAKE_SNAPSHOT_ID 0xabcu
#define FAKE_CHUNK "chunk"
#define FAKE_ROWS_MAX 4096u

/* A row of a sharded cluster, in the tablet of its key. */
struct fake_row {
    char key[64];
    struct buf *row;
};

/* A row of group 0. */
struct fake_token {
    const char *key;
    struct buf *value; /* owned */
};

struct fake_node {
    /* Script: set by the test. */
    enum tl_err write_refusal; /* returned at once when not TL_OK */
    enum tl_err write_err;     /* given to on_done */
    struct kv_result result;
    enum tl_err read_refusal;
    enum tl_err read_err; /* given to on_ready */
    bool read_is_ready;   /* needs no waiting */
    enum tl_err change_refusal;
    enum tl_err change_err; /* given to on_done */
    struct node_change_report report;
    enum tl_err log_refusal;
    enum tl_err log_err;       /* given to on_done */
    struct node_log_query log; /* the fields that the node sets, for on_done */
    enum tl_err leader_transfer_refusal;
    enum tl_err leader_transfer_err; /* given to on_done */
    struct node_leader_transfer_report leader_transfer_report;
    uint32_t formats;
    bool is_held;        /* fake_turn() responses nothing */
    bool has_no_group;   /* bootstrap */
    bool is_replica_new; /* reads that were ready are not valid any more */
    struct restore restore;
    enum tl_err maintenance_err; /* of a backup, a scrub or a rewrite */
    enum tl_err view_err;        /* of view_get() */
    bool is_damaged;             /* set when a read error is reported */
    struct node_readiness readiness;
    enum node_zone_survival zone_survival;
    uint64_t age_ms;
    uint64_t applied_revision;
    uint64_t applied_time_us;
    bool is_alone;                   /* writes and reads of the causal families are tentative */
    const struct outbox_entry *kept; /* what replaces the row for them; or NULL */
    struct buf *row;                 /* the one row there is, under row_key; owned */
    char row_key[64];
    struct buf *lent; /* the copy that a reader gets inside a view */
    uint32_t lent_count;
    /* The keys that every scan returns, in this order; the value of each is its key. */
    struct bytes scan_keys[16];
    uint32_t scan_keys_count;
    uint32_t scan_rows_per_view; /* then the time is up; 0: never */
    bool scan_is_endless;        /* the last key is repeated for ever */
    uint32_t tokens_count;
    struct fake_token tokens[8]; /* in the order of their keys */
    struct node_status status;
    struct node_group_status group; /* of every group */
    /* After fake_shard(), by group. */
    uint32_t tablet_shards[TABLETS_COUNT + 1];
    struct node_tablet_status tablets[TABLETS_COUNT]; /* without group and shard */
    enum tl_err fetch_errs[TABLETS_COUNT + 1];        /* given to on_done */
    enum tl_err fetch_refusals[TABLETS_COUNT + 1];    /* returned at once when not TL_OK */
    uint32_t fetch_rows_max;       /* a page ends after so many rows; 0: no such limit */
    uint32_t deletes_first_row_at; /* the fetches_count at which rows[0] is deleted; 0: never */
    uint32_t rows_count;
    struct fake_row rows[FAKE_ROWS_MAX]; /* by key; owned */
    uint32_t transfers_count;
    struct node_transfer_status transfers[NODE_TRANSFERS_MAX];
    uint32_t waiting_writes_count;
    struct node_waiting_write waiting_writes[2];
    struct node_metrics metrics;
    struct pump_metrics pump_metrics;
    struct inquiry_handlers inquiries;
    uint32_t inquiries_count;
    bool are_peers_silent; /* Otherwise every inquiry ends at once, as the next two fields say. */
    enum inquiry_end inquiry_end;
    struct bytes inquiry_reply;
    enum fault_link link_result; /* of breaking and fixing */
    uint32_t broken_links_count;
    struct member broken_links[2];
    /* Seen: read by the test. */
    struct command command; /* of the last write; borrows from entry */
    struct buf *entry;      /* of the last write; owned */
    bool write_was_keyed;
    uint64_t write_seen_us;
    uint64_t write_deadline_ns;
    struct node_read seen_read; /* copy of the last one */
    struct scan_page seen_page; /* likewise; its ranges may be gone */
    uint32_t scans_count;
    uint32_t writes_count;
    uint32_t reads_count;
    raft_group write_group;  /* of the last one */
    struct fetch seen_fetch; /* copy of the last one; its texts may be gone */
    bool fetch_was_patient;
    uint32_t fetches_count;
    size_t fetched_bytes; /* the size of the rows in all results */
    uint32_t fetches_cancelled_count;
    struct node_log_query seen_log_query;
    uint32_t log_queries_count;
    uint32_t log_queries_cancelled_count;
    uint32_t writes_cancelled_count;
    uint32_t reads_cancelled_count;
    struct node_change seen_change; /* copy of the last one */
    uint32_t changes_count;
    uint32_t changes_cancelled_count;
    struct node_leader_transfer seen_leader_transfer; /* copy of the last one */
    uint32_t leader_transfers_count;
    uint32_t leader_transfers_cancelled_count;
    char seen_link[ADDRESS_BYTES_MAX]; /* the last one broken or fixed */
    uint32_t links_broken_count;
    uint32_t links_fixed_count;
    uint32_t pause_ms;
    uint32_t slow_disk_ms;
    bool is_disk_full;
    uint32_t wakes_count;
    uint32_t readers_count;
    bool is_watch_resumed;
    /* Waiting, oldest first. */
    struct node_watch *watch; /* the last one that was opened */
    struct node_write *writes;
    struct node_read *reads;
    struct node_fetch *fetches;
    struct node_change *changes;
    struct node_log_query *log_query; /* one is enough */
    struct node_leader_transfer *leader_transfers;
    struct node_chunk_read *chunk_read;
};
extern struct fake_node fake;

/* Three members and two groups, this node leads; everything succeeds. */
void fake_reset(void);
/* Makes the node a member of a sharded cluster. Shard 1 has this node and the odd tablets, shard 3
 * the second member and the even ones; the third member belongs to no shard. */
void fake_shard(void);
/* Adds a text to a sharded cluster, with `revision`. */
void fake_add_row(const char *key, const char *value, uint64_t revision);
/* Makes the row that reads see. */
void fake_set_row(const char *key, const char *content_type, struct bytes value, uint64_t revision);
/* Serves the waiting requests as scripted. */
void fake_turn(void);
/* Releases the buffers of the last request. */
void fake_clear(void);
struct pump *fake_pump(void);

#endif
