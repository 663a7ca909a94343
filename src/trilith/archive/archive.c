/* archive.c - the verb archive, whose actions are the steps of trilith-backup.
 *
 * That script moves files to and from the destination, and these actions make its decisions. Most
 * of them read a catalog from a local directory, which has:
 *
 *   files         a line "NAME BYTES" for each of the cluster's files; a name's last line counts
 *   manifests/    the manifests among these files
 *   signing-key   the private key for new manifests, if there is one
 *   public-keys   further keys that manifests may be signed with, if there are any
 */

#include <errno.h>
#include <inttypes.h>
#include <jansson.h>
#include <stdlib.h>
#include <unistd.h>

#include "../backup/backup.h"
#include "archiver.h"
#include "catalog.h"
#include "recovery.h"

#define WARNINGS_MAX 10u

static const struct manifest_keys no_keys;

static bool fail(const char *subject, const char *reason)
{
    (void)fprintf(stderr, "trilith: archive: %s: %s\n", subject, reason);
    return false;
}

static bool parse_number(const char *text, uint64_t most, uint64_t *out_number)
{
    *out_number = 0;
    return strcmp(text, "0") == 0 || cli_parse_positive(text, most, out_number) ||
           fail(text, "expected a whole number within the limits of trilith-backup(1)");
}

/* ---- reading the catalog ---- */

/* Opens a file of the catalog's directory. Returns NULL with errno set. */
static FILE *open_file(const struct cli *cli, const char *folder, const char *name)
{
    char path[PATH_MAX];
    (void)snprintf(path, sizeof path, "%s/%s%s", cli->args[1], folder, name);
    return fopen(path, "rbe");
}

static bool read_key_file(const struct cli *cli, struct catalog *catalog, bool is_signing)
{
    const char *setting = is_signing ? "BACKUP_SIGNING_KEY" : "BACKUP_PUBLIC_KEYS";
    FILE *in = open_file(cli, "", is_signing ? "signing-key" : "public-keys");
    if (in == NULL) return errno == ENOENT || fail(setting, strerror(errno));
    bool is_valid = manifest_keys_read(&catalog->keys, in, is_signing);
    (void)fclose(in);
    return is_valid ||
           fail(setting, is_signing ? "expected an Ed25519 private key in PEM, without a passphrase"
                                    : "expected up to 15 Ed25519 public keys in PEM");
}

static bool read_keys(const struct cli *cli, struct catalog *catalog)
{
    return read_key_file(cli, catalog, true) && read_key_file(cli, catalog, false);
}

/* Adds the file that has this name, or whose manifest has it. `sizes` is the listing. */
static void add_file(const struct cli *cli, struct catalog *catalog, const json_t *sizes,
                     const char *listed)
{
    const char *suffix = strrchr(listed, '.');
    bool is_manifest = suffix != NULL && strcmp(suffix, MANIFEST_SUFFIX) == 0;
    struct catalog_file file;
    if (!catalog_parse_name(is_manifest ? bytes_make(listed, (size_t)(suffix - listed))
                                        : bytes_of(listed),
                            &file)) {
        return;
    }
    file.exists = json_object_get(sizes, file.name) != NULL;
    file.bytes = cli_json_number(sizes, file.name);
    if (is_manifest && file.exists) return;
    char name[MANIFEST_NAME_BYTES + sizeof MANIFEST_SUFFIX];
    (void)snprintf(name, sizeof name, "%s" MANIFEST_SUFFIX, file.name);
    bool has_manifest = cli_json_number(sizes, name) > 0; /* A crash may leave an empty file. */
    FILE *in = has_manifest ? open_file(cli, "manifests/", name) : NULL;
    uint8_t content[MANIFEST_BYTES_MAX];
    struct bytes manifest = {content, in != NULL ? fread(content, 1, sizeof content, in) : 0};
    if (in != NULL) (void)fclose(in);
    catalog_add(catalog, &file, has_manifest ? &manifest : NULL);
}

/* Reads the listing and its manifests. Returns false with errno set if there is no listing. */
static bool read_files(const struct cli *cli, struct catalog *catalog)
{
    FILE *in = open_file(cli, "", "files");
    if (in == NULL) return false;
    json_t *sizes = json_object(), *size;
    char *line = NULL;
    for (size_t capacity = 0; getline(&line, &capacity, in) > 0;) {
        char *space = strchr(line, ' ');
        if (space == NULL) continue;
        *space = '\0';
        cli_json_put(sizes, line, json_integer(strtoll(space + 1, NULL, 10)));
    }
    free(line);
    bool is_ok = ferror(in) == 0;
    (void)fclose(in);
    const char *name;
    json_object_foreach(sizes, name, size) add_file(cli, catalog, sizes, name);
    json_decref(sizes);
    catalog_finish(catalog);
    return is_ok;
}

static bool read_catalog(const struct cli *cli, struct catalog *catalog)
{
    return read_keys(cli, catalog) &&
           (read_files(cli, catalog) || fail(cli->args[1], "expected a catalog of trilith-backup"));
}

/* Warns of the defective files with a time from `since_ms` on. */
static void print_defects(const struct catalog *catalog, uint64_t since_ms)
{
    size_t count = 0;
    for (size_t i = catalog->count; i-- > 0;) {
        const struct catalog_file *file = &catalog->files[i];
        if (file->defect == NULL || file->name_ms < since_ms || count++ >= WARNINGS_MAX) continue;
        (void)fprintf(stderr, "trilith: archive: warning: %s %s\n", file->name, file->defect);
    }
    if (count <= WARNINGS_MAX) return;
    (void)fprintf(stderr, "trilith: archive: warning: %zu more files cannot be used\n",
                  count - WARNINGS_MAX);
}

/* ---- describe and seal ---- */

static void print_manifest(const struct manifest *manifest, const struct manifest_keys *keys)
{
    struct text file = {.count = 0};
    manifest_encode(manifest, keys, &file);
    (void)fputs((const char *)file.data, stdout);
    text_clear(&file);
}

static bool describe_backup(struct log_span *span)
{
    struct backup_input input;
    bool is_ok = backup_input_open(&input, "archive", "-") &&
                 backup_input_read(&input, "verify", NULL, NULL);
    if (is_ok) {
        const struct backup_summary *summary = backup_reader_summary(input.reader);
        span->cluster_id = summary->head.cluster_id;
        span->groups_count = 1 + summary->head.data_groups_count;
        for (raft_group group = 0; group < span->groups_count; group++) {
            span->to[group] = summary->states[group].index;
            span->fingerprints[group] = segment_fingerprint(summary->states[group].chain_hash);
            if (group > 0) span->revision += summary->states[group].revision;
        }
    }
    backup_input_close(&input);
    return is_ok;
}

static bool describe_segment(struct log_span *span)
{
    struct segment segment;
    struct buf *content;
    const char *defect = segment_read(stdin, &segment, &content);
    if (defect == NULL && getchar() != EOF) defect = "more data follows the segment";
    *span = segment.span;
    buf_release(content);
    return defect == NULL || fail("standard input", defect);
}

static bool parse_name(const char *name, struct catalog_file *out_file)
{
    return catalog_parse_name(bytes_of(name), out_file) ||
           fail(name, "expected the name of a scheduled backup or of a segment");
}

static bool describe(struct cli *cli, struct catalog *catalog)
{
    (void)catalog;
    struct catalog_file file;
    struct manifest *manifest = &file.manifest;
    if (!parse_name(cli->args[1], &file)) return false;
    if (!(file.is_segment ? describe_segment : describe_backup)(&manifest->span)) return false;
    memcpy(manifest->name, file.name, sizeof file.name);
    memset(manifest->sha256, '0', sizeof manifest->sha256 - 1);
    print_manifest(manifest, &no_keys);
    return true;
}

static bool seal(struct cli *cli, struct catalog *catalog)
{
    uint8_t content[MANIFEST_BYTES_MAX], sum[BACKUP_HASH_BYTES];
    struct bytes description = {content, fread(content, 1, sizeof content, stdin)};
    struct manifest manifest;
    struct catalog_file file;
    if (manifest_decode(description, &no_keys, &manifest) != NULL)
        return fail("standard input", "expected the output of archive describe");
    if (!backup_parse_hex(bytes_of(cli->args[3]), sum, sizeof sum))
        return fail(cli->args[3], "expected a SHA-256 hash");
    memcpy(manifest.sha256, cli->args[3], sizeof manifest.sha256);
    if (!parse_name(manifest.name, &file) || !read_keys(cli, catalog) ||
        !parse_number(cli->args[2], RAFT_NUMBER_MAX, &manifest.bytes) ||
        !parse_number(cli->args[4], RAFT_NUMBER_MAX, &manifest.span.time_ms)) {
        return false;
    }
    /* A destination that cannot be listed still gets its backup. */
    if (!file.is_segment && read_files(cli, catalog))
        manifest.span.timeline = catalog_timeline_of(catalog, &manifest.span);
    print_manifest(&manifest, &catalog->keys);
    return true;
}

/* ---- follow, check and expire ---- */

static bool follow(struct cli *cli, struct catalog *catalog)
{
    uint64_t seconds;
    if (!parse_number(cli->args[2], UINT32_MAX, &seconds) || !read_catalog(cli, catalog))
        return false;
    const struct catalog_file *end = catalog_end(catalog);
    archiver_run(cli, &(struct archiver_options){.dir = cli->args[1],
                                                 .interval_ms = 1000u * seconds,
                                                 .end = end != NULL ? &end->manifest.span : NULL,
                                                 .timeline = catalog_timeline(catalog)});
    return false;
}

static bool check(struct cli *cli, struct catalog *catalog)
{
    if (!read_catalog(cli, catalog)) return false;
    (void)printf("%" PRIu64 " %s\n", catalog_timeline(catalog),
                 catalog_is_end_restorable(catalog) ? "restorable" : "needs-backup");
    return true;
}

/* Prints the name of a manifest only when its file is gone, because a file that cannot be deleted
 * must keep its manifest. */
static bool expire(struct cli *cli, struct catalog *catalog)
{
    uint64_t counts[3];
    for (size_t i = 0; i < TL_COUNT_OF(counts); i++) {
        if (!parse_number(cli->args[2 + i], UINT32_MAX, &counts[i])) return false;
    }
    if (!read_catalog(cli, catalog)) return false;
    const struct retention retention = {(uint32_t)counts[0], (uint32_t)counts[1],
                                        (uint32_t)counts[2]};
    catalog_select_expired(catalog, &retention, backup_time_us() / 1000u);
    for (size_t i = 0; i < catalog->count; i++) {
        const struct catalog_file *file = &catalog->files[i];
        if (file->is_selected)
            (void)printf("%s%s\n", file->name, file->exists ? "" : MANIFEST_SUFFIX);
    }
    return true;
}

/* ---- list ---- */

static void print_interval(const char *label, uint64_t from_ms, uint64_t to_ms)
{
    char from[CATALOG_TIME_TEXT_BYTES], to[CATALOG_TIME_TEXT_BYTES];
    catalog_format_time(from_ms, from);
    catalog_format_time(to_ms, to);
    (void)printf("%s: %s to %s\n", label, from, to);
}

static void print_periods(const struct catalog *catalog)
{
    const struct catalog_file *last = NULL;
    uint64_t begin_ms = UINT64_MAX, end_ms = 0;
    uint64_t lost_ms = 0; /* the time of the last restore point that no backup leads to */
    for (size_t i = 0; i < catalog->count; i++) {
        const struct catalog_file *file = &catalog->files[i];
        uint64_t time_ms = file->manifest.span.time_ms;
        if (time_ms != 0) lost_ms = catalog_is_restorable(file) ? 0 : time_ms;
        if (!catalog_is_restorable(file)) continue;
        if (last != NULL && !catalog_is_continuous(last, file)) {
            print_interval("Period", begin_ms, end_ms);
            print_interval("Gap", end_ms, time_ms);
            begin_ms = end_ms = time_ms;
        }
        begin_ms = TL_MIN(begin_ms, time_ms);
        end_ms = TL_MAX(end_ms, time_ms);
        last = file;
    }
    if (last != NULL) print_interval("Period", begin_ms, end_ms);
    if (last != NULL && lost_ms != 0) print_interval("Gap", end_ms, lost_ms);
}

static bool list(struct cli *cli, struct catalog *catalog)
{
    if (!read_catalog(cli, catalog)) return false;
    print_defects(catalog, 0);
    bool has_segments = false;
    for (size_t i = 0; i < catalog->count; i++) {
        const struct catalog_file *file = &catalog->files[i];
        has_segments |= file->is_segment;
        if (!file->is_segment && file->defect == NULL)
            (void)printf("%s %" PRIu64 "\n", file->name, file->bytes);
    }
    if (has_segments) print_periods(catalog);
    return true;
}

/* ---- plan and replay ---- */

static bool parse_target(const char *text, struct catalog_target *out_target)
{
    *out_target = (struct catalog_target){.name = NULL};
    if (strncmp(text, "name=", 5) == 0) out_target->name = text + 5;
    return out_target->name != NULL || strcmp(text, "newest") == 0 ||
           (strncmp(text, "time=", 5) == 0 &&
            cli_parse_positive(text + 5, RAFT_NUMBER_MAX, &out_target->time_ms)) ||
           (strncmp(text, "revision=", 9) == 0 &&
            cli_parse_positive(text + 9, RAFT_NUMBER_MAX, &out_target->revision)) ||
           fail(text, "expected newest, name=NAME, time=MILLISECONDS or revision=NUMBER");
}

static bool make_plan(const struct cli *cli, struct catalog *catalog,
                      struct catalog_target *out_target, struct catalog_plan *out_plan)
{
    if (!parse_target(cli->args[2], out_target) || !read_catalog(cli, catalog)) return false;
    struct text error = {.count = 0};
    if (catalog_plan(catalog, out_target, backup_time_us() / 1000u, out_plan, &error)) return true;
    print_defects(catalog, 0);
    (void)fprintf(stderr, "trilith: archive: %s\n", (const char *)error.data);
    text_clear(&error);
    return false;
}

static bool plan(struct cli *cli, struct catalog *catalog)
{
    struct catalog_target target;
    struct catalog_plan chosen;
    if (!make_plan(cli, catalog, &target, &chosen)) return false;
    print_defects(catalog, chosen.last->name_ms);
    (void)printf("%s %s\n", chosen.backup->name, chosen.backup->manifest.sha256);
    size_t count = 0;
    for (size_t i = 0; i < catalog->count; i++) {
        const struct catalog_file *file = &catalog->files[i];
        if (file->is_selected) (void)printf("%s %s\n", file->name, file->manifest.sha256);
        count += file->is_selected;
    }
    char point[CATALOG_TIME_TEXT_BYTES];
    const struct catalog_file *last = chosen.last;
    catalog_format_time(last->is_described ? last->manifest.span.time_ms : last->name_ms, point);
    if (target.revision != 0)
        (void)snprintf(point, sizeof point, "revision %" PRIu64, target.revision);
    (void)fprintf(stderr, "Restore point: %s from %s and %zu segment%s\n", point,
                  chosen.backup->name, count, count == 1 ? "" : "s");
    return true;
}

static bool apply_segments(const struct catalog *catalog, struct recovery *recovery)
{
    for (size_t i = 0; i < catalog->count; i++) {
        if (!catalog->files[i].is_selected) continue;
        struct segment segment;
        struct buf *content;
        const char *defect = segment_read(stdin, &segment, &content);
        if (defect == NULL && !recovery_apply(recovery, &segment)) defect = recovery->error;
        buf_release(content);
        if (defect != NULL) return fail(catalog->files[i].name, defect);
    }
    return true;
}

static bool replay(struct cli *cli, struct catalog *catalog)
{
    struct catalog_target target;
    struct catalog_plan chosen;
    if (!make_plan(cli, catalog, &target, &chosen)) return false;
    FILE *backup = fopen(cli->args[3], "rbe");
    if (backup == NULL) return fail(cli->args[3], strerror(errno));
    struct recovery recovery = {
        .dir = cli->args[1], .target = chosen.last->manifest.span, .revision = target.revision};
    bool is_ok = (recovery_load(&recovery, backup) || fail(chosen.backup->name, recovery.error)) &&
                 apply_segments(catalog, &recovery) &&
                 (recovery_write(&recovery, stdout) || fail(chosen.last->name, recovery.error));
    recovery_deinit(&recovery);
    (void)fclose(backup);
    return is_ok;
}

int cli_archive(struct cli *cli)
{
    static const struct {
        const char *name;
        bool (*run)(struct cli *cli, struct catalog *catalog);
    } actions[] = {{"describe", describe}, {"seal", seal}, {"follow", follow}, {"check", check},
                   {"expire", expire},     {"list", list}, {"plan", plan},     {"replay", replay}};
    struct catalog catalog = {.count = 0};
    bool is_ok = false;
    for (size_t i = 0; i < TL_COUNT_OF(actions); i++) {
        if (strcmp(actions[i].name, cli->args[0]) == 0) is_ok = actions[i].run(cli, &catalog);
    }
    catalog_clear(&catalog);
    return is_ok ? TRILITH_OK : TRILITH_ERROR;
}
