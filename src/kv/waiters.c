/* waiters.c - the names of the entries in the queue of a lock: src/wire/FORMAT.md 21. */

#include "trilith/kv/waiters.h"

#include "trilith/wire/lease.h"
#include "trilith/wire/tablet.h"

constexpr size_t DIGITS_MAX = 20;
constexpr size_t PREFIX_BYTES_MAX = KEY_BYTES_MAX - DIGITS_MAX;
constexpr uint32_t TAGS_COUNT = 1000; /* the numbers that are tried as a tag; one in 24 fits */

/* Writes a number in decimal, and returns the count of its digits. */
static size_t write_decimal(uint8_t *out_digits, uint64_t number)
{
    size_t count = 1;
    for (uint64_t rest = number / 10; rest > 0; rest /= 10) count++;
    for (size_t i = count; i > 0; i--, number /= 10)
        out_digits[i - 1] = (uint8_t)('0' + number % 10);
    return count;
}

/* Appends the first tag that puts a key into the tablet. Returns the new length of the key, or 0 if
 * there is no such tag. */
static size_t append_tag(uint8_t *key, size_t key_bytes, raft_group tablet)
{
    key[key_bytes] = '{';
    for (uint32_t number = 0; number < TAGS_COUNT; number++) {
        size_t count = key_bytes + 1 + write_decimal(key + key_bytes + 1, number);
        key[count++] = '}';
        const struct bytes tagged = bytes_make(key, count);
        if (count > PREFIX_BYTES_MAX || !key_has_tag(tagged)) return 0;
        if (tablet_of_key(tagged) == tablet) return count;
    }
    return 0;
}

void waiters_init(struct waiters *waiters, struct bytes lock, bool has_shards)
{
    const struct bytes infix = bytes_of("~waiter~");
    raft_group tablet = has_shards ? tablet_of_key(lock) : 0;
    waiters->first_lease = lease_id_of_waiters(tablet);
    waiters->prefix_bytes = 0;
    if (lock.count + infix.count > PREFIX_BYTES_MAX) return;

    memcpy(waiters->key, lock.data, lock.count);
    memcpy(waiters->key + lock.count, infix.data, infix.count);
    waiters->prefix_bytes = lock.count + infix.count;
    if (has_shards && !key_has_tag(lock))
        waiters->prefix_bytes = append_tag(waiters->key, waiters->prefix_bytes, tablet);
}

struct bytes waiters_key(struct waiters *waiters, uint64_t lease)
{
    TL_ASSERT(waiters->prefix_bytes > 0);
    size_t digits_count = write_decimal(waiters->key + waiters->prefix_bytes, lease);
    return bytes_make(waiters->key, waiters->prefix_bytes + digits_count);
}
