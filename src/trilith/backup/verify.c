/* verify.c - the verb verify. */

#include <inttypes.h>
#include <jansson.h>

#include "backup.h"

struct verification {
    struct backup_input input;
    struct backup_tokens tokens;
};

static bool collect_token(void *context, const struct backup_item *item)
{
    struct verification *verification = context;
    return backup_tokens_collect(&verification->tokens, &verification->input, item);
}

static void print_json(const struct source *source, const struct backup_input *input,
                       const struct backup_tokens *tokens)
{
    const struct backup_summary *summary = backup_reader_summary(input->reader);
    json_t *skipped = json_array();
    const struct backup_head *head = &summary->head;
    char id[HASH_TEXT_BYTES];
    store_id_format(&head->cluster_id, id);

    json_t *groups = json_array();
    for (raft_group group = 0; group < BACKUP_GROUPS_MAX; group++) {
        if ((head->groups >> group & 1) == 0) continue;
        (void)json_array_append_new(groups, backup_group_json(input, group));
        backup_append_ranges(skipped, group, &summary->losses.skipped[group]);
    }

    json_t *root = json_pack(
        "{s:I,s:I,s:s,s:I,s:b,s:o,s:o}", "keys", (json_int_t)backup_keys_count(summary), "bytes",
        (json_int_t)summary->bytes, "cluster_id", id, "time_us", (json_int_t)head->time_us,
        "sharded", head->data_groups_count > 1, "groups", groups, "missing_groups",
        document_group_array(backup_all_groups(head) & ~head->groups));
    TL_ASSERT(root != NULL);
    backup_tokens_describe(tokens, root);
    cli_json_put(root, "partial", json_boolean(head->is_partial));
    cli_json_put(root, "skipped", skipped);
    if (source->until_options[0] != '\0')
        cli_json_put(root, "options", json_string(source->until_options));

    cli_print_json(root);
    json_decref(root);
}

static void print_text(const struct backup_input *input)
{
    const struct backup_summary *summary = backup_reader_summary(input->reader);
    const struct backup_head *head = &summary->head;
    char date[BACKUP_TIME_TEXT_BYTES];
    backup_format_time(head->time_us, date);
    uint64_t keys_count = backup_keys_count(summary);
    (void)printf("The backup of %s is %s and has %" PRIu64 " key%s.\n", date,
                 head->is_partial ? "partial" : "intact", keys_count, keys_count == 1 ? "" : "s");
    for (raft_group group = 0; group < BACKUP_GROUPS_MAX; group++) {
        if ((head->groups >> group & 1) != 0) backup_print_group(input, group);
        backup_print_ranges(stdout, "Skipped in ", group, &summary->losses.skipped[group],
                            KEY_RANGES_MAX);
    }
    backup_print_missing(stdout, head);
}

int cli_verify(struct cli *cli)
{
    struct sources sources;
    (void)sources_collect(cli, cli->args_count, &sources);
    struct source *source = &sources.all[0];
    source->is_verified = true;

    struct verification verification = {};
    struct backup_input *input = &verification.input;
    int code = source_open(cli, source, input);
    bool is_intact =
        code == TRILITH_OK && backup_input_read(input, "verify", collect_token, &verification);
    if (is_intact && cli->format == CLI_FORMAT_JSON) {
        print_json(source, input, &verification.tokens);
    } else if (is_intact) {
        print_text(input);
        backup_tokens_print(&verification.tokens, "A restore would store these tokens:");
        if (source->until_options[0] != '\0')
            (void)printf("To restore or recover this state, use: %s\n", source->until_options);
    }
    if (code == TRILITH_OK && (!is_intact || source->has_defect)) code = TRILITH_ERROR;

    backup_input_close(input);
    backup_tokens_clear(&verification.tokens);
    sources_clear(&sources);
    return code;
}
