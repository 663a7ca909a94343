/* Tests of the cluster's secret file: its syntax, key derivation and reloading. */

#include <openssl/pem.h>
#include <stdio.h>
#include <time.h>

#include "src/security/authority.h"
#include "tests/lib/key_files.h"
#include "tests/lib/unit.h"

static struct secrets secrets;
static char message[SECRET_MESSAGE_BYTES];

static bool parse(const char *text)
{
    return secrets_parse(text, strlen(text), &secrets, message);
}

Test(secret, keys_are_those_of_the_documented_derivation)
{
    static const uint8_t peer_key[] = {0x49, 0x35, 0x39, 0xb6, 0x3c, 0x9e, 0xe1, 0xaf};
    cr_assert(parse(SECRET_A "\n"));
    cr_assert_str_eq(secrets.all[0].id, SECRET_A_ID);
    cr_assert_str_eq(secrets.all[0].root_token, SECRET_A_ROOT);
    cr_assert_arr_eq(secrets.all[0].peer_key, peer_key, sizeof peer_key);
}

Test(secret, lines_keep_their_order_and_may_have_blanks)
{
    cr_assert(parse("\n " SECRET_B "\r\n\topen \n" SECRET_A));
    cr_assert_eq(secrets.count, 2);
    cr_assert_str_eq(secrets.all[1].id, SECRET_A_ID);
    cr_assert(secrets.has_open && !secrets.is_open_first);
    cr_assert(parse("open\n" SECRET_A) && secrets.is_open_first);
    cr_assert(parse("open") && secrets.count == 0);
}

Test(secret, a_wrong_file_is_refused_without_quoting_it)
{
    static const char *const cases[][2] = {
        {"", "empty"},
        {" \n\n", "empty"},
        {SECRET_A "0", "line 1 must be"},
        {&SECRET_A[1], "line 1 must be"},
        {"\n" SECRET_B " " SECRET_A, "line 2 must be"},
        {"g00102030405060708090a0b0c0d0e0f101112131415161718191a1b1c1d1e1f", "line 1 must be"},
        {"OPEN", "line 1 must be"},
        {SECRET_A "\n" SECRET_A, "line 2 repeats"},
        {"open\nopen", "line 2 repeats"},
        {"open\n" SECRET_A "\n" SECRET_B "\nopen", "at most three"},
    };
    for (size_t i = 0; i < TL_COUNT_OF(cases); i++) {
        cr_assert_not(parse(cases[i][0]), "case %zu", i);
        cr_assert_not_null(strstr(message, cases[i][1]), "case %zu: %s", i, message);
        cr_assert_null(strstr(message, "0405"));
    }
}

Test(secret, generated_secrets_and_tokens_are_well_formed_and_differ)
{
    char first[SECRET_TEXT_BYTES];
    char token[TOKEN_TEXT_BYTES];
    cr_assert(secret_generate(first) && parse(first));
    cr_assert(secret_generate_token(token));
    cr_assert_eq(strncmp(token, "trl_", 4), 0);
    cr_assert(parse(token + 4));
    cr_assert_str_neq(first, token + 4);
}

Test(secret, only_a_small_regular_file_is_read)
{
    cr_assert_not(secrets_read("/dev/zero", &secrets, message));
    cr_assert_str_eq(message, "the path is not a regular file");
    cr_assert_not(secrets_read("/proc/self/exe", &secrets, message));
    cr_assert_str_eq(message, "the file is larger than 4096 bytes");
}

Test(secret, a_failed_reload_changes_nothing)
{
    struct key_files files;
    key_files_open(&files, SECRET_A);
    const struct credentials_status *status = credentials_status(files.credentials);
    cr_assert_eq(key_files_change(&files, SECRET_B "x"), TL_ERR_INVALID);
    cr_assert(status->is_reload_failing);
    cr_assert(credentials_is_root(files.credentials, bytes_of(SECRET_A_ROOT)));
    cr_assert_eq(key_files_change(&files, SECRET_A), TL_OK);
    cr_assert(!status->is_reload_failing && status->generation == 1);
    cr_assert_eq(key_files_change(&files, SECRET_B "\n" SECRET_A), TL_OK);
    cr_assert(credentials_is_root(files.credentials, bytes_of(SECRET_A_ROOT)));
    cr_assert_eq(key_files_change(&files, SECRET_B), TL_OK);
    cr_assert_eq(status->generation, 3);
    cr_assert_not(credentials_is_root(files.credentials, bytes_of(SECRET_A_ROOT)));
    key_files_close(&files);
}

/* An offset that the replacement for time() adds to the clock, so that tests can let certificates
 * expire. */
static time_t time_offset_s;
time_t time(time_t *out_now)
{
    struct timespec now;
    (void)clock_gettime(CLOCK_REALTIME, &now);
    if (out_now != NULL) *out_now = now.tv_sec + time_offset_s;
    return now.tv_sec + time_offset_s;
}

/* Writes a new certificate and its key into one file. */
static void write_certificate(const char *path)
{
    const char *host = KEY_FILES_HOST;
    EVP_PKEY *key;
    X509 *certificate;
    cr_assert(parse(SECRET_B) && authority_issue(&secrets.all[0], &host, 1, &key, &certificate));
    FILE *file = fopen(path, "w");
    cr_assert(file != NULL && PEM_write_X509(file, certificate) == 1);
    cr_assert(PEM_write_PrivateKey(file, key, NULL, NULL, 0, NULL, NULL) == 1 && fclose(file) == 0);
    X509_free(certificate);
    EVP_PKEY_free(key);
}

Test(secret, an_expired_certificate_does_not_block_a_new_secret)
{
    struct key_files files;
    char path[sizeof files.path];
    key_files_open(&files, SECRET_A);
    (void)snprintf(path, sizeof path, "%s/tls", files.dir);
    write_certificate(path);
    credentials_close(files.credentials);
    const struct credentials_options options = {
        .secret_file = files.path, .certificate_file = path, .key_file = path};
    cr_assert_eq(credentials_open(&options, &files.credentials, NULL), TL_OK);
    time_offset_s = (time_t)9000 * 365 * 86400;
    cr_assert_eq(key_files_change(&files, SECRET_B), TL_ERR_INVALID);
    cr_assert_null(credentials_fault(files.credentials, CREDENTIALS_PART_SECRET));
    cr_assert(credentials_status(files.credentials)->lacks_certificate);
    cr_assert_not(credentials_is_root(files.credentials, bytes_of(SECRET_A_ROOT)));
    write_certificate(path);
    cr_assert_eq(credentials_reload(files.credentials, NULL), TL_ERR_INVALID);
    time_offset_s = 0;
    cr_assert_eq(credentials_reload(files.credentials, NULL), TL_OK);
    cr_assert_not(credentials_status(files.credentials)->lacks_certificate);
    key_files_close(&files);
}

Test(secret, a_wrong_file_does_not_hold_back_the_others)
{
    struct key_files files;
    char path[sizeof files.path];
    char ca_path[sizeof files.path];
    key_files_open(&files, SECRET_A);
    (void)snprintf(path, sizeof path, "%s/tls", files.dir);
    (void)snprintf(ca_path, sizeof ca_path, "%s/ca", files.dir);
    write_certificate(path);
    write_certificate(ca_path);
    credentials_close(files.credentials);
    const struct credentials_options options = {.secret_file = files.path,
                                                .certificate_file = path,
                                                .key_file = path,
                                                .client_ca_file = ca_path};
    cr_assert_eq(credentials_open(&options, &files.credentials, NULL), TL_OK);
    const struct credentials_status *status = credentials_status(files.credentials);
    uint64_t first = status->generation;

    cr_assert_eq(remove(path), 0);
    cr_assert_eq(key_files_change(&files, SECRET_B), TL_ERR_INVALID);
    cr_assert_not(credentials_is_root(files.credentials, bytes_of(SECRET_A_ROOT)));
    cr_assert(status->is_reload_failing && status->generation == first + 1);
    cr_assert_null(credentials_fault(files.credentials, CREDENTIALS_PART_SECRET));
    cr_assert_not_null(credentials_fault(files.credentials, CREDENTIALS_PART_CERTIFICATE));

    write_certificate(ca_path);
    cr_assert_eq(key_files_change(&files, "wrong"), TL_ERR_INVALID);
    cr_assert_eq(status->generation, first + 2);
    write_certificate(path);
    cr_assert_eq(credentials_reload(files.credentials, NULL), TL_ERR_INVALID);
    cr_assert(status->is_reload_failing && status->generation == first + 3);
    cr_assert_not_null(credentials_fault(files.credentials, CREDENTIALS_PART_SECRET));
    cr_assert_null(credentials_fault(files.credentials, CREDENTIALS_PART_CERTIFICATE));
    key_files_close(&files);
}
