/* fake_server.c - the real HTTP server on the fake node of the unit tests, for fuzz targets. */

#include "fake_server.h"

#include <stdlib.h>

#include "src/http/exchange/exchange.h"
#include "trilith/base/log.h"

/* Replaces the injected fault "fail-process", which would end the fuzzer. */
void __wrap_fault_fail_process(struct pump *pump);
void __wrap_fault_fail_process(struct pump *pump)
{
    (void)pump;
}

/* ---- passwords ---- */

/* Replaces scrypt, which would take nearly all of the fuzzer's time. */
enum tl_err __wrap_password_hash_create(struct bytes password, struct password_hash *out_hash);
enum tl_err __wrap_password_hash_create(struct bytes password, struct password_hash *out_hash)
{
    memset(out_hash->salt, 0, sizeof out_hash->salt);
    sha256(&password, 1, out_hash->digest);
    return TL_OK;
}

enum tl_err __wrap_password_verify(struct bytes password, const struct password_hash *hash);
enum tl_err __wrap_password_verify(struct bytes password, const struct password_hash *hash)
{
    uint8_t digest[SHA256_BYTES];
    sha256(&password, 1, digest);
    return sha256_equal(digest, hash->digest) ? TL_OK : TL_ERR_DENIED;
}

static uv_work_t *queued_work; /* the job for the next fake_server_turn(), or NULL */

/* Replaces libuv's thread pool, so that an input always takes the same steps. */
int __wrap_uv_queue_work(uv_loop_t *loop, uv_work_t *work, uv_work_cb run,
                         uv_after_work_cb on_done);
int __wrap_uv_queue_work(uv_loop_t *loop, uv_work_t *work, uv_work_cb run, uv_after_work_cb on_done)
{
    (void)loop;
    TL_ASSERT(queued_work == NULL);
    work->work_cb = run;
    work->after_work_cb = on_done;
    queued_work = work;
    return 0;
}

static void add_access_rows(void)
{
    static const struct role role = {
        .id = 1, .grants_count = 1, .grants = {{RIGHT_WRITE, {(const uint8_t *)"k", 1}, false}}};
    struct token user = {.is_user = true, .is_certificate = true, .has_password = true};
    TL_ASSERT(password_hash_create(bytes_of("p"), &user.password) == TL_OK);
    TL_ASSERT(token_add_role(&user, bytes_of("r"), &role));
    fake.tokens[fake.tokens_count++] = (struct fake_token){"blocked/b", buf_create(0)};
    fake.tokens[fake.tokens_count++] = (struct fake_token){"role/r", role_encode(&role)};
    fake.tokens[fake.tokens_count++] = (struct fake_token){"token/u", token_encode(&user)};
}

/* ---- the server ---- */

static void open_server(struct fuzz_cluster *cluster)
{
    struct key_files files = {};
    log_configure(false, LOG_LEVEL_ERROR, NULL);
    if (cluster->secret_file != NULL) {
        key_files_open(&files, cluster->secret_file);
        tmpdir_destroy(files.dir);
    }

    const struct http_server_options options = {
        .version = "0.1.0",
        .listen_host = "127.0.0.1",
        .address = FAKE_ADDRESS,
        .request_timeout_ns = UINT64_C(60000000000),
        .value_bytes_max = 1024,
        .request_bytes_max = 2048,
        .txn_ops_max = TXN_LIST_MAX,
        .idempotency_records = 1000,
        .connections_max = 16,
        .held_bytes_max = 64 * 1024 * 1024,
        .has_fault_injection = true,
        .credentials = files.credentials,
        .allows_plain_http = true,
    };

    struct tl_fault fault;
    fake_reset();
    if (cluster->is_sharded) fake_shard();
    TL_ASSERT(uv_loop_init(&cluster->loop) == 0);
    enum tl_err err =
        http_server_open(&options, &cluster->loop, fake_pump(), &cluster->server, &fault);
    TL_ASSERT(err == TL_OK);
    cluster->inquiries = fake.inquiries;
    cluster->server->tokens.state = TOKENS_CONFIRMED; /* also for the first input */
}

void fake_server_prepare(struct fuzz_cluster *cluster)
{
    if (cluster->server == NULL) open_server(cluster);

    fake_reset();
    fake.inquiries = cluster->inquiries;
    fake.write_err = fake.change_err = fake.log_err = fake.leader_transfer_err = TL_ERR_UNKNOWN;
    fake.scan_keys[fake.scan_keys_count++] = bytes_of("k");
    fake_add_row("k", "value", 5);
    add_access_rows();
    if (cluster->is_sharded) fake_shard();
}

void fake_server_turn(void)
{
    fake_turn();
    uv_work_t *work = TL_TAKE(&queued_work);
    if (work == NULL) return;
    work->work_cb(work);
    work->after_work_cb(work, 0);
}

void fake_server_finish(struct fuzz_cluster *cluster)
{
    fake_server_turn();
    TL_ASSERT(cluster->server->exchanges_waiting_count == 0);
    free(TL_TAKE(&cluster->server->logins)); /* failed logins must not limit the next input */
    fake_clear();
}
