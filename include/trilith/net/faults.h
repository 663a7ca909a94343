/* faults.h - fault injection, for the study of a cluster's behaviour under faults.
 *
 * Role:       Implements the faults of --enable-fault-injection except a full disk (node.h): broken
 *             links between nodes, slow flushes, a paused event loop, a crash. A fault that is not
 *             active costs one comparison.
 * Thread:     the loop thread.
 */

#ifndef TL_FAULTS_H
#define TL_FAULTS_H

#include "trilith/net/pump.h"

#define FAULT_PAUSE_MS_MAX 60000u
/* The longest injected disk delay. A node exits when a log commit takes 20 s, and two commits with
 * this delay take less. */
#define FAULT_SLOW_DISK_MS_MAX 5000u

enum fault_link {
    FAULT_LINK_CHANGED,
    FAULT_LINK_UNCHANGED, /* the link already was in the requested state */
    FAULT_LINK_UNKNOWN,   /* no other node has this name */
    FAULT_LINK_AMBIGUOUS, /* several nodes have this port */
    FAULT_LINK_TOO_MANY,  /* CLUSTER_MEMBERS_MAX links are already broken */
};

/* Drops all peer traffic with a node, in both directions, like a network that loses every packet:
 * this node closes its connections after PUMP_USER_TIMEOUT_MS, its connection attempts fail, and it
 * ignores the other node's attempts. Bytes that are already in the kernel are delivered.
 *
 * name  the node's address, its peer address, or the port of either. A node is known when it is a
 *       member, or, before there is a cluster, when --view or --join names it. */
enum fault_link fault_break_link(struct pump *pump, const char *name);
/* Undoes fault_break_link(). The nodes exchange traffic again, over new connections. */
enum fault_link fault_fix_link(struct pump *pump, const char *name);
/* Lists the nodes whose links are broken, borrowed until the next change. Returns their number. */
uint32_t fault_broken_links(const struct pump *pump, const struct member **out_members);

/* Makes the event loop sleep once for `ms` (at most FAULT_PAUSE_MS_MAX) before it polls again. */
void fault_pause(struct pump *pump, uint32_t ms);
/* Delays each later flush of the log by `ms` (at most FAULT_SLOW_DISK_MS_MAX). 0 ends the delay. */
void fault_slow_disk(struct pump *pump, uint32_t ms);
uint32_t fault_slow_disk_ms(const struct pump *pump);
/* Sends SIGKILL to this process. */
[[noreturn]] void fault_fail_process(struct pump *pump);

#endif
