/* Tests of the encoding and validation of Raft configuration entries. */

#include <signal.h>

#include "tests/lib/unit.h"
#include "trilith/wire/formats.h"
#include "wire_samples.h"

static bool accepts_conf(struct bytes source)
{
    struct raft_conf conf;
    return conf_payload_decode(source, &conf) == TL_OK;
}

static void assert_same(const struct raft_conf *a, const struct raft_conf *b)
{
    cr_assert_eq(a->voters_count, b->voters_count);
    cr_assert_eq(a->outgoing_count, b->outgoing_count);
    cr_assert_eq(a->learners_count, b->learners_count);
    cr_assert_arr_eq(a->voters, b->voters, sizeof a->voters);
    cr_assert_arr_eq(a->outgoing, b->outgoing, sizeof a->outgoing);
    cr_assert_arr_eq(a->learners, b->learners, sizeof a->learners);
    cr_assert_eq(a->epoch, b->epoch);
}

Test(conf_entry, encoding_is_the_documented_one)
{
    struct buf *payload = sample_conf();
    assert_is_format_example("conf", buf_bytes(payload));
    buf_release(payload);
}

Test(conf_entry, all_fields_are_read_back)
{
    struct buf *entry = conf_entry_create(&sample_conf_value);
    cr_assert_eq(entry_type_of(entry), ENTRY_CONF);
    struct raft_conf conf;
    cr_assert_eq(conf_payload_decode(entry_payload(entry), &conf), TL_OK);
    assert_same(&conf, &sample_conf_value);
    buf_release(entry);
}

Test(conf_entry, a_full_one_is_read_back)
{
    struct raft_conf full = {.voters_count = RAFT_MEMBERS_MAX, .outgoing_count = RAFT_MEMBERS_MAX};
    for (uint32_t i = 0; i < RAFT_MEMBERS_MAX; i++) full.voters[i] = i + 1;
    for (uint32_t i = 0; i < RAFT_MEMBERS_MAX; i++) full.outgoing[i] = RAFT_MEMBERS_MAX - i;
    struct buf *entry = conf_entry_create(&full);
    struct raft_conf conf;
    cr_assert_eq(conf_payload_decode(entry_payload(entry), &conf), TL_OK);
    assert_same(&conf, &full);
    buf_release(entry);
}

Test(conf_entry, a_genesis_payload_makes_its_members_the_voters)
{
    struct buf *payload = sample_genesis();
    struct raft_conf conf;
    cr_assert_eq(conf_payload_decode(buf_bytes(payload), &conf), TL_OK);
    struct raft_conf expected = {.voters_count = sample_genesis_value.members_count};
    for (uint32_t i = 0; i < expected.voters_count; i++) {
        expected.voters[i] = store_id_raft(&sample_genesis_value.members[i].store_id);
    }
    assert_same(&conf, &expected);
    buf_release(payload);
}

Test(conf_entry, every_prefix_and_one_byte_more_are_refused)
{
    struct buf *payload = sample_conf();
    assert_refuses_prefixes(buf_bytes(payload), accepts_conf);
    assert_refuses_one_byte_more(buf_bytes(payload), accepts_conf);
    buf_release(payload);
}

/* Asserts that the sample configuration is refused when byte `at` is set to `value`. */
static void assert_refused_with(size_t at, uint8_t value)
{
    struct buf *payload = sample_conf();
    payload->data[at] = value;
    cr_assert_not(accepts_conf(buf_bytes(payload)), "byte %zu", at);
    buf_release(payload);
}

Test(conf_entry, what_cannot_be_a_configuration_is_refused)
{
    assert_refused_with(0, 2);
    assert_refused_with(1, 2);
    assert_refused_with(2, 0);
    assert_refused_with(2, 255);
    assert_refused_with(7, 1);
    assert_refused_with(7, 1);
    assert_refused_with(16, 0); /* A voter with id 0 must be refused. */
    assert_refused_with(24, 1); /* A voter that is listed twice must be refused. */
    assert_refused_with(48, 3); /* A node must not be both a voter and a learner. */
}

/* Returns a joint configuration of CLUSTER_MEMBERS_MAX members that demotes all its voters. */
static struct raft_conf largest_conf(void)
{
    struct raft_conf conf = {.voters_count = RAFT_MEMBERS_MAX, .outgoing_count = RAFT_MEMBERS_MAX};
    for (uint32_t i = 0; i < RAFT_MEMBERS_MAX; i++) {
        conf.voters[i] = i + 1;
        conf.outgoing[i] = RAFT_MEMBERS_MAX + i + 1;
    }
    for (raft_id id = RAFT_MEMBERS_MAX + 1; id <= CLUSTER_MEMBERS_MAX; id++) {
        conf.learners[conf.learners_count++] = id;
    }
    return conf;
}

Test(conf_entry, the_largest_is_read_back)
{
    const struct raft_conf largest = largest_conf();
    struct buf *entry = conf_entry_create(&largest);
    struct raft_conf conf;
    cr_assert_eq(conf_payload_decode(entry_payload(entry), &conf), TL_OK);
    assert_same(&conf, &largest);
    assert_refuses_prefixes(entry_payload(entry), accepts_conf);
    buf_release(entry);
}

Test(conf_entry, too_many_members_or_voters_are_refused)
{
    struct raft_conf conf = largest_conf();
    conf.learners[conf.learners_count++] = CLUSTER_MEMBERS_MAX + 1;
    cr_assert_not(raft_conf_is_valid(&conf), "a further learner");
    conf = largest_conf();
    conf.outgoing[0] = CLUSTER_MEMBERS_MAX + 1;
    cr_assert_not(raft_conf_is_valid(&conf), "a further outgoing voter");

    /* Turn a learner into a 17th voter, so that the configuration violates only the voter limit. */
    conf = largest_conf();
    conf.outgoing_count = 0;
    struct buf *entry = conf_entry_create(&conf);
    entry->data[ENTRY_HEADER_BYTES + 2]++;
    entry->data[ENTRY_HEADER_BYTES + 4]--;
    cr_assert_not(accepts_conf(entry_payload(entry)), "17 voters");
    buf_release(entry);
}

Test(conf_entry, non_voting_members_of_a_genesis_are_learners)
{
    struct genesis genesis = sample_genesis_value;
    genesis.formats = FORMATS_OLDEST;
    genesis.members[0].is_non_voting = true;
    struct buf *entry = genesis_encode(&genesis);
    struct raft_conf conf;
    cr_assert_eq(conf_payload_decode(entry_payload(entry), &conf), TL_OK);
    const struct raft_conf expected = {
        .voters_count = 1, .voters = {2}, .learners_count = 1, .learners = {1}};
    assert_same(&conf, &expected);
    buf_release(entry);
}

Test(conf_entry, encoding_a_wrong_one_stops_the_process, .signal = SIGABRT)
{
    struct raft_conf none = {};
    (void)conf_entry_create(&none);
}
