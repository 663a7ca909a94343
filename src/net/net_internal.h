/* net_internal.h - declarations shared by the files of src/net.
 *
 * Files:      pump.c      starts and stops the "pump": the event loop handles, sockets and threads
 *                         that run the node
 *             turn.c      decides when to call node_turn(), which handles the node's pending events
 *             pump_io.c   the callbacks through which the node does I/O
 *             thread.c    starts a thread that receives no signals
 *             worker.c    a worker thread with its job queue, and the list of completed jobs
 *             log_writer.c, flusher.c, background.c, snapshots.c, prefetcher.c   the worker threads
 *             transport.c the list of peers, the listening sockets, and the sending of frames
 *             peer.c      maintains the three connections to a peer, one per kind of traffic
 *             connection.c, connection_write.c, connection_tls.c, handshake.c   one TCP connection
 *             duplicates.c refuses a second process of a store
 *             admission.c limits for connections that have not completed their handshake
 *             resolver.c, address_list.c   DNS lookups of the peers' host names
 *             listener.c  sockets that listen at every address of a host
 *             inquiries.c connections that carry one operator's request to another member
 *             faults.c    fault injection
 * Thread:     the event loop's thread, except for the code of the worker threads and DNS lookups.
 *
 * The node is called only from callbacks of the event loop, and never reentrantly: the node's I/O
 * callbacks (struct node_io) only queue work, as node.h requires.
 */

#ifndef TL_NET_INTERNAL_H
#define TL_NET_INTERNAL_H

#include <netinet/in.h>
#include <pthread.h>
#include <stdatomic.h>
#include <uv.h>

#include "trilith/store/commit_delay.h"
#include "trilith/base/address.h"
#include "trilith/base/clock.h"
#include "trilith/wire/frame_parts.h"
#include "trilith/net/admission.h"
#include "trilith/net/inquiries.h"
#include "trilith/net/listener.h"
#include "trilith/net/pump.h"

#define PUMP_MAGIC 0x504d5550u
#define WORKER_MAGIC 0x4b524f57u
#define CONNECTION_MAGIC 0x4e4e4f43u
#define LINK_MAGIC 0x4b4e494cu
#define TRANSPORT_MAGIC 0x4e415254u

/* ---- threads ---- */

/* Starts a thread that blocks all signals but those of faults, so that the blocked signals are
 * delivered to the event loop's thread and interrupt its system calls. `name` has at most 15 bytes.
 * Returns TL_ERR_FULL if the system cannot create another thread. */
enum tl_err thread_start(pthread_t *out_thread, const char *name, void *(*run)(void *context),
                         void *context);

/* ---- jobs, which the event loop gives to a worker thread and gets back ---- */

enum job_kind {
    JOB_LOG_COMMIT,
    JOB_LOG_FAILED,
    JOB_FLUSH,
    JOB_LOG_READ,
    JOB_SNAPSHOT,
    JOB_PREFETCH,
    JOB_WORKER_ENDED
};

/* A unit of work for a worker thread. Unused jobs are kept in a free list, and only the event
 * loop's thread acquires and releases them. */
struct job {
    struct job *next;
    enum job_kind kind;
    union {
        /* The job's input, selected by `kind`; borrowed from the node until the node learns that
         * the job is done. */
        struct node_log_batch *batch;
        struct node_flush_job *flush;
        struct node_log_read *read;
        struct node_snapshot_job *snapshot;
        struct node_prefetch_job *prefetch;
    };
    uint64_t pages_read_count; /* for JOB_PREFETCH, the pages that were not in memory */
    enum tl_err err;
    /* For JOB_LOG_COMMIT, the duration of the disk transaction that wrote the job's log changes. */
    uint64_t duration_ns;
    bool ends_commit;      /* true for the last job of that transaction */
    struct tl_fault fault; /* details of the error if the job has failed */
};

struct job_list {
    struct job *first;
    struct job *last;
};
void job_list_push(struct job_list *list, struct job *job);
struct job *job_list_pop(struct job_list *list); /* returns NULL if the list is empty */

/* Jobs that the worker threads have completed and the event loop has yet to handle. All threads
 * share one list and one wake-up handle. */
struct completions {
    pthread_mutex_t lock;
    /* The jobs that worker threads have completed; guarded by the mutex `lock`. */
    struct job_list done;
    uv_async_t async;
};
/* Moves all `jobs` to the list of completed jobs, and wakes the event loop. Called by worker
 * threads. */
void completions_post(struct completions *completions, struct job_list *jobs);
void completions_post_one(struct completions *completions, struct job *job);
struct job_list completions_take(struct completions *completions);

struct worker {
    uint32_t magic;
    /* The following fields are constant once the worker's thread has started. */
    const char *name;
    int niceness; /* the nice value of the worker's thread; 0 to leave it unchanged */
    struct completions *completions;
    /* The callback that executes all jobs of the list on the worker's thread, and returns them to
     * the event loop. */
    void (*execute)(struct worker *worker, struct job_list *jobs);
    pthread_t thread;
    /* The following fields are shared by the worker and the event loop, and guarded by `lock`. */
    pthread_mutex_t lock;
    pthread_cond_t has_work;
    struct job_list queue;
    bool is_stopping;
    /* true from the thread's creation until it is joined; used only by the event loop */
    bool is_started;
    /* The job that the worker's thread sends to the event loop last, to report that it is
     * ending. */
    struct job ended;
    atomic_int thread_id; /* the kernel's id of the thread, or 0 until the thread runs */
};
void worker_init(struct worker *worker, const char *name, struct completions *completions,
                 void (*execute)(struct worker *worker, struct job_list *jobs));
/* Releases the resources of a worker whose thread was joined or never started. */
void worker_deinit(struct worker *worker);
enum tl_err worker_start(struct worker *worker);
/* Appends the queued jobs to *jobs. If there are none, waits for at most timeout_ns first, or
 * until the worker is stopped. Only the worker's own thread calls this function. */
void worker_poll(struct worker *worker, struct job_list *jobs, uint64_t timeout_ns);
void worker_submit(struct worker *worker, struct job *job);
/* Asks the worker's thread to finish its queued jobs and end. The thread reports its end with a
 * JOB_WORKER_ENDED job, after which worker_join() returns without waiting. */
void worker_stop(struct worker *worker);
void worker_join(struct worker *worker);
/* Gets the times for which the worker's thread has used a processor, and has waited for one.
 * Returns false if the kernel does not report them. */
bool worker_get_cpu_times(const struct worker *worker, int64_t *out_running_ns,
                          int64_t *out_queued_ns);

/* The maximum number of log operations (each a change to one Raft group's log) in one disk
 * transaction. It bounds the transaction's size when writes accumulate because of a slow disk. */
#define LOG_WRITER_OPS_MAX 1024u
static_assert(LOG_WRITER_OPS_MAX >= NODE_GROUPS_MAX, "a single batch always fits");

struct log_writer {
    struct worker worker;
    /* The Raft log on disk; borrowed from the node, and set before the thread starts. */
    struct log_store *store;
    /* The artificial delay of each write to the log on disk, for fault injection; 0 if none. */
    _Atomic uint32_t delay_ms;
    struct commit_delay commit_delay;
    struct job failure; /* the JOB_LOG_FAILED that reports a failed flush between commits */
    struct log_op ops[LOG_WRITER_OPS_MAX];
};
void log_writer_execute(struct worker *worker, struct job_list *jobs);
void flusher_execute(struct worker *worker, struct job_list *jobs);

/* Logs that a reader in the process `pid` makes the LMDB file in `dir` grow, unless `pid` is 0. */
void warn_of_foreign_reader(uint32_t pid, const char *dir);

#define SNAPSHOTS_NICENESS 5
void snapshots_execute(struct worker *worker, struct job_list *jobs);

void prefetcher_execute(struct worker *worker, struct job_list *jobs);

#define PUMP_WORKERS_COUNT (4u + NODE_PREFETCH_JOBS_MAX)

struct background {
    struct worker worker;
    /* The background thread's reader of the Raft log. It is created before the thread starts, and
     * destroyed before node_close(). */
    struct log_reader *reader;
};
void background_execute(struct worker *worker, struct job_list *jobs);

/* ---- resolving host names (resolver.c, address_list.c) ---- */

/* The name in --join may list all machines of a cluster, and the dead ones first. */
#define ADDRESS_LIST_MAX SHARDED_MEMBERS_MAX
/* The maximum number of cached HOST:PORT addresses: enough for the cluster's members, the initial
 * nodes listed in the --view option, and a few nodes that are being added. */
#define ENDPOINTS_MAX (2u * CLUSTER_MEMBERS_MAX)
/* The time for which the result of a DNS lookup is used without starting a new lookup. */
#define ENDPOINT_FRESH_NS 1000000000ull

union socket_address {
    struct sockaddr any;
    struct sockaddr_in v4;
    struct sockaddr_in6 v6;
};
bool socket_address_equal(const union socket_address *a, const union socket_address *b);

struct address_list {
    uint32_t count;
    union socket_address at[ADDRESS_LIST_MAX];
};
bool address_list_find(const struct address_list *list, const union socket_address *wanted,
                       uint32_t *out_place);
/* Resolves a host with getaddrinfo(), and returns 0 or that function's error. Blocks on the name
 * servers. May be called on any thread. */
int address_list_resolve(const char *host, uint16_t port, int flags, struct address_list *out_list);

/* A HOST:PORT to connect to. */
struct endpoint {
    char text[ADDRESS_BYTES_MAX];
    struct address address;
    bool is_literal; /* true if the host is an IP address and needs no lookup */
    bool is_looking_up;
    uint64_t looked_up_ns;    /* when the last DNS lookup ended; 0 before the first */
    struct address_list list; /* the addresses from the last successful DNS lookup */
    /* The IP address to try first when connecting, if DNS still returns it. */
    union socket_address first;
    uint32_t users_count; /* number of connections that use this cached HOST:PORT address */
    uint64_t used_ns;
};

struct resolver {
    struct mailbox *mailbox; /* the queue in which DNS lookup threads leave their results */
    uv_async_t async;
    uint32_t endpoints_count;
    /* The cache of resolved HOST:PORT addresses; the resolver owns the entries. */
    struct endpoint *endpoints[ENDPOINTS_MAX];
};

struct transport;
void resolver_open(struct transport *transport);
void resolver_close(struct transport *transport); /* all connections must be closed first */
/* Returns the cache entry for the HOST:PORT in `text`, which the caller must release. Starts a DNS
 * lookup unless one is running or has just succeeded; connections_on_looked_up() is called when the
 * lookup ends. Returns NULL if the text is malformed, or too many entries are in use. */
struct endpoint *endpoint_acquire(struct resolver *resolver, const char *text);
void endpoint_release(struct endpoint *endpoint);
/* endpoint_worked() records that the expected node has replied at `address`, so that the next
 * attempt to connect begins there. After endpoint_failed() it begins with the next address. */
void endpoint_worked(struct endpoint *endpoint, const union socket_address *address);
void endpoint_failed(struct endpoint *endpoint, const union socket_address *address);
/* Resumes the connections that have been waiting for the DNS lookup of `endpoint`. */
void connections_on_looked_up(struct transport *transport, const struct endpoint *endpoint);

/* ---- one TCP connection (connection.c, connection_write.c, handshake.c) ---- */

enum connection_purpose {
    CONNECTION_ACCEPTED, /* opened by another node, which has yet to identify itself */
    CONNECTION_LINK,     /* opened by this node for its regular traffic with a peer */
    CONNECTION_ASK,   /* opened by this node to send a message about forming or joining a cluster */
    CONNECTION_PROBE, /* opened by this node, to test whether the peer's process listens */
    CONNECTION_INQUIRY, /* opened by this node for one operator's request to another member */
};

/* The states of a connection:
 *
 *   RESOLVING --> CONNECTING --> GREETING --> UP              any state --> CLOSING --> freed
 *                                 ^    |
 *     accepted connection --------'    `--> DRAINING
 *
 *   RESOLVING   waiting for the DNS lookup
 *   CONNECTING  waiting for the TCP connection to be established
 *   GREETING    in the handshake, or waiting for the reply to the connection's only request
 *   UP          carrying regular traffic with an identified peer
 *   DRAINING    sending the reply to the connection's only request, before closing
 *   CLOSING     waiting for the libuv handles to close
 */
enum connection_state {
    CONNECTION_RESOLVING,
    CONNECTION_CONNECTING,
    CONNECTION_GREETING,
    CONNECTION_UP,
    CONNECTION_DRAINING,
    CONNECTION_CLOSING,
};

enum connection_end {
    /* The connection was closed by the peer, was reset or timed out, or the peer is unreachable. */
    END_LOST,
    END_REFUSED,  /* connecting was refused at every reachable address, so no process listens */
    END_REJECTED, /* closed by this node because of what the peer has sent */
    END_DONE,     /* closed normally, because the connection has served its purpose */
};

/* The limit for unsent bytes in a socket's kernel buffer (TCP_NOTSENT_LOWAT). */
#define CONNECTION_UNSENT_BYTES (64u * 1024u)
#define CONNECTION_RECEIVE_BYTES (128u * 1024u)
/* The largest receive buffer that a connection keeps; a larger one is freed when it is empty. */
#define CONNECTION_RECEIVE_KEPT_BYTES (1024u * 1024u)
/* The largest frame payload accepted before the handshake is complete. It bounds the memory that an
 * unidentified node can use. */
#define CONNECTION_PREAUTH_BYTES_MAX (PLACEMENT_BYTES_MAX + 4096u)

/* A partly received frame counts as evidence that its sender is alive, but only for a limited time:
 * CONNECTION_PARTIAL_NS, plus the time that the bytes received so far would take at the rate
 * CONNECTION_PARTIAL_BYTES_PER_S (1 Mbit/s). */
#define CONNECTION_PARTIAL_NS 1000000000ull
#define CONNECTION_PARTIAL_BYTES_PER_S (128u * 1024u)

struct link;
struct peer;

/* The two send queues (lanes) of a connection, each in FIFO order. Urgent frames overtake those of
 * the other queue, even between the fragments of a large frame. */
enum connection_lane { LANE_URGENT = 0, LANE_IN_ORDER = 1 };
#define CONNECTION_LANES_COUNT 2u

/* A send queue: a ring buffer of frames, which the queue owns. */
struct lane {
    struct buf **frames;
    uint32_t first;
    uint32_t count;
    size_t bytes; /* total size of the queued frames */
    /* Bytes already sent of the queue's first frame, not counting a partly sent fragment. */
    size_t offset;
};

/* A range of bytes that must be sent without interruption: either the rest of a queued frame, or
 * one fragment of a large frame with a header of its own. */
struct piece {
    enum connection_lane lane;
    const uint8_t *data; /* the bytes to send; points into the queued frame */
    size_t bytes;        /* number of frame bytes to send; 0 if the struct is unused */
    size_t head_bytes;   /* size of the fragment's header; 0 if the frame is not fragmented */
    size_t sent;         /* bytes already sent, including the fragment's header */
    uint8_t head[FRAME_HEADER_BYTES];
};

struct peer_connection {
    uint32_t magic;
    enum connection_purpose purpose;
    enum connection_state state;
    struct transport *transport; /* borrowed; outlives the connection */
    /* The channel to a peer (one of three, by kind of traffic) that this connection serves, or
     * NULL. */
    struct link *link;
    /* The peer whose port this connection tests for a listening process, or NULL. */
    struct peer *probed;
    /* The address to connect to, or the remote host of an accepted connection. */
    char address[ADDRESS_BYTES_MAX];
    struct peer_connection *next; /* next connection in transport->connections */
    struct peer_connection *previous;
    /* The only message of a connection that carries a single request (to form or join a cluster, or
     * an operator's request to another node); owned by the connection until it is queued. */
    struct buf *greeting;
    uint64_t inquiry_id;
    uint32_t formats; /* the newest format version of the peer; set by the handshake */
    uint16_t tag;     /* the tag of the peer's process; set by the handshake */
    uint64_t up_since_ns;
    uint32_t silent_ticks; /* the calls of liveness_tick() since the last received byte */
    uint32_t idle_ticks;   /* the calls of liveness_tick() since the last queued frame */
    /* True if a simulated network partition drops all frames of this connection. */
    bool is_silenced;
    /* This connection's entry in the list of accepted connections that have not completed the
     * handshake. */
    struct admission_entry preauth;
    /* The connection's TLS session, which it owns; NULL if the connection is not encrypted. */
    struct tls *tls;
    /* True if this connection is opened to replace a working one to the same peer. */
    bool is_successor;
    /* True if the peer has sent its last frame on this connection, and continues on the connection
     * that replaces it. */
    bool has_peer_finished;

    /* The following fields are used only for connections that this node opens. */
    /* The cached DNS result for the remote address; NULL if the connection was accepted or is
     * closing. */
    struct endpoint *endpoint;
    struct address_list addresses;
    uint32_t first; /* index, among the host's IP addresses, of the one that is tried first */
    /* Number of the host's IP addresses tried so far, including the current one. */
    uint32_t tried_count;
    /* True if the attempt to connect was refused at one of the host's IP addresses. */
    bool is_refused;
    bool is_lost; /* true if connecting failed other than by a refusal, such as by a timeout */

    /* The number of open libuv handles; the connection is freed when it reaches 0. Connect and
     * write requests are not counted, because they end before their stream's close callback. */
    uint32_t users_count;
    bool has_tcp; /* true while the connection's TCP handle is open */
    uv_tcp_t tcp;
    uv_timer_t deadline;
    uv_connect_t connect_request;
    uv_write_t write_request;

    /* The following fields hold the state of receiving. The first `received_count` bytes of the
     * receive buffer are not yet handled. */
    bool has_received;
    uint8_t *received;
    size_t received_capacity;
    size_t received_count;
    size_t received_needed;
    struct reassembly reassembly;
    uint64_t partial_since_ns; /* when the incomplete frame began to arrive; 0 if there is none */
    uint64_t partial_bytes;    /* bytes received since the incomplete frame began to arrive */
    /* The value of transport->turn, which counts the calls of transport_work(), when the socket was
     * last read. */
    uint64_t read_turn;
    /* Bytes read from the socket since the last transport_work() call; reading pauses when they
     * reach READ_BYTES_MAX. */
    size_t read_bytes;
    bool is_read_held; /* true while reading from the socket is paused */

    /* The following fields hold the frames to send, and the progress of sending them. */
    struct lane lanes[CONNECTION_LANES_COUNT];
    struct piece piece;  /* the frame or fragment that is partly sent, if any */
    bool is_writing;     /* true while an asynchronous libuv write is in progress */
    struct buf *records; /* the encrypted bytes that libuv is sending, or NULL */
    bool is_dirty; /* true if the connection is in a list of connections with frames to send */
    struct peer_connection *next_dirty;
};

struct peer_connection *connection_create(struct transport *transport,
                                          enum connection_purpose purpose, const char *address);
/* Starts to resolve the connection's address and to connect. May close the connection before it
 * returns. */
void connection_start(struct peer_connection *connection);
/* Starts to connect after the DNS lookup that the connection waited for has ended. */
void connection_on_looked_up(struct peer_connection *connection);
/* Records that the expected node has replied on this connection, so that later attempts to connect
 * begin with the same IP address. */
void connection_worked(struct peer_connection *connection);
/* Records that an unexpected node has replied on this connection, so that the next attempt to
 * connect begins with the host's next IP address. */
void connection_wrong_node(struct peer_connection *connection);
/* Accepts the pending connection of the listener. */
void connection_accept(struct transport *transport, uv_stream_t *listener);
/* Closes the connection. Unlike connection_end(), this does not notify the node or reconnect. */
void connection_close(struct peer_connection *connection);
/* Simulates a network partition: drops all frames of the connection in both directions from now on,
 * and closes it as lost after PUMP_USER_TIMEOUT_MS. */
void connection_silence(struct peer_connection *connection);
/* Closes the connection, and reports the cause to the code that uses the connection or waits for a
 * reply on it. */
void connection_end(struct peer_connection *connection, enum connection_end how);
/* Ends the connection because of what the other side has sent. Increments `counter` unless it is
 * NULL, and logs the reason at a limited rate. */
void connection_reject(struct peer_connection *connection, uint64_t *counter, const char *reason);
void connection_check(const struct peer_connection *connection);

/* Resumes reading from the socket if reading is paused. May close the connection. */
void connection_resume_reads(struct peer_connection *connection);
/* Continues a handshake that was postponed to limit the time that the event loop spends on
 * handshakes. May close the connection. */
void connection_resume_handshake(struct peer_connection *connection);
/* Stops reading from the connection's socket until connection_resume_reads() is called. */
void connection_hold_reads(struct peer_connection *connection);
/* Grows the connection's receive buffer to at least `capacity` bytes. */
void connection_reserve(struct peer_connection *connection, size_t capacity);
/* Sets a timer that closes the connection as lost after `timeout_ms`. */
void connection_set_deadline(struct peer_connection *connection, uint64_t timeout_ms);
/* Queues a frame, complete with header and checksum, for the next connection_flush(), and takes
 * ownership of it. Returns false, and drops the frame, if the queue is full. */
bool connection_queue(struct peer_connection *connection, enum connection_lane lane,
                      struct buf *frame);
/* Returns the number of unsent bytes in the connection's queue of non-urgent frames. */
size_t connection_backlog(const struct peer_connection *connection);
/* Sends the connection's queued frames. Closes the connection if writing fails. */
void connection_flush(struct peer_connection *connection);
void connection_queue_clear(struct peer_connection *connection);
/* Returns whether the kernel has accepted all frames that were queued. */
bool connection_is_flushed(const struct peer_connection *connection);

/* Starts TLS on a connection that this node has opened, if the node has a cluster secret (the
 * shared key for TLS). Closes the connection on failure. */
void connection_tls_begin(struct peer_connection *connection);
/* Adds `count` newly read bytes to the connection's receive buffer, and decrypts them if the
 * connection uses TLS. May close the connection. Returns false if the bytes must not be handled
 * now; connection_resume_handshake() does that unless the connection was closed. */
bool connection_receive_bytes(struct peer_connection *connection, size_t count);
/* Charges the thread's CPU time since began_ns to the admission, if the connection was accepted. */
void connection_charge(struct peer_connection *connection, uint64_t began_ns);
/* Continues the TLS handshake, and decrypts pending input into the connection's receive buffer. May
 * close the connection. */
void connection_tls_continue(struct peer_connection *connection);
/* Returns which line of the secret file (the cluster's shared TLS keys, one per line) holds the key
 * that the connection uses. The TLS handshake must be complete. */
enum credentials_line connection_line(const struct peer_connection *connection);
void connection_reject_secret(struct peer_connection *connection);

/* Starts the handshake on a new TCP connection by sending the first message: the hello that
 * identifies this node, or the only request of a single-request connection. */
void handshake_begin(struct peer_connection *connection);
/* Handles a complete frame with a valid checksum that arrives before the handshake is complete. */
void handshake_on_frame(struct peer_connection *connection, enum frame_type type,
                        struct bytes payload);
/* Handles a hello on an established connection. Returns false if it violates the protocol. */
bool handshake_on_later_hello(struct peer_connection *connection, struct bytes payload);
/* Queues a second hello (handshake message), which tells the peer that no more frames follow on a
 * connection that has been replaced. Returns false if the send queue is full. */
bool handshake_finish(struct peer_connection *connection);

/* The following functions handle an inquiry (an operator's request that one node sends to another):
 * a received request, its reply, and a connection that closed without a reply. */
void inquiry_on_frame(struct peer_connection *connection, struct bytes payload);
void inquiry_on_reply(struct peer_connection *connection, struct bytes payload);
void inquiry_on_lost(const struct peer_connection *connection);

/* ---- peers (peer.c) ---- */

/* If a lost connection had been up for at least this long, the node reconnects at once. Otherwise
 * it waits, because the next connection may also fail right after its handshake. */
#define LINK_SETTLED_NS 1000000000ull

struct link {
    uint32_t magic;
    enum peer_class class;
    struct peer *peer;
    struct peer_connection *connection; /* the established connection to the peer, or NULL */
    struct peer_connection *attempt;    /* a connection that this node is opening, or NULL */
    /* The previous connection to the peer, while it is still open after being replaced; else
     * NULL. */
    struct peer_connection *predecessor;
    uv_timer_t backoff;
    uint32_t backoff_ms; /* the delay before the next connection attempt or probe */
    bool is_refusal_reported;
};

/* The process to which the connections of a peer lead, or have led last (duplicates.c). */
struct peer_process {
    uint16_t tag;         /* the random number in its hellos */
    uint64_t heard_ns;    /* the time at which its last bytes were read */
    uint16_t refused_tag; /* the tag of the last process that was refused in its favour */
    uint64_t refused_ns;  /* the time of that refusal, or 0 */
    bool has_overlapped;  /* true if it has sent bytes between two refusals of refused_tag */
};

struct peer {
    struct transport *transport; /* borrowed; outlives the peer */
    struct member member;
    raft_id id;
    /* True if this node opens the connections to the peer, which it does if its store id (the id of
     * its data directory) is smaller than the peer's. */
    bool is_connector;
    bool is_removed;
    uint32_t timers_open_count;
    struct peer_connection *probe;
    struct link links[PEER_CLASSES_COUNT];
    struct peer_process process;
    struct pump_peer_metrics metrics;
    uint32_t notices_count; /* the number of times that the peer has called this node a duplicate */
    uint64_t first_notice_ns;
};

struct peer *peer_create(struct transport *transport, const struct member *member);
/* Closes the peer's connections, tells the node that the established ones are down, and frees the
 * peer once its timers have closed. */
void peer_destroy(struct peer *peer);
/* Starts to use a connection that has completed its handshake for `link`, one of the three channels
 * to a peer. `is_successor` is true if both sides have agreed that the connection replaces the
 * previous one without losing frames. */
void link_on_up(struct link *link, struct peer_connection *connection, bool is_successor);
/* Returns whether the connection of `link` (a channel to a peer) can be replaced now: it is
 * established, and no earlier replacement is in progress. */
bool link_accepts_successor(const struct link *link);
/* Opens a replacement for the connection of `link` (a channel to a peer) if this node has opened
 * the connection and its TLS key is no longer the first in the secret file. */
void link_maybe_renew(struct link *link);
/* Returns whether the connection's received frames must wait, because frames may still arrive on
 * the connection that it has replaced. */
bool link_holds_back(const struct peer_connection *connection);
/* Records that the peer has sent its last frame on the connection. Returns false if the connection
 * is not being replaced, which is a protocol error. */
bool link_on_peer_finished(struct link *link, struct peer_connection *connection);
/* Closes the old, replaced connection of `link` (a channel to a peer) if both sides have sent their
 * last frames on it. */
void link_maybe_retire(struct link *link);
/* Handles the end of the connection of `link` (a channel to a peer), or of an attempt to
 * connect. */
void link_on_end(struct link *link, struct peer_connection *connection, enum connection_end how);
void peer_on_probe_end(struct peer *peer, enum connection_end how);
/* Handles a FRAME_PING or FRAME_PING_REPLY. Returns TL_ERR_INVALID if the payload is malformed. */
enum tl_err peer_on_ping(struct peer *peer, enum frame_type type, struct bytes payload);
/* Sends the keepalives that are due, and ends silent connections. Called once per second. */
void liveness_tick(struct transport *transport);

/* ---- second processes of a store (duplicates.c) ---- */

enum process_verdict {
    PROCESS_ACCEPTED,
    PROCESS_POSTPONED, /* refused, because the connected process may still be running */
    PROCESS_DUPLICATE, /* refused, and the connected process has sent since the last refusal */
};

/* Returns a random tag for this process, which is never 0. */
uint16_t duplicates_choose_tag(struct pump *pump);
/* Decides whether the process with this tag may connect as the peer, and records a refusal. */
enum process_verdict duplicates_judge(struct peer *peer, uint16_t tag);
/* Handles a refusal in which the peer calls this process a duplicate. May end the process. */
void duplicates_on_notice(struct peer *peer);

/* ---- the transport (transport.c) ---- */

struct broken_links {
    uint32_t count;
    struct member members[CLUSTER_MEMBERS_MAX];
};

struct transport {
    uint32_t magic;
    struct pump *pump;
    uv_loop_t *loop;
    struct node *node; /* the local node; NULL until node_open() has returned */
    /* The cluster's shared TLS keys; NULL if the node has no file of such keys. */
    const struct credentials *credentials;
    struct resolver resolver;
    uint32_t listeners_count;
    uv_tcp_t listeners[LISTEN_SOCKETS_MAX];
    uv_timer_t liveness_timer;
    bool is_closing;

    struct store_id self;
    uint16_t tag;      /* the random number by which peers recognize this process */
    bool was_accepted; /* true once a peer has sent this process a frame other than a hello */
    /* The id of this node's cluster; zero until the node belongs to a cluster. */
    struct store_id cluster_id;
    /* True if the member list has changed and the list of peers has yet to be updated to match
     * it. */
    bool is_members_changed;
    uint32_t members_count;
    struct member members[CLUSTER_MEMBERS_MAX];

    uint32_t peers_count;
    /* The other members and the connections to them; the transport owns the entries. */
    struct peer *peers[CLUSTER_MEMBERS_MAX];

    struct peer_connection *connections; /* list of all connections that are not being closed */
    uint64_t turn; /* number of sending and reading rounds (transport_work() calls) so far */
    /* True if some connection may have paused reading and needs to be resumed. */
    bool has_held_reads;
    struct peer_connection *dirty; /* connections with frames to send */
    /* Connections that have sent as many bytes as one transport_work() call allows, and continue in
     * the next call. */
    struct peer_connection *dirty_later;
    struct admission preauth;
    /* Connections that will carry a message about forming or joining a cluster, and have yet to
     * start connecting. */
    struct peer_connection *asks;

    uint64_t refusal_logged_ns;
    uint64_t refusals_unlogged_count;

    struct inquiry_handlers inquiries;

    struct broken_links broken;
    /* The nodes listed in the --view and --join command-line options, so that fault injection can
     * name them before the cluster has members. */
    uint32_t seeds_count;
    struct member seeds[CLUSTER_MEMBERS_MAX + 1];
};

/* Starts to accept peer connections; the node must be open. Takes ownership of the listening
 * sockets, and replaces each with -1 in `sockets`. On failure, the caller must close the rest. */
enum tl_err transport_start(struct transport *transport, struct listen_sockets *sockets);
void transport_close(struct transport *transport);
/* Connects to new peers, and sends the queued frames and messages about forming or joining a
 * cluster. Called after the node has processed its pending events. */
void transport_work(struct transport *transport);
/* Continues the accepts and handshakes that were postponed. Called once per turn of the loop. */
void transport_resume_handshakes(struct transport *transport);
/* Closes or replaces the connections that use an old TLS key. Called after the secret file, which
 * holds the cluster's shared keys, has changed. */
void transport_apply_secrets(struct transport *transport);
struct peer *transport_find(struct transport *transport, raft_id id);
/* Returns 1 for up to RAFT_MEMBERS_MAX members, and 1 more for each further RAFT_MEMBERS_MAX. The
 * intervals of periodic work for each peer are multiplied by it, to keep the total constant. */
uint32_t transport_scale(const struct transport *transport);
void transport_mark_dirty(struct transport *transport, struct peer_connection *connection);
/* Schedules the connection's remaining frames for the next transport_work() call, after the
 * connection has sent as many bytes as one call allows. */
void transport_flush_later(struct transport *transport, struct peer_connection *connection);
void transport_forget(struct transport *transport, struct peer_connection *connection);
void transport_log_refusal(struct transport *transport, const char *address, const char *reason);

bool transport_send(struct transport *transport, raft_id peer, enum peer_class class,
                    enum connection_lane lane, struct buf *frame);
size_t transport_backlog(struct transport *transport, raft_id peer);
void transport_set_peers(struct transport *transport, const struct store_id *cluster_id,
                         const struct member *members, uint32_t members_count);
void transport_ask(struct transport *transport, const char *peer_address, struct buf *frame);

/* Returns whether fault injection simulates a partition between this node and the node with this
 * client or peer address. */
bool link_is_broken(struct transport *transport, const char *address);

/* ---- the pump, which runs the node on an event loop with its sockets and threads ---- */

enum pump_stage {
    PUMP_RUNNING,
    PUMP_STOPPING,       /* the node finishes its pending work, until a timeout expires */
    PUMP_ENDING_WORKERS, /* the node no longer runs; the worker threads finish their queues */
    PUMP_CLOSING,        /* the libuv handles are being closed */
    PUMP_CLOSED
};

struct pump {
    uint32_t magic;
    enum pump_stage stage;
    uv_loop_t *loop; /* the libuv event loop that runs the node; borrowed from the caller */
    struct node *node;
    void (*on_storage_failure)(void); /* the callback for a fatal storage error; may be NULL */

    /* The following fields schedule the calls of node_turn(), which processes pending events. */
    uv_check_t check; /* the libuv handle that runs the node after each poll for I/O */
    /* The libuv handle that sends frames and sets the timer before each poll. */
    uv_prepare_t prepare;
    uv_idle_t idle; /* a handle that keeps the poll from blocking while work is left */
    uv_poll_t timer;
    int timer_fd;
    bool is_turn_due;
    uint64_t deadline_ns;   /* when the node must run next; UINT64_MAX for never */
    uint64_t armed_ns;      /* when the kernel timer is set to fire; UINT64_MAX if it is not set */
    uint64_t work_since_ns; /* when work began in this event loop iteration; 0 if it has not */
    /* The duration of the next simulated pause of the event loop, for fault injection; 0 if none is
     * requested. */
    uint32_t pause_ms;
    /* The event loop thread's CPU time at the start of this iteration; initially 0. */
    uint64_t cpu_ns;
    uint64_t faults_checked_ns;  /* when the loop thread's major page faults were last counted */
    long loop_blocks_count;      /* the blocks that the loop thread had read from disks by then */
    uint64_t cold_until_ns;      /* the time at which the page cache counts as warm at the latest */
    uint64_t cold_lookups_count; /* the lookups to prefetch before it counts as warm */

    struct job *jobs_free;
    struct completions completions;
    struct log_writer log_writer;
    struct worker flusher;
    struct background background;
    struct worker snapshots;
    struct worker prefetchers[NODE_PREFETCH_JOBS_MAX];
    struct worker *workers[PUMP_WORKERS_COUNT]; /* all of the above */
    uint32_t workers_ended_count;
    uint64_t slow_commits_ns; /* the total time of log commits above PUMP_SLOW_COMMIT_NS */
    uint64_t flushes_ns;      /* the total time of the flushes that have ended */
    uint64_t flush_began_ns;  /* the start of the running flush, or 0 */

    struct transport transport;
    char listening[LISTEN_TEXT_BYTES]; /* the addresses of the listening sockets, for the log */
    struct pump_metrics metrics;

    /* The following fields are used while the node shuts down. */
    /* The function to call once the node has transferred its Raft leaderships to other nodes before
     * a shutdown; NULL unless those leadership transfers are in progress. */
    void (*on_handed_over)(void *context);
    void *on_handed_over_context;
    uv_timer_t stop_timer;
    /* Number of handles, connections and peers that must close before shutdown ends. */
    uint32_t holds_count;
    void (*on_stopped)(void *context);
    void *on_stopped_context;
};

/* pump_hold() counts an object that must be closed before shutdown can complete. pump_release()
 * reports that the object is closed. */
void pump_hold(struct pump *pump);
void pump_release(struct pump *pump);
/* Registers a new libuv handle, embedded in `pump`, that must be closed before shutdown can
 * complete, and points the handle's data at `pump`. */
void pump_hold_handle(struct pump *pump, uv_handle_t *handle);
/* Closes a libuv handle that is embedded in `pump`, if the handle is open. */
void pump_close_handle(struct pump *pump, uv_handle_t *handle);

/* ---- scheduling the node's work (turn.c) ---- */
enum tl_err turns_open(struct pump *pump);
void turns_close(struct pump *pump);
void turns_set_timer(struct pump *pump, uint64_t deadline_ns);
void pump_on_worker_ended(struct pump *pump);
void pump_on_node_stopped(struct pump *pump);

/* ---- prefetching (prefetcher.c) ---- */
/* Implements node_io.is_cold, and updates the metric of the loop thread's major page faults. */
bool pump_is_cold(struct pump *pump);
void pump_on_prefetch_done(struct pump *pump, const struct job *job);

/* ---- the node's I/O callbacks (pump_io.c) ---- */
struct node_io pump_io(struct pump *pump);
void pump_job_release(struct pump *pump, struct job *job);

#endif
