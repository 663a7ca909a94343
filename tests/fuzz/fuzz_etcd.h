/* fuzz_etcd.h - the fuzz target of the two decoders of etcd's messages, also called by
 * tests/unit/http/test_etcd_message.c.
 *
 * Thread:     pure.
 */

#ifndef TL_FUZZ_ETCD_H
#define TL_FUZZ_ETCD_H

#include <stddef.h>
#include <stdint.h>

/* Decodes the bytes as protobuf and as JSON. Aborts if a limit is exceeded, or if a decoded message
 * changes when it is encoded and decoded again. The name is that of libFuzzer's entry point. */
int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

#endif
