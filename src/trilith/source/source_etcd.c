/* source_etcd.c - a running etcd as a source: converts its keys and leases into a backup.
 *
 *   read the keys at one revision -> read the leases -> list the users -> look for changes
 *   -> write the backup
 *
 * Nothing reaches the output before the last step, so a restore at the other end of a pipe does not
 * begin if a key exceeds a limit.
 */

#include <inttypes.h>
#include <stdlib.h>

#include "source.h"
#include "etcd_client.h"
#include "trilith/store/table_sums.h"
#include "trilith/wire/formats.h"
#include "trilith/wire/lease.h"
#include "trilith/wire/restore.h"

/* etcd limits a page only by its number of keys, and counts all remaining keys for each page. So
 * pages begin small, and grow while they are below PAGE_BYTES. */
#define QUIET_MS 1000u /* the shortest time in which etcd must not change */
#define PAGE_KEYS_FIRST 16
#define PAGE_KEYS_MAX 4096
#define PAGE_BYTES (4u * 1024u * 1024u)
#define REFUSALS_SHOWN_MAX 20u

struct conversion {
    struct etcd_client client;
    struct backup_spool *spool;
    struct progress progress;
    int code; /* the exit code if a step fails */
    uint64_t time_us;
    uint64_t cluster_id;
    int64_t revision;        /* the revision that is read; 0 before the first page */
    int64_t keys_total;      /* the number of keys that etcd has at that revision */
    int64_t keys_count;      /* the number of keys read so far */
    uint64_t refused_count;  /* the number of keys that exceed a limit */
    struct strbuf next;      /* the lowest key that may follow */
    struct strbuf lease_ids; /* an array of uint64_t, with duplicates */
    struct strbuf deferred;  /* an array of struct deferred_item */
    uint64_t begun_ms;       /* the start of the copy, on the monotonic clock */
    bool has_auth;           /* true if etcd requires logins */

    /* These fields describe etcd after the copy. */
    int64_t last_revision;
    int64_t last_keys_count;
    bool has_later_key; /* true if a key was written after `revision` */
};

/* A deadline, a lease or the attachment of a key. These items follow the rows in another order. */
struct deferred_item {
    struct buf *env_key;
    struct buf *value;
};

static bool fail_call(struct conversion *conversion)
{
    progress_clear(&conversion->progress);
    conversion->code = etcd_client_report(&conversion->client);
    return false;
}

static bool fail_response(const struct conversion *conversion, const char *reason)
{
    progress_clear(&conversion->progress);
    return report_error("a response of etcd is invalid: %s", reason);
}

/* ---- the items after the rows ---- */

static void defer_item(struct conversion *conversion, struct bytes env_key, struct bytes value)
{
    const struct deferred_item item = {buf_copy(env_key), buf_copy(value)};
    strbuf_add(&conversion->deferred, bytes_make(&item, sizeof item));
}

static void defer_index_item(struct conversion *conversion, struct bytes env_key)
{
    uint8_t value[INDEX_ITEM_BYTES];
    put_u64(value, env_key_checksum(env_key));
    defer_item(conversion, env_key, bytes_make(value, sizeof value));
}

static int compare_items(const void *one, const void *other)
{
    return bytes_compare(buf_bytes(((const struct deferred_item *)one)->env_key),
                         buf_bytes(((const struct deferred_item *)other)->env_key));
}

static bool add_deferred(struct conversion *conversion)
{
    struct deferred_item *items = (void *)conversion->deferred.data;
    size_t count = conversion->deferred.count / sizeof *items;
    if (count > 0) qsort(items, count, sizeof *items, compare_items);
    for (size_t i = 0; i < count; i++) {
        if (!backup_spool_add(conversion->spool, buf_bytes(items[i].env_key),
                              buf_bytes(items[i].value)))
            return false;
    }
    return backup_spool_end(conversion->spool);
}

static void clear_deferred(struct strbuf *deferred)
{
    struct deferred_item *items = (void *)deferred->data;
    for (size_t i = 0; i < deferred->count / sizeof *items; i++) {
        buf_release(items[i].env_key);
        buf_release(items[i].value);
    }
    strbuf_clear(deferred);
}

/* ---- keys ---- */

/* Returns whether the key and its value are within the limits, and reports them otherwise. */
static bool check_limits(struct conversion *conversion, struct bytes key, size_t value_bytes)
{
    bool is_long = key.count > KEY_BYTES_MAX;
    if (!is_long && value_bytes <= VALUE_BYTES_MAX) return true;
    if (++conversion->refused_count > REFUSALS_SHOWN_MAX) return false;
    uint8_t space[ENV_KEY_BYTES_MAX];
    char name[ITEM_TEXT_BYTES];
    struct bytes shown = bytes_make(key.data, TL_MIN(key.count, KEY_BYTES_MAX));
    progress_clear(&conversion->progress);
    return report_error("%s: the %s has %zu bytes; expected at most %u",
                        table_item_text(env_key_make(ENV_KEY_ROW, shown, space), name),
                        is_long ? "key" : "value", is_long ? key.count : value_bytes,
                        is_long ? KEY_BYTES_MAX : VALUE_BYTES_MAX);
}

static bool spool_row(struct backup_spool *spool, struct bytes key, struct bytes value,
                      struct row_header header)
{
    uint8_t space[ENV_KEY_BYTES_MAX];
    struct bytes env_key = env_key_make(ENV_KEY_ROW, key, space);
    header.value_bytes = (uint32_t)value.count;
    header.key_checksum = env_key_checksum(env_key);
    header.value_checksum = hash_checksum(value);

    struct buf *row = buf_create(row_bytes(&header));
    row_encode_head(&header, bytes_make(NULL, 0), row->data);
    row->count = ROW_HEADER_BYTES;
    write_bytes(row, value);
    bool is_added = backup_spool_add(spool, env_key, buf_bytes(row));
    buf_release(row);
    return is_added;
}

static bool add_row(struct conversion *conversion, struct bytes key, const Etcd__KeyValue *pair)
{
    uint8_t space[ENV_KEY_BYTES_MAX];
    const struct expiry expiry = {.lease = (uint64_t)pair->lease};
    if (expiry.lease != 0) {
        strbuf_add(&conversion->lease_ids, bytes_make(&expiry.lease, sizeof expiry.lease));
        defer_index_item(conversion, expiry_key_make(expiry, key, space));
    }

    const struct row_header header = {
        .time_us = conversion->time_us,
        .create_revision = (uint64_t)pair->create_revision,
        .revision = (uint64_t)pair->mod_revision,
        .version = (uint64_t)pair->version,
        .expiry = expiry,
    };
    return spool_row(conversion->spool, key, bytes_make(pair->value.data, pair->value.len), header);
}

/* Makes the next page begin after the key. Fails if the key is not in order. */
static bool advance(struct conversion *conversion, struct bytes key)
{
    if (bytes_compare(key, strbuf_bytes(&conversion->next)) < 0)
        return fail_response(conversion, "the keys are not in order");
    strbuf_cut(&conversion->next, 0);
    strbuf_add(&conversion->next, key);
    strbuf_add_byte(&conversion->next, 0);
    return true;
}

static bool convert_key(struct conversion *conversion, const Etcd__KeyValue *pair)
{
    struct bytes key = bytes_make(pair->key.data, pair->key.len);
    if (!advance(conversion, key)) return false;
    if (pair->create_revision < 1 || pair->mod_revision < pair->create_revision ||
        pair->mod_revision > conversion->revision || pair->version < 1 ||
        (uint64_t)pair->version >= SEAL_REVISION_LIMIT) {
        return fail_response(conversion, "a key has an impossible revision or version");
    }
    conversion->keys_count++;
    /* After a refusal, the remaining keys are read only to report all that exceed a limit. */
    if (!check_limits(conversion, key, pair->value.len) || conversion->refused_count > 0)
        return true;
    return add_row(conversion, key, pair);
}

static bool check_header(const struct conversion *conversion, const Etcd__Header *header)
{
    if (header == NULL || header->revision < 1 ||
        (uint64_t)header->revision >= SEAL_REVISION_LIMIT / 2) {
        return fail_response(conversion, "the revision is missing or not below 2^52");
    }
    return conversion->revision == 0 || header->cluster_id == conversion->cluster_id ||
           fail_response(conversion, "it is from another cluster than the first response");
}

static bool convert_page(struct conversion *conversion, const Etcd__RangeResponse *page)
{
    if (!check_header(conversion, page->header)) return false;
    if (conversion->revision == 0) {
        conversion->revision = page->header->revision;
        conversion->cluster_id = page->header->cluster_id;
        conversion->keys_total = page->count;
    }
    for (size_t i = 0; i < page->n_kvs; i++) {
        if (!convert_key(conversion, page->kvs[i])) return false;
    }
    if (page->more ? page->n_kvs == 0 || conversion->keys_count >= conversion->keys_total
                   : conversion->keys_count != conversion->keys_total) {
        return fail_response(conversion, "the pages do not have the announced number of keys");
    }
    return progress_draw(&conversion->progress, (uint64_t)conversion->keys_count,
                         (uint64_t)conversion->keys_total);
}

static Etcd__RangeResponse *call_range(struct conversion *conversion,
                                       const Etcd__RangeRequest *request)
{
    return etcd_client_call(&conversion->client, "/etcdserverpb.KV/Range", &request->base,
                            &etcd__range_response__descriptor);
}

/* Reads at most `limit` keys from conversion->next on. Revision 0 is the newest revision. */
static Etcd__RangeResponse *read_page(struct conversion *conversion, int64_t revision,
                                      int64_t limit, bool omits_values)
{
    uint8_t no_end = 0;
    Etcd__RangeRequest request = ETCD__RANGE_REQUEST__INIT;
    request.key =
        (ProtobufCBinaryData){.len = conversion->next.count, .data = conversion->next.data};
    request.range_end = (ProtobufCBinaryData){.len = 1, .data = &no_end};
    request.revision = revision;
    request.limit = limit;
    request.keys_only = omits_values;
    return call_range(conversion, &request);
}

static bool read_keys(struct conversion *conversion)
{
    const struct client_grpc_response *response = &conversion->client.response;
    strbuf_add_byte(&conversion->next, 0);

    conversion->begun_ms = clock_monotonic_ms();

    /* The first page fixes the revision, at which all later pages are read. */
    int64_t limit = PAGE_KEYS_FIRST;
    for (bool has_more = true; has_more;) {
        Etcd__RangeResponse *page = read_page(conversion, conversion->revision, limit, false);
        if (page == NULL) {
            /* A page may have exceeded the size limit of a message, so retry with fewer keys. */
            if (response->code != CLIENT_GRPC_EXHAUSTED || limit == 1) return fail_call(conversion);
            limit = TL_MIN(limit / 2, PAGE_KEYS_FIRST);
            continue;
        }

        bool is_converted = convert_page(conversion, page);
        has_more = page->more;
        etcd_free(page);
        if (!is_converted) return false;
        limit = response->message.count < PAGE_BYTES ? TL_MIN(2 * limit, PAGE_KEYS_MAX)
                                                     : TL_MAX(limit / 2, 1);
    }

    progress_clear(&conversion->progress);
    if (conversion->refused_count == 0) return true;
    return report_error("nothing was saved; keys that exceed a limit: %" PRIu64 "",
                        conversion->refused_count);
}

/* ---- leases ---- */

/* Reads a lease. If it has ended since the keys were read, it expires directly after a restore. */
static bool read_lease(struct conversion *conversion, uint64_t id)
{
    Etcd__TimeToLiveRequest request = ETCD__TIME_TO_LIVE_REQUEST__INIT;
    request.id = (int64_t)id;
    Etcd__TimeToLiveResponse *response =
        etcd_client_call(&conversion->client, "/etcdserverpb.Lease/LeaseTimeToLive", &request.base,
                         &etcd__time_to_live_response__descriptor);
    if (response == NULL) return fail_call(conversion);
    struct lease lease = {.id = id, .ttl_s = 1, .deadline_us = 1};
    if (response->grantedttl > 0 && response->ttl >= 0) {
        lease.ttl_s = TL_MIN((uint64_t)response->grantedttl, LEASE_TTL_S_MAX);
        /* etcd rounds the remaining time down, and a lease must not end early. */
        lease.deadline_us = deadline_of_ttl(0, TL_MIN((uint64_t)response->ttl + 1, lease.ttl_s));
    }
    etcd_free(response);

    uint8_t space[ENV_KEY_BYTES_MAX], value[LEASE_BYTES_MAX];
    const struct deadline deadline = {.time_us = lease.deadline_us, .lease = id};
    defer_index_item(conversion, deadline_key_make(&deadline, space));
    defer_item(conversion, lease_key_make(id, bytes_make(NULL, 0), space),
               lease_encode(&lease, value));
    return true;
}

static int compare_ids(const void *one, const void *other)
{
    return memcmp(one, other, sizeof(uint64_t));
}

/* Appends the ids of the leases that etcd lists to an array, and sorts the array. */
static bool list_leases(struct conversion *conversion, struct strbuf *ids)
{
    const Etcd__Empty request = ETCD__EMPTY__INIT;
    Etcd__LeasesResponse *list =
        etcd_client_call(&conversion->client, "/etcdserverpb.Lease/LeaseLeases", &request.base,
                         &etcd__leases_response__descriptor);
    if (list == NULL) return fail_call(conversion);
    for (size_t i = 0; i < list->n_leases; i++) {
        strbuf_add(ids, bytes_make(&list->leases[i]->id, sizeof(uint64_t)));
    }
    etcd_free(list);
    if (ids->count > 0)
        qsort(ids->data, ids->count / sizeof(uint64_t), sizeof(uint64_t), compare_ids);
    return true;
}

/* Reads the leases that etcd lists, and those that the keys name. */
static bool read_leases(struct conversion *conversion)
{
    if (!list_leases(conversion, &conversion->lease_ids)) return false;

    /* A lease may appear in etcd's list and with each of its keys. The duplicates are adjacent. */
    uint64_t *ids = (void *)conversion->lease_ids.data;
    size_t count = conversion->lease_ids.count / sizeof *ids;
    conversion->progress = progress_begin(0, "leases");
    for (size_t i = 0; i < count; i++) {
        if (ids[i] != (i > 0 ? ids[i - 1] : 0) && !read_lease(conversion, ids[i])) return false;
        (void)progress_draw(&conversion->progress, i, count);
    }
    progress_clear(&conversion->progress);
    return true;
}

/* ---- changes during the copy ---- */

/* The leases that have ended since their keys were read. */
struct ended_leases {
    int64_t count;
    int64_t keys_count;
};

/* Finds out whether a key is absent at the last revision. */
static bool read_is_absent(struct conversion *conversion, struct bytes key, bool *out_is_absent)
{
    Etcd__RangeRequest request = ETCD__RANGE_REQUEST__INIT;
    request.key = (ProtobufCBinaryData){.len = key.count, .data = (uint8_t *)(uintptr_t)key.data};
    request.revision = conversion->last_revision;
    request.count_only = true;
    Etcd__RangeResponse *response = call_range(conversion, &request);
    if (response == NULL) return fail_call(conversion);
    *out_is_absent = response->count == 0;
    etcd_free(response);
    return true;
}

/* Counts the leases with keys that had ended at the last revision. etcd's list is later than that
 * revision, so the first key of a lease that it lacks decides. */
static bool count_ended_leases(struct conversion *conversion, struct ended_leases *out_ended)
{
    struct strbuf listed = {};
    bool is_ok = list_leases(conversion, &listed), has_ended = false;
    *out_ended = (struct ended_leases){};

    /* The items are sorted, so the keys of a lease are adjacent. */
    const struct deferred_item *items = (void *)conversion->deferred.data;
    uint64_t previous_id = 0;
    for (size_t i = 0; is_ok && i < conversion->deferred.count / sizeof *items; i++) {
        uint64_t id;
        struct bytes key;
        if (!lease_key_parse(buf_bytes(items[i].env_key), &id, &key) || key.count == 0) continue;
        if (id != previous_id) {
            has_ended = listed.count == 0 || bsearch(&id, listed.data, listed.count / sizeof id,
                                                     sizeof id, compare_ids) == NULL;
            if (has_ended) is_ok = read_is_absent(conversion, key, &has_ended);
            out_ended->count += has_ended;
            previous_id = id;
        }
        out_ended->keys_count += has_ended;
    }
    strbuf_clear(&listed);
    return is_ok;
}

/* Reads the keys of the last revision without their values, until one is later than the copy. With
 * its own filter for that, etcd would load all keys at once. */
static bool find_later_key(struct conversion *conversion)
{
    for (bool has_more = true; has_more && !conversion->has_later_key;) {
        Etcd__RangeResponse *page =
            read_page(conversion, conversion->last_revision, PAGE_KEYS_MAX, true);
        if (page == NULL) return fail_call(conversion);
        bool is_valid = true;
        for (size_t i = 0; i < page->n_kvs && is_valid; i++) {
            const Etcd__KeyValue *pair = page->kvs[i];
            conversion->has_later_key |= pair->mod_revision > conversion->revision;
            is_valid = advance(conversion, bytes_make(pair->key.data, pair->key.len));
        }
        has_more = page->more && page->n_kvs > 0;
        etcd_free(page);
        if (!is_valid) return false;
    }
    return true;
}

static bool read_last_revision(struct conversion *conversion)
{
    strbuf_cut(&conversion->next, 0);
    strbuf_add_byte(&conversion->next, 0);
    Etcd__RangeResponse *page = read_page(conversion, 0, 1, true);
    if (page == NULL) return fail_call(conversion);
    bool is_valid = check_header(conversion, page->header);
    if (is_valid) {
        conversion->last_revision = page->header->revision;
        conversion->last_keys_count = page->count;
    }
    etcd_free(page);
    return is_valid;
}

/* Fails if anything but the end of leases has changed etcd since the first page. The end of a lease
 * deletes its keys in one revision, so these leases have to explain all later revisions and all
 * missing keys. A client may still have deleted such keys itself, and written others with them. */
static bool check_changes(struct conversion *conversion, bool allows_changes)
{
    /* A small copy would fit between two writes of a running client. */
    uint64_t elapsed_ms = clock_monotonic_ms() - conversion->begun_ms;
    if (!allows_changes && elapsed_ms < QUIET_MS) clock_sleep_ms((uint32_t)(QUIET_MS - elapsed_ms));
    if (!read_last_revision(conversion)) return false;
    if (conversion->last_revision == conversion->revision) return true;
    if (allows_changes) {
        report_warning("etcd was written to during the backup, which has revision %" PRId64
                       " and lacks the changes up to revision %" PRId64,
                       conversion->revision, conversion->last_revision);
        return true;
    }

    struct ended_leases ended;
    if (!count_ended_leases(conversion, &ended)) return false;
    bool is_explained = conversion->last_revision == conversion->revision + ended.count &&
                        conversion->last_keys_count == conversion->keys_total - ended.keys_count;
    if (is_explained && !find_later_key(conversion)) return false;
    return (is_explained && !conversion->has_later_key) ||
           report_error("a client has changed keys in etcd during the copy, between revisions "
                        "%" PRId64 " and %" PRId64 ", so nothing was saved; stop the programs that "
                        "write, or do without their changes with --allow-changes",
                        conversion->revision, conversion->last_revision);
}

/* ---- the backup ---- */

/* Writes group 0, which records only whether etcd requires logins. */
static bool write_group_0(const struct conversion *conversion, const struct group_state *state,
                          struct backup_output *output)
{
    const struct row_header header = {
        .time_us = conversion->time_us, .create_revision = 1, .revision = 1, .version = 1};
    struct backup_spool *spool = backup_spool_create(0);
    bool is_spooled = !conversion->has_auth ||
                      spool_row(spool, bytes_of(SOURCE_ETCD_AUTH_KEY), bytes_of("enabled"), header);
    bool is_written =
        is_spooled && backup_spool_end(spool) && backup_spool_write(spool, state, output);
    backup_spool_destroy(spool);
    return is_written;
}

/* Writes the backup of a cluster without shards. */
static bool write_groups(struct conversion *conversion, struct backup_output *output)
{
    struct backup_head head = {.data_groups_count = 1};
    head.groups = backup_all_groups(&head);
    put_u64_be(head.cluster_id.bytes, conversion->cluster_id);
    backup_output_begin(output, head);
    /* A restore of several files takes the state with the highest index. */
    struct group_state state = {.index = (uint64_t)conversion->revision,
                                .term = 1,
                                .time_us = conversion->time_us,
                                .revision = 1,
                                .formats = FORMATS_OLDEST};
    bool is_written = write_group_0(conversion, &state, output);
    state.revision = (uint64_t)conversion->revision;
    return is_written && backup_spool_write(conversion->spool, &state, output);
}

int source_etcd_save(struct cli *cli, struct source *source, struct backup_output *output)
{
    struct conversion conversion = {.spool = backup_spool_create(1),
                                    .progress = progress_begin(0, "keys"),
                                    .code = TRILITH_ERROR,
                                    .time_us = clock_wall_ns() / 1000u};

    int code = etcd_client_open(&conversion.client, cli, source->name);
    if (code == TRILITH_OK) {
        bool is_done =
            read_keys(&conversion) && read_leases(&conversion) && add_deferred(&conversion);
        if (is_done) {
            conversion.has_auth = etcd_users_describe(
                &conversion.client, cli->format == CLI_FORMAT_JSON, &output->details);
        }
        is_done = is_done && check_changes(&conversion, cli->options->sources.allows_changes) &&
                  write_groups(&conversion, output);
        if (!is_done) code = conversion.code;
        source->has_changed = conversion.last_revision != conversion.revision;
    }

    etcd_client_close(&conversion.client);
    backup_spool_destroy(conversion.spool);
    strbuf_clear(&conversion.next);
    strbuf_clear(&conversion.lease_ids);
    clear_deferred(&conversion.deferred);
    return code;
}
