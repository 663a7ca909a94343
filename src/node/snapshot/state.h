/* state.h - the state of snapshots, backups and their jobs. */

#ifndef TL_NODE_SNAPSHOT_STATE_H
#define TL_NODE_SNAPSHOT_STATE_H

#include <limits.h>

#include "../rules/send_rate.h"
#include "../rules/wake.h"
#include "trilith/node/admin.h"
#include "trilith/store/file_check.h"
#include "trilith/store/snapshot.h"

#define SNAPSHOT_WINDOW_CHUNKS 8u /* limit of chunks sent but not yet stored by the receiver */
#define SNAPSHOT_QUEUE_CHUNKS (2u * SNAPSHOT_WINDOW_CHUNKS)
#define SNAPSHOT_SENDING_MAX 2u
#define SNAPSHOT_RECEIVING_MAX 2u
#define SNAPSHOT_TRAILS_MAX 4u /* limit of the peers for which a group keeps its log */
/* The failed snapshots after which waiting for another cut no longer counts as progress. */
#define SNAPSHOT_EXCUSED_FAILURES 3u

struct long_job {
    enum node_job_kind kind;
    raft_group group;
    uint64_t progress_ns; /* when the job last made progress */
    bool has_spool;       /* true once a temporary file has replaced the read transaction */
    const char *verdict;  /* the reason why the owner has to end the job, or NULL */
    enum tl_err error;    /* with a verdict: TL_ERR_NO_SPACE or TL_ERR_TIMEOUT */
    uint64_t kept_bytes;  /* the highest limit of the table's sweep since the job began */

    /* The remaining fields describe the files when the job began. */
    uint64_t table_number;
    uint64_t table_file_bytes;
    uint64_t log_file_bytes;
    uint64_t log_used_bytes;
    uint64_t free_bytes;
};

struct aborted_job {
    const char *reason; /* the job's verdict, or NULL */
    raft_group group;
    uint64_t time_ns;
};

enum snapshot_job_kind {
    SNAPSHOT_JOB_CUT,   /* takes a snapshot from the read transaction `reader` into `snapshot` */
    SNAPSHOT_JOB_SPOOL, /* copies a snapshot that was already taken to a temporary file */
    SNAPSHOT_JOB_READ, /* reads chunk `number` of the snapshot into a frame that is ready to send */
    SNAPSHOT_JOB_RELEASE, /* frees the job's snapshot */
    SNAPSHOT_JOB_STAGE,   /* begins to build a table from the first chunk of a received snapshot */
    SNAPSHOT_JOB_WRITE,   /* adds a received snapshot chunk to the table being built */
    SNAPSHOT_JOB_FINISH,  /* completes and opens the table built from a received snapshot */
    SNAPSHOT_JOB_ABORT,   /* deletes a partly or completely built table */
    SNAPSHOT_JOB_OPEN,    /* creates and opens an empty table */
    SNAPSHOT_JOB_COPY,    /* copies a table to defragment it, and opens the copy */
    SNAPSHOT_JOB_REBUILD, /* builds a table from `reader` and `memtable`, and opens it */
    /* checks the next slice_bytes of an LMDB table for damage; frees the job's `reader` and `check`
     * at the end of the table */
    SNAPSHOT_JOB_CHECK,
};

/* A job for the snapshot thread. While is_in_flight is true, that thread owns the contents;
 * otherwise the owner of the job does. */
struct node_snapshot_job {
    enum snapshot_job_kind kind;
    bool is_in_flight;
    _Atomic bool is_canceled; /* set by the job's owner to stop taking a snapshot early */
    raft_group group;
    const struct node_io *io; /* provides the clock that ends a slice */
    uint64_t began_ns;
    _Atomic bool is_running; /* true while a thread executes a step that should be short */
    struct long_job whole;   /* the long job of which this is a step; owned by the loop thread */
    /* A cut, a spool or a copy runs in slices, between which it stays in flight. */
    bool is_unfinished;
    uint64_t slice_began_ns;
    uint64_t slice_ns; /* the duration of the slice, up to its last chunk */
    uint32_t slice_chunks_count;
    /* the read transaction of a job that snapshots, copies or checks a table */
    struct table_reader *reader;
    const struct memtable *memtable; /* the memtable that a rebuild flushes; borrowed */
    struct table *table;
    struct snapshot *snapshot;
    struct snapshot_stage *stage;
    struct table_check *check;     /* the progress of checking a table for damage */
    struct file_check *file_check; /* the progress of checking the pages of a file */
    struct log_reader *log_reader; /* the reader of a job that checks the log's file */
    bool reads_disk;               /* true if the check compares the page cache with the disk */
    struct file_check_result disk; /* the result of that comparison */
    uint64_t slice_bytes;          /* the number of table bytes that one job checks for damage */
    /* borrowed; where a job that copies a table stores the copy's description */
    struct snapshot_info *info;
    /* true for a client's backup, whose snapshot omits the history of changes and whose chunks have
     * no frame header */
    bool is_for_client;
    bool is_begun;    /* true if the read transaction of `reader` has already begun */
    bool lacks_space; /* true if taking the snapshot stopped for lack of free space */
    uint32_t number;
    uint32_t chunk_limit; /* the maximum size of a chunk of the snapshot being taken */
    bool is_spooled;      /* true if the job stores the snapshot in a temporary file */
    struct buf *chunk;
    uint64_t free_bytes_min;          /* the free space below which taking a snapshot stops */
    const char *stop_reason;          /* why taking the snapshot stopped early, or NULL */
    const struct data_dir *data_dir;  /* the node's data directory, for jobs that create files */
    struct data_dir_table table_name; /* the name of the table that the job creates */
    size_t map_bytes;
    size_t map_headroom_bytes;
    /* The path of the data directory if the job takes a snapshot; otherwise the path of the table's
     * directory, which a SNAPSHOT_JOB_STAGE fills in. */
    char dir[PATH_MAX];
};

enum sending_state {
    SENDING_IDLE = 0,
    SENDING_CUTTING,
    SENDING_OFFERING,
    SENDING_CHUNKS,
    SENDING_RELEASING, /* the snapshot has been sent or abandoned, and is being freed */
};

/* The failed attempts to send a group's snapshots to one peer. */
struct snapshot_attempts {
    uint32_t failures_count; /* number of consecutive failures */
    uint64_t retry_ns;       /* the earliest time of the next attempt */
};

/* The part of the log that is kept until a peer has caught up after its snapshot. */
struct snapshot_trail {
    raft_id peer; /* the peer that is catching up */
    raft_index from;
    struct long_job job;
};

/* A snapshot for a learner that this leader has asked a follower to send in its place
 * (delegate.c). */
struct snapshot_delegation {
    /* the learner that gets the snapshot; RAFT_ID_NONE until a follower has agreed to send it */
    raft_id peer;
    /* the member id of the follower that was last asked to send the snapshot */
    raft_id source;
    /* a lower bound on the log index of the follower's snapshot */
    raft_index index;
    /* when to next ask a follower to send the snapshot */
    uint64_t ask_ns;
    /* when the leader stops relying on the follower, unless it confirms again that it is sending */
    uint64_t until_ns;
    uint64_t began_ns; /* when the follower first confirmed */
};

struct node_sending {
    enum sending_state state;
    raft_group group;
    raft_id peer;
    /* true if another node asked for this snapshot to be sent, with a FRAME_REPAIR message */
    bool is_requested;
    /* true if the leader asked this follower to send the snapshot in its place */
    bool is_delegated;
    struct node_snapshot_job job;
    struct snapshot *snapshot; /* the snapshot being sent; NULL while the snapshot thread owns it */
    struct snapshot_info info; /* the snapshot's description; valid from SENDING_OFFERING on */
    raft_index keep_from;
    uint32_t acked; /* the number of snapshot chunks that the receiver has stored */
    uint32_t sent;
    uint32_t offers_count;
    uint32_t flushes_count; /* flushes of the group's table since the snapshot transfer began */
    uint64_t began_ns;
    uint64_t cut_ns;      /* the time that taking the snapshot took */
    uint64_t accepted_ns; /* when the cut ended, or the peer last accepted an offer or a chunk */
    uint64_t heard_ns;    /* when the peer last replied, or a slice of the cut ended */
    uint64_t reached_ns;  /* when the peer was last connected */
    uint64_t offer_ns;    /* the earliest time to offer the snapshot to the peer again */
};

enum receiving_state {
    RECEIVING_FREE = 0,
    RECEIVING_COPYING, /* this node's own table is being copied to defragment it (defrag.c) */
    RECEIVING_STAGING,
    RECEIVING_FINISHING,
    RECEIVING_READY,
    RECEIVING_INSTALLING,
    RECEIVING_DROPPING, /* receiving was canceled; the table built so far is being deleted */
};

struct node_receiving {
    enum receiving_state state;
    raft_group group;
    raft_id peer;
    struct node_snapshot_job job;
    /* the table being built from received chunks; NULL while the snapshot thread owns it */
    struct snapshot_stage *stage;
    struct table *table; /* the complete table; valid from RECEIVING_READY on */
    struct snapshot_info info;
    /* ring of received chunks not yet written to the table */
    struct buf *chunks[SNAPSHOT_QUEUE_CHUNKS];
    uint32_t chunks_first;
    uint32_t chunks_count;
    uint32_t arrived; /* number of the next chunk to be received */
    uint32_t stored;
    uint64_t began_ns;
    uint64_t heard_ns;
    struct snapshot_info copied; /* the description of the table copy that a defragmentation made */
    struct log_install install;  /* the log operation that switches the replica to the new table */
};

enum backup_state {
    BACKUP_FREE = 0,
    BACKUP_READING,
    BACKUP_REGISTERED,
    BACKUP_FLUSHING,
    BACKUP_PINNED,
    BACKUP_CUTTING,
    BACKUP_READY,
    BACKUP_RELEASING,
};

/* A snapshot that a client reads (backup.c). */
struct node_backup {
    enum backup_state state;
    uint64_t id;
    enum tl_err error; /* the error that ended the backup */
    raft_group group;
    uint64_t checkpoint; /* the id of the checkpoint whose state is wanted, or 0 */
    bool is_claimed;     /* true once the checkpoint has been requested through this node */
    /* the group's note of the checkpoint, until the table's transaction has begun; or NULL */
    struct flush_point *point;
    struct node_read read;
    struct node_snapshot_job job;
    struct snapshot *snapshot;
    uint32_t chunks_count;
    uint32_t read_count;  /* one more than the highest chunk that the client has read */
    raft_index applied;   /* the applied index that was last seen while `read` waited */
    uint64_t advanced_ns; /* when `applied`, the cut or read_count last advanced, in any tablet */
    uint64_t resume_ns;   /* when the cut continues after yielding to healing, or 0 */
    uint64_t used_ns;
    struct node_chunk_read *waiter;
};

/* A flush that builds a new table (rebuild.c). */
struct group_rebuild {
    bool is_needed;         /* true if LMDB cannot write the oldest frozen memtable in place */
    uint64_t check_ns;      /* the earliest time of the next attempt */
    uint64_t table_bytes;   /* the estimated size of the new table; 0 until it is estimated */
    uint64_t missing_bytes; /* the additional free space for which the rebuild waits */
};

/* The state of sending and installing this group's snapshots. */
struct group_snapshot {
    /* The snapshot being installed, or NULL. During an installation nothing is applied, frozen or
     * flushed. */
    struct node_receiving *installing;
    /* the table that a stand-in has replaced, until its last reader has ended; or NULL */
    const struct table *closing;
    wake_flag is_wanted; /* true if a peer needs a snapshot from this leader */
    uint64_t check_ns;   /* the time of the next search for a peer that needs a snapshot */
    uint64_t defrag_ns;  /* when the table is due for a rewrite; 0 unless it is mostly free */
    /* the first log entry that must be kept for a peer that is sent a snapshot, or 0 */
    raft_index keep_from;
    struct log_install *install; /* the log operation that switches to a snapshot, or NULL */
    uint32_t trails_count;
    struct snapshot_trail trails[SNAPSHOT_TRAILS_MAX];
    struct snapshot_delegation delegation;
    /* the last accepted request to send a snapshot: from a peer whose LMDB table is damaged, or
     * from the leader on behalf of a learner */
    struct repair_request repair;
    uint64_t repair_until_ns; /* the time at which `repair` expires */
    /* the estimated table size of the snapshot that was last offered to this replica, or 0 */
    uint64_t offered_bytes;
    uint32_t overruns_count; /* incoming snapshots that ran out of space since the last install */
    uint32_t stored_max;     /* the most chunks that an incoming snapshot has reached since then */
};

/* The transfers of snapshots. */
struct node_snapshots {
    struct node_sending sendings[SNAPSHOT_SENDING_MAX];
    struct send_rate rate; /* the rate limit that all outgoing snapshots share */
    uint64_t send_ns;      /* the earliest time to send the next snapshot chunk */
    /* The number of consecutive snapshots that were sent in vain, because the log entries after
     * them were deleted meanwhile. Each one doubles the minimum rate for sending snapshots. */
    uint32_t outdated_count;
    struct node_receiving receivings[SNAPSHOT_RECEIVING_MAX];
    struct node_backup backups[NODE_BACKUPS_MAX * (1u + TABLETS_COUNT)];
    uint32_t backups_count; /* the length of the prefix of `backups` that has ever been used */
    struct node_defrag_status defrag;
    struct node_snapshot_job retiring; /* the job that deletes a replaced table */
    struct node_group *rebuilding;     /* the group whose table is being rebuilt, or NULL */
    struct node_snapshot_job rebuild;  /* the job of that rebuild, which owns the new table */
    /* the earliest time to log again that a snapshot was refused for lack of space */
    uint64_t refused_ns;
    uint64_t jobs_check_ns; /* when the long jobs are checked next; 0 if there are none */
    bool pins_entries;      /* true if a long job kept log entries at the last check */
    struct aborted_job aborted[NODE_JOB_KINDS_COUNT];
    uint64_t cutting_until_ns; /* the time until which a slow cut for a peer counts as advancing */
};

#endif
