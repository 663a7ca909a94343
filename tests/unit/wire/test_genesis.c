/* Tests of the encoding and validation of the genesis, the record that founds a cluster. */

#include <signal.h>

#include "tests/lib/unit.h"
#include "trilith/base/log.h"
#include "trilith/wire/formats.h"
#include "wire_samples.h"

static bool accepts_genesis(struct bytes source)
{
    struct genesis genesis;
    return genesis_decode(source, &genesis) == TL_OK;
}

static bool accepts_bootstrap_message(struct bytes source)
{
    struct bootstrap_message note;
    return bootstrap_message_decode(source, &note) == TL_OK;
}

Test(genesis, encoding_is_the_documented_one)
{
    struct buf *payload = sample_genesis();
    assert_is_format_example("genesis", buf_bytes(payload));
    buf_release(payload);
}

Test(genesis, all_fields_are_read_back)
{
    struct buf *payload = sample_genesis();
    struct genesis received;
    cr_assert_eq(genesis_decode(buf_bytes(payload), &received), TL_OK);
    const struct genesis *sent = &sample_genesis_value;
    cr_assert(store_id_equal(&received.cluster_id, &sent->cluster_id));
    cr_assert_eq(received.time_us, sent->time_us);
    cr_assert_eq(received.groups_count, sent->groups_count);
    cr_assert_eq(received.members_count, sent->members_count);
    for (uint32_t i = 0; i < sent->members_count; i++) {
        cr_assert_str_eq(received.members[i].address, sent->members[i].address);
        cr_assert_str_eq(received.members[i].peer_address, sent->members[i].peer_address);
        cr_assert(store_id_equal(&received.members[i].store_id, &sent->members[i].store_id));
    }
    buf_release(payload);
}

Test(genesis, entry_one_of_a_group_is_the_same_on_every_node)
{
    struct buf *here = genesis_entry(&sample_genesis_value, 1);
    struct buf *there = genesis_entry(&sample_genesis_value, 1);
    struct buf *other = genesis_entry(&sample_genesis_value, 0);
    cr_assert(bytes_equal(buf_bytes(here), buf_bytes(there)));
    cr_assert_not(bytes_equal(buf_bytes(here), buf_bytes(other)));
    cr_assert_eq(entry_type_of(here), ENTRY_GENESIS);
    cr_assert_eq(entry_index(here), 1);
    cr_assert_eq(entry_term(here), 1);
    cr_assert_eq(entry_time_us(here), sample_genesis_value.time_us);
    cr_assert(entry_hash_is_valid(buf_bytes(here), (struct hash128){0, 0}));
    buf_release(here);
    buf_release(there);
    buf_release(other);
}

Test(genesis, the_largest_cluster_fits_an_entry)
{
    struct genesis genesis = sample_genesis_value;
    genesis.groups_count = GENESIS_GROUPS_MAX;
    genesis.members_count = RAFT_MEMBERS_MAX;
    for (uint32_t i = 0; i < RAFT_MEMBERS_MAX; i++) {
        struct member *member = &genesis.members[i];
        memset(member, 0, sizeof *member);
        memset(member->address, 'a', ADDRESS_BYTES_MAX - 1);
        memset(member->peer_address, 'p', ADDRESS_BYTES_MAX - 1);
        member->address[0] = member->peer_address[0] = (char)('A' + i);
        member->store_id.bytes[0] = (uint8_t)(i + 1);
    }
    struct buf *entry = genesis_encode(&genesis);
    cr_assert(accepts_genesis(entry_payload(entry)));
    buf_release(entry);
}

Test(genesis, every_prefix_and_longer_source_is_refused)
{
    struct buf *payload = sample_genesis();
    assert_refuses_prefixes(buf_bytes(payload), accepts_genesis);
    assert_refuses_one_byte_more(buf_bytes(payload), accepts_genesis);
    buf_release(payload);
}

/* The offset of member i in the sample of a cluster's founding record (genesis), which has a
 * 40-byte header and 36 bytes per member. */
#define MEMBER_AT(i) (40u + 36u * (i))

static void assert_refused_with(size_t at, uint8_t value)
{
    struct buf *payload = sample_genesis();
    payload->data[at] = value;
    cr_assert_not(accepts_genesis(buf_bytes(payload)), "byte %zu", at);
    buf_release(payload);
}

Test(genesis, values_that_mean_nothing_are_refused)
{
    assert_refused_with(0, 2);
    assert_refused_with(1, 1);
    assert_refused_with(3, 1);
    assert_refused_with(12, 1);
    /* A cluster needs a Raft group for data besides the one for metadata. */
    assert_refused_with(4, 1);
    /* More Raft groups than a node supports must be refused. */
    assert_refused_with(4, GENESIS_GROUPS_MAX + 1);
    assert_refused_with(8, 0);
    assert_refused_with(8, RAFT_MEMBERS_MAX + 1);
    assert_refused_with(39,
                        /* A cluster start time that could make timestamps overflow must be
                         * refused. */
                        0x40);
}

Test(genesis, addresses_that_are_no_visible_text_are_refused)
{
    assert_refused_with(MEMBER_AT(0) + 20, 0);
    assert_refused_with(MEMBER_AT(0) + 20, ' ');
    assert_refused_with(MEMBER_AT(0) + 20, '\n');
    assert_refused_with(MEMBER_AT(0) + 20, 0xc3);
    assert_refused_with(MEMBER_AT(0) + 16, 0);
}

Test(genesis, members_that_share_an_id_or_an_address_are_refused)
{
    /* Members whose store ids differ only in the last byte are refused: their Raft ids are
     * equal. */
    assert_refused_with(MEMBER_AT(1), 1);
    assert_refused_with(MEMBER_AT(1) + 20, 'a');
    assert_refused_with(MEMBER_AT(1) + 30, 'a');
}

Test(genesis, an_id_that_is_zero_in_the_core_is_refused)
{
    assert_refused_with(MEMBER_AT(0), 0);
    struct buf *payload = sample_genesis();
    memset(payload->data + 16, 0, 16);
    cr_assert_not(accepts_genesis(buf_bytes(payload)), "cluster id");
    buf_release(payload);
}

Test(genesis, encoding_members_that_share_an_id_stops_the_process, .signal = SIGABRT)
{
    struct genesis genesis = sample_genesis_value;
    genesis.members[1].store_id = genesis.members[0].store_id;
    (void)genesis_encode(&genesis);
}

/* ---- the founding record (genesis) of a sharded cluster ---- */

Test(genesis_sharded, encoding_is_the_documented_one)
{
    struct buf *payload = sample_genesis_sharded();
    assert_is_format_example("genesis_sharded", buf_bytes(payload));
    struct genesis received;
    cr_assert_eq(genesis_decode(buf_bytes(payload), &received), TL_OK);
    cr_assert_eq(received.shards_count, 0);
    cr_assert_eq(received.replicas_count, 1);
    assert_refuses_prefixes(buf_bytes(payload), accepts_genesis);
    assert_refuses_one_byte_more(buf_bytes(payload), accepts_genesis);
    buf_release(payload);
}

Test(genesis_sharded, format_and_numbers_go_together)
{
    struct buf *payload = sample_genesis_sharded();
    payload->data[0] = 1;
    cr_assert_not(accepts_genesis(buf_bytes(payload)), "numbers in format 1");
    payload->data[0] = 2;
    payload->data[14] = 0;
    cr_assert_not(accepts_genesis(buf_bytes(payload)), "none in format 2");
    buf_release(payload);
    assert_refused_with(12, 1);
    assert_refused_with(14, 1);
}

Test(genesis_sharded, what_cannot_be_is_not_right)
{
    const struct genesis good = sample_genesis_sharded_value;
    struct genesis genesis = good;
    cr_assert(genesis_is_valid(&genesis));
    genesis.shards_count = 1;
    cr_assert_not(genesis_is_valid(&genesis), "both numbers");
    genesis.replicas_count = 0;
    cr_assert(genesis_is_valid(&genesis));
    genesis.shards_count = 2;
    cr_assert_not(genesis_is_valid(&genesis), "two shards of one member");
    genesis = good;
    genesis.groups_count = TABLETS_COUNT;
    cr_assert_not(genesis_is_valid(&genesis), "a tablet is missing");
    genesis = good;
    genesis.members[1].store_id.bytes[3] = genesis.members[0].store_id.bytes[3];
    cr_assert_not(genesis_is_valid(&genesis), "replicas of two stores could have one id");
    genesis = good;
    genesis.members[0].store_id.bytes[3] = 0;
    cr_assert_not(genesis_is_valid(&genesis), "a replica could have the id 0");
}

/* Returns the founding record of a sharded cluster whose first `voters_count` members vote. */
static struct genesis large_genesis(uint32_t members_count, uint32_t voters_count)
{
    struct genesis genesis = sample_genesis_sharded_value;
    genesis.formats = FORMATS_OLDEST;
    genesis.members_count = members_count;
    for (uint32_t i = 0; i < members_count; i++) {
        struct member *member = &genesis.members[i];
        *member = (struct member){.is_non_voting = i >= voters_count};
        (void)text_format(member->address, ADDRESS_BYTES_MAX, "%u:1", i);
        (void)text_format(member->peer_address, ADDRESS_BYTES_MAX, "%u:2", i);
        member->store_id.bytes[3] = (uint8_t)(i + 1);
    }
    return genesis;
}

Test(genesis_sharded, one_voter_is_left_for_a_new_disk)
{
    struct genesis genesis = large_genesis(RAFT_MEMBERS_MAX, RAFT_MEMBERS_MAX - 1);
    cr_assert(genesis_is_valid(&genesis));
    genesis = large_genesis(RAFT_MEMBERS_MAX, RAFT_MEMBERS_MAX);
    cr_assert_not(genesis_is_valid(&genesis));
}

Test(genesis_sharded, only_a_sharded_cluster_is_large)
{
    struct genesis genesis = large_genesis(SHARDED_MEMBERS_MAX, 7);
    struct buf *entry = genesis_encode(&genesis);
    cr_assert(accepts_genesis(entry_payload(entry)));
    entry->data[ENTRY_HEADER_BYTES + 8]++;
    cr_assert_not(accepts_genesis(entry_payload(entry)), "a further member");
    buf_release(entry);
    genesis.replicas_count = 0;
    genesis.members_count = RAFT_MEMBERS_MAX;
    cr_assert(genesis_is_valid(&genesis));
    genesis.members_count++;
    cr_assert_not(genesis_is_valid(&genesis));
}

Test(genesis_sharded, size_is_limited)
{
    struct genesis genesis = large_genesis(SHARDED_MEMBERS_MAX, 7);
    struct buf *entry = genesis_encode(&genesis);
    size_t missing_bytes = GENESIS_BYTES_MAX - entry_payload(entry).count;
    buf_release(entry);
    for (size_t i = 0; i < missing_bytes; i++) {
        char *address = genesis.members[i % SHARDED_MEMBERS_MAX].address;
        address[strlen(address)] = 'a';
    }
    entry = genesis_encode(&genesis);
    cr_assert_eq(entry_payload(entry).count, GENESIS_BYTES_MAX);
    cr_assert(accepts_genesis(entry_payload(entry)));
    buf_release(entry);
    genesis.members[0].zone[0] = 'z';
    cr_assert_not(genesis_is_valid(&genesis));
}

/* ---- the founding record (genesis) of a cluster with zones and non-voting members ---- */

Test(zone, is_a_short_name)
{
    cr_assert(zone_is_valid(bytes_of("eu-West_1.a")));
    cr_assert(zone_is_valid(bytes_of("azAZ09")));
    static const char *const invalid[] = {"",  "a b", "a,b", "a/", "a:",      "@",
                                          "[", "`",   "{",   "\"", "\xc3\xa4"};
    for (size_t i = 0; i < TL_COUNT_OF(invalid); i++) {
        cr_expect_not(zone_is_valid(bytes_of(invalid[i])), "%s", invalid[i]);
    }
    cr_assert_not(zone_is_valid(bytes_make("a\0b", 3)));
    char name[ZONE_BYTES_MAX];
    memset(name, 'z', sizeof name);
    cr_assert(zone_is_valid(bytes_make(name, sizeof name - 1)));
    cr_assert_not(zone_is_valid(bytes_make(name, sizeof name)));
}

static struct genesis genesis_with_traits(void)
{
    struct genesis genesis = sample_genesis_value;
    genesis.formats = FORMATS_OLDEST;
    memcpy(genesis.members[0].zone, "east", 4);
    genesis.members[1].is_non_voting = true;
    return genesis;
}

Test(genesis_traits, encoding_is_the_documented_one)
{
    struct genesis genesis = genesis_with_traits();
    struct buf *entry = genesis_encode(&genesis);
    assert_is_format_example("genesis_traits", entry_payload(entry));
    assert_refuses_prefixes(entry_payload(entry), accepts_genesis);
    assert_refuses_one_byte_more(entry_payload(entry), accepts_genesis);
    memset(&genesis, 1, sizeof genesis);
    cr_assert_eq(genesis_decode(entry_payload(entry), &genesis), TL_OK);
    cr_assert_str_eq(genesis.members[0].zone, "east");
    cr_assert_not(genesis.members[0].is_non_voting);
    cr_assert_str_eq(genesis.members[1].zone, "");
    cr_assert(genesis.members[1].is_non_voting);
    buf_release(entry);
}

Test(genesis_traits, without_them_only_the_format_version_differs)
{
    struct genesis genesis = sample_genesis_value;
    genesis.formats = FORMATS_OLDEST;
    struct buf *entry = genesis_encode(&genesis);
    entry->data[ENTRY_HEADER_BYTES + 2] = sample_genesis_value.formats;
    assert_is_format_example("genesis", entry_payload(entry));
    buf_release(entry);
}

Test(genesis_traits, invalid_ones_are_refused)
{
    const struct {
        size_t at;
        uint8_t value;
        const char *what;
    } bad[] = {{3, 0, "no flag"},
               {3, 3, "an unknown flag"},
               {76, 1, "no voter"},
               {76, 2, "an unknown trait"},
               {77, 255, "a zone beyond the end"},
               {78, ' ', "a blank in a zone"},
               {79, 0, "a NUL in a zone"}};
    struct genesis genesis = genesis_with_traits();
    for (size_t i = 0; i < TL_COUNT_OF(bad); i++) {
        struct buf *entry = genesis_encode(&genesis);
        entry->data[ENTRY_HEADER_BYTES + bad[i].at] = bad[i].value;
        cr_expect_not(accepts_genesis(entry_payload(entry)), "%s", bad[i].what);
        buf_release(entry);
    }
    genesis.members[0].zone[0] = '\0';
    struct buf *entry = genesis_encode(&genesis);
    entry->data[entry->count - 2] = 0;
    cr_assert_not(accepts_genesis(entry_payload(entry)), "the flag without any trait");
    buf_release(entry);
}

/* ---- the hash that nodes compare before they form a cluster ---- */

Test(seeds_hash, is_that_of_the_addresses_without_shards)
{
    struct hash128 expected = hash_bytes(bytes_make("a:8080\0b:8080", 14));
    cr_assert(hash_equal(genesis_seeds_hash(&sample_genesis_value), expected));
}

Test(seeds_hash, covers_order_and_numbers)
{
    struct genesis views[6];
    for (size_t i = 0; i < TL_COUNT_OF(views); i++) views[i] = sample_genesis_value;
    views[1].members[0] = sample_genesis_value.members[1];
    views[1].members[1] = sample_genesis_value.members[0];
    views[2].shards_count = 1;
    views[3].shards_count = 2;
    views[4].replicas_count = 1;
    views[5].members_count = 1;
    for (size_t i = 0; i < TL_COUNT_OF(views); i++) {
        for (size_t k = 0; k < i; k++) {
            cr_assert_not(hash_equal(genesis_seeds_hash(&views[i]), genesis_seeds_hash(&views[k])),
                          "views %zu and %zu", i, k);
        }
    }
}

/* ---- store ids, which identify the nodes' data directories ---- */

Test(store_id, is_formatted_compared_and_shortened)
{
    const struct store_id id = {{0xab, 1, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0x0f}};
    const struct store_id zero = {};
    char text[HASH_TEXT_BYTES];
    store_id_format(&id, text);
    cr_assert_str_eq(text, "ab01000000000000000000000000000f");
    cr_assert_eq(store_id_raft(&id), 0x01abu);
    char short_text[RAFT_ID_TEXT_BYTES];
    raft_id_format(store_id_raft(&id), short_text);
    cr_assert_str_eq(short_text, "ab01000000000000");
    cr_assert(store_id_is_zero(&zero));
    cr_assert_not(store_id_is_zero(&id));
    cr_assert_gt(store_id_compare(&id, &zero), 0);
    cr_assert_eq(store_id_compare(&id, &id), 0);
    cr_assert_lt(store_id_compare(&zero, &id), 0);
}

Test(store_id, reading_past_the_end_latches_the_reader)
{
    const uint8_t short_source[15] = {};
    struct reader reader = reader_make(bytes_make(short_source, sizeof short_source));
    struct store_id id = {{1}};
    store_id_read(&reader, &id);
    cr_assert(reader.failed);
    cr_assert_eq(id.bytes[0], 1);
}

Test(replica_id, names_the_store_and_the_epoch_in_which_it_joined)
{
    const raft_id store = 0xaabbccddee000102u;
    cr_assert_eq(raft_id_of_replica(store, 0), store, "what exists without shards");
    cr_assert_eq(raft_id_of_replica(store, 3), 0xaabbccddee000105u);
    cr_assert_eq(raft_id_of_replica(store, 0xfffeff), 0xaabbccddee000001u, "no carry");
    cr_assert_eq(raft_id_of_replica(store, 0x7000003), 0xaabbccddee000105u, "modulo 2^24");
    cr_assert_eq(raft_id_of_replica(store, UINT64_MAX), 0xaabbccddee000101u);
    for (uint64_t joined = 1; joined != 0; joined <<= 1) {
        cr_assert(raft_id_is_same_store(raft_id_of_replica(store, joined), store));
    }
    cr_assert(raft_id_is_same_store(store, store ^ 0xffffff));
    cr_assert_not(raft_id_is_same_store(store, store ^ 0x1000000));
    cr_assert_not(raft_id_is_same_store(store, store ^ (UINT64_C(1) << 63)));
}

/* ---- bootstrap messages ---- */

Test(bootstrap_message, encoding_is_the_documented_one)
{
    struct buf *buf = sample_bootstrap_message();
    assert_is_format_example("bootstrap_message", buf_bytes(buf));
    buf_release(buf);
}

Test(bootstrap_message, all_fields_are_read_back)
{
    struct buf *buf = sample_bootstrap_message();
    struct buf *placement = sample_placement();
    struct bootstrap_message note;
    cr_assert_eq(bootstrap_message_decode(buf_bytes(buf), &note), TL_OK);
    cr_assert_eq(note.status, JOIN_STATUS_MEMBER);
    cr_assert_eq(note.store_id.bytes[15], 1);
    cr_assert(store_id_equal(&note.cluster_id, &sample_genesis_value.cluster_id));
    cr_assert(
        hash_equal(note.seeds_hash, (struct hash128){0x5555555555555555u, 0x6666666666666666u}));
    cr_assert_str_eq(note.address, "a:8080");
    cr_assert_str_eq(note.peer_address, "a:9080");
    cr_assert(bytes_equal(note.placement, buf_bytes(placement)));
    buf_release(placement);
    buf_release(buf);
}

Test(bootstrap_message, every_prefix_and_longer_source_is_refused)
{
    struct buf *buf = sample_bootstrap_message();
    assert_refuses_prefixes(buf_bytes(buf), accepts_bootstrap_message);
    assert_refuses_one_byte_more(buf_bytes(buf), accepts_bootstrap_message);
    buf_release(buf);
}

Test(bootstrap_message, values_that_mean_nothing_are_refused)
{
    const struct {
        size_t at;
        uint8_t value;
    } bad[] = {{0, 2}, {1, JOIN_STATUS_LAST + 1}, {3, 1}, {4, 1}, {8, 0}, {60, 0}, {60, 0x7f},
               {70, 0}};
    struct buf *buf = sample_bootstrap_message();
    for (size_t i = 0; i < TL_COUNT_OF(bad); i++) {
        uint8_t good = buf->data[bad[i].at];
        buf->data[bad[i].at] = bad[i].value;
        cr_assert_not(accepts_bootstrap_message(buf_bytes(buf)), "byte %zu", bad[i].at);
        buf->data[bad[i].at] = good;
    }
    buf_release(buf);
}

/* Returns the sample bootstrap message with `traits` appended as the member's encoded zone and
 * voting role. */
static struct buf *message_with_traits(struct bytes traits)
{
    struct buf *plain = sample_bootstrap_message();
    struct buf *buf = buf_create(plain->count + traits.count);
    write_bytes(buf, buf_bytes(plain));
    write_bytes(buf, traits);
    buf->data[3] = 1;
    buf_release(plain);
    return buf;
}

Test(bootstrap_message, traits_follow_the_placement)
{
    struct buf *buf = message_with_traits(bytes_of("\1\4west"));
    struct bootstrap_message message;
    cr_assert_eq(bootstrap_message_decode(buf_bytes(buf), &message), TL_OK);
    const struct member sender = bootstrap_message_sender(&message);
    cr_assert_str_eq(sender.zone, "west");
    cr_assert(sender.is_non_voting);
    struct buf *again = bootstrap_message_encode(&message);
    cr_assert(bytes_equal(buf_bytes(again), buf_bytes(buf)));
    assert_refuses_prefixes(buf_bytes(buf), accepts_bootstrap_message);
    assert_refuses_one_byte_more(buf_bytes(buf), accepts_bootstrap_message);
    buf_release(again);
    buf_release(buf);
}

static bool accepts_traits(const void *traits, size_t count)
{
    struct buf *buf = message_with_traits(bytes_make(traits, count));
    bool is_accepted = accepts_bootstrap_message(buf_bytes(buf));
    buf_release(buf);
    return is_accepted;
}

Test(bootstrap_message, invalid_traits_are_refused)
{
    cr_assert(accepts_traits("\1\0", 2));
    cr_assert_not(accepts_traits("\0\0", 2), "the flag without any trait");
    cr_assert_not(accepts_traits("\2\1z", 3), "an unknown trait");
    cr_assert_not(accepts_traits("\0\1\n", 3), "a control character");
    uint8_t traits[2 + ZONE_BYTES_MAX] = {0, ZONE_BYTES_MAX - 1};
    memset(traits + 2, 'z', ZONE_BYTES_MAX);
    cr_assert(accepts_traits(traits, sizeof traits - 1));
    traits[1]++;
    cr_assert_not(accepts_traits(traits, sizeof traits), "a zone that is too long");
}
