/* password.h - hashes of passwords, and the tickets that a login returns.
 *
 * Role:       A password is hashed with OpenSSL's scrypt (RFC 7914). A ticket consists of a user's
 *             name and an HMAC-SHA-256 of that name and the password's hash, under a key of the
 *             cluster's secret. So every node can check a ticket, none stores it, and it ends with
 *             the password, the user or the secret.
 * Thread:     any.
 * Blocking:   password_hash_create() and password_verify() need about 80 ms and 8 MiB.
 * Errors:     TL_ERR_FULL if OpenSSL lacks memory or random numbers.
 */

#ifndef TL_PASSWORD_H
#define TL_PASSWORD_H

#include "trilith/base/buf.h"
#include "trilith/base/error.h"
#include "trilith/security/secret.h"

#define PASSWORD_BYTES_MAX 1024u
#define TICKET_NAME_BYTES_MAX 64u
/* The size of the longest ticket with its NUL: the form of a token, then the name in hex. */
#define TICKET_TEXT_BYTES (TOKEN_TEXT_BYTES + 2 * TICKET_NAME_BYTES_MAX)

/* This layout is stored, and must not change. */
struct password_hash {
    uint8_t salt[16];
    uint8_t digest[32];
};

/* Hashes the password with a new salt. */
enum tl_err password_hash_create(struct bytes password, struct password_hash *out_hash);
/* Returns TL_OK if the password has this hash, and TL_ERR_DENIED if not. */
enum tl_err password_verify(struct bytes password, const struct password_hash *hash);

/* Writes the ticket of a user. The name has 1 to TICKET_NAME_BYTES_MAX bytes. */
void ticket_sign(const struct secret *secret, struct bytes name, const struct password_hash *hash,
                 char out_text[TICKET_TEXT_BYTES]);
/* Returns the name that an untrusted text claims, in `buffer`. The name is empty if the text does
 * not have the form of a ticket. */
struct bytes ticket_name(struct bytes text, uint8_t buffer[TICKET_NAME_BYTES_MAX]);
/* Returns whether one of the secrets has signed the text for this name and hash. The time of a
 * refusal depends on neither the signature nor the hash. */
bool ticket_is_valid(const struct secrets *secrets, struct bytes text, struct bytes name,
                     const struct password_hash *hash);

#endif
