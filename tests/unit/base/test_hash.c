/* Tests that hashing in parts equals hashing the concatenation, and that digests ignore the order
 * of items. */

#include <stdlib.h>

#include "tests/lib/unit.h"
#include "trilith/base/hash.h"

static void assert_parts_hash_as_whole(size_t total, size_t cut)
{
    uint8_t *data = malloc(total);
    for (size_t i = 0; i < total; i++) data[i] = (uint8_t)(i * 31 + 7);
    struct bytes parts[] = {bytes_make(data, cut), bytes_make(NULL, 0),
                            bytes_make(data + cut, total - cut)};
    cr_assert(hash_equal(hash_parts(parts, 3), hash_bytes(bytes_make(data, total))),
              "total %zu cut %zu", total, cut);
    free(data);
}

Test(hash, parts_hash_as_their_concatenation)
{
    /* Hash inputs just below and above XXH3's block sizes, and around the size at which multi-part
     * hashing switches from copying the parts to streaming them. */
    const size_t totals[] = {1, 16, 17, 240, 241, 1023, 1024, 1025, 5000, 100000};
    for (size_t i = 0; i < sizeof totals / sizeof totals[0]; i++) {
        assert_parts_hash_as_whole(totals[i], totals[i] / 3);
        assert_parts_hash_as_whole(totals[i], totals[i]);
    }
}

/* Hashes are stored and sent, so they must not depend on the build or the processor. */
Test(hash, is_xxh3_128)
{
    const struct {
        size_t count;
        const char *text;
    } known[] = {
        {0, "99aa06d3014798d86001c324468d497f"},
        {72, "0a4b6ebdd4f8dd077608ca44ed4603c9"},
        {256, "24ee30633ca52c6aec85b75bafe6ca74"},
        {5000, "3bf60aa89c7feeaa559fff92c2b7f8ee"},
    };
    uint8_t data[5000];
    for (size_t i = 0; i < sizeof data; i++) data[i] = (uint8_t)(i * 31 + 7);
    for (size_t i = 0; i < TL_COUNT_OF(known); i++) {
        char text[HASH_TEXT_BYTES];
        hash_format(hash_bytes(bytes_make(data, known[i].count)), text);
        cr_assert_str_eq(text, known[i].text);
    }
}

Test(hash, put_and_get_are_inverse)
{
    struct hash128 hash = hash_bytes(bytes_of("stone"));
    uint8_t stored[HASH_BYTES];
    hash_put(stored, hash);
    cr_assert(hash_equal(hash_get(stored), hash));
}

Test(hash, digest_ignores_order_and_forgets_what_is_removed)
{
    struct hash128 a = hash_bytes(bytes_of("a"));
    struct hash128 b = hash_bytes(bytes_of("b"));
    struct hash128 ab = {0, 0};
    struct hash128 ba = {0, 0};
    digest_add(&ab, a);
    digest_add(&ab, b);
    digest_add(&ba, b);
    digest_add(&ba, a);
    cr_assert(hash_equal(ab, ba));
    digest_remove(&ab, b);
    cr_assert(hash_equal(ab, a));
}
