/* Tests that a node ignores a peer's messages until it has checked that the peer's disk has not
 * lost any acknowledged entries. */

#include "node_cluster.h"
#include "tests/lib/unit.h"
#include "trilith/wire/frame.h"

#define INCARNATION 777u /* the id of a made-up run of a peer's process */

/* A fixture with one member that receives only the messages injected by the test. */
struct scene {
    struct cluster *cluster;
    struct site *site;
    raft_id peer; /* the member that the test impersonates */
};

static struct scene scene_begin(void)
{
    struct cluster *cluster = cluster_create(CLUSTER_NODES);
    uint32_t leader = cluster_form(cluster);
    struct site *site = &cluster->sites[(leader + 1) % CLUSTER_NODES];
    cr_assert_eq(site_put(&cluster->sites[leader], "a", "1", NULL), TL_OK);
    cluster_pass(cluster, CLUSTER_S);
    cluster_isolate(cluster, site->place);
    cluster_pass(cluster, CLUSTER_S);
    return (struct scene){.cluster = cluster, .site = site, .peer = cluster->sites[leader].id};
}

static raft_term term_of(const struct site *site)
{
    struct node_group_status status;
    node_get_group_status(site->node, NODE_DATA_GROUP, &status);
    return status.raft.term;
}

static void connect(const struct scene *scene)
{
    node_on_peer_up(scene->site->node, scene->peer, PEER_CLASS_RAFT, FORMATS_NEWEST);
}

/* Delivers a leader's heartbeat with the given term to the node under test. */
static void hear(const struct scene *scene, uint64_t incarnation, raft_term term)
{
    const struct raft_message message = {.type = RAFT_HEARTBEAT,
                                         .group = NODE_DATA_GROUP,
                                         .from = scene->peer,
                                         .to = scene->site->id,
                                         .term = term};
    const struct raft_batch_head head = {
        .clock_us = 1, .incarnation = incarnation, .messages_count = 1};
    struct buf *payload = buf_create(RAFT_BATCH_HEAD_BYTES + raft_message_bytes(&message));
    raft_batch_head_encode(&head, payload->data);
    payload->count = RAFT_BATCH_HEAD_BYTES;
    raft_message_encode(&message, payload);
    cr_assert_eq(node_on_frame(scene->site->node, scene->peer, FRAME_RAFT, buf_bytes(payload)),
                 TL_OK);
    buf_release(payload);
}

static void say_disk_state(const struct scene *scene, uint64_t incarnation, raft_index last,
                           raft_term term)
{
    struct disk_state disk_state = {.incarnation = incarnation, .groups_count = 2};
    for (uint32_t i = 0; i < disk_state.groups_count; i++) {
        disk_state.last[i] = last;
        disk_state.term[i] = term;
    }
    struct buf *frame = disk_state_encode(&disk_state);
    struct bytes payload =
        bytes_make(frame->data + FRAME_HEADER_BYTES, frame->count - FRAME_HEADER_BYTES);
    cr_assert_eq(node_on_frame(scene->site->node, scene->peer, FRAME_DISK_STATE, payload), TL_OK);
    buf_release(frame);
}

static uint64_t ignored_count(const struct site *site)
{
    return node_get_metrics(site->node)->messages_ignored_count;
}

Test(node_disk_state, no_message_counts_before_the_disk_state)
{
    struct scene scene = scene_begin();
    raft_term term = term_of(scene.site);
    connect(&scene);
    hear(&scene, INCARNATION, term + 3);
    cr_assert_eq(term_of(scene.site), term);
    cr_assert_eq(ignored_count(scene.site), 1);
    say_disk_state(&scene, INCARNATION, 1000, term);
    hear(&scene, INCARNATION, term + 3);
    cr_assert_eq(term_of(scene.site), term + 3);
    cr_assert_eq(ignored_count(scene.site), 1);
    cluster_destroy(scene.cluster);
}

Test(node_disk_state, judged_process_stays_judged_when_its_connection_is_made_anew)
{
    struct scene scene = scene_begin();
    raft_term term = term_of(scene.site);
    connect(&scene);
    say_disk_state(&scene, INCARNATION, 1000, term);
    node_on_peer_down(scene.site->node, scene.peer, PEER_CLASS_RAFT, false);
    connect(&scene);
    hear(&scene, INCARNATION, term + 1);
    cr_assert_eq(term_of(scene.site), term + 1);
    hear(&scene, INCARNATION + 1, term + 2);
    cr_assert_eq(term_of(scene.site), term + 1, "another process is another matter");
    cluster_destroy(scene.cluster);
}

Test(node_disk_state, no_message_of_an_old_copy_counts)
{
    struct scene scene = scene_begin();
    raft_term term = term_of(scene.site);
    connect(&scene);
    say_disk_state(&scene, INCARNATION, 0, 0);
    hear(&scene, INCARNATION, term + 1);
    cr_assert_eq(term_of(scene.site), term);
    cr_assert_eq(ignored_count(scene.site), 1);
    node_on_peer_down(scene.site->node, scene.peer, PEER_CLASS_RAFT, false);
    connect(&scene);
    hear(&scene, INCARNATION, term + 1);
    cr_assert_eq(term_of(scene.site), term, "also on a new connection");
    say_disk_state(&scene, INCARNATION + 1, 1000, term);
    hear(&scene, INCARNATION + 1, term + 1);
    cr_assert_eq(term_of(scene.site), term + 1, "the disk was emptied, or is the right one again");
    cluster_destroy(scene.cluster);
}
