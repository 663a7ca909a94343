/* faults.h - fault injection, for the study of a cluster's behaviour under faults.
 *
 * Role:       The faults of --enable-fault-injection besides a full disk (node.h): broken links
 *             between nodes, slow flushes, a paused event loop, a crash. A fault that is not active
 *             costs one comparison.
 * Thread:     the loop thread.
 */

#ifndef TL_FAULTS_H
#define TL_FAULTS_H

#include "trilith/net/pump.h"

#define FAULT_PAUSE_MS_MAX 60000u
/* The node ends when a log commit takes 20 s. Two commits with this delay take less. */
#define FAULT_SLOW_DISK_MS_MAX 5000u

enum fault_link {
    FAULT_LINK_CHANGED,
    FAULT_LINK_UNCHANGED, /* the link already was in the requested state */
    FAULT_LINK_UNKNOWN,   /* no other node has this name */
    FAULT_LINK_AMBIGUOUS, /* several nodes have this port */
    FAULT_LINK_TOO_MANY,  /* RAFT_MEMBERS_MAX links are already broken */
};

/* Drops all peer traffic with a node, in both directions, like a network that loses every packet:
 * this node closes its connections after PUMP_USER_TIMEOUT_MS, its connection attempts fail, and it
 * does not respond to those of the other node. Bytes that are already in the kernel are delivered.
 *
 * name  the node's address, its peer address, or the port of either. A node is known when it is a
 *       member, or, before there is a cluster, when --view or --join names it. */
enum fault_link fault_break_link(struct pump *pump, const char *name);
/* Ends the fault: the nodes exchange traffic again, over new connections. */
enum fault_link fault_fix_link(struct pump *pump, const char *name);
/* Lists the nodes whose links are broken, borrowed until the next change. Returns their number. */
uint32_t fault_broken_links(const struct pump *pump, const struct member **out_members);

/* Lets the event loop sleep once for `ms` before it polls again. At most FAULT_PAUSE_MS_MAX. */
void fault_pause(struct pump *pump, uint32_t ms);
/* Delays each flush of the log by `ms` from now on; 0: no delay. At most FAULT_SLOW_DISK_MS_MAX. */
void fault_slow_disk(struct pump *pump, uint32_t ms);
uint32_t fault_slow_disk_ms(const struct pump *pump);
/* Sends SIGKILL to this process. */
_Noreturn void fault_fail_process(struct pump *pump);

#endif
