/* release_records.c - see release_records.h. */

#include "trilith/diagnosis/release_records.h"

#include <fnmatch.h>
#include <stdio.h>

#include "trilith/base/codec.h"
#include "trilith/diagnosis/document.h"
#include "trilith/diagnosis/host_keys.h"
#include "trilith/wire/row.h"

constexpr uint32_t LEVELS_MAX = 64; /* the folders above a key that may have a record */
/* Matching may take as many steps as the product of both lengths, and must not hold up a node. */
constexpr size_t MATCH_STEPS_MAX = 65'536;

void release_digest_add(struct hash128 *digest, struct bytes name, uint64_t revision)
{
    uint8_t number[sizeof revision];
    put_u64_be(number, revision);
    const struct bytes parts[] = {bytes_make(number, sizeof number), name};
    digest_add(digest, hash_parts(parts, TL_COUNT_OF(parts)));
}

bool release_excludes(const json_t *exclusions, struct bytes name)
{
    if (json_array_size(exclusions) == 0) return false;
    char text[KEY_BYTES_MAX + 1];
    (void)snprintf(text, sizeof text, "%.*s", (int)name.count, (const char *)name.data);
    for (size_t i = 0; i < json_array_size(exclusions); i++) {
        const char *pattern = json_string_value(json_array_get(exclusions, i));
        if (pattern != NULL && fnmatch(pattern, text, FNM_LEADING_DIR) == 0) return true;
    }
    return false;
}

/* Returns the releases of exactly this prefix, the newest first, or NULL. */
static const json_t *releases_of(const json_t *records, struct bytes prefix)
{
    if (prefix.count == 0) return NULL;
    return json_object_get(json_object_getn(records, (const char *)prefix.data, prefix.count),
                           "releases");
}

/* Returns the longest prefix of the key that has a record; it is empty if there is none. */
static struct bytes find_owner(const json_t *records, struct bytes key)
{
    struct bytes owner = {};
    uint32_t levels_count = 0;
    for (size_t count = 1; count <= key.count && levels_count <= LEVELS_MAX; count++) {
        if (key.data[count - 1] != '/') continue;
        levels_count++;
        const struct bytes folder = bytes_make(key.data, count);
        if (releases_of(records, folder) != NULL) owner = folder;
    }
    return owner;
}

uint64_t release_number_at(const json_t *records, struct bytes prefix,
                           const struct position *position)
{
    const struct bytes owner = find_owner(records, prefix);
    if (owner.count == 0) return 0;
    [[gnu::cleanup(strbuf_clear)]] struct strbuf writer = {};
    strbuf_add(&writer, bytes_of(RELEASES_PREFIX));
    strbuf_add(&writer, owner);
    strbuf_add(&writer, bytes_of(RELEASES_WRITER));
    const uint64_t revision =
        position != NULL ? position_of_key(position, strbuf_bytes(&writer)) : UINT64_MAX;

    const json_t *releases = releases_of(records, owner);
    for (size_t i = 0; i < TL_MIN(json_array_size(releases), RELEASES_MAX); i++) {
        const json_t *release = json_array_get(releases, i);
        if ((uint64_t)document_integer(release, "revision") <= revision)
            return (uint64_t)document_integer(release, "number");
    }
    return 0;
}

/* ---- changes since the newest release ---- */

static size_t count_bytes(const json_t *texts)
{
    size_t bytes = 0;
    for (size_t i = 0; i < json_array_size(texts); i++)
        bytes += json_string_length(json_array_get(texts, i)) + 1;
    return bytes;
}

struct release_check release_check_make(const json_t *records, struct bytes prefix)
{
    const json_t *release = json_array_get(releases_of(records, prefix), 0);
    return (struct release_check){.records = records,
                                  .prefix = prefix,
                                  .release = release,
                                  .patterns_bytes =
                                      count_bytes(json_object_get(release, "exclude")) +
                                      count_bytes(json_object_get(release, "contested"))};
}

/* Returns whether a key lies in an inner prefix with releases that the release has left alone. */
static bool is_foreign(const struct release_check *check, struct bytes key)
{
    const struct bytes owner = find_owner(check->records, key);
    if (owner.count <= check->prefix.count) return false;
    const json_t *contested = json_object_get(check->release, "contested");
    for (size_t i = 0; i < json_array_size(contested); i++) {
        const char *inner = json_string_value(json_array_get(contested, i));
        if (inner != NULL && bytes_equal(bytes_of(inner), owner)) return false;
    }
    return true;
}

void release_check_add(struct release_check *check, struct bytes key, uint64_t revision)
{
    const struct bytes name = bytes_skip(key, check->prefix.count);
    if ((name.count + 1) * check->patterns_bytes > MATCH_STEPS_MAX) check->release = NULL;
    if (check->release == NULL || is_foreign(check, key)) return;

    if (prefix_is_marker(name)) {
        /* An inner marker may give an owner to keys that have been added already. */
        if (name.count > strlen(PREFIX_MARKER)) check->release = NULL;
    } else if (!release_excludes(json_object_get(check->release, "exclude"), name)) {
        release_digest_add(&check->digest, name, revision);
    }
}

uint64_t release_check_changed_since(const struct release_check *check)
{
    char digest[HASH_TEXT_BYTES];
    hash_format(check->digest, digest);
    const char *recorded = json_string_value(json_object_get(check->release, "digest"));
    if (recorded == NULL || strcmp(recorded, digest) == 0) return 0;
    return (uint64_t)document_integer(check->release, "number");
}
