/* admin.h - an operator's requests: membership, leadership, log queries, backup and maintenance.
 *
 * Thread:     the loop thread.
 * Ownership:  a request is in the caller's memory until its callback is called or it is cancelled.
 */

#ifndef TL_NODE_ADMIN_H
#define TL_NODE_ADMIN_H

#include "trilith/node/requests.h"
#include "trilith/node/status.h"

#define NODE_CHANGES_MAX 64u /* limit of concurrent membership changes */
#define NODE_LEADER_TRANSFERS_MAX 64u

/* ---- the membership ---- */

enum node_change_kind {
    NODE_CHANGE_ADD = 1,
    NODE_CHANGE_REMOVE = 2,
    NODE_CHANGE_RESHARD = 3, /* divides the members that are up into shards; also repairs shards */
    NODE_CHANGE_ASSIGN = 4,  /* moves a member to a shard */
    NODE_CHANGE_KEEP = 5,    /* cancels the removal of a member that is up */
    NODE_CHANGE_PAUSE = 6,   /* suspends or resumes the replacement of dead members */
    NODE_CHANGE_DRAIN = 7,   /* keeps all leadership away from a member */
    NODE_CHANGE_UNDRAIN = 8,
};

#define NODE_PAUSE_S_MAX (30u * 24u * 3600u)

/* The result of a change, or of its dry run. */
struct node_change_report {
    bool is_changed; /* false if the change was refused, or there was nothing to change */
    uint64_t epoch;  /* the placement's epoch after the change */
    /* quorum.can_lose of the real voters, and of the voters after all planned moves. */
    int32_t can_lose_before;
    int32_t can_lose_after;
    enum node_zone_survival zone_survival; /* the value for the placement after the change */
    uint64_t bytes_to_move;                /* estimate of the data that new replicas receive */
    const char *refusal_code;              /* static string; NULL if the change was not refused */
    const char *refusal; /* the reason as a sentence; valid as long as the node_change */
    uint32_t shard;      /* the shard that a refusal refers to; otherwise 0 */
    bool is_complete;    /* true if the change was awaited and all groups have executed it */
    bool is_unknown;     /* true if no member had the address to remove, drain or undrain */
};

/* A request to change the placement (the cluster's members and shards). Lifetime and cancellation
 * are as for node_write. */
struct node_change {
    /* Set by the caller. */
    enum node_change_kind kind;
    char address[ADDRESS_BYTES_MAX];
    /* ADD: the address at which the new node is asked for its store id */
    char peer_address[ADDRESS_BYTES_MAX];
    uint32_t shards;  /* RESHARD: the number of shards; ASSIGN: the target shard */
    uint32_t pause_s; /* PAUSE: 0 to resume, up to NODE_PAUSE_S_MAX */
    bool is_dry_run;
    uint64_t deadline_ns;
    /* The time until which the request waits for the change to be complete, or 0 if the request
     * ends as soon as the placement is written. If this is not 0, the change is "awaited", and a
     * node to be added that does not reply is asked again until deadline_ns.
     *
     * A change is complete when every member that is up has applied the placement, and
     *   - for an addition, a member with the address is up and votes in every group;
     *   - for a removal, no member has the address;
     *   - for a drain, every group of the member is known to have another leader;
     *   - in a sharded cluster, the changed tablets have their wanted replicas, except replicas
     *     on members that are not up. */
    uint64_t await_until_ns;
    /* True for the rules of the older APIs:
     *   - A removal leaves no vacancy. A node's removal of itself is complete while it is leaving.
     *   - An addition does not wait for the demotion of a dead voter.
     *   - Both wait for all members and tablets, and otherwise only for their own member.
     *   - An awaited change is not refused with "undone" when a later change reverses it. */
    bool is_older_api;
    void (*on_done)(struct node_change *change, enum tl_err err);
    void *context;
    /* The result; valid in on_done if err is TL_OK. */
    struct node_change_report report;
    /* Private to the node. */
    struct node *node;
    uint32_t state;
    uint64_t retry_ns;
    uint64_t quorum_until_ns;
    char refusal_text[ADDRESS_BYTES_MAX + 160];
    raft_id joiner_id;
    uint32_t tablets; /* the set of changed tablets; bit n - 1 is group n */
    struct node_read read;
    struct node_write write;
    struct node_change *next;
    struct node_change *previous;
};

/* Starts a change of the placement. If this returns TL_OK, on_done is called once, later, with
 *   TL_OK  the placement is changed (the groups then follow it by themselves), or already was as
 *          requested, or the change is refused, or it was a dry run. An awaited change that is
 *          not complete in time also gets TL_OK, and continues.
 *   an error of node_read() or node_write()
 * Returns the same errors as node_write(). */
enum tl_err node_change(struct node *node, struct node_change *change);
void node_change_cancel(struct node *node, struct node_change *change);

/* ---- leadership ---- */

struct node_leader_transfer_report {
    bool is_changed;    /* true if the transfer succeeded, or if a dry run would start it */
    raft_id from;       /* the previous leader, or RAFT_ID_NONE if unknown */
    raft_id to;         /* the new leader; in a dry run, the node that would become leader */
    raft_id returns_to; /* the preferred leader if it will undo the transfer, or RAFT_ID_NONE */
    const char *refusal_code; /* static string; NULL if the transfer was not refused */
    const char *refusal;      /* the reason for the refusal, as a sentence */
};

/* A request to transfer a group's leadership. Lifetime and cancellation are as for node_write. */
struct node_leader_transfer {
    /* Set by the caller. */
    raft_group group;
    char address[ADDRESS_BYTES_MAX]; /* the target, or "" to let the leader choose the best voter */
    bool is_dry_run;
    uint64_t deadline_ns;
    void (*on_done)(struct node_leader_transfer *transfer, enum tl_err err);
    void *context;
    /* The result; valid in on_done if err is TL_OK. */
    struct node_leader_transfer_report report;
    /* Private to the node. */
    struct node *node;
    uint32_t state;
    bool is_inbound;         /* true if a peer forwarded the request; it is not forwarded again */
    bool is_unknown_address; /* true if no member has the target address */
    raft_id target;
    raft_id asked;
    uint64_t request_id;
    uint64_t begun_ns;
    uint64_t retry_ns; /* the earliest time to send the request to a leader again */
    struct node_leader_transfer *next;
    struct node_leader_transfer *previous;
};

/* Starts a leadership transfer; the group's leader may be any node of the cluster. If this returns
 * TL_OK, on_done is called exactly once, later, with
 *   TL_OK           the target is the leader now or already was, or the transfer is refused, or it
 *                   was a dry run
 *   TL_ERR_TIMEOUT  the target did not catch up within an election timeout, and was not asked to
 *                   campaign
 *   TL_ERR_BUSY     another transfer, to another voter, is under way
 *   TL_ERR_NO_LEADER, TL_ERR_NO_QUORUM, TL_ERR_STOPPING, TL_ERR_FULL
 *                   no transfer was started
 *   TL_ERR_UNKNOWN  the leader has not replied, or the target was asked to campaign and is not the
 *                   leader yet
 * May return TL_ERR_STARTING, TL_ERR_STOPPING, TL_ERR_DIVERGED, TL_ERR_FULL, or TL_ERR_NOT_FOUND if
 * there is no such group. */
enum tl_err node_leader_transfer(struct node *node, struct node_leader_transfer *transfer);
void node_leader_transfer_cancel(struct node *node, struct node_leader_transfer *transfer);

/* ---- queries of the log ---- */

#define NODE_LOG_QUERIES_MAX 16u
#define NODE_LOG_QUERY_ENTRIES_MAX 1000u
#define NODE_LOG_QUERY_BYTES_MAX (4u * 1024u * 1024u)

enum node_log_query_kind { NODE_LOG_ENTRIES = 0, NODE_LOG_VERIFY = 1 };

/* A query of a group's durable log, which either returns some entries or checks the whole hash
 * chain. Entries that are not in memory are read on the background thread, one slice at a time for
 * all queries of the node, so that neither lagging peers nor log commits wait for a long check.
 * Lifetime and cancellation are as for node_write. */
struct node_log_query {
    /* Set by the caller. */
    raft_group group;
    enum node_log_query_kind kind;
    raft_index from; /* ENTRIES: the first index to return, or 0 for the newest entries */
    uint32_t limit;  /* ENTRIES: the most entries to return, 1 ... NODE_LOG_QUERY_ENTRIES_MAX */
    /* The time limit of the whole query for ENTRIES, but of each slice for VERIFY, because a log
     * may be long. */
    uint64_t timeout_ns;
    void (*on_done)(struct node_log_query *query, enum tl_err err);
    void *context;
    /* Set by the node, valid in on_done. */
    raft_index first; /* the first index of the log (ENTRIES) or of the checked range (VERIFY) */
    raft_index last;  /* the last index of the log or checked range; below `first` if it is empty */
    raft_index commit; /* the commit index; later entries may still be replaced */
    /* ENTRIES: the entries that were read; borrowed until on_done returns. */
    struct buf *const *entries;
    uint32_t entries_count;
    struct hash128 previous_hash; /* hash of the entry before entries[0] */
    struct hash128 last_hash;     /* VERIFY: hash of entry `last` */
    struct tl_fault fault;        /* the location and cause of a TL_ERR_CORRUPT */
    /* Private to the node. */
    uint32_t state;
    uint64_t deadline_ns;
    /* VERIFY: the first index of the next slice, or 0 before the first slice */
    raft_index next_index;
    int32_t outcome; /* the enum tl_err of the completed log read */
    struct node_log_read *read;
    struct node_log_query *next;
    struct node_log_query *previous;
};

/* Starts a query of the log. If this returns TL_OK, on_done is called exactly once, later, with
 *   TL_OK             ENTRIES: the entries; VERIFY: the chain is intact
 *   TL_ERR_COMPACTED  ENTRIES: `from` is below `first`
 *   TL_ERR_CORRUPT    a record failed its check; `fault` names it. The node has reported it and
 *                     ends (exit 4) NODE_DAMAGE_GRACE_NS later, so that the client gets a response
 *   TL_ERR_TIMEOUT, TL_ERR_STOPPING
 * May return TL_ERR_NOT_FOUND (no such group), TL_ERR_STARTING (also during the log replay, whose
 * reads have priority), TL_ERR_STOPPING or TL_ERR_FULL; on_done is then never called. */
enum tl_err node_log_query(struct node *node, struct node_log_query *query);
void node_log_query_cancel(struct node *node, struct node_log_query *query);
#define NODE_DAMAGE_GRACE_NS 1000000000ull

/* ---- backup and restore ---- */

/* The limit of the snapshots without a checkpoint, and that of the checkpoints with snapshots. */
#define NODE_BACKUPS_MAX 2u
#define NODE_BACKUP_IDLE_NS 60000000000ull /* a backup ends after this time without a request */
/* the time without a new chunk after which a backup gives way to one that exceeds the limit */
#define NODE_BACKUP_UNREAD_NS (10 * NODE_BACKUP_IDLE_NS)

/* Begins to take a snapshot of the group that contains every write acknowledged before this call.
 * *out_id, which is never 0, identifies the snapshot in node_chunk_read() and node_backup_end().
 *
 * TL_ERR_NOT_FOUND  this node has no replica that serves the group
 * TL_ERR_FULL       NODE_BACKUPS_MAX snapshots are held
 * TL_ERR_DAMAGED, and the errors that node_read() returns */
enum tl_err node_backup_begin(struct node *node, raft_group group, uint64_t *out_id);
/* Begins a snapshot of a tablet like node_backup_begin(), but of its state at a later checkpoint
 * with this id, which is above CHECKPOINT_ANY. The snapshot shows one moment with those of other
 * tablets only if node_checkpoint() succeeds and returns the snapshot's index. A request for the
 * snapshot renews all those of the checkpoint. If the snapshot exists already, returns its id.
 *
 * TL_ERR_FULL  the node has snapshots for NODE_BACKUPS_MAX other checkpoints */
enum tl_err node_backup_register(struct node *node, raft_group tablet, uint64_t checkpoint,
                                 uint64_t *out_id);
/* Returns the id of the snapshot's checkpoint, for node_checkpoint(). It does so only once for all
 * snapshots of that checkpoint, because an id must not be used twice. Otherwise it returns
 * TL_ERR_NOT_FOUND. */
enum tl_err node_backup_claim_checkpoint(struct node *node, uint64_t id, uint64_t *out_checkpoint);
/* Keeps a snapshot from expiring. Returns TL_ERR_NOT_FOUND, or the error that has ended it. */
enum tl_err node_backup_renew(struct node *node, uint64_t id);
/* Releases a backup's snapshot. Returns TL_ERR_NOT_FOUND if the id is unknown or the backup has
 * already ended. */
enum tl_err node_backup_end(struct node *node, uint64_t id);

/* A request for a chunk of a backup's snapshot. Lifetime and cancellation are as for node_write. */
struct node_chunk_read {
    uint64_t id;
    uint32_t number;
    uint64_t deadline_ns;
    /* The chunk is borrowed until on_done returns, and is empty unless err is TL_OK. */
    void (*on_done)(struct node_chunk_read *read, enum tl_err err, struct bytes chunk);
    void *context;
};
/* Starts to read a chunk. If this returns TL_OK, on_done is called exactly once, later. These
 * errors are returned, or passed to on_done:
 *   TL_ERR_BUSY       another request waits for the snapshot, or it was not ready by the deadline
 *   TL_ERR_NOT_FOUND  there is no such snapshot or chunk
 *   any other         the snapshot has ended because of this error: one of node_read(), TL_ERR_IO,
 *                     TL_ERR_NO_SPACE or TL_ERR_DAMAGED */
enum tl_err node_chunk_read(struct node *node, struct node_chunk_read *read);
void node_chunk_read_cancel(struct node *node, struct node_chunk_read *read);

/* Returns the state of the cluster's restore (the applied row RESTORE_KEY of group 0), borrowed
 * until the next turn. */
const struct restore *node_get_restore(const struct node *node);
/* Returns whether clients must not use the keys, because a restore is awaited or under way. */
bool node_is_restoring(const struct node *node);
/* Returns the revision that a data group of this cluster has before its first write. */
uint64_t node_unwritten_revision(const struct node *node);

/* ---- maintenance ---- */

/* Starts to check all tables and logs of this node. The check is complete when scrubs_count of the
 * metrics has reached *out_number. Returns the same errors as node_read(). */
enum tl_err node_scrub(struct node *node, uint64_t *out_number);

/* Starts to rewrite the table of a data group; node_status.defrag shows the outcome.
 *
 * TL_ERR_NOT_FOUND  this node has no replica of such a group
 * TL_ERR_BUSY       another table is being rewritten, or snapshots are being received
 * TL_ERR_NO_SPACE   a copy of the live data does not fit on the disk
 * TL_ERR_DAMAGED, and the errors that node_read() returns */
enum tl_err node_defrag(struct node *node, raft_group group);

/* ---- fault injection (faults.h declares the other faults) ---- */
/* Makes the node treat the data directory's file system as full, or ends that simulated fault. */
void node_set_disk_full(struct node *node, bool is_full);
bool node_is_disk_full(const struct node *node);

#endif
