/* Tests of the encoding and validation of the placement, which assigns replicas to members. */

#include <signal.h>

#include "tests/lib/unit.h"
#include "trilith/base/log.h"
#include "trilith/wire/formats.h"
#include "wire_samples.h"

static struct placement placement;

static bool accepts(struct bytes source)
{
    static struct placement received;
    return placement_decode(source, &received) == TL_OK;
}

Test(placement, encoding_is_the_documented_one)
{
    struct buf *buf = sample_placement();
    assert_is_format_example("placement", buf_bytes(buf));
    buf_release(buf);
}

Test(placement, all_fields_are_read_back)
{
    struct buf *buf = sample_placement();
    cr_assert_eq(placement_decode(buf_bytes(buf), &placement), TL_OK);
    cr_assert_eq(placement.epoch, 5);
    cr_assert_eq(placement.genesis.members_count, 2);
    cr_assert_eq(placement.members_count, 3);
    cr_assert_eq(placement.members[0].role, MEMBER_ACTIVE);
    cr_assert_eq(placement.members[1].role, MEMBER_LEAVING);
    cr_assert_str_eq(placement.members[2].member.address, "b:8080");
    cr_assert_str_eq(placement.members[2].member.peer_address, "b:9080");
    cr_assert_eq(store_id_raft(&placement.members[2].member.store_id), 3);
    cr_assert_eq(placement.removed_count, 1);
    cr_assert_eq(placement.removed[0], 4);
    buf_release(buf);
}

Test(placement, every_prefix_and_longer_source_is_refused)
{
    struct buf *buf = sample_placement();
    assert_refuses_prefixes(buf_bytes(buf), accepts);
    assert_refuses_one_byte_more(buf_bytes(buf), accepts);
    buf_release(buf);
}

Test(placement, the_largest_fits_a_value_and_a_question)
{
    struct genesis genesis = sample_genesis_value;
    genesis.members_count = RAFT_MEMBERS_MAX;
    for (uint32_t i = 0; i < RAFT_MEMBERS_MAX; i++) {
        struct member *member = &genesis.members[i];
        memset(member, 0, sizeof *member);
        memset(member->address, 'a', ADDRESS_BYTES_MAX - 1);
        memset(member->peer_address, 'p', ADDRESS_BYTES_MAX - 1);
        member->address[0] = member->peer_address[0] = (char)('A' + i);
        member->store_id.bytes[0] = (uint8_t)(i + 1);
    }
    placement_from_genesis(&placement, &genesis);
    placement.removed_count = PLACEMENT_REMOVED_MAX;
    for (uint32_t i = 0; i < PLACEMENT_REMOVED_MAX; i++) placement.removed[i] = 1000 + i;
    struct buf *buf = placement_encode(&placement);
    cr_assert(accepts(buf_bytes(buf)));
    cr_assert_leq(buf->count, PLACEMENT_BYTES_MAX);
    buf_release(buf);
}

Test(placement, genesis_makes_voters_of_all)
{
    placement_from_genesis(&placement, &sample_genesis_value);
    cr_assert_eq(placement.epoch, 0);
    cr_assert_eq(placement.members_count, 2);
    cr_assert_eq(placement.members[0].role, MEMBER_ACTIVE);
    cr_assert_eq(placement.members[1].role, MEMBER_ACTIVE);
    cr_assert(placement_is_valid(&placement));
}

static void start_over(void)
{
    placement_from_genesis(&placement, &sample_genesis_value);
}

Test(placement, what_cannot_be_is_not_right)
{
    start_over();
    placement.members[1].member.store_id = placement.members[0].member.store_id;
    cr_assert_not(placement_is_valid(&placement), "a store twice");
    start_over();
    memcpy(placement.members[1].member.address, "a:8080", 7);
    cr_assert_not(placement_is_valid(&placement), "an address with two peer addresses");
    memcpy(placement.members[1].member.peer_address, "a:9080", 7);
    cr_assert_not(placement_is_valid(&placement), "two voters of one address");
    placement.members[1].role = MEMBER_SUCCESSOR;
    cr_assert(placement_is_valid(&placement));
    start_over();
    placement.removed[placement.removed_count++] = 2;
    cr_assert_not(placement_is_valid(&placement), "a removed member");
    start_over();
    placement.members[0].role = placement.members[1].role = MEMBER_LEAVING;
    cr_assert_not(placement_is_valid(&placement), "no voter");
    start_over();
    placement.members[0].role = (enum member_role)4;
    cr_assert_not(placement_is_valid(&placement), "an unknown role");
    start_over();
    placement.members_count = 0;
    cr_assert_not(placement_is_valid(&placement), "no member");
}

Test(placement, encoding_what_is_not_right_stops_the_process, .signal = SIGABRT)
{
    start_over();
    placement.members_count = 0;
    (void)placement_encode(&placement);
}

/* ---- the assignment of replicas to members in a sharded cluster ---- */

Test(placement_sharded, encoding_is_the_documented_one)
{
    struct buf *buf = sample_placement_sharded();
    assert_is_format_example("placement_sharded", buf_bytes(buf));
    assert_refuses_prefixes(buf_bytes(buf), accepts);
    assert_refuses_one_byte_more(buf_bytes(buf), accepts);
    buf_release(buf);
}

Test(placement_sharded, all_fields_are_read_back)
{
    struct buf *buf = sample_placement_sharded();
    cr_assert_eq(placement_decode(buf_bytes(buf), &placement), TL_OK);
    cr_assert_eq(placement.shards, 6);
    cr_assert_eq(placement.members[0].shard, 1);
    cr_assert_eq(placement.members[1].shard, 2);
    const struct tablet *first = &placement.tablets[0];
    cr_assert_eq(first->shard, 1);
    cr_assert_eq(first->replicas_count, 1);
    cr_assert_eq(first->replicas[0].store, 0x1000001);
    const struct tablet *last = &placement.tablets[TABLETS_COUNT - 1];
    cr_assert_eq(last->shard, 2);
    cr_assert_eq(last->replicas_count, 2);
    cr_assert_eq(last->replicas[0].store, 0x1000001);
    cr_assert_eq(last->replicas[0].left, 4);
    cr_assert_eq(last->replicas[1].store, 0x2000002);
    cr_assert_eq(last->replicas[1].joined, 4);
    buf_release(buf);
}

/* Loads a sample assignment of replicas to members, and returns the entry of its last partition for
 * the test to modify. */
static struct tablet *start_sharded(void)
{
    sample_placement_sharded_value(&placement);
    return &placement.tablets[TABLETS_COUNT - 1];
}

Test(placement_sharded, a_tablet_refers_to_what_there_is)
{
    start_sharded()->shard = 3;
    cr_assert_not(placement_is_valid(&placement), "an unknown shard");
    start_sharded()->replicas[1].store = 0x3000003;
    cr_assert_not(placement_is_valid(&placement), "an unknown store");
    struct tablet *last = start_sharded();
    last->replicas[0] = last->replicas[1];
    cr_assert_not(placement_is_valid(&placement), "a store twice");
    start_sharded()->replicas[1].joined = 6;
    cr_assert_not(placement_is_valid(&placement), "a replica of the future");
    start_sharded()->replicas[0].left = 6;
    cr_assert_not(placement_is_valid(&placement), "taken away in the future");
    start_sharded()->replicas[0].joined = 4;
    cr_assert_not(placement_is_valid(&placement), "taken away as it came");
    start_sharded()->replicas[1].left = 5;
    cr_assert_not(placement_is_valid(&placement), "no wanted replica");
    start_sharded()->replicas_count = 0;
    cr_assert_not(placement_is_valid(&placement), "no replica");
}

Test(placement_sharded, shards_are_what_there_is)
{
    (void)start_sharded();
    cr_assert(placement_is_valid(&placement));
    placement.members[0].shard = 3;
    cr_assert_not(placement_is_valid(&placement), "a member of an unknown shard");
    placement.members[0].shard = 0;
    cr_assert(placement_is_valid(&placement));
    placement.shards |= 1;
    cr_assert_not(placement_is_valid(&placement), "there is no shard 0");
    placement.shards = UINT32_MAX - 1;
    cr_assert_not(placement_is_valid(&placement), "nor more than 24");
    start_over();
    placement.shards = 2;
    cr_assert_not(placement_is_valid(&placement), "a shard without shards");
    start_over();
    placement.members[0].shard = 1;
    cr_assert_not(placement_is_valid(&placement), "a member of a shard without shards");
}

/* Returns a member with the longest addresses and zone. */
static struct placement_member longest_member(uint32_t i)
{
    struct placement_member result = {.role =
                                          i < SHARDED_MEMBERS_MAX ? MEMBER_ACTIVE : MEMBER_LEAVING};
    struct member *member = &result.member;
    (void)text_format(member->address, ADDRESS_BYTES_MAX, "a%0*u", (int)ADDRESS_BYTES_MAX - 2, i);
    (void)text_format(member->peer_address, ADDRESS_BYTES_MAX, "p%s", member->address + 1);
    memset(member->zone, 'z', ZONE_BYTES_MAX - 1);
    member->store_id.bytes[3] = (uint8_t)(i + 1);
    member->is_non_voting = i >= GROUP_0_VOTERS_MAX;
    return result;
}

/* Builds the largest assignment of replicas to members: every list has its maximum length. */
Test(placement_sharded, the_largest_is_within_its_limit)
{
    struct genesis genesis = sample_genesis_sharded_value;
    genesis.formats = FORMATS_OLDEST;
    genesis.members_count = SHARDED_MEMBERS_MAX;
    for (uint32_t i = 0; i < SHARDED_MEMBERS_MAX; i++) {
        genesis.members[i] = longest_member(i).member;
    }
    while (!genesis_is_valid(&genesis)) genesis.members_count--;
    placement_from_genesis(&placement, &genesis);
    struct placement_member *members = placement.members;
    for (uint32_t i = 0; i < CLUSTER_MEMBERS_MAX; i++) members[i] = longest_member(i);
    placement.members_count = CLUSTER_MEMBERS_MAX;
    placement.epoch = 9;
    placement.removed_count = PLACEMENT_REMOVED_MAX;
    for (uint32_t i = 0; i < PLACEMENT_REMOVED_MAX; i++) placement.removed[i] = 1000 + i;
    placement.shards = 2;
    for (uint32_t i = 0; i < TABLETS_COUNT; i++) {
        struct tablet *tablet = &placement.tablets[i];
        *tablet = (struct tablet){.shard = 1, .replicas_count = RAFT_MEMBERS_MAX};
        for (uint32_t k = 0; k < RAFT_MEMBERS_MAX; k++) {
            tablet->replicas[k].store = store_id_raft(&members[k].member.store_id);
            tablet->replicas[k].left = k < TABLET_REPLICAS_MAX ? 0 : 9;
        }
    }
    struct buf *buf = placement_encode(&placement);
    cr_assert(accepts(buf_bytes(buf)));
    cr_assert_leq(buf->count, PLACEMENT_BYTES_MAX);
    buf_release(buf);
    members[SHARDED_MEMBERS_MAX].role = MEMBER_ACTIVE;
    cr_assert_not(placement_is_valid(&placement), "too many active members");
    members[SHARDED_MEMBERS_MAX].role = MEMBER_LEAVING;
    for (uint32_t i = 0; i <= RAFT_MEMBERS_MAX; i++) members[i].member.is_non_voting = false;
    cr_assert_not(placement_is_valid(&placement), "too many voters");
    members[0].member.is_non_voting = true;
    cr_assert(placement_is_valid(&placement));
    placement.tablets[3].replicas[TABLET_REPLICAS_MAX].left = 0;
    cr_assert_not(placement_is_valid(&placement), "more wanted replicas than a tablet has");
}

Test(placement_sharded, a_tablet_begins_with_its_configuration)
{
    (void)start_sharded();
    placement.epoch = 0;
    placement.tablets[TABLETS_COUNT - 1] = placement.tablets[1];
    struct buf *entry = placement_first_entry(&placement, 2);
    cr_assert_eq(entry_type_of(entry), ENTRY_CONF);
    cr_assert_eq(entry_index(entry), 1);
    cr_assert_eq(entry_time_us(entry), sample_genesis_sharded_value.time_us);
    cr_assert(entry_hash_is_valid(buf_bytes(entry), (struct hash128){0, 0}));
    struct raft_conf conf;
    cr_assert_eq(conf_payload_decode(entry_payload(entry), &conf), TL_OK);
    cr_assert_eq(conf.voters_count, 1);
    cr_assert_eq(conf.voters[0], 0x1000001);
    cr_assert_eq(conf.epoch, 0);
    buf_release(entry);
}

static void expect_genesis_entry(const struct genesis *genesis, raft_group group)
{
    placement_from_genesis(&placement, genesis);
    struct buf *entry = placement_first_entry(&placement, group);
    struct buf *expected = genesis_entry(genesis, group);
    cr_assert(bytes_equal(buf_bytes(entry), buf_bytes(expected)));
    buf_release(expected);
    buf_release(entry);
}

Test(placement_sharded, other_groups_begin_with_the_genesis)
{
    expect_genesis_entry(&sample_genesis_value, 0);
    expect_genesis_entry(&sample_genesis_value, 1);
    expect_genesis_entry(&sample_genesis_sharded_value, 0);
}

/* ---- the extended encoding of replica placement: zones, non-voters and more members ---- */

static struct buf *extended_sample(void)
{
    (void)start_sharded();
    memcpy(placement.members[0].member.zone, "east", 4);
    placement.members[1].member.is_non_voting = true;
    placement.vacancies[2] = 1;
    placement.paused_until_us = sample_genesis_sharded_value.time_us;
    return placement_encode(&placement);
}

Test(placement_extended, encoding_is_the_documented_one)
{
    struct buf *plain = sample_placement_sharded();
    struct buf *buf = extended_sample();
    assert_refuses_prefixes(buf_bytes(buf), accepts);
    assert_refuses_one_byte_more(buf_bytes(buf), accepts);
    assert_is_format_example("placement_extension", bytes_skip(buf_bytes(buf), plain->count));
    plain->data[1] = 1;
    cr_assert_arr_eq(buf->data, plain->data, plain->count);
    buf_release(buf);
    buf_release(plain);
}

Test(placement_extended, all_fields_are_read_back_and_cleared_by_a_plain_encoding)
{
    struct buf *plain = sample_placement_sharded();
    struct buf *buf = extended_sample();
    memset(&placement, 0, sizeof placement);
    cr_assert_eq(placement_decode(buf_bytes(buf), &placement), TL_OK);
    cr_assert_str_eq(placement.members[0].member.zone, "east");
    cr_assert(placement_member_votes(&placement.members[0]));
    cr_assert_not(placement_member_votes(&placement.members[1]));
    cr_assert_eq(placement.vacancies[2], 1);
    cr_assert_eq(placement.paused_until_us, sample_genesis_sharded_value.time_us);
    cr_assert_eq(placement_decode(buf_bytes(plain), &placement), TL_OK);
    cr_assert_not(placement_is_extended(&placement));
    buf_release(buf);
    buf_release(plain);
}

Test(placement_extended, invalid_extensions_are_refused)
{
    struct buf *plain = sample_placement_sharded();
    const size_t at = plain->count;
    const struct {
        size_t at;
        uint8_t value;
        const char *what;
    } bad[] = {{1, 0, "no flag"},
               {1, 3, "an unknown flag"},
               {at, 1, "no voter"},
               {at, 2, "an unknown trait"},
               {at + 2, '/', "a slash in a zone"}};
    for (size_t i = 0; i < TL_COUNT_OF(bad); i++) {
        struct buf *buf = extended_sample();
        buf->data[bad[i].at] = bad[i].value;
        cr_expect_not(accepts(buf_bytes(buf)), "%s", bad[i].what);
        buf_release(buf);
    }
    (void)start_sharded();
    placement.paused_until_us = 1;
    struct buf *buf = placement_encode(&placement);
    cr_assert(accepts(buf_bytes(buf)));
    buf->data[buf->count - 8] = 0;
    cr_assert_not(accepts(buf_bytes(buf)), "an extension that says nothing");
    buf_release(buf);
    buf_release(plain);
}

/* A replica placement needs the extended encoding if it has zones, non-voting members, more than 16
 * members, or more than 15 with the role MEMBER_ACTIVE. */
Test(placement_extended, is_needed_exactly_for_what_the_plain_encoding_lacks)
{
    (void)start_sharded();
    placement.members[1].member.zone[0] = 'z';
    cr_assert(placement_is_extended(&placement));
    (void)start_sharded();
    placement.members[1].member.is_non_voting = true;
    cr_assert(placement_is_extended(&placement));
    (void)start_sharded();
    placement.vacancies[TABLETS_COUNT] = 1;
    cr_assert(placement_is_extended(&placement));
    (void)start_sharded();
    for (uint32_t i = 2; i <= RAFT_MEMBERS_MAX; i++) {
        placement.members[i] = (struct placement_member){
            .role = i < RAFT_MEMBERS_MAX - 1 ? MEMBER_ACTIVE : MEMBER_SUCCESSOR};
    }
    placement.members_count = RAFT_MEMBERS_MAX;
    cr_assert_not(placement_is_extended(&placement));
    placement.members_count++;
    cr_assert(placement_is_extended(&placement), "17 stores");
    placement.members_count--;
    placement.members[RAFT_MEMBERS_MAX - 1].role = MEMBER_ACTIVE;
    cr_assert(placement_is_extended(&placement), "16 active members");
}
