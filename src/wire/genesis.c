/* genesis.c - identities, genesis and bootstrap messages: src/wire/FORMAT.md 6. */

#include "trilith/wire/genesis.h"

#include "trilith/base/ascii.h"
#include "trilith/wire/row.h"

#define GENESIS_FORMAT 1u
#define GENESIS_FORMAT_SHARDED 2u
#define GENESIS_HEAD_BYTES 40u
#define BOOTSTRAP_FORMAT 1u
#define BOOTSTRAP_HEAD_BYTES 56u
#define FLAG_TRAITS 1u /* in a genesis or a bootstrap message: the members' traits are encoded */
#define TRAIT_NON_VOTING 1u

static_assert(GENESIS_BYTES_MAX <= GROUP_STATE_CONF_BYTES_MAX, "a group's state holds a genesis");

bool store_id_is_zero(const struct store_id *id)
{
    const struct store_id zero = {};
    return store_id_equal(id, &zero);
}

int store_id_compare(const struct store_id *a, const struct store_id *b)
{
    return memcmp(a->bytes, b->bytes, sizeof a->bytes);
}

void store_id_format(const struct store_id *id, char out_text[HASH_TEXT_BYTES])
{
    hex_format(id->bytes, sizeof id->bytes, out_text);
}

raft_id store_id_raft(const struct store_id *id)
{
    return get_u64(id->bytes);
}

void raft_id_format(raft_id id, char out_text[RAFT_ID_TEXT_BYTES])
{
    uint8_t bytes[sizeof id];
    put_u64(bytes, id);
    hex_format(bytes, sizeof bytes, out_text);
}

raft_id raft_id_of_replica(raft_id store, uint64_t joined)
{
    const raft_id low = (UINT64_C(1) << RAFT_ID_REPLICA_BITS) - 1;
    return (store & ~low) | ((store + joined) & low);
}

void store_id_write(struct buf *buf, const struct store_id *id)
{
    write_bytes(buf, bytes_make(id->bytes, sizeof id->bytes));
}

void store_id_read(struct reader *reader, struct store_id *out_id)
{
    struct bytes source = read_bytes(reader, sizeof out_id->bytes);
    if (source.count == sizeof out_id->bytes) {
        memcpy(out_id->bytes, source.data, sizeof out_id->bytes);
    }
}

bool address_read(struct reader *reader, char out_address[ADDRESS_BYTES_MAX])
{
    struct bytes text = read_block(reader);
    if (text.count == 0 || text.count >= ADDRESS_BYTES_MAX) {
        return false;
    }
    for (size_t i = 0; i < text.count; i++) {
        if (text.data[i] < 0x21 || text.data[i] > 0x7e) {
            return false;
        }
    }
    memcpy(out_address, text.data, text.count);
    memset(out_address + text.count, 0, ADDRESS_BYTES_MAX - text.count);
    return true;
}

bool zone_is_valid(struct bytes name)
{
    for (size_t i = 0; i < name.count; i++) {
        uint8_t c = name.data[i];
        bool is_letter = (c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z');
        if (!is_letter && (c < '0' || c > '9') && c != '.' && c != '_' && c != '-') return false;
    }
    return name.count > 0 && name.count < ZONE_BYTES_MAX;
}

size_t member_traits_bytes(const struct member *member)
{
    return 2 + strlen(member->zone);
}

void member_traits_write(struct buf *buf, const struct member *member)
{
    write_u8(buf, member->is_non_voting ? TRAIT_NON_VOTING : 0);
    write_u8(buf, (uint8_t)strlen(member->zone));
    write_bytes(buf, bytes_of(member->zone));
}

bool member_traits_read(struct reader *reader, struct member *out_member)
{
    uint8_t flags = read_u8(reader);
    uint8_t zone_bytes = read_u8(reader);
    struct bytes zone = read_bytes(reader, zone_bytes);
    if (reader->failed || flags > TRAIT_NON_VOTING) return false;
    if (zone.count > 0 && !zone_is_valid(zone)) return false;
    out_member->is_non_voting = flags == TRAIT_NON_VOTING;
    memset(out_member->zone, 0, sizeof out_member->zone);
    if (zone.count > 0) memcpy(out_member->zone, zone.data, zone.count);
    return true;
}

static bool has_traits(const struct genesis *genesis)
{
    for (uint32_t i = 0; i < genesis->members_count; i++) {
        if (member_has_traits(&genesis->members[i])) return true;
    }
    return false;
}

static size_t encoded_bytes(const struct genesis *genesis)
{
    size_t bytes = GENESIS_HEAD_BYTES;
    bool with_traits = has_traits(genesis);
    for (uint32_t i = 0; i < genesis->members_count; i++) {
        const struct member *member = &genesis->members[i];
        bytes += sizeof member->store_id + 4 + strlen(member->address) + 4 +
                 strlen(member->peer_address) + (with_traits ? member_traits_bytes(member) : 0);
    }
    return bytes;
}

static bool are_counts_valid(const struct genesis *genesis)
{
    bool is_sharded = genesis_is_sharded(genesis);
    if (genesis->members_count > (is_sharded ? SHARDED_MEMBERS_MAX : RAFT_MEMBERS_MAX))
        return false;
    uint32_t voters_count = 0;
    for (uint32_t i = 0; i < genesis->members_count; i++) {
        voters_count += !genesis->members[i].is_non_voting;
    }
    return voters_count >= 1 && voters_count <= RAFT_MEMBERS_MAX - is_sharded;
}

/* Returns whether the genesis meets the additional conditions for a sharded cluster. */
static bool shards_are_valid(const struct genesis *genesis)
{
    uint32_t shards_count = genesis->shards_count;
    return (shards_count == 0 || genesis->replicas_count == 0) &&
           genesis->groups_count == 1 + TABLETS_COUNT && shards_count <= TABLETS_COUNT &&
           (shards_count <= 1 || genesis->members_count >= 2 * shards_count);
}

static bool members_are_distinct(const struct genesis *genesis, const struct member *a,
                                 const struct member *b)
{
    return !genesis_ids_clash(genesis, store_id_raft(&a->store_id), store_id_raft(&b->store_id)) &&
           strcmp(a->address, b->address) != 0 && strcmp(a->peer_address, b->peer_address) != 0;
}

bool genesis_is_valid(const struct genesis *genesis)
{
    if (genesis->groups_count < 2 || genesis->groups_count > GENESIS_GROUPS_MAX ||
        genesis->time_us > GENESIS_TIME_MAX_US || store_id_is_zero(&genesis->cluster_id)) {
        return false;
    }
    if (!are_counts_valid(genesis) || encoded_bytes(genesis) > GENESIS_BYTES_MAX) return false;

    for (uint32_t i = 0; i < genesis->members_count; i++) {
        const struct member *member = &genesis->members[i];
        if (genesis_ids_clash(genesis, store_id_raft(&member->store_id), RAFT_ID_NONE)) {
            return false;
        }
        for (uint32_t j = 0; j < i; j++) {
            if (!members_are_distinct(genesis, member, &genesis->members[j])) {
                return false;
            }
        }
    }

    return !genesis_is_sharded(genesis) || shards_are_valid(genesis);
}

struct hash128 genesis_seeds_hash(const struct genesis *genesis)
{
    uint8_t numbers[4];
    put_u16(numbers, genesis->shards_count);
    put_u16(numbers + 2, genesis->replicas_count);
    struct bytes parts[SHARDED_MEMBERS_MAX + 1];
    for (uint32_t i = 0; i < genesis->members_count; i++) {
        const char *address = genesis->members[i].address;
        parts[i] = bytes_make(address, strlen(address) + 1); /* the NUL separates addresses */
    }
    parts[genesis->members_count] =
        bytes_make(numbers, genesis_is_sharded(genesis) ? sizeof numbers : 0);
    return hash_parts(parts, genesis->members_count + 1);
}

struct buf *genesis_encode(const struct genesis *genesis)
{
    TL_ASSERT(genesis_is_valid(genesis));
    bool with_traits = has_traits(genesis);
    struct buf *entry = entry_create(ENTRY_GENESIS, encoded_bytes(genesis));
    entry->count = ENTRY_HEADER_BYTES;

    write_u8(entry, genesis_is_sharded(genesis) ? GENESIS_FORMAT_SHARDED : GENESIS_FORMAT);
    write_u8(entry, 0);
    write_u8(entry, genesis->formats);
    write_u8(entry, with_traits ? FLAG_TRAITS : 0);
    write_u32(entry, genesis->groups_count);
    write_u32(entry, genesis->members_count);
    write_u16(entry, genesis->shards_count);
    write_u16(entry, genesis->replicas_count);
    store_id_write(entry, &genesis->cluster_id);
    write_u64(entry, genesis->time_us);

    for (uint32_t i = 0; i < genesis->members_count; i++) {
        const struct member *member = &genesis->members[i];
        store_id_write(entry, &member->store_id);
        write_block(entry, bytes_of(member->address));
        write_block(entry, bytes_of(member->peer_address));
        if (with_traits) member_traits_write(entry, member);
    }

    TL_ASSERT(entry->count == entry->capacity);
    return entry;
}

struct buf *genesis_entry(const struct genesis *genesis, raft_group group)
{
    TL_ASSERT(group < genesis->groups_count);
    struct buf *entry = genesis_encode(genesis);
    struct entry_header header = {
        .group = group, .index = 1, .term = 1, .time_us = genesis->time_us};
    entry_seal(entry, (struct hash128){0, 0}, &header);
    return entry;
}

enum tl_err genesis_decode(struct bytes payload, struct genesis *out_genesis)
{
    struct reader reader = reader_make(payload);
    struct genesis genesis = {};
    uint8_t format = read_u8(&reader);
    uint8_t zero_1 = read_u8(&reader);
    genesis.formats = read_u8(&reader);
    uint8_t flags = read_u8(&reader);
    genesis.groups_count = read_u32(&reader);
    genesis.members_count = read_u32(&reader);
    genesis.shards_count = read_u16(&reader);
    genesis.replicas_count = read_u16(&reader);
    store_id_read(&reader, &genesis.cluster_id);
    genesis.time_us = read_u64(&reader);

    uint8_t expected = genesis_is_sharded(&genesis) ? GENESIS_FORMAT_SHARDED : GENESIS_FORMAT;
    if (reader.failed || format != expected || zero_1 != 0 || flags > FLAG_TRAITS) {
        return TL_ERR_INVALID;
    }
    if (genesis.members_count > SHARDED_MEMBERS_MAX) {
        return TL_ERR_INVALID;
    }

    for (uint32_t i = 0; i < genesis.members_count; i++) {
        struct member *member = &genesis.members[i];
        store_id_read(&reader, &member->store_id);
        if (!address_read(&reader, member->address) ||
            !address_read(&reader, member->peer_address) ||
            (flags == FLAG_TRAITS && !member_traits_read(&reader, member))) {
            return TL_ERR_INVALID;
        }
    }

    /* A genesis has only one encoding, so the flag may be set only if some member has traits. */
    if (!reader_is_done(&reader) || !genesis_is_valid(&genesis) ||
        has_traits(&genesis) != (flags == FLAG_TRAITS)) {
        return TL_ERR_INVALID;
    }

    *out_genesis = genesis;
    return TL_OK;
}

const struct store_id bootstrap_spare_id = {.bytes = {0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff,
                                                      0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff,
                                                      0xff, 0xfd}};

struct member bootstrap_message_sender(const struct bootstrap_message *message)
{
    struct member sender = {.store_id = message->store_id, .is_non_voting = message->is_non_voting};
    memcpy(sender.address, message->address, sizeof sender.address);
    memcpy(sender.peer_address, message->peer_address, sizeof sender.peer_address);
    memcpy(sender.zone, message->zone, sizeof sender.zone);
    return sender;
}

struct buf *bootstrap_message_encode(const struct bootstrap_message *message)
{
    const struct member sender = bootstrap_message_sender(message);
    size_t traits_bytes = member_has_traits(&sender) ? member_traits_bytes(&sender) : 0;
    TL_ASSERT(message->placement.count <= ENTRY_PAYLOAD_BYTES_MAX);
    size_t address_bytes = strlen(message->address);
    size_t peer_address_bytes = strlen(message->peer_address);
    struct buf *buf = buf_create(BOOTSTRAP_HEAD_BYTES + 4 + address_bytes + 4 + peer_address_bytes +
                                 4 + message->placement.count + traits_bytes);

    uint8_t seeds_hash[HASH_BYTES];
    hash_put(seeds_hash, message->seeds_hash);
    write_u8(buf, BOOTSTRAP_FORMAT);
    write_u8(buf, (uint8_t)message->status);
    write_u8(buf, message->formats);
    write_u8(buf, traits_bytes > 0 ? FLAG_TRAITS : 0);
    write_u32(buf, 0);
    store_id_write(buf, &message->store_id);
    store_id_write(buf, &message->cluster_id);
    write_bytes(buf, bytes_make(seeds_hash, sizeof seeds_hash));

    write_block(buf, bytes_make(message->address, address_bytes));
    write_block(buf, bytes_make(message->peer_address, peer_address_bytes));
    write_block(buf, message->placement);
    if (traits_bytes > 0) member_traits_write(buf, &sender);

    TL_ASSERT(buf->count == buf->capacity);
    return buf;
}

enum tl_err bootstrap_message_decode(struct bytes source, struct bootstrap_message *out_message)
{
    struct reader reader = reader_make(source);
    struct bootstrap_message message = {.placement = bytes_make(NULL, 0)};
    uint8_t format = read_u8(&reader);
    message.status = (enum join_status)read_u8(&reader);
    message.formats = read_u8(&reader);
    uint8_t flags = read_u8(&reader);
    uint32_t zero_4 = read_u32(&reader);
    store_id_read(&reader, &message.store_id);
    store_id_read(&reader, &message.cluster_id);
    struct bytes seeds_hash = read_bytes(&reader, HASH_BYTES);
    if (reader.failed || format != BOOTSTRAP_FORMAT || flags > FLAG_TRAITS || zero_4 != 0 ||
        message.status > JOIN_STATUS_LAST) {
        return TL_ERR_INVALID;
    }

    message.seeds_hash = hash_get(seeds_hash.data);
    if (!address_read(&reader, message.address) || !address_read(&reader, message.peer_address)) {
        return TL_ERR_INVALID;
    }
    message.placement = read_block(&reader);

    if (flags == FLAG_TRAITS) {
        struct member sender;
        if (!member_traits_read(&reader, &sender) || !member_has_traits(&sender)) {
            return TL_ERR_INVALID;
        }
        memcpy(message.zone, sender.zone, sizeof message.zone);
        message.is_non_voting = sender.is_non_voting;
    }

    if (!reader_is_done(&reader) || store_id_raft(&message.store_id) == RAFT_ID_NONE) {
        return TL_ERR_INVALID;
    }
    *out_message = message;
    return TL_OK;
}
