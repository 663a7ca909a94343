/* key_segments.h - the stored form of an env key that is too long for LMDB.
 *
 * Role:       Divides such a key into segments, each of which is an item of the table
 *             (src/store/FORMAT.md 3). The item of the last segment, the *leaf item*, has the whole
 *             key and the value. The others are *stubs*. The keys of a stub's children begin with
 *             the same prefix, and have the order of the env keys. A *stored key* is a key of LMDB.
 * Thread:     pure.
 */

#ifndef TL_STORE_KEY_SEGMENTS_H
#define TL_STORE_KEY_SEGMENTS_H

#include "trilith/wire/row.h"

#define SEGMENT_FIRST_BYTES 490u /* also the longest env key that is stored as it is */
#define SEGMENT_LATER_BYTES 470u
#define SEGMENTS_MAX 9u
#define SEGMENT_PREFIX_BYTES 33u /* ENV_KEY_SEGMENT, and the SHA-256 of the parent's stored key */
#define STORED_KEY_BYTES_MAX (SEGMENT_PREFIX_BYTES + SEGMENT_LATER_BYTES + 1u)
#define STUB_VALUE_BYTES 8u
#define LEAF_ITEM_HEAD_BYTES 10u /* the checksum of the stored key, and the length of the env key */

static inline bool env_key_is_segmented(struct bytes env_key)
{
    return env_key.count > SEGMENT_FIRST_BYTES;
}

/* The stored keys of a segmented env key: its stubs from the top down, and then its leaf item. The
 * struct must not be copied. */
struct key_segments {
    uint32_t stubs_count;
    struct bytes keys[SEGMENTS_MAX];
    uint8_t space[SEGMENTS_MAX][STORED_KEY_BYTES_MAX];
};
/* Divides a segmented env key, and returns the stored key of its leaf item. */
struct bytes key_segments_init(struct key_segments *segments, struct bytes env_key);

/* Returns whether a stored key has the form of a stub's child. */
static inline bool stored_key_is_child(struct bytes key)
{
    return key.count > 0 && key.data[0] == ENV_KEY_SEGMENT;
}

static inline bool stored_key_is_stub(struct bytes key)
{
    return key.count == (stored_key_is_child(key) ? STORED_KEY_BYTES_MAX : SEGMENT_FIRST_BYTES + 1);
}

/* Returns whether a stored key is an env key, and so neither a stub nor a leaf item. */
static inline bool stored_key_is_plain(struct bytes key)
{
    return !env_key_is_segmented(key) && !stored_key_is_child(key);
}

/* Returns whether the key of a stub or leaf item matches its checksum. Accepts untrusted bytes. */
bool segment_is_valid(struct bytes key, struct bytes value);

/* Checks any item of LMDB as env_key_is_valid() checks a plain item. */
static inline bool stored_key_is_valid(struct bytes key, struct bytes value)
{
    return stored_key_is_plain(key) ? env_key_is_valid(key, value) : segment_is_valid(key, value);
}

/* Returns the prefix of the stored keys of a stub's children, which is below all of them. */
struct bytes stub_children_start(struct bytes stub, uint8_t out_space[SEGMENT_PREFIX_BYTES]);
/* Returns a key above all stored keys with this prefix, and below all later stored keys. */
struct bytes stub_children_end(struct bytes prefix, uint8_t out_space[STORED_KEY_BYTES_MAX]);
struct bytes stub_encode(struct bytes stub, uint8_t out_value[STUB_VALUE_BYTES]);

/* Returns the stored value of a leaf item in a new buf. */
struct buf *leaf_item_encode(struct bytes stored_key, struct bytes env_key, struct bytes value);
/* Finds the env key and the value in the stored value of a leaf item, without checking their
 * checksums. Accepts untrusted bytes, and returns false if they are malformed. */
[[nodiscard]] bool leaf_item_decode(struct bytes stored_value, struct bytes *out_env_key,
                                    struct bytes *out_value);

#endif
