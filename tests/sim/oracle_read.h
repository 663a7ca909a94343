/* oracle_read.h - the records with which the simulator checks replies to read requests. */

#ifndef TL_SIM_ORACLE_READ_H
#define TL_SIM_ORACLE_READ_H

#include "trilith/wire/raft_message.h"

#define SIM_READS_MAX 32u

struct sim;
struct sim_node;

struct sim_read_request {
    uint64_t context;
    raft_term term;
    uint64_t sent_ns;
};

/* The messages of one replica that can confirm a leader. */
struct sim_reads {
    struct sim_read_request requests[SIM_READS_MAX]; /* indexed by id modulo the size */
    uint64_t echoed_ns; /* the time of the last reply to an append or a heartbeat */
};

/* Records or checks a Raft message that a node sends. */
void read_on_sent(struct sim *sim, const struct sim_node *from, const struct raft_message *message);

#endif
