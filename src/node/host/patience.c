/* patience.c - decides how long the node waits for a silent leader.
 *
 * On a calm cluster a silent leader has failed, and should be replaced soon. On a busy host, under
 * a CPU quota or in a virtual machine that is being moved, it has more often only paused, and an
 * election then costs more than it saves. Silence does not show which is the case, but pauses
 * recur. So a node is patient for a while after it has seen one of these signs:
 *
 *   - it has run much later than it had asked to;
 *   - a leader was silent for an election timeout, and then went on, on the same connection.
 *
 * raft_election.c explains what a patient core does. The state is not stored, because a restarted
 * node may be on another machine.
 */

#include "host.h"

#define PATIENT_NS (3600u * 1000000000ull)

uint64_t node_patience_ns(const struct node *node)
{
    return node->now_ns < node->patience.until_ns ? node->options.patience_ns : 0;
}

static void become_patient(struct node *node, const char *paused, uint64_t pause_ns)
{
    if (node->options.patience_ns == 0) return;
    if (node_patience_ns(node) == 0) {
        node_log(node, LOG_LEVEL_INFO, "pause_noticed", "member=%s pause_ms=%llu", paused,
                 (unsigned long long)(pause_ns / 1000000));
    }
    node->patience.until_ns = node->now_ns + PATIENT_NS;
}

void node_note_gap(struct node *node, uint64_t ran_ns)
{
    /* A shorter pause cannot outlast an election timeout, even if it began between two
     * heartbeats. */
    uint64_t due_ns = TL_MAX(ran_ns, node->patience.due_ns);
    if (node->now_ns <= due_ns || node->now_ns - due_ns < node->options.election_timeout_ns / 2)
        return;

    node->patience.paused_ns += node->now_ns - due_ns;
    node->patience.resumed_ns = node->now_ns;
    become_patient(node, node->options.address, node->now_ns - due_ns);
}

void node_note_silence_ended(struct node *node, const struct node_peer *peer)
{
    if (peer->up_since_ns == 0 || peer->up_since_ns > peer->heard_ns) return;
    bool has_led = peer->led_until_ns > peer->heard_ns;
    for (uint32_t i = 0; i < node->groups_count; i++) {
        has_led = has_led || node->groups[i]->leader.id == peer->id;
    }
    if (has_led) become_patient(node, peer->member.address, node->now_ns - peer->heard_ns);
}
