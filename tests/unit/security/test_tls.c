/* Tests of peer and client TLS sessions over in-memory connections. */

#include <stdlib.h>

#include "src/security/tls_internal.h"
#include "tests/fuzz/fuzz.h"
#include "tests/lib/key_files.h"
#include "tests/lib/unit.h"
#include "trilith/base/prng.h"

static struct key_files near_files;
static struct key_files far_files;
static struct tls *near; /* the client side of the TLS session */
static struct tls *far;  /* the server side of the TLS session */

static void end_sessions(void)
{
    tls_destroy(TL_TAKE(&near));
    tls_destroy(TL_TAKE(&far));
}

static void teardown(void)
{
    end_sessions();
    key_files_close(&near_files);
    key_files_close(&far_files);
}

TestSuite(tls, .fini = teardown);

static void deliver(struct tls *from, struct tls *to)
{
    struct buf *output = tls_take_output(from);
    if (output != NULL) tls_feed(to, buf_bytes(output));
    buf_release(output);
}

/* Returns whether both sides have completed the handshake. */
static bool run_handshake(void)
{
    for (int i = 0; i < 4; i++) {
        (void)tls_handshake(near);
        deliver(near, far);
        (void)tls_handshake(far);
        deliver(far, near);
    }
    return tls_state(near) == TLS_ESTABLISHED && tls_state(far) == TLS_ESTABLISHED;
}

static bool connect_peers(const char *near_text, const char *far_text)
{
    teardown();
    key_files_open(&near_files, near_text);
    key_files_open(&far_files, far_text);
    near = credentials_connect_peer(near_files.credentials);
    far = credentials_accept_peer(far_files.credentials);
    return run_handshake();
}

static bool connect_client(struct tls_trust *trust, const char *host)
{
    end_sessions();
    near = tls_connect(trust, host);
    far = credentials_accept_client(far_files.credentials);
    return run_handshake();
}

static size_t read_all(struct tls *tls, uint8_t *out_bytes, size_t capacity)
{
    size_t count = 0;
    while (tls_has_input(tls)) count += tls_read(tls, out_bytes + count, capacity - count);
    return count;
}

Test(tls, a_peer_uses_its_first_secret_and_accepts_all)
{
    cr_assert(connect_peers(SECRET_A, SECRET_B "\n" SECRET_A));
    cr_assert_eq(credentials_line_of(near_files.credentials, near), CREDENTIALS_LINE_FIRST);
    cr_assert_eq(credentials_line_of(far_files.credentials, far), CREDENTIALS_LINE_LATER);
    cr_assert_eq(credentials_line_of(far_files.credentials, NULL), CREDENTIALS_LINE_NONE);
    cr_assert_eq(key_files_change(&far_files, "open\n" SECRET_B), TL_OK);
    cr_assert_eq(credentials_line_of(far_files.credentials, far), CREDENTIALS_LINE_NONE);
    cr_assert_eq(credentials_line_of(far_files.credentials, NULL), CREDENTIALS_LINE_FIRST);
    cr_assert_null(credentials_connect_peer(far_files.credentials));

    cr_assert_not(connect_peers(SECRET_B "\n" SECRET_A, SECRET_A));
    cr_assert(tls_state(near) == TLS_FAILED && tls_state(far) == TLS_FAILED);
}

Test(tls, the_public_id_without_the_key_is_refused)
{
    key_files_open(&near_files, SECRET_B);
    key_files_open(&far_files, SECRET_A);
    const struct credentials_status *status = credentials_status(near_files.credentials);
    memcpy((char *)(uintptr_t)status->secrets.all[0].id, SECRET_A_ID, SECRET_ID_BYTES);
    near = credentials_connect_peer(near_files.credentials);
    far = credentials_accept_peer(far_files.credentials);
    cr_assert_not(run_handshake());
    cr_assert_eq(tls_state(far), TLS_FAILED);
}

Test(tls, a_peer_refuses_a_server_with_a_certificate)
{
    key_files_open(&far_files, SECRET_A);
    /* A node must refuse a peer that presents a certificate instead of proving the cluster secret,
     * even if certificate verification is off. */
    for (int is_verifying = 0; is_verifying <= 1; is_verifying++) {
        end_sessions();
        near = credentials_connect_peer(far_files.credentials);
        if (!is_verifying) SSL_set_verify(near->ssl, SSL_VERIFY_NONE, NULL);
        far = credentials_accept_client(far_files.credentials);
        cr_assert_not(run_handshake());
        cr_assert_eq(tls_state(near), TLS_FAILED);
    }
}

Test(tls, a_peer_refuses_a_client_without_a_key)
{
    key_files_open(&far_files, SECRET_A);
    struct tls_trust *trust = credentials_trust_self(far_files.credentials);
    near = tls_connect(trust, NULL);
    far = credentials_accept_peer(far_files.credentials);
    cr_assert_not(run_handshake());
    cr_assert_eq(tls_state(far), TLS_FAILED);
    tls_trust_destroy(trust);
}

Test(tls, a_client_verifies_the_authority_and_the_name)
{
    key_files_open(&near_files, SECRET_B "\n" SECRET_A);
    key_files_open(&far_files, SECRET_A);
    struct tls_trust *trust = credentials_trust_self(near_files.credentials);
    static const char *const hosts[] = {KEY_FILES_HOST, "192.0.2.1", "localhost", "::1"};
    for (size_t i = 0; i < TL_COUNT_OF(hosts); i++) cr_assert(connect_client(trust, hosts[i]));
    cr_assert_not(connect_client(trust, "other.example"));
    cr_assert_str_eq(tls_failure(near), "hostname mismatch");
    cr_assert_not(connect_client(trust, "192.0.2.2"));
    tls_trust_destroy(trust);
    cr_assert_eq(key_files_change(&near_files, SECRET_B), TL_OK);
    trust = credentials_trust_self(near_files.credentials);
    cr_assert_not(connect_client(trust, KEY_FILES_HOST));
    tls_trust_destroy(trust);
    cr_assert_null(tls_trust_create("no certificate"));
}

Test(tls, a_certificate_has_neither_the_final_dot_of_a_name_nor_the_zone_of_an_address)
{
    key_files_open(&near_files, SECRET_A);
    key_files_open(&far_files, SECRET_A);
    const struct credentials_options options = {.secret_file = far_files.path,
                                                .hosts = {"db.shop.test.", "fe80::1%eth0"},
                                                .hosts_count = 2};
    credentials_close(TL_TAKE(&far_files.credentials));
    cr_assert_eq(credentials_open(&options, &far_files.credentials, NULL), TL_OK);

    struct tls_trust *trust = credentials_trust_self(near_files.credentials);
    static const char *const hosts[] = {"db.shop.test.", "db.shop.test", "fe80::1%eth1", "fe80::1"};
    for (size_t i = 0; i < TL_COUNT_OF(hosts); i++)
        cr_assert(connect_client(trust, hosts[i]), "%s", hosts[i]);
    cr_assert_not(connect_client(trust, "db.shop.test.."));
    tls_trust_destroy(trust);
}

Test(tls, parts_of_any_size_arrive_in_pieces_of_any_size)
{
    static uint8_t sent[5 * TLS_RECORD_BYTES];
    static uint8_t received[sizeof sent + 1];
    struct prng prng;
    prng_init(&prng, 1);
    for (size_t i = 0; i < sizeof sent; i++) sent[i] = (uint8_t)prng_below(&prng, 256);
    cr_assert(connect_peers(SECRET_A, SECRET_A));
    for (int round = 0; round < 200; round++) {
        struct bytes parts[4];
        size_t bytes = 0;
        for (size_t i = 0; i < TL_COUNT_OF(parts); i++) {
            size_t sizes[] = {0, prng_below(&prng, 100), TLS_RECORD_BYTES,
                              prng_below(&prng, 20000)};
            parts[i] = bytes_make(sent + bytes, sizes[prng_below(&prng, TL_COUNT_OF(sizes))]);
            bytes += parts[i].count;
        }
        cr_assert(tls_write(near, parts, TL_COUNT_OF(parts)));
        struct buf *records = tls_take_output(near);
        size_t count = 0;
        for (size_t at = 0, step; records != NULL && at < records->count; at += step) {
            step = 1 + prng_below(&prng, round % 2 == 0 ? 9000 : 30);
            tls_feed(far, bytes_make(records->data + at, TL_MIN(step, records->count - at)));
            count += read_all(far, received + count, sizeof received - count);
        }
        size_t records_count = (bytes + TLS_RECORD_BYTES - 1) / TLS_RECORD_BYTES;
        cr_assert_eq(records != NULL ? records->count : 0, bytes + 22 * records_count);
        cr_assert(bytes_equal(bytes_make(received, count), bytes_make(sent, bytes)));
        buf_release(records);
    }
    tls_end(near);
    deliver(near, far);
    cr_assert_eq(read_all(far, received, 1), 0);
    cr_assert_eq(tls_state(far), TLS_ENDED);
}

Test(tls, a_changed_or_repeated_record_fails_the_session)
{
    const struct bytes text = bytes_of("frame");
    uint8_t received[16];
    for (int is_repeated = 0; is_repeated <= 1; is_repeated++) {
        cr_assert(connect_peers(SECRET_A, SECRET_A) && tls_write(near, &text, 1));
        struct buf *record = tls_take_output(near);
        if (is_repeated) tls_feed(far, buf_bytes(record));
        if (!is_repeated) record->data[6] ^= 1;
        tls_feed(far, buf_bytes(record));
        cr_assert_eq(read_all(far, received, sizeof received), is_repeated ? text.count : 0);
        cr_assert_eq(tls_state(far), TLS_FAILED);
        buf_release(record);
    }
}

Test(tls, a_flood_of_key_updates_fails_the_session)
{
    const struct bytes text = bytes_of("x");
    uint8_t received[16];
    cr_assert(connect_peers(SECRET_A, SECRET_A));
    int count = 0;
    for (; count < 1000 && tls_state(far) == TLS_ESTABLISHED; count++) {
        cr_assert_eq(SSL_key_update(near->ssl, SSL_KEY_UPDATE_REQUESTED), 1);
        cr_assert(tls_write(near, &text, 1));
        deliver(near, far);
        (void)read_all(far, received, sizeof received);
    }
    cr_assert(count > 16 && count < 64, "%d", count);
    cr_assert_str_eq(tls_failure(far), "too many records without data");
}

/* Returns whether a TLS client that offers only the given key exchange groups can connect. */
static bool connect_with_groups(const struct credentials *credentials, int version,
                                const char *groups)
{
    struct tls_trust *trust = credentials_trust_self(credentials);
    near = tls_connect(trust, NULL);
    far = credentials_accept_client(credentials);
    cr_assert_eq(SSL_set_max_proto_version(near->ssl, version), 1);
    cr_assert_eq(SSL_set1_groups_list(near->ssl, groups), 1);
    bool is_connected = run_handshake();
    end_sessions();
    tls_trust_destroy(trust);
    return is_connected;
}

Test(tls, p384_is_accepted_only_if_it_is_allowed)
{
    key_files_open(&far_files, SECRET_A);
    cr_assert_not(connect_with_groups(far_files.credentials, TLS1_3_VERSION, "P-384"));
    const struct credentials_options options = {.secret_file = far_files.path, .allows_p384 = true};
    credentials_close(far_files.credentials);
    cr_assert_eq(credentials_open(&options, &far_files.credentials, NULL), TL_OK);
    cr_assert(connect_with_groups(far_files.credentials, TLS1_3_VERSION, "P-384"));
    cr_assert(connect_with_groups(far_files.credentials, TLS1_3_VERSION, "X25519"));
    cr_assert_not(connect_with_groups(far_files.credentials, TLS1_3_VERSION, "P-521"));
    /* TLS 1.2 also needs the curve of the node's own certificate, which is P-256. */
    cr_assert_not(connect_with_groups(far_files.credentials, TLS1_2_VERSION, "P-384"));
}

/* Sends the server only the header of a ClientHello, with each byte in a separate TLS record. */
static enum tls_state announce_hello(uint32_t bytes)
{
    const uint8_t header[] = {1, (uint8_t)(bytes >> 16), (uint8_t)(bytes >> 8), (uint8_t)bytes};
    for (size_t i = 0; i < sizeof header; i++) {
        const uint8_t record[] = {TLS_FIRST_BYTE, 3, 3, 0, 1, header[i]};
        for (size_t j = 0; j < sizeof record; j++) tls_feed(far, bytes_make(record + j, 1));
    }
    return tls_handshake(far);
}

Test(tls, a_large_hello_is_refused_at_its_header)
{
    key_files_open(&far_files, SECRET_A);
    struct tls_trust *trust = credentials_trust_self(far_files.credentials);
    for (int is_retry = 0; is_retry <= 1; is_retry++) {
        for (uint32_t excess = 0; excess <= 1; excess++) {
            end_sessions();
            far = credentials_accept_client(far_files.credentials);
            /* Force a second ClientHello by offering a key share that the server does not
             * accept. */
            if (is_retry) {
                near = tls_connect(trust, NULL);
                cr_assert_eq(SSL_set1_groups_list(near->ssl, "P-384:X25519"), 1);
                cr_assert_eq(tls_handshake(near), TLS_HANDSHAKING);
                deliver(near, far);
                cr_assert_eq(tls_handshake(far), TLS_HANDSHAKING);
            }
            cr_assert_eq(announce_hello(TLS_HELLO_BYTES_MAX + excess),
                         excess > 0 ? TLS_FAILED : TLS_HANDSHAKING);
        }
        cr_assert_str_eq(tls_failure(far), "the ClientHello is too large");
    }
    tls_trust_destroy(trust);
}

Test(tls, a_recorded_or_damaged_hello_is_never_accepted)
{
    key_files_open(&near_files, SECRET_A);
    near = credentials_connect_peer(near_files.credentials);
    cr_assert_eq(tls_handshake(near), TLS_HANDSHAKING);
    struct buf *hello = tls_take_output(near);
    cr_assert_eq(LLVMFuzzerTestOneInput(hello->data, hello->count), 0);
    for (uint32_t i = 0; i < hello->count; i++) {
        hello->data[i] ^= 0x81;
        cr_assert_eq(LLVMFuzzerTestOneInput(hello->data, hello->count), 0);
        hello->data[i] ^= 0x81;
    }
    buf_release(hello);
}
