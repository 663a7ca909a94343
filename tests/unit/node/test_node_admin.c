/* Tests that administrative requests have reserved slots, so that client load cannot block them. */

#include "node_cluster.h"
#include "tests/lib/unit.h"

#define WAIT_NS (60 * CLUSTER_S)

TestSuite(node_admin, .timeout = 600);

/* A node, and enough reads to occupy all its slots for client requests. */
struct read_load {
    struct site *site;
    struct read_op read_ops[NODE_REQUESTS_MAX];
};

/* Keeps all client request slots occupied with reads, restarting the reads that have completed. */
static void fill(struct read_load *read_load)
{
    for (uint32_t i = 0; i < NODE_REQUESTS_MAX; i++) {
        struct read_op *read_op = &read_load->read_ops[i];
        bool is_new = read_op->read.on_ready == NULL;
        if (!is_new && read_op->calls_count == 0) continue;
        enum tl_err err = read_op_start(read_op, read_load->site, NODE_LINEARIZABLE, 0, WAIT_NS);
        cr_assert_eq(err, TL_OK, "%s", tl_err_text(err));
    }
    struct write_op write_op;
    struct buf *entry = write_op_entry("a", "1", false, 0, 0);
    cr_assert_eq(write_op_start(&write_op, read_load->site, entry, CLUSTER_S), TL_ERR_FULL);
    buf_release(entry);
}

struct scene {
    struct read_load read_loads[2];
    struct request request;
};

static bool is_changed_under_load(void *context)
{
    struct scene *scene = context;
    for (uint32_t i = 0; i < 2; i++) fill(&scene->read_loads[i]);
    return request_is_over(&scene->request);
}

static enum tl_err remove_site(struct request *request, struct site *at, const struct site *about)
{
    struct node_change removal = {
        .kind = NODE_CHANGE_REMOVE,
        .deadline_ns = at->cluster->now_ns + 5 * CLUSTER_S,
    };
    return request_change(request, at, removal, about);
}

Test(node_admin, member_is_removed_while_clients_have_all_slots)
{
    static struct scene scene;
    struct cluster *cluster = cluster_create(CLUSTER_NODES);
    uint32_t leader = cluster_form(cluster);
    struct site *at = &cluster->sites[(leader + 1) % CLUSTER_NODES];
    scene.read_loads[0].site = &cluster->sites[leader];
    scene.read_loads[1].site = at;
    for (uint32_t i = 0; i < 2; i++) fill(&scene.read_loads[i]);
    /* Removing a member must succeed although clients occupy all request slots on both the
     * forwarding node and the leader. */
    const struct site *gone = &cluster->sites[(leader + 2) % CLUSTER_NODES];
    cr_assert_eq(remove_site(&scene.request, at, gone), TL_OK);
    cr_assert(cluster_run(cluster, 10 * CLUSTER_S, is_changed_under_load, &scene));
    cr_assert_eq(scene.request.err, TL_OK, "%s", tl_err_text(scene.request.err));
    cr_assert(scene.request.change.report.is_changed);
    cluster_pass(cluster, 10 * CLUSTER_S); /* Let all nodes learn that a member was removed. */
    struct node_status status;
    node_get_status(at->node, &status);
    cr_assert_eq(status.members_count, CLUSTER_NODES - 1);
    cluster_destroy(cluster);
}

/* Only a few administrative requests may be pending, because each may hold a copy of the cluster's
 * whole map of replicas. */
Test(node_admin, slots_of_operators_are_bounded)
{
    static struct request requests[NODE_ADMIN_REQUESTS_MAX + 1];
    struct cluster *cluster = cluster_create(CLUSTER_NODES);
    uint32_t leader = cluster_form(cluster);
    struct site *at = &cluster->sites[(leader + 1) % CLUSTER_NODES];
    cluster_isolate(cluster, at->place);
    cluster_pass(cluster, CLUSTER_MS);
    for (uint32_t i = 0; i < NODE_ADMIN_REQUESTS_MAX; i++) {
        cr_assert_eq(remove_site(&requests[i], at, &cluster->sites[leader]), TL_OK);
    }
    struct request *last = &requests[NODE_ADMIN_REQUESTS_MAX];
    cr_assert_eq(remove_site(last, at, &cluster->sites[leader]), TL_ERR_FULL);
    struct read_op read_op;
    cr_assert_eq(read_op_start(&read_op, at, NODE_LINEARIZABLE, 0, CLUSTER_S), TL_OK,
                 "clients have theirs");
    cluster_pass(cluster, 10 * CLUSTER_S);
    for (uint32_t i = 0; i < NODE_ADMIN_REQUESTS_MAX; i++) {
        cr_assert_eq(requests[i].calls_count, 1);
        cr_assert_neq(requests[i].err, TL_OK);
    }
    cluster_destroy(cluster);
}
