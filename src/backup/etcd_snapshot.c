/* etcd_snapshot.c - see etcd_snapshot.h.
 *
 * etcd orders its rows by revision, and a table by key. So that nothing has to be sorted, all keys
 * are written as parts of the snapshot's revision. No client can take that for the revision of
 * another value, because a key that was written at that revision has not changed since.
 *
 * A key with a TTL of its own needs a lease, and the leases must be in the order of their ids too.
 * Keys with about the same remaining time therefore share a lease, whose id is derived from that
 * time. There are few such leases, and a table lists its deadlines before its leases.
 */

#include "trilith/backup/etcd_snapshot.h"

#include <openssl/evp.h>

#include "trilith/backup/backup_file.h"
#include "trilith/base/alloc.h"
#include "trilith/base/strbuf.h"
#include "trilith/wire/lease.h"

constexpr raft_group DATA_GROUP = 1;

/* The id of a shared lease is this number plus its TTL. Trilith chooses only lower ids. */
constexpr uint64_t SHARED_LEASE_ID_BASE = 3 * LEASE_ID_FIRST;
/* The TTL of a shared lease is rounded up to this many significant bits, or by less than 1 %. */
constexpr uint32_t SHARED_TTL_BITS = 8;
constexpr uint32_t SHARED_LEASES_MAX = 64 << (SHARED_TTL_BITS - 1);

enum pass { PASS_GROUP_0, PASS_MEASURE, PASS_DATABASE, PASS_BACKUP };

struct etcd_snapshot {
    struct etcd_snapshot_state state;
    enum pass pass;
    bool is_secured;
    struct snapshot_info info; /* chunk 0 of the current group */
    struct strbuf group_0;     /* the chunks of group 0, each for read_block() */
    uint64_t backup_bytes;

    struct etcd_db_output db_output;
    struct etcd_db *db;
    uint32_t shared_count;
    uint32_t shared_added_count; /* the shared leases that the pass has added to `db` */
    uint64_t shared_ttls_s[SHARED_LEASES_MAX]; /* ascending */

    FILE *stream; /* appends to `output` */
    struct backup_writer *writer;
    struct strbuf output;
    EVP_MD_CTX *hash;
};

/* ---- the output ---- */

static bool append(void *context, struct bytes bytes)
{
    struct etcd_snapshot *snapshot = context;
    strbuf_add(&snapshot->output, bytes);
    return true;
}

static ssize_t append_from_stream(void *context, const char *data, size_t count)
{
    (void)append(context, bytes_make(data, count));
    return (ssize_t)count;
}

/* Returns the offset at which the backup ends. It is known after PASS_MEASURE. */
static uint64_t backup_end(const struct etcd_snapshot *snapshot)
{
    return etcd_db_bytes(snapshot->db) + sizeof(uint64_t) + snapshot->backup_bytes;
}

/* ---- etcd's database ---- */

static uint64_t shared_ttl_of(const struct etcd_snapshot *snapshot, uint64_t deadline_us)
{
    const uint64_t ttl_s = ttl_of_deadline(snapshot->info.state.lease_time_us, deadline_us);
    uint64_t step = 1;
    while (ttl_s / step >> SHARED_TTL_BITS != 0) step *= 2;
    return (ttl_s + step - 1) / step * step;
}

static bool add_row(struct etcd_snapshot *snapshot, struct bytes key, struct bytes row)
{
    struct row_header header;
    if (row_decode(row, true, &header) != TL_OK) return false;
    struct etcd_db_key added = {.key = key,
                                .value = row_value(row, &header),
                                .create_revision = header.create_revision,
                                .revision = snapshot->state.revision,
                                .version = header.version,
                                .lease = header.expiry.lease};
    if (header.expiry.deadline_us != 0)
        added.lease = SHARED_LEASE_ID_BASE + shared_ttl_of(snapshot, header.expiry.deadline_us);
    return etcd_db_add_key(snapshot->db, &added);
}

/* Records the shared lease that a deadline needs, if it is the deadline of a key. */
static bool note_deadline(struct etcd_snapshot *snapshot, struct bytes env_key)
{
    struct deadline deadline;
    if (!deadline_key_parse(env_key, &deadline)) return false;
    if (deadline.lease != 0) return true;

    const uint64_t ttl_s = shared_ttl_of(snapshot, deadline.time_us);
    const uint32_t count = snapshot->shared_count;
    if (count > 0 && snapshot->shared_ttls_s[count - 1] >= ttl_s) return true;
    TL_ASSERT(count < SHARED_LEASES_MAX);
    snapshot->shared_ttls_s[snapshot->shared_count++] = ttl_s;
    return true;
}

/* Adds the shared leases whose ids are below `id`. A lease that has that very id has come back from
 * an etcd with such a snapshot, so it has the right TTL, and takes the shared lease's place. */
static bool add_shared_leases(struct etcd_snapshot *snapshot, uint64_t id)
{
    for (; snapshot->shared_added_count < snapshot->shared_count; snapshot->shared_added_count++) {
        const uint64_t ttl_s = snapshot->shared_ttls_s[snapshot->shared_added_count];
        const uint64_t shared_id = SHARED_LEASE_ID_BASE + ttl_s;
        if (shared_id > id) break;
        if (shared_id < id && !etcd_db_add_lease(snapshot->db, shared_id, ttl_s)) return false;
    }
    return true;
}

/* Adds the item if it is a lease. A lease that has ended still has keys to delete. */
static bool add_lease(struct etcd_snapshot *snapshot, struct bytes env_key, struct bytes value)
{
    if (env_key.count > LEASE_KEY_BYTES) return true;
    struct lease lease;
    return lease_decode(env_key, value, &lease) == TL_OK && add_shared_leases(snapshot, lease.id) &&
           etcd_db_add_lease(snapshot->db, lease.id, lease.deadline_us != 0 ? lease.ttl_s : 1);
}

static bool add_item(struct etcd_snapshot *snapshot, struct bytes env_key, struct bytes value)
{
    switch (env_key.data[0]) {
    case ENV_KEY_ROW:
        return add_row(snapshot, bytes_skip(env_key, 1), value);
    case ENV_KEY_DEADLINE:
        return note_deadline(snapshot, env_key);
    case ENV_KEY_LEASE:
        return add_lease(snapshot, env_key, value);
    default:
        return true;
    }
}

static bool add_items(struct etcd_snapshot *snapshot, struct bytes source)
{
    struct snapshot_chunk chunk;
    if (snapshot_chunk_decode(source, &chunk) != TL_OK || !hash_equal(chunk.id, snapshot->info.id))
        return false;

    struct reader items = reader_make(chunk.payload);
    for (uint32_t i = 0; i < chunk.items_count; i++) {
        struct bytes env_key, value;
        if (!snapshot_item_read(&items, &env_key, &value) || !add_item(snapshot, env_key, value))
            return false;
    }
    return true;
}

/* etcd starts one revision after that of the keys. It accepts a watch that begins at the compacted
 * revision, which would report all keys as new, and none as deleted. */
static void begin_database(struct etcd_snapshot *snapshot)
{
    snapshot->state.revision = snapshot->info.state.revision;
    snapshot->db =
        etcd_db_create(&snapshot->db_output, snapshot->state.revision + 1, snapshot->is_secured);
}

static bool end_database_pass(struct etcd_snapshot *snapshot)
{
    if (!add_shared_leases(snapshot, UINT64_MAX)) return false;
    snapshot->shared_count = 0;
    snapshot->shared_added_count = 0;
    return etcd_db_end_pass(snapshot->db);
}

/* ---- the backup ---- */

static void keep_chunk(struct etcd_snapshot *snapshot, struct bytes chunk)
{
    uint8_t length[sizeof(uint32_t)];
    put_u32(length, (uint32_t)chunk.count);
    strbuf_add(&snapshot->group_0, bytes_make(length, sizeof length));
    strbuf_add(&snapshot->group_0, chunk);
}

/* Writes the length of the backup, its head and group 0. */
static bool begin_backup(struct etcd_snapshot *snapshot)
{
    uint8_t length[sizeof(uint64_t)];
    put_u64(length, snapshot->backup_bytes);
    strbuf_add(&snapshot->output, bytes_make(length, sizeof length));

    struct reader chunks = reader_make(strbuf_bytes(&snapshot->group_0));
    while (reader_left(&chunks) > 0) {
        if (backup_writer_add(snapshot->writer, read_block(&chunks)) != TL_OK) return false;
    }
    strbuf_clear(&snapshot->group_0);
    return true;
}

/* Writes the hash of the backup, and the zeros up to the end of a page. */
static bool end_backup(struct etcd_snapshot *snapshot)
{
    static const uint8_t zeros[ETCD_DB_PAGE_BYTES];
    if (backup_writer_finish(snapshot->writer) != TL_OK) return false;
    const uint64_t end = backup_end(snapshot);
    strbuf_add(&snapshot->output, bytes_make(zeros, etcd_snapshot_hashed_bytes(end) - end));
    snapshot->state.is_complete = true;
    return true;
}

/* ---- the passes ---- */

static bool use_chunk(struct etcd_snapshot *snapshot, struct bytes chunk)
{
    const bool is_first = snapshot->state.number == 0;
    if (is_first && snapshot->pass <= PASS_MEASURE) {
        if (snapshot_info_decode(chunk, &snapshot->info) != TL_OK) return false;
        snapshot->backup_bytes += backup_group_bytes(chunk, &snapshot->info);
        if (snapshot->pass == PASS_MEASURE) begin_database(snapshot);
    }

    if (snapshot->pass == PASS_BACKUP) return backup_writer_add(snapshot->writer, chunk) == TL_OK;
    if (snapshot->pass != PASS_GROUP_0) return is_first || add_items(snapshot, chunk);
    keep_chunk(snapshot, chunk);
    return true;
}

static bool end_pass(struct etcd_snapshot *snapshot)
{
    snapshot->state.group = DATA_GROUP;
    snapshot->state.number = 0;
    switch (snapshot->pass) {
    case PASS_GROUP_0:
        snapshot->pass = PASS_MEASURE;
        return true;
    case PASS_MEASURE:
        snapshot->pass = PASS_DATABASE;
        if (!end_database_pass(snapshot)) return false;
        snapshot->state.remaining_bytes = etcd_snapshot_hashed_bytes(backup_end(snapshot));
        return true;
    case PASS_DATABASE:
        snapshot->pass = PASS_BACKUP;
        return end_database_pass(snapshot) && begin_backup(snapshot);
    case PASS_BACKUP:
        break;
    }
    return end_backup(snapshot);
}

bool etcd_snapshot_add(struct etcd_snapshot *snapshot, struct bytes chunk, struct bytes *out_bytes)
{
    struct etcd_snapshot_state *state = &snapshot->state;
    TL_ASSERT(!state->is_complete);
    strbuf_cut(&snapshot->output, 0);
    if (!use_chunk(snapshot, chunk)) return false;
    if (++state->number == snapshot->info.chunks_count && !end_pass(snapshot)) return false;

    *out_bytes = strbuf_bytes(&snapshot->output);
    if (out_bytes->count > state->remaining_bytes) return false;
    state->remaining_bytes -= out_bytes->count;
    state->held_bytes = snapshot->group_0.capacity + snapshot->output.capacity;

    /* These functions of libcrypto fail only if memory is exhausted. */
    if (EVP_DigestUpdate(snapshot->hash, out_bytes->data, out_bytes->count) != 1) abort();
    if (!state->is_complete) return true;
    if (EVP_DigestFinal_ex(snapshot->hash, state->hash, NULL) != 1) abort();
    return state->remaining_bytes == 0;
}

/* ---- the writer ---- */

struct etcd_snapshot *etcd_snapshot_create(const struct store_id *cluster_id, uint64_t time_us,
                                           bool is_secured)
{
    struct etcd_snapshot *snapshot = xcalloc(1, sizeof *snapshot);
    snapshot->is_secured = is_secured;
    snapshot->backup_bytes = BACKUP_HEAD_BYTES + BACKUP_HASH_BYTES;
    snapshot->db_output = (struct etcd_db_output){.write = append,
                                                  .context = snapshot,
                                                  .label = is_secured ? ETCD_SNAPSHOT_SECURED_LABEL
                                                                      : ETCD_SNAPSHOT_OPEN_LABEL};

    snapshot->stream =
        fopencookie(snapshot, "w", (cookie_io_functions_t){.write = append_from_stream});
    snapshot->hash = EVP_MD_CTX_new();
    if (snapshot->stream == NULL || setvbuf(snapshot->stream, NULL, _IONBF, 0) != 0) abort();
    if (snapshot->hash == NULL || EVP_DigestInit_ex(snapshot->hash, EVP_sha256(), NULL) != 1)
        abort();

    struct backup_head head = {
        .cluster_id = *cluster_id, .time_us = time_us, .data_groups_count = 1};
    head.groups = backup_all_groups(&head);
    snapshot->writer = backup_writer_create(snapshot->stream, &head);
    return snapshot;
}

void etcd_snapshot_destroy(struct etcd_snapshot *snapshot)
{
    backup_writer_destroy(snapshot->writer);
    (void)fclose(snapshot->stream); /* It has no buffer. */
    etcd_db_destroy(snapshot->db);
    strbuf_clear(&snapshot->group_0);
    strbuf_clear(&snapshot->output);
    EVP_MD_CTX_free(snapshot->hash);
    free(snapshot);
}

const struct etcd_snapshot_state *etcd_snapshot_get_state(const struct etcd_snapshot *snapshot)
{
    return &snapshot->state;
}
