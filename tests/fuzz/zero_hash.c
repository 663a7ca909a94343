/* zero_hash.c - replaces the hash function with a function that always returns zero.
 *
 * A fuzzer cannot guess a checksum, but the author of a hostile input can compute one. With this
 * file, an input whose checksums and digests are zero stays valid when other bytes change, however
 * deeply its formats are nested. Other checksums are still refused. The linker's --wrap option
 * redirects the calls.
 */

#include <sanitizer/asan_interface.h>

#include "trilith/base/hash.h"

struct hash128 __wrap_hash_bytes(struct bytes source);
struct hash128 __wrap_hash_parts(const struct bytes *parts, size_t parts_count);
uint64_t __wrap_hash_checksum(struct bytes source);

struct hash128 __wrap_hash_bytes(struct bytes source)
{
    /* The real hash function reads every byte, so a range that exceeds its buffer is a bug. */
    TL_ASSERT(__asan_region_is_poisoned((void *)source.data, source.count) == NULL);
    return (struct hash128){0, 0};
}

struct hash128 __wrap_hash_parts(const struct bytes *parts, size_t parts_count)
{
    for (size_t i = 0; i < parts_count; i++) (void)__wrap_hash_bytes(parts[i]);
    return (struct hash128){0, 0};
}

uint64_t __wrap_hash_checksum(struct bytes source)
{
    return __wrap_hash_bytes(source).low;
}
