/* restore_sources.c - verifies the inputs of a restore, and checks that they fit together. */

#include <inttypes.h>

#include "restore.h"

/* A cluster id of zeros is unknown, and matches any other. */
static bool is_same_cluster(const struct backup_head *one, const struct backup_head *other)
{
    return one->data_groups_count == other->data_groups_count &&
           (store_id_equal(&one->cluster_id, &other->cluster_id) ||
            store_id_is_zero(&one->cluster_id) || store_id_is_zero(&other->cluster_id));
}

bool restore_check_input(struct restore *restore, bool is_alone)
{
    uint32_t index = restore->inputs_count - 1;
    const struct backup_input *input = &restore->inputs[index];

    /* Several inputs are merged in a second pass, which a pipe does not allow. */
    if (!input->is_file && !is_alone) {
        return report_error("%s can be read only once; several backups must be regular files",
                            input->name);
    }

    restore->heads[index] = backup_reader_summary(input->reader)->head;
    for (uint32_t i = 0; i < index; i++) {
        if (is_same_cluster(&restore->heads[i], &restore->heads[index])) continue;
        return report_error(
            "%s and %s are backups of different clusters; expected backups of one cluster",
            restore->inputs[i].name, input->name);
    }
    return true;
}

bool restore_check_complete(struct restore *restore)
{
    restore->missing = backup_all_groups(&restore->heads[0]);
    for (uint32_t i = 0; i < restore->inputs_count; i++) {
        restore->missing &= ~restore->heads[i].groups;
    }
    if (restore->missing == 0 || restore->cli->options->allows_missing) return true;
    char groups[BACKUP_GROUPS_TEXT_BYTES];
    backup_format_groups(restore->missing, groups);
    return report_error(
        "no backup contains %s; add the backups of other nodes, or use --allow-missing", groups);
}

const struct group_state *restore_state_of(const struct backup_input *input, raft_group group)
{
    return &backup_reader_summary(input->reader)->states[group];
}

static bool check_filled(const struct restore *restore)
{
    bool is_filled = true;
    for (raft_group group = 0; group < BACKUP_GROUPS_MAX && !restore->cli->options->allows_missing;
         group++) {
        const struct key_ranges *unfilled = &restore->merge.groups[group].unfilled;
        backup_print_ranges(stderr, "trilith: restore: skipped by every backup in ", group,
                            unfilled, BACKUP_RANGES_SHOWN_MAX);
        is_filled &= unfilled->count == 0;
    }
    if (is_filled) return true;
    return report_error(
        "add the backups of other nodes or an older backup, or use --allow-missing");
}

uint64_t restore_unshardable_lease_of(const struct backup_item *item)
{
    uint64_t id;
    struct bytes key;
    struct row_header header;
    if (lease_key_parse(item->env_key, &id, &key)) return lease_id_tablet(id) == 0 ? id : 0;
    if (item->env_key.data[0] != ENV_KEY_ROW || row_decode(item->value, false, &header) != TL_OK)
        return 0;
    id = header.expiry.lease;
    return id != 0 && lease_id_tablet(id) != tablet_of_key(bytes_skip(item->env_key, 1)) ? id : 0;
}

void restore_report_unshardable(uint64_t lease)
{
    (void)report_error(
        "lease %" PRIu64
        " %s, so the backup needs a cluster without shards; or run `trilith read-only on` in the "
        "old cluster, revoke such leases and make a new backup (see `trilith lease list`)",
        lease, lease_id_tablet(lease) == 0 ? "has no tag" : "has a key without its tag");
}

/* The results of the first pass over a file. */
struct findings {
    struct backup_input *input;
    uint64_t unshardable_lease;
    bool is_secured;
};

static bool examine_item(void *context, const struct backup_item *item)
{
    struct findings *findings = context;
    if (findings->unshardable_lease == 0)
        findings->unshardable_lease = restore_unshardable_lease_of(item);
    findings->is_secured |= backup_item_is_secured(item);
    backup_merge_note_item(findings->input, item);
    return true;
}

bool restore_verify_and_choose(struct restore *restore)
{
    for (uint32_t i = 0; i < restore->inputs_count && restore->inputs[i].is_file; i++) {
        struct findings findings = {.input = &restore->inputs[i]};
        if (!backup_input_read(&restore->inputs[i], "verify", examine_item, &findings))
            return false;
        restore->unshardable_leases[i] = findings.unshardable_lease;
        restore->is_secured |= findings.is_secured;
    }
    backup_merge_init(&restore->merge, restore->inputs, restore->inputs_count);
    return check_filled(restore);
}

bool restore_check_cut(struct restore *restore)
{
    bool is_file = restore->inputs[0].is_file;
    if (is_file && !backup_merge_judge(&restore->merge, &restore->cut)) return false;
    bool is_whole = is_file ? restore->cut.is_whole : backup_merge_is_whole_pipe(&restore->merge);
    if (is_whole || restore->cli->options->allows_torn) return true;

    if (!is_file) {
        (void)report_error("a pipe cannot be examined in advance; save it as a file");
    } else if (restore->cli->format == CLI_FORMAT_JSON) {
        json_t *root = json_object();
        restore_put_cut(&restore->cut, root);
        cli_print_json(root);
        json_decref(root);
    } else {
        restore_print_cut(&restore->cut);
    }
    report_note("the data is not known to be consistent, so nothing was restored");
    return report_error("add the files of other survivors, or accept that with --allow-torn; for a "
                        "consistent older state, restore --archive or one regular backup alone");
}

bool restore_check_pipe_end(struct restore *restore)
{
    if (!backup_merge_judge(&restore->merge, &restore->cut)) return false;
    if (restore->cut.is_whole || restore->cli->options->allows_torn) return true;
    return report_error("the data is not known to be consistent; accept that with --allow-torn");
}
