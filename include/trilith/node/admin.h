/* admin.h - an operator's requests: membership, leadership, log queries, backup and maintenance.
 *
 * Thread:     the loop thread.
 * Ownership:  a request is in the caller's memory until its callback is called or it is cancelled.
 */

#ifndef TL_NODE_ADMIN_H
#define TL_NODE_ADMIN_H

#include "trilith/node/requests.h"

#define NODE_CHANGES_MAX 64u /* changes of the membership at the same time */
#define NODE_LEADER_TRANSFERS_MAX 64u

/* ---- the membership ---- */

enum node_change_kind {
    NODE_CHANGE_ADD = 1,
    NODE_CHANGE_REMOVE = 2,
    NODE_CHANGE_RESHARD = 3, /* divides the members that are up into shards; also repairs shards */
    NODE_CHANGE_ASSIGN = 4,  /* moves a member to a shard */
    NODE_CHANGE_KEEP = 5,    /* cancels the removal of a member that is up */
};

/* The result of a change, or of its dry run. */
struct node_change_report {
    bool is_changed; /* false: refused, or nothing to change */
    uint64_t epoch;  /* the placement's epoch after the change */
    /* How many more voters may fail, given those that are up. Negative: how many are missing. */
    int32_t can_lose_before;
    int32_t can_lose_after;
    uint64_t bytes_to_move;   /* estimate of the data that new replicas receive */
    const char *refusal_code; /* static; NULL: not refused */
    const char *refusal;      /* a sentence; valid as long as the node_change */
    uint32_t shard;           /* the shard that a refusal refers to; otherwise 0 */
    bool is_complete;         /* awaited changes only: all groups have carried out the change */
};

/* A request to change the placement. Lifetime and cancellation as for node_write. */
struct node_change {
    /* Set by the caller. */
    enum node_change_kind kind;
    char address[ADDRESS_BYTES_MAX];
    char peer_address[ADDRESS_BYTES_MAX]; /* ADD: where the node is asked for its store id */
    uint32_t shards;                      /* RESHARD: how many; ASSIGN: the number of the shard */
    bool is_dry_run;
    uint64_t deadline_ns;
    /* 0: the request ends when the placement is changed. Otherwise the change is awaited: the
     * request ends when the change is complete, at this time at the latest, and a node to add that
     * does not reply is asked again until deadline_ns.
     *
     * A change is complete when every member that is up has applied the placement, and
     *   an addition  when a member with the address is up and votes in every group
     *   a removal    when no member has the address
     *   any change of a sharded cluster  when the changed tablets have their wanted replicas,
     *                except those on members that are not up. */
    uint64_t await_until_ns;
    void (*on_done)(struct node_change *change, enum tl_err err);
    void *context;
    /* Valid in on_done with TL_OK. */
    struct node_change_report report;
    /* Private to the node. */
    struct node *node;
    uint32_t state;
    uint64_t retry_ns;
    uint64_t quorum_until_ns;
    char refusal_text[ADDRESS_BYTES_MAX + 160];
    raft_id joiner_id;
    uint32_t tablets; /* the changed ones: bit n - 1 is group n */
    struct node_read read;
    struct node_write write;
    struct node_change *next;
    struct node_change *previous;
};

/* Starts a change. TL_OK: on_done is called exactly once, later, with
 *   TL_OK  the placement is changed (the groups then follow it by themselves), or already was as
 *          requested, or the change is refused, or it was a dry run. Also for an awaited change
 *          that is not complete in time; it continues.
 *   an error of node_read() or node_write()
 * Returned errors as node_write(). */
TL_MUST_CHECK enum tl_err node_change(struct node *node, struct node_change *change);
void node_change_cancel(struct node *node, struct node_change *change);

/* ---- leadership ---- */

struct node_leader_transfer_report {
    bool is_changed;          /* the transfer has succeeded; dry run: it would be started */
    raft_id from;             /* the leader before; RAFT_ID_NONE: not known */
    raft_id to;               /* the leader now; dry run: the node that would become leader */
    const char *refusal_code; /* static; NULL: not refused */
    const char *refusal;      /* a sentence */
};

/* A request to transfer a group's leadership. Lifetime and cancellation as for node_write. */
struct node_leader_transfer {
    /* Set by the caller. */
    raft_group group;
    char address[ADDRESS_BYTES_MAX]; /* the target; "": the leader chooses the best voter */
    bool is_dry_run;
    uint64_t deadline_ns;
    void (*on_done)(struct node_leader_transfer *transfer, enum tl_err err);
    void *context;
    /* Valid in on_done with TL_OK. */
    struct node_leader_transfer_report report;
    /* Private to the node. */
    struct node *node;
    uint32_t state;
    bool is_inbound;  /* came from a peer: it is not forwarded again */
    bool is_stranger; /* no member has the address */
    raft_id target;
    raft_id asked;
    uint64_t request_id;
    uint64_t begun_ns;
    uint64_t retry_ns; /* not sent to a leader again before this time */
    struct node_leader_transfer *next;
    struct node_leader_transfer *previous;
};

/* Starts a transfer; any node of the cluster may lead the group. TL_OK: on_done is called exactly
 * once, later, with
 *   TL_OK           the target is the leader now or already was, or the transfer is refused, or it
 *                   was a dry run
 *   TL_ERR_TIMEOUT  the target did not catch up within an election timeout, and was not asked to
 *                   campaign
 *   TL_ERR_BUSY     another transfer, to another voter, is under way
 *   TL_ERR_NO_LEADER, TL_ERR_NO_QUORUM, TL_ERR_STOPPING, TL_ERR_FULL
 *                   no transfer was started
 *   TL_ERR_UNKNOWN  the leader has not replied, or the target was asked to campaign and is not the
 *                   leader yet
 * Returned: TL_ERR_STARTING, TL_ERR_STOPPING, TL_ERR_DIVERGED, TL_ERR_FULL, TL_ERR_NOT_FOUND (no
 * such group). */
TL_MUST_CHECK enum tl_err node_leader_transfer(struct node *node,
                                               struct node_leader_transfer *transfer);
void node_leader_transfer_cancel(struct node *node, struct node_leader_transfer *transfer);

/* ---- queries of the log ---- */

#define NODE_LOG_QUERIES_MAX 16u
#define NODE_LOG_QUERY_ENTRIES_MAX 1000u
#define NODE_LOG_QUERY_BYTES_MAX (4u * 1024u * 1024u)

enum node_log_query_kind { NODE_LOG_ENTRIES = 0, NODE_LOG_VERIFY = 1 };

/* A query of a group's durable log: returns some entries, or checks the whole hash chain. Entries
 * that are not in memory are read on the background thread, one slice at a time for all queries of
 * the node, so that neither lagging peers nor log commits wait for a long check. Lifetime and
 * cancellation as for node_write. */
struct node_log_query {
    /* Set by the caller. */
    raft_group group;
    enum node_log_query_kind kind;
    raft_index from; /* ENTRIES: the first index; 0: the newest entries */
    uint32_t limit;  /* ENTRIES: 1 ... NODE_LOG_QUERY_ENTRIES_MAX */
    /* Limits the whole query for ENTRIES, but each slice for VERIFY, because a log may be long. */
    uint64_t timeout_ns;
    void (*on_done)(struct node_log_query *query, enum tl_err err);
    void *context;
    /* Set by the node, valid in on_done. */
    raft_index first;  /* ENTRIES: the log has first ... last; none when last < first */
    raft_index last;   /* VERIFY: first ... last were checked */
    raft_index commit; /* entries above it may still be replaced */
    /* ENTRIES: borrowed until on_done returns. */
    struct buf *const *entries;
    uint32_t entries_count;
    struct hash128 previous_hash; /* hash of the entry before entries[0] */
    struct hash128 last_hash;     /* VERIFY: hash of entry `last` */
    struct tl_fault fault;        /* TL_ERR_CORRUPT: where, and why */
    /* Private to the node. */
    uint32_t state;
    uint64_t deadline_ns;
    raft_index next_index; /* VERIFY: the next slice begins here; 0: not begun */
    int32_t outcome;       /* enum tl_err of the completed read */
    struct node_log_read *read;
    struct node_log_query *next;
    struct node_log_query *previous;
};

/* Starts a query. TL_OK: on_done is called exactly once, later, with
 *   TL_OK             ENTRIES: the entries; VERIFY: the chain is intact
 *   TL_ERR_COMPACTED  ENTRIES: `from` is below `first`
 *   TL_ERR_CORRUPT    a record failed its check; `fault` names it. The node has reported it and
 *                     ends (exit 4) NODE_DAMAGE_GRACE_NS later, so that the client gets a response
 *   TL_ERR_TIMEOUT, TL_ERR_STOPPING
 * Returned: TL_ERR_NOT_FOUND (no such group), TL_ERR_STARTING (also while the log is replayed: its
 * reads go first), TL_ERR_STOPPING, TL_ERR_FULL; on_done is then never called. */
TL_MUST_CHECK enum tl_err node_log_query(struct node *node, struct node_log_query *query);
void node_log_query_cancel(struct node *node, struct node_log_query *query);
#define NODE_DAMAGE_GRACE_NS 1000000000ull

/* ---- backup and restore ---- */

#define NODE_BACKUPS_MAX 2u
#define NODE_BACKUP_IDLE_NS 60000000000ull /* a backup ends after this time without a request */

/* Begins to cut a snapshot of the group that contains every write acknowledged before this call.
 * *out_id, which is never 0, names it in the following functions.
 *
 * TL_ERR_NOT_FOUND  this node has no replica that serves the group
 * TL_ERR_FULL       NODE_BACKUPS_MAX snapshots are held
 * TL_ERR_DAMAGED, and the errors that node_read() returns */
TL_MUST_CHECK enum tl_err node_backup_begin(struct node *node, raft_group group, uint64_t *out_id);
/* Releases the snapshot. TL_ERR_NOT_FOUND: it is unknown, or has already ended. */
TL_MUST_CHECK enum tl_err node_backup_end(struct node *node, uint64_t id);

/* A request for a chunk of such a snapshot. Lifetime and cancellation as for node_write. */
struct node_chunk_read {
    uint64_t id;
    uint32_t number;
    uint64_t deadline_ns;
    /* The chunk is borrowed until on_done returns, and is empty unless err is TL_OK. */
    void (*on_done)(struct node_chunk_read *read, enum tl_err err, struct bytes chunk);
    void *context;
};
/* Starts the request. TL_OK: on_done is called exactly once, later. These errors are returned, or
 * passed to on_done:
 *   TL_ERR_BUSY       another request for the snapshot waits, or it was not cut before the deadline
 *   TL_ERR_NOT_FOUND  there is no such snapshot or chunk
 *   any other         the snapshot has ended because of this error: one of node_read(), TL_ERR_IO,
 *                     TL_ERR_NO_SPACE or TL_ERR_DAMAGED */
TL_MUST_CHECK enum tl_err node_chunk_read(struct node *node, struct node_chunk_read *read);
void node_chunk_read_cancel(struct node *node, struct node_chunk_read *read);

/* Returns the applied row RESTORE_KEY of group 0, borrowed until the next turn. */
const struct restore *node_get_restore(const struct node *node);
/* Returns whether clients must not use the keys, because a restore is awaited or under way. */
bool node_is_restoring(const struct node *node);
/* Returns the revision that a data group of this cluster has before its first write. */
uint64_t node_unwritten_revision(const struct node *node);

/* ---- maintenance ---- */

/* Starts to check all tables and logs of this node. The check is complete when scrubs_count of the
 * metrics has reached *out_number. Returned errors as node_read(). */
TL_MUST_CHECK enum tl_err node_scrub(struct node *node, uint64_t *out_number);

/* Starts to rewrite the table of a data group; node_status.defrag shows the outcome.
 *
 * TL_ERR_NOT_FOUND  this node has no replica of such a group
 * TL_ERR_BUSY       another table is being rewritten, or snapshots are being received
 * TL_ERR_NO_SPACE   a copy of the live data does not fit on the disk
 * TL_ERR_DAMAGED, and the errors that node_read() returns */
TL_MUST_CHECK enum tl_err node_defrag(struct node *node, raft_group group);

/* ---- an injected fault (faults.h has the others) ---- */
/* While it is set, the node treats the data directory's file system as full. */
void node_set_disk_full(struct node *node, bool is_full);
bool node_is_disk_full(const struct node *node);

#endif
