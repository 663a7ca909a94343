/* fuzz_security.c - fuzzes the parser of the secret file, and the TLS handshakes with peers and
 * clients.
 */

#include "fuzz.h"

#include "tests/lib/key_files.h"

static const struct credentials *get_credentials(void)
{
    static struct key_files files;
    if (files.credentials == NULL) {
        key_files_open(&files, SECRET_A);
        tmpdir_destroy(files.dir);
    }
    return files.credentials;
}

static void try_secrets(struct bytes text)
{
    struct secrets secrets;
    char message[SECRET_MESSAGE_BYTES] = "";
    bool is_parsed = secrets_parse((const char *)text.data, text.count, &secrets, message);
    TL_ASSERT(is_parsed == (message[0] == '\0'));
    if (!is_parsed) return;
    uint32_t lines_count = secrets.count + (secrets.has_open ? 1 : 0);
    TL_ASSERT(lines_count >= 1 && lines_count <= SECRET_LINES_MAX);
    TL_ASSERT(secrets.is_open_first || secrets.count > 0);
}

/* Feeds the input to a TLS session in two pieces. The handshake must not succeed, because a valid
 * handshake depends on random numbers that the input cannot know. */
static void try_session(struct tls *tls, struct bytes input)
{
    size_t first_bytes = input.data[input.count - 1] * input.count / 256;
    const struct bytes parts[] = {bytes_make(NULL, 0), bytes_make(input.data, first_bytes),
                                  bytes_skip(input, first_bytes)};
    for (size_t i = 0; i < TL_COUNT_OF(parts); i++) {
        tls_feed(tls, parts[i]);
        TL_ASSERT(tls_handshake(tls) != TLS_ESTABLISHED);
        TL_ASSERT(!tls_has_input(tls));
        buf_release(tls_take_output(tls));
    }
    tls_destroy(tls);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    if (size == 0) return 0;
    struct bytes input = bytes_make(data, size);
    try_secrets(input);
    try_session(credentials_accept_peer(get_credentials()), input);
    try_session(credentials_connect_peer(get_credentials()), input);
    try_session(credentials_accept_client(get_credentials()), input);
    return 0;
}
