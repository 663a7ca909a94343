/* token.c - the encoding of stored tokens and roles, their expiry, and their rights. */

#include "trilith/wire/token.h"

#include "trilith/base/codec.h"
#include "trilith/base/utf8.h"

#define FORMAT_PLAIN 1u
#define FORMAT_TIMED 2u
#define FLAG_ADMIN 1u
#define FLAG_CERTIFICATE 2u
#define FLAG_BACKUP 4u
#define FLAG_ANY_CERTIFICATE 8u
#define FLAG_USER 16u
#define FLAG_PASSWORD 32u
#define FLAG_ROLES 64u
#define FLAGS_ALL 127u
#define GRANT_SINGLE_KEY 4u /* added to the right */
#define ROLE_FORMAT 1u
#define ROLE_HEAD_BYTES 10u
#define TOKEN_ROLE_HEAD_BYTES 9u
#define HEAD_BYTES (3u + TOKEN_DIGEST_BYTES)
#define GRANT_HEAD_BYTES 3u
#define TIMES_BYTES 17u
#define EARLIER_BYTES (TOKEN_DIGEST_BYTES + 8u)
#define COVERED_PREFIX_BYTES_MAX (sizeof RELEASES_PREFIX + SHORT_KEY_BYTES_MAX)
static_assert(sizeof HOSTS_PREFIX <= sizeof RELEASES_PREFIX);

/* ---- names ---- */

bool token_name_is_valid(struct bytes name)
{
    if (name.count == 0 || name.count > TOKEN_NAME_BYTES_MAX || !utf8_is_valid(name)) return false;
    for (size_t i = 0; i < name.count; i++) {
        uint8_t byte = name.data[i];
        bool is_control = byte < ' ' || byte == 0x7f || (byte == 0xc2 && name.data[i + 1] < 0xa0);
        if (is_control || byte == '"' || byte == '\\') return false;
    }
    return true;
}

bool token_name_is_plain(struct bytes name)
{
    for (size_t i = 0; i < name.count; i++) {
        uint8_t byte = name.data[i];
        bool is_letter = (byte >= 'A' && byte <= 'Z') || (byte >= 'a' && byte <= 'z');
        bool is_digit = byte >= '0' && byte <= '9';
        if (!is_letter && !is_digit && (byte == '\0' || strchr("._:@-", byte) == NULL))
            return false;
    }
    return name.count >= 1 && name.count <= TOKEN_NAME_BYTES_MAX;
}

const char *access_key_prefix(enum access_kind kind)
{
    static const char *const prefixes[ACCESS_KINDS_COUNT] = {
        [ACCESS_BLOCKED] = "blocked/", [ACCESS_ROLE] = "role/", [ACCESS_TOKEN] = "token/"};
    return prefixes[kind];
}

enum access_kind access_key_split(struct bytes key, struct bytes *out_name)
{
    for (enum access_kind kind = 0; kind < ACCESS_KINDS_COUNT; kind++) {
        struct bytes prefix = bytes_of(access_key_prefix(kind));
        if (!bytes_have_prefix(key, prefix)) continue;
        *out_name = bytes_skip(key, prefix.count);
        return kind;
    }
    *out_name = bytes_make(NULL, 0);
    return ACCESS_KINDS_COUNT;
}

/* ---- encoding ---- */

static size_t grants_bytes(const struct grant *grants, uint32_t count)
{
    size_t bytes = 0;
    for (uint32_t i = 0; i < count; i++) bytes += GRANT_HEAD_BYTES + grants[i].prefix.count;
    return bytes;
}

static void write_grants(struct buf *value, const struct grant *grants, uint32_t count)
{
    for (const struct grant *grant = grants; grant < grants + count; grant++) {
        TL_ASSERT(grant->prefix.count <= SHORT_KEY_BYTES_MAX);
        write_u8(value, (uint8_t)(grant->right | (grant->is_single_key ? GRANT_SINGLE_KEY : 0)));
        write_u16(value, (uint16_t)grant->prefix.count);
        write_bytes(value, grant->prefix);
    }
}

static bool read_grants(struct reader *reader, bool is_role, struct grant *out_grants,
                        uint32_t count)
{
    for (struct grant *grant = out_grants; grant < out_grants + count; grant++) {
        uint32_t right = read_u8(reader);
        grant->prefix = read_bytes(reader, read_u16(reader));
        grant->is_single_key = is_role && grant->prefix.count > 0 && right > GRANT_SINGLE_KEY;
        if (grant->is_single_key) right -= GRANT_SINGLE_KEY;
        if (right != RIGHT_READ && right != RIGHT_WRITE) return false;
        if (grant->prefix.count > SHORT_KEY_BYTES_MAX) return false;
        grant->right = (enum right)right;
    }
    return true;
}

static bool has_times(const struct token *token)
{
    return token->created_ms != 0 || token->expires_ms != 0 || token->earlier_count > 0;
}

static void write_times(struct buf *value, const struct token *token)
{
    write_u64(value, token->created_ms);
    write_u64(value, token->expires_ms);
    write_u8(value, (uint8_t)token->earlier_count);
    for (uint32_t i = 0; i < token->earlier_count; i++) {
        write_bytes(value, bytes_make(token->earlier[i].digest, TOKEN_DIGEST_BYTES));
        write_u64(value, token->earlier[i].end_ms);
    }
}

/* Reads the fields that FORMAT_TIMED adds, and returns whether they are valid. */
static bool read_times(struct reader *reader, struct token *token)
{
    token->created_ms = read_u64(reader);
    token->expires_ms = read_u64(reader);
    token->earlier_count = read_u8(reader);
    if (token->earlier_count > (token_has_text(token) ? TOKEN_EARLIER_MAX : 0)) return false;
    for (uint32_t i = 0; i < token->earlier_count; i++) {
        struct bytes digest = read_bytes(reader, TOKEN_DIGEST_BYTES);
        token->earlier[i].end_ms = read_u64(reader);
        if (reader->failed || token->earlier[i].end_ms > TOKEN_TIME_MS_MAX) return false;
        memcpy(token->earlier[i].digest, digest.data, TOKEN_DIGEST_BYTES);
    }
    return has_times(token) && TL_MAX(token->created_ms, token->expires_ms) <= TOKEN_TIME_MS_MAX;
}

static void write_roles(struct buf *value, const struct token *token)
{
    write_u8(value, (uint8_t)token->roles_count);
    for (uint32_t i = 0; i < token->roles_count; i++) {
        write_u64(value, token->roles[i].id);
        write_u8(value, (uint8_t)token->roles[i].name.count);
        write_bytes(value, token->roles[i].name);
    }
}

static bool read_roles(struct reader *reader, struct token *token)
{
    token->roles_count = read_u8(reader);
    if (token->roles_count == 0 || token->roles_count > TOKEN_ROLES_MAX) return false;
    for (uint32_t i = 0; i < token->roles_count; i++) {
        struct token_role *role = &token->roles[i];
        role->id = read_u64(reader);
        role->name = read_bytes(reader, read_u8(reader));
        if (!token_name_is_valid(role->name)) return false;
        if (i > 0 && bytes_compare(token->roles[i - 1].name, role->name) >= 0) return false;
    }
    return true;
}

static uint32_t flags_of(const struct token *token)
{
    return (token->is_admin ? FLAG_ADMIN : 0) | (token->has_backup ? FLAG_BACKUP : 0) |
           (token->is_certificate ? FLAG_CERTIFICATE : 0) |
           (token->is_any_certificate ? FLAG_ANY_CERTIFICATE : 0) |
           (token->is_user ? FLAG_USER : 0) | (token->has_password ? FLAG_PASSWORD : 0) |
           (token->roles_count > 0 ? FLAG_ROLES : 0);
}

struct buf *token_encode(const struct token *token)
{
    TL_ASSERT(token->grants_count <= TOKEN_GRANTS_MAX);
    TL_ASSERT(token->earlier_count <= TOKEN_EARLIER_MAX);
    TL_ASSERT(token->roles_count <= TOKEN_ROLES_MAX);
    size_t bytes_max = HEAD_BYTES + grants_bytes(token->grants, token->grants_count) + TIMES_BYTES +
                       token->earlier_count * EARLIER_BYTES + sizeof token->password + 1 +
                       token->roles_count * (TOKEN_ROLE_HEAD_BYTES + TOKEN_NAME_BYTES_MAX);

    struct buf *value = buf_create(bytes_max);
    write_u8(value, has_times(token) ? FORMAT_TIMED : FORMAT_PLAIN);
    write_u8(value, (uint8_t)flags_of(token));
    write_u8(value, (uint8_t)token->grants_count);
    write_bytes(value, bytes_make(token->digest, TOKEN_DIGEST_BYTES));
    write_grants(value, token->grants, token->grants_count);

    if (has_times(token)) write_times(value, token);
    if (token->has_password)
        write_bytes(value, bytes_make(&token->password, sizeof token->password));
    if (token->roles_count > 0) write_roles(value, token);
    return value;
}

/* Decodes a token. An unknown flag or right may be a restriction, so such a token is invalid as a
 * whole. */
enum tl_err token_decode(struct bytes value, struct token *out_token)
{
    struct reader reader = reader_make(value);
    uint8_t format = read_u8(&reader);
    uint8_t flags = read_u8(&reader);
    struct token token = {
        .is_admin = (flags & FLAG_ADMIN) != 0,
        .has_backup = (flags & FLAG_BACKUP) != 0,
        .is_certificate = (flags & FLAG_CERTIFICATE) != 0,
        .is_any_certificate = (flags & FLAG_ANY_CERTIFICATE) != 0,
        .is_user = (flags & FLAG_USER) != 0,
        .has_password = (flags & FLAG_PASSWORD) != 0,
        .grants_count = read_u8(&reader),
    };
    struct bytes digest = read_bytes(&reader, TOKEN_DIGEST_BYTES);
    if (reader.failed || (format != FORMAT_PLAIN && format != FORMAT_TIMED) || flags > FLAGS_ALL ||
        token.grants_count > TOKEN_GRANTS_MAX) {
        return TL_ERR_INVALID;
    }
    memcpy(token.digest, digest.data, TOKEN_DIGEST_BYTES);

    if (!read_grants(&reader, false, token.grants, token.grants_count)) return TL_ERR_INVALID;
    if (format == FORMAT_TIMED && !read_times(&reader, &token)) return TL_ERR_INVALID;
    if (token.has_password) {
        struct bytes hash = read_bytes(&reader, sizeof token.password);
        if (reader.failed) return TL_ERR_INVALID;
        memcpy(&token.password, hash.data, sizeof token.password);
    }
    if ((flags & FLAG_ROLES) != 0 && !read_roles(&reader, &token)) return TL_ERR_INVALID;

    if (!reader_is_done(&reader)) return TL_ERR_INVALID;
    *out_token = token;
    return TL_OK;
}

struct buf *role_encode(const struct role *role)
{
    TL_ASSERT(role->grants_count <= ROLE_GRANTS_MAX);
    struct buf *value =
        buf_create(ROLE_HEAD_BYTES + grants_bytes(role->grants, role->grants_count));
    write_u8(value, ROLE_FORMAT);
    write_u64(value, role->id);
    write_u8(value, (uint8_t)role->grants_count);
    write_grants(value, role->grants, role->grants_count);
    return value;
}

enum tl_err role_decode(struct bytes value, struct role *out_role)
{
    struct reader reader = reader_make(value);
    uint8_t format = read_u8(&reader);
    out_role->id = read_u64(&reader);
    out_role->grants_count = read_u8(&reader);
    bool is_valid = format == ROLE_FORMAT && out_role->grants_count <= ROLE_GRANTS_MAX &&
                    read_grants(&reader, true, out_role->grants, out_role->grants_count);
    return is_valid && reader_is_done(&reader) ? TL_OK : TL_ERR_INVALID;
}

static bool grants_are_utf8(const struct grant *grants, uint32_t count)
{
    for (uint32_t i = 0; i < count; i++) {
        if (!utf8_is_valid(grants[i].prefix)) return false;
    }
    return true;
}

bool access_value_is_valid(enum access_kind kind, struct bytes value)
{
    if (kind == ACCESS_BLOCKED) return value.count == 0;
    if (kind == ACCESS_ROLE) {
        struct role role;
        return role_decode(value, &role) == TL_OK &&
               grants_are_utf8(role.grants, role.grants_count);
    }
    struct token token;
    return token_decode(value, &token) == TL_OK &&
           grants_are_utf8(token.grants, token.grants_count);
}

/* ---- expiry and rotation ---- */

bool token_has_text(const struct token *token)
{
    return !token->is_certificate && !token->is_any_certificate && !token->is_user;
}

/* Returns the time from which all texts of the token are refused. */
static uint64_t end_of(const struct token *token)
{
    return token->expires_ms != 0 ? token->expires_ms : TOKEN_TIME_MS_MAX;
}

bool token_has_expired(const struct token *token, uint64_t now_ms)
{
    return now_ms >= end_of(token);
}

uint64_t token_overlap_end_ms(const struct token *token, uint64_t now_ms)
{
    uint64_t end_ms = 0;
    for (uint32_t i = 0; i < token->earlier_count; i++) {
        end_ms = TL_MAX(end_ms, token->earlier[i].end_ms);
    }
    end_ms = TL_MIN(end_ms, end_of(token));
    return end_ms > now_ms ? end_ms : 0;
}

/* Several earlier texts are kept, so that a rotation whose response was lost can be repeated
 * without ending the text that the clients still use. */
bool token_retire_text(struct token *token, uint64_t now_ms, uint64_t overlap_ms)
{
    uint64_t end_ms = TL_MIN(now_ms + overlap_ms, end_of(token));
    struct earlier_text current = {.end_ms = UINT64_MAX};
    memcpy(current.digest, token->digest, TOKEN_DIGEST_BYTES);

    struct earlier_text kept[TOKEN_EARLIER_MAX];
    uint32_t count = 0;
    for (uint32_t i = 0; i <= token->earlier_count; i++) {
        struct earlier_text text = i < token->earlier_count ? token->earlier[i] : current;
        text.end_ms = TL_MIN(text.end_ms, end_ms);
        if (text.end_ms <= now_ms) continue;
        if (count == TOKEN_EARLIER_MAX) return false;
        kept[count++] = text;
    }

    memcpy(token->earlier, kept, count * sizeof kept[0]);
    token->earlier_count = count;
    return true;
}

/* ---- roles ---- */

void token_resolve_roles(struct token *token,
                         const struct role *(*find)(const void *context, struct bytes name),
                         const void *context)
{
    uint32_t count = 0;
    for (uint32_t i = 0; i < token->roles_count; i++) {
        struct token_role granted = token->roles[i];
        granted.role = find(context, granted.name);
        if (granted.role != NULL && granted.role->id == granted.id) token->roles[count++] = granted;
    }
    token->roles_count = count;
}

bool token_has_role(const struct token *token, struct bytes name)
{
    for (uint32_t i = 0; i < token->roles_count; i++) {
        if (bytes_equal(token->roles[i].name, name)) return true;
    }
    return token->is_admin && bytes_equal(name, bytes_of(ROLE_ADMIN_NAME));
}

bool token_remove_role(struct token *token, struct bytes name)
{
    if (!token_has_role(token, name)) return false;
    if (bytes_equal(name, bytes_of(ROLE_ADMIN_NAME))) token->is_admin = false;

    uint32_t count = 0;
    for (uint32_t i = 0; i < token->roles_count; i++) {
        if (!bytes_equal(token->roles[i].name, name)) token->roles[count++] = token->roles[i];
    }
    token->roles_count = count;
    return true;
}

bool token_add_role(struct token *token, struct bytes name, const struct role *role)
{
    if (bytes_equal(name, bytes_of(ROLE_ADMIN_NAME))) token->is_admin = true;
    if (token_has_role(token, name)) return true;
    if (token->roles_count == TOKEN_ROLES_MAX) return false;

    uint32_t at = token->roles_count++;
    for (; at > 0 && bytes_compare(token->roles[at - 1].name, name) > 0; at--) {
        token->roles[at] = token->roles[at - 1];
    }
    token->roles[at] = (struct token_role){.name = name, .id = role->id, .role = role};
    return true;
}

static bool have_same_keys(struct grant a, struct grant b)
{
    return a.is_single_key == b.is_single_key && bytes_equal(a.prefix, b.prefix);
}

bool role_add_grant(struct role *role, struct grant grant)
{
    (void)role_remove_grant(role, grant);
    if (role->grants_count == ROLE_GRANTS_MAX) return false;

    uint32_t at = role->grants_count++;
    for (; at > 0 && bytes_compare(role->grants[at - 1].prefix, grant.prefix) > 0; at--) {
        role->grants[at] = role->grants[at - 1];
    }
    role->grants[at] = grant;
    return true;
}

bool role_remove_grant(struct role *role, struct grant grant)
{
    uint32_t old_count = role->grants_count;
    role->grants_count = 0;
    for (uint32_t i = 0; i < old_count; i++) {
        if (!have_same_keys(role->grants[i], grant))
            role->grants[role->grants_count++] = role->grants[i];
    }
    return role->grants_count < old_count;
}

/* Returns whether [start, end) contains only the key `start`. */
static bool is_one_key(struct bytes start, struct bytes end)
{
    return end.count == start.count + 1 && end.data[start.count] == 0 &&
           bytes_have_prefix(end, start);
}

bool grant_from_range(enum right right, struct bytes key, struct bytes range_end,
                      struct grant *out_grant)
{
    /* A zero byte is the smallest key, and as an end it means no bound. */
    const struct bytes zero = bytes_make("", 1);
    *out_grant = (struct grant){.right = right};
    if (bytes_equal(range_end, zero)) return bytes_compare(key, zero) <= 0;
    if (key.count == 0 || key.count > SHORT_KEY_BYTES_MAX || !utf8_is_valid(key)) return false;

    out_grant->prefix = key;
    out_grant->is_single_key = range_end.count == 0 || is_one_key(key, range_end);
    if (out_grant->is_single_key) return true;

    uint8_t buffer[SHORT_KEY_BYTES_MAX];
    struct bytes prefix_end;
    grant_to_range(out_grant, buffer, &key, &prefix_end);
    return bytes_equal(range_end, prefix_end);
}

void grant_to_range(const struct grant *grant, uint8_t *buffer, struct bytes *out_key,
                    struct bytes *out_range_end)
{
    size_t count = grant->prefix.count;
    if (count == 0) {
        *out_key = *out_range_end = bytes_make("", 1);
        return;
    }
    memcpy(buffer, grant->prefix.data, count);
    buffer[count - 1]++; /* UTF-8 has no byte 0xff, so there is no carry */
    *out_key = grant->prefix;
    *out_range_end = bytes_make(buffer, grant->is_single_key ? 0 : count);
}

/* ---- rights ---- */

bool token_add_rights(struct token *token, const struct token *rights)
{
    token->is_admin |= rights->is_admin;
    token->has_backup |= rights->has_backup;
    for (uint32_t i = 0; i < rights->grants_count; i++) {
        const struct grant added = rights->grants[i];
        uint32_t at = 0;
        while (at < token->grants_count && !have_same_keys(token->grants[at], added)) at++;
        if (at == TOKEN_GRANTS_MAX) return false;

        if (at == token->grants_count) token->grants[token->grants_count++] = added;
        if (added.right == RIGHT_WRITE) token->grants[at].right = RIGHT_WRITE;
    }
    return true;
}

/* A position among a token's own grants and those of its roles. */
struct grant_cursor {
    const struct token *token;
    enum right right; /* the least right of the grants that are returned */
    uint32_t roles_done;
    const struct grant *next;
    const struct grant *end;
};

static struct grant_cursor grants_of(const struct token *token, enum right right)
{
    return (struct grant_cursor){.token = token,
                                 .right = right,
                                 .next = token->grants,
                                 .end = token->grants + token->grants_count};
}

/* Returns the next grant, or NULL after the last. */
static const struct grant *next_grant(struct grant_cursor *cursor)
{
    for (;;) {
        while (cursor->next < cursor->end) {
            const struct grant *grant = cursor->next++;
            if (grant->right >= cursor->right) return grant;
        }
        if (cursor->roles_done == cursor->token->roles_count) return NULL;
        const struct role *role = cursor->token->roles[cursor->roles_done++].role;
        if (role == NULL) continue;
        cursor->next = role->grants;
        cursor->end = role->grants + role->grants_count;
    }
}

/* Returns whether the exclusive bound `end` is at most the end of the range of keys with the
 * prefix. */
static bool ends_within(struct bytes end, struct bytes prefix)
{
    while (prefix.count > 0 && prefix.data[prefix.count - 1] == UINT8_MAX) prefix.count--;
    if (prefix.count == 0) return true;
    uint8_t successor[COVERED_PREFIX_BYTES_MAX];
    memcpy(successor, prefix.data, prefix.count);
    successor[prefix.count - 1]++;
    return end.count > 0 && bytes_compare(end, bytes_make(successor, prefix.count)) <= 0;
}

/* Returns whether all keys that have `prefix` and lie in [start, end) begin with `covered`. */
static bool covers_range(struct bytes covered, struct bytes prefix, struct bytes start,
                         struct bytes end)
{
    return bytes_have_prefix(prefix, covered) ||
           (bytes_have_prefix(start, covered) && ends_within(end, covered));
}

struct bytes bookkeeping_prefix_of(struct bytes key)
{
    if (bytes_have_prefix(key, bytes_of(RELEASES_PREFIX))) return bytes_of(RELEASES_PREFIX);
    if (bytes_have_prefix(key, bytes_of(HOSTS_PREFIX))) return bytes_of(HOSTS_PREFIX);
    return bytes_make(NULL, 0);
}

/* Returns whether the range lies within the bookkeeping of one of the token's prefixes. Neither a
 * single key nor the bookkeeping itself has any. The callers try the plain grants first, so an
 * allowed request for ordinary keys never gets here. */
static bool allows_bookkeeping(const struct token *token, enum right right, struct bytes prefix,
                               struct bytes start, struct bytes end)
{
    struct bytes head = bookkeeping_prefix_of(prefix);
    if (head.count == 0) head = bookkeeping_prefix_of(start);
    if (head.count == 0) return false;

    uint8_t covered[COVERED_PREFIX_BYTES_MAX];
    memcpy(covered, head.data, head.count);
    struct grant_cursor cursor = grants_of(token, right);
    for (const struct grant *grant; (grant = next_grant(&cursor)) != NULL;) {
        struct bytes granted = grant->prefix;
        if (grant->is_single_key || bookkeeping_prefix_of(granted).count > 0) continue;
        /* A grant for all keys has already allowed the request. */
        TL_ASSERT(granted.count > 0 && granted.count <= SHORT_KEY_BYTES_MAX);
        memcpy(covered + head.count, granted.data, granted.count);
        if (covers_range(bytes_make(covered, head.count + granted.count), prefix, start, end))
            return true;
    }
    return false;
}

bool token_allows_some_key(const struct token *token, enum right right)
{
    struct grant_cursor cursor = grants_of(token, right);
    return token->is_admin || next_grant(&cursor) != NULL;
}

bool token_may_back_up(const struct token *token)
{
    return token->is_admin || token->has_backup;
}

bool token_may_write(const struct token *token)
{
    return token_allows_some_key(token, RIGHT_WRITE);
}

bool token_allows_key(const struct token *token, enum right right, struct bytes key)
{
    if (token->is_admin) return true;
    struct grant_cursor cursor = grants_of(token, right);
    for (const struct grant *grant; (grant = next_grant(&cursor)) != NULL;) {
        if (grant->is_single_key && key.count != grant->prefix.count) continue;
        if (bytes_have_prefix(key, grant->prefix)) return true;
    }
    const struct bytes none = bytes_make(NULL, 0);
    return allows_bookkeeping(token, right, key, none, none);
}

static bool has_same_role(const struct token *token, const struct role *role)
{
    for (uint32_t i = 0; i < token->roles_count; i++) {
        if (token->roles[i].role == role) return true;
    }
    return false;
}

/* Returns whether the token may write all keys that the grants of `other` allow to write. */
static bool covers_writes(const struct token *token, const struct token *other)
{
    const struct bytes none = bytes_make(NULL, 0);
    struct grant_cursor cursor = grants_of(other, RIGHT_WRITE);
    for (const struct grant *grant; (grant = next_grant(&cursor)) != NULL;) {
        /* A common role is skipped, because a thousand tokens may have the same large role. */
        if (cursor.roles_done > 0 &&
            has_same_role(token, other->roles[cursor.roles_done - 1].role)) {
            cursor.next = cursor.end;
            continue;
        }
        bool is_covered = grant->is_single_key
                              ? token_allows_key(token, RIGHT_WRITE, grant->prefix)
                              : token_allows_range(token, RIGHT_WRITE, grant->prefix, none, none);
        if (!is_covered) return false;
    }
    return true;
}

bool token_writes_equal(const struct token *a, const struct token *b)
{
    return a->is_admin == b->is_admin && covers_writes(a, b) && covers_writes(b, a);
}

bool token_allows_txn(const struct token *token, const struct txn *txn)
{
    for (uint32_t i = 0; i < txn->conditions_count; i++) {
        if (!token_allows_key(token, RIGHT_READ, txn->conditions[i].key)) return false;
    }
    for (uint32_t branch = 0; branch < TXN_BRANCHES_COUNT; branch++) {
        for (uint32_t i = 0; i < txn->ops_count[branch]; i++) {
            const struct txn_op *op = &txn->ops[branch][i];
            enum right right = op->type == COMMAND_GET ? RIGHT_READ : RIGHT_WRITE;
            if (!token_allows_key(token, right, op->key)) return false;
        }
    }
    /* A transaction without keys still appends a log entry, so it needs some grant. */
    return token_allows_some_key(token, RIGHT_READ);
}

bool token_allows_range(const struct token *token, enum right right, struct bytes prefix,
                        struct bytes start, struct bytes end)
{
    if (token->is_admin) return true;
    if (is_one_key(start, end) && token_allows_key(token, right, start)) return true;

    struct grant_cursor cursor = grants_of(token, right);
    for (const struct grant *grant; (grant = next_grant(&cursor)) != NULL;) {
        if (!grant->is_single_key && covers_range(grant->prefix, prefix, start, end)) return true;
    }
    return allows_bookkeeping(token, right, prefix, start, end);
}

bool token_allows_all(const struct token *token, enum right right)
{
    const struct bytes none = bytes_make(NULL, 0);
    return token_allows_range(token, right, none, none, none);
}
