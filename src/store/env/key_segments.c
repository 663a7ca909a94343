/* key_segments.c - see key_segments.h.
 *
 * Clients choose the keys, so the prefix of a stub's children needs a hash that resists collisions.
 * A stub's key contains the hash of its parent, and so stands for all bytes before its children.
 */

#include "key_segments.h"

#include "trilith/security/credentials.h"

#define LMDB_KEY_BYTES_MAX 511u
#define LEAF_AT_KEY_BYTES 8u

static_assert(STORED_KEY_BYTES_MAX <= LMDB_KEY_BYTES_MAX, "LMDB accepts every stored key");
static_assert(SEGMENT_PREFIX_BYTES == 1 + SHA256_BYTES, "a prefix is a kind and a hash");
static_assert(ENV_KEY_BYTES_MAX - KEY_BYTES_MAX + SHORT_KEY_BYTES_MAX <= SEGMENT_FIRST_BYTES,
              "the items of a short key are not divided");
static_assert(ENV_KEY_BYTES_MAX <= SEGMENT_FIRST_BYTES + (SEGMENTS_MAX - 1) * SEGMENT_LATER_BYTES,
              "the segments hold every env key");
static_assert(ENV_KEY_SEGMENT < ENV_KEY_META, "all children precede all other items");

struct bytes key_segments_init(struct key_segments *segments, struct bytes env_key)
{
    TL_ASSERT(env_key_is_segmented(env_key));
    for (uint32_t level = 0;; level++) {
        TL_ASSERT(level < SEGMENTS_MAX);
        uint8_t *key = segments->space[level];
        size_t at = level > 0 ? stub_children_start(segments->keys[level - 1], key).count : 0;
        size_t count = TL_MIN(env_key.count, level > 0 ? SEGMENT_LATER_BYTES : SEGMENT_FIRST_BYTES);
        memcpy(key + at, env_key.data, count);
        at += count;
        env_key = bytes_skip(env_key, count);
        if (env_key.count > 0) key[at++] = 0;
        segments->keys[level] = bytes_make(key, at);
        segments->stubs_count = level;
        if (env_key.count == 0) return segments->keys[level];
    }
}

bool segment_is_valid(struct bytes key, struct bytes value)
{
    bool has_form = stored_key_is_stub(key)
                        ? value.count == STUB_VALUE_BYTES
                        : stored_key_is_child(key) && key.count > SEGMENT_PREFIX_BYTES &&
                              key.count < STORED_KEY_BYTES_MAX &&
                              value.count >= LEAF_ITEM_HEAD_BYTES;
    return has_form && get_u64(value.data) == env_key_checksum(key);
}

struct bytes stub_children_start(struct bytes stub, uint8_t out_space[SEGMENT_PREFIX_BYTES])
{
    out_space[0] = ENV_KEY_SEGMENT;
    sha256(&stub, 1, out_space + 1);
    return bytes_make(out_space, SEGMENT_PREFIX_BYTES);
}

/* A child of the same length is a stub, which ends with a zero byte. */
struct bytes stub_children_end(struct bytes prefix, uint8_t out_space[STORED_KEY_BYTES_MAX])
{
    TL_ASSERT(prefix.count == SEGMENT_PREFIX_BYTES);
    memset(out_space, UINT8_MAX, STORED_KEY_BYTES_MAX);
    memcpy(out_space, prefix.data, SEGMENT_PREFIX_BYTES);
    return bytes_make(out_space, STORED_KEY_BYTES_MAX);
}

struct bytes stub_encode(struct bytes stub, uint8_t out_value[STUB_VALUE_BYTES])
{
    put_u64(out_value, env_key_checksum(stub));
    return bytes_make(out_value, STUB_VALUE_BYTES);
}

struct buf *leaf_item_encode(struct bytes stored_key, struct bytes env_key, struct bytes value)
{
    struct buf *item = buf_create(LEAF_ITEM_HEAD_BYTES + env_key.count + value.count);
    write_u64(item, env_key_checksum(stored_key));
    write_u16(item, (uint16_t)env_key.count);
    write_bytes(item, env_key);
    write_bytes(item, value);
    return item;
}

bool leaf_item_decode(struct bytes stored_value, struct bytes *out_env_key, struct bytes *out_value)
{
    if (stored_value.count < LEAF_ITEM_HEAD_BYTES) return false;
    struct bytes rest = bytes_skip(stored_value, LEAF_ITEM_HEAD_BYTES);
    size_t key_bytes = get_u16(stored_value.data + LEAF_AT_KEY_BYTES);
    if (key_bytes <= SEGMENT_FIRST_BYTES || key_bytes > TL_MIN(rest.count, ENV_KEY_BYTES_MAX))
        return false;
    *out_env_key = bytes_make(rest.data, key_bytes);
    *out_value = bytes_skip(rest, key_bytes);
    return true;
}
