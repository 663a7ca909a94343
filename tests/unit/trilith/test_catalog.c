/* Tests of manifests, and of the decisions about a destination's files. */

#include <criterion/criterion.h>
#include <openssl/evp.h>
#include <time.h>

#include "archive/catalog.h"

#define HOUR 3600u
#define DAY (24u * HOUR)
#define NOW_MS (100ull * DAY * 1000u)

static struct catalog catalog;
static struct text text;

static void clear(void)
{
    catalog_clear(&catalog);
    text_clear(&text);
}

TestSuite(catalog, .timeout = 600, .fini = clear);

/* A file of a test. Its revision is its last index. */
struct stored {
    char label;      /* an upper-case letter for a backup, and a lower-case letter for a segment */
    uint32_t time_s; /* the time in the name, and that of the restore point */
    raft_index from, to;
    uint64_t gaps_count; /* the number of earlier timelines */
    bool lacks_point, is_missing, lacks_manifest, is_unsigned, has_run_id;
};

static struct catalog_file describe(struct stored stored, struct text *out_manifest)
{
    struct manifest manifest = {
        .bytes = (uint8_t)stored.label, /* The size identifies the file. */
        .span = {.groups_count = 2,
                 .timeline = 1 + stored.gaps_count,
                 .time_ms = stored.lacks_point ? 0 : stored.time_s * 1000ull,
                 .revision = stored.lacks_point ? 0 : stored.to,
                 .from = {stored.from, stored.from},
                 .to = {stored.to, stored.to}}};
    memset(manifest.sha256, 'a', sizeof manifest.sha256 - 1);
    size_t count = strftime(manifest.name, sizeof manifest.name, "%Y%m%dT%H%M%SZ-0000000000000000",
                            gmtime(&(time_t){stored.time_s}));
    bool is_segment = stored.label >= 'a';
    (void)snprintf(manifest.name + count, sizeof manifest.name - count, "%s.%s.zst",
                   is_segment || stored.has_run_id ? ".1" : "", is_segment ? "segment" : "backup");
    manifest_encode(&manifest,
                    stored.is_unsigned ? &(struct manifest_keys){.count = 0} : &catalog.keys,
                    out_manifest);
    struct catalog_file file;
    cr_assert(catalog_parse_name(bytes_of(manifest.name), &file));
    file.exists = !stored.is_missing;
    file.bytes = manifest.bytes;
    return file;
}

static void add(struct stored stored)
{
    text_clear(&text);
    struct catalog_file file = describe(stored, &text);
    struct bytes manifest = text_bytes(&text);
    catalog_add(&catalog, &file, stored.lacks_manifest ? NULL : &manifest);
}

#define BACKUP(letter, time, ...) \
    add((struct stored){.label = letter, .time_s = time, .to = __VA_ARGS__})
#define SEGMENT(letter, time, first, ...) BACKUP(letter, time, __VA_ARGS__, .from = first)

static const char *add_selected(void)
{
    for (size_t i = 0; i < catalog.count; i++) {
        if (catalog.files[i].is_selected) text_add_byte(&text, (uint8_t)catalog.files[i].bytes);
    }
    return text.count > 0 ? (const char *)text.data : "";
}

/* Returns the labels of the files that a restore needs, or its error. */
static const char *plan(struct catalog_target target)
{
    struct catalog_plan chosen;
    text_clear(&text);
    if (!catalog_plan(&catalog, &target, NOW_MS, &chosen, &text)) return (const char *)text.data;
    text_add_byte(&text, (uint8_t)chosen.backup->bytes);
    return add_selected();
}

static const char *until(uint32_t time_s)
{
    return plan((struct catalog_target){.time_ms = time_s * 1000ull});
}

static const char *expired(uint32_t hours, uint32_t days, uint32_t weeks)
{
    text_clear(&text);
    catalog_select_expired(&catalog, &(struct retention){hours, days, weeks}, NOW_MS);
    return add_selected();
}

static void expect_error(const char *result, const char *expected)
{
    cr_assert_not_null(strstr(result, expected), "%s", result);
}

static void use_new_key(void)
{
    manifest_keys_clear(&catalog.keys);
    EVP_PKEY *key = EVP_PKEY_Q_keygen(NULL, NULL, "ED25519");
    catalog.keys = (struct manifest_keys){.all = {key}, .count = 1, .signing = key};
}

Test(catalog, a_target_uses_the_newest_backup_before_it)
{
    BACKUP('A', 5, 5);
    SEGMENT('a', 10, 1, 10);
    SEGMENT('b', 20, 10, 20, .lacks_point = true);
    SEGMENT('c', 30, 20, 30);
    BACKUP('B', 45, 35); /* The time of a backup is the end of its upload. */
    SEGMENT('d', 40, 30, 40);
    SEGMENT('e', 50, 40, 50, .lacks_point = true);
    catalog_finish(&catalog);
    expect_error(until(4), "before the first restore point");
    cr_assert_str_eq(until(9), "A");
    cr_assert_str_eq(until(29), "Aa");
    cr_assert_str_eq(until(39), "Aabc");
    cr_assert_str_eq(until(41), "Bd");
    cr_assert_str_eq(until(0), "Bd");
    cr_assert_str_eq(plan((struct catalog_target){.revision = 5}), "A");
    cr_assert_str_eq(plan((struct catalog_target){.revision = 15}), "Aabc");
    cr_assert_str_eq(plan((struct catalog_target){.revision = 34}), "Aabcd");
    expect_error(plan((struct catalog_target){.revision = 41}), "nearest earlier revision is 40");
    cr_assert_eq(catalog_end(&catalog)->bytes, 'e');
    cr_assert(catalog_is_end_restorable(&catalog));
}

Test(catalog, a_missing_segment_ends_the_period)
{
    BACKUP('A', 5, 5);
    SEGMENT('a', 10, 5, 10);
    SEGMENT('c', 30, 20, 30);
    BACKUP('B', 35, 35);
    SEGMENT('e', 50, 40, 50);
    catalog_finish(&catalog);
    cr_assert_str_eq(until(10), "Aa");
    cr_assert_str_eq(
        until(31), "the requested time lies in a gap; the nearest earlier restore point is --until "
                   "1970-01-01T00:00:10.000Z; the nearest later restore point is --until "
                   "1970-01-01T00:00:35.000Z");
    expect_error(until(0), "lies after a gap");
    cr_assert_not(catalog_is_end_restorable(&catalog));
}

Test(catalog, a_lost_last_segment_is_noticed_and_archived_again)
{
    BACKUP('A', 5, 5);
    SEGMENT('a', 10, 5, 10);
    SEGMENT('b', 20, 10, 20, .is_missing = true);
    catalog_finish(&catalog);
    expect_error(until(0), "is missing");
    cr_assert_eq(catalog_end(&catalog)->bytes, 'a');
}

Test(catalog, other_files_replace_lost_files)
{
    BACKUP('A', 5, 5);
    SEGMENT('a', 10, 5, 10, .is_missing = true);
    SEGMENT('b', 12, 5, 12);
    BACKUP('B', 15, 15, .is_missing = true);
    SEGMENT('c', 20, 10, 20);
    SEGMENT('d', 30, 20, 30, .lacks_manifest = true);
    catalog_finish(&catalog);
    cr_assert_str_eq(until(0), "Abc");
    cr_assert_str_eq(expired(1, 0, 0), "");
}

Test(catalog, an_idle_cluster_has_no_gaps)
{
    BACKUP('A', 5, 5);
    BACKUP('B', 15, 5);
    catalog.files[1].manifest.span.to[0]++;
    catalog_finish(&catalog);
    cr_assert_str_eq(until(10), "A");
}

Test(catalog, the_newest_data_wins_over_the_clock)
{
    BACKUP('A', 8 * HOUR, 5);
    BACKUP('B', 10, 10);
    catalog_finish(&catalog);
    cr_assert_str_eq(until(0), "B");
    cr_assert_null(strchr(expired(0, 0, 0), 'B'));
}

Test(catalog, histories_are_not_mixed_after_the_disks_were_set_back)
{
    BACKUP('A', 5, 5);
    SEGMENT('a', 10, 5, 90);
    BACKUP('B', 20, 20, .gaps_count = 1);
    SEGMENT('b', 30, 15, 30, .gaps_count = 1);
    catalog_finish(&catalog);
    cr_assert_str_eq(until(0), "Bb");
    cr_assert_str_eq(until(10), "Aa");
    expect_error(until(11), "gap");
    cr_assert_eq(catalog_timeline_of(&catalog, &(struct log_span){.to = {30, 30}}), 2);
    cr_assert_eq(catalog_timeline_of(&catalog, &(struct log_span){.to = {31, 29}}), 3);
}

Test(catalog, a_backup_with_too_low_a_timeline_is_still_the_newest)
{
    BACKUP('A', 5, 5, .gaps_count = 3);
    BACKUP('B', 10, 10);
    catalog_finish(&catalog);
    cr_assert_str_eq(until(0), "B");
    cr_assert_str_eq(expired(0, 0, 0), "");
}

Test(catalog, a_backup_with_an_unknown_timeline_is_ordered_by_its_indexes)
{
    BACKUP('A', 8 * HOUR, 5);
    BACKUP('B', 10, 10);
    catalog.files[1].manifest.span.timeline = 0;
    catalog_finish(&catalog);
    cr_assert_str_eq(until(0), "B");
}

Test(catalog, backups_without_manifests_are_ordered_by_name)
{
    BACKUP('A', 5, 0, .lacks_manifest = true);
    BACKUP('B', 10, 0, .lacks_manifest = true);
    catalog_finish(&catalog);
    cr_assert_str_eq(until(0), "B");
    BACKUP('C', 101 * DAY, 0, .lacks_manifest = true);
    catalog_finish(&catalog);
    expect_error(until(0), "dated in the future");
    cr_assert_str_eq(expired(0, 0, 0), "A");
}

Test(catalog, unsigned_files_are_not_restored_and_displace_nothing, .init = use_new_key)
{
    BACKUP('A', 5, 5);
    BACKUP('B', HOUR, 10, .is_unsigned = true);
    BACKUP('C', 2 * HOUR, 20, .lacks_manifest = true);
    catalog_finish(&catalog);
    expect_error(until(0), "is not signed");
    for (size_t i = 0; i < 2; i++)
        expect_error(plan((struct catalog_target){.name = catalog.files[i].name}), "is not signed");
    cr_assert_str_eq(until(5), "A");
    cr_assert_str_eq(expired(1, 0, 0), "B");
}

Test(catalog, any_change_of_a_signed_manifest_is_detected, .init = use_new_key)
{
    (void)describe((struct stored){.label = 'A', .time_s = 5, .to = 5}, &text);
    struct manifest manifest;
    cr_assert_null(manifest_decode(text_bytes(&text), &catalog.keys, &manifest));
    for (size_t i = 0; i < text.count; i++) {
        bool is_accepted =
            manifest_decode(bytes_make(text.data, i), &catalog.keys, &manifest) == NULL;
        text.data[i] ^= 1;
        is_accepted |= manifest_decode(text_bytes(&text), &catalog.keys, &manifest) == NULL;
        text.data[i] ^= 1;
        if (is_accepted) cr_assert_fail("a cut or a change at %zu is accepted", i);
    }
    use_new_key();
    expect_error(manifest_decode(text_bytes(&text), &catalog.keys, &manifest), "configured key");
}

Test(catalog, the_retention_counts_hours_days_and_weeks_with_a_backup)
{
    BACKUP('A', 2 * DAY, 1);
    BACKUP('B', 3 * DAY, 2); /* a Sunday */
    BACKUP('C', 4 * DAY, 3);
    BACKUP('D', 6 * DAY, 4);
    BACKUP('E', 6 * DAY + 5 * HOUR, 5);
    BACKUP('F', 6 * DAY + 5 * HOUR + 1, 6);
    catalog_finish(&catalog);
    cr_assert_str_eq(expired(0, 0, 0), "ABCDE");
    cr_assert_str_eq(expired(2, 0, 0), "ABC");
    cr_assert_str_eq(expired(0, 2, 0), "ABDE");
    cr_assert_str_eq(expired(0, 0, 2), "ACDE");
}

Test(catalog, the_retention_keeps_the_period_and_its_first_backup)
{
    BACKUP('A', HOUR, 10);
    SEGMENT('a', HOUR + 10, 10, 15);
    BACKUP('B', 2 * HOUR, 20);
    SEGMENT('b', 2 * HOUR + 10, 15, 25);
    BACKUP('C', 3 * HOUR, 30);
    SEGMENT('c', 3 * HOUR + 10, 25, 35);
    catalog_finish(&catalog);
    cr_assert_str_eq(expired(2, 0, 0), "");
    cr_assert_str_eq(expired(1, 0, 0), "Aa");
    cr_assert_str_eq(expired(0, 0, 0), "AaBb");
}

Test(catalog, the_older_of_two_backups_of_one_second_expires)
{
    BACKUP('A', 5, 5);
    BACKUP('B', 5, 6, .has_run_id = true); /* This name sorts first. */
    catalog_finish(&catalog);
    cr_assert_str_eq(expired(0, 0, 0), "A");
}
