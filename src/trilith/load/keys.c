/* keys.c - draws the keys of a load, evenly or by Zipf's law. */

#include "load.h"

/* Returns a rank in 1 to `count` with a probability that is proportional to 1 / rank. Each of the
 * `bits` ranges [2^n, 2^(n+1)) is equally likely, and rejections correct the shape within it. */
static uint64_t draw_rank(struct prng *prng, uint64_t count, unsigned bits)
{
    for (;;) {
        uint64_t first = 1ull << prng_below(prng, bits);
        uint64_t rank = first + prng_below(prng, first);
        if (rank <= count && prng_below(prng, rank) < first) return rank;
    }
}

/* Returns the image of `key` under a fixed permutation of the keys below `count`. Each step
 * permutes the numbers of `bits` bits, so the walk returns to the range of the keys. */
static uint64_t scatter_key(uint64_t key, uint64_t count, unsigned bits)
{
    do {
        for (unsigned round = 0; round < 3; round++) {
            key = (key + 1) * 0x9e3779b97f4a7c15ull % (1ull << bits);
            key ^= key >> (bits / 2 + 1);
        }
    } while (key >= count);
    return key;
}

uint64_t load_draw_key(const struct load_settings *settings, struct prng *prng)
{
    uint32_t count = settings->keys_count;
    if (!settings->is_skewed) return prng_below(prng, count);
    unsigned bits = 32u - (unsigned)__builtin_clz(count);
    return scatter_key(draw_rank(prng, count, bits) - 1, count, bits);
}
