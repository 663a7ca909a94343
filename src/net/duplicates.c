/* duplicates.c - refuses a second process of a store, such as the clone of a running machine.
 *
 * A clone has the store id of its original. If it could take over the original's connections, it
 * would vote and acknowledge entries, and the original would then be refused as an old copy
 * (node/peers/disk_state.c). So each process has a random "tag" in its hellos, and all connections
 * to a peer lead to the same process. A process with another tag is refused while the connected
 * process still sends frames, whichever side has opened the connection.
 *
 * This does not delay a restart. The connections of a process close when it ends, and those of a
 * machine that has lost power are silent for long enough before the machine is back.
 *
 * A refused process that kept trying would win as soon as the original or a peer restarts, so it
 * exits. One refusal does not suffice for that, because the last frames of a process can arrive
 * after its end. A process that any peer has accepted never exits, because it may be the original.
 */

#include "net_internal.h"

#include <sys/ioctl.h>

/* The silence after which a process can be displaced. Members report to each other every 150 ms,
 * but in a large cluster some do so only every two seconds (node/peers/reports.c). */
#define SILENCE_NS 500000000ull
#define SILENCE_LARGE_NS 2500000000ull
#define SMALL_CLUSTER_MAX 7u /* equal to NODE_SMALL_CLUSTER_MAX */

/* A process exits when one peer has called it a duplicate this often, and for this long. */
#define NOTICES_MIN 3u
#define NOTICES_SPAN_NS 2000000000ull
#define EXIT_NOT_OURS 3

uint16_t duplicates_choose_tag(struct pump *pump)
{
    uint16_t tag = 0;
    while (tag == 0) pump_io(pump).random(pump, &tag, sizeof tag);
    return tag;
}

static bool has_unread_bytes(const struct peer_connection *connection)
{
    uv_os_fd_t fd;
    int count = 0;
    return !connection->is_silenced && uv_fileno((const uv_handle_t *)&connection->tcp, &fd) == 0 &&
           ioctl(fd, FIONREAD, &count) == 0 && count > 0;
}

enum process_verdict duplicates_judge(struct peer *peer, uint16_t tag)
{
    struct peer_process *process = &peer->process;
    if (tag == process->tag) return PROCESS_ACCEPTED;

    uint64_t now_ns = clock_boottime_ns();
    bool is_large = peer->transport->members_count > SMALL_CLUSTER_MAX;
    uint64_t silence_ns = is_large ? SILENCE_LARGE_NS : SILENCE_NS;
    bool has_sent_since = process->heard_ns > process->refused_ns;
    bool is_repeated = process->refused_ns != 0 && tag == process->refused_tag;
    /* A process that has run beside the connected process does not get in during its pauses. */
    process->has_overlapped = is_repeated && (process->has_overlapped || has_sent_since);
    bool is_defended = process->has_overlapped || now_ns - process->heard_ns < silence_ns;

    for (uint32_t i = 0; i < PEER_CLASSES_COUNT; i++) {
        const struct peer_connection *connection = peer->links[i].connection;
        /* Unread bytes mean that this node has paused, not the peer. */
        if (connection == NULL || !(is_defended || has_unread_bytes(connection))) continue;
        process->refused_tag = tag;
        process->refused_ns = now_ns;
        return has_sent_since ? PROCESS_DUPLICATE : PROCESS_POSTPONED;
    }
    return PROCESS_ACCEPTED;
}

void duplicates_on_notice(struct peer *peer)
{
    struct transport *transport = peer->transport;
    if (transport->was_accepted) return;
    uint64_t now_ns = clock_boottime_ns();
    if (peer->notices_count++ == 0) peer->first_notice_ns = now_ns;
    if (peer->notices_count < NOTICES_MIN || now_ns - peer->first_notice_ns < NOTICES_SPAN_NS) {
        return;
    }
    struct tl_fault fault;
    tl_fault_set(&fault, "identity", UINT32_MAX, 0,
                 "the data directory is a clone: another process of this store is running in the "
                 "cluster; a new node needs an empty directory and its own address");
    pump_io(transport->pump).fail(transport->pump, EXIT_NOT_OURS, &fault);
}
