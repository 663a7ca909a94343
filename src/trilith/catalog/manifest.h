/* manifest.h - the unencrypted description that is stored beside each backup and segment.
 *
 * Role:       A manifest is written after its file has been verified, so it shows that the file is
 *             complete. It lets a machine without the decryption key continue the archive, and
 *             it carries the signature (FORMAT.md).
 * Thread:     one at a time per object.
 */

#ifndef TRILITH_MANIFEST_H
#define TRILITH_MANIFEST_H

#include <openssl/types.h>

#include "file_name.h"
#include "segment.h"
#include "trilith/base/strbuf.h"

#define MANIFEST_SUFFIX ".manifest"
#define MANIFEST_BYTES_MAX 4096u
#define MANIFEST_HOST_BYTES 51u
#define MANIFEST_HOST_CHARACTERS "-.0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz"
#define MANIFEST_KEYS_MAX 16u

struct manifest {
    char name[FILE_PATH_BYTES];          /* the path of the described file */
    uint64_t bytes;                      /* the size of the stored file */
    char sha256[BACKUP_HASH_TEXT_BYTES]; /* the hash of the stored file, in hexadecimal */
    char host[MANIFEST_HOST_BYTES];      /* the machine that has stored the file, or "" */
    uint64_t recipients;                 /* a hash of the set of age's public keys, or 0 */
    struct log_span span;
    bool is_signed; /* set by manifest_decode(), also if there are no keys */
};

/* The Ed25519 keys that a manifest may be signed with. All zeros is the empty set. */
struct manifest_keys {
    EVP_PKEY *all[MANIFEST_KEYS_MAX]; /* owned */
    uint32_t count;
    EVP_PKEY *signing; /* the element of `all` that signs new manifests, or NULL */
};

/* Adds the signing key, or all public keys, of a PEM file. Returns false if the file has no such
 * key, a key of another algorithm, or too many keys. */
bool manifest_keys_read(struct manifest_keys *keys, FILE *in, bool is_signing);
void manifest_keys_clear(struct manifest_keys *keys);

/* Writes the manifest's file into an empty text. The file is signed if there is a signing key. */
void manifest_encode(const struct manifest *manifest, const struct manifest_keys *keys,
                     struct strbuf *out_file);
/* Decodes an untrusted file, which must be signed with one of the keys if there are any. Returns
 * NULL, or a static phrase such as "is not signed". */
const char *manifest_decode(struct bytes file, const struct manifest_keys *keys,
                            struct manifest *out_manifest);

#endif
