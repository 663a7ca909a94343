/* fuzz_http.h - the fuzz target of the checks before h2o's parser, also called by
 * tests/unit/http/test_http_head.c.
 *
 * Thread:     pure.
 */

#ifndef TL_FUZZ_HTTP_H
#define TL_FUZZ_HTTP_H

#include <stddef.h>
#include <stdint.h>

/* Judges the bytes as a request's head and as chunks, whole and divided; aborts when that makes a
 * difference. libFuzzer's entry point, hence its name. */
int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

#endif
