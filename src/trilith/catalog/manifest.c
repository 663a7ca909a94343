/* manifest.c - see manifest.h. */

#include "manifest.h"

#include <jansson.h>
#include <openssl/evp.h>
#include <openssl/pem.h>
#include <openssl/sha.h>
#include <stdlib.h>

#define FORMAT 1
#define SIGNATURE_BYTES 64u
#define DAMAGED "has a damaged manifest"

/* ---- keys and signatures ---- */

bool manifest_keys_read(struct manifest_keys *keys, FILE *in, bool is_signing)
{
    static char passphrase[] = ""; /* OpenSSL would otherwise prompt for a passphrase. */
    for (bool has_key = false;; has_key = true) {
        EVP_PKEY *key = is_signing ? PEM_read_PrivateKey(in, NULL, NULL, passphrase)
                                   : PEM_read_PUBKEY(in, NULL, NULL, passphrase);
        if (key == NULL) return has_key;
        if (keys->count == MANIFEST_KEYS_MAX || EVP_PKEY_is_a(key, "ED25519") != 1) {
            EVP_PKEY_free(key);
            return false;
        }
        keys->all[keys->count++] = key;
        if (is_signing) keys->signing = key;
    }
}

void manifest_keys_clear(struct manifest_keys *keys)
{
    for (uint32_t i = 0; i < keys->count; i++) EVP_PKEY_free(keys->all[i]);
    *keys = (struct manifest_keys){};
}

static void sign(EVP_PKEY *key, struct bytes message, uint8_t out_signature[SIGNATURE_BYTES])
{
    EVP_MD_CTX *context = EVP_MD_CTX_new();
    size_t count = SIGNATURE_BYTES;
    bool is_ok = context != NULL && EVP_DigestSignInit(context, NULL, NULL, NULL, key) == 1 &&
                 EVP_DigestSign(context, out_signature, &count, message.data, message.count) == 1;
    TL_ASSERT(is_ok); /* Only an allocation can fail. */
    EVP_MD_CTX_free(context);
}

static bool is_signed_by(EVP_PKEY *key, struct bytes message, const uint8_t *signature)
{
    EVP_MD_CTX *context = EVP_MD_CTX_new();
    bool is_valid =
        context != NULL && EVP_DigestVerifyInit(context, NULL, NULL, NULL, key) == 1 &&
        EVP_DigestVerify(context, signature, SIGNATURE_BYTES, message.data, message.count) == 1;
    EVP_MD_CTX_free(context);
    return is_valid;
}

/* ---- encoding ---- */

static void add_hex_line(struct strbuf *file, const uint8_t *bytes, size_t count)
{
    for (size_t i = 0; i < count; i++) strbuf_printf(file, "%02X", bytes[i]);
    strbuf_add_byte(file, '\n');
}

void manifest_encode(const struct manifest *manifest, const struct manifest_keys *keys,
                     struct strbuf *out_file)
{
    TL_ASSERT(out_file->count == 0);
    const struct log_span *span = &manifest->span;
    json_t *groups = json_array();
    for (raft_group group = 0; group < span->groups_count; group++) {
        (void)json_array_append_new(groups, json_pack("[I,I,I]", (json_int_t)span->from[group],
                                                      (json_int_t)span->to[group],
                                                      (json_int_t)span->fingerprints[group]));
    }
    char id[HASH_TEXT_BYTES];
    store_id_format(&span->cluster_id, id);
    json_t *root =
        json_pack("{s:i,s:s,s:I,s:s,s:s,s:s,s:I,s:I,s:o}", "manifest", FORMAT, "name",
                  manifest->name, "bytes", (json_int_t)manifest->bytes, "sha256", manifest->sha256,
                  "cluster_id", id, "host", manifest->host, "time_ms", (json_int_t)span->time_ms,
                  "revision", (json_int_t)span->revision, "groups", groups);
    (void)json_object_set_new(root, "recipients", json_integer((json_int_t)manifest->recipients));
    char *line = json_dumps(root, JSON_COMPACT);
    TL_ASSERT(line != NULL);
    strbuf_add(out_file, bytes_of(line));
    strbuf_add_byte(out_file, '\n');
    free(line);
    json_decref(root);
    uint8_t sum[SHA256_DIGEST_LENGTH], signature[SIGNATURE_BYTES];
    add_hex_line(out_file, SHA256(out_file->data, out_file->count, sum), sizeof sum);
    if (keys->signing == NULL) return;
    sign(keys->signing, strbuf_bytes(out_file), signature);
    add_hex_line(out_file, signature, sizeof signature);
}

/* ---- decoding ---- */

static bool read_hex_line(struct reader *reader, uint8_t *out_bytes, size_t count)
{
    return backup_parse_hex(read_bytes(reader, 2 * count), out_bytes, count) &&
           read_u8(reader) == '\n';
}

static bool parse_number(const json_t *field, uint64_t *out_number)
{
    *out_number = (uint64_t)json_integer_value(field);
    return json_is_integer(field) && *out_number <= RAFT_NUMBER_MAX;
}

static struct bytes get_text(const json_t *root, const char *name)
{
    const json_t *field = json_object_get(root, name);
    return json_is_string(field) ? bytes_of(json_string_value(field)) : bytes_of("");
}

static bool parse_span(const json_t *root, struct log_span *span)
{
    const json_t *groups = json_object_get(root, "groups");
    span->groups_count = (uint32_t)json_array_size(groups);
    if (span->groups_count != 2 && span->groups_count != BACKUP_GROUPS_MAX) return false;
    for (raft_group group = 0; group < span->groups_count; group++) {
        const json_t *numbers = json_array_get(groups, group);
        if (!parse_number(json_array_get(numbers, 0), &span->from[group]) ||
            !parse_number(json_array_get(numbers, 1), &span->to[group]) ||
            !parse_number(json_array_get(numbers, 2), &span->fingerprints[group])) {
            return false;
        }
    }
    return backup_parse_hex(get_text(root, "cluster_id"), span->cluster_id.bytes,
                            sizeof span->cluster_id.bytes) &&
           parse_number(json_object_get(root, "time_ms"), &span->time_ms) &&
           parse_number(json_object_get(root, "revision"), &span->revision);
}

static const char *parse_fields(const json_t *root, struct manifest *manifest)
{
    if (json_integer_value(json_object_get(root, "manifest")) > FORMAT)
        return "has a manifest of a newer version";
    struct bytes name = get_text(root, "name"), sha256 = get_text(root, "sha256");
    uint8_t sum[BACKUP_HASH_BYTES];
    if (name.count >= sizeof manifest->name || !backup_parse_hex(sha256, sum, sizeof sum) ||
        !parse_number(json_object_get(root, "bytes"), &manifest->bytes) ||
        !parse_span(root, &manifest->span)) {
        return DAMAGED;
    }
    memcpy(manifest->name, name.data, name.count);
    memcpy(manifest->sha256, sha256.data, sha256.count);
    manifest->recipients = (uint64_t)json_integer_value(json_object_get(root, "recipients"));
    /* The host is shown on terminals. */
    const char *host = (const char *)get_text(root, "host").data;
    memcpy(manifest->host, host,
           TL_MIN(strspn(host, MANIFEST_HOST_CHARACTERS), sizeof manifest->host - 1));
    return NULL;
}

/* Checks the last line of a file, at which the reader is. */
static const char *check_signature(struct bytes file, struct reader *reader,
                                   const struct manifest_keys *keys)
{
    if (reader_is_done(reader)) return keys->count > 0 ? "is not signed" : NULL;
    struct bytes message = bytes_make(file.data, file.count - reader_left(reader));
    uint8_t signature[SIGNATURE_BYTES];
    if (!read_hex_line(reader, signature, sizeof signature) || !reader_is_done(reader))
        return DAMAGED;
    for (uint32_t i = 0; i < keys->count; i++) {
        if (is_signed_by(keys->all[i], message, signature)) return NULL;
    }
    return keys->count > 0 ? "is not signed with a configured key" : NULL;
}

const char *manifest_decode(struct bytes file, const struct manifest_keys *keys,
                            struct manifest *out_manifest)
{
    *out_manifest = (struct manifest){};
    const uint8_t *newline = file.count > 0 ? memchr(file.data, '\n', file.count) : NULL;
    if (newline == NULL) return DAMAGED;
    struct reader reader = reader_make(file);
    struct bytes line = read_bytes(&reader, (size_t)(newline + 1 - file.data));
    uint8_t stored[SHA256_DIGEST_LENGTH], computed[SHA256_DIGEST_LENGTH];
    if (!read_hex_line(&reader, stored, sizeof stored) ||
        memcmp(stored, SHA256(line.data, line.count, computed), sizeof stored) != 0) {
        return DAMAGED;
    }
    out_manifest->is_signed = !reader_is_done(&reader);
    const char *defect = check_signature(file, &reader, keys);
    if (defect != NULL) return defect;
    json_t *root = json_loadb((const char *)line.data, line.count, JSON_REJECT_DUPLICATES, NULL);
    defect = parse_fields(root, out_manifest);
    json_decref(root);
    return defect;
}
