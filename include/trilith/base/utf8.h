/* utf8.h - validation of UTF-8.
 *
 * Role:       Keeps bytes that are not UTF-8 out of JSON and log lines.
 * Thread:     pure.
 */

#ifndef TL_UTF8_H
#define TL_UTF8_H

#include "trilith/base/buf.h"

/* Returns the length of the well-formed sequence at `at`, or 0 if there is none. `left_bytes` (> 0)
 * is the number of bytes that may be read. */
size_t utf8_sequence(const uint8_t *at, size_t left_bytes);
/* Returns whether the text is strict UTF-8: no surrogates, overlong forms or points above
 * U+10FFFF. */
bool utf8_is_valid(struct bytes text);
/* Returns the length of the longest valid prefix of the text. */
size_t utf8_valid_count(struct bytes text);
/* Replaces each byte of a control character (C0, DEL or C1) or of invalid UTF-8 with a question
 * mark, so that the string is one line and cannot control a terminal. */
void utf8_mask_unprintable(char *text);

#endif
