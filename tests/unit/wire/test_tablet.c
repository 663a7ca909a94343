/* Tests that a key maps to the same tablet (a partition with its own Raft group) on every node and
 * in every version. */

#include <stdio.h>

#include "tests/lib/unit.h"
#include "trilith/wire/tablet.h"

static raft_group tablet_of(const char *key)
{
    return tablet_of_key(bytes_of(key));
}

/* These key-to-tablet test vectors must never change, because stored rows stay in the tablet that
 * they were written to. */
Test(tablet, keys_have_fixed_tablets)
{
    static const struct {
        const char *key;
        raft_group tablet;
    } fixed[] = {{"a", 22},    {"key0", 21}, {"key1", 16},        {"key599", 1}, {"stone", 10},
                 {"user7", 8}, {"a/b", 7},   {"{user7}/mail", 8}, {"{}x", 5},    {"\xff", 21}};
    for (size_t i = 0; i < TL_COUNT_OF(fixed); i++) {
        cr_assert_eq(tablet_of(fixed[i].key), fixed[i].tablet, "\"%s\" is in tablet %u",
                     fixed[i].key, tablet_of(fixed[i].key));
    }
}

Test(tablet, keys_with_one_tag_are_together)
{
    raft_group user = tablet_of("user7");
    cr_assert_eq(tablet_of("{user7}"), user);
    cr_assert_eq(tablet_of("{user7}/mail"), user);
    cr_assert_eq(tablet_of("mail/{user7}/{other}"), user, "the first tag counts");
    cr_assert_eq(tablet_of("}{user7}"), user);
    cr_assert_eq(tablet_of("{{user7}}"), tablet_of("{user7"), "up to the next brace");
}

/* Asserts that keys of the given format have no hash tag, by checking that different suffixes lead
 * to different tablets. */
static void expect_no_tag(const char *format)
{
    uint32_t others_count = 0;
    char key[32];
    (void)snprintf(key, sizeof key, format, 0);
    raft_group first = tablet_of(key);
    for (int i = 1; i < 64; i++) {
        (void)snprintf(key, sizeof key, format, i);
        others_count += tablet_of(key) != first;
    }
    cr_assert_gt(others_count, 0, "%s", format);
}

Test(tablet, braces_without_text_are_no_tag)
{
    expect_no_tag("{}%d");
    expect_no_tag("{}{a}%d");
    expect_no_tag("{a%d");
    expect_no_tag("}a{%d");
    expect_no_tag("a%d{");
}

Test(tablet, keys_are_spread_evenly)
{
    enum { KEYS_PER_TABLET = 1000 };
    uint32_t counts[TABLETS_COUNT + 1] = {};
    for (int i = 0; i < KEYS_PER_TABLET * (int)TABLETS_COUNT; i++) {
        char key[16];
        (void)snprintf(key, sizeof key, "key%d", i);
        raft_group tablet = tablet_of(key);
        cr_assert(tablet >= 1 && tablet <= TABLETS_COUNT);
        counts[tablet]++;
    }
    for (raft_group tablet = 1; tablet <= TABLETS_COUNT; tablet++) {
        cr_assert(counts[tablet] > KEYS_PER_TABLET * 8 / 10 &&
                      counts[tablet] < KEYS_PER_TABLET * 12 / 10,
                  "tablet %u has %u keys", tablet, counts[tablet]);
    }
}

/* Checks the documentation's table of routing examples, whose columns are the key, the hashed text,
 * the hash and the tablet. */
Test(tablet, the_documented_vectors_are_right)
{
    FILE *file = fopen(TL_SRCDIR "/docs/api.md", "r");
    cr_assert_not_null(file);
    uint32_t count = 0;
    for (char line[1024]; fgets(line, sizeof line, file) != NULL;) {
        char key[64], hashed[64];
        unsigned long long hash;
        unsigned tablet;
        if (sscanf(line, "| `%63[^`]` | `%63[^`]` | `0x%llx` | %u |", key, hashed, &hash,
                   &tablet) != 4)
            continue;
        cr_assert_eq(hash_checksum(bytes_of(hashed)), hash, "%s", line);
        cr_assert_eq(tablet_of(key), tablet, "%s", line);
        cr_assert_eq(1 + hash / (UINT64_MAX / TABLETS_COUNT + 1), tablet, "%s", line);
        count++;
    }
    (void)fclose(file);
    cr_assert_eq(count, 11);
}
