/* document.c - see document.h. */

#include "trilith/diagnosis/document.h"

#include <string.h>

#include "trilith/base/log.h"
#include "trilith/wire/entry.h"

/* ---- fields ---- */

const char *document_text(const json_t *object, const char *name)
{
    const char *text = json_string_value(json_object_get(object, name));
    return text != NULL ? text : "-";
}

long long document_integer(const json_t *object, const char *name)
{
    return json_integer_value(json_object_get(object, name));
}

bool document_is_true(const json_t *object, const char *name)
{
    const json_t *value = json_object_get(object, name);
    return json_is_true(value);
}

bool document_has_text(const json_t *object, const char *name, const char *text)
{
    return strcmp(document_text(object, name), text) == 0;
}

size_t document_count(const json_t *object, const char *name)
{
    return json_array_size(json_object_get(object, name));
}

bool document_lists(const json_t *array, const char *text)
{
    for (size_t i = 0; i < json_array_size(array); i++) {
        const char *item = json_string_value(json_array_get(array, i));
        if (item != NULL && strcmp(item, text) == 0) return true;
    }
    return false;
}

/* ---- groups ---- */

json_t *document_find_group(const json_t *document, long long group)
{
    const json_t *groups = json_object_get(document, "groups");
    for (size_t i = 0; i < json_array_size(groups); i++) {
        json_t *found = json_array_get(groups, i);
        if (document_integer(found, "group") == group) return found;
    }
    return NULL;
}

static uint64_t bit_of(long long number)
{
    return number >= 0 && number < 64 ? UINT64_C(1) << number : 0;
}

uint64_t document_group_set(const json_t *array)
{
    uint64_t set = 0;
    for (size_t i = 0; i < json_array_size(array); i++)
        set |= bit_of(json_integer_value(json_array_get(array, i)));
    return set;
}

json_t *document_group_array(uint64_t set)
{
    json_t *array = json_array();
    for (; set != 0; set &= set - 1)
        (void)json_array_append_new(array, json_integer(__builtin_ctzll(set)));
    return array;
}

uint64_t document_groups_with_table(const json_t *status, const char *state)
{
    uint64_t set = 0;
    const json_t *groups = json_object_get(status, "groups");
    for (size_t i = 0; i < json_array_size(groups); i++) {
        const json_t *group = json_array_get(groups, i);
        if (document_has_text(group, "table", state))
            set |= bit_of(document_integer(group, "group"));
    }
    return set;
}

uint64_t document_damaged_groups(const json_t *status)
{
    return document_groups_with_table(status, "repairing") |
           document_groups_with_table(status, "damaged");
}

/* ---- states ---- */

bool document_is_sharded(const json_t *cluster)
{
    const char *mode = json_string_value(json_object_get(cluster, "mode"));
    return mode != NULL && strcmp(mode, "unsharded") != 0;
}

bool document_is_large(const json_t *cluster)
{
    return document_count(cluster, "members") > RAFT_MEMBERS_MAX;
}

bool document_is_out_of_space(const json_t *object)
{
    const char *space = json_string_value(json_object_get(object, "space"));
    return space != NULL && strcmp(space, "ok") != 0; /* only leaders send it for a group */
}

const char *document_zone_of(const json_t *member)
{
    const char *zone = json_string_value(json_object_get(member, "zone"));
    return zone != NULL ? zone : "";
}

bool document_has_zones(const json_t *cluster)
{
    const json_t *members = json_object_get(cluster, "members");
    for (size_t i = 0; i < json_array_size(members); i++) {
        if (document_zone_of(json_array_get(members, i))[0] != '\0') return true;
    }
    return false;
}

uint64_t document_find_shards(const json_t *cluster, long long can_lose)
{
    uint64_t set = 0;
    const json_t *shards = json_object_get(cluster, "shards");
    for (size_t i = 0; i < json_array_size(shards); i++) {
        const json_t *shard = json_array_get(shards, i);
        if (document_integer(shard, "can_lose") == can_lose)
            set |= bit_of(document_integer(shard, "id"));
    }
    return set;
}

bool document_have_same_secrets(const json_t *one, const json_t *other)
{
    const json_t *ids = json_object_get(one, "secrets");
    for (size_t i = 0; i < json_array_size(ids); i++) {
        const char *id = json_string_value(json_array_get(ids, i));
        if (id == NULL || !document_lists(json_object_get(other, "secrets"), id)) return false;
    }
    return json_array_size(ids) == document_count(other, "secrets") &&
           document_is_true(one, "open") == document_is_true(other, "open") &&
           document_has_text(one, "uses", document_text(other, "uses"));
}

/* ---- text ---- */

struct phrase phrase_of_ranges(uint64_t set)
{
    struct phrase phrase = {};
    for (size_t count = 0; set != 0;) {
        int first = __builtin_ctzll(set);
        int last = first;
        for (set &= set - 1; set != 0 && __builtin_ctzll(set) == last + 1; set &= set - 1) last++;
        count += text_format(phrase.text + count, sizeof phrase.text - count, "%s%d",
                             count > 0 ? ", " : "", first);
        if (last > first)
            count += text_format(phrase.text + count, sizeof phrase.text - count, "-%d", last);
    }
    return phrase;
}

struct phrase phrase_of_obstacle(const json_t *obstacle)
{
    struct phrase phrase;
    long long replicas = document_integer(obstacle, "replicas");
    size_t count =
        text_format(phrase.text, sizeof phrase.text, "%lld replica%s cannot move to %s, which ",
                    replicas, replicas == 1 ? "" : "s", document_text(obstacle, "address"));

    if (document_has_text(obstacle, "reason", "down")) {
        (void)text_format(phrase.text + count, sizeof phrase.text - count,
                          "is down. Start it, or plan without it with `trilith reshard SHARDS`.");
    } else {
        unsigned long long bytes = (unsigned long long)document_integer(obstacle, "missing_bytes");
        (void)text_format(phrase.text + count, sizeof phrase.text - count,
                          "lacks %llu MiB of free space. Enlarge its disk, or undo the change with "
                          "`trilith reshard` or `trilith members keep`.",
                          (bytes + (1U << 20) - 1) >> 20);
    }
    return phrase;
}
