/* duration.h - durations with a unit, such as 500ms, 30s, 5m, 2h and 7d.
 *
 * Thread:     pure.
 */

#ifndef TL_DURATION_H
#define TL_DURATION_H

#include "trilith/base/buf.h"

/* These functions parse decimal digits, followed by the unit ms, s, m, h or d. A number without a
 * unit counts milliseconds in duration_parse_ms(), and seconds in the others. They return false for
 * any other text, and if the milliseconds do not fit 64 bits. */
bool duration_parse_ms(struct bytes text, uint64_t *out_ms);
bool duration_parse_s_as_ms(struct bytes text, uint64_t *out_ms);
/* Parses a duration whose default unit is seconds. Returns false unless it is a whole number of
 * seconds from 1 to `most_s`. */
bool duration_parse_s(struct bytes text, uint64_t most_s, uint64_t *out_s);

#endif
