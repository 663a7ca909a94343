/* fuzz_wire.h - the fuzz target of the wire formats, as the unit tests call it.
 *
 * Thread:     one.
 */

#ifndef TL_FUZZ_WIRE_H
#define TL_FUZZ_WIRE_H

#include "fuzz.h"

/* How often a fuzz input was decoded and encoded again. Unit tests read it to verify that their
 * inputs were not all refused. */
extern uint64_t fuzz_wire_accepted_count;

#endif
