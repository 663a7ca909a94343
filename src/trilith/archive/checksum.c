/* checksum.c - see checksum.h. */

#include "checksum.h"

#include <openssl/evp.h>
#include <unistd.h>

#include "trilith/base/ascii.h"
#include "trilith/client.h"

struct hasher {
    EVP_MD_CTX *context;
    uint64_t bytes;
};

static void add_block(void *context, struct bytes block)
{
    struct hasher *hasher = context;
    hasher->bytes += block.count;
    int result = EVP_DigestUpdate(hasher->context, block.data, block.count);
    TL_ASSERT(result == 1);
}

bool checksum_copy(int input, int output, struct checksum *out_checksum)
{
    struct hasher hasher = {.context = EVP_MD_CTX_new()};
    int result = hasher.context != NULL ? EVP_DigestInit(hasher.context, EVP_sha256()) : 0;
    TL_ASSERT(result == 1); /* Only an allocation can fail. */
    bool is_copied = stage_copy(input, output, add_block, &hasher);

    uint8_t sum[BACKUP_HASH_BYTES];
    result = EVP_DigestFinal(hasher.context, sum, NULL);
    TL_ASSERT(result == 1);
    EVP_MD_CTX_free(hasher.context);
    out_checksum->bytes = hasher.bytes;
    hex_format(sum, sizeof sum, out_checksum->sha256);
    return is_copied;
}

static int run(void *context)
{
    return checksum_copy(STDIN_FILENO, STDOUT_FILENO, context) ? TRILITH_OK : TRILITH_ERROR;
}

struct stage checksum_stage(struct checksum *out_checksum)
{
    return (struct stage){.run = run, .context = out_checksum};
}
