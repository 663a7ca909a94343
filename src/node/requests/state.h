/* state.h - the state of the waiting writes, reads, transactions and log queries. */

#ifndef TL_NODE_REQUESTS_STATE_H
#define TL_NODE_REQUESTS_STATE_H

#include "../rules/lease_clock.h"
#include "../rules/wake.h"
#include "trilith/base/list.h"
#include "trilith/node/admin.h"

#define NODE_SLOTS_MAX (NODE_REQUESTS_MAX + NODE_ADMIN_REQUESTS_MAX + NODE_RENEWALS_MAX)

/* Returns the cost of log entries for a table, in bytes. Each entry has a fixed cost, because the
 * limits of a memtable and the work of its flush also depend on the number of rows. */
static inline uint64_t node_write_cost(uint64_t entries_count, uint64_t bytes)
{
    return 512 * entries_count + bytes;
}

#define THROTTLE_RATE_MIN 1u /* the rate of a replica whose memtables have no capacity left */

/* A token bucket for the writes of a leader (delay.c). */
struct write_bucket {
    bool is_limited;
    int64_t tokens; /* the cost that may pass, in thousandths; negative while writes must wait */
    uint64_t filled_ms;
};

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

/* The group's waiting writes (write.c). */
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
    struct write_bucket own_bucket;
    struct write_bucket followers_bucket;
    uint64_t starved_until_ns; /* the time until which writes with a TTL count as refused */
};

/* The group's waiting reads (read.c). */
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

/* The hold of a checkpoint that this replica has seen last (recovery.c). */
struct group_hold {
    uint64_t id;
    uint64_t release_ns; /* when the leader ends the hold by itself */
};

/* The shares that the tokens have of a node's limits (wait.c). */
struct node_tenants {
    struct node_load loads[TENANTS_COUNT]; /* the waiting requests of each tenant */
    size_t results_bytes[TENANTS_COUNT];   /* the parts of node_attempts.results_bytes */
    uint16_t last;            /* the tenant of the latest request that had a token, or 0 */
    uint64_t last_ns;         /* the time of that request */
    uint64_t shared_until_ns; /* the time until which several tenants count as active */
};

/* The rounds in which renewals wait for each other (renewals.c). */
struct node_renewals {
    uint64_t round;          /* the number of the latest round */
    uint64_t end_ns;         /* the end of the current round; 0 between rounds */
    bool is_shared;          /* true if several renewals were in progress at once in that round */
    uint32_t exempt_count;   /* the number of further renewals that do not wait */
    uint32_t backoff_count;  /* the value of exempt_count at the end of the latest round */
    uint64_t shortest_ttl_s; /* the shortest TTL that was recently set or renewed */
    uint64_t shortest_until_ns; /* the time at which that TTL is forgotten */
};

/* The requests of all groups. */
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
    wake_from check_ns; /* when to next check the requests for timeouts */
    /* true if a request can progress, so the event loop must visit the groups again */
    wake_flag has_new;
    struct write_list writes_ending;
    struct read_list reads_ending;
    struct node_tenants tenants;
    struct node_renewals renewals;
};

/* The writes that this node has added to its outbox (tentative.c). */
struct node_tentative {
    /* the first queued write not yet given to the log writer, or NULL */
    struct outbox_entry *unwritten;
    uint64_t time_us; /* the timestamp of the last of them */
};

/* The ids of commit records that are collected for one COMMAND_FORGET. */
struct forget_batch {
    struct buf *ids; /* NULL if there are none */
    uint64_t due_ns;
};

#define EARLY_FINISHES_MAX 1024u

/* The state of transactions across tablets (coordinator.c, recovery.c). */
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

/* A write that a peer has forwarded to this node, the leader. */
struct node_inbound {
    struct node_write write;
    struct node *node; /* the node that owns this struct */
    raft_id peer;
    uint64_t peer_request_id;
    struct node_inbound *next_all;
    struct node_inbound *next_free;
};

/* The writes that this node has forwarded, and those that peers have forwarded to it
 * (forward.c). */
struct node_forwards {
    struct node_write *slots[NODE_SLOTS_MAX]; /* writes sent to a peer, indexed by request_id */
    uint16_t slots_free[NODE_SLOTS_MAX];
    uint32_t slots_free_count;
    struct node_inbound *inbounds;
    struct node_inbound *inbounds_free;
    uint64_t sequence; /* the sequence number of the last write or read forwarded to a peer */
};

/* The group's state for expiring keys and leases (expiry.c). Their deadlines refer to the
 * lease clock, a logical clock that never runs faster than real time. The leader proposes ticks:
 * log entries that record this clock and delete whatever has expired. */
struct group_expiry {
    struct lease_clock clock;
    raft_term term; /* the term for which the leader's expiry state in this struct is valid */
    /* the log index of the last proposed entry that expires keys and leases */
    raft_index tick_index;
    /* the time, on `clock`, at which the leader proposes the next log entry that records this
     * clock, even if no key or lease has expired */
    uint64_t record_us;
    /* true if a log entry to expire keys and leases was due, but the leader could not propose it */
    bool is_blocked;
};

/* The leader's proposals for the sweep of versions (sweep.c). */
struct group_sweep {
    raft_term term; /* the term and index of the last proposed entry */
    raft_index index;
    uint64_t retry_ns; /* the time before which no entry is proposed */
};

/* The search for damage in the replica's log, and its removal (log_query.c, log_damage.c). */
struct group_log_check {
    raft_index damaged_index; /* the last damaged entry that is waiting for its deletion, or 0 */
    bool is_dropping;         /* true while a log commit deletes entries up to damaged_index */
    /* the query that checks the whole log for damage, after startup and periodically */
    struct node_log_query query;
};

/* Queries that read entries from the Raft log, and the damage that they find
 * (log_query.c). */
TL_LIST(log_query_list, node_log_query);
struct node_log_queries {
    struct log_query_list queue; /* the queries in order of arrival, including the one being read */
    uint32_t count;              /* the number of queries from clients that read the Raft log */
    bool is_reading;    /* true while the log is being read, possibly for a canceled query */
    uint64_t damage_ns; /* when the node will exit because its log is damaged, or 0 */
    struct tl_fault damage;
};

#endif
