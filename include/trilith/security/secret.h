/* secret.h - the secret file of a cluster, and the keys that are derived from a secret.
 *
 * Role:       Each key is HMAC-SHA-256 (RFC 2104) of a label under the secret's 32 bytes, so all
 *             nodes derive the same keys from one file (docs/threat-model.md). OpenSSL does all
 *             cryptography. secret.c and authority.c depend on no other module, because they are
 *             also a part of libtrilith.
 * Thread:     any.
 * Errors:     a function that returns false writes a sentence to out_message. No message contains
 *             any part of a secret.
 */

#ifndef TL_SECRET_H
#define TL_SECRET_H

#include <stddef.h>
#include <stdint.h>
#include <sys/types.h>

#define SECRET_KEY_BYTES 32u
#define SECRET_TEXT_BYTES 65u /* 64 hex digits and a NUL */
#define SECRET_ID_BYTES 33u   /* 32 hex digits and a NUL */
#define SECRET_LINES_MAX 3u
#define SECRET_FILE_BYTES_MAX 4096u
#define SECRET_MESSAGE_BYTES 160u

#define TOKEN_TEXT_PREFIX "trl_"
#define TOKEN_TEXT_BYTES 69u /* the prefix, 64 hex digits and a NUL */
#define TOKEN_ROOT_NAME "root"

/* The keys of one secret. Only the id is public. */
struct secret {
    char id[SECRET_ID_BYTES];
    uint8_t peer_key[SECRET_KEY_BYTES];      /* the pre-shared key of TLS between peers */
    uint8_t authority_key[SECRET_KEY_BYTES]; /* the private key of the CA, modulo P-256's order */
    uint8_t ticket_key[SECRET_KEY_BYTES];    /* the key that signs the results of logins */
    char root_token[TOKEN_TEXT_BYTES];
};

/* The lines of a secret file. A node uses the first line, and accepts peers that use any line. */
struct secrets {
    uint32_t count; /* number of lines that are secrets; 0 only if has_open */
    struct secret all[SECRET_LINES_MAX];
    bool has_open;      /* true if a line is the word `open` */
    bool is_open_first; /* true if the first line is the word `open` */
};

/* Parses the text of a secret file: one to SECRET_LINES_MAX different lines, each 64 hex digits or
 * the word `open`. Empty lines, and blanks at the ends of a line, are ignored. Accepts untrusted
 * bytes. */
bool secrets_parse(const char *text, size_t text_bytes, struct secrets *out_secrets,
                   char out_message[SECRET_MESSAGE_BYTES]);
/* Reads and parses a secret file. The message does not contain the path. */
bool secrets_read(const char *path, struct secrets *out_secrets,
                  char out_message[SECRET_MESSAGE_BYTES]);

/* Reads a regular file of at most bytes_max bytes, and never waits for a pipe or a device. Returns
 * the content, without a byte-order mark and with a NUL after it, or NULL. The caller frees it with
 * secret_text_free(). `out_mode` receives the permission bits of the opened file, or is NULL. */
char *secret_text_read(const char *path, size_t bytes_max, size_t *out_bytes, mode_t *out_mode,
                       char out_message[SECRET_MESSAGE_BYTES]);
/* Overwrites and frees the text. Accepts NULL. */
void secret_text_free(char *text, size_t bytes);

/* These functions generate a random secret or access token. They return false if the system has no
 * random numbers. */
bool secret_generate(char out_text[SECRET_TEXT_BYTES]);
bool secret_generate_token(char out_text[TOKEN_TEXT_BYTES]);

/* Returns the certificates of the CAs of all secrets as PEM text, which the caller frees with
 * free(). Returns NULL if there is no secret, or if OpenSSL fails. */
char *secrets_authorities_pem(const struct secrets *secrets);

#endif
