/* oracle_read.c - checks each reply to a follower's request for a read index.
 *
 * A reply without enough confirmation causes a stale read only if its sender has just been deposed.
 * So the simulator also checks the rule itself: the leader, the follower, and the members that have
 * replied to a leader since the request was sent must be a quorum.
 */

#include "sim_internal.h"

#include <inttypes.h>

struct confirmation {
    const struct sim *sim;
    const struct raft_message *reply;
    uint64_t requested_ns;
};

static const struct sim_reads *reads_of(const struct sim *sim, raft_id replica, raft_group group)
{
    for (uint32_t i = 0; i < sim->stores_count; i++) {
        if (raft_id_is_same_store(sim->stores[i].id, replica)) return &sim->stores[i].reads[group];
    }
    return NULL;
}

static bool has_confirmed(const void *context, raft_id id)
{
    const struct confirmation *confirmation = context;
    const struct raft_message *reply = confirmation->reply;
    if (id == reply->from || id == reply->to) return true;
    const struct sim_reads *reads = reads_of(confirmation->sim, id, reply->group);
    return reads != NULL && reads->echoed_ns >= confirmation->requested_ns;
}

static void check_reply(struct sim *sim, const struct sim_node *from,
                        const struct raft_message *reply)
{
    const struct sim_reads *reads = reads_of(sim, reply->to, reply->group);
    TL_ASSERT(reads != NULL);
    const struct sim_read_request *request = &reads->requests[reply->context % SIM_READS_MAX];
    if (request->context != reply->context) return; /* the request is no longer recorded */
    if (request->term != reply->term) {
        sim_fail(sim,
                 "[141] group %" PRIu32 ": node %u replies in term %" PRIu64
                 " to a read request of term %" PRIu64,
                 reply->group, from->number, reply->term, request->term);
        return;
    }
    struct node_group_status status;
    host_get_status(from, reply->group, &status);
    /* The reply may have been queued under another configuration. */
    if (status.raft.role != RAFT_LEADER ||
        status.raft.conf_index != from->groups[reply->group].conf_index) {
        return;
    }
    const struct raft_conf *conf = &status.raft.conf;
    sim->result->counters.read_replies++;
    sim->result->counters.read_replies_joint += conf->outgoing_count > 0;
    sim->result->counters.read_replies_learner += !raft_conf_is_voter(conf, reply->to);
    const struct confirmation confirmation = {sim, reply, request->sent_ns};
    if (raft_conf_has_quorum(conf, has_confirmed, &confirmation)) return;
    sim_fail(sim, "[142] group %" PRIu32 ": node %u sends a read index without a quorum",
             reply->group, from->number);
}

void read_on_sent(struct sim *sim, const struct sim_node *from, const struct raft_message *message)
{
    struct sim_reads *reads = &sim->stores[from->store].reads[message->group];
    if (message->type == RAFT_APPEND_REPLY || message->type == RAFT_HEARTBEAT_REPLY) {
        reads->echoed_ns = sim->now_ns;
    } else if (message->type == RAFT_READ) {
        reads->requests[message->context % SIM_READS_MAX] = (struct sim_read_request){
            .context = message->context, .term = message->term, .sent_ns = sim->now_ns};
    } else if (message->type == RAFT_READ_REPLY) {
        check_reply(sim, from, message);
    }
}
