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
/* The content type of all rows except the row set by fake_set_row(). */
#define FAKE_CONTENT_TYPE "text/plain"
#define FAKE_ID 0x1111111111111111u
#define FAKE_ROW_TIME_US 1500u
#define FAKE_DEATH 77 /* the exit code with which the fake node simulates SIGKILL */
#define FAKE_SNAPSHOT_ID 0xabcu
#define FAKE_CHUNK "chunk"
#define FAKE_ROWS_MAX 4096u

/* A row of the fake sharded cluster. The key determines its tablet. */
struct fake_row {
    char key[64];
    struct buf *row;
};

/* A stored access token, which is a row of Raft group 0. */
struct fake_token {
    const char *key;
    struct buf *value; /* the encoded token, owned by the fake node; NULL if it is deleted */
};

struct fake_node {
    /* The test sets the following fields to script the node's behavior. */
    enum tl_err write_refusal; /* the error with which node_write() refuses a write, or TL_OK */
    enum tl_err write_err;     /* the result passed to a write's callback */
    struct kv_result result;
    enum tl_err read_refusal;
    enum tl_err read_err; /* the result passed to a read's callback */
    bool read_is_ready;   /* whether reads can be served without waiting */
    enum tl_err change_refusal;
    enum tl_err change_err; /* the result passed to a membership change's callback */
    struct node_change_report report;
    enum tl_err log_refusal;
    enum tl_err log_err;       /* the result passed to a log query's callback */
    struct node_log_query log; /* the output fields of a completed log query */
    enum tl_err leader_transfer_refusal;
    enum tl_err leader_transfer_err; /* the result passed to a leadership transfer's callback */
    struct node_leader_transfer_report leader_transfer_report;
    bool is_held;      /* whether fake_turn() leaves all requests pending */
    uint32_t formats;  /* the cluster's format version; 0 for the newest */
    bool has_no_group; /* whether the node is still bootstrapping and has no Raft group */
    /* Whether to simulate that the local replica was replaced while a read was in progress. */
    bool is_replica_new;
    struct restore restore;
    enum tl_err maintenance_err; /* the result of a backup, a scrub or a table rewrite */
    enum tl_err view_err;        /* the error that view_get() returns */
    bool is_damaged;             /* whether a read error has been reported to the node */
    struct node_readiness readiness;
    struct quorum quorums[NODE_GROUPS_MAX];
    uint64_t age_ms;
    uint64_t applied_revision;
    uint64_t applied_time_us;
    /* Whether the node has no quorum, but still serves /key-value-store and /kvs from its own
     * data. */
    bool is_alone;
    /* An uncommitted write that reads without a quorum see instead of the stored row, or NULL. */
    const struct outbox_entry *kept;
    struct buf *row; /* the only stored row, whose key is row_key; owned by the fake node */
    char row_key[64];
    struct buf *lent; /* a copy of the stored row, valid only until the current read ends */
    uint32_t lent_count;
    /* The keys that every scan returns, in this order; the value of each is its key. */
    struct bytes scan_keys[16];
    uint32_t scan_keys_count;
    /* The number of rows after which a scan's time slice ends; 0 for no limit. */
    uint32_t scan_rows_per_view;
    bool scan_is_endless; /* whether scans repeat the last key forever */
    uint32_t tokens_count;
    struct fake_token tokens[256]; /* the stored access tokens, sorted by key */
    struct buf *changed_keys;      /* the next result of node_take_changed_keys(); owned */
    enum tl_err tokens_err;        /* the result of each scan of the tokens */
    uint32_t token_reads_count;    /* the rows that these scans have read */
    struct node_status status;
    struct node_group_status group; /* the status reported for every Raft group */
    /* The shard of each tablet, indexed by Raft group and set by fake_shard(). */
    uint32_t tablet_shards[TABLETS_COUNT + 1];
    /* The status of each tablet, except for its group and shard numbers. */
    struct node_tablet_status tablets[TABLETS_COUNT];
    /* The result of a read from another node, by Raft group. */
    enum tl_err fetch_errs[TABLETS_COUNT + 1];
    /* The error with which each Raft group refuses a remote read at once, or TL_OK. */
    enum tl_err fetch_refusals[TABLETS_COUNT + 1];
    uint32_t fetch_rows_max; /* the maximum number of rows in a fetched page; 0 for no limit */
    /* The number of remote reads after which the first stored row is deleted; 0 for never. */
    uint32_t deletes_first_row_at;
    uint32_t rows_count;
    /* The rows of the sharded cluster, sorted by key and owned by the fake node. */
    struct fake_row rows[FAKE_ROWS_MAX];
    uint32_t transfers_count;
    struct node_transfer_status transfers[NODE_TRANSFERS_MAX];
    uint32_t waiting_writes_count;
    struct node_waiting_write waiting_writes[2];
    struct node_metrics metrics;
    struct pump_metrics pump_metrics;
    const struct pump_peer_metrics *peer_metrics; /* the counters of every peer, or NULL */
    struct inquiry_handlers inquiries;
    uint32_t inquiries_count;
    /* Whether queries to other nodes stay pending, as if those nodes never replied. */
    bool are_peers_silent;
    enum inquiry_end inquiry_end;
    struct bytes inquiry_reply;
    enum fault_link link_result; /* the result of injecting or ending a network fault */
    uint32_t broken_links_count;
    struct member broken_links[2];
    /* The following fields record the calls to the node, for the test to check. */
    struct command command; /* the command decoded from the last write's log entry */
    struct buf *entry;      /* the last write's log entry, owned by the fake node */
    bool write_was_keyed;
    uint64_t write_seen_us;
    uint64_t write_deadline_ns;
    struct node_read seen_read; /* a copy of the last read request */
    struct scan_page seen_page; /* a copy of the last scan request, whose key pointers may dangle */
    uint32_t scans_count;
    uint32_t writes_count;
    uint32_t reads_count;
    raft_group write_group;  /* the Raft group of the last write */
    struct fetch seen_fetch; /* a copy of the last fetch request, whose pointers may dangle */
    bool fetch_was_patient;
    uint32_t fetches_count;
    size_t fetched_bytes; /* the total size of all fetched rows */
    uint32_t fetches_cancelled_count;
    struct node_log_query seen_log_query;
    uint32_t log_queries_count;
    uint32_t log_queries_cancelled_count;
    uint32_t writes_cancelled_count;
    uint32_t reads_cancelled_count;
    struct node_change seen_change; /* a copy of the last membership change request */
    uint32_t changes_count;
    uint32_t changes_cancelled_count;
    /* A copy of the last leadership transfer request. */
    struct node_leader_transfer seen_leader_transfer;
    uint32_t leader_transfers_count;
    uint32_t leader_transfers_cancelled_count;
    /* The peer address in the last request to inject or end a network fault. */
    char seen_link[ADDRESS_BYTES_MAX];
    uint32_t links_broken_count;
    uint32_t links_fixed_count;
    uint32_t pause_ms;
    uint32_t slow_disk_ms;
    bool is_disk_full;
    uint32_t wakes_count;
    uint32_t readers_count;
    bool is_watch_resumed;
    /* The following fields hold the pending requests, oldest first. */
    struct node_watch *watch; /* the most recently opened watch */
    enum tl_err watch_err;    /* the result of node_watch_open() */
    struct node_write *writes;
    struct node_read *reads;
    struct node_fetch *fetches;
    struct node_change *changes;
    struct node_log_query *log_query; /* the pending log query; tests need only one at a time */
    struct node_leader_transfer *leader_transfers;
    struct node_chunk_read *chunk_read;
};
extern struct fake_node fake;

/* Resets the fake node to be the leader of a cluster with three members and two Raft groups, in
 * which every request succeeds. */
void fake_reset(void);
/* Makes the fake node one of three members of a sharded cluster. It holds the odd-numbered tablets
 * as shard 1. The second member holds the others as shard 3, and the third holds none. */
void fake_shard(void);
/* Adds a row with a text value and the given revision to the fake sharded cluster. */
void fake_add_row(const char *key, const char *value, uint64_t revision);
/* Sets the single row that reads of the fake node can find. */
void fake_set_row(const char *key, const char *content_type, struct bytes value, uint64_t revision);
/* Completes the pending requests with the results that the test has configured. */
void fake_turn(void);
/* Releases the buffers that the fake node holds. */
void fake_clear(void);
struct pump *fake_pump(void);

#endif
