/* prng.h - a seeded pseudorandom generator (splitmix64 seeds xoshiro256**) without global state.
 *
 * Role:       Jitter, randomized test options and simulator schedules. The same seed gives the same
 *             sequence on every machine. Store ids use the kernel's random numbers instead.
 * Thread:     pure.
 */

#ifndef TL_PRNG_H
#define TL_PRNG_H

#include <stdint.h>

struct prng {
    uint64_t state[4];
};

void prng_init(struct prng *prng, uint64_t seed);
uint64_t prng_next(struct prng *prng);

/* Returns a uniform number in [0, bound); bound > 0. */
uint64_t prng_below(struct prng *prng, uint64_t bound);

/* Returns a uniform number in [low, high], both inclusive; low <= high, high - low < 2^64 - 1. */
uint64_t prng_between(struct prng *prng, uint64_t low, uint64_t high);

/* Returns true with a probability of `per_million` in 1,000,000. */
bool prng_chance(struct prng *prng, uint32_t per_million);

#endif
