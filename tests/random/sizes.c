/* sizes.c - chooses numbers, keys and values, with a preference for limits and thresholds. */

#include "random.h"

#include <inttypes.h>
#include <stdio.h>

#include "src/store/env/key_segments.h"
#include "src/store/env/lmdb_page.h"

#define PAGE_SPACE_BYTES (LMDB_ENV_PAGE_BYTES - PAGE_HEADER_BYTES)

struct prng random_source;

uint32_t any_size(uint32_t max)
{
    uint32_t low = 1u << below(32 - (uint32_t)__builtin_clz(max));
    return low + below(TL_MIN(low, max - low + 1));
}

uint64_t any_number(uint64_t min, uint64_t max)
{
    uint64_t number = ONE_OF(min, min + 4, max, 1ull << 31, 1ull << 32, 1ull << 53, 1ull << 63);
    number = number + below(3) - 1;
    if (one_in(4)) {
        number = prng_next(&random_source);
        number >>= below(64);
    }
    return TL_MAX(min, TL_MIN(number, max));
}

static uint32_t choose_key_bytes(void)
{
    switch (below(8)) {
    case 0:
        return any_size(KEY_BYTES_MAX);
    case 1: { /* the end of a segment, in the key of a row, of a deadline or of a lease's index */
        uint32_t bytes = SEGMENT_FIRST_BYTES + (any_size(9) - 1) * SEGMENT_LATER_BYTES;
        return bytes - (uint32_t)ONE_OF(0, 1, 2, 8, 9, 10, 11);
    }
    case 2: /* an item that takes a simple fraction of a page */
        return PAGE_SPACE_BYTES / (8 + below(16)) - 14;
    case 3:
    case 4:
        return 1 + below(SHORT_KEY_BYTES_MAX);
    default:
        return any_size(8);
    }
}

static uint32_t choose_value_bytes(uint32_t key_bytes)
{
    uint32_t item_bytes = NODE_HEADER_BYTES + 2 + 1 + key_bytes + ROW_HEADER_BYTES + 2;
    switch (below(8)) {
    case 0:
        return one_in(8) ? VALUE_BYTES_MAX >> below(3) : any_size(128 * KIB);
    case 1: /* the end of an overflow page */
        return any_size(8) * LMDB_ENV_PAGE_BYTES - PAGE_HEADER_BYTES - ROW_HEADER_BYTES - 2;
    case 2:
    case 3: { /* a simple fraction of a leaf; above a half, the value moves to overflow pages */
        uint32_t bytes = PAGE_SPACE_BYTES / (1 + any_size(20));
        return bytes - TL_MIN(bytes, item_bytes);
    }
    case 4:
    case 5:
        return below(PAGE_SPACE_BYTES / 2);
    default:
        return any_size(64) - 1;
    }
}

struct family family_choose(void)
{
    struct family family = {.key_bytes = choose_key_bytes()};
    family.key_bytes = TL_MIN(family.key_bytes, KEY_BYTES_MAX);
    family.key_spread = (uint32_t)ONE_OF(0, 0, 0, 3, family.key_bytes);
    family.first_byte = (uint8_t)(one_in(4) ? ONE_OF(0, 255) : below(256));
    family.shared_bytes = (uint32_t)ONE_OF(0, 1, 1, 1, family.key_bytes / 2, family.key_bytes);
    family.shared_bytes = TL_MIN(family.shared_bytes, KEY_BYTES_MAX - 2);
    family.keys_count = one_in(6) ? KV_DELETION_KEYS_MAX + 100 : 4 * any_size(64);

    family.value_bytes = choose_value_bytes(family.key_bytes);
    family.value_spread = (uint32_t)ONE_OF(0, 4, 4, 64, PAGE_SPACE_BYTES / 2);
    family.form = one_in(4) ? (enum value_form)below(FORMS_COUNT) : FORM_BYTES;
    return family;
}

struct family family_choose_contrasting(void)
{
    struct family family = {.key_bytes = 1, .first_byte = (uint8_t)below(256)};
    family.keys_count = 8 + below(56);
    family.value_bytes = PAGE_SPACE_BYTES / 4 + below(PAGE_SPACE_BYTES / 8);
    family.shared_bytes = below(2);
    if (one_in(2)) return family;

    /* LMDB treats an item of up to a sixteenth of a page as small. */
    family.shared_bytes = 1;
    family.key_bytes = one_in(4) ? choose_key_bytes() : PAGE_SPACE_BYTES / 16 - below(32);
    return family;
}

struct buf *family_key(const struct family *family, uint32_t number)
{
    number %= family->keys_count;
    uint32_t bytes = family->key_bytes + number * 7919 % (family->key_spread + 1);
    bytes = TL_MIN(bytes, KEY_BYTES_MAX);
    struct buf *key = buf_create(bytes + 2);
    memset(key->data, family->first_byte, key->capacity);

    key->count = family->shared_bytes;
    if (family->keys_count > 256) write_u8(key, (uint8_t)(number >> 8));
    write_u8(key, (uint8_t)(number + family->first_byte));
    key->count = TL_MAX(key->count, bytes);
    return key;
}

static struct buf *integer_create(void)
{
    char text[32];
    const char *sign = (const char *[]){"", "", "-", "-", "+", "0"}[below(6)];
    (void)snprintf(text, sizeof text, "%s%" PRIu64, sign, any_number(0, UINT64_MAX));
    return buf_copy(bytes_of(text));
}

struct buf *value_create(enum value_form form, size_t bytes)
{
    if (form == FORM_INTEGER) return integer_create();
    if (form != FORM_BYTES && bytes < 4)
        return buf_copy(bytes_of(form == FORM_LIST ? "[]" : "\"\""));

    /* The period of the letters is a prime, so that exchanged pages differ. */
    struct buf *value = buf_create(bytes);
    while (value->count < TL_MIN(bytes, 13u)) write_u8(value, (uint8_t)('a' + below(26)));
    while (value->count < bytes)
        write_bytes(value, bytes_make(value->data, TL_MIN(value->count, bytes - value->count)));

    if (form == FORM_STRING) value->data[0] = value->data[bytes - 1] = '"';
    if (form == FORM_LIST) {
        memcpy(value->data, "[\"", 2);
        memcpy(value->data + bytes - 2, "\"]", 2);
    }
    return value;
}
