/* client_replicas.h - chooses the replica for a get, so that followers relieve a busy leader.
 *
 * Role:       A get goes to the replica with the fewest gets in flight, and a tie goes to the
 *             leader. Followers that are much slower than the leader, or have failed, are left out
 *             for a while. docs/api.md has the rules, and clients/cases.json has their tests.
 *             The gets in flight are counted for the whole process, because a trilith_client makes
 *             one call at a time. This module does no I/O, and does not affect routes to leaders.
 * Thread:     one for each struct; any number of structs.
 */

#ifndef TRILITH_CLIENT_REPLICAS_H
#define TRILITH_CLIENT_REPLICAS_H

#include <jansson.h>
#include <stdatomic.h>
#include <stdint.h>

#include "trilith/client/client_endpoint.h"

#define CLIENT_TABLETS_COUNT 24u
#define CLIENT_REPLICAS_MAX 128u      /* the most members of a cluster */
#define CLIENT_TABLET_REPLICAS_MAX 7u /* further replicas of a tablet are ignored */

/* A node that stores replicas. Times are those of clock_monotonic_ns(). */
struct client_replica {
    char address[CLIENT_ENDPOINT_BYTES_MAX];
    atomic_uint *all_gets_count; /* the gets of the whole process that are in flight there */
    uint32_t own_gets_count;     /* the part of them that this struct's owner has begun */
    uint64_t latency_ns;         /* the moving average for successful gets */
    uint64_t measured_ns;        /* the time of the last measurement */
    uint64_t pause_ns;           /* the pause after the last failure; 0 after a success */
    uint64_t retry_ns;           /* the end of that pause */
    bool is_excluded;            /* true while the owner keeps this follower from being chosen */
};

struct client_replicas {
    /* The leader of each tablet from 1 on, then its followers, and NULL in the other places. */
    struct client_replica *of_tablets[CLIENT_TABLETS_COUNT][CLIENT_TABLET_REPLICAS_MAX];
    uint32_t nodes_count;
    struct client_replica nodes[CLIENT_REPLICAS_MAX];
};

/* Returns the array `tablets` of /v1/tablets, or without shards the object `data_group`, which
 * stands for every tablet. Returns NULL if the body has neither. */
const json_t *client_replicas_find_tablets(const json_t *body);
/* Returns the replicas in the result of client_replicas_find_tablets(), or NULL if it names none or
 * memory is exhausted. The caller frees the result. It inherits the measurements and pauses of
 * `previous`, which may be NULL, and must have no gets in flight. */
struct client_replicas *client_replicas_create(const json_t *tablets,
                                               const struct client_replicas *previous);
/* Returns the tablet's leader, or NULL if that is not known. Accepts NULL for `replicas`. */
struct client_replica *client_replicas_leader(const struct client_replicas *replicas,
                                              uint32_t tablet);
/* Returns the follower for a get, or NULL if it goes to the leader. Accepts NULL for `replicas`. */
struct client_replica *client_replicas_choose(const struct client_replicas *replicas,
                                              uint32_t tablet, uint64_t now_ns);
/* Returns how long a get may wait for a follower of this leader. */
uint64_t client_replica_patience_ns(const struct client_replica *leader);

/* Count a get in flight at a replica. With NULL for `replica`, they count only for
 * client_gets_count(). */
void client_replica_begin_get(struct client_replica *replica);
void client_replica_end_get(struct client_replica *replica, bool is_served, uint64_t began_ns,
                            uint64_t now_ns);
/* Returns the number of gets that the whole process has in flight. */
uint32_t client_gets_count(void);

#endif
