/* assert.h - assertions that stay on in every build, and small helper macros.
 *
 * Role:       TL_ASSERT stops the process in a state that only a bug of this program can cause.
 *             Bytes from a disk, peer, client, option or clock are never asserted: they cause an
 *             error.
 * Thread:     any.
 */

#ifndef TL_ASSERT_H
#define TL_ASSERT_H

#include <stddef.h>
#include <stdint.h>

[[noreturn]] void tl_assert_failed(const char *condition, const char *file, int line,
                                   const char *function);

/* This assertion is always on, independent of NDEBUG. */
#define TL_ASSERT(condition)                                            \
    do {                                                                \
        if (__builtin_expect(!(condition), 0)) {                        \
            tl_assert_failed(#condition, __FILE__, __LINE__, __func__); \
        }                                                               \
    } while (0)

/* This assertion is for checks that are too slow for production, and is enabled by --enable-verify.
 * The condition is always compiled, so that it stays valid code. */
#ifdef TL_VERIFY
#define TL_ASSERT_SLOW(condition) TL_ASSERT(condition)
#else
#define TL_ASSERT_SLOW(condition)    \
    do {                             \
        if (0) TL_ASSERT(condition); \
    } while (0)
#endif

/* Returns *pointer_address and sets it to NULL, which transfers ownership to the caller. */
#define TL_TAKE(pointer_address)                                \
    __extension__({                                             \
        typeof(*(pointer_address)) taken_ = *(pointer_address); \
        *(pointer_address) = NULL;                              \
        taken_;                                                 \
    })

/* Casts a void pointer back to the struct that it was made from. The struct starts with
 * `uint32_t magic`, which is checked. */
#define TL_CAST(type, pointer, magic_expected)       \
    __extension__({                                  \
        struct type *cast_ = (pointer);              \
        TL_ASSERT(cast_ != NULL);                    \
        TL_ASSERT(cast_->magic == (magic_expected)); \
        cast_;                                       \
    })

#define TL_CONTAINER_OF(pointer, type, member) \
    ((type *)(void *)((char *)(pointer) - offsetof(type, member)))

#define TL_COUNT_OF(array) (sizeof(array) / sizeof((array)[0]))

#define TL_MIN(a, b) ((a) < (b) ? (a) : (b))
#define TL_MAX(a, b) ((a) > (b) ? (a) : (b))
/* Returns -1, 0 or 1 if the number `a` is less than, equal to or greater than `b`. */
#define TL_COMPARE(a, b) (((a) > (b)) - ((a) < (b)))

#endif
