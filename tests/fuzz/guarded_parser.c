/* guarded_parser.c - lets AddressSanitizer detect that h2o's HTTP/1 parser exceeds its input.
 *
 * The input is in a buffer with spare capacity, where such an access would go unnoticed. This file
 * therefore gives the parser a copy of the exact size. The linker's --wrap option redirects the
 * calls. h2o does not install the parser's header.
 */

#include <stdlib.h>
#include <string.h>
#include <sys/types.h>

typedef int parse_request(const char *input, size_t bytes, const char **method,
                          size_t *method_bytes, const char **path, size_t *path_bytes, int *version,
                          void *headers, size_t *headers_count, size_t seen_bytes);
typedef ssize_t decode_chunked(void *decoder, char *input, size_t *bytes);
parse_request __real_phr_parse_request, __wrap_phr_parse_request;
decode_chunked __real_phr_decode_chunked, __wrap_phr_decode_chunked;

int __wrap_phr_parse_request(const char *input, size_t bytes, const char **method,
                             size_t *method_bytes, const char **path, size_t *path_bytes,
                             int *version, void *headers, size_t *headers_count, size_t seen_bytes)
{
    char *copy = memcpy(malloc(bytes), input, bytes);
    size_t capacity = *headers_count;
    (void)__real_phr_parse_request(copy, bytes, method, method_bytes, path, path_bytes, version,
                                   headers, &capacity, seen_bytes);
    free(copy);

    /* The results must point into the original. */
    return __real_phr_parse_request(input, bytes, method, method_bytes, path, path_bytes, version,
                                    headers, headers_count, seen_bytes);
}

ssize_t __wrap_phr_decode_chunked(void *decoder, char *input, size_t *bytes)
{
    size_t input_bytes = *bytes;
    char *copy = memcpy(malloc(input_bytes), input, input_bytes);
    ssize_t result = __real_phr_decode_chunked(decoder, copy, bytes);
    memcpy(input, copy, input_bytes);
    free(copy);
    return result;
}
