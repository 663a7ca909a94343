/* secret.c - reads secret files, derives keys, and generates secrets and tokens. */

#include "trilith/security/secret.h"

#include <errno.h>
#include <fcntl.h>
#include <openssl/crypto.h>
#include <openssl/hmac.h>
#include <openssl/rand.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "trilith/base/ascii.h"
#include "trilith/base/utf8.h"

#define OPEN_LINE "open"

[[gnu::format(printf, 2, 3)]] static bool refuse(char out_message[SECRET_MESSAGE_BYTES],
                                                 const char *format, ...)
{
    va_list args;
    va_start(args, format);
    (void)vsnprintf(out_message, SECRET_MESSAGE_BYTES, format, args); /* truncation is acceptable */
    va_end(args);
    return false;
}

/* ---- keys ---- */

static void format_token(const uint8_t key[SECRET_KEY_BYTES], char out_text[TOKEN_TEXT_BYTES])
{
    memcpy(out_text, TOKEN_TEXT_PREFIX, sizeof TOKEN_TEXT_PREFIX);
    hex_format(key, SECRET_KEY_BYTES, out_text + strlen(TOKEN_TEXT_PREFIX));
}

static bool derive_key(const uint8_t secret[SECRET_KEY_BYTES], const char *label,
                       uint8_t out_key[SECRET_KEY_BYTES])
{
    return HMAC(EVP_sha256(), secret, SECRET_KEY_BYTES, (const uint8_t *)label, strlen(label),
                out_key, NULL) != NULL;
}

/* Derives all keys of a secret. Nodes of different versions must derive the same keys, so the
 * labels must not change. */
static bool derive_keys(const uint8_t secret[SECRET_KEY_BYTES], struct secret *out_secret)
{
    uint8_t id[SECRET_KEY_BYTES];
    uint8_t root[SECRET_KEY_BYTES];
    if (!derive_key(secret, "trilith peer key", out_secret->peer_key) ||
        !derive_key(secret, "trilith ca", out_secret->authority_key) ||
        !derive_key(secret, "trilith ticket", out_secret->ticket_key) ||
        !derive_key(secret, "trilith peer id", id) || !derive_key(secret, "trilith root", root)) {
        return false;
    }
    hex_format(id, SECRET_ID_BYTES / 2, out_secret->id);
    format_token(root, out_secret->root_token);
    OPENSSL_cleanse(root, sizeof root);
    return true;
}

bool secret_generate(char out_text[SECRET_TEXT_BYTES])
{
    uint8_t key[SECRET_KEY_BYTES];
    if (RAND_priv_bytes(key, sizeof key) != 1) return false;
    hex_format(key, sizeof key, out_text);
    OPENSSL_cleanse(key, sizeof key);
    return true;
}

bool secret_generate_token(char out_text[TOKEN_TEXT_BYTES])
{
    memcpy(out_text, TOKEN_TEXT_PREFIX, sizeof TOKEN_TEXT_PREFIX);
    return secret_generate(out_text + strlen(TOKEN_TEXT_PREFIX));
}

/* ---- the text of a secret file ---- */

static bool parse_hex(const char *text, size_t count, uint8_t out_key[SECRET_KEY_BYTES])
{
    if (count != 2 * SECRET_KEY_BYTES) return false;
    for (size_t i = 0; i < SECRET_KEY_BYTES; i++) {
        int high = OPENSSL_hexchar2int((unsigned char)text[2 * i]);
        int low = OPENSSL_hexchar2int((unsigned char)text[2 * i + 1]);
        if (high < 0 || low < 0) return false;
        out_key[i] = (uint8_t)(high << 4 | low);
    }
    return true;
}

static bool is_blank(char character)
{
    return character == ' ' || character == '\t' || character == '\r';
}

/* Adds a line to `secrets`. Returns NULL, or what is wrong with the line. */
static const char *add_line(struct secrets *secrets, const char *line, size_t count)
{
    static const char repeated[] = "repeats an earlier line";
    for (; count > 0 && is_blank(line[0]); count--) line++;
    while (count > 0 && is_blank(line[count - 1])) count--;
    if (count == 0) return NULL;

    if (secrets->count + (secrets->has_open ? 1 : 0) == SECRET_LINES_MAX) {
        return "is too many; a secret file has at most three lines";
    }

    if (count == strlen(OPEN_LINE) && memcmp(line, OPEN_LINE, count) == 0) {
        if (secrets->has_open) return repeated;
        secrets->has_open = true;
        secrets->is_open_first = secrets->count == 0;
        return NULL;
    }

    uint8_t key[SECRET_KEY_BYTES];
    if (!parse_hex(line, count, key)) return "must be 64 hex digits or the word `open`";
    struct secret *secret = &secrets->all[secrets->count];
    bool is_derived = derive_keys(key, secret);
    OPENSSL_cleanse(key, sizeof key);
    if (!is_derived) return "cannot be used, because OpenSSL has no HMAC-SHA-256";

    for (uint32_t i = 0; i < secrets->count; i++) {
        if (strcmp(secrets->all[i].id, secret->id) == 0) return repeated;
    }
    secrets->count++;
    return NULL;
}

bool secrets_parse(const char *text, size_t text_bytes, struct secrets *out_secrets,
                   char out_message[SECRET_MESSAGE_BYTES])
{
    memset(out_secrets, 0, sizeof *out_secrets);
    size_t number = 1;
    for (size_t begin = 0, end; begin < text_bytes; begin = end + 1, number++) {
        const char *newline = memchr(text + begin, '\n', text_bytes - begin);
        end = newline != NULL ? (size_t)(newline - text) : text_bytes;
        const char *error = add_line(out_secrets, text + begin, end - begin);
        if (error != NULL) return refuse(out_message, "line %zu %s", number, error);
    }
    if (out_secrets->count > 0 || out_secrets->has_open) return true;
    return refuse(out_message, "the file is empty; `trilith init` writes a secret file");
}

/* ---- files ---- */

/* Reads a regular file of at most bytes_max bytes into `text`, which has space for bytes_max + 1
 * bytes. */
static bool read_regular(int fd, char *text, size_t bytes_max, size_t *out_bytes, mode_t *out_mode,
                         char out_message[SECRET_MESSAGE_BYTES])
{
    struct stat status;
    if (fstat(fd, &status) != 0 || !S_ISREG(status.st_mode)) {
        return refuse(out_message, "the path is not a regular file");
    }
    if (out_mode != NULL) *out_mode = status.st_mode & ACCESSPERMS;

    while (*out_bytes <= bytes_max) {
        ssize_t count = read(fd, text + *out_bytes, bytes_max + 1 - *out_bytes);
        if (count == 0) return true;
        if (count > 0) *out_bytes += (size_t)count;
        if (count < 0 && errno != EINTR) {
            return refuse(out_message, "the file cannot be read: %s", strerror(errno));
        }
    }
    return refuse(out_message, "the file is larger than %zu bytes", bytes_max);
}

/* Removes a byte-order mark, gives the text line ends that OpenSSL knows, and refuses other
 * encodings. */
static bool normalize(char *text, size_t *bytes, char out_message[SECRET_MESSAGE_BYTES])
{
    struct bytes rest = bytes_make(text, *bytes);
    const char *error = utf8_begin_file(&rest);
    if (error != NULL) return refuse(out_message, "%s", error);
    memmove(text, rest.data, rest.count);
    OPENSSL_cleanse(text + rest.count, *bytes - rest.count);
    *bytes = rest.count;
    utf8_replace_lone_returns(text, rest.count);
    return true;
}

char *secret_text_read(const char *path, size_t bytes_max, size_t *out_bytes, mode_t *out_mode,
                       char out_message[SECRET_MESSAGE_BYTES])
{
    *out_bytes = 0;
    /* O_NONBLOCK keeps open() from waiting if the path is a named pipe. */
    int fd = open(path, O_RDONLY | O_NONBLOCK | O_NOCTTY | O_CLOEXEC);
    char *text = fd >= 0 ? malloc(bytes_max + 1) : NULL;
    if (text == NULL) (void)refuse(out_message, "the file cannot be read: %s", strerror(errno));
    bool is_read =
        text != NULL && read_regular(fd, text, bytes_max, out_bytes, out_mode, out_message);
    if (fd >= 0) (void)close(fd); /* opened for reading: no write can be lost */

    if (is_read && normalize(text, out_bytes, out_message)) {
        text[*out_bytes] = '\0';
        return text;
    }
    secret_text_free(text, *out_bytes);
    return NULL;
}

void secret_text_free(char *text, size_t bytes)
{
    if (text != NULL) OPENSSL_cleanse(text, bytes);
    free(text);
}

bool secrets_read(const char *path, struct secrets *out_secrets,
                  char out_message[SECRET_MESSAGE_BYTES])
{
    size_t bytes;
    char *text = secret_text_read(path, SECRET_FILE_BYTES_MAX, &bytes, NULL, out_message);
    bool is_valid = text != NULL && secrets_parse(text, bytes, out_secrets, out_message);
    secret_text_free(text, bytes);
    return is_valid;
}
