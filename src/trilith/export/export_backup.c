/* export_backup.c - see export_backup.h.
 *
 * The backup is read once, so it may be a pipe. Two kinds of rows depend on later items, and are
 * written at the end: those that an intent may write (restore_intents.h), and those with a lease.
 * Any number of rows may have a lease, so these rows wait in a temporary file.
 */

#include "export_backup.h"

#include <errno.h>
#include <stdlib.h>

#include "../common/report.h"
#include "export_file.h"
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
    FILE *deferred;       /* the rows that have a lease; NULL before the first row */
    uint64_t deferred_count;
    bool has_failed;
};

static struct row_header header_of(struct bytes row)
{
    struct row_header header;
    enum tl_err err = row_decode(row, true, &header);
    TL_ASSERT(err == TL_OK); /* The reader of the backup has checked the row. */
    return header;
}

static bool write_row(struct extraction *extraction, struct bytes key, struct bytes row,
                      uint64_t ttl_s)
{
    const struct row_header header = header_of(row);
    const struct bytes value = row_value(row, &header), type = row_content_type(row, &header);
    char type_text[CONTENT_TYPE_BYTES_MAX + 1] = "";
    if (cli_accepts_content_type(type) && utf8_is_valid(type))
        memcpy(type_text, type.data, type.count);

    const struct trilith_item item = {(const char *)key.data,
                                      key.count,
                                      (const char *)value.data,
                                      value.count,
                                      type_text,
                                      .ttl_s = ttl_s,
                                      .lease = header.expiry.lease};
    return export_file_add(&extraction->file, &item);
}

/* ---- keys with a lease ---- */

static bool fail_temporary(void)
{
    return report_error("temporary file: %s; TMPDIR must name a directory with free space for the "
                        "keys that have a lease",
                        strerror(errno));
}

/* Saves the sizes of a key and its row, and then both. */
static bool defer_row(struct extraction *extraction, struct bytes key, struct bytes row)
{
    if (extraction->deferred == NULL) extraction->deferred = output_file_create_unnamed();
    FILE *file = extraction->deferred;
    const size_t sizes[] = {key.count, row.count};
    extraction->deferred_count++;
    return (file != NULL && fwrite(sizes, sizeof sizes, 1, file) == 1 &&
            fwrite(key.data, key.count, 1, file) == 1 &&
            fwrite(row.data, row.count, 1, file) == 1) ||
           fail_temporary();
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
        size_t sizes[2];
        if (fread(sizes, sizeof sizes, 1, extraction->deferred) != 1) return fail_temporary();
        struct buf *saved = buf_create(sizes[0] + sizes[1]);
        is_written = fread(saved->data, sizes[0] + sizes[1], 1, extraction->deferred) == 1 ||
                     fail_temporary();
        if (is_written) {
            const struct bytes row = bytes_make(saved->data + sizes[0], sizes[1]);
            const struct lease_ttl wanted = {.id = header_of(row).expiry.lease};
            const struct lease_ttl *lease =
                count > 0 ? bsearch(&wanted, leases, count, size, compare_leases) : NULL;
            is_written = write_row(extraction, bytes_make(saved->data, sizes[0]), row,
                                   lease != NULL ? lease->ttl_s : 0);
        }
        buf_release(saved);
    }
    return is_written;
}

/* ---- items ---- */

static void add_row(void *context, struct bytes env_key, struct bytes row, uint64_t lease_time_us)
{
    struct extraction *extraction = context;
    struct bytes key = bytes_skip(env_key, 1);
    if (extraction->has_failed || !event_filter_has_key(&extraction->range, key)) return;

    const struct expiry expiry = header_of(row).expiry;
    uint64_t ttl_s =
        expiry.deadline_us != 0 ? ttl_of_deadline(lease_time_us, expiry.deadline_us) : 0;
    extraction->has_failed = !(expiry.lease != 0 ? defer_row(extraction, key, row)
                                                 : write_row(extraction, key, row, ttl_s));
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
        return report_exit(TRILITH_USAGE, "--prefix, --start and --end take at most %u bytes",
                           KEY_BYTES_MAX);
    }

    struct extraction extraction = {.file = {.cli = cli}};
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
