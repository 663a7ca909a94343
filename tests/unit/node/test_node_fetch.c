/* Tests of fetches, with which a node reads from a Raft group of which it has no replica. */

#include <stdio.h>
#include <stdlib.h>

#include "node_cluster.h"
#include "src/node/host/state.h"
#include "tests/lib/unit.h"

TestSuite(node_fetch, .timeout = 600);

#define TEXT_BYTES 65536u

/* A read from a possibly remote replica, and its result. */
struct query {
    struct node_fetch fetch;
    uint32_t calls_count;
    enum tl_err err;
    struct fetch_result result;
    char rows[TEXT_BYTES]; /* the fetched rows as "key=value ", with long values truncated */
};

static void show_rows(struct query *query, struct bytes source)
{
    struct reader rows = reader_make(source);
    struct bytes key, content_type, value;
    struct row_header header;
    size_t count = 0;
    query->rows[0] = '\0';
    while (fetch_row_next(&rows, &key, &header, &content_type, &value)) {
        cr_assert(bytes_equal(content_type, bytes_of("text/plain")));
        int written = snprintf(query->rows + count, TEXT_BYTES - count, "%.*s=%.*s ",
                               (int)key.count, key.data, (int)TL_MIN(value.count, 16u), value.data);
        count += (size_t)written;
        cr_assert_lt(count, TEXT_BYTES);
    }
    cr_assert(reader_is_done(&rows));
}

static void on_done(struct node_fetch *fetch, enum tl_err err, const struct fetch_result *result)
{
    struct query *query = fetch->context;
    query->calls_count++;
    query->err = err;
    cr_assert_eq(err == TL_OK || err == TL_ERR_NOT_FOUND, result != NULL);
    if (result == NULL) return;
    query->result = *result;
    show_rows(query, result->rows);
}

static enum tl_err start(struct query *query, struct site *site, struct fetch fetch,
                         uint64_t timeout_ns)
{
    query->calls_count = 0;
    fetch.group = NODE_DATA_GROUP;
    query->fetch = (struct node_fetch){
        .query = fetch,
        .deadline_ns = site->cluster->now_ns + site->ticked_ns + timeout_ns,
        .on_done = on_done,
        .context = query,
    };
    enum tl_err err = node_fetch(site->node, &query->fetch);
    cr_assert_eq(query->calls_count, 0, "an outcome before node_fetch() returned");
    return err;
}

static bool is_over(void *context)
{
    return ((struct query *)context)->calls_count > 0;
}

static void expect_end(struct cluster *cluster, struct query *query, enum tl_err err)
{
    cr_assert(cluster_run(cluster, 20 * CLUSTER_S, is_over, query), "it hangs");
    cr_assert_eq(query->err, err, "got %s", tl_err_name(query->err));
    cr_assert_eq(query->calls_count, 1);
}

/* Reads from a local or remote replica, and waits for the result. */
static void run(struct query *query, struct site *site, struct fetch fetch)
{
    cr_assert_eq(start(query, site, fetch, 5 * CLUSTER_S), TL_OK);
    expect_end(site->cluster, query, TL_OK);
}

static struct fetch of_row(const char *key)
{
    return (struct fetch){.kind = FETCH_ROW, .key = bytes_of(key)};
}

/* Returns a follower that behaves as if it had no replica of the data group. */
static struct site *make_outsider(struct cluster *cluster)
{
    uint32_t seeds_count = cluster->sites[0].options.seeds_count;
    struct site *site = &cluster->sites[(cluster_leader(cluster) + 1) % seeds_count];
    site->lacks_data_group = true;
    return site;
}

static uint64_t waiting_count(const struct site *site)
{
    struct node_status status;
    node_get_status(site->node, &status);
    return status.requests_waiting_count;
}

/* Writes or deletes `count` rows at once: k000=0, k001=1 ... */
static void write_rows(struct site *site, uint32_t first, uint32_t count, bool is_delete)
{
    struct write_op *write_ops = calloc(count, sizeof *write_ops);
    cr_assert_not_null(write_ops);
    for (uint32_t i = 0; i < count; i++) {
        char key[16], value[16];
        snprintf(key, sizeof key, "k%03u", first + i);
        snprintf(value, sizeof value, "%u", first + i);
        struct command command = {
            .type = is_delete ? COMMAND_DELETE : COMMAND_PUT,
            .condition = CONDITION_NONE,
            .value_bytes_max = is_delete ? 0 : VALUE_BYTES_MAX,
            .key = bytes_of(key),
            .content_type = is_delete ? bytes_make(NULL, 0) : bytes_of("text/plain"),
            .value = is_delete ? bytes_make(NULL, 0) : bytes_of(value),
        };
        cr_assert_eq(write_op_start(&write_ops[i], site, command_encode(&command), 10 * CLUSTER_S),
                     TL_OK);
    }
    for (uint32_t i = 0; i < count; i++) {
        cr_assert(cluster_run(site->cluster, 10 * CLUSTER_S, write_op_is_done, &write_ops[i]));
        cr_assert_eq(write_ops[i].err, TL_OK);
    }
    free(write_ops);
}

/* ---- successful reads from local and remote replicas ---- */

Test(node_fetch, row_is_read_here_or_at_a_peer)
{
    struct cluster *cluster = cluster_create(CLUSTER_NODES);
    uint32_t leader = cluster_form(cluster);
    struct kv_result result;
    cr_assert_eq(site_put(&cluster->sites[leader], "a", "1", &result), TL_OK);
    static struct query query;
    for (uint32_t i = 0; i < 2 * CLUSTER_NODES; i++) {
        struct site *site = &cluster->sites[i % CLUSTER_NODES];
        site->lacks_data_group = i >= CLUSTER_NODES && i % CLUSTER_NODES != leader;
        run(&query, site, of_row("a"));
        cr_assert_str_eq(query.rows, "a=1 ");
        cr_assert_eq(query.result.rows_count, 1);
        cr_assert_geq(query.result.revision, result.revision);
        cr_assert_geq(query.result.time_us, result.time_us);
        cr_assert_geq(query.result.applied, result.index);
        cr_assert_eq(query.fetch.asked == RAFT_ID_NONE, !site->lacks_data_group);
        cr_assert_eq(start(&query, site, of_row("b"), CLUSTER_S), TL_OK);
        expect_end(cluster, &query, TL_ERR_NOT_FOUND);
        cr_assert_geq(query.result.revision, result.revision, "the row was not there at that one");
        cr_assert_eq(query.result.rows_count, 0);
        cr_assert_eq(waiting_count(site), 0);
        site->lacks_data_group = false;
    }
    cluster_destroy(cluster);
}

Test(node_fetch, each_sees_the_write_before_it)
{
    struct cluster *cluster = cluster_create(CLUSTER_NODES);
    uint32_t leader = cluster_form(cluster);
    struct site *site = make_outsider(cluster);
    static struct query query;
    for (uint32_t i = 0; i < 20; i++) {
        char value[16], expected[32];
        snprintf(value, sizeof value, "%u", i);
        snprintf(expected, sizeof expected, "a=%u ", i);
        cr_assert_eq(site_put(&cluster->sites[leader], "a", value, NULL), TL_OK);
        run(&query, site, of_row("a"));
        cr_assert_str_eq(query.rows, expected);
    }
    cluster_destroy(cluster);
}

/* Reads all pages of a key range into out_rows, and returns the number of pages. */
static uint32_t read_pages(struct site *site, struct fetch fetch, char *out_rows)
{
    static struct query query;
    static char after[KEY_BYTES_MAX];
    uint32_t pages_count = 0;
    out_rows[0] = '\0';
    do {
        run(&query, site, fetch);
        strncat(out_rows, query.rows, TEXT_BYTES - strlen(out_rows) - 1);
        char *last = strrchr(query.rows, 'k');
        if (last != NULL) {
            memcpy(after, last, 4);
            fetch.after = bytes_make(after, 4);
        }
        cr_assert(last != NULL || query.result.is_last);
        cr_assert_leq(query.result.rows_count, fetch.rows_max);
        pages_count++;
    } while (!query.result.is_last);
    return pages_count;
}

Test(node_fetch, pages_go_on_where_the_one_before_ended_in_both_directions)
{
    struct cluster *cluster = cluster_create(CLUSTER_NODES);
    uint32_t leader = cluster_form(cluster);
    write_rows(&cluster->sites[leader], 0, 25, false);
    cr_assert_eq(site_put(&cluster->sites[leader], "z", "-", NULL), TL_OK);
    static char rows[TEXT_BYTES];
    static char expected[2][TEXT_BYTES];
    for (int i = 0; i < 25; i++) {
        snprintf(expected[0] + strlen(expected[0]), 32, "k%03d=%d ", i, i);
        snprintf(expected[1] + strlen(expected[1]), 32, "k%03d=%d ", 24 - i, 24 - i);
    }
    struct site *site = make_outsider(cluster);
    for (uint32_t is_reverse = 0; is_reverse < 2; is_reverse++) {
        struct fetch fetch = {.kind = FETCH_PAGE,
                              .prefix = bytes_of("k"),
                              .is_reverse = is_reverse == 1,
                              .rows_max = 10};
        cr_assert_eq(read_pages(site, fetch, rows), 3);
        cr_assert_str_eq(rows, expected[is_reverse]);
        fetch.rows_max = 25;
        cr_assert_eq(read_pages(site, fetch, rows), 1);
        cr_assert_str_eq(rows, expected[is_reverse]);
    }
    struct fetch fetch = {.kind = FETCH_PAGE,
                          .start = bytes_of("k003"),
                          .end = bytes_of("k005"),
                          .has_no_values = true,
                          .rows_max = UINT32_MAX};
    cr_assert_eq(read_pages(site, fetch, rows), 1);
    cr_assert_str_eq(rows, "k003= k004= ");
    fetch.start = bytes_of("x");
    cr_assert_eq(read_pages(site, fetch, rows), 1);
    cr_assert_str_eq(rows, "");
    cluster_destroy(cluster);
}

Test(node_fetch, page_of_large_rows_ends_early)
{
    struct cluster *cluster = cluster_create(CLUSTER_NODES);
    uint32_t leader = cluster_form(cluster);
    char *large = malloc(VALUE_BYTES_MAX + 1);
    cr_assert_not_null(large);
    memset(large, 'x', VALUE_BYTES_MAX);
    large[VALUE_BYTES_MAX] = '\0';
    cr_assert_eq(site_put(&cluster->sites[leader], "k003", large, NULL), TL_OK);
    large[FETCH_PAGE_BYTES - 10] = '\0';
    cr_assert_eq(site_put(&cluster->sites[leader], "k001", large, NULL), TL_OK);
    cr_assert_eq(site_put(&cluster->sites[leader], "k002", large, NULL), TL_OK);
    free(large);
    struct site *site = make_outsider(cluster);
    static struct query query;
    struct fetch fetch = {.kind = FETCH_PAGE, .rows_max = 10};
    run(&query, site, fetch);
    cr_assert_eq(query.result.rows_count, 2);
    cr_assert_not(query.result.is_last);
    fetch.after = bytes_of("k002");
    run(&query, site, fetch);
    cr_assert_eq(query.result.rows_count, 1);
    cr_assert_gt(query.result.rows.count, VALUE_BYTES_MAX);
    cr_assert(query.result.is_last);
    fetch.after = bytes_make(NULL, 0);
    fetch.has_no_values = true;
    run(&query, site, fetch);
    cr_assert_eq(query.result.rows_count, 3, "values that do not come are not counted");
    cluster_destroy(cluster);
}

Test(node_fetch, page_omits_large_values)
{
    static char large[FETCH_SMALL_VALUE_BYTES + 2];
    memset(large, 'x', sizeof large - 1);
    struct cluster *cluster = cluster_create(CLUSTER_NODES);
    uint32_t leader = cluster_form(cluster);
    cr_assert_eq(site_put(&cluster->sites[leader], "a", large, NULL), TL_OK);
    cr_assert_eq(site_put(&cluster->sites[leader], "b", large + 1, NULL), TL_OK);
    static struct query query;
    run(&query, make_outsider(cluster),
        (struct fetch){.kind = FETCH_PAGE, .rows_max = 10, .omits_large_values = true});
    cr_assert_str_eq(query.rows, "a= b=xxxxxxxxxxxxxxxx ");
    cluster_destroy(cluster);
}

/* ---- long reads that yield to the event loop ---- */

static bool is_between_slices(void *context)
{
    return ((struct query *)context)->fetch.seen != NULL;
}

Test(node_fetch, count_and_page_go_on_in_slices)
{
    struct cluster *cluster = cluster_create(CLUSTER_NODES);
    uint32_t leader = cluster_form(cluster);
    write_rows(&cluster->sites[leader], 0, 600, false);
    write_rows(&cluster->sites[leader], 100, 400, true);
    static struct query query;
    static char rows[TEXT_BYTES];
    for (uint32_t is_remote = 0; is_remote < 2; is_remote++) {
        struct site *site = &cluster->sites[(leader + 1) % CLUSTER_NODES];
        site->lacks_data_group = is_remote == 1;
        run(&query, site, (struct fetch){.kind = FETCH_COUNT});
        cr_assert_eq(query.result.rows_count, 200);
        for (uint32_t i = 0; i < CLUSTER_NODES; i++) cluster->sites[i].tick_ns = 100000;
        for (uint32_t is_reverse = 0; is_reverse < 2; is_reverse++) {
            struct fetch fetch = {
                .kind = FETCH_COUNT, .prefix = bytes_of("k"), .is_reverse = is_reverse == 1};
            run(&query, site, fetch);
            cr_assert_eq(query.result.rows_count, 200);
            fetch.after = bytes_of("k099");
            run(&query, site, fetch);
            cr_assert_eq(query.result.rows_count, is_reverse == 1 ? 99 : 100);
        }
        if (is_remote == 0) {
            /* Only a reverse count visits each row. */
            const struct fetch count = {
                .kind = FETCH_COUNT, .prefix = bytes_of("k"), .is_reverse = true};
            cr_assert_eq(start(&query, site, count, 5 * CLUSTER_S), TL_OK);
            cr_assert(cluster_run(cluster, 5 * CLUSTER_S, is_between_slices, &query));
            expect_end(cluster, &query, TL_OK);
        }
        /* Scan across so many deleted rows that the scan must yield to the event loop and
         * resume. */
        struct fetch fetch = {.kind = FETCH_PAGE,
                              .after = bytes_of("k099"),
                              .end = bytes_of("k502"),
                              .rows_max = 1000};
        cr_assert_geq(read_pages(site, fetch, rows), 1);
        cr_assert_str_eq(rows, "k500=500 k501=501 ");
        for (uint32_t i = 0; i < CLUSTER_NODES; i++) cluster->sites[i].tick_ns = 0;
        site->lacks_data_group = false;
    }
    cluster_destroy(cluster);
}

/* ---- remote reads that fail or are retried ---- */

Test(node_fetch, cancelled_ones_are_not_heard_of_again)
{
    struct cluster *cluster = cluster_create(CLUSTER_NODES);
    uint32_t leader = cluster_form(cluster);
    static struct query query;
    struct site *leading = &cluster->sites[leader];
    struct site *outsider = make_outsider(cluster);
    for (uint32_t turns_count = 0; turns_count < 3; turns_count++) {
        cr_assert_eq(start(&query, outsider, of_row("a"), CLUSTER_S), TL_OK);
        for (uint32_t i = 0; i < turns_count; i++) node_turn(outsider->node);
        node_fetch_cancel(outsider->node, &query.fetch);
        cr_assert_eq(start(&query, leading, of_row("a"), CLUSTER_S), TL_OK);
        for (uint32_t i = 0; i < turns_count; i++) node_turn(leading->node);
        node_fetch_cancel(leading->node, &query.fetch);
        cr_assert_eq(waiting_count(outsider) + waiting_count(leading), 0);
    }
    cluster_pass(cluster, 2 * CLUSTER_S);
    cr_assert_eq(query.calls_count, 0);
    cr_assert_eq(waiting_count(leading), 0);
    cluster_destroy(cluster);
}

Test(node_fetch, lost_link_is_followed_by_another_try)
{
    struct cluster *cluster = cluster_create(CLUSTER_NODES);
    cluster_form(cluster);
    cr_assert_eq(site_put(&cluster->sites[0], "a", "1", NULL), TL_OK);
    struct site *site = make_outsider(cluster);
    static struct query query;
    cr_assert_eq(start(&query, site, of_row("a"), 5 * CLUSTER_S), TL_OK);
    node_turn(site->node);
    raft_id asked = query.fetch.asked;
    cr_assert_neq(asked, RAFT_ID_NONE);
    for (uint32_t i = 0; i < CLUSTER_NODES; i++) {
        if (cluster->sites[i].id == asked) cluster_cut(cluster, site->place, i);
    }
    expect_end(cluster, &query, TL_OK);
    cr_assert_str_eq(query.rows, "a=1 ");
    cr_assert_neq(query.fetch.asked, asked);
    cluster_destroy(cluster);
}

/* A node cancels the reads that it serves for a peer when the peer's connection is lost. */
Test(node_fetch, those_of_a_peer_end_with_its_link)
{
    struct cluster *cluster = cluster_create(CLUSTER_NODES);
    uint32_t leader = cluster_form(cluster);
    struct site *site = &cluster->sites[leader];
    raft_id peer = cluster->sites[(leader + 1) % CLUSTER_NODES].id;
    struct fetch fetch = of_row("a");
    fetch.group = NODE_DATA_GROUP;
    fetch.timeout_ms = 1000;
    struct buf *frame = fetch_encode(&fetch);
    struct bytes payload = bytes_skip(buf_bytes(frame), FRAME_HEADER_BYTES);
    for (uint32_t turns_count = 0; turns_count < 3; turns_count++) {
        cr_assert_eq(node_on_frame(site->node, peer, FRAME_FETCH, payload), TL_OK);
        cr_assert_eq(waiting_count(site), 1);
        for (uint32_t i = 0; i < turns_count; i++) node_turn(site->node);
        cluster_flap(cluster, leader, (leader + 1) % CLUSTER_NODES, PEER_CLASS_FORWARD);
        cr_assert_eq(waiting_count(site), 0);
    }
    buf_release(frame);
    cluster_destroy(cluster);
}

Test(node_fetch, silent_replica_is_left_for_another)
{
    struct cluster *cluster = cluster_create(CLUSTER_SITES);
    cluster_form(cluster);
    cr_assert_eq(site_put(&cluster->sites[0], "a", "1", NULL), TL_OK);
    struct site *site = make_outsider(cluster);
    static struct query query;
    cr_assert_eq(start(&query, site, of_row("a"), 5 * CLUSTER_S), TL_OK);
    node_turn(site->node);
    raft_id asked = query.fetch.asked;
    for (uint32_t i = 0; i < CLUSTER_SITES; i++) {
        if (cluster->sites[i].id == asked) cluster->sites[i].is_mute = true;
    }
    uint64_t began_ns = cluster->now_ns;
    expect_end(cluster, &query, TL_OK);
    cr_assert_neq(query.fetch.asked, asked);
    cr_assert_leq(cluster->now_ns - began_ns, 2 * CLUSTER_S, "an election was waited for");
    /* After a replica has failed to reply, later reads must go to another replica. */
    began_ns = cluster->now_ns;
    for (uint32_t i = 0; i < 2 * CLUSTER_SITES; i++) run(&query, site, of_row("a"));
    cr_assert_leq(cluster->now_ns - began_ns, 400 * CLUSTER_MS);
    cluster_destroy(cluster);
}

Test(node_fetch, without_a_quorum_it_ends_early_unless_it_is_patient)
{
    struct cluster *cluster = cluster_create(CLUSTER_NODES);
    cluster_form(cluster);
    struct site *site = make_outsider(cluster);
    cluster_isolate(cluster, site->place);
    static struct query hasty, patient, late;
    uint64_t began_ns = cluster->now_ns;
    cr_assert_eq(start(&hasty, site, of_row("a"), 5 * CLUSTER_S), TL_OK);
    cr_assert_eq(start(&late, site, of_row("a"), 3 * CLUSTER_S), TL_OK);
    late.fetch.awaits_leader = true;
    cr_assert_eq(start(&patient, site, of_row("a"), 9 * CLUSTER_S), TL_OK);
    patient.fetch.awaits_leader = true;
    expect_end(cluster, &hasty, TL_ERR_NO_QUORUM);
    cr_assert_geq(cluster->now_ns - began_ns, NODE_LEADER_WAIT_NS);
    cr_assert_leq(cluster->now_ns - began_ns, NODE_LEADER_WAIT_NS + 100 * CLUSTER_MS);
    expect_end(cluster, &late, TL_ERR_TIMEOUT);
    cr_assert_leq(cluster->now_ns - began_ns, 3100 * CLUSTER_MS);
    cluster_heal(cluster);
    expect_end(cluster, &patient, TL_ERR_NOT_FOUND);
    cr_assert_eq(waiting_count(site), 0);
    cluster_destroy(cluster);
}

/* A remote read checks for a quorum whenever a replica refuses it, so it fails early instead of
 * retrying until its deadline. */
Test(node_fetch, refusals_without_a_quorum_end_it_early)
{
    struct cluster *cluster = cluster_create(CLUSTER_SITES);
    uint32_t leader = cluster_form(cluster);
    struct site *site = make_outsider(cluster);
    uint32_t other = (leader + 2) % CLUSTER_SITES;
    for (uint32_t i = 0; i < CLUSTER_SITES; i++) {
        if (i == site->place || i == other) continue;
        cluster_cut(cluster, site->place, i);
        cluster_cut(cluster, other, i);
    }
    cluster_pass(cluster, 2 * CLUSTER_S);
    static struct query query;
    uint64_t began_ns = cluster->now_ns;
    cr_assert_eq(start(&query, site, of_row("a"), 5 * CLUSTER_S), TL_OK);
    expect_end(cluster, &query, TL_ERR_NO_QUORUM);
    cr_assert_eq(query.fetch.asked, cluster->sites[other].id);
    cr_assert_leq(cluster->now_ns - began_ns, NODE_LEADER_WAIT_NS + 100 * CLUSTER_MS);
    cluster_destroy(cluster);
}

/* A replica that has lost contact with its leader refuses a remote read, and the next replica is
 * tried. */
Test(node_fetch, refusal_leads_to_the_next_replica)
{
    struct cluster *cluster = cluster_create(CLUSTER_SITES);
    uint32_t leader = cluster_form(cluster);
    cr_assert_eq(site_put(&cluster->sites[leader], "a", "1", NULL), TL_OK);
    struct site *site = make_outsider(cluster);
    uint32_t away = (leader + 2) % CLUSTER_SITES;
    for (uint32_t i = 0; i < CLUSTER_SITES; i++) {
        if (i != away && i != site->place) cluster_cut(cluster, away, i);
    }
    cluster_cut(cluster, site->place, leader);
    cluster_pass(cluster, 2 * CLUSTER_S);
    static struct query query;
    for (uint32_t i = 0; i < 4 * CLUSTER_SITES; i++) {
        uint64_t began_ns = cluster->now_ns;
        run(&query, site, of_row("a"));
        cr_assert_str_eq(query.rows, "a=1 ");
        cr_assert_leq(cluster->now_ns - began_ns, 500 * CLUSTER_MS);
    }
    cluster_destroy(cluster);
}

Test(node_fetch, reply_without_space_in_the_queue_becomes_a_refusal)
{
    struct cluster *cluster = cluster_create(CLUSTER_NODES);
    uint32_t leader = cluster_form(cluster);
    write_rows(&cluster->sites[leader], 0, 50, false);
    cluster_pass(cluster, CLUSTER_S);
    struct site *site = make_outsider(cluster);
    cluster->sites[leader].queue_bytes = 4096;
    static struct query query;
    uint64_t began_ns = cluster->now_ns;
    run(&query, site, (struct fetch){.kind = FETCH_PAGE, .rows_max = 50});
    cr_assert_eq(query.result.rows_count, 50);
    cr_assert_neq(query.fetch.asked, cluster->sites[leader].id);
    cr_assert_leq(cluster->now_ns - began_ns, 200 * CLUSTER_MS);
    cluster_destroy(cluster);
}

/* A read goes to a remote replica if the local replica would first have to catch up. */
Test(node_fetch, replica_here_that_lags_is_passed_over)
{
    struct cluster *cluster = cluster_create(CLUSTER_NODES);
    uint32_t leader = cluster_form(cluster);
    struct site *site = &cluster->sites[(leader + 1) % CLUSTER_NODES];
    site->holds_log = true;
    cr_assert_eq(site_put(&cluster->sites[leader], "a", "1", NULL), TL_OK);
    static struct query query;
    run(&query, site, of_row("a"));
    cr_assert_str_eq(query.rows, "a=1 ");
    cr_assert_null(site_get(site, "a"));
    cr_assert_neq(query.fetch.asked, RAFT_ID_NONE);
    site->holds_log = false;
    cluster_destroy(cluster);
}

Test(node_fetch, close_and_stop_end_all)
{
    struct cluster *cluster = cluster_create(CLUSTER_NODES);
    uint32_t leader = cluster_form(cluster);
    struct site *leading = &cluster->sites[leader];
    struct site *outsider = make_outsider(cluster);
    static struct query queries[6];
    for (uint32_t i = 0; i < 3; i++) {
        cr_assert_eq(start(&queries[i], outsider, of_row("a"), CLUSTER_S), TL_OK);
        cr_assert_eq(start(&queries[3 + i], leading, of_row("a"), CLUSTER_S), TL_OK);
        if (i == 2) break; /* Leave some reads unstarted, to test that shutdown ends them. */
        node_turn(outsider->node);
        node_turn(leading->node);
    }
    site_kill(outsider);
    site_kill(leading);
    for (uint32_t i = 0; i < 6; i++) {
        cr_assert_eq(queries[i].calls_count, 1, "%u", i);
        cr_assert_eq(queries[i].err, TL_ERR_STOPPING);
    }
    site_start(leading);
    outsider->lacks_data_group = false;
    site_start(outsider);
    cr_assert(cluster_run(cluster, 10 * CLUSTER_S, cluster_is_ready, cluster));
    cr_assert_eq(start(&queries[0], leading, of_row("a"), CLUSTER_S), TL_OK);
    node_stop(leading->node);
    cr_assert_eq(start(&queries[1], leading, of_row("a"), CLUSTER_S), TL_ERR_STOPPING);
    cr_assert(cluster_run(cluster, CLUSTER_S, is_over, &queries[0]));
    cluster_destroy(cluster);
}

/* ---- invalid messages from peers ---- */

static enum tl_err deliver(struct site *site, raft_id from, enum frame_type type, struct buf *frame)
{
    enum tl_err err =
        node_on_frame(site->node, from, type, bytes_skip(buf_bytes(frame), FRAME_HEADER_BYTES));
    buf_release(frame);
    return err;
}

Test(node_fetch, hostile_peer_gets_no_more_than_its_share)
{
    struct cluster *cluster = cluster_create(CLUSTER_NODES);
    uint32_t leader = cluster_form(cluster);
    struct site *site = &cluster->sites[leader];
    raft_id hostile = cluster->sites[(leader + 1) % CLUSTER_NODES].id;
    struct fetch fetch = {.kind = FETCH_COUNT, .timeout_ms = UINT32_MAX, .prefix = bytes_of("a")};
    fetch.group = NODE_DATA_GROUP;
    for (uint32_t i = 0; i < 2 * NODE_REQUESTS_MAX; i++) {
        cr_assert_eq(deliver(site, hostile, FRAME_FETCH, fetch_encode(&fetch)), TL_OK);
    }
    cr_assert_eq(waiting_count(site), NODE_REQUESTS_MAX / 4);
    static struct query query;
    cr_assert_eq(start(&query, site, of_row("a"), 5 * CLUSTER_S), TL_OK);
    expect_end(cluster, &query, TL_ERR_NOT_FOUND);
    cluster_pass(cluster, CLUSTER_S);
    cr_assert_eq(waiting_count(site), 0);
    const raft_group groups[] = {2, TABLETS_COUNT + 1, UINT32_MAX};
    for (uint32_t i = 0; i < TL_COUNT_OF(groups); i++) {
        fetch.group = groups[i];
        cr_assert_eq(deliver(site, hostile, FRAME_FETCH, fetch_encode(&fetch)), TL_OK);
        cluster_pass(cluster, CLUSTER_S);
        cr_assert_eq(waiting_count(site), 0, "refused at once");
    }
    fetch.group = 0;
    cr_assert_eq(deliver(site, hostile, FRAME_FETCH, fetch_encode(&fetch)), TL_ERR_INVALID);
    cluster_destroy(cluster);
}

Test(node_fetch, replies_that_were_not_asked_for_are_not_taken)
{
    struct cluster *cluster = cluster_create(CLUSTER_NODES);
    uint32_t leader = cluster_form(cluster);
    struct site *site = make_outsider(cluster);
    raft_id other = cluster->sites[(leader + 2) % CLUSTER_NODES].id;
    static struct query query;
    struct fetch_reply reply = {.request_id = 1, .result = {.rows_count = 3}};
    cr_assert_eq(deliver(site, other, FRAME_FETCH_REPLY, fetch_reply_encode(&reply)), TL_OK,
                 "late, perhaps");
    cr_assert_eq(start(&query, site, of_row("a"), 5 * CLUSTER_S), TL_OK);
    node_turn(site->node);
    cr_assert_eq(query.fetch.asked, cluster->sites[leader].id, "the leader is asked first");
    reply.request_id = query.fetch.query.request_id;
    cr_assert_eq(deliver(site, other, FRAME_FETCH_REPLY, fetch_reply_encode(&reply)),
                 TL_ERR_INVALID, "not the node that was asked");
    cr_assert_eq(deliver(site, query.fetch.asked, FRAME_FETCH_REPLY, fetch_reply_encode(&reply)),
                 TL_ERR_INVALID, "a count");
    uint8_t garbage[64];
    memset(garbage, 0xee, sizeof garbage);
    struct bytes bytes = bytes_make(garbage, sizeof garbage);
    cr_assert_eq(node_on_frame(site->node, other, FRAME_FETCH, bytes), TL_ERR_INVALID);
    cr_assert_eq(node_on_frame(site->node, other, FRAME_FETCH_REPLY, bytes), TL_ERR_INVALID);
    cr_assert_eq(query.calls_count, 0);
    expect_end(cluster, &query, TL_ERR_NOT_FOUND);
    cluster_destroy(cluster);
}

Test(node_fetch, as_many_may_wait_as_there_may_be_requests)
{
    struct cluster *cluster = cluster_create(CLUSTER_NODES);
    cluster_form(cluster);
    struct site *site = make_outsider(cluster);
    struct query *queries = calloc(NODE_REQUESTS_MAX + 1, sizeof *queries);
    cr_assert_not_null(queries);
    for (uint32_t i = 0; i < NODE_REQUESTS_MAX; i++) {
        cr_assert_eq(start(&queries[i], site, of_row("a"), 5 * CLUSTER_S), TL_OK);
    }
    cr_assert_eq(start(&queries[NODE_REQUESTS_MAX], site, of_row("a"), CLUSTER_S), TL_ERR_FULL);
    for (uint32_t i = 0; i < NODE_REQUESTS_MAX; i++) {
        expect_end(cluster, &queries[i], TL_ERR_NOT_FOUND);
    }
    free(queries);
    cluster_destroy(cluster);
}

/* ---- prefetching pages for reads ---- */

static uint32_t count_prefetch_jobs(const struct site *site)
{
    uint32_t count = 0;
    for (uint32_t i = 0; i < NODE_PREFETCH_JOBS_MAX; i++) count += site->prefetches[i] != NULL;
    return count;
}

static struct site *form_cold_site(void)
{
    struct cluster *cluster = cluster_create(1);
    struct site *site = &cluster->sites[0];
    struct kv_result result;
    cluster_form(cluster);
    /* A write to cached data must complete without waiting for pages to be prefetched. */
    site->holds_prefetches = true;
    cr_assert_eq(site_put(site, "key", "old", &result), TL_OK);
    cr_assert_eq(count_prefetch_jobs(site), 0);
    site->is_cold = true;
    return site;
}

Test(node_fetch, a_cold_node_prefetches_an_entry_before_its_commit_and_applies_it_afterwards)
{
    struct site *site = form_cold_site();
    struct write_op put;
    site->holds_log = true;
    cr_assert_eq(
        write_op_start(&put, site, write_op_entry("key", "new", false, 1, 0), 9 * CLUSTER_S),
        TL_OK);
    cluster_pass(site->cluster, CLUSTER_MS);
    cr_assert_eq(count_prefetch_jobs(site), 1);
    site->holds_log = false;
    cluster_pass(site->cluster, CLUSTER_S);
    cr_assert_str_eq(site_get(site, "key"), "old");
    site->holds_prefetches = false;
    cr_assert(cluster_run(site->cluster, CLUSTER_MS, write_op_is_done, &put));
    cr_assert_str_eq(site_get(site, "key"), "new");
    cluster_destroy(site->cluster);
}

Test(node_fetch, scans_leave_prefetch_jobs_for_lookups_and_waiting_fetches_can_end)
{
    static struct query scans[NODE_PREFETCH_JOBS_MAX + 1];
    static struct query get;
    struct site *site = form_cold_site();
    for (uint32_t i = 0; i < TL_COUNT_OF(scans); i++) {
        const struct fetch page = {.kind = FETCH_PAGE, .rows_max = 10};
        cr_assert_eq(start(&scans[i], site, page, i == 1 ? CLUSTER_S : 9 * CLUSTER_S), TL_OK);
        cluster_pass(site->cluster, CLUSTER_MS);
    }
    uint32_t jobs_count = count_prefetch_jobs(site);
    const struct fetch row = {.kind = FETCH_ROW, .key = bytes_of("key")};
    cr_assert_eq(start(&get, site, row, 9 * CLUSTER_S), TL_OK);
    cluster_pass(site->cluster, CLUSTER_MS);
    cr_assert_eq(count_prefetch_jobs(site), jobs_count + 1);

    /* Cancel a scan while its pages are being prefetched from disk. */
    node_fetch_cancel(site->node, &scans[0].fetch);
    /* Cancel a scan that is still queued to have its pages prefetched from disk. */
    node_fetch_cancel(site->node, &scans[NODE_PREFETCH_JOBS_MAX].fetch);
    expect_end(site->cluster, &scans[1], TL_ERR_TIMEOUT);
    site->holds_prefetches = false;
    expect_end(site->cluster, &get, TL_OK);
    expect_end(site->cluster, &scans[NODE_PREFETCH_JOBS_MAX - 1], TL_OK);
    cr_assert_str_eq(scans[NODE_PREFETCH_JOBS_MAX - 1].rows, "key=old ");
    cr_assert_eq(scans[0].calls_count + scans[NODE_PREFETCH_JOBS_MAX].calls_count, 0);
    cluster_destroy(site->cluster);
}

Test(node_fetch, requests_proceed_without_a_prefetch_job_that_is_stuck)
{
    static struct query get;
    struct site *site = form_cold_site();
    const struct fetch row = {.kind = FETCH_ROW, .key = bytes_of("key")};
    cr_assert_eq(start(&get, site, row, 15 * CLUSTER_S), TL_OK);
    expect_end(site->cluster, &get, TL_OK);
    struct kv_result result;
    cr_assert_eq(site_put(site, "key", "new", &result), TL_OK);
    cr_assert_eq(count_prefetch_jobs(site), 1);
    cluster_destroy(site->cluster);
}

Test(node_fetch, a_turn_stops_applying_when_its_time_is_up)
{
    static struct write_op puts[20];
    struct site *site = form_cold_site();
    site->is_cold = false;
    site->holds_log = true;
    for (uint32_t i = 0; i < TL_COUNT_OF(puts); i++) {
        struct buf *entry = write_op_entry("key", "new", false, 0, 0);
        cr_assert_eq(write_op_start(&puts[i], site, entry, 9 * CLUSTER_S), TL_OK);
    }
    cluster_pass(site->cluster, CLUSTER_MS);
    raft_index before = site_applied(site);
    site->holds_log = false;
    site->tick_ns = NODE_APPLY_TURN_NS;
    while (site_applied(site) == before) cr_assert(cluster_step(site->cluster));
    cr_assert_leq(site_applied(site), before + 2);
    site->tick_ns = 0;
    cr_assert(
        cluster_run(site->cluster, CLUSTER_S, write_op_is_done, &puts[TL_COUNT_OF(puts) - 1]));
    cluster_destroy(site->cluster);
}

/* ---- reads at past revisions ---- */

static struct fetch at(uint64_t position, struct fetch fetch)
{
    fetch.is_at = true;
    fetch.position = position;
    return fetch;
}

static void expect_error(struct site *site, struct fetch fetch, enum tl_err err)
{
    static struct query query;
    cr_assert_eq(start(&query, site, fetch, 5 * CLUSTER_S), TL_OK);
    expect_end(site->cluster, &query, err);
}

/* Writes k000 ... k002, and returns the revision. Then deletes k001 and adds k003. */
static uint64_t write_past(struct site *site)
{
    write_rows(site, 0, 3, false);
    uint64_t position = node_applied_revision(site->node, NODE_DATA_GROUP);
    write_rows(site, 1, 1, true);
    write_rows(site, 3, 1, false);
    return position;
}

Test(node_fetch, a_past_revision_is_read_here_or_at_a_peer)
{
    static struct query query;
    struct cluster *cluster = cluster_create(CLUSTER_NODES);
    struct site *leader = &cluster->sites[cluster_form(cluster)];
    uint64_t position = write_past(leader);
    struct site *sites[] = {leader, make_outsider(cluster)};
    for (size_t i = 0; i < TL_COUNT_OF(sites); i++) {
        run(&query, sites[i], at(position, of_row("k001")));
        cr_assert_str_eq(query.rows, "k001=1 ");
        cr_assert_eq(query.result.revision, position);
        expect_error(sites[i], at(position, of_row("k003")), TL_ERR_NOT_FOUND);
        struct fetch page = {.kind = FETCH_PAGE, .rows_max = 2, .is_reverse = true};
        run(&query, sites[i], at(position, page));
        cr_assert_str_eq(query.rows, "k002=2 k001=1 ");
        cr_assert_not(query.result.is_last);
        page.after = bytes_of("k002");
        run(&query, sites[i], at(position, page));
        cr_assert_str_eq(query.rows, "k001=1 k000=0 ");
        cr_assert(query.result.is_last);
        run(&query, sites[i], at(position + 1, (struct fetch){.kind = FETCH_COUNT}));
        cr_assert_eq(query.result.rows_count, 2);
        expect_error(sites[i], at(position + 3, of_row("k000")), TL_ERR_AHEAD);
    }
    cluster_destroy(cluster);
}

Test(node_fetch, a_past_revision_needs_one_replica_with_the_history_and_no_quorum)
{
    static struct query query;
    struct cluster *cluster = cluster_create(3);
    cluster->sites[0].options.history_bytes = cluster->sites[1].options.history_bytes = 1;
    cluster->sites[0].options.limits_divisor = cluster->sites[1].options.limits_divisor = 1024;
    struct site *leader = &cluster->sites[cluster_form(cluster)];
    uint64_t position = write_past(leader);
    write_rows(leader, 10, 100, false);
    cluster_pass(cluster, CLUSTER_S);
    const struct fetch page = at(position, (struct fetch){.kind = FETCH_PAGE, .rows_max = 9});
    struct site *forgetful = &cluster->sites[0];
    cr_assert_gt(history_first(node_history(forgetful->node, NODE_DATA_GROUP)), position + 1);
    run(&query, forgetful, page);
    cr_assert_str_eq(query.rows, "k000=0 k001=1 k002=2 ");

    site_kill(&cluster->sites[1]);
    site_kill(forgetful);
    cluster_pass(cluster, 5 * CLUSTER_S);
    run(&query, &cluster->sites[2], page);
    cr_assert_str_eq(query.rows, "k000=0 k001=1 k002=2 ");

    site_start(forgetful);
    site_start(&cluster->sites[1]);
    cluster_pass(cluster, 5 * CLUSTER_S);
    struct node *node = cluster->sites[2].node;
    history_skip(node_history(node, NODE_DATA_GROUP), node_applied_revision(node, NODE_DATA_GROUP));
    expect_error(forgetful, page, TL_ERR_COMPACTED);
    /* Reading a key at a past revision needs no change history if the key has not changed since. */
    run(&query, forgetful, at(position, of_row("k000")));
    cluster_destroy(cluster);
}

Test(node_fetch, a_read_of_a_past_revision_continues_in_later_turns)
{
    static struct query query;
    struct cluster *cluster = cluster_create(1);
    struct site *site = &cluster->sites[cluster_form(cluster)];
    write_rows(site, 0, 120, false);
    uint64_t position = node_applied_revision(site->node, NODE_DATA_GROUP);
    write_rows(site, 0, 120, true);
    site->tick_ns = CLUSTER_MS;
    run(&query, site, at(position, of_row("k119")));
    cr_assert_str_eq(query.rows, "k119=119 ");
    const struct fetch count = at(position, (struct fetch){.kind = FETCH_COUNT});
    run(&query, site, count);
    cr_assert_eq(query.result.rows_count, 120);

    cr_assert_eq(start(&query, site, count, 5 * CLUSTER_S), TL_OK);
    for (uint32_t i = 0; i < 20 && query.fetch.past == NULL; i++) node_turn(site->node);
    cr_assert_not_null(query.fetch.past);
    node_fetch_cancel(site->node, &query.fetch);
    cr_assert_null(query.fetch.past);
    cluster_destroy(cluster);
}

Test(node_fetch, non_voters_are_no_reason_to_wait)
{
    struct cluster *cluster = cluster_create(3);
    for (uint32_t i = 1; i < 3; i++) cluster->sites[i].options.is_non_voting = true;
    cluster_form(cluster);
    for (uint32_t i = 1; i < 3; i++) cluster->sites[i].lacks_data_group = true;
    site_kill(&cluster->sites[0]);

    static struct query query;
    uint64_t began_ns = cluster->now_ns;
    cr_assert_eq(start(&query, &cluster->sites[1], of_row("stone"), 10 * CLUSTER_S), TL_OK);
    expect_end(cluster, &query, TL_ERR_NO_QUORUM);
    cr_assert_lt(cluster->now_ns - began_ns, 5 * CLUSTER_S);
    cluster_destroy(cluster);
}
