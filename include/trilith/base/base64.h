/* base64.h - standard base64 with padding (RFC 4648, section 4).
 *
 * Role:       Carries keys and values that are not UTF-8 in JSON.
 * Thread:     pure.
 */

#ifndef TL_BASE64_H
#define TL_BASE64_H

#include "trilith/base/buf.h"

static inline size_t base64_encoded_bytes(size_t count)
{
    return (count + 2) / 3 * 4;
}

/* Writes base64_encoded_bytes(source.count) characters, without a NUL. */
void base64_encode(struct bytes source, char *out_text);

/* Decodes into out_bytes, which has space for source.count bytes. Returns false for anything that
 * base64_encode() would not produce, such as blanks, missing padding or bits that are left over. */
bool base64_decode(struct bytes source, uint8_t *out_bytes, size_t *out_count);

#endif
