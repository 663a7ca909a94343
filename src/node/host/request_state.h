/* request_state.h - the state of the waiting writes, reads, transactions and checkpoints. */

#ifndef TL_NODE_REQUEST_STATE_H
#define TL_NODE_REQUEST_STATE_H

#include "throttle_state.h"
#include "trilith/base/list.h"
#include "trilith/node/requests.h"

/* The number and size of waiting requests. */
struct node_load {
    uint32_t count;
    size_t bytes; /* total size of the waiting writes' entries */
};

static inline void node_load_add(struct node_load *load, size_t bytes)
{
    load->count++;
    load->bytes += bytes;
}

static inline void node_load_remove(struct node_load *load, size_t bytes)
{
    TL_ASSERT(load->count > 0 && load->bytes >= bytes);
    load->count--;
    load->bytes -= bytes;
}

TL_LIST(write_list, node_write);
TL_LIST(read_list, node_read);

/* The group's waiting writes (requests/write.c). */
struct group_writes {
    struct write_list queued;
    struct write_list proposed; /* proposed writes, ordered by term, then index */
    struct write_list forwarded;
    /* the writes that wait for a lock or a hold, in the order of arrival */
    struct write_list locked;
    uint32_t locked_count;
    struct lock_set claims;     /* the locks that these writes need, unless recheck_ns has passed */
    uint64_t claims_all_ns;     /* the time until which a waiting revocation claims all keys */
    uint16_t claims_all_tenant; /* the tenant of that revocation */
    uint64_t recheck_ns;        /* when to check next which of them can be proposed */
    uint64_t turn_bytes; /* bytes of writes proposed or forwarded in this turn of the event loop */
    /* true if writes remain queued, but the limit for one turn of the event loop is reached */
    bool has_more;
    bool awaits_entry; /* true if a queued write must wait until another entry is applied */
    /* The term in which this leader has proposed to raise the group's data format version
     * (peers/formats.c). */
    raft_term marked_term;
    uint32_t marked_formats;
    struct write_bucket own_bucket;
    struct write_bucket followers_bucket;
    uint64_t starved_until_ns; /* the time until which writes with a TTL count as refused */
};

/* The group's waiting reads (requests/read.c). */
struct group_reads {
    struct read_list linearizable; /* linearizable reads, ordered by their Raft ReadIndex round */
    struct read_list causal;       /* causal and local reads */
    /* the highest applied index of a peer that has served a read in place of this replica, while
     * this replica was damaged or rewound */
    raft_index fetched_index;
    /* true once the replica has caught up in this process, or has the state with which the previous
     * process stopped; it serves no read before */
    bool has_caught_up;
    uint64_t first_round;   /* the read round by which the replica catches up; 0 until it begins */
    raft_index first_index; /* the read index of first_round; 0 until it is confirmed */
};

/* The hold of a checkpoint that this replica has seen last (requests/recovery.c). */
struct group_hold {
    uint64_t id;
    uint64_t release_ns; /* when the leader ends the hold by itself */
};

/* The shares that the tokens have of a node's limits (requests/wait.c). */
struct node_tenants {
    struct node_load loads[TENANTS_COUNT]; /* the waiting requests of each tenant */
    size_t results_bytes[TENANTS_COUNT];   /* the parts of node_attempts.results_bytes */
    uint16_t last;            /* the tenant of the latest request that had a token, or 0 */
    uint64_t last_ns;         /* the time of that request */
    uint64_t shared_until_ns; /* the time until which several tenants count as active */
};

/* The rounds in which renewals wait for each other (requests/renewals.c). */
struct node_renewals {
    uint64_t round;          /* the number of the latest round */
    uint64_t end_ns;         /* the end of the current round; 0 between rounds */
    bool is_shared;          /* true if several renewals were in progress at once in that round */
    uint32_t exempt_count;   /* the number of further renewals that do not wait */
    uint32_t backoff_count;  /* the value of exempt_count at the end of the latest round */
    uint64_t shortest_ttl_s; /* the shortest TTL that was recently set or renewed */
    uint64_t shortest_until_ns; /* the time at which that TTL is forgotten */
};

/* The requests of all groups (requests/). */
struct node_requests {
    struct write_bucket guaranteed_bucket; /* the rate that no follower may deny the writes */
    uint64_t delayed_until_ns; /* the time up to which metrics.writes_delayed_ns is counted */
    struct node_load clients;
    /* the part of `clients` that each group has */
    struct node_load shares[NODE_ACROSS_TABLETS + 1];
    struct node_load admin; /* the requests of the metadata group 0, which have separate limits */
    /* the number of waiting lease renewals that count against their own limit, NODE_RENEWALS_MAX,
     * instead of the limit for other requests */
    uint32_t renewals_count;
    uint64_t check_ns; /* when to next check the requests for timeouts */
    /* true if a request can progress, so the event loop must visit the groups again */
    bool has_new;
    struct write_list writes_ending;
    struct read_list reads_ending;
    struct node_tenants tenants;
    struct node_renewals renewals;
};

/* The ids of commit records that are collected for one COMMAND_FORGET. */
struct forget_batch {
    struct buf *ids; /* NULL if there are none */
    uint64_t due_ns;
};

#define EARLY_FINISHES_MAX 1024u

/* The state of transactions across tablets (requests/coordinator.c, requests/recovery.c). */
struct node_attempts {
    uint64_t count;            /* the attempts and checkpoints that this process has begun */
    uint32_t recoveries_count; /* the coordinators without a request */
    size_t results_bytes;      /* the memory of the votes and results of all coordinators */
    uint64_t check_ns;
    /* The nonces of attempts whose FINISH has found no intent, each at its value modulo the size.
     * A collision only delays a recovery. */
    uint64_t early_finishes[EARLY_FINISHES_MAX];
    /* The following arrays are indexed by the home's tablet. */
    uint64_t fences_us[TABLETS_COUNT + 1]; /* the highest fence seen */
    struct forget_batch forgotten[TABLETS_COUNT + 1];
};

/* The checkpoints that this node takes as the leader of group 0 (fetch/checkpoint.c). */
struct node_checkpoints {
    struct write_list requests;
    struct checkpoint_run *run; /* the checkpoint that is being taken, or NULL */
    uint64_t next_ns;           /* the earliest beginning of the next checkpoint */
    uint64_t held_ns;           /* the duration of the previous checkpoint */
};

/* A replica's progress in getting older events from its peers (fetch/backfill.c). */
struct group_backfill {
    bool has_ended;
    raft_id asked; /* the peer that was asked last, or RAFT_ID_NONE */
    /* The following fields are reset by each piece that arrives. */
    uint64_t stalled_ns; /* the time for which no peer could be asked, or has replied */
    uint32_t lacking_count;
    raft_id lacking[RAFT_MEMBERS_MAX]; /* the peers that lack the next revision */
};

struct node_backfill {
    raft_group awaited; /* the group whose reply this node waits for, or 0 */
    uint64_t check_ns;  /* the end of that wait, or the time of the next request */
};

#endif
