/* requests.h - writes, reads and watches of a node's clients.
 *
 * Thread:     the loop thread.
 * Ownership:  a request is in the caller's memory until its callback is called or it is cancelled.
 * Limits:     NODE_REQUESTS_MAX and NODE_REQUEST_BYTES_MAX. Further requests fail with TL_ERR_FULL.
 *             While several tenants (frame.h) are active, each gets only a part of these limits.
 */

#ifndef TL_NODE_REQUESTS_H
#define TL_NODE_REQUESTS_H

#include "trilith/node/node.h"

#define NODE_REQUESTS_MAX 4096u
#define NODE_REQUEST_BYTES_MAX (32u * 1024u * 1024u)
/* Separate limits for requests of group 0, which change the membership. */
#define NODE_ADMIN_REQUESTS_MAX 64u
#define NODE_ADMIN_REQUEST_BYTES_MAX (4u * 1024u * 1024u)
/* The number of lease touches and renewals, and of commands that end locks, that are accepted in
 * addition to the other requests, so that a busy node neither lets leases expire nor keeps
 * locks. */
#define NODE_RENEWALS_MAX 1024u
/* The time that a request without awaits_leader waits for a leader, unless an election or the end
 * of a pause is likely to bring one later. */
#define NODE_LEADER_WAIT_NS 800000000ull
/* With --tentative-writes, the time without contact to a quorum after which a replica serves
 * requests on its own. */
#define NODE_TENTATIVE_AFTER_NS 500000000ull
/* The limit of how far in the future a causal token may be. */
#define NODE_CAUSAL_TOKEN_AHEAD_US 10000000ull

/* ---- writes and reads ---- */

/* The group of a COMMAND_TXN whose keys are in several tablets. It must not be extended, or use a
 * lease. */
#define NODE_ACROSS_TABLETS (TABLETS_COUNT + 1)

/* A write request. It is in the caller's memory until on_done or node_write_cancel(). */
struct node_write {
    /* Set by the caller. */
    raft_group group;
    uint16_t tenant;
    /* from command_encode(); owned by the node once node_write() returns TL_OK */
    struct buf *entry;
    uint64_t deadline_ns;     /* the request's deadline (--request-timeout) */
    uint64_t causal_token_us; /* the command's causal token */
    bool may_resend;          /* true if the write may be sent again after a lost connection */
    bool awaits_leader;       /* true to wait for a leader until the deadline */
    /* True if the write ends with TL_ERR_UNKNOWN, even if it has been sent, as soon as the local
     * replica has been without a leader for as long as other requests wait for one. */
    bool needs_leader;
    /* True for a put or delete of /key-value-store or /kvs that has no condition and no
     * Idempotency-Key. Without a quorum this node may store such a write and send it later, if the
     * client has seen nothing newer than this node has (docs/older-apis.md). */
    bool may_be_tentative;
    uint64_t seen_us; /* the latest log time that the client has seen */
    void (*on_done)(struct node_write *write, enum tl_err err, const struct kv_result *result);
    void *context;
    /* Set by the node before on_done with TL_OK: true if the write is only stored in this node's
     * outbox. The result then has only a status and a time. */
    bool is_tentative;
    /* Set by the node: monotonic times for the Server-Timing header; 0 for steps not reached. */
    uint64_t submitted_ns;
    uint64_t proposed_ns; /* when the write was proposed to the Raft core or sent to the leader */
    uint64_t committed_ns;
    /* Private to the node. */
    uint32_t state;
    struct coordinator *coordinator; /* NULL except for a transaction across tablets */
    bool is_internal; /* true if the write is a step of a transaction or of a checkpoint */
    /* True if the write ends with TL_ERR_UNKNOWN when the leader that it was forwarded to is
     * replaced, because that node may not reply for a long time. */
    bool ends_with_leader;
    bool is_served;            /* true if the running checkpoint is for this request */
    raft_group share;          /* the group whose limit of waiting requests applies */
    bool was_locked;           /* true if the write has waited for a lock or a hold */
    uint64_t lock_deadline_ns; /* the time at which that wait fails */
    bool is_prepare;           /* true for a COMMAND_PREPARE */
    bool is_inbound;           /* true if a peer forwarded the write */
    bool is_relayed; /* true if a peer has asked this node to pass the write on to the leader */
    bool has_renewal_slot;
    /* the round in which a renewal waits for others; 0 until a leader has decided that, and
     * UINT64_MAX for none */
    uint64_t renewal_round;
    bool was_delayed;     /* true if the leader has delayed the write for the tables' flushes */
    bool is_timed;        /* the field of the command; set when the write first exceeds a limit */
    bool may_be_executed; /* true if the write was sent to a leader and the connection was lost */
    int32_t outcome;      /* the enum tl_err for on_done; set when the request ends */
    uint64_t retry_ns;    /* the earliest time to send the write to forwarded_to again */
    /* The longest time that a peer has kept the write before refusing it, as a leader does that
     * steps down while the write waits for a lock, plus the wait in renewal_round. Not part of
     * the wait for a leader. */
    uint64_t peer_wait_ns;
    uint64_t request_id;
    raft_index index;
    raft_term term;
    raft_id forwarded_to;
    bool waits_for_time; /* true while the leader waits for log time to reach the causal token */
    /* The read round that shows whether an entry with the causal token's time exists, or 0. */
    uint64_t causal_token_round;
    size_t entry_bytes;
    /* a tentative write's outbox number, which must be durable before on_done */
    uint64_t outbox_number;
    uint64_t outbox_time_us;
    uint32_t outbox_status; /* the enum kv_status of a tentative write */
    struct node_write *next;
    struct node_write *previous;
};

/* Starts a write. If this returns TL_OK, on_done is called exactly once, later, with
 *   TL_OK           and the result
 *   TL_ERR_UNKNOWN  if the write may have been executed, or may still be executed
 * or with one of these errors, after which the write is certainly not executed:
 *   TL_ERR_NO_LEADER, TL_ERR_NO_QUORUM, TL_ERR_STARTING, TL_ERR_STOPPING, TL_ERR_FULL,
 *   TL_ERR_REPLACED, TL_ERR_TIMEOUT, TL_ERR_INVALID (the leader refuses the command),
 *   TL_ERR_AHEAD (no entry has the time of the causal token),
 *   TL_ERR_NO_SPACE (the leader, or too many voters, are below free_bytes_min),
 *   TL_ERR_MAP_FULL (the leader, or too many voters, have reached table_map_bytes or
 *   log_map_bytes), TL_ERR_STALLED (the leader's flushes are too far behind),
 *   TL_ERR_DIVERGED (this replica's state differs from that of the others),
 *   TL_ERR_DAMAGED (this replica is damaged, and no other replica leads),
 *   TL_ERR_LOCKED (a transaction across tablets or a checkpoint has not ended in time).
 * May return TL_ERR_FULL, TL_ERR_STARTING, TL_ERR_STOPPING or TL_ERR_DIVERGED; on_done is then
 * never called, and the caller keeps the entry. on_done may start and cancel requests.
 *
 * A transaction across tablets may also return TL_ERR_NO_QUORUM. Its result has no revision, a
 * write in its results has the revision 0 if that is unknown, and the results are empty if they are
 * lost. */
enum tl_err node_write(struct node *node, struct node_write *write);
/* Cancels a write whose client has disconnected, so that on_done will not be called. The write may
 * still be executed. */
void node_write_cancel(struct node *node, struct node_write *write);
/* Requests a checkpoint of a sharded cluster: a moment after this call at which no transaction is
 * incomplete. The caller sets deadline_ns, on_done and context, and zeroes the rest of the write,
 * which then behaves like that of node_write(). checkpoint_decode() reads its results. No outcome
 * has a lasting effect.
 *
 * `id` is CHECKPOINT_ANY, or else a number above that which no other checkpoint has. With such an
 * id, the request has only one attempt, which fails with TL_ERR_LOCKED if a transaction does not
 * end in time, and otherwise with TL_ERR_TIMEOUT. Any request ends with TL_ERR_BUSY if the pause
 * after the previous checkpoint leaves too little time, and with TL_ERR_NO_SPACE if a tablet has no
 * free space for the checkpoint's log entries. */
enum tl_err node_checkpoint(struct node *node, struct node_write *write, uint64_t id);

/* The time for which a checkpoint may hold the tablets, and the measurement that it depends on. */
struct hold_limit {
    uint64_t ns;
    const char *slowest; /* the address of the slowest member; borrowed until the next turn */
    uint32_t commit_ms;  /* the recent time that this member needs to commit an entry */
};
struct hold_limit node_hold_limit(const struct node *node);

enum node_consistency { NODE_LINEARIZABLE = 0, NODE_CAUSAL = 1, NODE_LOCAL = 2 };

/* A read request. When on_ready is called with TL_OK, the applied state is recent enough, and the
 * caller reads it with its own view_reader, in the same turn or after checking
 * node_read_is_valid(). Lifetime and cancellation are as for node_write. */
struct node_read {
    raft_group group;
    uint16_t tenant;
    enum node_consistency consistency;
    uint64_t causal_token_us; /* the log time that a causal read waits for, or 0 */
    uint64_t deadline_ns;
    bool awaits_leader; /* true to wait for a leader until the deadline */
    /* True for reads of /key-value-store and /kvs. With --tentative-writes, the local replica
     * serves such a read when there is no quorum. */
    bool may_be_tentative;
    bool accepts_damage; /* true for fetches, which a damaged replica serves as a last resort */
    /* True for a local read that saves the data of a group without a quorum. A replica that has not
     * caught up serves it, after replaying the entries that it knows to be committed. */
    bool accepts_rollback;
    /* True if the read is for rows: for `key`, which is borrowed, or for any if that is empty. A
     * linearizable read then waits for the transactions across tablets that may be writing them,
     * and ends with TL_ERR_LOCKED at its deadline. */
    bool reads_rows;
    struct bytes key;
    uint64_t seen_us;
    void (*on_ready)(struct node_read *read, enum tl_err err);
    void *context;
    bool is_tentative; /* set by the node; true if the read is served without a quorum */
    /* Private to the node. */
    uint64_t submitted_ns;
    uint32_t state;
    int32_t outcome; /* the enum tl_err for on_ready; set when the request ends */
    uint64_t round;
    raft_index read_index; /* the applied index at the time when the read became ready */
    raft_id replica;       /* the replica that may serve the read; set when the read is ready */
    struct node_read *next;
    struct node_read *previous;
};
/* Starts a read. Returns the same errors as node_write(), or TL_ERR_DAMAGED. If no wait is needed,
 * *out_is_ready is true and on_ready is not called. That is the case for a local read and for a
 * causal read whose token is applied, except just after the table was replaced. on_ready gets the
 * errors of a write, except TL_ERR_UNKNOWN and TL_ERR_REPLACED. TL_ERR_AHEAD means that a read
 * round that began after the request has shown that no entry has the token's time. TL_ERR_DAMAGED
 * means that this replica is damaged; use node_fetch(). A local read returns TL_ERR_STARTING until
 * the replica has caught up once, or has the state with which the node stopped cleanly. */
enum tl_err node_read(struct node *node, struct node_read *read, bool *out_is_ready);
void node_read_cancel(struct node *node, struct node_read *read);
/* Returns whether a read that was ready in an earlier turn may still be served, because the node
 * has the same replica of the group and that replica has applied at least as much as then. While a
 * read pauses, its replica may be destroyed and replaced by an empty one, or get an older table. */
bool node_read_is_valid(const struct node *node, const struct node_read *read);
/* Reports that reading a view of the group has failed with this error. If the table is damaged, the
 * replica stops serving, and node_fetch() reads from another replica. Otherwise the node fails. */
void node_report_read_error(struct node *node, raft_group group, enum tl_err err,
                            const struct tl_fault *fault);
/* Returns the newest tentative write on this node that replaces `row`, which has just been read
 * from a view or fetched, and is NULL if the key has no row. Returns NULL if there is no such
 * write, or if the read is not for /key-value-store or /kvs (may_be_tentative). The entry is
 * borrowed until the next turn. */
const struct outbox_entry *node_tentative(const struct node *node, bool may_be_tentative,
                                          struct bytes key, const struct row_header *row);

/* Returns the format version that the cluster may use (formats.h), as far as this node knows. */
uint32_t node_formats(const struct node *node);

/* Returns the lease clock of the group's replica on this node, or 0 if there is none. */
uint64_t node_lease_time_us(const struct node *node, raft_group id);

/* Returns the group's views. Returns NULL if this node has no replica of the group yet, or if the
 * replica is about to be destroyed; the owner of a view_reader must then destroy the reader in the
 * same turn of the loop. */
struct views *node_views(struct node *node, raft_group group);
/* Returns whether the replica on this node should serve reads of the group. Returns false if the
 * replica is missing, still being filled, damaged, to be removed, or cut off from a leader that
 * other nodes reach; node_read() would then wait, so use node_fetch(). */
bool node_serves(const struct node *node, raft_group group);
/* Returns true if this node has a replica of the group whose log an archiver may read. That
 * includes a voter that is being moved away, because its successors lack the older entries. */
bool node_serves_log(const struct node *node, raft_group group);
/* Returns whether reads of the group should be fetched from a peer, although this node serves the
 * group: only the peer has verified its table since its start, or the reads would wait for a
 * flush. */
bool node_defers_reads(const struct node *node, raft_group group,
                       enum node_consistency consistency);
/* Returns the time of the last applied entry, which is the causal token of the present state. */
uint64_t node_applied_time_us(const struct node *node, raft_group group);
/* Returns the whole seconds, at least 1, after which log time has certainly risen by `span_us` if
 * the group has a leader. Used for Retry-After. */
uint64_t node_log_time_seconds(uint64_t span_us);
uint64_t node_applied_revision(const struct node *node, raft_group group);
/* Returns kv_state_take_changed_keys() of a replica that has node_views(). The result is NULL after
 * its table was replaced. A group can have only one such reader. */
struct buf *node_take_changed_keys(struct node *node, raft_group group);
/* These functions return the applied state and the history of the group's replica, which are
 * borrowed until the node's next turn. They return NULL if there is no such replica; node_history()
 * also if the replica is damaged. */
const struct group_state *node_applied_state(const struct node *node, raft_group group);
struct history *node_history(const struct node *node, raft_group group);
/* Returns the history of deletions of a replica, or NULL if node_history() is NULL. */
struct history *node_deletions(const struct node *node, raft_group group);
/* Lets the histories use history_extra_bytes for the next quarter of an hour. */
void node_demand_history(struct node *node, enum node_history_reason reason);
/* Demands the long history if an authorized client, which needs the group's events after
 * `position`, is far back in this node's history. */
void node_note_history_read(struct node *node, raft_group group, uint64_t position);
/* Returns whether node_history() may still get older events from a peer. */
bool node_is_backfilling(const struct node *node, raft_group group);
/* Returns how stale a local read may be, in ms. That is the time since this replica was last known
 * to be caught up with a leader. */
uint64_t node_age_ms(const struct node *node, raft_group group);

enum node_lag {
    NODE_LAG_SMALL,   /* the replica follows its leader, and will soon apply a new entry */
    NODE_LAG_UNKNOWN, /* only a linearizable read can show that */
    NODE_LAG_LARGE,   /* the replica is missing, has never caught up, or is receiving a snapshot */
};
/* Returns how far the group's replica on this node is behind its leader. */
enum node_lag node_lag(const struct node *node, raft_group group);

/* ---- prefetches ---- */

/* A request that another thread reads a part of a local replica, so that the loop thread does not
 * wait for the disk when it reads the same part afterwards. The struct begins zeroed and may be
 * used repeatedly. A request that waits must be cancelled before node_close(). */
struct node_prefetch {
    raft_group group;
    bool is_scan; /* true if the request has a range, so that lookups should not wait for it */
    /* True to prefetch even while the page cache is warm, because the read that follows has many
     * items and cannot be interrupted. */
    bool is_required;
    /* The callback that adds the keys and ranges to a new unit, when a thread is free. It may begin
     * further units. It is not called if the replica cannot be read, and is called again if the
     * first unit is deferred. */
    void (*describe)(struct node_prefetch *request, struct prefetch *prefetch);
    void (*on_done)(struct node_prefetch *request);
    /* Set by the node. */
    uint32_t units_count; /* the number of the request's units before the first deferred one */
    uint32_t items_max;   /* prefetch_items_count() of the first unit, or PREFETCH_UNLIMITED */
    /* Private to the node. */
    uint32_t state;
    uint32_t first_unit;
    struct prefetch_list *list;
    struct node_prefetch *next;
    struct node_prefetch *previous;
};
/* Called before each read of a view. Returns true if the request has started: the caller then waits
 * for on_done, and calls this function again. Returns false if the caller should read now, because
 * the page cache is warm or the request has just completed. */
bool node_prefetch_begin(struct node *node, struct node_prefetch *request);
void node_prefetch_cancel(struct node *node, struct node_prefetch *request);

/* ---- tablets ---- */

/* Counts a request that a client has sent to this node for keys of the tablet. */
void node_count_request(struct node *node, raft_group tablet, bool is_write);

/* Returns the group that stores the key, which is NODE_DATA_GROUP in a cluster without shards. */
raft_group node_group_of_key(const struct node *node, struct bytes key);

/* A read of any group, which another node executes if this node has no replica of the group.
 * Requests that read several groups use fetches too. Lifetime and cancellation are as for
 * node_write. */
struct node_fetch {
    /* Set by the caller; the byte strings are borrowed until on_done or node_fetch_cancel(). */
    struct fetch query; /* what to read; the node sets request_id and timeout_ms */
    uint64_t deadline_ns;
    bool awaits_leader; /* true to wait for a leader until the deadline */
    /* The completion callback. err is TL_ERR_NOT_FOUND, with a result, if the row does not exist.
     * The other errors are those of node_read(), and have no result. The result is borrowed until
     * on_done returns. */
    void (*on_done)(struct node_fetch *fetch, enum tl_err err, const struct fetch_result *result);
    void *context;
    /* Private to the node. */
    uint64_t submitted_ns;
    uint32_t state;
    bool is_inbound;    /* true if a peer sent the fetch; it is not forwarded again */
    int32_t outcome;    /* the enum tl_err for on_done; set when the request ends */
    raft_id asked;      /* the node that the fetch was last sent to, or RAFT_ID_NONE */
    bool is_substitute; /* true if `asked` reads in place of a damaged or rewound local replica */
    uint64_t retry_ns;
    uint32_t compacted_count; /* number of peers whose history lacks the requested events */
    bool is_compacted_here;
    raft_index purge_index; /* the last purge that a replica has reported with TL_ERR_COMPACTED */
    bool was_below_history; /* true if the local history lacked the position at the start */
    bool was_locked;        /* true if the fetch has waited for a lock on some replica */
    struct buf *locked_key; /* the key of a range or lease whose lock the fetch awaits, or NULL */
    bool has_read_index;    /* true if `read` has succeeded since the fetch last chose a node */
    /* the members whose damaged replicas could not serve the fetch, as bits of their positions */
    uint32_t damaged_at;
    struct node_read read; /* the local read, while this node executes the fetch */
    struct node_prefetch prefetch;
    uint64_t rows_count;    /* the rows counted so far */
    struct buf *seen;       /* the last key that this node has read, or NULL */
    struct past_read *past; /* the progress of a fetch with is_at, between two steps; or NULL */
    struct proof *proof;    /* the shared proof of a fetch of events below the history, or NULL */
    uint64_t proof_timeout_ns; /* the time that the fetch had left when it joined the proof */
    struct node_fetch *next;
    struct node_fetch *previous;
};
/* Starts a fetch. If a node refuses the fetch or the connection is lost, the fetch is sent to the
 * next node with a replica, until the deadline. Without a quorum of the replicas it ends with
 * TL_ERR_NO_QUORUM, like a read. If all reachable replicas are damaged, each is tried once, and the
 * fetch ends with TL_ERR_DAMAGED if none can serve it. Returns the same errors as node_read().
 * on_done is never called before this function returns.
 *
 * A fetch with is_at needs no quorum if a replica has caught up once, and has its revision. It ends
 * with TL_ERR_AHEAD if the group has not reached that revision, and with TL_ERR_COMPACTED if the
 * keys have changed and no reachable replica has the later events. */
enum tl_err node_fetch(struct node *node, struct node_fetch *fetch);
void node_fetch_cancel(struct node *node, struct node_fetch *fetch);

/* ---- watches ---- */

#define NODE_WATCHES_MAX 100000u

/* A watch of a key range. For each of its groups, the watch delivers every revision that changes
 * the range exactly once, in order and complete. There is no order between groups. */
struct node_watch {
    /* Set by the caller; the filter's keys are borrowed until on_end or node_watch_close(). */
    struct event_filter filter;
    raft_group first_group; /* the first of the groups_count consecutive data groups to watch */
    uint32_t groups_count;
    /* The callback for the borrowed events of one or more whole revisions of group first_group +
     * place. It is called once after each node_watch_resume(), and may close the watch. */
    void (*on_events)(struct node_watch *watch, uint32_t place, struct bytes events);
    /* An optional callback that is called when a position may have advanced without events. It may
     * close the watch. */
    void (*on_skipped)(struct node_watch *watch);
    /* An optional callback that is called with 0 before events are read, and with their size before
     * they are delivered. If it returns true, the last node_watch_resume() is revoked, and the
     * position stays. It must not close the watch. */
    bool (*is_blocked)(struct node_watch *watch, size_t events_bytes);
    /* The callback that reports that the node has closed the watch. err is TL_ERR_COMPACTED if no
     * reachable replica has the next revision, TL_ERR_NO_LEADER if a group has not been known to be
     * current for 3 s, or an error of node_watch_open(). */
    void (*on_end)(struct node_watch *watch, enum tl_err err);
    void *context;
    /* Private to the node. */
    struct watch_part *parts; /* one part for each group; NULL if the watch is closed */
    uint32_t behind;          /* the set of parts that may have undelivered events; one bit each */
    uint32_t turn;            /* index of the part whose events were delivered last */
    bool is_wanted;
    bool is_ready;
    int32_t outcome; /* the enum tl_err for on_end */
    struct watch_fetch *fetch;
    struct node_watch *next;
    struct node_watch *previous;
};
/* Opens a watch that begins after `positions`, which has a revision for each group; a revision may
 * be in the future. No node_watch_*() function calls a callback. Returns the errors of node_read(),
 * or TL_ERR_FULL if NODE_WATCHES_MAX watches are open. */
enum tl_err node_watch_open(struct node *node, struct node_watch *watch, const uint64_t *positions);
/* Tells the node that the caller can accept the watch's next events. Returns whether the node needs
 * a turn to deliver them. */
bool node_watch_resume(struct node *node, struct node_watch *watch);
/* Returns the revision of a group up to which all events have been passed to on_events. */
uint64_t node_watch_position(const struct node *node, const struct node_watch *watch,
                             uint32_t place);
/* Closes the watch. Does nothing if it is already closed or zeroed. */
void node_watch_close(struct node *node, struct node_watch *watch);

#endif
