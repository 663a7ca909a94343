/* utf8.h - validation of UTF-8, masking of control characters, and the encoding of text files.
 *
 * Role:       Keeps bytes that are not UTF-8 out of JSON and log lines. Text files are UTF-8, with
 *             or without a byte-order mark; other encodings are named, but never converted.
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

/* ---- text for people ---- */

/* Returns the length of the control character at `at`, or 0 if none begins there. A control
 * character acts on a terminal, ends a line or reorders text; utf8.c has the list. Stores its code
 * point in out_code, unless that is NULL. `left_bytes` (> 0) is the number of readable bytes. */
size_t utf8_control(const uint8_t *at, size_t left_bytes, uint32_t *out_code);
/* Replaces each byte of a control character or of invalid UTF-8 with a question mark, so that the
 * string is one line, is read in its stored order, and cannot control a terminal. */
void utf8_mask_unprintable(char *text);
/* Applies utf8_mask_unprintable() to each line of the text, which has a NUL after `count` bytes. */
void utf8_mask_lines(char *text, size_t count);

struct utf8_masked {
    char text[4096];
};
/* Returns a masked copy of a name, a path or an argument. A longer text is cut. */
struct utf8_masked utf8_masked_of(const char *text);

/* ---- text files ---- */

/* The advice for a file with bytes that are not UTF-8. Windows-1252 includes Latin-1. */
#define UTF8_ADVICE_LATIN "if it is Latin-1, convert it with: iconv -f WINDOWS-1252 -t UTF-8"

/* Removes the byte-order mark from the start of a text file, if it has one. Returns NULL, or a
 * sentence with a converting command if the first four bytes show that the file is UTF-16 or
 * UTF-32. */
const char *utf8_begin_file(struct bytes *text);
/* Replaces each CR that is not followed by LF with LF, for readers that know only LF and CRLF. */
void utf8_replace_lone_returns(char *text, size_t count);

#endif
