/* fake_server.c - the real HTTP server on the fake node of the unit tests, for fuzz targets. */

#include "fake_server.h"

#include "trilith/base/log.h"

/* Replaces the injected fault "fail-process", which would end the fuzzer. */
void __wrap_fault_fail_process(struct pump *pump);
void __wrap_fault_fail_process(struct pump *pump)
{
    (void)pump;
}

static void open_server(struct fuzz_cluster *cluster)
{
    struct key_files files = {0};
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
}

void fake_server_prepare(struct fuzz_cluster *cluster)
{
    if (cluster->server == NULL) open_server(cluster);

    fake_reset();
    fake.inquiries = cluster->inquiries;
    fake.write_err = fake.change_err = fake.log_err = fake.leader_transfer_err = TL_ERR_UNKNOWN;
    fake.scan_keys[fake.scan_keys_count++] = bytes_of("k");
    fake_add_row("k", "value", 5);
    if (cluster->is_sharded) fake_shard();
}
