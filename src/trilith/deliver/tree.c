/* tree.c - see tree.h. */

#include "tree.h"

#include <limits.h>

#include "trilith/base/alloc.h"

void tree_init(struct tree *out_tree, const char *prefix, size_t path_bytes_max)
{
    *out_tree = (struct tree){.prefix = prefix,
                              .path_bytes_max = path_bytes_max,
                              .files = json_object(),
                              .folders = json_object(),
                              .refused = json_object(),
                              .permanent = json_object()};
    TL_ASSERT(out_tree->files != NULL && out_tree->folders != NULL && out_tree->refused != NULL &&
              out_tree->permanent != NULL);
}

void tree_deinit(struct tree *tree)
{
    json_decref(TL_TAKE(&tree->files));
    json_decref(TL_TAKE(&tree->folders));
    json_decref(TL_TAKE(&tree->refused));
    json_decref(TL_TAKE(&tree->permanent));
}

/* Sets an entry. Unlike cli_json_put(), it never omits the entry, and accepts any bytes. */
static void set_entry(json_t *table, const char *name, struct bytes value)
{
    json_t *string = json_stringn_nocheck((const char *)value.data, value.count);
    int rc = json_object_set_new_nocheck(table, name, string);
    TL_ASSERT(rc == 0);
}

void tree_apply(struct tree *tree, const struct prefix_item *item)
{
    const char *obstacle = item->name.count > tree->path_bytes_max ? "its path would be too long"
                                                                   : prefix_check_path(item->name);
    json_t *table = obstacle == NULL ? tree->files : tree->refused;
    struct strbuf name = {};
    if (obstacle == NULL) {
        strbuf_add(&name, item->name);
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
    if (is_absent || item->is_expiring) {
        (void)json_object_del(tree->permanent, (char *)name.data);
    } else {
        int rc = json_object_set_new_nocheck(tree->permanent, (char *)name.data, json_true());
        TL_ASSERT(rc == 0);
    }
    strbuf_clear(&name);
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
