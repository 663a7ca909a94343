/* versions.c - the items of lasting versions: src/wire/FORMAT.md 19. */

#include "trilith/wire/versions.h"

#define INDEX_HEAD_BYTES 26u
#define VERSION_HEAD_BYTES 31u
#define VERSION_HAS_EXPIRY 1u
#define VERSION_IS_PURGED 2u
#define VERSION_IS_ADOPTED 4u
#define VERSION_IS_REPEATED 8u
#define VERSION_FLAGS_ALL 15u
#define REPEAT_HEAD_BYTES 17u
#define RULES_HEAD_BYTES 14u
#define RULE_HEAD_BYTES 26u
#define PURGES_HEAD_BYTES 9u
#define PURGE_HEAD_BYTES 16u

static_assert(VERSIONS_HEAD_BYTES + sizeof(uint64_t) + KEY_BYTES_MAX <= ENV_KEY_BYTES_MAX,
              "every key can have versions");

/* ---- keys ---- */

struct bytes versions_key_make(struct versions_key key, uint8_t space[ENV_KEY_BYTES_MAX])
{
    TL_ASSERT(key.key.count <= KEY_BYTES_MAX);
    if (key.item == VERSIONS_NONE) return env_key_make(ENV_KEY_ROW, key.key, space);
    size_t count = VERSIONS_HEAD_BYTES;
    space[0] = ENV_KEY_VERSIONS;
    space[1] = (uint8_t)key.item;
    if (key.item == VERSIONS_RULES || key.item == VERSIONS_PURGES) return bytes_make(space, count);

    if (key.item == VERSIONS_VALUE) {
        put_u64_be(space + count, key.revision);
        count += sizeof key.revision;
    }
    if (key.key.count > 0) memcpy(space + count, key.key.data, key.key.count);
    return bytes_make(space, count + key.key.count);
}

bool versions_key_parse(struct bytes env_key, struct versions_key *out_key)
{
    struct reader reader = reader_make(env_key);
    if (read_u8(&reader) != ENV_KEY_VERSIONS) return false;
    *out_key = (struct versions_key){.item = (enum versions_item)read_u8(&reader)};
    if (out_key->item == VERSIONS_RULES || out_key->item == VERSIONS_PURGES)
        return reader_is_done(&reader);

    if (out_key->item == VERSIONS_VALUE) {
        struct bytes revision = read_bytes(&reader, sizeof out_key->revision);
        if (reader.failed) return false;
        out_key->revision = get_u64_be(revision.data);
    } else if (out_key->item != VERSIONS_INDEX) {
        return false;
    }
    out_key->key = read_bytes(&reader, reader_left(&reader));
    return out_key->key.count >= 1 && out_key->key.count <= KEY_BYTES_MAX;
}

/* ---- rows ---- */

static uint8_t index_format(struct bytes value)
{
    struct version_index index;
    if (!version_index_decode(value, &index)) return FORMATS_NONE;
    for (uint32_t i = 0; i < index.count; i++) {
        if (index.versions[i].repeat.revision != 0) return FORMATS_REPEATS;
    }
    return FORMATS_AUTHORS;
}

uint8_t versions_item_format(struct bytes env_key, struct bytes row)
{
    struct versions_key key;
    struct row_header header;
    if (!versions_key_parse(env_key, &key) || !env_key_is_valid(env_key, row) ||
        row_decode(row, true, &header) != TL_OK || !row_value_is_valid(row, &header) ||
        expiry_is_set(header.expiry) || header.revision == 0) {
        return FORMATS_NONE;
    }

    struct purges purges;
    struct version_rules rules;
    struct bytes value = row_value(row, &header);
    if (key.item == VERSIONS_INDEX) return index_format(value);
    if (key.item == VERSIONS_PURGES)
        return purges_decode(value, &purges) ? FORMATS_PURGES : FORMATS_NONE;
    return key.item == VERSIONS_VALUE || version_rules_decode(value, &rules) ? FORMATS_AUTHORS
                                                                             : FORMATS_NONE;
}

/* Returns a new row, to which the caller appends exactly value_bytes. */
static struct buf *begin_row(size_t value_bytes)
{
    struct buf *row = buf_create(ROW_HEADER_BYTES + value_bytes);
    row->count = ROW_HEADER_BYTES;
    return row;
}

static struct buf *end_row(struct buf *row, struct bytes env_key, uint64_t time_us)
{
    TL_ASSERT(row->count == row->capacity);
    struct bytes value = bytes_skip(buf_bytes(row), ROW_HEADER_BYTES);
    struct row_header header = {.time_us = time_us,
                                .revision = 1, /* a fetch takes a row without one for a folder */
                                .value_bytes = (uint32_t)value.count,
                                .key_checksum = env_key_checksum(env_key),
                                .value_checksum = hash_checksum(value)};
    row_encode_head(&header, bytes_make(NULL, 0), row->data);
    return row;
}

/* ---- the index of a key ---- */

bool version_index_has_value(const struct version_index *index, uint64_t revision)
{
    for (const struct version *version = index->versions;
         version < index->versions + index->count && version->revision <= revision; version++) {
        if (version->revision == revision && !version_is_deletion(version) && !version->is_purged)
            return true;
    }
    return false;
}

const struct version *version_index_find_repeated(const struct version_index *index,
                                                  uint64_t revision)
{
    for (uint32_t i = 0; i < index->count; i++) {
        const struct version *version = &index->versions[i];
        if (version->revision < revision && revision <= version->repeat.revision) return version;
    }
    return NULL;
}

static void write_author(struct buf *row, struct bytes author)
{
    TL_ASSERT(author.count <= AUTHOR_BYTES_MAX);
    write_u8(row, (uint8_t)author.count);
    write_bytes(row, author);
}

static struct bytes read_author(struct reader *reader)
{
    struct bytes author = read_bytes(reader, read_u8(reader));
    if (author.count > AUTHOR_BYTES_MAX) reader->failed = true;
    return author;
}

struct buf *version_index_encode(const struct version_index *index, struct bytes env_key,
                                 uint64_t time_us)
{
    TL_ASSERT(index->count >= 1 && index->count <= VERSIONS_COUNT_MAX);
    const struct version *end = index->versions + index->count;
    size_t bytes = INDEX_HEAD_BYTES + index->purged_by.count;
    for (const struct version *version = index->versions; version < end; version++) {
        bytes += VERSION_HEAD_BYTES + version->author.count;
        if (version->repeat.revision != 0)
            bytes += REPEAT_HEAD_BYTES + version->repeat.author.count;
    }

    struct buf *row = begin_row(bytes);
    write_u64(row, index->first_us);
    write_u64(row, index->first_revision);
    write_u64(row, index->purged_us);
    write_author(row, index->purged_by);
    write_u8(row, (uint8_t)index->count);
    for (const struct version *version = index->versions; version < end; version++) {
        write_u64(row, version->revision);
        write_u64(row, version->time_us);
        write_u64(row, version->attempt_us);
        write_u32(row, version->value_bytes);
        write_u8(row, (uint8_t)version->change);
        write_u8(row, (uint8_t)((version->has_expiry ? VERSION_HAS_EXPIRY : 0) |
                                (version->is_purged ? VERSION_IS_PURGED : 0) |
                                (version->is_adopted ? VERSION_IS_ADOPTED : 0) |
                                (version->repeat.revision != 0 ? VERSION_IS_REPEATED : 0)));
        write_author(row, version->author);
        if (version->repeat.revision == 0) continue;
        write_u64(row, version->repeat.revision);
        write_u64(row, version->repeat.time_us);
        write_author(row, version->repeat.author);
    }
    return end_row(row, env_key, time_us);
}

static void read_repeat(struct reader *reader, struct version *version)
{
    version->repeat.revision = read_u64(reader);
    version->repeat.time_us = read_u64(reader);
    version->repeat.author = read_author(reader);
    if (version_is_deletion(version) || version->repeat.revision <= version->revision ||
        version->repeat.time_us > COMMAND_CLOCK_US_MAX) {
        reader->failed = true;
    }
}

static void read_version(struct reader *reader, struct version *out_version)
{
    struct bytes head = read_bytes(reader, VERSION_HEAD_BYTES - 1);
    if (reader->failed) return;
    uint8_t change = head.data[28];
    uint8_t flags = head.data[29];
    *out_version = (struct version){.revision = get_u64(head.data),
                                    .time_us = get_u64(head.data + 8),
                                    .attempt_us = get_u64(head.data + 16),
                                    .value_bytes = get_u32(head.data + 24),
                                    .change = (enum version_change)change,
                                    .has_expiry = (flags & VERSION_HAS_EXPIRY) != 0,
                                    .is_purged = (flags & VERSION_IS_PURGED) != 0,
                                    .is_adopted = (flags & VERSION_IS_ADOPTED) != 0,
                                    .author = read_author(reader)};
    if ((flags & VERSION_IS_REPEATED) != 0) read_repeat(reader, out_version);
    if (change < VERSION_PUT || change > VERSION_TOUCH || flags > VERSION_FLAGS_ALL ||
        out_version->time_us > COMMAND_CLOCK_US_MAX) {
        reader->failed = true;
    }
}

bool version_index_decode(struct bytes value, struct version_index *out_index)
{
    struct reader reader = reader_make(value);
    out_index->first_us = read_u64(&reader);
    out_index->first_revision = read_u64(&reader);
    out_index->purged_us = read_u64(&reader);
    out_index->purged_by = read_author(&reader);
    out_index->count = read_u8(&reader);
    if (out_index->count < 1 || out_index->count > VERSIONS_COUNT_MAX) return false;

    struct version *versions = out_index->versions;
    for (uint32_t i = 0; i < out_index->count; i++) {
        read_version(&reader, &versions[i]);
        if (reader.failed ||
            (i > 0 && versions[i].revision < version_last_revision(&versions[i - 1])))
            return false;
    }
    return reader_is_done(&reader);
}

/* ---- rules ---- */

uint32_t version_rules_find(const struct version_rules *rules, struct bytes key)
{
    uint32_t at = 0;
    while (at < rules->count && !bytes_have_prefix(key, rules->all[at].prefix)) at++;
    return at;
}

uint32_t version_rules_find_overlap(const struct version_rules *rules, struct bytes prefix)
{
    uint32_t at = 0;
    while (at < rules->count && !prefixes_overlap(prefix, rules->all[at].prefix)) at++;
    return at;
}

void version_rules_insert(struct version_rules *rules, const struct version_rule *rule)
{
    TL_ASSERT(rules->count < VERSION_RULES_MAX);
    uint32_t at = rules->count++;
    for (; at > 0 && bytes_compare(rules->all[at - 1].prefix, rule->prefix) > 0; at--)
        rules->all[at] = rules->all[at - 1];
    rules->all[at] = *rule;
}

void version_rules_merge(struct version_rules *merged, const struct version_rules *rules)
{
    merged->is_clock_set_back |= rules->is_clock_set_back;
    for (uint32_t i = 0; i < rules->count; i++) {
        struct version_rule rule = rules->all[i];
        uint32_t at = version_rules_find_overlap(merged, rule.prefix);
        if (at == merged->count) {
            rule.groups_count = 1;
            if (merged->count < VERSION_RULES_MAX) version_rules_insert(merged, &rule);
            continue;
        }

        struct version_rule *known = &merged->all[at];
        bool is_same = bytes_equal(known->prefix, rule.prefix);
        known->groups_count += is_same;
        known->is_disputed |=
            !is_same || known->count != rule.count || known->deleted_for_s != rule.deleted_for_s;
        known->is_ready &= rule.is_ready;
        known->horizon_us = TL_MAX(known->horizon_us, rule.horizon_us);
        known->horizon_revision = TL_MAX(known->horizon_revision, rule.horizon_revision);
    }
}

struct buf *version_rules_encode(const struct version_rules *rules, uint64_t time_us)
{
    const struct version_rule *end = rules->all + rules->count;
    size_t bytes = RULES_HEAD_BYTES + rules->cursor.count;
    for (const struct version_rule *rule = rules->all; rule < end; rule++)
        bytes += RULE_HEAD_BYTES + rule->prefix.count;

    struct buf *row = begin_row(bytes);
    write_u64(row, rules->not_before_us);
    write_u8(row, rules->is_clock_set_back);
    write_u8(row, (uint8_t)rules->count);
    write_block(row, rules->cursor);
    for (const struct version_rule *rule = rules->all; rule < end; rule++) {
        write_u8(row, (uint8_t)rule->count);
        write_u8(row, rule->is_ready);
        write_u32(row, rule->deleted_for_s);
        write_u64(row, rule->horizon_us);
        write_u64(row, rule->horizon_revision);
        write_block(row, rule->prefix);
    }

    uint8_t space[ENV_KEY_BYTES_MAX];
    struct bytes env_key = versions_key_make((struct versions_key){.item = VERSIONS_RULES}, space);
    return end_row(row, env_key, time_us);
}

static bool rule_is_valid(const struct version_rule *rule)
{
    return rule->prefix.count <= VERSION_PREFIX_BYTES_MAX && rule->count <= VERSIONS_COUNT_MAX &&
           (rule->count == 0 || rule->count >= VERSIONS_COUNT_MIN) && rule->deleted_for_s >= 1 &&
           rule->deleted_for_s <= DELETED_FOR_S_MAX;
}

/* The sweep visits the indexes, then the values, and then the rows of each rule. */
static bool cursor_is_valid(const struct version_rules *rules)
{
    struct bytes cursor = rules->cursor;
    if (cursor.count == 0) return true;
    if (cursor.count > ENV_KEY_BYTES_MAX) return false;
    if (cursor.data[0] == ENV_KEY_ROW) {
        uint32_t at = version_rules_find(rules, bytes_skip(cursor, 1));
        return at < rules->count && rules->all[at].count > 0 && !rules->all[at].is_ready;
    }
    return cursor.count >= VERSIONS_HEAD_BYTES && cursor.data[0] == ENV_KEY_VERSIONS &&
           (cursor.data[1] == VERSIONS_INDEX || cursor.data[1] == VERSIONS_VALUE);
}

static bool read_flag(struct reader *reader)
{
    uint8_t flag = read_u8(reader);
    if (flag > 1) reader->failed = true;
    return flag == 1;
}

bool version_rules_decode(struct bytes value, struct version_rules *out_rules)
{
    struct reader reader = reader_make(value);
    out_rules->not_before_us = read_u64(&reader);
    out_rules->is_clock_set_back = read_flag(&reader);
    out_rules->count = read_u8(&reader);
    out_rules->cursor = read_block(&reader);
    if (out_rules->count < 1 || out_rules->count > VERSION_RULES_MAX) return false;

    for (struct version_rule *rule = out_rules->all; rule < out_rules->all + out_rules->count;
         rule++) {
        *rule = (struct version_rule){.count = read_u8(&reader)};
        rule->is_ready = read_flag(&reader);
        rule->deleted_for_s = read_u32(&reader);
        rule->horizon_us = read_u64(&reader);
        rule->horizon_revision = read_u64(&reader);
        rule->prefix = read_block(&reader);
        if (reader.failed || !rule_is_valid(rule) || (rule->is_ready && rule->count == 0))
            return false;
        if (rule > out_rules->all && (bytes_compare(rule[-1].prefix, rule->prefix) >= 0 ||
                                      prefixes_overlap(rule[-1].prefix, rule->prefix))) {
            return false;
        }
    }
    return reader_is_done(&reader) && cursor_is_valid(out_rules);
}

/* ---- commands ---- */

struct command command_of_rule(const struct version_rule *rule, uint8_t space[RULE_SETTINGS_BYTES])
{
    TL_ASSERT(rule_is_valid(rule));
    put_u32(space, rule->count);
    put_u32(space + sizeof(uint32_t), rule->deleted_for_s);
    return (struct command){
        .type = COMMAND_RULE, .key = rule->prefix, .value = bytes_make(space, RULE_SETTINGS_BYTES)};
}

bool rule_of_command(const struct command *command, struct version_rule *out_rule)
{
    TL_ASSERT(command->type == COMMAND_RULE);
    struct reader reader = reader_make(command->value);
    *out_rule = (struct version_rule){.prefix = command->key, .count = read_u32(&reader)};
    out_rule->deleted_for_s = read_u32(&reader);
    return reader_is_done(&reader) && rule_is_valid(out_rule);
}

/* ---- purges ---- */

/* Returns whether the range of `purge` reaches as far as one with this end. */
static bool purge_reaches(const struct purge *purge, struct bytes end)
{
    return purge->end.count == 0 || (end.count > 0 && bytes_compare(end, purge->end) <= 0);
}

void purges_add(struct purges *purges, struct purge purge, raft_index index)
{
    struct purge *all = purges->all;
    uint32_t count = 0;
    for (uint32_t i = 0; i < purges->count; i++) {
        if (bytes_compare(all[i].start, purge.start) < 0 || !purge_reaches(&purge, all[i].end))
            all[count++] = all[i];
    }

    if (count == PURGES_MAX) {
        if (bytes_compare(all[0].start, all[1].start) < 0) all[1].start = all[0].start;
        if (purge_reaches(&all[0], all[1].end)) all[1].end = all[0].end;
        memmove(all, all + 1, --count * sizeof *all);
    }
    all[count] = purge;
    purges->count = count + 1;
    purges->index = index;
}

uint64_t purges_find(const struct purges *purges, struct bytes key, uint64_t revision)
{
    for (uint32_t i = purges->count; i > 0 && purges->all[i - 1].revision >= revision; i--) {
        const struct purge *purge = &purges->all[i - 1];
        if (bytes_are_within(key, purge->start, purge->end)) return purge->revision;
    }
    return 0;
}

struct buf *purges_encode(const struct purges *purges, uint64_t time_us)
{
    TL_ASSERT(purges->count >= 1);
    const struct purge *end = purges->all + purges->count;
    size_t bytes = PURGES_HEAD_BYTES;
    for (const struct purge *purge = purges->all; purge < end; purge++)
        bytes += PURGE_HEAD_BYTES + purge->start.count + purge->end.count;

    struct buf *row = begin_row(bytes);
    write_u64(row, purges->index);
    write_u8(row, (uint8_t)purges->count);
    for (const struct purge *purge = purges->all; purge < end; purge++) {
        write_u64(row, purge->revision);
        write_block(row, purge->start);
        write_block(row, purge->end);
    }

    uint8_t space[ENV_KEY_BYTES_MAX];
    struct bytes env_key = versions_key_make((struct versions_key){.item = VERSIONS_PURGES}, space);
    return end_row(row, env_key, time_us);
}

bool purges_decode(struct bytes value, struct purges *out_purges)
{
    struct reader reader = reader_make(value);
    out_purges->index = read_u64(&reader);
    out_purges->count = read_u8(&reader);
    if (out_purges->count < 1 || out_purges->count > PURGES_MAX) return false;

    for (uint32_t i = 0; i < out_purges->count; i++) {
        struct purge *purge = &out_purges->all[i];
        purge->revision = read_u64(&reader);
        purge->start = read_block(&reader);
        purge->end = read_block(&reader);
        if (purge->start.count > KEY_BYTES_MAX || purge->end.count > KEY_BYTES_MAX ||
            (i > 0 && purge->revision < purge[-1].revision)) {
            return false;
        }
    }
    return reader_is_done(&reader);
}
