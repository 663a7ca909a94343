/* restore_summary.c - prints what a restore has restored, and what may be missing or torn. */

#include <inttypes.h>

#include "restore.h"

void restore_put_cut(const struct cut *cut, json_t *root)
{
    json_t *torn = json_array();
    for (raft_group group = 1; group < BACKUP_GROUPS_MAX; group++)
        backup_append_ranges(torn, group, &cut->torn[group]);
    cli_json_put(root, "one_moment", json_boolean(cut->is_whole));
    cli_json_put(root, "torn_keys", torn);
    cli_json_put(root, "unchecked_groups", document_group_array(cut->gaps));
}

void restore_print_cut(const struct cut *cut)
{
    if (cut->is_whole) return;
    bool has_keys = false;
    for (raft_group group = 1; group < BACKUP_GROUPS_MAX; group++) {
        backup_print_ranges(stdout, "May be torn in ", group, &cut->torn[group], KEY_RANGES_MAX);
        has_keys |= cut->torn[group].count > 0;
    }
    if (!has_keys) (void)puts("No transaction is known to be torn.");
    if (cut->gaps == 0) return;
    char groups[BACKUP_GROUPS_TEXT_BYTES];
    backup_format_groups(cut->gaps, groups);
    (void)printf("Further keys may be torn, because the files lack earlier log entries of %s.\n",
                 groups);
}

/* Returns a new JSON array with the names of the rows of a kind that have a conflict, or of the
 * others. */
static json_t *list_names(const struct backup_tokens *tokens, enum access_kind kind,
                          bool has_conflict)
{
    json_t *names = json_array();
    for (size_t i = 0; i < tokens->count; i++) {
        if (tokens->all[i].kind != kind || tokens->all[i].has_conflict != has_conflict) continue;
        (void)json_array_append_new(names, json_string(tokens->all[i].name));
    }
    return names;
}

static void print_tokens(const struct backup_tokens *tokens)
{
    backup_tokens_print(tokens,
                        "Restored these tokens, which may have been removed since the backup:");
    json_t *kept_tokens = list_names(tokens, ACCESS_TOKEN, true);
    json_t *kept_roles = list_names(tokens, ACCESS_ROLE, true);
    cli_print_names("Kept the new cluster's own tokens instead of these:", kept_tokens);
    cli_print_names("Kept the new cluster's own roles, and granted them to no restored token:",
                    kept_roles);
    json_decref(kept_tokens);
    json_decref(kept_roles);
}

static void put_sources(const struct restore *restore, json_t *root)
{
    json_t *groups = json_array(), *older = json_array(), *unfilled = json_array();
    for (raft_group group = 0; group < BACKUP_GROUPS_MAX; group++) {
        const struct backup_sources *sources = &restore->merge.groups[group];
        if (sources->count == 0) continue;
        (void)json_array_append_new(groups, backup_group_json(sources->inputs[0], group));
        backup_append_ranges(older, group, &sources->older);
        backup_append_ranges(unfilled, group, &sources->unfilled);
    }
    cli_json_put(root, "groups", groups);
    cli_json_put(root, "older_keys", json_incref(restore->older_keys));
    cli_json_put(root, "older_ranges", older);
    cli_json_put(root, "unfilled_ranges", unfilled);
}

static void print_sources(const struct restore *restore)
{
    for (raft_group group = 0; group < BACKUP_GROUPS_MAX; group++) {
        const struct backup_sources *sources = &restore->merge.groups[group];
        if (sources->count > 0) backup_print_group(sources->inputs[0], group);
        backup_print_ranges(stdout, "Recent writes may be missing in ", group, &sources->older,
                            KEY_RANGES_MAX);
        backup_print_ranges(stdout, "Skipped by every backup in ", group, &sources->unfilled,
                            KEY_RANGES_MAX);
    }
}

void restore_print_summary(const struct restore *restore)
{
    const struct restore_intents *intents = &restore->intents;
    uint64_t keys_count = 0;
    for (uint32_t i = 0; i < restore->targets_count; i++) {
        keys_count += restore->targets[i].rows_count;
    }

    if (restore->cli->format == CLI_FORMAT_JSON) {
        json_t *root =
            json_pack("{s:I,s:o,s:o,s:o,s:o}", "keys", (json_int_t)keys_count, "missing_groups",
                      document_group_array(restore->missing), "tokens_restored",
                      list_names(&restore->tokens, ACCESS_TOKEN, false), "tokens_kept",
                      list_names(&restore->tokens, ACCESS_TOKEN, true), "roles_kept",
                      list_names(&restore->tokens, ACCESS_ROLE, true));
        TL_ASSERT(root != NULL);
        backup_tokens_describe(&restore->tokens, root);
        put_sources(restore, root);
        restore_put_cut(&restore->cut, root);
        cli_json_put(root, "intents_completed", json_integer((json_int_t)intents->completed_count));
        cli_json_put(root, "intents_dropped", json_integer((json_int_t)intents->dropped_count));
        cli_print_json(root);
        json_decref(root);
        return;
    }

    char groups[BACKUP_GROUPS_TEXT_BYTES] = "";
    if (restore->missing != 0) backup_format_groups(restore->missing, groups);
    (void)printf("Restored %" PRIu64 " key%s%s%s.\n", keys_count, keys_count == 1 ? "" : "s",
                 restore->missing != 0 ? ", without " : "", groups);
    if (intents->completed_count + intents->dropped_count > 0) {
        (void)printf("Parts of unfinished transactions across tablets: %" PRIu64
                     " completed, %" PRIu64 " dropped.\n",
                     intents->completed_count, intents->dropped_count);
    }

    print_sources(restore);
    restore_print_cut(&restore->cut);
    print_tokens(&restore->tokens);
    if ((restore->missing & 1) != 0) {
        (void)puts("No tokens were restored, because no backup contains group 0.");
    }
}
