/* Tests that the token cache follows the changes of group 0, and reads only the changed rows. */

#include <stdio.h>

#include "http_client.h"
#include "src/http/exchange/exchange.h"
#include "tests/lib/unit.h"
#include "trilith/base/alloc.h"
#include "trilith/base/prng.h"

#define NAMES_COUNT 80u /* the names of each kind, which are 00 to 79 */

static char keys[ACCESS_KINDS_COUNT][NAMES_COUNT][ACCESS_KEY_BYTES];

static void begin(void)
{
    server_begin();
    for (enum access_kind kind = 0; kind < ACCESS_KINDS_COUNT; kind++) {
        for (uint32_t i = 0; i < NAMES_COUNT; i++) {
            (void)snprintf(keys[kind][i], ACCESS_KEY_BYTES, "%s%02u", access_key_prefix(kind), i);
            fake.tokens[fake.tokens_count++] = (struct fake_token){keys[kind][i], NULL};
        }
    }
    cr_assert(token_cache_refresh(server));
}

TestSuite(token_cache, .init = begin, .fini = server_end, .timeout = 600);

static struct bytes name_of(uint64_t number)
{
    return bytes_of(strchr(keys[ACCESS_ROLE][number], '/') + 1);
}

/* Applies the change of a row, and takes ownership of its value, which is NULL for a deletion. */
static void change(enum access_kind kind, uint64_t number, struct buf *value)
{
    struct fake_token *row = &fake.tokens[(size_t)kind * NAMES_COUNT + number];
    buf_release(row->value);
    row->value = value;
    if (fake.changed_keys == NULL) fake.changed_keys = buf_create(16384);
    write_block(fake.changed_keys, bytes_of(row->key));
    fake.applied_revision++;
}

static struct buf *role_for(uint64_t id, struct bytes prefix)
{
    return role_encode(
        &(struct role){.id = id, .grants_count = 1, .grants = {{RIGHT_WRITE, prefix, false}}});
}

static struct buf *user_with(uint64_t role_number)
{
    struct token token = {.is_user = true};
    cr_assert(token_add_role(&token, name_of(role_number), &(struct role){.id = 1}));
    return token_encode(&token);
}

static struct stored_token *token_of(uint64_t number)
{
    cr_assert(token_cache_refresh(server));
    return token_cache_find_name(&server->tokens, name_of(number));
}

static bool may_write(const struct stored_token *stored, const char *key)
{
    return token_allows_key(&stored->token, RIGHT_WRITE, bytes_of(key));
}

Test(token_cache, a_change_reads_one_row_and_replaces_only_the_tokens_of_its_role)
{
    for (uint32_t i = 0; i < NAMES_COUNT; i++) {
        change(ACCESS_ROLE, i, role_for(1, bytes_of("a")));
        change(ACCESS_TOKEN, i, user_with(i));
    }
    struct stored_token *before[NAMES_COUNT];
    for (uint32_t i = 0; i < NAMES_COUNT; i++) {
        before[i] = token_of(i);
        before[i]->refs_count++;
    }

    fake.token_reads_count = 0;
    change(ACCESS_ROLE, 7, role_for(1, bytes_of("a/b")));
    cr_assert(may_write(token_of(7), "a/b") && !may_write(token_of(7), "a/c"));
    cr_assert_eq(fake.token_reads_count, 1);
    for (uint32_t i = 0; i < NAMES_COUNT; i++) {
        cr_assert_eq(token_of(i) == before[i], i != 7);
        cr_assert(may_write(before[i], "a/c")); /* A request keeps the rights that it began with. */
        stored_token_release(before[i]);
    }
}

Test(token_cache, all_rows_are_read_if_the_changes_are_unknown_or_a_read_has_failed)
{
    for (uint32_t i = 0; i < 3; i++) change(ACCESS_TOKEN, i, user_with(0));
    cr_assert_not_null(token_of(0));

    change(ACCESS_TOKEN, 0, NULL);
    buf_release(TL_TAKE(&fake.changed_keys));
    cr_assert_null(token_of(0));

    change(ACCESS_ROLE, 0, role_for(1, bytes_of("a")));
    change(ACCESS_TOKEN, 1, NULL);
    fake.tokens_err = TL_ERR_IO;
    cr_assert_not(token_cache_refresh(server));
    cr_assert_eq(server->tokens.count, 0);

    fake.tokens_err = TL_OK;
    fake.changed_keys = buf_create(0);
    cr_assert_null(token_of(1));
    cr_assert(may_write(token_of(2), "a"));
}

/* ---- random changes ---- */

/* Returns a random row, or NULL for a deletion. Roles have one of two ids, so that a token may name
 * an earlier role with the same name. */
static struct buf *random_value(struct prng *prng, enum access_kind kind, uint64_t names_count)
{
    uint64_t choice = prng_below(prng, 16);
    if (choice < 3) return NULL;
    if (choice == 3 || kind == ACCESS_BLOCKED) return buf_create(0); /* no valid role or token */
    if (kind == ACCESS_ROLE) return role_for(choice % 2, name_of(prng_below(prng, 3)));

    struct token token = {.is_any_certificate = choice < 6};
    put_u64(token.digest, token.is_any_certificate ? 0 : prng_next(prng));
    for (uint64_t count = prng_below(prng, 4); count > 0; count--) {
        const struct role role = {.id = prng_below(prng, 2)};
        cr_assert(token_add_role(&token, name_of(prng_below(prng, names_count)), &role));
    }
    return token_encode(&token);
}

static void assert_same_bytes(struct buf *a, struct buf *b)
{
    cr_assert(bytes_equal(buf_bytes(a), buf_bytes(b)));
    buf_release(a);
    buf_release(b);
}

static void assert_same_rows(const struct token_cache *a, const struct token_cache *b)
{
    cr_assert_eq(a->blocked_count, b->blocked_count);
    for (uint32_t i = 0; i < a->blocked_count; i++)
        cr_assert_str_eq(a->blocked[i].name, b->blocked[i].name);

    cr_assert_eq(a->roles_count, b->roles_count);
    for (uint32_t i = 0; i < a->roles_count; i++) {
        cr_assert_str_eq(a->roles[i]->name, b->roles[i]->name);
        assert_same_bytes(role_encode(&a->roles[i]->role), role_encode(&b->roles[i]->role));
    }

    cr_assert_eq(a->count, b->count);
    cr_assert_eq(a->any_certificate == NULL, b->any_certificate == NULL);
    for (uint32_t i = 0; i < a->count; i++) {
        const struct stored_token *x = a->slots[i].stored;
        const struct stored_token *y = b->slots[i].stored;
        cr_assert_str_eq(x->name, y->name);
        cr_assert_eq(a->slots[i].tag, b->slots[i].tag);
        cr_assert_eq(x == a->any_certificate, y == b->any_certificate);
        assert_same_bytes(token_encode(&x->token), token_encode(&y->token));
        for (uint32_t at = 0; at < x->token.roles_count; at++) {
            assert_same_bytes(role_encode(x->token.roles[at].role),
                              role_encode(y->token.roles[at].role));
        }
    }
}

static bool shares_leases(struct http_server *of, uint32_t caller, uint32_t owner)
{
    const struct exchange exchange = {
        .server = of, .is_admitted = true, .caller = of->tokens.slots[caller].stored};
    const struct lease lease = {.owner = bytes_of(of->tokens.slots[owner].stored->name)};
    return exchange_may_use_lease(&exchange, &lease);
}

static void assert_equal_to_full_load(struct prng *prng)
{
    cr_assert(token_cache_refresh(server));
    struct http_server *fresh = xmalloc(sizeof *fresh);
    *fresh = *server;
    fresh->tokens = (struct token_cache){};
    cr_assert(token_cache_refresh(fresh));

    assert_same_rows(&server->tokens, &fresh->tokens);
    uint32_t caller = (uint32_t)prng_below(prng, TL_MAX(fresh->tokens.count, 1u));
    for (uint32_t owner = 0; owner < fresh->tokens.count; owner++)
        cr_assert_eq(shares_leases(server, caller, owner), shares_leases(fresh, caller, owner));
    token_cache_deinit(&fresh->tokens);
    free(fresh);
}

Test(token_cache, random_changes_give_the_same_cache_as_a_full_load)
{
    /* The first seeds use few names, so that the changes of one turn often meet. */
    for (uint64_t seed = 1; seed <= NAMES_COUNT; seed *= 2) {
        struct prng prng;
        prng_init(&prng, seed);
        for (uint32_t turn = 0; turn < 400; turn++) {
            uint64_t count = prng_between(&prng, 1, turn % 8 == 0 ? 100 : 3);
            for (; count > 0; count--) {
                enum access_kind kind = (enum access_kind)prng_below(&prng, ACCESS_KINDS_COUNT);
                uint64_t number = prng_below(&prng, seed + 1);
                change(kind, number, random_value(&prng, kind, seed + 1));
            }
            if (prng_below(&prng, 50) == 0) buf_release(TL_TAKE(&fake.changed_keys));
            assert_equal_to_full_load(&prng);
        }
    }
}
