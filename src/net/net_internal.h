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
 * The node is called only from callbacks of the loop and from pump_work(), never while it executes
 * another call: its I/O table only queues, as node.h requires.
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

/* Starts a thread that receives only the signals of its own faults. The others are for the loop
 * thread, whose system calls they interrupt. `name` has at most 15 bytes. TL_ERR_FULL: the system
 * cannot create another thread. */
TL_MUST_CHECK enum tl_err thread_start(pthread_t *out_thread, const char *name,
                                       void *(*run)(void *context), void *context);

/* ---- jobs, which the loop gives to a thread and gets back ---- */

enum job_kind { JOB_LOG_COMMIT, JOB_FLUSH, JOB_LOG_READ, JOB_SNAPSHOT, JOB_WORKER_ENDED };

/* Pooled in the pump; acquired and released by the loop thread only. */
struct job {
    struct job *next;
    enum job_kind kind;
    union {
        struct node_log_batch *batch; /* all four: the node's, borrowed until its node_on_* call */
        struct node_flush_job *flush;
        struct node_log_read *read;
        struct node_snapshot_job *snapshot;
    };
    enum tl_err err;
    uint64_t duration_ns;  /* JOB_LOG_COMMIT: of the commit that contained it */
    struct tl_fault fault; /* set when err is not TL_OK */
};

struct job_list {
    struct job *first;
    struct job *last;
};
void job_list_push(struct job_list *list, struct job *job);
struct job *job_list_pop(struct job_list *list); /* NULL: empty */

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
    int niceness; /* of its thread, on top of the process's */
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
    /* Owned by the worker's thread, which posts it last. */
    struct job ended;
};
void worker_init(struct worker *worker, const char *name, struct completions *completions,
                 void (*execute)(struct worker *worker, struct job_list *jobs));
void worker_deinit(struct worker *worker); /* it was never started, or is joined */
TL_MUST_CHECK enum tl_err worker_start(struct worker *worker);
void worker_submit(struct worker *worker, struct job *job);
/* Asks the thread to finish its queue and end. JOB_WORKER_ENDED is its last completion; after that
 * worker_join() returns without waiting. */
void worker_stop(struct worker *worker);
void worker_join(struct worker *worker);

/* Ops of one commit: bounds the transaction when batches accumulate because of a slow disk. */
#define LOG_WRITER_OPS_MAX 1024u
_Static_assert(LOG_WRITER_OPS_MAX >= NODE_GROUPS_MAX, "a single batch always fits");

struct log_writer {
    struct worker worker;
    struct log_store *store;   /* the node's, set before start */
    _Atomic uint32_t delay_ms; /* a fault: added to the duration of each commit; 0: none */
    struct log_op ops[LOG_WRITER_OPS_MAX];
};
void log_writer_execute(struct worker *worker, struct job_list *jobs);
void flusher_execute(struct worker *worker, struct job_list *jobs);

#define SNAPSHOTS_NICENESS 5
void snapshots_execute(struct worker *worker, struct job_list *jobs);

#define PUMP_WORKERS_COUNT 4u

struct background {
    struct worker worker;
    struct log_reader *reader; /* owned; made before start, destroyed before node_close() */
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
/* getaddrinfo(): any thread; waits for name servers. 0, or its error. */
int address_list_resolve(const char *host, uint16_t port, int flags, struct address_list *out_list);

/* A HOST:PORT to connect to. */
struct endpoint {
    char text[ADDRESS_BYTES_MAX];
    struct address address;
    bool is_literal; /* needs no look-up */
    bool is_looking_up;
    uint64_t looked_up_ns;      /* when the last look-up ended; 0: none has */
    struct address_list list;   /* of the last successful look-up */
    union socket_address first; /* is tried first if the list contains it */
    uint32_t users_count;       /* connections */
    uint64_t used_ns;
};

struct resolver {
    struct mailbox *mailbox; /* completed look-ups; shared with their threads */
    uv_async_t async;
    uint32_t endpoints_count;
    struct endpoint *endpoints[ENDPOINTS_MAX]; /* owned */
};

struct transport;
void resolver_open(struct transport *transport);
void resolver_close(struct transport *transport); /* no connection is left */
/* Returns the endpoint of a HOST:PORT, to be released by the caller, and starts a look-up unless
 * one is under way or has just ended. If is_looking_up is set, connections_on_looked_up() follows.
 * NULL: not a HOST:PORT, or too many endpoints are in use. */
struct endpoint *endpoint_acquire(struct resolver *resolver, const char *text);
void endpoint_release(struct endpoint *endpoint);
/* The expected node has answered at this address, which is then tried first; or it has not, and the
 * next address is tried first. */
void endpoint_worked(struct endpoint *endpoint, const union socket_address *address);
void endpoint_failed(struct endpoint *endpoint, const union socket_address *address);
/* Continues the connections that wait for the endpoint's addresses. */
void connections_on_looked_up(struct transport *transport, const struct endpoint *endpoint);

/* ---- one TCP connection (connection.c, connection_write.c, handshake.c) ---- */

enum connection_purpose {
    CONNECTION_ACCEPTED, /* from an unknown node, until its hello names a link */
    CONNECTION_LINK,     /* opened by this node, for a link */
    CONNECTION_ASK,      /* opened by this node, for a birth note */
    CONNECTION_PROBE,    /* tests whether a process listens at the peer's address */
    CONNECTION_INQUIRY,  /* opened by this node, for an inquiry */
};

/*
 *   RESOLVING --> CONNECTING --> GREETING --> UP
 *                                   ^  \        \          any --> CLOSING --> freed
 *                        accept ----'   `--> DRAINING: the reply to a birth note or inquiry is sent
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
    END_DONE,     /* its purpose is fulfilled */
};

/* The kernel accepts no further bytes while this many are not sent (TCP_NOTSENT_LOWAT). */
#define CONNECTION_UNSENT_BYTES (64u * 1024u)
#define CONNECTION_RECEIVE_BYTES (128u * 1024u)
#define CONNECTION_RECEIVE_KEPT_BYTES (1024u * 1024u) /* a larger buffer is freed when idle */
/* Largest payload before the hello: bounds the memory that an unknown node can use. */
#define CONNECTION_STRANGER_BYTES_MAX (64u * 1024u)

/* A frame that is still arriving shows that its sender is alive, but only for a limited time: this
 * long, plus the time that its bytes take at the minimum rate of 1 Mbit/s. */
#define CONNECTION_PARTIAL_NS 1000000000ull
#define CONNECTION_PARTIAL_BYTES_PER_S (128u * 1024u)

struct link;
struct peer;

/* Frames of a lane are sent in the order in which they were queued. Frames of the urgent lane are
 * sent between the frames, and parts of frames, of the other lane. */
enum connection_lane { LANE_URGENT = 0, LANE_IN_ORDER = 1 };
#define CONNECTION_LANES_COUNT 2u

/* A ring of owned frames. */
struct lane {
    struct buf **frames;
    uint32_t first;
    uint32_t count;
    size_t bytes;  /* of all of them */
    size_t offset; /* bytes of the first frame that were sent, in whole pieces */
};

/* Bytes that must be sent without interruption: the rest of a lane's first frame, or a part of it
 * with a header of its own. */
struct piece {
    enum connection_lane lane;
    const uint8_t *data; /* in the frame */
    size_t bytes;        /* of data; 0: there is no piece */
    size_t head_bytes;   /* 0: no header of its own */
    size_t sent;         /* of header and data */
    uint8_t head[FRAME_HEADER_BYTES];
};

struct connection {
    uint32_t magic;
    enum connection_purpose purpose;
    enum connection_state state;
    struct transport *transport;     /* outlives it */
    struct link *link;               /* LINK always; ACCEPTED when UP; the link clears it */
    struct peer *probed;             /* PROBE; the peer clears it */
    char address[ADDRESS_BYTES_MAX]; /* to connect to; ACCEPTED: of the other side */
    struct connection *next;         /* in transport->connections */
    struct connection *previous;
    struct buf *greeting; /* ASK, INQUIRY: the question, owned until it is queued */
    uint64_t inquiry_id;
    uint32_t features; /* UP: of both sides */
    uint64_t up_since_ns;
    bool is_silenced;                /* its link is broken (faults.c): all frames are dropped */
    struct admission_entry stranger; /* ACCEPTED, until it is UP: in transport->strangers */
    struct tls *tls;                 /* owned; NULL: plaintext */
    bool is_successor;               /* LINK: it is to take over from the link's connection */
    bool has_peer_finished;          /* UP: the peer sends further frames on a successor */

    /* Connections that this node opens. */
    struct endpoint *endpoint; /* the resolver's, until CLOSING; NULL: ACCEPTED */
    struct address_list addresses;
    uint32_t first;       /* place of the address that is tried first */
    uint32_t tried_count; /* addresses tried, the present one included */
    bool is_refused;      /* an address has refused the connection */
    bool is_lost;         /* an attempt has failed in another way, such as a timeout */

    /* libuv's. Freed when users_count is 0: open handles. The connect and write requests end before
     * the close callback of their stream. */
    uint32_t users_count;
    bool has_tcp; /* open */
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
    uint64_t partial_since_ns; /* when the incomplete frame began to arrive; 0: there is none */
    uint64_t partial_bytes;    /* that have arrived since */
    uint64_t read_turn;        /* turn of the last read (struct transport) */
    size_t read_bytes;         /* read in that turn */
    bool is_read_held;         /* its limit is reached: nothing is read before the next turn */

    /* Sending. */
    struct lane lanes[CONNECTION_LANES_COUNT];
    struct piece piece;  /* begun and not completely sent */
    bool is_writing;     /* libuv is sending the rest of it, or of `records` */
    struct buf *records; /* the output of TLS that libuv is sending; otherwise NULL */
    bool is_dirty;       /* in transport->dirty */
    struct connection *next_dirty;
};

struct connection *connection_create(struct transport *transport, enum connection_purpose purpose,
                                     const char *address);
/* Starts to resolve and connect. May end the connection before it returns. */
void connection_start(struct connection *connection);
/* The look-up that the connection waited for has ended. */
void connection_on_looked_up(struct connection *connection);
/* The expected node has answered: its address is tried first from now on. */
void connection_worked(struct connection *connection);
/* The wrong one has: the next address of the name is. */
void connection_misled(struct connection *connection);
/* Takes the pending connection of the listener. */
void connection_accept(struct transport *transport, uv_stream_t *listener);
/* Closes the connection without a notification. */
void connection_close(struct connection *connection);
/* Drops all frames in both directions from now on. The connection later ends like a lost one. */
void connection_silence(struct connection *connection);
/* Closes the connection and notifies its link or peer, or the node that waits for an answer. */
void connection_end(struct connection *connection, enum connection_end how);
/* connection_end(), because of what the other side has sent; counted, and logged at a limited rate.
 */
void connection_reject(struct connection *connection, uint64_t *counter, const char *reason);
void connection_check(const struct connection *connection);

/* Continues to read if is_read_held. May end the connection. */
void connection_read_on(struct connection *connection);
/* Continues a handshake that has waited in transport->strangers. May end the connection. */
void connection_resume_handshake(struct connection *connection);
/* Stops reading until connection_read_on(). */
void connection_hold_reads(struct connection *connection);
/* Grows the buffer of received bytes to at least this capacity. */
void connection_reserve(struct connection *connection, size_t capacity);
/* Ends the connection like a lost one after this time, unless it has ended before. */
void connection_set_deadline(struct connection *connection, uint64_t timeout_ms);
/* Queues a sealed frame for the next connection_flush(). Takes it in any case; false: no room, and
 * the frame is dropped. */
bool connection_queue(struct connection *connection, enum connection_lane lane, struct buf *frame);
/* Unsent bytes of LANE_IN_ORDER. */
size_t connection_backlog(const struct connection *connection);
/* Sends queued frames. May end the connection. */
void connection_flush(struct connection *connection);
void connection_queue_clear(struct connection *connection);
/* Returns whether the kernel has accepted all frames that were queued. */
bool connection_is_flushed(const struct connection *connection);

/* The next three functions may end the connection. This one starts TLS on a connection that this
 * node has opened, if the node has a secret. */
void connection_tls_begin(struct connection *connection);
/* Adds the plaintext of the `count` bytes that have arrived after the received ones. */
void connection_take_bytes(struct connection *connection, size_t count);
/* Continues the handshake, and adds the plaintext of the bytes that the session was fed. */
void connection_tls_continue(struct connection *connection);
/* Returns the line of the secret file that the connection depends on. Its handshake is complete. */
enum credentials_line connection_line(const struct connection *connection);
void connection_reject_secret(struct connection *connection);

/* Starts the handshake on a new TCP connection: sends the hello or the birth note. */
void handshake_begin(struct connection *connection);
/* Handles a complete frame, which has passed its checksum, before the connection is up. */
void handshake_on_frame(struct connection *connection, enum frame_type type, struct bytes payload);
/* Queues the hello that is the last frame of a connection with a successor. false: no room. */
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
    struct connection *connection;  /* UP, or NULL */
    struct connection *attempt;     /* opened by this node and not up yet, or NULL */
    struct connection *predecessor; /* UP and replaced by `connection`, or NULL; see peer.c */
    uv_timer_t backoff;
    uint32_t backoff_ms; /* before the next attempt */
    bool is_refusal_reported;
};

struct peer {
    struct transport *transport; /* outlives it */
    struct member member;
    raft_id id;
    bool is_connector; /* this node has the smaller store id, and opens the connections */
    bool is_removed;
    bool lacks_inquiries; /* its last hello had no HELLO_FEATURE_INQUIRY */
    uint32_t timers_open_count;
    struct connection *probe;
    struct link links[PEER_CLASSES_COUNT];
};

struct peer *peer_create(struct transport *transport, const struct member *member);
/* Closes the peer's connections, notifies the node of those that were up, and frees the peer later.
 */
void peer_destroy(struct peer *peer);
/* is_successor: both sides let the connection take over from the link's present one. */
void link_on_up(struct link *link, struct connection *connection, bool is_successor);
/* Returns whether a successor of the link's connection may come up now. */
bool link_accepts_successor(const struct link *link);
/* Opens a successor if this node has opened the link's connection with an outdated line. */
void link_maybe_renew(struct link *link);
/* Returns whether the frames of a connection have to wait for those of its predecessor. */
bool link_holds_back(const struct connection *connection);
/* The peer has sent its last frame on the connection. false: no successor is expected. */
bool link_on_peer_finished(struct link *link, struct connection *connection);
/* Closes the predecessor if both sides have sent their last frames. */
void link_maybe_retire(struct link *link);
/* The link's connection or attempt has ended. */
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
    const struct credentials *credentials; /* NULL: the node has no secret file */
    struct resolver resolver;
    uint32_t listeners_count;
    uv_tcp_t listeners[LISTEN_SOCKETS_MAX];
    bool is_closing;

    struct store_id self;
    struct store_id cluster_id; /* zero: no cluster yet */
    /* From the last set_peers; transport_work() applies it. */
    bool is_members_changed;
    uint32_t members_count;
    struct member members[RAFT_MEMBERS_MAX];

    uint32_t peers_count;
    struct peer *peers[RAFT_MEMBERS_MAX]; /* owned */

    struct connection *connections; /* all that are not CLOSING */
    uint64_t turn;                  /* counts calls of transport_work() */
    bool has_held_reads;            /* is_read_held may be set in a connection */
    struct connection *dirty;       /* connections with frames to send */
    struct connection *dirty_later; /* ... that have reached their limit of this turn */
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

/* Starts the transport when the node is open. Takes the sockets, or some of them if it fails. */
TL_MUST_CHECK enum tl_err transport_start(struct transport *transport,
                                          struct listen_sockets *sockets);
void transport_close(struct transport *transport);
/* Called after each turn of the node: connects to new peers, sends birth notes and frames. */
void transport_work(struct transport *transport);
/* Called once in each turn of the loop: continues the handshakes that have waited. */
void transport_resume_handshakes(struct transport *transport);
void transport_apply_secrets(struct transport *transport); /* see pump_apply_secrets() */
struct peer *transport_find(struct transport *transport, raft_id id);
void transport_mark_dirty(struct transport *transport, struct connection *connection);
/* Marks a connection whose flush has reached its limit: it continues in the next turn. */
void transport_flush_later(struct transport *transport, struct connection *connection);
void transport_forget(struct transport *transport, struct connection *connection);
void transport_log_refusal(struct transport *transport, const char *address, const char *reason);

bool transport_send(struct transport *transport, raft_id peer, enum peer_class class,
                    enum connection_lane lane, struct buf *frame);
size_t transport_backlog(struct transport *transport, raft_id peer);
void transport_set_peers(struct transport *transport, const struct store_id *cluster_id,
                         const struct member *members, uint32_t members_count);
void transport_ask(struct transport *transport, const char *peer_address, struct buf *frame);

/* faults.c. Whether the link to the node with this address or peer address is broken. */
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
    uv_loop_t *loop; /* the caller's */
    struct node *node;
    void (*on_storage_failure)(void); /* may be NULL */

    /* Turns. */
    uv_check_t check;     /* after the poll: runs a turn for its events */
    uv_prepare_t prepare; /* before the poll: sends frames and sets the timer */
    uv_idle_t idle;       /* active only while work is left: keeps the poll from blocking */
    uv_poll_t timer;
    int timer_fd;
    bool is_turn_due;
    uint64_t deadline_ns;   /* the node's; UINT64_MAX: none */
    uint64_t armed_ns;      /* of timer_fd; <= deadline_ns or UINT64_MAX */
    uint64_t work_since_ns; /* start of this loop turn's work; 0: none yet */
    uint32_t pause_ms;      /* a fault: the loop sleeps for this time before it polls; 0: none */
    uint64_t cpu_ns;        /* of the loop's thread when this turn began; 0: before the first */

    struct job *jobs_free;
    struct completions completions;
    struct log_writer log_writer;
    struct worker flusher;
    struct background background;
    struct worker snapshots;
    uint32_t workers_ended_count;

    struct transport transport;
    char listening[LISTEN_TEXT_BYTES]; /* where, for the log */
    struct pump_metrics metrics;

    /* Stopping. */
    void (*on_handed_over)(void *context); /* NULL: pump_hand_over() is not under way */
    void *on_handed_over_context;
    uv_timer_t stop_timer;
    uint32_t holds_count; /* open handles of the pump, connections, peers */
    void (*on_stopped)(void *context);
    void *on_stopped_context;
};

/* Count an object that has to be closed before on_stopped is called, and report that it is closed.
 */
void pump_hold(struct pump *pump);
void pump_let_go(struct pump *pump);
/* pump_hold() for a new handle that is a field of the pump. Sets its data to the pump. */
void pump_hold_handle(struct pump *pump, uv_handle_t *handle);
void pump_close_handle(struct pump *pump, uv_handle_t *handle); /* does nothing if it is not open */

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
uint64_t clock_thread_cpu_ns(void); /* of the calling thread */

#endif
