/* fuzz_wire.h - the fuzz target of the wire formats, as the unit tests call it.
 *
 * Thread:     one.
 */

#ifndef TL_FUZZ_WIRE_H
#define TL_FUZZ_WIRE_H

#include "fuzz.h"

/* The number of successful round trips, which shows a unit test that its inputs were decoded. */
extern uint64_t fuzz_wire_accepted_count;

#endif
