/* Tests of client credentials: token files, the precedence of settings, and URL schemes. */

#include <stdio.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <unistd.h>

#include "tests/lib/unit.h"
#include "trilith/client/client_credentials.h"

#define DIGITS "0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef"
#define OTHER_DIGITS "ffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffff"
#define TOKEN "trl_" DIGITS

static char message[TRILITH_MESSAGE_BYTES];

/* Creates an in-memory file with the content. Returns its path in a static buffer. */
static const char *make_file(const char *content, size_t bytes)
{
    static char path[64];
    int fd = memfd_create("credentials", 0);
    cr_assert_eq(write(fd, content, bytes), (ssize_t)bytes);
    snprintf(path, sizeof path, "/proc/self/fd/%d", fd);
    return path;
}
#define FILE_OF(literal) make_file(literal, sizeof(literal) - 1)

static struct trilith_credentials *create(struct trilith_credentials_options options)
{
    return trilith_credentials_create(&options, message);
}

static bool is_token_file(const char *path)
{
    struct trilith_credentials *credentials =
        create((struct trilith_credentials_options){.token_file = path});
    if (credentials == NULL) {
        cr_assert_null(strstr(message, "0123456789"), "%s", message);
        return false;
    }
    cr_assert_str_eq(credentials->token, TOKEN);
    trilith_credentials_destroy(credentials);
    return true;
}

Test(credentials, a_token_file_has_one_token_and_nothing_else)
{
    cr_assert(is_token_file(FILE_OF(TOKEN)));
    cr_assert(is_token_file(FILE_OF("\n " TOKEN "\r\n\n")));
    cr_assert(!is_token_file(FILE_OF("")));
    cr_assert(!is_token_file(FILE_OF(DIGITS "\n")));
    cr_assert(!is_token_file(FILE_OF("trl_0123456789\n")));
    cr_assert(!is_token_file(FILE_OF(TOKEN "0\n")));
    cr_assert(!is_token_file(FILE_OF(TOKEN "\n" TOKEN "\n")));
    cr_assert(!is_token_file(FILE_OF(TOKEN "\r\nHost: a")));
    cr_assert(!is_token_file(FILE_OF(TOKEN "\0x")));
    cr_assert(!is_token_file("/"));
}

Test(credentials, a_token_or_a_secret_in_place_of_a_path_is_not_quoted)
{
    cr_assert(!is_token_file(TOKEN));
    cr_assert(!is_token_file(DIGITS));
    cr_assert(!is_token_file("/nowhere/trl_a.token"));
    cr_assert_not_null(strstr(message, "/nowhere/trl_a.token"), "%s", message);
}

Test(credentials, files_beyond_their_limits_are_refused)
{
    static char blanks[1024 * 1024 + 1];
    memset(blanks, ' ', sizeof blanks);
    memcpy(blanks, TOKEN, strlen(TOKEN));
    cr_assert(is_token_file(make_file(blanks, 4096)));
    cr_assert(!is_token_file(make_file(blanks, 4097)));
    cr_assert_null(
        create((struct trilith_credentials_options){.ca_file = make_file(blanks, sizeof blanks)}));
    cr_assert_not_null(strstr(message, "larger than"), "%s", message);
}

Test(credentials, a_secret_file_gives_the_first_token_and_all_cas)
{
    struct secrets secrets;
    cr_assert(secrets_parse(DIGITS, strlen(DIGITS), &secrets, message));
    struct trilith_credentials_options options = {
        .secret_file = FILE_OF("open\n" DIGITS "\n" OTHER_DIGITS "\n")};
    struct trilith_credentials *credentials = create(options);
    cr_assert_str_eq(credentials->token, secrets.all[0].root_token);
    cr_assert_not_null(strstr(strstr(credentials->authorities, "END CERT"), "BEGIN CERT"));
    trilith_credentials_destroy(credentials);
    options.token = TOKEN;
    credentials = create(options);
    cr_assert_str_eq(credentials->token, TOKEN);
    trilith_credentials_destroy(credentials);
    cr_assert_null(create((struct trilith_credentials_options){.secret_file = FILE_OF("open\n")}));
    cr_assert_not_null(strstr(message, "only the line `open`"), "%s", message);
}

Test(credentials, options_override_variables)
{
    setenv("TRILITH_TOKEN_FILE", "", 1);
    unsetenv("TRILITH_CA");
    unsetenv("TRILITH_SECRET_FILE");
    unsetenv("TRILITH_CLIENT_CERT");
    unsetenv("TRILITH_CLIENT_KEY");
    struct trilith_credentials_options options = {};
    cr_assert(!trilith_credentials_complete(&options));
    setenv("TRILITH_TOKEN_FILE", "t", 1);
    setenv("TRILITH_CA", "c", 1);
    setenv("TRILITH_SECRET_FILE", "s", 1);
    options = (struct trilith_credentials_options){.token_file = "own"};
    cr_assert(trilith_credentials_complete(&options));
    cr_assert_str_eq(options.token_file, "own");
    cr_assert_str_eq(options.ca_file, "c");
    cr_assert_str_eq(options.secret_file, "s");
    options = (struct trilith_credentials_options){.secret_file = "own"};
    cr_assert(trilith_credentials_complete(&options));
    cr_assert_str_eq(options.secret_file, "own");
    cr_assert(options.token_file == NULL && options.ca_file == NULL);
}

Test(credentials, a_token_and_a_certificate_override_each_others_variables)
{
    setenv("TRILITH_TOKEN_FILE", "t", 1);
    setenv("TRILITH_CLIENT_CERT", "c", 1);
    setenv("TRILITH_CLIENT_KEY", "k", 1);
    struct trilith_credentials_options options = {.token_file = "own"};
    cr_assert(trilith_credentials_complete(&options));
    cr_assert(options.certificate_file == NULL && options.key_file == NULL);
    options = (struct trilith_credentials_options){.certificate_file = "own"};
    cr_assert(trilith_credentials_complete(&options));
    cr_assert_null(options.token_file);
    cr_assert_str_eq(options.certificate_file, "own");
    cr_assert_str_eq(options.key_file, "k");
}

Test(credentials, only_an_explicit_scheme_keeps_tls_off)
{
    struct trilith_credentials *credentials =
        create((struct trilith_credentials_options){.token = TOKEN});
    cr_assert(client_uses_tls("a:1", credentials));
    cr_assert(client_uses_tls("http:1", credentials));
    cr_assert(!client_uses_tls("http://a:1", credentials));
    cr_assert(!client_uses_tls("a:1", NULL));
    cr_assert(client_uses_tls("https://a:1", NULL));
    trilith_credentials_destroy(credentials);
}
