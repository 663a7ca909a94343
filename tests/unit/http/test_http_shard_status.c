/* Tests of how GET /v1/cluster, /v1/status, /admin/status and /metrics report shards. */

#include <jansson.h>

#include "http_client.h"
#include "src/http/protocol/protocol.h"
#include "tests/lib/unit.h"

TestSuite(http_shard_status, .init = server_begin, .fini = server_end, .timeout = 600);

static json_t *root;

/* Fetches a JSON document, which stays valid until the next call. */
static json_t *document(const char *target)
{
    json_decref(root);
    root = json_of(request("GET", target, "", NULL), 200);
    return root;
}

/* Asserts that the object's member `name`, written as compact JSON, equals `expected`. */
static void expect(const json_t *object, const char *name, const char *expected)
{
    const json_t *value = json_object_get(object, name);
    cr_assert_not_null(value, "%s is missing", name);
    char *text = json_dumps(value, JSON_ENCODE_ANY | JSON_COMPACT);
    cr_assert_str_eq(text, expected, "%s: %s", name, text);
    free(text);
}

static const json_t *shard(uint32_t at)
{
    return json_array_get(json_object_get(document("/v1/cluster"), "shards"), at);
}

static void expect_metric(const char *line)
{
    const char *body = body_of(request("GET", "/metrics", "", NULL));
    cr_assert_not_null(strstr(body, line), "no %s", line);
}

Test(http_shard_status, a_cluster_without_shards_is_one)
{
    fake.group.state.rows_count = 12;
    fake.group.map_used_bytes = 8192;
    expect(document("/v1/cluster"), "mode", "\"unsharded\"");
    cr_assert_eq(json_array_size(json_object_get(root, "shards")), 1);
    expect(shard(0), "id", "1");
    expect(shard(0), "members", "[\"one.test:8081\",\"two.test:8082\",\"three.test:8083\"]");
    expect(shard(0), "guests", "[]");
    expect(shard(0), "leaders", "[{\"address\":\"one.test:8081\",\"tablets\":1}]");
    expect(shard(0), "tablets", "[1]");
    expect(shard(0), "without_leader", "[]");
    expect(shard(0), "keys", "12");
    expect(shard(0), "bytes", "8192");
    expect(shard(0), "can_lose", "1");
    fake.group.raft.has_quorum = false;
    expect(shard(0), "without_leader", "[1]");
    expect(shard(0), "without_quorum", "[]");
    expect(shard(0), "leaders", "[]");
    fake.quorums[1].is_lost = true;
    expect(shard(0), "without_quorum", "[1]");
}

Test(http_shard_status, before_there_is_a_cluster_there_is_no_shard)
{
    fake.has_no_group = true;
    fake.status.groups_count = 0;
    expect(document("/v1/cluster"), "shards", "[]");
    expect(root, "mode", "null");
    cr_assert_null(strstr(body_of(request("GET", "/metrics", "", NULL)), "trilith_shard"));
}

Test(http_shard_status, each_shard_has_its_members_leaders_and_sizes)
{
    fake_shard();
    expect(document("/v1/cluster"), "mode", "\"shards\"");
    cr_assert_eq(json_array_size(json_object_get(root, "shards")), 2);
    const json_t *members = json_object_get(root, "members");
    expect(json_array_get(members, 1), "shard", "3");
    expect(json_array_get(members, 2), "shard", "null");
    expect(shard(1), "id", "3");
    expect(shard(1), "members", "[\"two.test:8082\"]");
    expect(shard(1), "leaders", "[{\"address\":\"two.test:8082\",\"tablets\":12}]");
    expect(shard(1), "tablets", "[2,4,6,8,10,12,14,16,18,20,22,24]");
    expect(shard(1), "keys", "156"); /* In the fake cluster, tablet n has n keys. */
    expect(shard(1), "bytes", "49152");
    expect(shard(0), "keys", "144");
    expect_metric("\ntrilith_shard 1\n");
    expect_metric("\ntrilith_shard_keys{shard=\"3\"} 156\n");
    expect_metric("\ntrilith_shard_tablets{shard=\"1\"} 12\n");
    fake.status.shard_replicas_count = 2;
    expect(document("/v1/cluster"), "mode", "\"replicas\"");
}

Test(http_shard_status, a_member_of_another_shard_with_a_replica_is_a_guest)
{
    fake_shard();
    struct node_tablet_status *tablet = &fake.tablets[3];
    tablet->replicas[tablet->replicas_count++] = store_id_raft(&fake.status.members[0].store_id);
    tablet->replicas[tablet->replicas_count++] = store_id_raft(&fake.status.members[2].store_id);
    expect(shard(1), "guests", "[\"one.test:8081\",\"three.test:8083\"]");
    expect(shard(0), "guests", "[]");
}

Test(http_shard_status, what_a_tablet_lacks_its_shard_names)
{
    fake_shard();
    fake.tablets[1].has_quorum = false;
    fake.tablets[1].leader = RAFT_ID_NONE;
    expect(shard(1), "without_leader", "[2]");
    expect(shard(1), "without_quorum", "[]");
    fake.quorums[2] = (struct quorum){
        .is_lost = true, .can_lose = -1, .must_return = {{2}}, .must_return_count = 1};
    expect(shard(1), "must_return_count", "1");
    expect(document("/v1/cluster"), "must_return_count", "1");
    expect(shard(1), "must_return", "[\"two.test:8082\"]");
    cr_assert_null(json_object_get(shard(0), "must_return"));
    expect_metric("\ntrilith_must_return{member=\"two.test:8082\",");
    expect(shard(1), "without_quorum", "[2]");
    expect(shard(1), "can_lose", "-1");
    expect(shard(0), "can_lose", "1");
    /* The cluster's fault tolerance includes tablets without a replica on this node. */
    expect(document("/v1/cluster"), "can_lose", "-1");
    expect_metric("\ntrilith_can_lose -1\n");
    expect_metric("\ntrilith_shard_can_lose{shard=\"3\"} -1\n");
    expect_metric("\ntrilith_shard_tablets_without_quorum{shard=\"3\"} 1\n");
    expect_metric("\ntrilith_shard_tablets_without_leader{shard=\"1\"} 0\n");
}

Test(http_shard_status, a_shard_says_what_is_still_to_be_filled)
{
    expect(shard(0), "settled", "true");
    expect(shard(0), "replicas_to_fill", "0");
    fake_shard();
    for (uint32_t i = 0; i < TABLETS_COUNT; i++) fake.tablets[i].is_settled = true;
    fake.tablets[1].filling_count = 2;
    fake.tablets[3].filling_count = 1;
    fake.tablets[3].is_settled = false;
    fake.status.is_placement_applied = true;
    expect(document("/v1/cluster"), "placement_applied", "true");
    expect(shard(1), "replicas_to_fill", "3");
    expect(shard(1), "bytes_to_fill", "12288");
    expect(shard(1), "settled", "false");
    expect(shard(0), "replicas_to_fill", "0");
    expect(shard(0), "bytes_to_fill", "0");
    expect(shard(0), "settled", "true");
}

Test(http_shard_status, sizes_that_no_leader_has_told_are_not_known)
{
    fake_shard();
    fake.tablets[1].has_sizes = false;
    expect(shard(1), "keys", "null");
    expect(shard(1), "bytes", "null");
    expect(shard(0), "keys", "144");
    const char *body = body_of(request("GET", "/metrics", "", NULL));
    cr_assert_null(strstr(body, "trilith_shard_keys{shard=\"3\"}"));
}

Test(http_shard_status, a_node_of_an_unsharded_cluster_is_in_shard_1)
{
    expect(document("/v1/status"), "shard", "1");
    cr_assert_null(json_object_get(document("/admin/status"), "shard"), "a field of sharded ones");
}

Test(http_shard_status, a_node_names_its_shard)
{
    fake_shard();
    expect(document("/v1/status"), "shard", "1");
    expect(document("/admin/status"), "shard", "1");
    expect(root, "group", "1");
    fake.status.member_shards[0] = 0;
    expect(document("/v1/status"), "shard", "null");
}

/* ---- information for routing requests to leaders ---- */

static const json_t *tablet_at(uint32_t number)
{
    return json_array_get(json_object_get(document("/v1/tablets"), "tablets"), number - 1);
}

Test(http_shard_status, each_tablet_has_its_leader_and_counts_each_request_once)
{
    fake_shard();
    (void)request("PUT", "/v1/kv/stone", "", "v");
    (void)request("GET", "/v1/kv/stone", "", NULL);
    (void)request("GET", "/v1/kv/stone", "Trilith-Background: true\r\n", NULL);
    (void)request("PUT", "/v1/kv/stone", "", "w");
    /* A refused write is not counted in the tablet's write rate. */
    fake.write_err = TL_ERR_NO_LEADER;
    (void)request("POST", "/v1/txn", "", "{\"then\":[{\"op\":\"delete\",\"key\":\"{stone}1\"}]}");
    (void)request("GET", "/v1/kv/a/b?consistency=local", "", NULL);
    expect(tablet_at(10), "tablet", "10");
    expect(tablet_at(10), "shard", "3");
    expect(tablet_at(10), "leader", "\"two.test:8082\"");
    expect(tablet_at(10), "replicas", "[\"two.test:8082\"]");
    expect(tablet_at(10), "keys", "10");
    expect(tablet_at(10), "reads_per_s", "1");
    expect(tablet_at(10), "writes_per_s", "2");
    expect(tablet_at(7), "reads_per_s", "1");
    fake.tablets[9].has_quorum = fake.tablets[9].has_sizes = false;
    expect(tablet_at(10), "leader", "null");
    expect(tablet_at(10), "keys", "null");
}

static const char *leader_of(const char *method, const char *target, const char *body)
{
    const char *leader = header(request(method, target, "", body), "Trilith-Leader");
    return leader != NULL ? leader : "";
}

Test(http_shard_status, a_cluster_without_shards_has_no_tablets)
{
    expect(document("/v1/tablets"), "tablets", "[]");
    cr_assert_str_eq(leader_of("PUT", "/v1/kv/stone", "v"), "");
}

Test(http_shard_status, only_a_cluster_without_shards_has_a_data_group)
{
    const json_t *group = json_object_get(document("/v1/tablets"), "data_group");
    cr_assert_not_null(json_string_value(json_object_get(group, "leader")));
    cr_assert_eq(json_array_size(json_object_get(group, "replicas")), fake.status.members_count);
    fake_shard();
    cr_assert_null(json_object_get(document("/v1/tablets"), "data_group"));
    cr_assert_null(header(request("PUT", "/v1/kv/stone", "", "v"), "Trilith-Data-Leader"));
}

/* The test uses one key with a remote Raft leader ("stone") and one with a local leader ("a/b"). */
Test(http_shard_status, a_response_names_the_leader_if_that_is_another_node)
{
    fake_shard();
    cr_assert_str_eq(leader_of("PUT", "/v1/kv/stone", "v"), "two.test:8082");
    cr_assert_str_eq(leader_of("GET", "/v1/kv/stone", NULL), "two.test:8082");
    cr_assert_str_eq(leader_of("GET", "/keys/stone", NULL), "two.test:8082");
    cr_assert_str_eq(leader_of("PUT", "/v1/kv/a/b", "v"), "");
    cr_assert_str_eq(leader_of("GET", "/v1/kv", NULL), "");
    fake.tablets[6].leader = fake.tablets[9].leader;
    cr_assert_str_eq(leader_of("GET", "/v1/kv/a/b", NULL), "two.test:8082");
    cr_assert_str_eq(leader_of("GET", "/v1/kv/a/b?consistency=local", NULL), "");
    fake.tablets[9].leader = RAFT_ID_NONE;
    cr_assert_str_eq(leader_of("PUT", "/v1/kv/stone", "v"), "");
}
