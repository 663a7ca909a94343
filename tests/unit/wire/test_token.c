/* Tests of the encoding of access tokens, and of their permission checks against a reference
 * model. */

#include "tests/lib/unit.h"
#include "trilith/wire/token.h"

static struct token token_of(enum right right, struct bytes prefix)
{
    return (struct token){.grants_count = 1, .grants = {{right, prefix, false}}};
}

Test(token, the_encoding_is_that_of_the_format)
{
    struct token token = token_of(RIGHT_WRITE, bytes_of("a/"));
    token.is_certificate = true;
    token.digest[0] = 7;
    const uint8_t expected[40] = {1, 2, 1, 7, [35] = 2, 2, 0, 'a', '/'};
    struct buf *value = token_encode(&token);
    cr_assert(bytes_equal(buf_bytes(value), bytes_make(expected, sizeof expected)));
    struct token decoded;
    cr_assert_eq(token_decode(buf_bytes(value), &decoded), TL_OK);
    cr_assert(decoded.is_certificate && !decoded.is_admin && decoded.digest[0] == 7);
    cr_assert(token_allows_key(&decoded, RIGHT_WRITE, bytes_of("a/b")));
    for (size_t count = 0; count < value->count; count++) {
        cr_assert_eq(token_decode(bytes_make(value->data, count), &decoded), TL_ERR_INVALID);
    }
    /* Offsets in an encoded access token where a bit flip gives an unknown code or a wrong
     * length. */
    static const size_t places[] = {0, 1, 2, 35, 36, 37};
    for (size_t i = 0; i < TL_COUNT_OF(places); i++) {
        value->data[places[i]] ^= 128;
        cr_assert_eq(token_decode(buf_bytes(value), &decoded), TL_ERR_INVALID, "%zu", places[i]);
        value->data[places[i]] ^= 128;
    }
    buf_release(value);
}

Test(token, times_follow_the_grants_in_format_2)
{
    struct token token = token_of(RIGHT_READ, bytes_of("a"));
    token.created_ms = 3;
    token.expires_ms = 0x104;
    token.earlier[token.earlier_count++] = (struct earlier_text){.digest = {9}, .end_ms = 5};
    const uint8_t expected[96] = {2, 0,        1, [35] = 1, 1, 0,       'a',
                                  3, [47] = 4, 1, [55] = 1, 9, [88] = 5};
    struct buf *value = token_encode(&token);
    cr_assert(bytes_equal(buf_bytes(value), bytes_make(expected, sizeof expected)));
    struct token decoded;
    cr_assert_eq(token_decode(buf_bytes(value), &decoded), TL_OK);
    cr_assert(decoded.created_ms == 3 && decoded.earlier[0].digest[0] == 9);
    cr_assert(!token_has_expired(&decoded, 0x103) && token_has_expired(&decoded, 0x104));
    cr_assert(token_overlap_end_ms(&decoded, 4) == 5 && token_overlap_end_ms(&decoded, 5) == 0);
    for (size_t count = 0; count < value->count; count++) {
        cr_assert_eq(token_decode(bytes_make(value->data, count), &decoded), TL_ERR_INVALID);
    }
    /* Offsets in an encoded access token where a bit flip gives a time after the year 9999 or a
     * wrong count. */
    static const size_t places[] = {46, 54, 55, 95};
    for (size_t i = 0; i < TL_COUNT_OF(places); i++) {
        value->data[places[i]] ^= 8;
        cr_assert_eq(token_decode(buf_bytes(value), &decoded), TL_ERR_INVALID, "%zu", places[i]);
        value->data[places[i]] ^= 8;
    }
    buf_release(value);
}

Test(token, a_rotation_never_extends_the_life_of_a_text)
{
    struct token token = {.digest = {1}, .expires_ms = 150};
    cr_assert(token_retire_text(&token, 100, 1000));
    cr_assert(token.earlier_count == 1 && token.earlier[0].digest[0] == 1);
    cr_assert_eq(token.earlier[0].end_ms, 150);
    token.expires_ms = 0;
    while (token.earlier_count < TOKEN_EARLIER_MAX) cr_assert(token_retire_text(&token, 100, 1000));
    cr_assert_not(token_retire_text(&token, 149, 10));
    cr_assert(token.earlier[0].end_ms == 150 && token.earlier[1].end_ms == 1100);
    /* An access token keeps a limited number of old secrets. Once one expires, the token can be
     * rotated again. */
    cr_assert(token_retire_text(&token, 150, 10));
    cr_assert(token.earlier_count == TOKEN_EARLIER_MAX && token_overlap_end_ms(&token, 150) == 160);
    cr_assert(token_retire_text(&token, 151, 0) && token.earlier_count == 0);
    cr_assert(token_retire_text(&token, 200, 1000));
    /* When an access token expires, its secrets from before a rotation expire with it, and a
     * renewal must not revive them. */
    token.expires_ms = 300;
    cr_assert_eq(token_overlap_end_ms(&token, 200), 300);
    cr_assert(token_retire_text(&token, 300, 1000) && token.earlier_count == 0);
}

Test(token, names)
{
    char name[TOKEN_NAME_BYTES_MAX + 1];
    memset(name, 'n', sizeof name);
    cr_assert(token_name_is_valid(bytes_of("system:node-1@a.b_Z9")));
    cr_assert(token_name_is_valid(bytes_make(name, TOKEN_NAME_BYTES_MAX)));
    cr_assert_not(token_name_is_valid(bytes_make(name, sizeof name)));
    cr_assert_not(token_name_is_valid(bytes_of("")));
    cr_assert(token_name_is_valid(bytes_of("*.db \xc3\xa9/a")));
    cr_assert_not(token_name_is_plain(bytes_of("a b")));
    static const char *const invalid[] = {"a\"", "a\\", "a\n", "\x7f", "\xc2\x9b", "\xc2"};
    for (size_t i = 0; i < TL_COUNT_OF(invalid); i++)
        cr_expect_not(token_name_is_valid(bytes_of(invalid[i])), "%zu", i);
    cr_assert_not(token_name_is_valid(bytes_make("a\0b", 3)));
}

Test(token, write_includes_read_and_admin_everything)
{
    struct token token = token_of(RIGHT_READ, bytes_of("a/"));
    cr_assert(token_allows_key(&token, RIGHT_READ, bytes_of("a/")));
    cr_assert_not(token_allows_key(&token, RIGHT_WRITE, bytes_of("a/b")));
    cr_assert_not(token_allows_key(&token, RIGHT_READ, bytes_of("a")));
    token.grants[token.grants_count++] = (struct grant){RIGHT_WRITE, bytes_of("b"), false};
    cr_assert(token_allows_key(&token, RIGHT_READ, bytes_of("bb")));
    token.is_admin = true;
    cr_assert(token_allows_key(&token, RIGHT_WRITE, bytes_of("c")));
}

Test(token, added_rights_never_lower_a_right_or_repeat_a_prefix)
{
    const struct bytes a = bytes_of("a"), b = bytes_of("b"), c = bytes_of("c");
    struct token token = {.has_backup = true,
                          .grants_count = 2,
                          .grants = {{RIGHT_WRITE, a, false}, {RIGHT_READ, b, false}}};
    const struct token added = {
        .grants_count = 3,
        .grants = {{RIGHT_READ, a, false}, {RIGHT_WRITE, b, false}, {RIGHT_READ, c, false}}};
    cr_assert(token_add_rights(&token, &added));
    cr_assert(token.grants_count == 3 && token.has_backup && !token.is_admin);
    cr_assert(token_allows_key(&token, RIGHT_WRITE, a) && token_allows_key(&token, RIGHT_WRITE, b));
    cr_assert(token_allows_key(&token, RIGHT_READ, c) && !token_allows_key(&token, RIGHT_WRITE, c));

    while (token.grants_count < TOKEN_GRANTS_MAX)
        token.grants[token.grants_count++] = *added.grants;
    cr_assert(token_add_rights(&token, &added));
    const struct token further = token_of(RIGHT_READ, bytes_of("d"));
    cr_assert_not(token_add_rights(&token, &further));
}

Test(token, equal_write_rights_cover_each_other)
{
    const struct grant a = {RIGHT_WRITE, bytes_of("a"), false},
                       b = {RIGHT_WRITE, bytes_of("b"), false};
    const struct token both = {.grants_count = 2, .grants = {a, b}};
    const struct token same = {
        .grants_count = 4,
        .grants = {b, {RIGHT_READ, bytes_of(""), false}, {RIGHT_WRITE, bytes_of("ab"), false}, a}};
    cr_assert(token_writes_equal(&both, &same));

    const struct token different[] = {
        both,
        {.grants_count = 2, .grants = {a, {RIGHT_READ, bytes_of("b"), false}}},
        token_of(RIGHT_WRITE, bytes_of("ab")),
        token_of(RIGHT_WRITE, bytes_of("")),
        token_of(RIGHT_READ, bytes_of("")),
        {.is_admin = true},
    };
    for (size_t i = 0; i < TL_COUNT_OF(different); i++) {
        for (size_t j = 0; j < TL_COUNT_OF(different); j++)
            cr_expect_eq(token_writes_equal(&different[i], &different[j]), i == j, "%zu %zu", i, j);
    }
}

Test(token, a_transaction_needs_rights_for_its_conditions_and_both_branches)
{
    struct token token = token_of(RIGHT_READ, bytes_of("r"));
    token.grants[token.grants_count++] = (struct grant){RIGHT_WRITE, bytes_of("w"), false};
    struct txn_condition condition = {.type = TXN_IF_EXISTS};
    struct txn_op ops[2];
    const struct txn txn = {1, {1, 1}, &condition, {ops, ops + 1}};
    txn.conditions[0].key = bytes_of("r");
    txn.ops[TXN_THEN][0] = (struct txn_op){.type = COMMAND_GET, .key = bytes_of("r")};
    txn.ops[TXN_ELSE][0] = (struct txn_op){.type = COMMAND_DELETE, .key = bytes_of("w")};
    cr_assert(token_allows_txn(&token, &txn));
    struct bytes *keys[] = {&txn.conditions[0].key, &txn.ops[0][0].key, &txn.ops[1][0].key};
    for (size_t i = 0; i < TL_COUNT_OF(keys); i++) {
        struct bytes allowed = *keys[i];
        *keys[i] = bytes_of(i < 2 ? "x" : "r");
        cr_assert_not(token_allows_txn(&token, &txn));
        *keys[i] = allowed;
    }
    cr_assert_not(token_allows_txn(&(struct token){}, &(struct txn){}));
}

/* ---- roles ---- */

static const struct role *find_role(const void *role, struct bytes name)
{
    return bytes_equal(name, bytes_of("r")) ? role : NULL;
}

Test(token, a_password_and_roles_end_the_row)
{
    struct role role = {.id = 5, .grants_count = 1, .grants = {{RIGHT_WRITE, bytes_of("k"), true}}};
    const uint8_t role_row[] = {1, 5, [9] = 1, 6, 1, 0, 'k'};
    struct buf *value = role_encode(&role);
    cr_assert(bytes_equal(buf_bytes(value), bytes_make(role_row, sizeof role_row)));
    buf_release(value);

    struct token token = {.is_user = true, .has_password = true, .password = {{3}, {4}}};
    cr_assert(token_add_role(&token, bytes_of("r"), &role));
    const uint8_t token_row[] = {1, 112, [35] = 3, [51] = 4, [83] = 1, 5, [92] = 1, 'r'};
    value = token_encode(&token);
    cr_assert(bytes_equal(buf_bytes(value), bytes_make(token_row, sizeof token_row)));
    buf_release(value);

    for (size_t count = 0; count <= sizeof role_row; count++)
        cr_assert_eq(access_value_is_valid(ACCESS_ROLE, bytes_make(role_row, count)),
                     count == sizeof role_row);
    for (size_t count = 0; count <= sizeof token_row; count++)
        cr_assert_eq(access_value_is_valid(ACCESS_TOKEN, bytes_make(token_row, count)),
                     count == sizeof token_row);
}

Test(token, a_new_role_does_not_inherit_the_users_of_its_name)
{
    struct role role = {.id = 5, .grants_count = 1, .grants = {{.right = RIGHT_WRITE}}};
    struct token token = {};
    cr_assert(token_add_role(&token, bytes_of("r"), &role));
    token_resolve_roles(&token, find_role, &role);
    cr_assert(token_may_write(&token));
    role.id++;
    token_resolve_roles(&token, find_role, &role);
    cr_assert_not(token_may_write(&token) || token_has_role(&token, bytes_of("r")));
}

Test(token, a_single_key_is_no_prefix)
{
    const struct bytes key = bytes_of("k"), none = bytes_of("");
    const struct role role = {.grants_count = 1, .grants = {{RIGHT_WRITE, key, true}}}, copy = role;
    struct token token = {}, twin = {}, wider = token_of(RIGHT_WRITE, key);
    cr_assert(token_add_role(&token, bytes_of("r"), &role) &&
              token_add_role(&twin, bytes_of("s"), &copy));
    cr_assert(token_allows_key(&token, RIGHT_WRITE, key));
    cr_assert(token_allows_range(&token, RIGHT_WRITE, none, key, bytes_make("k", 2)));
    cr_assert_not(token_allows_key(&token, RIGHT_READ, bytes_make("k", 2)));
    cr_assert_not(token_allows_range(&token, RIGHT_READ, key, none, none));
    cr_assert_not(token_allows_range(&token, RIGHT_READ, none, key, bytes_of("k\1")));
    cr_assert_not(token_allows_range(&token, RIGHT_READ, none, key, bytes_make("l", 2)));

    cr_assert(token_writes_equal(&token, &twin));
    cr_assert(token_add_role(&wider, bytes_of("r"), &role));
    cr_assert_not(token_writes_equal(&token, &wider));
}

Test(token, a_permission_is_exact_or_refused)
{
    const struct bytes zero = bytes_make("", 1), key = bytes_of("a/");
    struct grant grant;
    cr_assert(grant_from_range(RIGHT_READ, key, bytes_of("a0"), &grant) && !grant.is_single_key);
    cr_assert(grant_from_range(RIGHT_READ, key, bytes_of(""), &grant) && grant.is_single_key);
    cr_assert(grant_from_range(RIGHT_READ, key, bytes_make("a/", 3), &grant) &&
              grant.is_single_key);
    cr_assert(grant_from_range(RIGHT_READ, zero, zero, &grant) && grant.prefix.count == 0);

    cr_assert_not(grant_from_range(RIGHT_READ, key, zero, &grant));
    static const char *const refused[][2] = {{"a/", "a/z"}, {"a/", "a1"}, {"a/", "a00"},
                                             {"a", "a"},    {"b", "a"},   {"", ""},
                                             {"", "a"},     {"\xff", ""}};
    for (size_t i = 0; i < TL_COUNT_OF(refused); i++)
        cr_expect_not(
            grant_from_range(RIGHT_READ, bytes_of(refused[i][0]), bytes_of(refused[i][1]), &grant),
            "%zu", i);
}

/* ---- ranges ---- */

/* The alphabet of the test keys, which are all strings of at most three of these bytes. */
static const uint8_t letters[] = {0x00, 0xfd, 0xfe, 0xff};
#define SHORT_WORDS_COUNT 21u /* the number of test keys of at most two bytes */
#define WORDS_COUNT 85u
static uint8_t spellings[WORDS_COUNT][3];
static struct bytes words[WORDS_COUNT];

static bool begins_with(struct bytes key, struct bytes prefix)
{
    return key.count >= prefix.count && bytes_equal(bytes_make(key.data, prefix.count), prefix);
}

/* Returns whether a token for the prefix `granted` may read the range, and verifies that decision
 * against every test key. */
static bool check_range(struct bytes granted, struct bytes prefix, struct bytes start,
                        struct bytes end)
{
    const struct token token = token_of(RIGHT_READ, granted);
    bool is_allowed = token_allows_range(&token, RIGHT_READ, prefix, start, end);
    uint32_t inside_count = 0;
    uint32_t foreign_count = 0;
    for (size_t i = 1; i < WORDS_COUNT; i++) {
        if (!begins_with(words[i], prefix) || bytes_compare(words[i], start) < 0) continue;
        if (end.count > 0 && bytes_compare(words[i], end) >= 0) continue;
        inside_count++;
        foreign_count += !begins_with(words[i], granted);
    }
    if (is_allowed && foreign_count > 0) cr_assert_fail("a range with a foreign key is allowed");
    bool is_plain = prefix.count == 0 && begins_with(start, granted) && begins_with(end, granted);
    if (is_plain && end.count > 0 && inside_count > 0 && !is_allowed) cr_assert_fail("refused");
    return is_allowed;
}

Test(token, no_allowed_range_has_a_key_outside_the_prefix)
{
    for (size_t i = 1; i < WORDS_COUNT; i++) {
        struct bytes stem = words[(i - 1) / sizeof letters];
        if (stem.count > 0) memcpy(spellings[i], stem.data, stem.count);
        spellings[i][stem.count] = letters[(i - 1) % sizeof letters];
        words[i] = bytes_make(spellings[i], stem.count + 1);
    }
    const size_t n = SHORT_WORDS_COUNT;
    for (size_t i = 0; i < n * n * n * n; i++) {
        (void)check_range(words[i % n], words[i / n % n], words[i / n / n % n],
                          words[i / n / n / n]);
    }
    const struct token token = token_of(RIGHT_READ, bytes_of("a/"));
    const struct bytes none = bytes_of("");
    cr_assert(token_allows_range(&token, RIGHT_READ, none, bytes_of("a/"), bytes_of("a0")));
    cr_assert_not(token_allows_range(&token, RIGHT_READ, none, bytes_of("a/"), bytes_of("a00")));
    cr_assert_not(token_allows_range(&token, RIGHT_READ, none, bytes_of("a/"), none));
}

/* ---- the bookkeeping of a prefix ---- */

static bool may_read(const struct token *token, const char *key)
{
    return token_allows_key(token, RIGHT_READ, bytes_of(key));
}

static bool may_scan(const struct token *token, const char *prefix, const char *start,
                     const char *end)
{
    return token_allows_range(token, RIGHT_READ, bytes_of(prefix), bytes_of(start), bytes_of(end));
}

Test(token, a_right_on_a_prefix_applies_to_its_releases_and_hosts)
{
    const struct token reader = token_of(RIGHT_READ, bytes_of("a/")),
                       writer = token_of(RIGHT_WRITE, bytes_of("a/"));
    static const char *const covered[] = {".trilith/releases/a/", ".trilith/releases/a/b/",
                                          ".trilith/hosts/a/", ".trilith/hosts/a/1"};
    for (size_t i = 0; i < TL_COUNT_OF(covered); i++) {
        cr_expect(may_read(&reader, covered[i]) && may_scan(&reader, covered[i], "", ""), "%zu", i);
        cr_expect(token_allows_key(&writer, RIGHT_WRITE, bytes_of(covered[i])), "%zu", i);
        cr_expect_not(token_allows_key(&reader, RIGHT_WRITE, bytes_of(covered[i])), "%zu", i);
    }

    static const char *const foreign[] = {
        ".trilith/",        ".trilith/a/",          ".trilith/releases/",
        ".trilith/hosts/a", ".trilith/releases/b/", ".trilith/other/a/",
        ".trilith/hostsa/", "b/.trilith/hosts/a/",  ".trilith/hosts/.trilith/releases/a/"};
    for (size_t i = 0; i < TL_COUNT_OF(foreign); i++) {
        cr_expect_not(may_read(&writer, foreign[i]) || may_scan(&writer, foreign[i], "", ""), "%zu",
                      i);
    }
}

Test(token, a_range_must_lie_within_one_part_of_the_bookkeeping)
{
    const struct token token = token_of(RIGHT_READ, bytes_of("a/"));
    cr_assert(may_scan(&token, "", ".trilith/hosts/a/", ".trilith/hosts/a0"));
    cr_assert(may_scan(&token, ".trilith/", ".trilith/hosts/a/1", ".trilith/hosts/a/2"));
    static const char *const ends[] = {"", ".trilith/hosts/a00", ".trilith/releases/a0", "a0"};
    for (size_t i = 0; i < TL_COUNT_OF(ends); i++)
        cr_expect_not(may_scan(&token, "", ".trilith/hosts/a/", ends[i]), "%zu", i);
    cr_assert_not(may_scan(&token, "", ".trilith/hosts/a", ".trilith/hosts/a0"));

    /* The end of the longest prefix carries into the slash before it. */
    uint8_t start[sizeof RELEASES_PREFIX - 1 + SHORT_KEY_BYTES_MAX] = RELEASES_PREFIX;
    uint8_t *last = start + strlen(RELEASES_PREFIX);
    memset(last, UINT8_MAX, SHORT_KEY_BYTES_MAX);
    const struct token longest = token_of(RIGHT_READ, bytes_make(last, SHORT_KEY_BYTES_MAX));
    const struct bytes from = bytes_make(start, sizeof start), none = bytes_of("");
    cr_assert(token_allows_range(&longest, RIGHT_READ, none, from, bytes_of(".trilith/releases0")));
    cr_assert_not(token_allows_range(&longest, RIGHT_READ, none, from, bytes_of(".trilith/s")));
    cr_assert_not(token_allows_range(&longest, RIGHT_READ, none, from, none));
}

Test(token, a_right_on_the_reports_gives_no_other)
{
    const struct token token = token_of(RIGHT_WRITE, bytes_of(".trilith/hosts/a/"));
    cr_assert(token_allows_key(&token, RIGHT_WRITE, bytes_of(".trilith/hosts/a/1")));
    static const char *const foreign[] = {"a/", ".trilith/releases/a/",
                                          ".trilith/releases/.trilith/hosts/a/",
                                          ".trilith/hosts/.trilith/hosts/a/"};
    for (size_t i = 0; i < TL_COUNT_OF(foreign); i++)
        cr_expect_not(may_read(&token, foreign[i]) || may_scan(&token, foreign[i], "", ""), "%zu",
                      i);

    /* A writer of the prefix gains nothing by that right, so it keeps its partners. */
    struct token writer = token_of(RIGHT_WRITE, bytes_of("a/")), both = writer;
    both.grants[both.grants_count++] = token.grants[0];
    cr_assert(token_writes_equal(&writer, &both));
    cr_assert_not(token_writes_equal(&writer, &token));
}

Test(token, a_role_covers_the_bookkeeping_of_its_prefixes_but_not_of_its_keys)
{
    const struct role role = {
        .grants_count = 2,
        .grants = {{RIGHT_READ, bytes_of("key/"), true}, {RIGHT_READ, bytes_of("prefix/"), false}}};
    struct token token = {};
    cr_assert(token_add_role(&token, bytes_of("r"), &role));
    cr_assert(may_read(&token, ".trilith/releases/prefix/"));
    cr_assert_not(may_read(&token, ".trilith/releases/key/"));
    cr_assert_not(may_scan(&token, ".trilith/hosts/key/", "", ""));
}
