/* protocols.h - clients for other stores: RESP (Redis), and gRPC on HTTP/2 without TLS (etcd). */

#ifndef TL_BENCH_PROTOCOLS_H
#define TL_BENCH_PROTOCOLS_H

#include "load/protocol.h"

#define BATCH_VALUE_BYTES_MAX 128u /* keeps a request of LOAD_BATCH within one frame of HTTP/2 */

extern const struct protocol redis_protocol;
extern const struct protocol etcd_protocol;

#endif
