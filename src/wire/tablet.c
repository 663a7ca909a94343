/* tablet.c - maps keys to tablets: src/wire/FORMAT.md 9. */

#include "trilith/wire/tablet.h"

/* Returns the part of a key that determines its tablet: its tag, or the whole key. */
static struct bytes hashed_part(struct bytes key)
{
    const uint8_t *open = key.count > 0 ? memchr(key.data, '{', key.count) : NULL;
    if (open == NULL) return key;
    struct bytes rest = bytes_skip(key, (size_t)(open - key.data) + 1);
    const uint8_t *close = rest.count > 0 ? memchr(rest.data, '}', rest.count) : NULL;
    return close == NULL || close == rest.data ? key
                                               : bytes_make(rest.data, (size_t)(close - rest.data));
}

bool key_has_tag(struct bytes key)
{
    return hashed_part(key).count < key.count;
}

raft_group tablet_of_key(struct bytes key)
{
    uint64_t hash = hash_checksum(hashed_part(key));
    /* floor(hash * TABLETS_COUNT / 2^64), in two halves that do not overflow. */
    uint64_t low = (hash & UINT32_MAX) * TABLETS_COUNT;
    uint64_t high = (hash >> 32) * TABLETS_COUNT + (low >> 32);
    return 1 + (raft_group)(high >> 32);
}
