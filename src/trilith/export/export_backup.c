/* export_backup.c - see export_backup.h.
 *
 * The backup is read once, so it may be a pipe. Two kinds of rows depend on later items, and are
 * written at the end: those that an intent may write (restore_intents.h), and those with a lease.
 * Any number of rows may have a lease, so these rows wait in a temporary file.
 */

#include "export_backup.h"

#include <errno.h>
#include <jansson.h>
#include <stdlib.h>

#include "export_file.h"
#include "import_row.h"
#include "trilith/backup/restore_intents.h"

#include "trilith/base/utf8.h"
#include "trilith/wire/event.h"
#include "trilith/wire/lease.h"

struct lease_ttl {
    uint64_t id;
    uint64_t ttl_s; /* the time that the lease had left */
};

struct extraction {
    struct backup_input input;
    struct export_file file;
    struct event_filter range;
    uint8_t bound[KEY_BYTES_MAX]; /* the buffer for the end of `range` */
    struct restore_intents intents;
    struct strbuf leases; /* an array of struct lease_ttl */
    FILE *deferred;       /* the items that have a lease, as JSON; NULL before the first item */
    uint64_t deferred_count;
    bool has_failed;
};

/* ---- keys with a lease ---- */

static bool fail_temporary(void)
{
    (void)fprintf(stderr,
                  "trilith: export: temporary file: %s; TMPDIR must name a directory with free "
                  "space for the keys that have a lease\n",
                  strerror(errno));
    return false;
}

static bool defer_item(struct extraction *extraction, const json_t *item)
{
    if (extraction->deferred == NULL) extraction->deferred = output_file_create_unnamed();
    if (extraction->deferred == NULL || json_dumpf(item, extraction->deferred, JSON_COMPACT) != 0) {
        return fail_temporary();
    }
    extraction->deferred_count++;
    return true;
}

static int compare_leases(const void *one, const void *other)
{
    const struct lease_ttl *a = one, *b = other;
    return (a->id > b->id) - (a->id < b->id);
}

/* Writes the deferred items with the TTLs of their leases. */
static bool write_deferred(struct extraction *extraction)
{
    if (extraction->deferred == NULL) return true;
    if (fseeko(extraction->deferred, 0, SEEK_SET) != 0) return fail_temporary();

    void *leases = extraction->leases.data;
    const size_t size = sizeof(struct lease_ttl), count = extraction->leases.count / size;
    if (count > 0) qsort(leases, count, size, compare_leases);

    bool is_written = true;
    for (uint64_t i = 0; i < extraction->deferred_count && is_written; i++) {
        json_t *item =
            json_loadf(extraction->deferred, JSON_DISABLE_EOF_CHECK | JSON_ALLOW_NUL, NULL);
        if (item == NULL) return fail_temporary();
        const struct lease_ttl wanted = {.id = cli_json_number(item, "lease")};
        const struct lease_ttl *lease =
            count > 0 ? bsearch(&wanted, leases, count, size, compare_leases) : NULL;
        if (lease != NULL) cli_json_put(item, "ttl", json_integer((json_int_t)lease->ttl_s));
        is_written = export_file_add(&extraction->file, item);
        json_decref(item);
    }
    return is_written;
}

/* ---- items ---- */

static void add_row(void *context, struct bytes env_key, struct bytes row, uint64_t lease_time_us)
{
    struct extraction *extraction = context;
    struct bytes key = bytes_skip(env_key, 1);
    if (extraction->has_failed || !event_filter_has_key(&extraction->range, key)) return;

    struct row_header header;
    enum tl_err err = row_decode(row, true, &header);
    TL_ASSERT(err == TL_OK); /* The reader of the backup has checked the row. */
    json_t *item = json_object();
    cli_encode(item, "key", "key_encoding", key.data, key.count);
    const struct bytes value = row_value(row, &header);
    cli_encode(item, "value", "encoding", value.data, value.count);
    struct bytes type = row_content_type(row, &header);
    if (import_accepts_content_type(type) && utf8_is_valid(type)) {
        cli_json_put(item, "content_type", json_stringn((const char *)type.data, type.count));
    }

    if (header.expiry.deadline_us != 0) {
        uint64_t ttl_s = ttl_of_deadline(lease_time_us, header.expiry.deadline_us);
        cli_json_put(item, "ttl", json_integer((json_int_t)ttl_s));
    }

    if (header.expiry.lease != 0) {
        cli_json_put(item, "lease", json_integer((json_int_t)header.expiry.lease));
        extraction->has_failed = !defer_item(extraction, item);
    } else {
        extraction->has_failed = !export_file_add(&extraction->file, item);
    }
    json_decref(item);
}

static bool on_item(void *context, const struct backup_item *item)
{
    struct extraction *extraction = context;
    if (item->group == 0) return true; /* Its rows are tokens and members, not keys. */
    const struct group_state *state =
        &backup_reader_summary(extraction->input.reader)->states[item->group];

    uint8_t kind = item->env_key.data[0];
    if (kind == ENV_KEY_INTENT || kind == ENV_KEY_COMMIT) {
        restore_intents_add(&extraction->intents, item->env_key, item->value, state, false);
    }
    if (kind == ENV_KEY_ROW &&
        !restore_intents_keep_row(&extraction->intents, item->env_key, item->value)) {
        add_row(extraction, item->env_key, item->value, state->lease_time_us);
    }

    struct lease lease;
    if (kind == ENV_KEY_LEASE && lease_decode(item->env_key, item->value, &lease) == TL_OK) {
        const struct lease_ttl ttl = {lease.id,
                                      ttl_of_deadline(state->lease_time_us, lease.deadline_us)};
        strbuf_add(&extraction->leases, bytes_make(&ttl, sizeof ttl));
    }
    return !extraction->has_failed;
}

/* ---- the command ---- */

/* Returns whether the items that a salvage has skipped may affect the exported keys. */
static bool is_affected_by(const struct extraction *extraction, const struct key_range *skipped)
{
    uint8_t kind = skipped->start->data[0];
    if (kind == ENV_KEY_LEASE) return extraction->deferred_count > 0;
    if (kind != ENV_KEY_ROW) return kind == ENV_KEY_INTENT || kind == ENV_KEY_COMMIT;
    const struct event_filter *range = &extraction->range;
    uint8_t buffer[ENV_KEY_BYTES_MAX];
    struct bytes start = env_key_make(ENV_KEY_ROW, range->start, buffer);
    return bytes_compare(start, buf_bytes(skipped->end)) < 0 &&
           (range->end.count == 0 ||
            bytes_compare(bytes_skip(buf_bytes(skipped->start), 1), range->end) < 0);
}

/* Returns the set of tablets whose exported keys may be missing or outdated. */
static uint32_t find_missing(const struct extraction *extraction)
{
    const struct backup_summary *summary = backup_reader_summary(extraction->input.reader);
    uint32_t missing = ~summary->head.groups | summary->losses.truncated;
    for (raft_group group = 1; group < BACKUP_GROUPS_MAX; group++) {
        const struct key_ranges *skipped = &summary->losses.skipped[group];
        for (uint32_t i = 0; i < skipped->count; i++) {
            if (is_affected_by(extraction, &skipped->all[i])) missing |= 1u << group;
        }
    }
    return missing & backup_all_groups(&summary->head) & ~1u;
}

static bool write_keys(struct extraction *extraction)
{
    if (!backup_input_read(&extraction->input, "export", on_item, extraction)) return false;
    restore_intents_end(&extraction->intents, add_row, extraction);
    extraction->file.missing = find_missing(extraction);
    return !extraction->has_failed && write_deferred(extraction);
}

int export_backup(struct cli *cli, struct source *source, const char *path)
{
    const struct trilith_range range = cli_range(cli);
    if (range.prefix_bytes > KEY_BYTES_MAX || range.start_bytes > KEY_BYTES_MAX ||
        range.end_bytes > KEY_BYTES_MAX) {
        (void)fprintf(stderr,
                      "trilith: export: --prefix, --start and --end take at most %u bytes\n",
                      KEY_BYTES_MAX);
        return TRILITH_USAGE;
    }

    struct extraction extraction = {.file = {.format = cli->format}};
    event_filter_set_range(&extraction.range, bytes_make(range.prefix, range.prefix_bytes),
                           bytes_make(range.start, range.start_bytes),
                           bytes_make(range.end, range.end_bytes), extraction.bound);

    int code = source_open(cli, source, &extraction.input);
    if (code == TRILITH_OK && !output_file_open(&extraction.file.output, "export", path))
        code = TRILITH_ERROR;
    if (code == TRILITH_OK) {
        const struct backup_head *head = &backup_reader_summary(extraction.input.reader)->head;
        extraction.file.tablets_count = head->data_groups_count;
        store_id_format(&head->cluster_id, extraction.file.cluster_id);
        code =
            export_file_end(&extraction.file, write_keys(&extraction) ? TRILITH_OK : TRILITH_ERROR);
    }

    if (extraction.deferred != NULL) (void)fclose(extraction.deferred);
    strbuf_clear(&extraction.leases);
    restore_intents_clear(&extraction.intents);
    backup_input_close(&extraction.input);
    return code;
}
