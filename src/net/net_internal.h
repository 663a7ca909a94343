/* net_internal.h - shared by the files of src/net: jobs, threads, connections, peers, the pump.
 *
 * Files:      pump.c      opening, stopping, closing
 *             turn.c      scheduling of the node's turns; the timer; completed jobs
 *             pump_io.c   the node's I/O table
 *             thread.c    a thread that receives no signals
 *             worker.c    a thread with its queue, and the completions for the loop
 *             log_writer.c, flusher.c, background.c, snapshots.c   the work of each thread
 *             transport.c the list of peers, the listening sockets, sending
 *             peer.c      three connections to a peer
 *             connection.c, connection_write.c, connection_tls.c, handshake.c   one TCP connection
 *             admission.c limits for connections before their handshake (admission.h)
 *             resolver.c, address_list.c   the addresses of the peers' names
 *             listener.c  sockets at every address of a host
 *             inquiries.c connections for one inquiry (inquiries.h)
 *             faults.c    injected faults (faults.h)
 * Thread:     the loop thread, except where worker.c, resolver.c and the four thread files differ.
 *
 * The node is called only from callbacks of the loop, and never reentrantly: the functions of its
 * I/O table only queue work, as node.h requires.
 */

#ifndef TL_NET_INTERNAL_H
#define TL_NET_INTERNAL_H

#include <netinet/in.h>
#include <pthread.h>
#include <stdatomic.h>
#include <uv.h>

#include "trilith/base/address.h"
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

/* Starts a thread that blocks all signals but SIGSEGV and SIGBUS, so that the others interrupt the
 * system calls of the loop thread. `name` has at most 15 bytes. Returns TL_ERR_FULL if the system
 * cannot create another thread. */
TL_MUST_CHECK enum tl_err thread_start(pthread_t *out_thread, const char *name,
                                       void *(*run)(void *context), void *context);

/* ---- jobs, which the loop gives to a thread and gets back ---- */

enum job_kind { JOB_LOG_COMMIT, JOB_FLUSH, JOB_LOG_READ, JOB_SNAPSHOT, JOB_WORKER_ENDED };

/* A unit of work for a worker thread. Jobs are pooled in the pump, and only the loop thread
 * acquires and releases them. */
struct job {
    struct job *next;
    enum job_kind kind;
    union {
        /* Each pointer is borrowed from the node until the job's node_on_* call. */
        struct node_log_batch *batch;
        struct node_flush_job *flush;
        struct node_log_read *read;
        struct node_snapshot_job *snapshot;
    };
    enum tl_err err;
    /* For JOB_LOG_COMMIT, the duration of the commit that contained the batch. */
    uint64_t duration_ns;
    struct tl_fault fault; /* set when err is not TL_OK */
};

struct job_list {
    struct job *first;
    struct job *last;
};
void job_list_push(struct job_list *list, struct job *job);
struct job *job_list_pop(struct job_list *list); /* returns NULL if the list is empty */

/* Completed jobs for the loop: one list and one wake-up for all threads. */
struct completions {
    pthread_mutex_t lock;
    struct job_list done; /* guarded by lock */
    uv_async_t async;
};
/* Called by worker threads. Moves all jobs from the list to the completions. */
void completions_post(struct completions *completions, struct job_list *jobs);
void completions_post_one(struct completions *completions, struct job *job);
struct job_list completions_take(struct completions *completions);

struct worker {
    uint32_t magic;
    /* Constant after start. */
    const char *name;
    int niceness; /* the nice value of the worker's thread; 0 to leave it unchanged */
    struct completions *completions;
    /* Executes and posts every job of the list; called on the worker's thread. */
    void (*execute)(struct worker *worker, struct job_list *jobs);
    pthread_t thread;
    /* Shared, guarded by lock. */
    pthread_mutex_t lock;
    pthread_cond_t has_work;
    struct job_list queue;
    bool is_stopping;
    /* Owned by the loop thread. */
    bool is_started;
    /* The JOB_WORKER_ENDED job, which the worker's thread owns and posts as its last completion. */
    struct job ended;
};
void worker_init(struct worker *worker, const char *name, struct completions *completions,
                 void (*execute)(struct worker *worker, struct job_list *jobs));
void worker_deinit(struct worker *worker); /* the worker must be joined or never started */
TL_MUST_CHECK enum tl_err worker_start(struct worker *worker);
void worker_submit(struct worker *worker, struct job *job);
/* Asks the thread to finish its queue and end. JOB_WORKER_ENDED is its last completion; after that
 * worker_join() returns without waiting. */
void worker_stop(struct worker *worker);
void worker_join(struct worker *worker);

/* The maximum number of ops in one commit. It bounds the transaction when batches accumulate
 * because of a slow disk. */
#define LOG_WRITER_OPS_MAX 1024u
_Static_assert(LOG_WRITER_OPS_MAX >= NODE_GROUPS_MAX, "a single batch always fits");

struct log_writer {
    struct worker worker;
    struct log_store *store;   /* borrowed from the node; set before the thread starts */
    _Atomic uint32_t delay_ms; /* injected delay of each commit; 0 if none */
    struct log_op ops[LOG_WRITER_OPS_MAX];
};
void log_writer_execute(struct worker *worker, struct job_list *jobs);
void flusher_execute(struct worker *worker, struct job_list *jobs);

#define SNAPSHOTS_NICENESS 5
void snapshots_execute(struct worker *worker, struct job_list *jobs);

#define PUMP_WORKERS_COUNT 4u

struct background {
    struct worker worker;
    /* Owned; created before the thread starts, destroyed before node_close(). */
    struct log_reader *reader;
};
void background_execute(struct worker *worker, struct job_list *jobs);

/* ---- names (resolver.c, address_list.c) ---- */

#define ADDRESS_LIST_MAX 8u
#define ENDPOINTS_MAX 64u /* members, nodes of the view, and a few nodes that are to be added */
#define ENDPOINT_FRESH_NS 1000000000ull /* a name is not resolved again within this time */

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
    uint64_t looked_up_ns;      /* when the last lookup ended; 0 before the first */
    struct address_list list;   /* the result of the last successful lookup */
    union socket_address first; /* the address to try first, if the list contains it */
    uint32_t users_count;       /* number of connections that use this endpoint */
    uint64_t used_ns;
};

struct resolver {
    struct mailbox *mailbox; /* completed lookups; shared with the lookup threads */
    uv_async_t async;
    uint32_t endpoints_count;
    struct endpoint *endpoints[ENDPOINTS_MAX]; /* owned */
};

struct transport;
void resolver_open(struct transport *transport);
void resolver_close(struct transport *transport); /* all connections must be closed first */
/* Returns the endpoint of a HOST:PORT, which the caller must release, and starts a lookup unless
 * one is running or has just ended. If is_looking_up is set, connections_on_looked_up() is called
 * later. Returns NULL if the text is not a HOST:PORT, or too many endpoints are in use. */
struct endpoint *endpoint_acquire(struct resolver *resolver, const char *text);
void endpoint_release(struct endpoint *endpoint);
/* These functions report whether the expected node has replied at this address. The next attempt
 * begins with the same address after a success, and with the next address after a failure. */
void endpoint_worked(struct endpoint *endpoint, const union socket_address *address);
void endpoint_failed(struct endpoint *endpoint, const union socket_address *address);
/* Continues the connections that wait for the endpoint's addresses. */
void connections_on_looked_up(struct transport *transport, const struct endpoint *endpoint);

/* ---- one TCP connection (connection.c, connection_write.c, handshake.c) ---- */

enum connection_purpose {
    CONNECTION_ACCEPTED, /* opened by another node, which is unknown until its hello arrives */
    CONNECTION_LINK,     /* opened by this node, for a link */
    CONNECTION_ASK,      /* opened by this node, to send a bootstrap message */
    CONNECTION_PROBE,    /* opened by this node, to test whether the peer's process listens */
    CONNECTION_INQUIRY,  /* opened by this node, for an inquiry */
};

/*
 *   RESOLVING --> CONNECTING --> GREETING --> UP
 *                                   ^  \        \          any --> CLOSING --> freed
 *                        accept ----'   `--> DRAINING: sending a bootstrap or inquiry reply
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
    END_LOST,     /* closed, reset, timed out, unreachable */
    END_REFUSED,  /* refused at every reachable address: no process listens */
    END_REJECTED, /* closed by this node because of what the peer has sent */
    END_DONE,     /* closed normally after its exchange */
};

/* The kernel accepts no further bytes while this many are not sent (TCP_NOTSENT_LOWAT). */
#define CONNECTION_UNSENT_BYTES (64u * 1024u)
#define CONNECTION_RECEIVE_BYTES (128u * 1024u)
/* A larger receive buffer is freed when it is empty. */
#define CONNECTION_RECEIVE_KEPT_BYTES (1024u * 1024u)
/* Largest payload before the hello: bounds the memory that an unknown node can use. */
#define CONNECTION_STRANGER_BYTES_MAX (64u * 1024u)

/* A frame that is still arriving shows that its sender is alive, but only for a limited time: this
 * long, plus the time that its bytes take at the minimum rate of 1 Mbit/s. */
#define CONNECTION_PARTIAL_NS 1000000000ull
#define CONNECTION_PARTIAL_BYTES_PER_S (128u * 1024u)

struct link;
struct peer;

/* The two send queues of a connection. Each is sent in FIFO order. Frames of the urgent lane
 * overtake those of the other lane, also between the parts of a large frame. */
enum connection_lane { LANE_URGENT = 0, LANE_IN_ORDER = 1 };
#define CONNECTION_LANES_COUNT 2u

/* A ring of owned frames. */
struct lane {
    struct buf **frames;
    uint32_t first;
    uint32_t count;
    size_t bytes;  /* total size of the frames */
    size_t offset; /* bytes of the first frame that completed pieces have sent */
};

/* Bytes that must be sent without interruption: the rest of a lane's first frame, or a part of it
 * with a header of its own. */
struct piece {
    enum connection_lane lane;
    const uint8_t *data; /* points into the frame */
    size_t bytes;        /* size of `data`; 0 if there is no piece */
    size_t head_bytes;   /* size of `head`; 0 if the piece has no header of its own */
    size_t sent;         /* bytes of `head` and `data` that have been sent */
    uint8_t head[FRAME_HEADER_BYTES];
};

struct connection {
    uint32_t magic;
    enum connection_purpose purpose;
    enum connection_state state;
    struct transport *transport; /* borrowed; outlives the connection */
    struct link *link;           /* the link that uses or is opening this connection, or NULL */
    struct peer *probed;         /* the peer that a CONNECTION_PROBE tests; NULL once closed */
    /* The address to connect to, or the remote host of an accepted connection. */
    char address[ADDRESS_BYTES_MAX];
    struct connection *next; /* next connection in transport->connections */
    struct connection *previous;
    struct buf *greeting; /* the bootstrap message or inquiry to send; owned until it is queued */
    uint64_t inquiry_id;
    uint32_t features; /* the feature bits that both sides support; valid when UP */
    uint64_t up_since_ns;
    bool is_silenced; /* true if an injected fault (faults.c) drops all of its frames */
    /* The entry in transport->strangers of an accepted connection that is not UP yet. */
    struct admission_entry stranger;
    struct tls *tls;   /* owned; NULL for plaintext */
    bool is_successor; /* true if it is opened to replace the link's current connection */
    /* True if the peer has sent its last frame and continues on a successor. */
    bool has_peer_finished;

    /* Fields for connections that this node opens. */
    struct endpoint *endpoint; /* borrowed from the resolver until CLOSING; NULL if accepted */
    struct address_list addresses;
    uint32_t first;       /* index of the address that is tried first */
    uint32_t tried_count; /* addresses tried, the present one included */
    bool is_refused;      /* true if an address has refused the connection */
    bool is_lost;         /* true if an attempt has failed in another way, such as a timeout */

    /* State for libuv. users_count is the number of open handles, and the connection is freed when
     * it reaches 0. The connect and write requests end before the close callback of their
     * stream. */
    uint32_t users_count;
    bool has_tcp; /* true while `tcp` is open */
    uv_tcp_t tcp;
    uv_timer_t deadline;
    uv_connect_t connect_request;
    uv_write_t write_request;

    /* Receiving: bytes [0, received_count) of the buffer are not yet handled. */
    bool has_received;
    uint8_t *received;
    size_t received_capacity;
    size_t received_count;
    size_t received_needed;
    struct reassembly reassembly;
    uint64_t partial_since_ns; /* when the incomplete frame began to arrive; 0 if there is none */
    uint64_t partial_bytes;    /* bytes received since partial_since_ns */
    uint64_t read_turn;        /* the value of transport->turn at the last read */
    size_t read_bytes;         /* bytes read during read_turn */
    bool is_read_held;         /* true while reading is paused; see connection_hold_reads() */

    /* Sending. */
    struct lane lanes[CONNECTION_LANES_COUNT];
    struct piece piece;  /* the piece that is partly sent, if any */
    bool is_writing;     /* true while libuv is sending the rest of `piece` or `records` */
    struct buf *records; /* the output of TLS that libuv is sending; otherwise NULL */
    bool is_dirty;       /* true if listed in transport->dirty or dirty_later */
    struct connection *next_dirty;
};

struct connection *connection_create(struct transport *transport, enum connection_purpose purpose,
                                     const char *address);
/* Starts to resolve and connect. May end the connection before it returns. */
void connection_start(struct connection *connection);
/* Starts to connect after the DNS lookup that the connection waited for has ended. */
void connection_on_looked_up(struct connection *connection);
/* Reports that the expected node has replied. Later attempts begin with this connection's
 * address. */
void connection_worked(struct connection *connection);
/* Reports that another node has replied. The next attempt begins with the name's next address. */
void connection_wrong_node(struct connection *connection);
/* Accepts the pending connection of the listener. */
void connection_accept(struct transport *transport, uv_stream_t *listener);
/* Closes the connection without notifying its link, its peer or the node. */
void connection_close(struct connection *connection);
/* Simulates a broken link: drops all frames in both directions from now on, and ends the connection
 * with END_LOST after PUMP_USER_TIMEOUT_MS. */
void connection_silence(struct connection *connection);
/* Closes the connection, and notifies its link, its peer, or the caller that waits for a reply. */
void connection_end(struct connection *connection, enum connection_end how);
/* Ends the connection because of what the other side has sent. Increments `counter` unless it is
 * NULL, and logs the reason at a limited rate. */
void connection_reject(struct connection *connection, uint64_t *counter, const char *reason);
void connection_check(const struct connection *connection);

/* Resumes reading if is_read_held is set. May end the connection. */
void connection_resume_reads(struct connection *connection);
/* Continues a handshake that has waited in transport->strangers. May end the connection. */
void connection_resume_handshake(struct connection *connection);
/* Stops reading until connection_resume_reads(). */
void connection_hold_reads(struct connection *connection);
/* Grows the buffer of received bytes to at least this capacity. */
void connection_reserve(struct connection *connection, size_t capacity);
/* Ends the connection like a lost one after this time, unless it has ended before. */
void connection_set_deadline(struct connection *connection, uint64_t timeout_ms);
/* Queues a sealed frame for the next connection_flush(), and takes ownership of the frame. Returns
 * false, and drops the frame, if the queue is full. */
bool connection_queue(struct connection *connection, enum connection_lane lane, struct buf *frame);
/* Returns the number of unsent bytes in LANE_IN_ORDER. */
size_t connection_backlog(const struct connection *connection);
/* Sends queued frames. May end the connection. */
void connection_flush(struct connection *connection);
void connection_queue_clear(struct connection *connection);
/* Returns whether the kernel has accepted all frames that were queued. */
bool connection_is_flushed(const struct connection *connection);

/* Starts TLS on a connection that this node has opened, if the node has a secret. May end the
 * connection. */
void connection_tls_begin(struct connection *connection);
/* Adds `count` newly read bytes to the received bytes, and decrypts them if the connection uses
 * TLS. May end the connection. */
void connection_take_bytes(struct connection *connection, size_t count);
/* Continues the TLS handshake, and decrypts the session's pending input into the received bytes.
 * May end the connection. */
void connection_tls_continue(struct connection *connection);
/* Returns the line of the secret file that the connection uses. Its handshake must be complete. */
enum credentials_line connection_line(const struct connection *connection);
void connection_reject_secret(struct connection *connection);

/* Starts the handshake on a new TCP connection: sends the hello, bootstrap message or inquiry. */
void handshake_begin(struct connection *connection);
/* Handles a complete frame, which has passed its checksum, before the connection is up. */
void handshake_on_frame(struct connection *connection, enum frame_type type, struct bytes payload);
/* Queues the final hello, which marks the end of a replaced connection. Returns false if the queue
 * is full. */
bool handshake_finish(struct connection *connection);

/* inquiries.c. These functions handle an inquiry, its reply, and the end of a connection that has
 * got no reply. */
void inquiry_on_frame(struct connection *connection, struct bytes payload);
void inquiry_on_reply(struct connection *connection, struct bytes payload);
void inquiry_on_lost(const struct connection *connection);

/* ---- peers (peer.c) ---- */

/* When a connection that was up for at least this long is lost, the next attempt is made at once.
 * Otherwise the back-off applies, because such connections may end again right after the hello. */
#define LINK_SETTLED_NS 1000000000ull

struct link {
    uint32_t magic;
    enum peer_class class;
    struct peer *peer;
    struct connection *connection; /* the connection that is UP, or NULL */
    struct connection *attempt;    /* a connection that this node is opening, or NULL */
    /* The still open connection that `connection` has replaced, or NULL; see peer.c. */
    struct connection *predecessor;
    uv_timer_t backoff;
    uint32_t backoff_ms; /* the delay before the next connection attempt */
    bool is_refusal_reported;
};

struct peer {
    struct transport *transport; /* borrowed; outlives the peer */
    struct member member;
    raft_id id;
    /* True if this node has the smaller store id, and so opens the connections. */
    bool is_connector;
    bool is_removed;
    bool lacks_inquiries; /* true if the peer's last hello lacked HELLO_FEATURE_INQUIRY */
    uint32_t timers_open_count;
    struct connection *probe;
    struct link links[PEER_CLASSES_COUNT];
};

struct peer *peer_create(struct transport *transport, const struct member *member);
/* Closes the peer's connections, notifies the node of those that were up, and frees the peer later.
 */
void peer_destroy(struct peer *peer);
/* Makes a connection the link's current one after its handshake. With `is_successor`, both sides
 * have agreed that it replaces the previous connection without losing frames. */
void link_on_up(struct link *link, struct connection *connection, bool is_successor);
/* Returns whether the link's connection can be replaced by a successor now. */
bool link_accepts_successor(const struct link *link);
/* Opens a replacement for the link's connection if this node has opened that connection and it does
 * not use the first line of the secret file. */
void link_maybe_renew(struct link *link);
/* Returns whether the connection's received frames must wait, because frames may still arrive on
 * the connection that it has replaced. */
bool link_holds_back(const struct connection *connection);
/* Records that the peer has sent its last frame on the connection. Returns false if no successor is
 * expected. */
bool link_on_peer_finished(struct link *link, struct connection *connection);
/* Closes the link's replaced connection if both sides have sent their last frames. */
void link_maybe_retire(struct link *link);
/* Handles the end of the link's connection, or of an attempt to connect. */
void link_on_end(struct link *link, struct connection *connection, enum connection_end how);
void peer_on_probe_end(struct peer *peer, enum connection_end how);

/* ---- the transport (transport.c) ---- */

struct broken_links {
    uint32_t count;
    struct member members[RAFT_MEMBERS_MAX];
};

struct transport {
    uint32_t magic;
    struct pump *pump;
    uv_loop_t *loop;
    struct node *node;                     /* NULL until node_open() has returned */
    const struct credentials *credentials; /* NULL if the node has no secret file */
    struct resolver resolver;
    uint32_t listeners_count;
    uv_tcp_t listeners[LISTEN_SOCKETS_MAX];
    bool is_closing;

    struct store_id self;
    struct store_id cluster_id; /* zero until the node belongs to a cluster */
    /* The members of the last transport_set_peers(). transport_work() applies a change. */
    bool is_members_changed;
    uint32_t members_count;
    struct member members[RAFT_MEMBERS_MAX];

    uint32_t peers_count;
    struct peer *peers[RAFT_MEMBERS_MAX]; /* owned */

    struct connection *connections; /* list of all connections that are not CLOSING */
    uint64_t turn;                  /* number of calls of transport_work() */
    bool has_held_reads;            /* true if some connection may have is_read_held set */
    struct connection *dirty;       /* connections with frames to send */
    /* Connections that have reached their send limit for this turn. */
    struct connection *dirty_later;
    struct admission strangers;
    struct connection *asks; /* ASK connections to be started; linked by next_dirty */

    uint64_t refusal_logged_ns;
    uint64_t refusals_unlogged_count;

    struct inquiry_handlers inquiries;

    struct broken_links broken;
    /* The nodes of --view and --join, which a fault can name before there are members. */
    uint32_t view_count;
    struct member view[RAFT_MEMBERS_MAX + 1];
};

/* Starts to accept peer connections; the node must be open. Takes ownership of the sockets, or of
 * some of them if it fails. */
TL_MUST_CHECK enum tl_err transport_start(struct transport *transport,
                                          struct listen_sockets *sockets);
void transport_close(struct transport *transport);
/* Connects to new peers, and sends bootstrap messages and frames. Called after each turn of the
 * node. */
void transport_work(struct transport *transport);
/* Called once in each turn of the loop: continues the handshakes that have waited. */
void transport_resume_handshakes(struct transport *transport);
void transport_apply_secrets(struct transport *transport); /* see pump_apply_secrets() */
struct peer *transport_find(struct transport *transport, raft_id id);
void transport_mark_dirty(struct transport *transport, struct connection *connection);
/* Schedules another flush in the next turn, for a connection that has reached its send limit. */
void transport_flush_later(struct transport *transport, struct connection *connection);
void transport_forget(struct transport *transport, struct connection *connection);
void transport_log_refusal(struct transport *transport, const char *address, const char *reason);

bool transport_send(struct transport *transport, raft_id peer, enum peer_class class,
                    enum connection_lane lane, struct buf *frame);
size_t transport_backlog(struct transport *transport, raft_id peer);
void transport_set_peers(struct transport *transport, const struct store_id *cluster_id,
                         const struct member *members, uint32_t members_count);
void transport_ask(struct transport *transport, const char *peer_address, struct buf *frame);

/* Returns whether fault injection (faults.c) has broken the link to the node with this address or
 * peer address. */
bool link_is_broken(struct transport *transport, const char *address);

/* ---- the pump ---- */

enum pump_stage {
    PUMP_RUNNING,
    PUMP_DRAINING,       /* the node finishes its work, until the timeout */
    PUMP_ENDING_WORKERS, /* no more turns; the threads finish their queues */
    PUMP_CLOSING,        /* the handles are being closed */
    PUMP_CLOSED
};

struct pump {
    uint32_t magic;
    enum pump_stage stage;
    uv_loop_t *loop; /* borrowed from the caller */
    struct node *node;
    void (*on_storage_failure)(void); /* may be NULL */

    /* Turns. */
    uv_check_t check;     /* the handle that runs a turn after the poll */
    uv_prepare_t prepare; /* the handle that sends frames and sets the timer before the poll */
    uv_idle_t idle;       /* a handle that keeps the poll from blocking while work is left */
    uv_poll_t timer;
    int timer_fd;
    bool is_turn_due;
    uint64_t deadline_ns;   /* when the node needs its next turn; UINT64_MAX for never */
    uint64_t armed_ns;      /* when timer_fd fires; <= deadline_ns, or UINT64_MAX if unarmed */
    uint64_t work_since_ns; /* when the work of this loop turn began; 0 if it has not */
    uint32_t pause_ms;      /* injected sleep of the loop before its next poll; 0 if none */
    uint64_t cpu_ns; /* CPU time of the loop thread when this turn began; 0 before the first */

    struct job *jobs_free;
    struct completions completions;
    struct log_writer log_writer;
    struct worker flusher;
    struct background background;
    struct worker snapshots;
    uint32_t workers_ended_count;

    struct transport transport;
    char listening[LISTEN_TEXT_BYTES]; /* the addresses of the listening sockets, for the log */
    struct pump_metrics metrics;

    /* Stopping. */
    void (*on_handed_over)(void *context); /* NULL unless pump_hand_over() is in progress */
    void *on_handed_over_context;
    uv_timer_t stop_timer;
    uint32_t holds_count; /* number of open handles of the pump, connections and peers */
    void (*on_stopped)(void *context);
    void *on_stopped_context;
};

/* pump_hold() registers an object that has to be closed before on_stopped is called. pump_release()
 * reports that the object is closed. */
void pump_hold(struct pump *pump);
void pump_release(struct pump *pump);
/* Calls pump_hold() for a new handle that is a field of the pump, and sets its data to the pump. */
void pump_hold_handle(struct pump *pump, uv_handle_t *handle);
/* Closes a handle of the pump, unless it is not open. */
void pump_close_handle(struct pump *pump, uv_handle_t *handle);

/* turn.c */
TL_MUST_CHECK enum tl_err turns_open(struct pump *pump);
void turns_close(struct pump *pump);
void turns_set_timer(struct pump *pump, uint64_t deadline_ns);
void pump_on_worker_ended(struct pump *pump);
void pump_on_drained(struct pump *pump);

/* pump_io.c */
struct node_io pump_io(struct pump *pump);
void pump_job_release(struct pump *pump, struct job *job);
uint64_t clock_boottime_ns(void);
uint64_t clock_thread_cpu_ns(void); /* the calling thread's CPU time */

#endif
