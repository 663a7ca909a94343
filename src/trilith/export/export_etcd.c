/* export_etcd.c - see export_etcd.h.
 *
 *   sort the keys and leases -> write the database -> compare the source's revision -> append the
 *   hash
 *
 * A snapshot of etcd is its database followed by the SHA-256 hash of that database.
 */

#include "export_etcd.h"

#include <inttypes.h>
#include <jansson.h>
#include <openssl/evp.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>

#include "../backup/backup.h"
#include "../source/etcd_client.h"
#include "disk_sort.h"
#include "trilith/backup/backup_merge.h"
#include "trilith/backup/etcd_db.h"
#include "trilith/base/size.h"
#include "trilith/wire/lease.h"

#define DATA_GROUP 1u
#define PAGE_BYTES_MIN 512
/* The first id of the leases that the export creates. Trilith chooses only lower ids. */
#define NEW_LEASE_ID_FIRST (2 * LEASE_ID_FIRST)
/* The defaults of etcd's --quota-backend-bytes and --max-request-bytes. */
#define ETCD_QUOTA_BYTES (UINT64_C(2) << 30)
#define ETCD_REQUEST_BYTES (1536u * 1024u)

/* The beginning of a key's record in the sort. The key and the value follow. */
struct key_head {
    uint64_t create_revision;
    uint64_t version;
    uint64_t lease;
    uint32_t key_bytes;
    uint32_t has_new_lease; /* 1 if the lease stands for the key's own TTL */
};

struct replaced_lease {
    uint64_t id;
    uint64_t new_id;
};

struct snapshot {
    struct backup_input input;
    const struct group_state *state; /* the state of the data group; zero until the group begins */
    struct disk_sort keys;           /* the keys by the revision of their last write */
    struct disk_sort leases;         /* the TTL of each lease by its id */
    struct strbuf replaced;          /* an array of struct replaced_lease, in the order of `id` */
    struct strbuf record;            /* a buffer for one record of `keys` */
    uint64_t new_leases_count;
    uint64_t leases_count;
    uint64_t renumbered_count; /* the leases that have a new id although they have not ended */
    uint64_t large_count;      /* the keys that exceed ETCD_REQUEST_BYTES with their value */
    uint64_t revision;
    bool is_secured; /* true if the backup shows that its data was secured */

    char cluster_id[HASH_TEXT_BYTES]; /* the label of the file */
    struct output_file output;
    struct etcd_db *db;
    struct progress progress;
    uint64_t added_count; /* the keys that the current pass has added to `db` */
    uint64_t bytes;
    EVP_MD_CTX *hash;
};

/* ---- reading the backup ---- */

static bool sort_lease(struct snapshot *snapshot, uint64_t id, uint64_t ttl_s)
{
    snapshot->leases_count++;
    return disk_sort_add_numbered(&snapshot->leases, id, bytes_make(&ttl_s, sizeof ttl_s));
}

static bool read_row(struct snapshot *snapshot, struct bytes key, struct bytes row)
{
    struct row_header header;
    enum tl_err err = row_decode(row, true, &header);
    TL_ASSERT(err == TL_OK); /* The reader of the backup has checked the row. */
    struct key_head head = {.create_revision = header.create_revision,
                            .version = header.version,
                            .lease = header.expiry.lease,
                            .key_bytes = (uint32_t)key.count,
                            .has_new_lease = header.expiry.deadline_us != 0};
    if (head.has_new_lease) {
        head.lease = NEW_LEASE_ID_FIRST + snapshot->new_leases_count++;
        uint64_t ttl_s = ttl_of_deadline(snapshot->state->lease_time_us, header.expiry.deadline_us);
        if (!sort_lease(snapshot, head.lease, ttl_s)) return false;
    }
    snapshot->large_count += key.count + header.value_bytes > ETCD_REQUEST_BYTES;

    strbuf_cut(&snapshot->record, 0);
    strbuf_add(&snapshot->record, bytes_make(&head, sizeof head));
    strbuf_add(&snapshot->record, key);
    strbuf_add(&snapshot->record, row_value(row, &header));
    return disk_sort_add_numbered(&snapshot->keys, header.revision,
                                  strbuf_bytes(&snapshot->record));
}

/* Returns whether a lease may keep its id. etcd 3.4 loads only ids from 0 to 2^63 - 2 when it
 * starts, and the keys of any other lease would never expire. */
static bool can_keep_id(const struct snapshot *snapshot, uint64_t id)
{
    const uint64_t new_ids_max = snapshot->state->rows_count + snapshot->state->leases_count;
    return id < INT64_MAX && (id < NEW_LEASE_ID_FIRST || id >= NEW_LEASE_ID_FIRST + new_ids_max);
}

/* Adds a lease with its whole TTL. etcd can store the remaining time too, but with its default
 * options every renewal would then grant only that time. */
static bool read_lease(struct snapshot *snapshot, const struct lease *lease)
{
    /* An ended lease still has keys to delete. It gets another id so that it cannot be renewed. */
    const bool has_ended = lease->deadline_us == 0;
    if (!has_ended && can_keep_id(snapshot, lease->id)) {
        return sort_lease(snapshot, lease->id, lease->ttl_s);
    }
    const struct replaced_lease replaced = {lease->id,
                                            NEW_LEASE_ID_FIRST + snapshot->new_leases_count++};
    strbuf_add(&snapshot->replaced, bytes_make(&replaced, sizeof replaced));
    snapshot->renumbered_count += !has_ended;
    return sort_lease(snapshot, replaced.new_id, has_ended ? 1 : lease->ttl_s);
}

/* Only a cluster with shards has intents, so the rows are final. */
static bool on_item(void *context, const struct backup_item *item)
{
    struct snapshot *snapshot = context;
    if (item->group != DATA_GROUP) {
        snapshot->is_secured |= backup_item_is_secured(item);
        backup_merge_note_item(&snapshot->input, item);
        return true;
    }
    if (item->env_key.data[0] == ENV_KEY_ROW) {
        return read_row(snapshot, bytes_skip(item->env_key, 1), item->value);
    }
    struct lease lease;
    return item->env_key.data[0] != ENV_KEY_LEASE ||
           lease_decode(item->env_key, item->value, &lease) != TL_OK ||
           read_lease(snapshot, &lease);
}

static bool refuse_shards(const char *name)
{
    return report_error("%s has shards, but etcd needs one revision for all keys; restore a backup "
                        "into a cluster without shards, and export that cluster",
                        name);
}

/* Reads the backup, unless it has shards or may lack keys. */
static bool read_backup(struct snapshot *snapshot)
{
    struct backup_input *input = &snapshot->input;
    const struct backup_summary *summary = backup_reader_summary(input->reader);
    if (summary->head.data_groups_count > 1) return refuse_shards(input->name);
    if (summary->head.is_partial || summary->head.groups != backup_all_groups(&summary->head)) {
        return report_error("%s is incomplete; restore it into a new cluster, and export that "
                            "cluster",
                            input->name);
    }

    snapshot->state = &summary->states[DATA_GROUP];
    if (!backup_input_read(input, "read", on_item, snapshot)) return false;
    return !input->is_restoring ||
           report_error("%s is from a cluster whose restore was not complete, so any key may be "
                        "missing",
                        input->name);
}

/* Returns the revision at which etcd begins, and below which it has no history.
 *
 * Even a current source gains one revision. etcd accepts a watch that starts at the compacted
 * revision, and would not report the deletions of that revision, which a backup lacks. */
static uint64_t choose_revision(const struct group_state *state, bool is_current)
{
    if (is_current) return state->revision + 1;
    /* A cluster assigns at most one revision in a microsecond; see sealed_revision(). */
    const uint64_t now_us = clock_wall_ns() / 1000u;
    return state->revision + 1 + RESTORE_REVISION_MARGIN + now_us - TL_MIN(state->time_us, now_us);
}

/* ---- writing the database ---- */

static int compare_replaced(const void *one, const void *other)
{
    const struct replaced_lease *a = one, *b = other;
    return (a->id > b->id) - (a->id < b->id);
}

/* Returns the id that a key's lease has in the snapshot, or 0 if the key has no lease. */
static uint64_t lease_of(const struct snapshot *snapshot, const struct key_head *head)
{
    const size_t count = snapshot->replaced.count / sizeof(struct replaced_lease);
    if (count == 0 || head->has_new_lease) return head->lease;
    const struct replaced_lease wanted = {.id = head->lease};
    const struct replaced_lease *found =
        bsearch(&wanted, snapshot->replaced.data, count, sizeof wanted, compare_replaced);
    return found != NULL ? found->new_id : head->lease;
}

static bool add_key(void *context, struct bytes sort_key, struct bytes record)
{
    struct snapshot *snapshot = context;
    struct key_head head;
    memcpy(&head, record.data, sizeof head);
    const struct etcd_db_key key = {.key = bytes_make(record.data + sizeof head, head.key_bytes),
                                    .value = bytes_skip(record, sizeof head + head.key_bytes),
                                    .create_revision = head.create_revision,
                                    .revision = get_u64_be(sort_key.data),
                                    .version = head.version,
                                    .lease = lease_of(snapshot, &head)};
    (void)progress_draw(&snapshot->progress, snapshot->added_count++, snapshot->state->rows_count);
    return etcd_db_add_key(snapshot->db, &key);
}

static bool add_lease(void *context, struct bytes id, struct bytes record)
{
    const struct snapshot *snapshot = context;
    uint64_t ttl_s;
    memcpy(&ttl_s, record.data, sizeof ttl_s);
    return etcd_db_add_lease(snapshot->db, get_u64_be(id.data), ttl_s);
}

/* Makes one of the database's two passes, with a progress bar that has the given title. */
static bool add_rows(struct snapshot *snapshot, const char *title)
{
    snapshot->added_count = 0;
    snapshot->progress = progress_begin(0, "%s", title);
    const bool has_keys = disk_sort_read(&snapshot->keys, add_key, snapshot);
    progress_clear(&snapshot->progress);
    return has_keys && disk_sort_read(&snapshot->leases, add_lease, snapshot) &&
           etcd_db_end_pass(snapshot->db);
}

static bool write_plain(struct snapshot *snapshot, struct bytes bytes)
{
    snapshot->bytes += bytes.count;
    if (fwrite(bytes.data, bytes.count, 1, snapshot->output.out) == 1) return true;
    progress_clear(&snapshot->progress);
    output_file_report(&snapshot->output);
    return false;
}

static bool write_hashed(void *context, struct bytes bytes)
{
    struct snapshot *snapshot = context;
    if (EVP_DigestUpdate(snapshot->hash, bytes.data, bytes.count) != 1) abort();
    return write_plain(snapshot, bytes);
}

static bool write_database(struct snapshot *snapshot)
{
    const struct etcd_db_output output = {
        .write = write_hashed, .context = snapshot, .label = snapshot->cluster_id};
    snapshot->db = etcd_db_create(&output, snapshot->revision, false);
    const bool is_written = add_rows(snapshot, "sort") && add_rows(snapshot, "write");
    etcd_db_destroy(TL_TAKE(&snapshot->db));
    return is_written;
}

/* ---- the running source ---- */

/* Returns whether the cluster is known to have shards. Its backup would show that too, but only
 * after all data has been copied. */
static bool has_shards(const struct cli *cli)
{
    struct trilith_response response;
    enum trilith_status status;
    json_t *cluster = cli_get_json(cli->client, "/v1/cluster", &response, &status);
    const bool is_sharded = cluster != NULL && document_is_sharded(cluster);
    trilith_response_clear(&response);
    json_decref(cluster);
    return is_sharded;
}

/* Reads the cluster's present revision, and returns an exit code. The question about a lease is the
 * linearizable read that a token may make if it has only the right `backup`. */
static int read_cluster_revision(const struct cli *cli, uint64_t *out_revision)
{
    struct trilith_response response;
    enum trilith_status status = trilith_request(cli->client, "POST", "/v3/lease/timetolive", "{}",
                                                 2, cli_json_headers, false, &response);
    int code;
    json_t *root = cli_parse_or_report(&response, status, "export", &code);
    *out_revision = strtoull(cli_json_text(json_object_get(root, "header"), "revision"), NULL, 10);
    json_decref(root);
    trilith_response_clear(&response);
    return code;
}

/* Reads the present revision of etcd, and returns an exit code. */
static int read_etcd_revision(const struct cli *cli, const char *url, uint64_t *out_revision)
{
    struct cli copy = *cli; /* The client loads its credentials again. */
    copy.credentials = NULL;
    struct etcd_client client;
    int code = etcd_client_open(&client, &copy, url);
    if (code == TRILITH_OK) {
        uint8_t key = 0;
        Etcd__RangeRequest request = ETCD__RANGE_REQUEST__INIT;
        request.key = (ProtobufCBinaryData){.len = 1, .data = &key};
        Etcd__RangeResponse *page = etcd_client_call(
            &client, "/etcdserverpb.KV/Range", &request.base, &etcd__range_response__descriptor);
        if (page == NULL) code = etcd_client_report(&client);
        if (page != NULL && page->header != NULL) *out_revision = (uint64_t)page->header->revision;
        etcd_free(page);
    }
    etcd_client_close(&client);
    trilith_credentials_destroy(copy.credentials);
    return code;
}

/* Fails if the running source has left the revision that was read, because etcd would lack the
 * later changes, and assign their revisions again. Returns an exit code. */
static int check_unchanged(const struct cli *cli, const struct source *source,
                           uint64_t read_revision)
{
    uint64_t revision = 0;
    int code = source->kind == SOURCE_ETCD ? read_etcd_revision(cli, source->name, &revision)
                                           : read_cluster_revision(cli, &revision);
    if (code != TRILITH_OK || revision == read_revision) return code;
    (void)report_error("keys were written or have expired during the export, from revision %" PRIu64
                       " to %" PRIu64 "; %s, and repeat the command",
                       read_revision, revision,
                       source->kind == SOURCE_ETCD ? "stop the programs that write"
                                                   : "run `trilith read-only on`");
    (void)report_error("to do without the later changes, save a backup, and export that file");
    return TRILITH_ERROR;
}

/* ---- the command ---- */

static void print_warnings(const struct snapshot *snapshot)
{
    if (snapshot->renumbered_count > 0) {
        report_warning("leases that have a new id, so that their holders cannot renew them: "
                       "%" PRIu64,
                       snapshot->renumbered_count);
    }
    if (snapshot->large_count > 0) {
        report_warning("values that etcd serves, but accepts again only with a higher "
                       "--max-request-bytes: %" PRIu64,
                       snapshot->large_count);
    }
    if (snapshot->bytes > ETCD_QUOTA_BYTES / 2) {
        report_warning("etcd refuses writes once its database exceeds --quota-backend-bytes, which "
                       "is 2 GiB by default");
    }
    report_warning("the snapshot has no users, so the restored etcd is open to every client until "
                   "you secure it");
}

/* Prints the summary on standard error, because standard output may carry the snapshot. */
static void print_summary(const struct snapshot *snapshot, enum cli_format format)
{
    const uint64_t keys_count = snapshot->state->rows_count;
    if (format == CLI_FORMAT_JSON) {
        (void)fprintf(stderr,
                      "{\"keys\":%" PRIu64 ",\"leases\":%" PRIu64 ",\"revision\":%" PRIu64
                      ",\"bytes\":%" PRIu64 "}\n",
                      keys_count, snapshot->leases_count, snapshot->revision, snapshot->bytes);
    } else {
        (void)fprintf(stderr,
                      "Exported %" PRIu64 " key%s and %" PRIu64 " lease%s (%s). etcd will start at "
                      "revision %" PRIu64 ".\n",
                      keys_count, keys_count == 1 ? "" : "s", snapshot->leases_count,
                      snapshot->leases_count == 1 ? "" : "s", size_text_of(snapshot->bytes).text,
                      snapshot->revision);
    }
}

/* Refuses secured data without --open, because a snapshot cannot contain tokens. */
static bool check_open(const struct snapshot *snapshot, const struct cli *cli,
                       const struct source *source)
{
    if (cli->options->allows_open) return true;
    bool is_secured = snapshot->is_secured || source->is_secured ||
                      (source->kind == SOURCE_CLUSTER && !cli_is_open(cli->client));
    return !is_secured ||
           report_error("the data was secured, but the snapshot would have no users, so etcd would "
                        "serve it to every client; add --open, and secure etcd before you open its "
                        "port");
}

/* Returns whether the snapshot is to continue the revisions of a running source. */
static bool is_source_current(const struct cli *cli, const struct source *source)
{
    if (source->kind != SOURCE_ETCD) return source->kind == SOURCE_CLUSTER;
    return !source->has_changed && !cli->options->sources.allows_changes;
}

/* Writes the whole snapshot to the open output, and returns an exit code. */
static int write_snapshot(struct snapshot *snapshot, const struct cli *cli,
                          const struct source *source)
{
    if (!read_backup(snapshot) || !check_open(snapshot, cli, source)) return TRILITH_ERROR;
    const bool is_current = is_source_current(cli, source);
    snapshot->revision = choose_revision(snapshot->state, is_current);
    store_id_format(&backup_reader_summary(snapshot->input.reader)->head.cluster_id,
                    snapshot->cluster_id);
    if (!write_database(snapshot)) return TRILITH_ERROR;

    /* etcd refuses a snapshot without its hash, so this check protects a pipe too. */
    int code = is_current ? check_unchanged(cli, source, snapshot->state->revision) : TRILITH_OK;
    if (code != TRILITH_OK) return code;

    uint8_t sum[EVP_MAX_MD_SIZE];
    unsigned sum_bytes;
    if (EVP_DigestFinal_ex(snapshot->hash, sum, &sum_bytes) != 1) abort();
    return write_plain(snapshot, bytes_make(sum, sum_bytes)) ? TRILITH_OK : TRILITH_ERROR;
}

/* Refuses to replace the database of a member of etcd, which begins like a snapshot. Unlike a
 * snapshot, it ends with a page instead of a hash. */
static bool check_not_database(const char *path)
{
    struct stat status;
    if (strcmp(path, "-") == 0 || stat(path, &status) != 0 || !S_ISREG(status.st_mode)) return true;
    return status.st_size == 0 || status.st_size % PAGE_BYTES_MIN != 0 ||
           report_error("%s exists, and is a database instead of a snapshot; name another file",
                        path);
}

/* Reads the cluster's id from a snapshot. A snapshot that etcd has written has none. */
static void identify_snapshot(FILE *in, char out_id[HASH_TEXT_BYTES])
{
    if (pread(fileno(in), out_id, HASH_TEXT_BYTES - 1, ETCD_DB_AT_LABEL) < 0) out_id[0] = '\0';
}

int export_etcd(struct cli *cli, struct source *source, const char *path)
{
    if (strcmp(path, "-") == 0 && isatty(STDOUT_FILENO) != 0) {
        (void)report_error("standard output is a terminal; expected a file or a pipe");
        return TRILITH_USAGE;
    }
    if (!check_not_database(path)) return TRILITH_USAGE;
    if (source->kind == SOURCE_CLUSTER && has_shards(cli)) {
        (void)refuse_shards(source->name);
        return TRILITH_ERROR;
    }

    struct snapshot snapshot = {.hash = EVP_MD_CTX_new()};
    if (snapshot.hash == NULL || EVP_DigestInit_ex(snapshot.hash, EVP_sha256(), NULL) != 1) abort();
    int code = source_open(cli, source, &snapshot.input);
    if (code == TRILITH_OK && !output_file_open(&snapshot.output, "export", path))
        code = TRILITH_ERROR;
    if (code == TRILITH_OK) code = write_snapshot(&snapshot, cli, source);
    if (code == TRILITH_OK &&
        !output_file_commit_of_cluster(&snapshot.output, snapshot.cluster_id, identify_snapshot)) {
        code = TRILITH_ERROR;
    }
    if (code == TRILITH_OK) {
        print_warnings(&snapshot);
        print_summary(&snapshot, cli->format);
    }

    output_file_discard(&snapshot.output);
    backup_input_close(&snapshot.input);
    EVP_MD_CTX_free(snapshot.hash);
    disk_sort_clear(&snapshot.keys);
    disk_sort_clear(&snapshot.leases);
    strbuf_clear(&snapshot.replaced);
    strbuf_clear(&snapshot.record);
    return code;
}
