/* placement.c - the placement's encoding: src/wire/FORMAT.md 9. */

#include "trilith/wire/placement.h"

#include "trilith/wire/conf_entry.h"

#define PLACEMENT_FORMAT 1u
#define PLACEMENT_FORMAT_SHARDED 2u
#define HEAD_BYTES 24u
#define MEMBER_HEAD_BYTES 24u
#define TABLET_HEAD_BYTES 2u
#define REPLICA_BYTES 24u
#define MEMBER_FLAG_REPLACED 1u
#define MEMBER_FLAG_DRAINED 2u
#define MEMBER_FLAG_DEMOTED 4u
#define MEMBER_FLAGS_ALL (MEMBER_FLAG_REPLACED | MEMBER_FLAG_DRAINED | MEMBER_FLAG_DEMOTED)
#define FLAG_EXTENDED 1u /* the placement ends with the extension */
#define EXTENSION_BYTES (TABLETS_COUNT + 8u)

static_assert(HEAD_BYTES + 4 + GENESIS_BYTES_MAX + 8 * PLACEMENT_REMOVED_MAX + EXTENSION_BYTES +
                      CLUSTER_MEMBERS_MAX *
                          (MEMBER_HEAD_BYTES + 2 * (3 + ADDRESS_BYTES_MAX) + 1 + ZONE_BYTES_MAX) +
                      TABLETS_COUNT * (TABLET_HEAD_BYTES + RAFT_MEMBERS_MAX * REPLICA_BYTES) <=
                  PLACEMENT_BYTES_MAX,
              "every placement fits");

static uint8_t format_of(const struct genesis *genesis)
{
    return genesis_is_sharded(genesis) ? PLACEMENT_FORMAT_SHARDED : PLACEMENT_FORMAT;
}

static uint32_t tablets_count(const struct placement *placement)
{
    return genesis_is_sharded(&placement->genesis) ? TABLETS_COUNT : 0;
}

void placement_from_genesis(struct placement *placement, const struct genesis *genesis)
{
    placement->epoch = 0;
    placement->genesis = *genesis;
    placement->members_count = genesis->members_count;
    placement->removed_count = 0;
    placement->voters_min = 0;
    placement->shards = 0;
    memset(placement->tablets, 0, sizeof placement->tablets);
    memset(placement->vacancies, 0, sizeof placement->vacancies);
    placement->paused_until_us = 0;
    for (uint32_t i = 0; i < genesis->members_count; i++) {
        placement->members[i] =
            (struct placement_member){.member = genesis->members[i], .role = MEMBER_ACTIVE};
    }
}

bool placement_has_removed(const struct placement *placement, raft_id id)
{
    TL_ASSERT(placement->removed_count <= PLACEMENT_REMOVED_MAX);
    for (uint32_t i = 0; i < placement->removed_count; i++) {
        if (placement->removed[i] == id) {
            return true;
        }
    }
    return false;
}

/* Returns whether two members may be in one placement. They may have the same address if their peer
 * addresses are equal too, and at most one of them is active. */
static bool can_coexist(const struct genesis *genesis, const struct placement_member *a,
                        const struct placement_member *b)
{
    if (genesis_ids_clash(genesis, store_id_raft(&a->member.store_id),
                          store_id_raft(&b->member.store_id))) {
        return false;
    }
    bool has_same_address = strcmp(a->member.address, b->member.address) == 0;
    if (has_same_address != (strcmp(a->member.peer_address, b->member.peer_address) == 0)) {
        return false;
    }
    return !has_same_address || a->role != MEMBER_ACTIVE || b->role != MEMBER_ACTIVE;
}

static bool has_shard(const struct placement *placement, uint32_t shard)
{
    return shard >= 1 && shard <= TABLETS_COUNT && (placement->shards >> shard & 1) != 0;
}

static bool has_store(const struct placement *placement, raft_id store)
{
    for (uint32_t i = 0; i < placement->members_count; i++) {
        if (store_id_raft(&placement->members[i].member.store_id) == store) return true;
    }
    return false;
}

static bool replica_is_valid(const struct placement *placement,
                             const struct tablet_replica *replica)
{
    bool is_past = replica->left > replica->joined && replica->left <= placement->epoch;
    return has_store(placement, replica->store) && replica->joined <= placement->epoch &&
           (replica->left == 0 || is_past);
}

static bool tablet_is_valid(const struct placement *placement, const struct tablet *tablet)
{
    uint32_t wanted_count = 0;
    if (!has_shard(placement, tablet->shard) || tablet->replicas_count > RAFT_MEMBERS_MAX) {
        return false;
    }
    for (uint32_t i = 0; i < tablet->replicas_count; i++) {
        const struct tablet_replica *replica = &tablet->replicas[i];
        if ((i > 0 && replica->store <= replica[-1].store) ||
            !replica_is_valid(placement, replica)) {
            return false;
        }
        wanted_count += replica->left == 0;
    }
    return wanted_count > 0 && wanted_count <= TABLET_REPLICAS_MAX;
}

/* Returns whether the shards and tablets are valid. A cluster that is not sharded must have no
 * shards. */
static bool shards_are_valid(const struct placement *placement, uint32_t active_count)
{
    if (!genesis_is_sharded(&placement->genesis)) {
        return placement->shards == 0 && placement->members_count <= RAFT_MEMBERS_MAX;
    }
    if ((placement->shards & 1) != 0 || placement->shards >> (TABLETS_COUNT + 1) != 0 ||
        active_count > SHARDED_MEMBERS_MAX) {
        return false;
    }
    for (uint32_t i = 0; i < TABLETS_COUNT; i++) {
        if (!tablet_is_valid(placement, &placement->tablets[i])) return false;
    }
    return true;
}

bool placement_is_valid(const struct placement *placement)
{
    if (placement->members_count < 1 || placement->members_count > CLUSTER_MEMBERS_MAX ||
        placement->removed_count > PLACEMENT_REMOVED_MAX ||
        placement->voters_min >= placement->genesis.members_count) {
        return false;
    }

    uint32_t active_count = 0;
    uint32_t voters_count = 0;
    for (uint32_t i = 0; i < placement->members_count; i++) {
        const struct placement_member *member = &placement->members[i];
        raft_id id = store_id_raft(&member->member.store_id);
        if (genesis_ids_clash(&placement->genesis, id, RAFT_ID_NONE) ||
            placement_has_removed(placement, id) || member->role < MEMBER_SUCCESSOR ||
            member->role > MEMBER_LEAVING ||
            (member->shard != 0 && !has_shard(placement, member->shard))) {
            return false;
        }
        for (uint32_t k = 0; k < i; k++) {
            if (!can_coexist(&placement->genesis, member, &placement->members[k])) {
                return false;
            }
        }
        active_count += member->role == MEMBER_ACTIVE;
        voters_count += placement_member_votes(member);
    }

    return voters_count > 0 && voters_count <= RAFT_MEMBERS_MAX &&
           shards_are_valid(placement, active_count);
}

bool placement_is_extended(const struct placement *placement)
{
    bool is_extended =
        placement->members_count > RAFT_MEMBERS_MAX || placement->paused_until_us != 0;
    uint32_t active_count = 0;
    for (uint32_t i = 0; i < placement->members_count; i++) {
        is_extended = is_extended || member_has_traits(&placement->members[i].member);
        active_count += placement->members[i].role == MEMBER_ACTIVE;
    }
    for (uint32_t shard = 1; shard <= TABLETS_COUNT; shard++) {
        is_extended = is_extended || placement->vacancies[shard] > 0;
    }
    bool is_large = genesis_is_sharded(&placement->genesis) && active_count >= RAFT_MEMBERS_MAX;
    return is_extended || is_large;
}

struct buf *placement_first_entry(const struct placement *placement, raft_group group)
{
    TL_ASSERT(placement->epoch == 0);
    if (group == 0 || !genesis_is_sharded(&placement->genesis)) {
        return genesis_entry(&placement->genesis, group);
    }

    TL_ASSERT(group <= TABLETS_COUNT);
    const struct tablet *tablet = &placement->tablets[group - 1];
    struct raft_conf conf = {.voters_count = tablet->replicas_count};
    for (uint32_t i = 0; i < tablet->replicas_count; i++) {
        /* with joined = 0, the replica id is the store id */
        conf.voters[i] = tablet->replicas[i].store;
    }

    struct buf *entry = conf_entry_create_first(&conf, placement->genesis.formats);
    struct entry_header header = {
        .group = group, .index = 1, .term = 1, .time_us = placement->genesis.time_us};
    entry_seal(entry, (struct hash128){0, 0}, &header);
    return entry;
}

static size_t encoded_bytes(const struct placement *placement, struct bytes genesis,
                            bool is_extended)
{
    size_t bytes = HEAD_BYTES + 4 + genesis.count + 8u * (size_t)placement->removed_count;
    if (is_extended) bytes += EXTENSION_BYTES;
    for (uint32_t i = 0; i < placement->members_count; i++) {
        const struct member *member = &placement->members[i].member;
        bytes += MEMBER_HEAD_BYTES + 4 + strlen(member->address) + 4 + strlen(member->peer_address);
        if (is_extended) bytes += member_traits_bytes(member);
    }
    for (uint32_t i = 0; i < tablets_count(placement); i++) {
        bytes += TABLET_HEAD_BYTES + REPLICA_BYTES * placement->tablets[i].replicas_count;
    }
    return bytes;
}

static void write_member(struct buf *buf, const struct placement_member *member)
{
    write_u8(buf, (uint8_t)member->role);
    write_u8(buf, (uint8_t)member->shard);
    write_u16(buf, (uint16_t)((member->is_replaced ? MEMBER_FLAG_REPLACED : 0) |
                              (member->is_drained ? MEMBER_FLAG_DRAINED : 0) |
                              (member->is_demoted ? MEMBER_FLAG_DEMOTED : 0)));
    write_u32(buf, 0);
    store_id_write(buf, &member->member.store_id);
    write_block(buf, bytes_of(member->member.address));
    write_block(buf, bytes_of(member->member.peer_address));
}

static void write_tablet(struct buf *buf, const struct tablet *tablet)
{
    write_u8(buf, (uint8_t)tablet->shard);
    write_u8(buf, (uint8_t)tablet->replicas_count);
    for (uint32_t i = 0; i < tablet->replicas_count; i++) {
        write_u64(buf, tablet->replicas[i].store);
        write_u64(buf, tablet->replicas[i].joined);
        write_u64(buf, tablet->replicas[i].left);
    }
}

static void write_extension(struct buf *buf, const struct placement *placement)
{
    for (uint32_t i = 0; i < placement->members_count; i++) {
        member_traits_write(buf, &placement->members[i].member);
    }
    write_bytes(buf, bytes_make(placement->vacancies + 1, TABLETS_COUNT));
    write_u64(buf, placement->paused_until_us);
}

struct buf *placement_encode(const struct placement *placement)
{
    TL_ASSERT(placement_is_valid(placement));
    struct buf *genesis = genesis_encode(&placement->genesis);
    struct bytes payload = entry_payload(genesis);
    bool is_extended = placement_is_extended(placement);
    struct buf *buf = buf_create(encoded_bytes(placement, payload, is_extended));

    write_u8(buf, format_of(&placement->genesis));
    write_u8(buf, is_extended ? FLAG_EXTENDED : 0);
    write_u8(buf, placement->voters_min);
    write_u8(buf, 0);
    write_u32(buf, placement->shards);
    write_u64(buf, placement->epoch);
    write_u32(buf, placement->members_count);
    write_u32(buf, placement->removed_count);
    write_block(buf, payload);
    buf_release(genesis);

    for (uint32_t i = 0; i < placement->members_count; i++) {
        write_member(buf, &placement->members[i]);
    }
    for (uint32_t i = 0; i < placement->removed_count; i++) {
        write_u64(buf, placement->removed[i]);
    }
    for (uint32_t i = 0; i < tablets_count(placement); i++) {
        write_tablet(buf, &placement->tablets[i]);
    }
    if (is_extended) write_extension(buf, placement);

    TL_ASSERT(buf->count == buf->capacity);
    return buf;
}

static bool read_member(struct reader *reader, struct placement_member *out_member)
{
    *out_member = (struct placement_member){.role = (enum member_role)read_u8(reader)};
    out_member->shard = read_u8(reader);
    uint16_t flags = read_u16(reader);
    out_member->is_replaced = (flags & MEMBER_FLAG_REPLACED) != 0;
    out_member->is_drained = (flags & MEMBER_FLAG_DRAINED) != 0;
    out_member->is_demoted = (flags & MEMBER_FLAG_DEMOTED) != 0;
    uint32_t zero_4 = read_u32(reader);
    store_id_read(reader, &out_member->member.store_id);
    return (flags & ~MEMBER_FLAGS_ALL) == 0 && zero_4 == 0 &&
           address_read(reader, out_member->member.address) &&
           address_read(reader, out_member->member.peer_address);
}

static bool read_tablet(struct reader *reader, struct tablet *out_tablet)
{
    out_tablet->shard = read_u8(reader);
    out_tablet->replicas_count = read_u8(reader);
    if (out_tablet->replicas_count > RAFT_MEMBERS_MAX) return false;
    for (uint32_t i = 0; i < out_tablet->replicas_count; i++) {
        struct tablet_replica *replica = &out_tablet->replicas[i];
        replica->store = read_u64(reader);
        replica->joined = read_u64(reader);
        replica->left = read_u64(reader);
    }
    return true;
}

static bool read_extension(struct reader *reader, struct placement *out_placement)
{
    for (uint32_t i = 0; i < out_placement->members_count; i++) {
        if (!member_traits_read(reader, &out_placement->members[i].member)) return false;
    }
    for (uint32_t shard = 1; shard <= TABLETS_COUNT; shard++) {
        out_placement->vacancies[shard] = read_u8(reader);
    }
    out_placement->paused_until_us = read_u64(reader);
    return true;
}

enum tl_err placement_decode(struct bytes source, struct placement *out_placement)
{
    struct reader reader = reader_make(source);
    uint8_t format = read_u8(&reader);
    uint8_t flags = read_u8(&reader);
    out_placement->voters_min = read_u8(&reader);
    uint8_t zero = read_u8(&reader);
    out_placement->shards = read_u32(&reader);
    out_placement->epoch = read_u64(&reader);
    out_placement->members_count = read_u32(&reader);
    out_placement->removed_count = read_u32(&reader);
    struct bytes genesis = read_block(&reader);

    /* The counts are checked here, before placement_is_valid(), because the loops below fill arrays
     * of a fixed size. */
    if (reader.failed || flags > FLAG_EXTENDED || zero != 0 ||
        out_placement->members_count > CLUSTER_MEMBERS_MAX ||
        out_placement->removed_count > PLACEMENT_REMOVED_MAX ||
        genesis_decode(genesis, &out_placement->genesis) != TL_OK ||
        format != format_of(&out_placement->genesis)) {
        return TL_ERR_INVALID;
    }

    for (uint32_t i = 0; i < out_placement->members_count; i++) {
        if (!read_member(&reader, &out_placement->members[i])) {
            return TL_ERR_INVALID;
        }
    }
    for (uint32_t i = 0; i < out_placement->removed_count; i++) {
        out_placement->removed[i] = read_u64(&reader);
    }

    memset(out_placement->tablets, 0, sizeof out_placement->tablets);
    for (uint32_t i = 0; i < tablets_count(out_placement); i++) {
        if (!read_tablet(&reader, &out_placement->tablets[i])) {
            return TL_ERR_INVALID;
        }
    }

    memset(out_placement->vacancies, 0, sizeof out_placement->vacancies);
    out_placement->paused_until_us = 0;
    bool is_extended = flags == FLAG_EXTENDED;
    if (is_extended && !read_extension(&reader, out_placement)) return TL_ERR_INVALID;

    /* A placement has only one encoding, so it may have the extension only if it needs it. */
    bool is_valid = reader_is_done(&reader) && placement_is_valid(out_placement) &&
                    is_extended == placement_is_extended(out_placement);
    return is_valid ? TL_OK : TL_ERR_INVALID;
}
