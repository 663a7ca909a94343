/* Tests of names and manifests, and of the decisions about a destination's files. */

#include <ctype.h>
#include <jansson.h>
#include <openssl/evp.h>

#include "catalog/plan.h"
#include "catalog/retention.h"
#include "tests/lib/unit.h"

#define HOUR 3600u
#define DAY (24u * HOUR)
#define CLUSTER "0000000000000000"
#define TOP CLUSTER "/1/"

/* The destination: the listing of each folder, and the content of each manifest. */
static json_t *folders, *manifests;
static uint32_t requests_count;
static uint32_t failing_request; /* the number of the request that fails, or 0 */

static struct manifest_keys keys;
static struct catalog catalog;
static struct plan plan;
static struct strbuf text;

static void create_destination(void)
{
    folders = json_object();
    manifests = json_object();
}

static void clear(void)
{
    plan_clear(&plan);
    catalog_close(&catalog);
    manifest_keys_clear(&keys);
    strbuf_clear(&text);
    json_decref(folders);
    json_decref(manifests);
}

TestSuite(catalog, .timeout = 600, .init = create_destination, .fini = clear);

static void use_new_key(void)
{
    manifest_keys_clear(&keys);
    keys.all[keys.count++] = keys.signing = EVP_PKEY_Q_keygen(NULL, NULL, "ED25519");
}

static json_t *listing_of(const char *folder)
{
    if (json_object_get(folders, folder) == NULL)
        json_object_set_new(folders, folder, json_object());
    return json_object_get(folders, folder);
}

static json_t *list(void *context, const char *folder)
{
    (void)context;
    return ++requests_count != failing_request ? json_incref(listing_of(folder)) : NULL;
}

static bool read_manifest(void *context, const char *path, size_t bytes, struct strbuf *out_content)
{
    (void)context;
    if (++requests_count == failing_request) return false;
    const json_t *content = json_object_get(manifests, basename(path));
    strbuf_add(out_content, bytes_make(json_string_value(content), bytes));
    return true;
}

static void open_catalog(void)
{
    requests_count = 0;
    catalog_open(&catalog, &(struct catalog_source){list, read_manifest, NULL, &keys}, CLUSTER, 1);
}

/* A file of a test. Its revision and its LSN are the last index of group 1. */
struct stored {
    char label; /* an upper-case letter for a backup, and a lower-case letter for a segment */
    uint32_t time_s;
    raft_index from, to;
    char parent; /* by default, the previous letter */
    uint32_t current_s;
    bool is_late, is_part, is_missing, lacks_manifest, is_unsigned;
};

static char paths[128][FILE_PATH_BYTES]; /* the path of each label */

static void store(struct stored file)
{
    static struct day_name day = {.day = UINT64_MAX};
    enum file_kind kind = file.is_part ? FILE_PART : file.is_late ? FILE_LATE_POINT : FILE_POINT;
    const struct file_name name = {.kind = isupper(file.label) ? FILE_BACKUP : kind,
                                   .time_ms = file.time_s * UINT64_C(1000),
                                   .lsn = file.to,
                                   .revision = file.is_part ? 0 : file.to,
                                   .id = (uint64_t)file.label,
                                   .parent =
                                       (uint64_t)(file.parent != 0 ? file.parent : file.label - 1),
                                   .from_lsn = file.from,
                                   .current_ms = file.current_s * UINT64_C(1000)};
    char folder[2 * FOLDER_NAME_BYTES] = TOP;
    if (name.kind != FILE_BACKUP) {
        if (day.day != file.time_s / DAY) day = (struct day_name){file.time_s / DAY, file.from};
        day_name_format(&day, folder + strlen(TOP));
        json_object_set_new(listing_of(TOP), folder + strlen(TOP), json_integer(0));
    }

    struct manifest manifest = {.bytes = 1,
                                .span = {.groups_count = 2,
                                         .time_ms = file.is_part ? 0 : name.time_ms,
                                         .revision = name.revision,
                                         .from = {0, file.from},
                                         .to = {0, file.to}}};
    memset(manifest.sha256, '0', sizeof manifest.sha256 - 1);
    char base[FILE_NAME_BYTES];
    file_name_format(&name, base);
    (void)snprintf(manifest.name, sizeof manifest.name, "%s%s", folder, base);
    memcpy(paths[(int)file.label], manifest.name, FILE_PATH_BYTES);
    if (!file.is_missing) json_object_set_new(listing_of(folder), base, json_integer(1));
    if (file.lacks_manifest) return;

    char key[FILE_PATH_BYTES];
    (void)snprintf(key, sizeof key, "%s" MANIFEST_SUFFIX, base);
    strbuf_clear(&text);
    manifest_encode(&manifest, file.is_unsigned ? &(struct manifest_keys){} : &keys, &text);
    json_object_set_new(listing_of(folder), key, json_integer((json_int_t)text.count));
    json_object_set_new(manifests, key, json_string((const char *)text.data));
}

#define BACKUP(letter, time, ...) store((struct stored){letter, time, .to = __VA_ARGS__})
#define SEGMENT(letter, time, first, ...) \
    store((struct stored){letter, time, first, .to = __VA_ARGS__})

/* Returns the labels of the target's plan, or "?" and the labels of the nearest restore points. */
static const char *choose(struct plan_target target)
{
    open_catalog();
    strbuf_clear(&text);
    if (plan_make(&plan, &catalog, &target)) {
        strbuf_add_byte(&text, (uint8_t)plan.backup->name.id);
        for (size_t i = 0; i < plan.segments.count; i++)
            strbuf_add_byte(&text, (uint8_t)plan.segments.all[i]->name.id);
        return (const char *)text.data;
    }

    size_t reason_bytes = plan.error.count;
    plan_add_nearest(&plan, &catalog, &target);
    strbuf_add_byte(&text, '?');
    for (uint8_t label = 'A'; label <= 'z'; label++) {
        const char *lines = (const char *)plan.error.data + reason_bytes;
        if (paths[label][0] != '\0' && strstr(lines, paths[label]) != NULL)
            strbuf_add_byte(&text, label);
    }
    return (const char *)text.data;
}

#define UNTIL(time_s) choose((struct plan_target){.time_ms = (time_s) * UINT64_C(1000)})
#define NEWEST choose((struct plan_target){})
#define NAMED(label) choose((struct plan_target){.path = paths[label]})
#define REVISION(number) choose((struct plan_target){.revision = (number)})

static void expect_at(int line, const char *actual, const char *expected)
{
    cr_expect_str_eq(actual, expected, "line %d: %s instead of %s", line, actual, expected);
}
#define EXPECT(actual, expected) expect_at(__LINE__, actual, expected)
#define EXPECT_REASON(phrase) cr_expect_not_null(strstr((const char *)plan.error.data, phrase))

/* Returns the labels of the files that the retention deletes, or "?" after a failure. */
static const char *expired(uint32_t hours_count, uint32_t days_count, uint32_t weeks_count)
{
    open_catalog();
    const struct retention retention = {hours_count, days_count, weeks_count};
    if (!retention_select_backups(&catalog, &retention) ||
        !retention_select_segments(&catalog, &retention))
        return "?";

    strbuf_clear(&text);
    const struct catalog_files *kinds[] = {&catalog.backups, &catalog.segments,
                                           &catalog.incomplete};
    for (size_t kind = 0; kind < TL_COUNT_OF(kinds); kind++) {
        for (size_t i = 0; i < kinds[kind]->count; i++) {
            const struct catalog_file *file = kinds[kind]->all[i];
            if (file->is_selected) strbuf_add_byte(&text, (uint8_t)file->name.id);
        }
    }
    return text.count > 0 ? (const char *)text.data : "";
}

/* Stores the backup A, and the restore points a and b at the times 1010 and 1020. */
static void begin(void)
{
    BACKUP('A', 1005, 5);
    SEGMENT('a', 1010, 5, 10);
    SEGMENT('b', 1020, 10, 20);
}

/* Stores a backup and a segment for each of `count` times. */
static void store_series(uint32_t count, uint32_t step_s)
{
    for (uint32_t i = 0; i < count; i++) {
        BACKUP((char)('A' + i), i * step_s + 1, 10 * i + 5);
        SEGMENT((char)('a' + i), i * step_s + 10, 10 * i, 10 * i + 10);
    }
}

/* ---- names and manifests ---- */

Test(catalog, only_exact_names_are_parsed)
{
    const char *valid =
        "20260105T143000.123Z-9-8-00000000000a-00000000000b-7-6.late.segment.zst.age";
    struct file_name name;
    cr_assert(file_name_parse(valid, &name));
    cr_assert(name.kind == FILE_LATE_POINT && name.is_encrypted && name.time_ms == 1767623400123);
    cr_assert(name.lsn == 9 && name.parent == 11 && name.from_lsn == 7 && name.current_ms == 6);
    for (int i = 0; i <= (int)strlen(valid); i++) {
        for (const char *extra = " +/\n"; *extra != '\0'; extra++) {
            char changed[FILE_NAME_BYTES];
            (void)snprintf(changed, sizeof changed, "%.*s%c%s", i, valid, *extra, valid + i);
            if (file_name_parse(changed, &name)) cr_assert_fail("%s is accepted", changed);
        }
    }
}

Test(catalog, any_change_of_a_signed_manifest_is_detected)
{
    use_new_key();
    BACKUP('A', 5, 5);
    struct manifest manifest;
    cr_assert_null(manifest_decode(strbuf_bytes(&text), &keys, &manifest));
    for (size_t i = 0; i < text.count; i++) {
        bool is_accepted = manifest_decode(bytes_make(text.data, i), &keys, &manifest) == NULL;
        text.data[i] ^= 1;
        is_accepted |= manifest_decode(strbuf_bytes(&text), &keys, &manifest) == NULL;
        text.data[i] ^= 1;
        if (is_accepted) cr_assert_fail("a cut or a change at %zu is accepted", i);
    }
    use_new_key();
    cr_assert_not_null(manifest_decode(strbuf_bytes(&text), &keys, &manifest));
}

/* ---- plans ---- */

Test(catalog, a_target_uses_the_newest_backup_before_it)
{
    begin();
    BACKUP('B', 1025, 25);
    EXPECT(NEWEST, "B");
    SEGMENT('c', 1027, 20, 27, .is_part = true);
    SEGMENT('d', 1030, 27, 30);
    EXPECT(NEWEST, "Bcd");
    EXPECT(UNTIL(1010), "Aa");
    EXPECT(UNTIL(1029), "Aab");
    EXPECT(UNTIL(1030), "Bcd");
    EXPECT(REVISION(24), "Aabcd");
    EXPECT(REVISION(25), "B");
    EXPECT(NAMED('b'), "Aab");
}

Test(catalog, a_target_outside_the_archive_is_refused)
{
    begin();
    EXPECT(UNTIL(1000), "?Aa");
    EXPECT(UNTIL(1021), "?Ab");
    EXPECT(UNTIL(9 * DAY), "?Ab");
    EXPECT(REVISION(4), "?A");
    EXPECT(REVISION(21), "?Ab");
}

Test(catalog, an_outage_is_covered_only_while_nothing_has_changed)
{
    begin();
    SEGMENT('c', 2000, 20, 30, .is_late = true, .current_s = 1500);
    SEGMENT('d', 3 * DAY, 30, 31, .current_s = 3 * DAY);
    EXPECT(UNTIL(1500), "Aab");
    EXPECT(UNTIL(1501), "?Abc");
    EXPECT(UNTIL(2 * DAY), "Aabc");
}

Test(catalog, entries_after_the_last_point_are_used_only_on_request)
{
    begin();
    SEGMENT('c', 1030, 20, 30, .is_part = true);
    EXPECT(NEWEST, "Aab");
    cr_expect(plan.has_later_entries);
    EXPECT(choose((struct plan_target){.has_all_entries = true}), "Aabc");
}

Test(catalog, the_entries_before_a_missing_part_can_be_named)
{
    begin();
    SEGMENT('c', 1030, 20, 30, .is_part = true);
    SEGMENT('d', 1040, 30, 40, .is_part = true, .is_missing = true);
    SEGMENT('e', 1050, 40, 50, .is_part = true);
    EXPECT(choose((struct plan_target){.has_all_entries = true}), "?Ac");
    EXPECT(choose((struct plan_target){.path = paths['c'], .has_all_entries = true}), "Aabc");
    EXPECT(NAMED('c'), "?Ab");
}

Test(catalog, a_missing_segment_ends_the_period)
{
    begin();
    SEGMENT('d', 1040, 30, 40, .current_s = 1035);
    EXPECT(NEWEST, "?Ab");
    BACKUP('B', 1045, 45);
    SEGMENT('e', 1050, 40, 50);
    EXPECT(NEWEST, "Be");
    EXPECT(UNTIL(1032), "?ABbe");
    EXPECT(UNTIL(1042), "?ABbe");
}

Test(catalog, a_lost_last_file_is_noticed)
{
    begin();
    SEGMENT('c', 1030, 20, 30, .is_missing = true);
    EXPECT(NEWEST, "?Ab");
    SEGMENT('d', 1040, 20, 40, .parent = 'b');
    EXPECT(NEWEST, "Aabd");
    BACKUP('B', 1045, 45, .is_missing = true);
    EXPECT(NEWEST, "?Ad");
    SEGMENT('e', 1050, 40, 50);
    EXPECT(NEWEST, "Aabde");
}

Test(catalog, a_time_that_the_clock_has_shown_twice_is_refused)
{
    begin();
    SEGMENT('c', 1012, 20, 30, .current_s = 1020);
    SEGMENT('d', 1022, 30, 40);
    SEGMENT('e', 1032, 40, 50);
    EXPECT(UNTIL(1015), "?Aabcd");
    EXPECT_REASON("clock");
    EXPECT(UNTIL(1011), "Aa");

    /* The clock stays in doubt for an hour. */
    SEGMENT('f', 1021 + HOUR, 50, 60, .is_late = true);
    EXPECT(UNTIL(1030), "?Abcde");
    EXPECT(UNTIL(1021 + HOUR), "Aabcdef");
}

Test(catalog, a_slow_clock_is_noticed_after_an_idle_time)
{
    begin();
    SEGMENT('c', 1100, 20, 30, .current_s = 1200);
    SEGMENT('d', 1400, 30, 31, .current_s = 1400);
    EXPECT(UNTIL(1150), "?Abcd");
}

Test(catalog, the_newest_data_wins_over_the_clock)
{
    begin();
    SEGMENT('c', 2 * DAY, 20, 30, .is_late = true);
    SEGMENT('d', 1040, 30, 40);
    EXPECT(NEWEST, "Aabcd");
}

Test(catalog, a_fork_needs_a_name)
{
    begin();
    SEGMENT('c', 1030, 20, 30);
    SEGMENT('x', 1035, 20, 90, .parent = 'b');
    EXPECT(NEWEST, "Aabx"); /* So far, this is a takeover. */
    SEGMENT('d', 1040, 30, 40);
    EXPECT(NEWEST, "?Adx");
    EXPECT_REASON("forked");
    EXPECT(UNTIL(1015), "Aa");
    EXPECT(UNTIL(1036), "?Acdx");
    EXPECT(REVISION(35), "?Abcdx");
    EXPECT(NAMED('d'), "Aabcd");
}

Test(catalog, only_an_intact_and_later_backup_ends_a_branch)
{
    use_new_key();
    begin();
    SEGMENT('c', 1030, 20, 30);
    SEGMENT('x', 1035, 20, 35, .parent = 'b');
    SEGMENT('d', 1040, 30, 40);
    SEGMENT('y', 1045, 35, 45);
    SEGMENT('e', 1060, 40, 60);
    BACKUP('B', 1046, 44);
    BACKUP('C', 1044, 46);
    BACKUP('D', 1047, 47, .is_unsigned = true);
    EXPECT(NEWEST, "?Cey");

    BACKUP('E', 1050, 50);
    EXPECT(NEWEST, "Ee");
    cr_expect_eq(catalog.segments.all[1]->next->name.id, 'c');
    EXPECT(UNTIL(1036), "Aabc");
    EXPECT(REVISION(35), "Aabcd");

    SEGMENT('z', 1055, 45, 49);
    EXPECT(NEWEST, "?Eez");
    cr_expect_eq(UNTIL(1031)[0], '?');
}

Test(catalog, the_backup_of_a_copy_is_not_taken_for_the_newest_state)
{
    begin();
    BACKUP('X', 1015, 90, .parent = 'A');
    EXPECT(NEWEST, "?Xb");
    BACKUP('B', 1025, 25);
    EXPECT(NEWEST, "?BXb");
    EXPECT_REASON("copies");
}

Test(catalog, unsigned_files_are_not_restored_and_prove_nothing)
{
    use_new_key();
    begin();
    SEGMENT('c', 2000, 20, 30, .current_s = 2000, .is_unsigned = true);
    BACKUP('B', 2005, 35, .lacks_manifest = true);
    EXPECT(NEWEST, "?Ab");
    EXPECT(UNTIL(1500), "?Ab");
    EXPECT(NAMED('B'), "?A");
    EXPECT_REASON("is not signed");
}

Test(catalog, old_segments_in_a_planted_folder_are_ignored)
{
    begin();
    json_object_set_new(listing_of(TOP), "19700101-999/", json_integer(0));
    json_object_set(folders, TOP "19700101-999/", listing_of(TOP "19700101-5/"));
    EXPECT(NEWEST, "Aab");
    cr_expect_eq(catalog.segments.count, 2);
}

Test(catalog, nothing_is_decided_after_a_failed_request)
{
    store_series(4, DAY);
    for (int decision = 0; decision < 4; decision++) {
        for (failing_request = 1;; failing_request++) {
            const char *result = decision == 0   ? NEWEST
                                 : decision == 1 ? UNTIL(2 * DAY + 11)
                                 : decision == 2 ? REVISION(22)
                                                 : expired(0, 0, 0);
            cr_assert_eq(result[0] == '?', requests_count >= failing_request);
            if (requests_count < failing_request) break;
        }
    }
}

/* ---- the retention ---- */

Test(catalog, the_retention_counts_hours_days_and_weeks_with_a_backup)
{
    /* The days 4, 11, 18 and 95 are Mondays. */
    const uint32_t times[] = {3 * DAY,
                              4 * DAY,
                              10 * DAY,
                              11 * DAY,
                              18 * DAY,
                              19 * DAY,
                              19 * DAY + 5 * HOUR,
                              19 * DAY + 5 * HOUR + 1,
                              95 * DAY};
    for (uint32_t i = 0; i < TL_COUNT_OF(times); i++) BACKUP((char)('A' + i), times[i], i + 1);
    EXPECT(expired(0, 0, 0), "ABCDEFGH");
    EXPECT(expired(2, 0, 0), "ABCDEF");
    EXPECT(expired(0, 3, 0), "ABCDFG");
    EXPECT(expired(0, 0, 4), "ABEFG");
}

Test(catalog, the_retention_keeps_the_period_and_its_first_backup)
{
    store_series(6, HOUR);
    EXPECT(expired(2, 0, 0), "ABab");
    EXPECT(expired(5, 0, 0), "");
}

Test(catalog, a_wrong_clock_expires_nothing)
{
    store_series(4, HOUR);
    for (uint32_t i = 4; i < 16; i++) {
        BACKUP((char)('A' + i), i * HOUR + (i % 3 != 0 ? 2 * DAY : 0), 10 * i);
        EXPECT(expired(24, 0, 0), "");
    }
}

Test(catalog, planted_backups_displace_nothing)
{
    use_new_key();
    for (uint32_t i = 0; i < 4; i++) BACKUP((char)('A' + i), (50 + i) * DAY, 10 * i + 10);
    for (uint32_t i = 0; i < 3; i++) {
        BACKUP((char)('P' + i), (10 + i) * DAY, 35 + i, .is_unsigned = true);
        BACKUP((char)('X' + i), (90 + i) * DAY, 90 + i, .is_unsigned = true);
    }
    BACKUP('S', 51 * DAY + 1, 21, .is_unsigned = true);
    cr_expect_null(strpbrk(expired(0, 3, 0), "BCD"));
    cr_expect_eq(text.data[0], 'A');
}

Test(catalog, only_uploads_that_have_never_ended_are_deleted_as_incomplete)
{
    BACKUP('A', 5, 5, .lacks_manifest = true);
    BACKUP('B', 10, 10);
    BACKUP('C', 15, 15, .lacks_manifest = true);
    SEGMENT('a', 20, 5, 20, .lacks_manifest = true);
    EXPECT(expired(0, 0, 0), "C");
}
