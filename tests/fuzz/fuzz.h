/* fuzz.h - the entry point that every fuzz target defines.
 *
 * Role:       libFuzzer calls the entry point with generated inputs (docs/testing/tools.md).
 *             Some unit tests link a fuzz target too, and pass their own inputs.
 * Thread:     one.
 */

#ifndef TL_FUZZ_H
#define TL_FUZZ_H

#include <stddef.h>
#include <stdint.h>

/* Passes one input to the target's parsers, and returns 0. Aborts if a check fails. */
int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

#endif
