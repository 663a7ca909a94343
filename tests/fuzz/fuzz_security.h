/* fuzz_security.h - the fuzz target of the secret file and of TLS input, also called by
 * tests/unit/security/test_tls.c.
 *
 * Thread:     one.
 */

#ifndef TL_FUZZ_SECURITY_H
#define TL_FUZZ_SECURITY_H

#include <stddef.h>
#include <stdint.h>

/* Uses the bytes as a secret file, and as a stranger's input to each kind of session. Aborts if the
 * stranger is accepted. This is libFuzzer's entry point. */
int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

#endif
