/* fuzz_http.c - see fuzz_http.h. `make fuzz` links it with libFuzzer. */

#include "fuzz_http.h"

#include "src/http/protocol/chunks.h"
#include "src/http/protocol/head.h"

/* What is certain of the beginning of a request stays so when the rest has arrived. */
static void try_head(struct bytes whole, struct bytes beginning)
{
    struct head head;
    struct head first;
    const struct failure *failure = head_check(whole, &head);
    const struct failure *first_failure = head_check(beginning, &first);
    TL_ASSERT(head.bytes <= whole.count);
    TL_ASSERT(head.authorization_at + head.authorization_bytes <= head.bytes);
    if (first.bytes > 0) TL_ASSERT(first.bytes == head.bytes);
    if (first.bytes > 0 || first_failure != NULL) TL_ASSERT(first_failure == failure);
}

static void try_chunks(struct bytes whole, struct bytes beginning)
{
    struct chunks chunks = {0};
    struct chunks divided = {0};
    chunks_take(&chunks, whole);
    chunks_take(&divided, beginning);
    chunks_take(&divided, bytes_skip(whole, beginning.count));
    TL_ASSERT(chunks.state == divided.state);
    TL_ASSERT(chunks.left == divided.left);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    if (size == 0) return 0;
    struct bytes whole = bytes_make(data, size);
    struct bytes beginning = bytes_make(data, data[size - 1] * size / 256);
    try_head(whole, beginning);
    try_chunks(whole, beginning);
    return 0;
}
