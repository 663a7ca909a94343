/* utf8.h - which bytes are UTF-8.
 *
 * Role:       What is not goes into no JSON and into no log line.
 * Thread:     pure.
 */

#ifndef TL_UTF8_H
#define TL_UTF8_H

#include "trilith/base/buf.h"

/* Bytes of the well-formed sequence at `at` (room > 0); 0 when there is none. */
size_t utf8_sequence(const uint8_t *at, size_t room);
/* Strictly: no surrogates, nothing overlong, nothing above U+10FFFF. */
bool utf8_is_valid(struct bytes text);
/* Bytes of its longest beginning that is valid. */
size_t utf8_valid_count(struct bytes text);

#endif
