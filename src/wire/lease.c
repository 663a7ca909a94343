/* lease.c - deadlines and leases: src/wire/FORMAT.md 15. */

#include "trilith/wire/lease.h"

#include "trilith/wire/tablet.h"

#define US_PER_S 1000000u
#define DRIFT_SHARE 64u
#define DEADLINE_AT_SUBJECT 9u /* offset, in a deadline's key, of the key of the row or lease */

#define AT_CHECKSUM 8u /* offset of the checksum, which covers all later bytes */
#define AT_TTL 16u
#define AT_DEADLINE 24u
#define AT_FLAGS 32u
#define FLAG_REVOKED 1u

#define TAGGED_ID_FIRST (LEASE_ID_FIRST + LEASE_ID_FIRST / 2)
#define TABLET_IDS (UINT64_C(1) << 46) /* the number of ids that name one tablet */
#define PAGE_AT_MORE 16u

static_assert(TAGGED_ID_FIRST + (TABLETS_COUNT + 1) * TABLET_IDS <= 2 * LEASE_ID_FIRST,
              "the ids of all tablets are generated ids");
static_assert(DEADLINE_AT_SUBJECT + 1 + KEY_BYTES_MAX == ENV_KEY_BYTES_MAX, "the longest env key");

uint64_t deadline_of_ttl(uint64_t now_us, uint64_t ttl_s)
{
    TL_ASSERT(now_us < LEASE_TIME_LIMIT && ttl_s >= 1 && ttl_s <= LEASE_TTL_S_MAX);
    return now_us + ttl_s * (US_PER_S + US_PER_S / DRIFT_SHARE);
}

uint64_t ttl_of_deadline(uint64_t now_us, uint64_t deadline_us)
{
    if (deadline_us <= now_us) return 1;
    uint64_t ttl_s = (deadline_us - now_us - 1) / (US_PER_S + US_PER_S / DRIFT_SHARE) + 1;
    return TL_MIN(ttl_s, LEASE_TTL_S_MAX);
}

/* ---- index items ---- */

static struct bytes key_make(enum env_key_kind kind, uint64_t number, struct bytes rest,
                             uint8_t out_space[ENV_KEY_BYTES_MAX])
{
    TL_ASSERT(LEASE_KEY_BYTES + rest.count <= ENV_KEY_BYTES_MAX);
    out_space[0] = (uint8_t)kind;
    put_u64_be(out_space + 1, number);
    if (rest.count > 0) memcpy(out_space + LEASE_KEY_BYTES, rest.data, rest.count);
    return bytes_make(out_space, LEASE_KEY_BYTES + rest.count);
}

struct bytes deadline_key_make(const struct deadline *deadline,
                               uint8_t out_space[ENV_KEY_BYTES_MAX])
{
    TL_ASSERT((deadline->lease != 0) == (deadline->key.count == 0));
    uint8_t space[ENV_KEY_BYTES_MAX];
    struct bytes subject = deadline->lease != 0
                               ? lease_key_make(deadline->lease, deadline->key, space)
                               : env_key_make(ENV_KEY_ROW, deadline->key, space);
    return key_make(ENV_KEY_DEADLINE, deadline->time_us, subject, out_space);
}

bool deadline_key_parse(struct bytes env_key, struct deadline *out_deadline)
{
    if (env_key.count < DEADLINE_AT_SUBJECT + 2 || env_key.count > ENV_KEY_BYTES_MAX ||
        env_key.data[0] != ENV_KEY_DEADLINE) {
        return false;
    }
    struct bytes subject = bytes_skip(env_key, DEADLINE_AT_SUBJECT);
    *out_deadline =
        (struct deadline){.time_us = get_u64_be(env_key.data + 1), .key = bytes_skip(subject, 1)};
    return subject.data[0] == ENV_KEY_ROW ||
           (lease_key_parse(subject, &out_deadline->lease, &out_deadline->key) &&
            out_deadline->key.count == 0);
}

struct bytes lease_key_make(uint64_t id, struct bytes key, uint8_t out_space[ENV_KEY_BYTES_MAX])
{
    TL_ASSERT(id != 0);
    return key_make(ENV_KEY_LEASE, id, key, out_space);
}

bool lease_key_parse(struct bytes env_key, uint64_t *out_id, struct bytes *out_key)
{
    if (env_key.count < LEASE_KEY_BYTES || env_key.count > LEASE_KEY_BYTES + KEY_BYTES_MAX ||
        env_key.data[0] != ENV_KEY_LEASE) {
        return false;
    }
    *out_id = get_u64_be(env_key.data + 1);
    *out_key = bytes_skip(env_key, LEASE_KEY_BYTES);
    return *out_id != 0;
}

struct bytes expiry_key_make(struct expiry expiry, struct bytes key,
                             uint8_t out_space[ENV_KEY_BYTES_MAX])
{
    if (expiry.lease != 0) return lease_key_make(expiry.lease, key, out_space);
    if (expiry.deadline_us == 0) return bytes_make(NULL, 0);
    const struct deadline deadline = {.time_us = expiry.deadline_us, .key = key};
    return deadline_key_make(&deadline, out_space);
}

/* ---- leases ---- */

/* The hash chooses an id in the first half of a range, so the search stays in that range. */
uint64_t lease_id_make(uint32_t tablet, uint64_t hash)
{
    TL_ASSERT(tablet <= TABLETS_COUNT);
    if (tablet == 0) return LEASE_ID_FIRST + hash % (LEASE_ID_FIRST / 2);
    return TAGGED_ID_FIRST + tablet * TABLET_IDS + hash % (TABLET_IDS / 2);
}

uint64_t lease_id_of_waiters(uint32_t tablet)
{
    TL_ASSERT(tablet <= TABLETS_COUNT);
    uint64_t end = tablet == 0 ? 2 * LEASE_ID_FIRST : TAGGED_ID_FIRST + (tablet + 1) * TABLET_IDS;
    return end - TABLET_IDS / 2;
}

uint32_t lease_id_tablet(uint64_t id)
{
    uint64_t tablet = id >= TAGGED_ID_FIRST ? (id - TAGGED_ID_FIRST) / TABLET_IDS : 0;
    return tablet <= TABLETS_COUNT ? (uint32_t)tablet : 0;
}

struct bytes lease_encode(const struct lease *lease, uint8_t out_space[LEASE_BYTES_MAX])
{
    TL_ASSERT(lease->owner.count <= LEASE_OWNER_BYTES_MAX);
    uint8_t key_space[ENV_KEY_BYTES_MAX];
    put_u64(out_space, env_key_checksum(lease_key_make(lease->id, bytes_make(NULL, 0), key_space)));
    put_u64(out_space + AT_TTL, lease->ttl_s);
    put_u64(out_space + AT_DEADLINE, lease->deadline_us);
    put_u64(out_space + AT_FLAGS, lease->is_revoked ? FLAG_REVOKED : 0);
    if (lease->owner.count > 0) {
        memcpy(out_space + LEASE_HEAD_BYTES, lease->owner.data, lease->owner.count);
    }

    struct bytes value = bytes_make(out_space, LEASE_HEAD_BYTES + lease->owner.count);
    put_u64(out_space + AT_CHECKSUM, hash_checksum(bytes_skip(value, AT_TTL)));
    return value;
}

enum tl_err lease_decode(struct bytes env_key, struct bytes value, struct lease *out_lease)
{
    struct lease lease;
    struct bytes key;
    if (!lease_key_parse(env_key, &lease.id, &key) || key.count > 0 ||
        value.count < LEASE_HEAD_BYTES || value.count > LEASE_BYTES_MAX ||
        get_u64(value.data) != env_key_checksum(env_key) ||
        get_u64(value.data + AT_CHECKSUM) != hash_checksum(bytes_skip(value, AT_TTL))) {
        return TL_ERR_CORRUPT;
    }

    uint64_t flags = get_u64(value.data + AT_FLAGS);
    lease.ttl_s = get_u64(value.data + AT_TTL);
    lease.deadline_us = get_u64(value.data + AT_DEADLINE);
    lease.is_revoked = flags == FLAG_REVOKED;
    lease.owner = bytes_skip(value, LEASE_HEAD_BYTES);
    if (flags > FLAG_REVOKED || lease.ttl_s < 1 || lease.ttl_s > LEASE_TTL_S_MAX)
        return TL_ERR_CORRUPT;

    *out_lease = lease;
    return TL_OK;
}

/* ---- pages ---- */

void lease_page_begin(struct buf *page, const struct lease *lease, uint64_t now_us)
{
    write_u64(page, lease->ttl_s);
    write_u64(page, ttl_of_deadline(now_us, lease->deadline_us));
    write_u32(page, 0);
    write_block(page, lease->owner);
}

void lease_page_set_more(struct buf *page)
{
    put_u32(page->data + PAGE_AT_MORE, 1);
}

bool lease_page_decode(struct bytes source, struct lease_page *out_page)
{
    *out_page = (struct lease_page){};
    if (source.count == 0) return true;

    struct reader reader = reader_make(source);
    out_page->lease.ttl_s = read_u64(&reader);
    out_page->remaining_s = read_u64(&reader);
    uint32_t has_more = read_u32(&reader);
    out_page->has_more = has_more == 1;
    out_page->lease.owner = read_block(&reader);
    if (reader.failed || out_page->lease.ttl_s == 0 || has_more > 1) return false;

    out_page->keys = bytes_skip(source, source.count - reader_left(&reader));
    uint32_t count = 0;
    for (; reader_left(&reader) > 0 && count < LEASE_PAGE_KEYS_MAX; count++) {
        struct bytes key = read_block(&reader);
        if (key.count == 0 || key.count > KEY_BYTES_MAX) return false;
    }
    return reader_is_done(&reader) && (count > 0 || !out_page->has_more);
}

bool listed_lease_decode(struct bytes source, struct lease_page *out_page)
{
    struct reader reader = reader_make(source);
    uint64_t id = read_u64(&reader);
    if (reader.failed || !lease_page_decode(bytes_skip(source, sizeof id), out_page)) return false;
    out_page->lease.id = id;
    return id != 0;
}
