/* tree.c - see tree.h. */

#include "tree.h"

#include <limits.h>

#include "trilith/base/alloc.h"
#include "trilith/diagnosis/host_keys.h"

static json_t *create_table(void)
{
    json_t *table = json_object();
    TL_ASSERT(table != NULL);
    return table;
}

void tree_init(struct tree *out_tree, const char *prefix, size_t path_bytes_max)
{
    *out_tree = (struct tree){.prefix = prefix,
                              .path_bytes_max = path_bytes_max,
                              .files = create_table(),
                              .folders = create_table(),
                              .refused = create_table(),
                              .executables = create_table(),
                              .expiring = create_table(),
                              .undescribed = create_table(),
                              .unfinished = create_table(),
                              .terms = create_table(),
                              .digest = STATE_DIGEST_EMPTY};
}

void tree_deinit(struct tree *tree)
{
    json_t *const tables[] = {tree->files,       tree->folders,  tree->refused,
                              tree->executables, tree->expiring, tree->undescribed,
                              tree->unfinished,  tree->terms};
    for (size_t i = 0; i < TL_COUNT_OF(tables); i++) json_decref(tables[i]);
    *tree = (struct tree){};
}

/* ---- changing ---- */

/* Sets an entry. Unlike cli_json_put(), it never omits the entry, and accepts any bytes. */
static void set_entry(json_t *table, const char *name, struct bytes value)
{
    json_t *string = json_stringn_nocheck((const char *)value.data, value.count);
    int rc = json_object_set_new_nocheck(table, name, string);
    TL_ASSERT(rc == 0);
}

/* Returns the text of a name, which jansson refuses if it is NULL. */
static const char *text_of(struct bytes name)
{
    return name.count > 0 ? (const char *)name.data : "";
}

/* Sets the entry of any name, and takes ownership of the value. NULL deletes the entry. */
static void set_or_delete(json_t *table, struct bytes name, json_t *value)
{
    if (value != NULL) {
        int rc = json_object_setn_new_nocheck(table, text_of(name), name.count, value);
        TL_ASSERT(rc == 0);
    } else if (json_object_size(table) > 0) {
        (void)json_object_deln(table, text_of(name), name.count);
    }
}

static void set_member(json_t *table, struct bytes name, bool is_member)
{
    set_or_delete(table, name, is_member ? json_true() : NULL);
}

static uint64_t term_of(const struct tree *tree, struct bytes name)
{
    return (uint64_t)json_integer_value(json_object_getn(tree->terms, text_of(name), name.count));
}

static void set_properties(struct tree *tree, const struct prefix_item *item)
{
    const char *type = item->content_type;
    set_member(tree->executables, item->name,
               type != NULL && strcmp(type, PREFIX_EXECUTABLE_TYPE) == 0);
    set_member(tree->expiring, item->name, item->is_expiring);
}

/* Applies a key that is no marker, and has no term in the digest. Returns whether it is a file. */
static bool set_key(struct tree *tree, const struct prefix_item *item)
{
    const uint64_t term = item->is_deleted ? 0 : state_digest_term(item->name, item->revision);
    tree->digest += term;
    set_or_delete(tree->terms, item->name,
                  item->is_deleted ? NULL : json_integer((json_int_t)term));

    const char *obstacle = item->name.count > tree->path_bytes_max ? "its path would be too long"
                                                                   : prefix_check_path(item->name);
    json_t *table = obstacle == NULL ? tree->files : tree->refused;
    struct strbuf name = {};
    if (obstacle == NULL) {
        strbuf_add(&name, item->name);
        set_properties(tree, item);
    } else {
        prefix_quote_key(tree->prefix, item->name, &name);
    }

    /* The key of a folder may have had a value before. */
    bool is_absent = item->is_deleted || prefix_is_folder(item);
    if (is_absent) {
        (void)json_object_del(table, (char *)name.data);
    } else {
        set_entry(table, (char *)name.data, obstacle == NULL ? item->value : bytes_of(obstacle));
    }
    strbuf_clear(&name);
    return obstacle == NULL && !is_absent;
}

void tree_add(struct tree *tree, const struct prefix_item *item)
{
    if (prefix_is_marker(item->name)) {
        set_member(tree->unfinished, item->name, prefix_is_unfinished(item->name, item->value));
    } else {
        (void)set_key(tree, item);
    }
}

bool tree_apply_event(struct tree *tree, const struct prefix_item *item)
{
    if (prefix_is_marker(item->name)) {
        const size_t count = json_object_size(tree->unfinished);
        tree_add(tree, item);
        return json_object_size(tree->unfinished) != count;
    }
    tree->digest -= term_of(tree, item->name);
    set_member(tree->undescribed, item->name, set_key(tree, item));
    return true;
}

void tree_describe(struct tree *tree, const struct prefix_item *item)
{
    if (json_object_getn(tree->files, text_of(item->name), item->name.count) != NULL)
        set_properties(tree, item);
}

/* ---- judging ---- */

uint64_t tree_permanent_digest(const struct tree *tree)
{
    uint64_t digest = tree->digest;
    const char *path;
    json_t *unused;
    json_object_foreach(tree->expiring, path, unused)
    {
        digest -= term_of(tree, bytes_of(path));
    }
    return digest;
}

/* Adds the folders of a file. Returns false if one of them has the path of another file. */
static bool add_folders(struct tree *tree, const char *path)
{
    char folder[PATH_MAX];
    for (const char *slash = strchr(path, '/'); slash != NULL; slash = strchr(slash + 1, '/')) {
        (void)snprintf(folder, sizeof folder, "%.*s", (int)(slash - path), path);
        if (json_object_get(tree->folders, folder) != NULL) continue;
        if (json_object_get(tree->files, folder) != NULL) return false;
        set_entry(tree->folders, folder, bytes_of(""));
    }
    return true;
}

static bool refuse(const char *key, const char *obstacle, struct strbuf *out_error)
{
    strbuf_printf(out_error, "the key %s cannot be a file, because %s; rename or delete it", key,
                  obstacle);
    return false;
}

bool tree_check(struct tree *tree, struct strbuf *out_error)
{
    void *refused = json_object_iter(tree->refused);
    if (refused != NULL) {
        return refuse(json_object_iter_key(refused),
                      json_string_value(json_object_iter_value(refused)), out_error);
    }

    (void)json_object_clear(tree->folders);
    const char *path;
    json_t *value;
    json_object_foreach(tree->files, path, value)
    {
        if (add_folders(tree, path)) continue;
        struct strbuf key = {};
        prefix_quote_key(tree->prefix, bytes_of(path), &key);
        (void)refuse((char *)key.data, "another key has the name of its folder", out_error);
        strbuf_clear(&key);
        return false;
    }
    return true;
}
