/* node.h - the host of a node's Raft groups: an event-driven object between the consensus cores and
 * the outside (HTTP, sockets, threads, disks), which it uses through an I/O table.
 *
 * Role:       Birth and restart, turns of the cores, applying, freezing and flushing, forwarding,
 *             outcomes, reads, status. Uses no thread, lock, socket or clock: production (src/net)
 *             and the simulator drive the same code.
 * Thread:     the loop thread; node_io functions are called on it and never call back into the node
 *             before they return.
 * Ownership:  per call and field.
 * Errors:     a storage error ends the process through io.fail (exit 4); nothing is acknowledged
 *             after it. Only a damaged table of a data group does not: a peer replaces it.
 * Limits:     NODE_REQUESTS_MAX, NODE_REQUEST_BYTES_MAX; beyond them TL_ERR_FULL at once.
 *
 * A turn consists of any number of node_on_* and client calls, and then one node_turn(). That makes
 * a pass over the groups, and a few more if callbacks have started requests. Each pass issues at
 * most one log batch for all groups, sends each peer its messages in one or two frames (more if
 * they are large), and applies committed entries.
 */

#ifndef TL_NODE_H
#define TL_NODE_H

#include "trilith/store/data_dir.h"
#include "trilith/wire/digest_report.h"
#include "trilith/wire/fetch.h"
#include "trilith/wire/formats.h"
#include "trilith/wire/frame.h"
#include "trilith/wire/restore.h"
#include "trilith/base/histogram.h"
#include "trilith/kv/kv_state.h"
#include "trilith/base/log.h"
#include "trilith/store/log_store.h"
#include "trilith/node/placement_change.h"

#define NODE_REQUESTS_MAX 4096u
#define NODE_REQUEST_BYTES_MAX (32u * 1024u * 1024u)
/* Separate limits for requests of group 0, which change the membership. */
#define NODE_ADMIN_REQUESTS_MAX 64u
#define NODE_ADMIN_REQUEST_BYTES_MAX (4u * 1024u * 1024u)
/* This many touches and renewals of leases are accepted besides the other requests, so that a busy
 * node does not let leases expire. */
#define NODE_RENEWALS_MAX 1024u
#define NODE_GROUPS_MAX LOG_STORE_GROUPS_MAX
#define NODE_DATA_GROUP 1u                   /* the group of all keys in a cluster without shards */
#define NODE_APPLY_TURN_MAX 512u             /* entries applied in one turn */
#define NODE_APPLY_TURN_BYTES (512u * 1024u) /* no further entry is applied after this cost */
/* A turn proposes or forwards no further write after this many bytes. */
#define NODE_PUSH_TURN_BYTES (512u * 1024u)
/* A request that is not patient (is_patient) waits at most this long for a leader. */
#define NODE_LEADER_WAIT_NS 800000000ull
/* With --tentative-writes a replica that has not heard a quorum for this time serves without it. */
#define NODE_TENTATIVE_AFTER_NS 500000000ull
#define NODE_TOKEN_AHEAD_US 10000000ull /* a causal token further ahead is refused */
#define NODE_BIRTH_ASK_INTERVAL_NS 100000000ull
#define NODE_CHANGES_MAX 64u /* changes of the membership at the same time */
#define NODE_LEADER_TRANSFERS_MAX 64u
#define NODE_HAND_OVER_MAX_NS 1000000000ull  /* a stopping leader waits this long for a successor */
#define NODE_LOG_COMMIT_SLOW_NS 500000000ull /* a log commit that takes longer is reported */

/* A peer is sent no further entries while this many bytes for it wait in a connection. Entries that
 * are not queued there cost no memory, and the core can still decide not to send them. */
#define NODE_BACKLOG_BYTES_MAX RAFT_BACKLOG_BYTES_MAX

struct node;

/* The log ops of one pass. Owned by the node; the log writer borrows it until node_on_log_done().
 */
struct node_log_batch {
    uint32_t ops_count;
    struct log_op ops[NODE_GROUPS_MAX];
    uint64_t issued_ns;
    uint64_t sequence;
    struct node_log_batch *next; /* for the writer's queue */
};

/* A flush: table_flush(table, generation). Owned by the node until node_on_flush_done(). */
struct node_flush_job {
    raft_group group;
    struct table *table;
    const struct generation *generation;
};

/* A read of log entries, for a lagging peer, a replay, the check of one record, or a query. */
#define NODE_LOG_READ_ENTRIES_MAX 4096u
struct node_log_read {
    raft_group group;
    raft_index first;
    raft_index last;
    size_t bytes_max;
    enum {
        NODE_LOG_READ_PEER,
        NODE_LOG_READ_APPLY,
        NODE_LOG_READ_VERIFY,
        NODE_LOG_READ_QUERY
    } purpose;
    raft_id peer;
    bool keeps_last_only; /* reads and checks all entries, but returns only the last one */
    /* Filled by node_log_read_carry_out(); the node releases the entries. */
    struct buf *entries[NODE_LOG_READ_ENTRIES_MAX];
    uint32_t entries_count;
    struct hash128 previous_hash; /* hash of the entry before entries[0], if entries_count > 0 */
    struct node_log_read *next;
};
/* Executes a log read, on the thread of the reader. Errors as log_reader_read(). */
TL_MUST_CHECK enum tl_err node_log_read_carry_out(struct node_log_read *read,
                                                  struct log_reader *reader,
                                                  struct tl_fault *out_fault);

/* A step of a snapshot's transfer: cutting, reading, staging, opening or deleting a table. */
struct node_snapshot_job;

/* The node's access to the outside. Every job is completed exactly once, later, by its node_on_*
 * function. */
struct node_io {
    void *context;
    uint64_t (*now_ns)(void *context);   /* monotonic, suspend included */
    uint64_t (*clock_us)(void *context); /* wall clock; never used for safety */
    void (*random)(void *context, void *out_bytes, size_t count);
    /* Queues the batch for log_store_commit(). Batches are committed in order, and several waiting
     * ones in one commit; then node_on_log_done() follows for each, in order. */
    void (*log_commit)(void *context, struct node_log_batch *batch);
    void (*flush)(void *context, struct node_flush_job *job);
    void (*log_read)(void *context, struct node_log_read *job);
    /* Queues the job for node_snapshot_job_run(); node_on_snapshot_done() follows. Jobs run one at
     * a time, in order, and on a thread of their own, because a cut reads the whole table. Those
     * that are short (node_snapshot_job_is_short()) may run beside them. */
    void (*snapshot)(void *context, struct node_snapshot_job *job);
    /* Sends a sealed frame, which is taken. Without a connection it is dropped silently. false: it
     * was not given to a connection, so the peer certainly does not receive it. */
    bool (*send)(void *context, raft_id peer, enum peer_class class, struct buf *frame);
    /* Like `send` for a small frame of the raft class, which may overtake frames sent before it. */
    bool (*send_urgent)(void *context, raft_id peer, struct buf *frame);
    /* Returns how many bytes of the peer's raft class are not sent yet. When they fall below
     * NODE_BACKLOG_BYTES_MAX, another node_turn() follows. */
    size_t (*backlog)(void *context, raft_id peer);
    /* Sets the members to connect to; connections to others are closed. `members` is borrowed and
     * may contain this node, which is ignored. */
    void (*set_peers)(void *context, const struct store_id *cluster_id,
                      const struct member *members, uint32_t members_count);
    /* Sends a FRAME_BIRTH (sealed, taken) to peer_address. node_on_birth_reply() follows with the
     * payload of the reply, or with NULL if the connection is refused or closed, no reply comes
     * within a second, or the name is not resolved within 30 s. A second call for an address whose
     * name is still being resolved is merged with the first. */
    void (*ask)(void *context, const char *peer_address, struct buf *frame);
    /* Sets the monotonic time by which node_turn() has to be called; replaces the previous one. */
    void (*set_timer)(void *context, uint64_t deadline_ns);
    /* Returns whether a fetch that is ready waits for a later turn, as it does after the long scans
     * of many other clients. Only tests set this function; NULL: fetches never wait. */
    bool (*delays_fetch)(void *context, const struct fetch *fetch);
    /* Prints the fault and ends the process with this exit code: 4, storage has failed; 3, this
     * store was removed from the cluster. May return before the process ends. */
    void (*fail)(void *context, int exit_code, const struct tl_fault *fault);
    void (*log)(void *context, enum log_level level, const char *event, const char *format,
                va_list args);
};

struct node_options {
    const char *address;       /* "host:port"; copied, as all strings */
    const char *peer_address;  /* for peers: "host:port"; a member uses that of the placement */
    const struct member *view; /* initial members in order, self included; store ids zero */
    uint32_t view_count;       /* >= 1 */
    const struct member *join; /* a member of a running cluster to join through; NULL: none */
    bool waits_to_be_added;    /* a node without a cluster neither forms one nor looks for one */
    /* Limits the addresses that this node adds to a cluster without shards; 0: no limit. Earlier
     * versions formed such a cluster with --replicas. */
    uint32_t voters_max;
    /* For a cluster that this node forms with its view. Both 0: without shards. */
    uint16_t shards_count;     /* --shards */
    uint16_t replicas_count;   /* --replicas: members in each shard */
    const char *birth_refusal; /* why `view` and `join` are invalid for a node without a cluster;
                                * NULL: they are valid, as far as is known */
    const char *data_dir;
    bool allow_any_fs;
    uint32_t data_groups_count;     /* default 1 */
    uint64_t log_retain_bytes;      /* 128 MiB */
    uint64_t log_prefill_bytes;     /* 128 MiB */
    size_t log_map_bytes;           /* limit of the log: 64 GiB */
    size_t table_map_bytes;         /* limit of each table, --map-size: 1 TiB */
    size_t map_headroom_bytes;      /* each map exceeds its limit by this: 64 GiB */
    uint64_t election_timeout_ns;   /* 300 ms */
    uint64_t heartbeat_interval_ns; /* 50 ms */
    uint64_t generation_age_ns;     /* from first entry to freeze: 5 s; up to 6 times if busy */
    uint64_t flush_bytes;           /* --flush-memory: 256 MiB */
    uint32_t digest_interval;       /* entries between two digests: 256; less in the simulator */
    uint32_t generation_rows_max;   /* 0: GENERATION_ROWS_MAX; smaller in the simulator */
    uint64_t log_cache_bytes;       /* 0: RAFT_CACHE_BYTES_MAX; smaller in the simulator */
    uint32_t limits_divisor;        /* of byte limits, for small machines and tests; 0, 1: none */
    uint32_t snapshot_chunk_bytes;  /* 0: SNAPSHOT_CHUNK_LIMIT_DEFAULT; smaller in the simulator */
    uint32_t idempotency_records;   /* --idempotency-records; 0: as each command says */
    bool has_tentative_writes;      /* --tentative-writes */
    size_t history_bytes;           /* --history: 64 MiB */
    bool awaits_restore;            /* --await-restore */
    uint64_t scrub_interval_ns;     /* --scrub-interval: 24 h; 0: only on request */
    uint8_t birth_formats; /* the limit of a new cluster's mark: FORMATS_NEWEST; less in tests */
    /* A leader accepts writes that may need more space while it and a quorum have this much free
     * space, and other writes down to a quarter of it: 128 MiB. */
    uint64_t free_bytes_min;
};

/* Sets all fields to 0 or to the default named in their comment. */
void node_options_init(struct node_options *options);

/* Opens the data directory, recovers the log and all groups, and logs how many entries have to be
 * replayed (event=recovered). Sends nothing before the first node_turn(). `io` and `options` are
 * copied, with their strings. Every option is in range (node_options_init).
 *
 * Errors as data_dir_open(), log_store_open(), table_open(); and
 *   TL_ERR_INVALID  the store has no cluster, and there is a birth_refusal, or the view does not
 *                   contain `address`, contains an address twice, or is too long
 *   TL_ERR_FOREIGN  the store was removed from its cluster
 *   TL_ERR_CORRUPT  log and table contradict each other */
TL_MUST_CHECK enum tl_err node_open(const struct node_options *options, const struct node_io *io,
                                    struct node **out_node, struct tl_fault *out_fault);
/* Frees the node. All jobs have completed, or the threads that had them have ended. Requests that
 * still wait end with TL_ERR_STOPPING or TL_ERR_UNKNOWN. Accepts NULL. */
void node_close(struct node *node);
/* Like node_close(), for a node whose start has failed before its first turn. Also deletes the
 * store if node_open() has created it. */
void node_abandon(struct node *node);

void node_turn(struct node *node);

/* Returns the log store, for the threads that execute the commits and reads of node_io. Valid until
 * node_close(). */
struct log_store *node_log_store(struct node *node);

/* ---- events ---- */
void node_on_log_done(struct node *node, struct node_log_batch *batch, enum tl_err err,
                      const struct tl_fault *fault);
void node_on_flush_done(struct node *node, struct node_flush_job *job, enum tl_err err,
                        const struct tl_fault *fault);
void node_on_log_read_done(struct node *node, struct node_log_read *job, enum tl_err err,
                           const struct tl_fault *fault);
void node_on_snapshot_done(struct node *node, struct node_snapshot_job *job, enum tl_err err,
                           const struct tl_fault *fault);
/* Executes a snapshot job. Any thread; accesses the job and no other part of the node. */
TL_MUST_CHECK enum tl_err node_snapshot_job_run(struct node_snapshot_job *job,
                                                struct tl_fault *out_fault);
/* Returns whether the job only reads a chunk of the snapshot that is sent. */
bool node_snapshot_job_is_short(const struct node_snapshot_job *job);
/* Handles the payload (borrowed) of a frame from `peer`, as the connection's hello names it.
 * TL_ERR_INVALID: the caller closes the connection and counts the frame as garbage. */
TL_MUST_CHECK enum tl_err node_on_frame(struct node *node, raft_id peer, enum frame_type type,
                                        struct bytes payload);
/* Reports that part of a frame has arrived on the raft connection of `peer`. */
void node_on_partial_frame(struct node *node, raft_id peer);
/* Reports that the connection of a class to a peer came up or went down.
 *
 * features    of the connection, until it goes down (enum hello_feature)
 * is_refused  false: the connection was lost, reported at once. true: a new connection was refused,
 *             so the peer's process has ended; this is a second call for the same class. */
void node_on_peer_up(struct node *node, raft_id peer, enum peer_class class, uint32_t features);
void node_on_peer_down(struct node *node, raft_id peer, enum peer_class class, bool is_refused);
/* Handles a FRAME_BIRTH from any node: returns the sealed reply, or NULL if it does not decode. */
struct buf *node_on_birth(struct node *node, struct bytes payload);
/* Handles the reply to node_io.ask(). Returns false if the next address is to be asked, in case the
 * name in `peer_address` has several. */
bool node_on_birth_reply(struct node *node, const char *peer_address, const struct bytes *payload);

/* ---- clients ---- */

/* A write request. It is in the caller's memory until on_done or node_write_cancel(). */
struct node_write {
    /* Set by the caller. */
    raft_group group;
    struct buf *entry;    /* from command_encode(); taken by node_write() when it returns TL_OK */
    uint64_t deadline_ns; /* the request's deadline (--request-timeout) */
    uint64_t token_us;    /* the command's causal token */
    bool is_keyed;        /* has an Idempotency-Key: may be sent again after a lost connection */
    bool is_patient;      /* waits for a leader up to its deadline */
    /* Set for a put or delete of /key-value-store or /kvs without condition and Idempotency-Key.
     * Without a quorum this node may store the write and send it later, if the client has seen
     * nothing newer than this node has (docs/older-apis.md). */
    bool may_be_tentative;
    uint64_t seen_us; /* the latest time that the client has seen */
    void (*on_done)(struct node_write *write, enum tl_err err, const struct kv_result *result);
    void *context;
    /* Set by the node, with TL_OK: the write is only stored in this node's outbox. The result then
     * has only a status and a time. */
    bool is_tentative;
    /* Set by the node: monotonic times for Server-Timing; 0 where it did not get that far. */
    uint64_t submitted_ns;
    uint64_t proposed_ns; /* proposed to the core, or sent to the leader */
    uint64_t committed_ns;
    /* Private to the node. */
    uint32_t state;
    bool is_inbound; /* came from a peer */
    bool is_relayed; /* ... which has asked this node to forward it to the leader */
    bool has_renewal_slot;
    bool may_be_executed; /* it was sent to a leader, and the connection was lost */
    int32_t outcome;      /* enum tl_err, in the last state */
    uint64_t retry_ns;    /* not sent to forwarded_to again before this time */
    uint64_t request_id;
    raft_index index;
    raft_term term;
    raft_id forwarded_to;
    bool waits_for_time;  /* at the leader, until log time reaches its token */
    uint64_t token_round; /* the read round that shows whether the token's entry exists; 0: none */
    size_t entry_bytes;
    uint64_t kept_number; /* the write completes when the outbox is durable up to this number */
    uint64_t kept_time_us;
    uint32_t kept_status; /* enum kv_status */
    struct node_write *next;
    struct node_write *previous;
};

/* Starts a write. TL_OK: on_done is called exactly once, later, with
 *   TL_OK           the result
 *   TL_ERR_UNKNOWN  it may have been executed, or still be
 *   TL_ERR_NO_LEADER, TL_ERR_NO_QUORUM, TL_ERR_STARTING, TL_ERR_STOPPING, TL_ERR_FULL,
 *   TL_ERR_REPLACED, TL_ERR_TIMEOUT, TL_ERR_INVALID (the leader refuses the command),
 *   TL_ERR_AHEAD (no entry has the time of its token),
 *   TL_ERR_NO_SPACE (the leader, or too many voters, are below free_bytes_min),
 *   TL_ERR_MAP_FULL (the leader, or too many voters, have reached table_map_bytes or
 *   log_map_bytes), TL_ERR_STALLED (the leader cannot freeze a generation before a flush ends),
 *   TL_ERR_DIVERGED (this replica's state differs from that of the others),
 *   TL_ERR_DAMAGED (this replica is damaged, and no other one leads)
 *                   certainly not executed
 * Returned: TL_ERR_FULL, TL_ERR_STARTING, TL_ERR_STOPPING, TL_ERR_DIVERGED; on_done is then never
 * called, and the entry stays the caller's. on_done may start and cancel requests. */
TL_MUST_CHECK enum tl_err node_write(struct node *node, struct node_write *write);
/* Cancels the request, whose client has disconnected: on_done will not be called. The write may
 * still be executed. */
void node_write_cancel(struct node *node, struct node_write *write);

enum node_consistency { NODE_LINEARIZABLE = 0, NODE_CAUSAL = 1, NODE_LOCAL = 2 };

/* A read request. on_ready with TL_OK: the applied state is now recent enough, and the caller reads
 * with its own view_reader, in the same turn or after node_read_is_valid(). Lifetime and
 * cancellation are as for node_write. */
struct node_read {
    raft_group group;
    enum node_consistency consistency;
    uint64_t token_us; /* 0: none; causal reads wait for it */
    uint64_t deadline_ns;
    bool is_patient; /* waits for a leader up to its deadline */
    /* Set for /key-value-store and /kvs: with --tentative-writes, the local replica serves the read
     * when there is no quorum. */
    bool may_be_tentative;
    uint64_t seen_us;
    void (*on_ready)(struct node_read *read, enum tl_err err);
    void *context;
    bool is_tentative; /* set by the node, with TL_OK: the read is served without a quorum */
    /* Private to the node. */
    uint64_t submitted_ns;
    uint32_t state;
    int32_t outcome; /* enum tl_err, in the last state */
    uint64_t round;
    raft_index read_index; /* once the read is ready: the applied index at that time */
    raft_id replica;       /* once the read is ready: the replica that may serve it */
    struct node_read *next;
    struct node_read *previous;
};
/* Starts a read. Returned errors as node_write(). If no wait is needed, for a local read or a
 * causal one whose token is already applied, *out_is_ready is true and on_ready is not called.
 * on_ready gets the errors of node_write but not TL_ERR_UNKNOWN and TL_ERR_REPLACED. TL_ERR_AHEAD:
 * a read round that began after the request has shown that no entry has the token's time.
 * TL_ERR_DAMAGED, also returned: this replica is damaged; use node_fetch(). */
TL_MUST_CHECK enum tl_err node_read(struct node *node, struct node_read *read, bool *out_is_ready);
void node_read_cancel(struct node *node, struct node_read *read);
/* Returns whether a read that was ready in an earlier turn may still be served: the node has the
 * same replica of the group, and that has applied at least as much as then. While a read pauses,
 * its replica may be destroyed and replaced by an empty one. */
bool node_read_is_valid(const struct node *node, const struct node_read *read);
/* Reports that reading a view of the group has failed with this error. If the table is damaged, the
 * replica stops serving, and node_fetch() reads another one. Otherwise the node fails. */
void node_report_read_error(struct node *node, raft_group group, enum tl_err err,
                            const struct tl_fault *fault);
/* Returns the newest tentative write on this node that replaces `row`, which has just been read
 * from a view or fetched (NULL: the key has no row). Returns NULL if there is none, or if the read
 * is not for /key-value-store or /kvs (is_causal). The entry is borrowed until the next turn. */
const struct outbox_entry *node_tentative(const struct node *node, bool is_causal, struct bytes key,
                                          const struct row_header *row);

/* Returns the formats that the cluster may use (formats.h), as far as this node knows. */
uint32_t node_formats(const struct node *node);

/* Returns the lease clock of the group's replica on this node, or 0 if there is none. */
uint64_t node_lease_time_us(const struct node *node, raft_group id);

/* ---- tablets ---- */

/* Returns the group of a key: NODE_DATA_GROUP without shards. */
raft_group node_group_of_key(const struct node *node, struct bytes key);

/* A read of any group, which another node executes if this one has no replica of the group. Also
 * for requests that read several groups. Lifetime and cancellation as for node_write. */
struct node_fetch {
    /* Set by the caller; the texts are borrowed until on_done or node_fetch_cancel(). */
    struct fetch fetch; /* without request_id and timeout_ms */
    uint64_t deadline_ns;
    bool is_patient; /* waits for a leader up to its deadline */
    /* Gets TL_ERR_NOT_FOUND, with a result, if the row does not exist. Other errors are those of
     * node_read(), and have no result. The result is borrowed until on_done returns. */
    void (*on_done)(struct node_fetch *fetch, enum tl_err err, const struct fetch_result *result);
    void *context;
    /* Private to the node. */
    uint64_t submitted_ns;
    uint32_t state;
    bool is_inbound; /* came from a peer: it is not forwarded again */
    int32_t outcome; /* enum tl_err, in the last state */
    raft_id asked;   /* the node that it was last sent to; RAFT_ID_NONE: none yet */
    uint64_t retry_ns;
    uint32_t compacted_count; /* peers whose history lacks the events */
    bool is_compacted_here;
    struct node_read read; /* while this node executes it */
    uint64_t rows_count;   /* counted so far */
    uint32_t seen_bytes;   /* length of `seen`, the last key that this node has read; 0: none yet */
    uint8_t seen[KEY_BYTES_MAX];
    struct node_fetch *next;
    struct node_fetch *previous;
};
/* Starts a fetch. If a node refuses it or the connection is lost, the next node with a replica gets
 * it, until the deadline. Without a quorum of the replicas it ends with TL_ERR_NO_QUORUM, like a
 * read. Returned errors as node_read(). on_done is never called before this function returns. */
TL_MUST_CHECK enum tl_err node_fetch(struct node *node, struct node_fetch *fetch);
void node_fetch_cancel(struct node *node, struct node_fetch *fetch);

/* ---- watches ---- */

#define NODE_WATCHES_MAX 100000u

/* A watch shows each revision that changes its range exactly once, in order and whole. That holds
 * for each of its groups; groups have no common order. */
struct node_watch {
    /* Set by the caller; the bounds are borrowed until on_end or node_watch_close(). */
    struct event_filter filter;
    raft_group first_group; /* the watch follows groups_count data groups from this one on */
    uint32_t groups_count;
    /* Gets the events of one or more whole revisions of group first_group + place, which are
     * borrowed. It is called once after each node_watch_resume(), and may close the watch. */
    void (*on_events)(struct node_watch *watch, uint32_t place, struct bytes events);
    /* May be NULL. Is asked before the watch is served. If it returns true, the last
     * node_watch_resume() is void. */
    bool (*is_blocked)(struct node_watch *watch);
    /* The node has closed the watch. TL_ERR_COMPACTED: no replica that can be asked has the next
     * revision. TL_ERR_NO_LEADER: a group has not been known to be current for 3 s. The other
     * errors are those of node_watch_open(). */
    void (*on_end)(struct node_watch *watch, enum tl_err err);
    void *context;
    /* Private to the node. */
    struct watch_part *parts; /* NULL: the watch is closed */
    uint32_t behind;          /* a bit for each part */
    uint32_t turn;            /* the part that was served last */
    bool is_wanted;
    bool is_ready;
    int32_t outcome; /* enum tl_err */
    struct watch_fetch *fetch;
    struct node_watch *next;
    struct node_watch *previous;
};
/* Opens a watch after `positions`, a revision for each group, which may be in the future. No
 * callback is called from these functions. Errors as node_read(); TL_ERR_FULL: NODE_WATCHES_MAX are
 * open. */
TL_MUST_CHECK enum tl_err node_watch_open(struct node *node, struct node_watch *watch,
                                          const uint64_t *positions);
/* Says that the caller can take the next events. Returns whether the node needs a turn for that. */
bool node_watch_resume(struct node *node, struct node_watch *watch);
/* Returns the revision of a group up to which all events have been passed to on_events. */
uint64_t node_watch_position(const struct node *node, const struct node_watch *watch,
                             uint32_t place);
/* Does nothing if the watch is closed or zeroed. */
void node_watch_close(struct node *node, struct node_watch *watch);

/* What this node knows of a tablet from the last report of the tablet's leader. */
struct node_tablet_status {
    raft_group group;
    uint32_t shard;
    raft_id leader;  /* the store that leads it; RAFT_ID_NONE: not known */
    bool has_quorum; /* a recent report shows a leader in contact with a quorum */
    bool has_sizes;  /* rows_count and bytes are known */
    uint32_t replicas_count;
    raft_id replicas[RAFT_MEMBERS_MAX]; /* stores with a wanted replica, guests included */
    /* The sums of what node_count_request() has recently counted on the members that are heard. */
    uint64_t reads_per_s;
    uint64_t writes_per_s;
    uint64_t rows_count;
    uint64_t bytes;   /* size of the tablet's table */
    int32_t can_lose; /* voters that may still fail; negative: voters missing for a quorum */
    /* Wanted replicas that do not vote yet, except those on members that are not up. */
    uint32_t filling_count;
    bool is_settled; /* only wanted replicas vote, and none remains to be filled */
};
/* Lists the tablets of a sharded cluster in the order of their groups; returns their number.
 * Without shards: 0. */
uint32_t node_get_tablets(const struct node *node,
                          struct node_tablet_status out_tablets[TABLETS_COUNT]);
/* Returns the store that leads the tablet, as far as this node knows, or RAFT_ID_NONE. */
raft_id node_tablet_leader(const struct node *node, raft_group tablet);
/* Counts a request that a client has sent to this node for keys of the tablet. */
void node_count_request(struct node *node, raft_group tablet, bool is_write);

/* A member that keeps a move of tablets from finishing. */
struct node_obstacle {
    const struct member *member; /* borrowed until the node's next turn */
    uint32_t replicas_count;     /* that it has still to receive */
    bool is_down;
    uint64_t missing_bytes; /* the free space that it lacks for them */
};
/* Lists the obstacles, and returns their number. Without shards: 0. */
uint32_t node_get_obstacles(const struct node *node,
                            struct node_obstacle out_obstacles[RAFT_MEMBERS_MAX]);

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
    raft_id newcomer_id;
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

/* Returns the group's views. NULL if this node has no replica of the group yet, and when the
 * replica is about to be destroyed: the owner of a view_reader then destroys it in the same turn of
 * the loop. */
struct views *node_views(struct node *node, raft_group group);
/* Returns whether the replica on this node should serve reads of the group. If it is missing, still
 * being filled, damaged, to be removed, or cut off from a leader that other nodes reach, reads
 * would wait for it: use node_fetch(). */
bool node_serves(const struct node *node, raft_group group);
/* Returns the time of the last applied entry, which is the causal token of the present state. */
uint64_t node_applied_time_us(const struct node *node, raft_group group);
/* Returns the whole seconds, at least 1, after which log time has certainly risen by `span_us` if
 * the group has a leader. Used for Retry-After. */
uint64_t node_log_time_seconds(uint64_t span_us);
uint64_t node_applied_revision(const struct node *node, raft_group group);
/* These functions return the applied state and the history of the group's replica, which are
 * borrowed until the node's next turn. They return NULL if there is no such replica; node_history()
 * also if the replica is damaged. */
const struct group_state *node_applied_state(const struct node *node, raft_group group);
struct history *node_history(const struct node *node, raft_group group);
/* Returns the possible age of a local read in ms: the time since this replica last was known to be
 * caught up with a leader. */
uint64_t node_age_ms(const struct node *node, raft_group group);
raft_id node_self(const struct node *node);
/* Returns the "host:port" for peers: from the placement, or from the options if the placement does
 * not list this store. */
const char *node_peer_address(const struct node *node);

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

/* The present or last rewrite of a table. */
struct node_defrag_status {
    uint64_t number; /* counts the rewrites that this process has begun */
    bool is_running;
    raft_group group;
    uint64_t bytes_before; /* the sizes of the table's file */
    uint64_t bytes_after;
    char error[160]; /* why the rewrite has failed; "" otherwise */
};

/* ---- stopping ---- */
/* Transfers the leadership of every group that this node leads, now or later. Requests are served
 * as before. node_is_handed_over() is true when the node leads no group, no other voter can lead,
 * or NODE_HAND_OVER_MAX_NS have passed. */
void node_hand_over(struct node *node);
bool node_is_handed_over(const struct node *node);
/* Refuses new requests with TL_ERR_STOPPING, and flushes all applied entries. node_is_drained() is
 * true when no request waits and all is flushed. */
void node_drain(struct node *node);
bool node_is_drained(const struct node *node);

/* ---- an injected fault (faults.h has the others) ---- */
/* While it is set, the node treats the data directory's file system as full. */
void node_set_disk_full(struct node *node, bool is_full);
bool node_is_disk_full(const struct node *node);

/* ---- status ---- */
#define NODE_TEXT_BYTES 1024u /* size of a status message, including its NUL */

enum node_stage {
    NODE_STAGE_BIRTH = 0,
    NODE_STAGE_REPLAY = 1,
    NODE_STAGE_RUNNING = 2,
    NODE_STAGE_DRAINING = 3
};

/* The result of comparing digests with other members (docs/operations.md). */
enum node_digests {
    NODE_DIGESTS_AGREE = 0,
    NODE_DIGESTS_DIFFER =
        1, /* some members have another state; this one is not known to be wrong */
    NODE_DIGESTS_DIVERGED = 2, /* this replica differs from a majority: it serves no requests */
};

struct node_group_status {
    raft_group group;
    enum node_digests digests;
    raft_index differs_at;    /* the lowest index at which a difference was found; 0: none */
    uint32_t differing_count; /* members whose state differs from that of this replica */
    raft_id differing[RAFT_MEMBERS_MAX];
    uint32_t damaged_count; /* members whose table of the group is damaged, this one included */
    raft_id damaged[RAFT_MEMBERS_MAX];
    uint64_t history_first; /* the first revision that this node can show a watch; 0: none */
    bool is_damaged;        /* the table on this node is */
    bool has_sound_peer;    /* is_damaged: a connected member can replace the table */
    struct raft_status raft;
    struct raft_runs runs;
    struct group_state state; /* as applied; digests included */
    raft_index flushed;
    uint64_t map_used_bytes; /* size of the table at its last flush */
    uint64_t file_bytes;     /* the same with its free pages */
    uint32_t frozen_count;
    uint64_t generation_bytes;
    uint32_t generation_keys_count;
    uint64_t replay_left;   /* entries up to the commit index known at start that are not applied */
    enum tl_err space_lack; /* why this node, as the leader, refuses new data; or TL_OK */
    /* The replica has received all of the group's data, though it may have fallen behind since. A
     * new replica has only a part of the data, or none. */
    bool is_filled;
};

struct node_status {
    enum node_stage stage;
    struct store_id store_id;
    struct store_id cluster_id;
    uint32_t members_count;
    struct member members[RAFT_MEMBERS_MAX];
    enum member_role member_roles[RAFT_MEMBERS_MAX];
    bool member_is_connected[RAFT_MEMBERS_MAX]; /* raft class; self: true */
    /* The member sent a message within 5 s, or within 1 s if it refuses connections; self: true. */
    bool member_is_up[RAFT_MEMBERS_MAX];
    /* The age of the member's oldest unfinished log commit, from its last message; self: now. */
    uint32_t member_log_commit_age_ms[RAFT_MEMBERS_MAX];
    /* The member's free space, from its last message; UINT64_MAX: not known. */
    uint64_t member_free_bytes[RAFT_MEMBERS_MAX];
    uint64_t member_map_free_bytes[RAFT_MEMBERS_MAX];
    /* Why the member has no free space for new data: then it should not lead, and does not count
     * for the quorum that can store the data. TL_OK: it has free space, as far as is known. */
    enum tl_err member_space_lack[RAFT_MEMBERS_MAX];
    uint32_t formats; /* the number with which the cluster is marked (formats.h) */
    /* The newest formats that the member knows; 0 also if it is not connected. */
    uint32_t member_formats[RAFT_MEMBERS_MAX];
    /* The revision of group 0 that the member has applied, as last reported; 0: unknown. */
    uint64_t member_group_0_revisions[RAFT_MEMBERS_MAX];
    size_t history_bytes; /* of all groups */
    bool is_scrubbing;
    uint64_t scrub_age_s; /* since the last scrub has ended, or since the start of the process */
    struct node_defrag_status defrag;
    uint64_t placement_epoch;
    bool is_placement_applied; /* by every member that is up */
    uint32_t removed_count;    /* removed stores that are remembered */
    bool is_sharded;
    uint32_t shard_replicas_count; /* --replicas that the cluster was formed with; 0: without */
    uint32_t shards;               /* a set: bit n is shard n; without shards: shard 1 */
    uint32_t member_shards[RAFT_MEMBERS_MAX]; /* 0: it belongs to none */
    uint32_t groups_count;                    /* groups with a replica on this node */
    raft_group groups[NODE_GROUPS_MAX];
    bool is_diverged; /* in one of its groups: the node serves no client (node_group_status) */
    uint64_t requests_waiting_count;
    uint64_t request_bytes_waiting;
    uint64_t log_used_bytes;
    uint64_t free_bytes;
    uint64_t map_limit_bytes; /* limit of each table: --map-size */
    uint64_t log_limit_bytes;
    enum tl_err space_lack;   /* why this node, as a leader, refuses new data; or TL_OK */
    uint64_t replayed_count;  /* entries replayed at the last start */
    uint32_t tentative_count; /* writes that are kept here until they can be sent */
    uint64_t tentative_bytes;
    uint32_t log_commit_age_ms;
    bool is_log_commit_slow; /* older than NODE_LOG_COMMIT_SLOW_NS */
    /* Before the node has a cluster: a sentence that says what it waits for; otherwise "". */
    char waits_for[NODE_TEXT_BYTES];
    /* This sentence names the addresses of --view that are not members, or else the folder
     * set-aside. It is "" if there is neither. */
    char warning[NODE_TEXT_BYTES];
    bool has_set_aside; /* the data directory contains the files of a damaged store */
};
void node_get_status(const struct node *node, struct node_status *out_status);
void node_get_group_status(const struct node *node, raft_group group,
                           struct node_group_status *out_status);

/* A snapshot that this node sends or receives. */
#define NODE_TRANSFERS_MAX 4u
struct node_transfer_status {
    bool is_outgoing;
    raft_group group;
    raft_id peer;
    const char *stage; /* a word: "cut", "offer", "send", "receive", "finish", "install" */
    raft_index index;  /* 0: not known yet */
    uint64_t rows;
    uint64_t bytes_done; /* stored by the receiver */
    uint64_t bytes;
    uint64_t bytes_per_s; /* outgoing: the sender's present limit */
    uint64_t age_ms;
};
/* Lists the snapshot transfers, and returns their number. */
uint32_t node_get_transfers(const struct node *node,
                            struct node_transfer_status out_transfers[NODE_TRANSFERS_MAX]);

/* A waiting write, from a client of this node or forwarded by a peer. */
#define NODE_WAITING_WRITES_MAX 100u
struct node_waiting_write {
    const char *state; /* a word: "queued", "proposed", "forwarded" */
    raft_index index;  /* proposed; else 0 */
    raft_id leader;    /* forwarded: the leader that has it; else RAFT_ID_NONE */
    bool is_inbound;   /* came from a peer */
    uint64_t age_ms;
};
/* Lists the waiting writes of a group that this node knows: proposed, then forwarded, then queued
 * ones, the oldest of each first, up to the limit. Returns their number in out_writes. */
uint32_t node_get_waiting_writes(const struct node *node, raft_group group,
                                 struct node_waiting_write out_writes[NODE_WAITING_WRITES_MAX]);

/* Whether the node is ready (/readyz), and what it lacks. src/node/cluster/readiness.c has the
 * rules. In the sets, bit n is group n; they may be non-empty while the node is ready. */
struct node_readiness {
    bool is_ready;
    char reason[NODE_TEXT_BYTES]; /* why the node is not ready; "" if it is */
    raft_group group;             /* the group that the reason names; UINT32_MAX: none */
    uint64_t without_leader;      /* groups of the cluster without a known leader with a quorum */
    uint64_t damaged;             /* groups whose table on this node is damaged */
    /* Groups of which the placement wants a replica on this node: */
    uint64_t catching_up; /* the group has a leader, and the replica is missing or lags */
    uint64_t not_voting;  /* the replica is not a voter of a committed, final configuration */
};
void node_get_readiness(const struct node *node, struct node_readiness *out_readiness);
static inline bool node_is_ready(const struct node *node)
{
    struct node_readiness readiness;
    node_get_readiness(node, &readiness);
    return readiness.is_ready;
}
const struct member *node_member(const struct node *node, raft_id id); /* NULL: none */

/* Counters since start; read by /metrics. */
struct node_metrics {
    struct histogram log_commit_idle_us;  /* while no flush runs */
    struct histogram log_commit_flush_us; /* while one runs */
    struct histogram log_batch_entries;   /* values are counts */
    struct histogram flush_us;
    struct histogram write_us;     /* node_write to on_done, TL_OK only */
    struct histogram read_us;      /* node_read to on_ready, TL_OK only */
    struct histogram turn_us;      /* length of node_turn: loop lag */
    uint64_t ticks_count;          /* proposed */
    uint64_t keys_expired_count;   /* in the replicas on this node */
    uint64_t watches_count;        /* that are open */
    uint64_t watch_messages_count; /* calls of on_events */
    uint64_t writes_ok_count;
    uint64_t writes_refused_count; /* TL_ERR_FULL at once */
    uint64_t writes_failed_count;  /* certainly not executed */
    uint64_t writes_unknown_count;
    uint64_t writes_forwarded_count;
    uint64_t reads_linearizable_count; /* TL_OK only; those that failed: reads_failed_count */
    uint64_t reads_causal_count;
    uint64_t reads_local_count;
    uint64_t reads_tentative_count; /* without a quorum */
    uint64_t reads_failed_count;
    uint64_t entries_applied_count;
    uint64_t entries_appended_count;
    uint64_t bytes_appended_count;
    uint64_t flushes_count;
    uint64_t frames_sent_count;
    uint64_t frames_received_count;
    uint64_t frames_invalid_count;
    uint64_t messages_ignored_count;    /* from a process whose position is refused or unknown */
    uint64_t snapshots_sent_count;      /* that the receiver has installed */
    uint64_t snapshots_installed_count; /* on this node */
    uint64_t snapshots_failed_count;    /* given up as sender or receiver */
    uint64_t snapshot_resumes_count;
    uint64_t snapshot_bytes_sent_count;
    uint64_t snapshot_bytes_received_count;
    uint64_t replays_count; /* idempotent repeats served from the record */
    uint64_t confs_proposed_count;
    uint64_t log_queries_count;
    uint64_t log_entries_verified_count; /* by queries and at start */
    uint64_t log_commits_slow_count; /* took longer than NODE_LOG_COMMIT_SLOW_NS, or still run */
    uint64_t writes_without_space_count; /* refused by this leader: no disk space, or map full */
    uint64_t tentative_writes_count;     /* writes stored here without a quorum */
    /* Tentative writes that were committed later, including those from before a restart. */
    uint64_t tentative_committed_count;
    uint64_t tentative_dropped_count;
    uint64_t backup_snapshots_count; /* snapshots cut for clients */
    uint64_t backup_bytes_count;     /* bytes of their chunks that clients have read */
    uint64_t scrubs_count;           /* complete passes over all tables and logs */
    uint64_t tables_damaged_count;
    uint64_t tables_repaired_count;
};
const struct node_metrics *node_get_metrics(const struct node *node);

#endif
