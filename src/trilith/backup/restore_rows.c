/* restore_rows.c - turns the items of the backups into batches, and sends those in parallel. */

#include <inttypes.h>
#include <stdlib.h>

#include "restore.h"
#include "trilith/base/alloc.h"
#include "trilith/base/utf8.h"
#include "trilith/client/client_pool.h"

#define BATCH_BYTES_MAX (256u * 1024u) /* Only a single item may be larger. */
#define REQUESTS_MAX 8u

/* The body of one request that sends rows. */
struct batch {
    raft_group group;
    size_t count;
    uint8_t data[];
};

static void record_revisions(struct restore *restore, const struct backup_input *input)
{
    for (raft_group group = 1; group < BACKUP_GROUPS_MAX; group++) {
        restore->revision = TL_MAX(restore->revision, restore_state_of(input, group)->revision);
        restore->time_us = TL_MAX(restore->time_us, restore_state_of(input, group)->time_us);
    }
}

/* Sends a batch of rows and frees it. Runs on a thread of the pool. */
static void send_batch(void *context, struct trilith_client *client, void *job)
{
    struct restore *restore = context;
    struct batch *batch = job;
    char path[RESTORE_PATH_BYTES];
    (void)snprintf(path, sizeof path, "/v1/restore/rows?group=%" PRIu32, batch->group);
    if (!atomic_load(&restore->is_failed)) {
        json_decref(restore_post(restore, client, path, "application/octet-stream",
                                 bytes_make(batch->data, batch->count), NULL));
    }
    free(batch);
}

static void add_item(struct restore *restore, struct target *target, struct bytes env_key,
                     struct bytes value)
{
    raft_group group = (raft_group)(target - restore->targets) + 1;
    size_t bytes = snapshot_item_bytes(env_key, value);
    if (target->batch != NULL && target->batch->count + bytes > BATCH_BYTES_MAX) {
        client_pool_submit(restore->pool, TL_TAKE(&target->batch));
    }
    if (target->batch == NULL) {
        target->batch = xmalloc(sizeof *target->batch + TL_MAX(bytes, BATCH_BYTES_MAX));
        *target->batch = (struct batch){.group = group};
    }
    snapshot_item_write(target->batch->data + target->batch->count, env_key, value);
    target->batch->count += bytes;
    if (bytes > BATCH_BYTES_MAX) client_pool_submit(restore->pool, TL_TAKE(&target->batch));
}

/* The lease clocks of the new cluster begin at 0, so a deadline becomes the time that was left. */
static uint64_t move_deadline(uint64_t deadline_us, uint64_t lease_time_us)
{
    return deadline_us > lease_time_us ? deadline_us - lease_time_us : TL_MIN(deadline_us, 1u);
}

static struct target *target_of_lease(struct restore *restore, uint64_t id)
{
    if (restore->targets_count == 1) return &restore->targets[0];
    TL_ASSERT(lease_id_tablet(id) != 0); /* restore_item() has checked the lease. */
    return &restore->targets[lease_id_tablet(id) - 1];
}

/* Adds a lease's id to a list, if the rows and leases of its group in the backup may be of
 * different states. */
static void record_lease(const struct restore *restore, struct strbuf *ids, uint64_t id)
{
    raft_group group = restore->heads[0].data_groups_count > 1 ? lease_id_tablet(id) : 1;
    const struct backup_sources *sources = &restore->merge.groups[group];
    if (id == 0 || (sources->count == 1 && sources->unfilled.count == 0)) return;
    uint8_t bytes[sizeof id];
    put_u64_be(bytes, id);
    strbuf_add(ids, bytes_make(bytes, sizeof bytes));
}

static struct target *target_of_key(struct restore *restore, struct bytes key)
{
    return &restore->targets[restore->targets_count > 1 ? tablet_of_key(key) - 1 : 0];
}

static void add_row(void *context, struct bytes env_key, struct bytes row, uint64_t lease_time_us)
{
    struct restore *restore = context;
    struct bytes key = bytes_skip(env_key, 1);
    struct target *target = target_of_key(restore, key);
    struct row_header header;
    enum tl_err err = row_decode(row, true, &header);
    TL_ASSERT(err == TL_OK); /* The reader of the backup has checked the row. */
    struct buf *copy = NULL;
    if (header.expiry.deadline_us != 0) {
        copy = buf_copy(row);
        header.expiry.deadline_us = move_deadline(header.expiry.deadline_us, lease_time_us);
        row_encode_head(&header, row_content_type(row, &header), copy->data);
        row = buf_bytes(copy);
    }
    record_lease(restore, &restore->needed_leases, header.expiry.lease);
    target->rows_count++;
    digest_add(&target->digest, row_element(key, row));
    add_item(restore, target, env_key, row);
    buf_release(copy);
}

static void add_versions_item(struct restore *restore, struct target *target, struct bytes env_key,
                              struct bytes row)
{
    digest_add(&target->digest, row_element(env_key, row));
    add_item(restore, target, env_key, row);
}

/* Adds an index or a value unchanged, or merges the rules of a group into those of the others. */
static void add_versions(struct restore *restore, const struct backup_item *item)
{
    struct versions_key key;
    struct row_header header;
    bool is_valid =
        versions_key_parse(item->env_key, &key) && row_decode(item->value, true, &header) == TL_OK;
    TL_ASSERT(is_valid); /* The reader of the backup has checked the item. */

    if (key.item == VERSIONS_PURGES) return; /* They hide a history, which is not restored. */
    if (key.item != VERSIONS_RULES) {
        add_versions_item(restore, target_of_key(restore, key.key), item->env_key, item->value);
        return;
    }

    struct version_rules rules;
    struct buf *value = buf_copy(row_value(item->value, &header));
    restore->rule_values[item->group - 1] = value;
    is_valid = version_rules_decode(buf_bytes(value), &rules);
    TL_ASSERT(is_valid);
    version_rules_merge(&restore->rules, &rules);
}

/* Gives every target all rules, which a sweep of the new cluster then makes ready. A rule keeps its
 * horizon only if the versions are those of one complete state. */
static void add_rules(struct restore *restore)
{
    struct version_rules *rules = &restore->rules;
    if (rules->count == 0) return;
    bool is_exact = restore->cut.is_whole && restore->intents.completed_count == 0;
    rules->is_clock_set_back = false;
    for (struct version_rule *rule = rules->all; rule < rules->all + rules->count; rule++) {
        bool is_everywhere = rule->groups_count == restore->heads[0].data_groups_count;
        if (!is_exact || !is_everywhere || !rule->is_ready || rule->is_disputed)
            rule->horizon_us = 0;
        rule->horizon_revision = 0;
        rule->is_ready = false;
    }

    uint8_t space[ENV_KEY_BYTES_MAX];
    struct bytes env_key = versions_key_make((struct versions_key){.item = VERSIONS_RULES}, space);
    struct buf *row = version_rules_encode(rules, 0);
    for (uint32_t i = 0; i < restore->targets_count; i++)
        add_versions_item(restore, &restore->targets[i], env_key, buf_bytes(row));
    buf_release(row);
}

/* Adds the item to the batch if it is a lease. The new cluster derives the other ENV_KEY_LEASE
 * items from the rows. */
static void maybe_add_lease(struct restore *restore, struct bytes env_key, struct bytes value,
                            uint64_t lease_time_us)
{
    struct lease lease;
    uint8_t buffer[LEASE_BYTES_MAX];
    if (lease_decode(env_key, value, &lease) != TL_OK) return;
    record_lease(restore, &restore->sent_leases, lease.id);
    lease.deadline_us = move_deadline(lease.deadline_us, lease_time_us);
    add_item(restore, target_of_lease(restore, lease.id), env_key, lease_encode(&lease, buffer));
}

static int compare_ids(const void *one, const void *other)
{
    return memcmp(one, other, sizeof(uint64_t));
}

/* Adds an expired lease for each lease that a row needs and that no input has supplied. Without it
 * the row would never expire. The supplied leases have arrived in the order of their ids. */
static void add_missing_leases(struct restore *restore)
{
    const size_t size = sizeof(uint64_t);
    const struct strbuf *needed = &restore->needed_leases, *sent = &restore->sent_leases;
    if (needed->count > 0) qsort(needed->data, needed->count / size, size, compare_ids);

    for (size_t at = 0; at < needed->count; at += size) {
        const uint8_t *id = needed->data + at;
        if (at > 0 && compare_ids(id - size, id) == 0) continue;
        if (sent->count > 0 && bsearch(id, sent->data, sent->count / size, size, compare_ids)) {
            continue;
        }

        const struct lease lease = {.id = get_u64_be(id), .ttl_s = 1, .deadline_us = 1};
        uint8_t key[ENV_KEY_BYTES_MAX], value[LEASE_BYTES_MAX];
        add_item(restore, target_of_lease(restore, lease.id),
                 lease_key_make(lease.id, bytes_make(NULL, 0), key), lease_encode(&lease, value));
        (void)report_error("lease %" PRIu64 " is lost or has ended, so its keys expire at once",
                           lease.id);
    }
}

/* Adds an idempotency record, unless the old cluster was already free to evict it. */
static void maybe_add_record(struct restore *restore, const struct backup_item *item,
                             const struct group_state *state)
{
    if (!restore->keeps_records || item->group == 0) return;
    struct record record;
    enum tl_err err = record_decode(item->value, &record);
    TL_ASSERT(err == TL_OK); /* The reader of the backup has checked the record. */
    uint64_t since_us = TL_MAX(record.time_us, state->records_restored_us);
    if (state->time_us - TL_MIN(since_us, state->time_us) > RECORD_KEEP_US) return;

    add_item(restore, &restore->targets[item->group - 1], item->env_key, item->value);
}

static void list_older(struct restore *restore, const struct backup_input *input,
                       const struct backup_item *item)
{
    struct key_ranges key = {};
    key_ranges_add_key(&key, item->env_key);
    if (restore->cli->format == CLI_FORMAT_JSON) {
        backup_append_ranges(restore->older_keys, item->group, &key);
    } else {
        char name[PATH_MAX];
        (void)snprintf(name, sizeof name, "%s", input->name);
        utf8_mask_unprintable(name);
        (void)printf("Taken from an older state in %s", name);
        backup_print_ranges(stdout, ", ", item->group, &key, 1);
    }
    key_ranges_clear(&key);
}

static bool restore_item(void *context, const struct backup_input *input,
                         const struct backup_item *item, bool is_older)
{
    struct restore *restore = context;
    const struct group_state *newest =
        restore_state_of(restore->merge.groups[item->group].inputs[0], item->group);
    uint64_t lease_time_us =
        TL_MAX(newest->lease_time_us, restore_state_of(input, item->group)->lease_time_us);
    uint8_t kind = item->env_key.data[0];

    restore->is_secured |= backup_item_is_secured(item);
    if (item->group > 0 && !restore_maybe_begin(restore)) return false;

    uint64_t unshardable = restore->targets_count > 1 ? restore_unshardable_lease_of(item) : 0;
    if (unshardable != 0) {
        restore_report_unshardable(unshardable);
        return false;
    }

    if (!input->is_file) backup_merge_note_item(restore->inputs, item);
    if (kind == ENV_KEY_ROW && is_older) list_older(restore, input, item);
    if (kind == ENV_KEY_ROW && item->group == 0) {
        /* The other rows of group 0 describe the old cluster, and are not restored. */
        return backup_tokens_collect(&restore->tokens, input, item);
    }

    if (kind == ENV_KEY_INTENT || kind == ENV_KEY_COMMIT) {
        restore_intents_add(&restore->intents, item->env_key, item->value, newest, is_older);
    }
    if (kind == ENV_KEY_ROW &&
        !restore_intents_keep_row(&restore->intents, item->env_key, item->value)) {
        add_row(restore, item->env_key, item->value, lease_time_us);
    }
    if (kind == ENV_KEY_VERSIONS && item->group > 0) add_versions(restore, item);
    if (kind == ENV_KEY_RECORD) maybe_add_record(restore, item, newest);
    if (kind == ENV_KEY_LEASE) maybe_add_lease(restore, item->env_key, item->value, lease_time_us);
    return !atomic_load(&restore->is_failed);
}

bool restore_send_rows(struct restore *restore)
{
    struct trilith_client *clients[REQUESTS_MAX];
    for (uint32_t i = 0; i < REQUESTS_MAX; i++) clients[i] = restore_create_client(restore->cli);
    restore->pool = client_pool_create(clients, REQUESTS_MAX, send_batch, restore);
    bool is_ok = restore->pool != NULL;
    if (!is_ok) (void)report_error("threads cannot be created");

    /* The rows of intents and the missing leases are known only after the last item. So are the
     * states of a pipe's groups. */
    is_ok = is_ok && backup_merge_read(&restore->merge, restore_item, restore);
    /* A pipe that has failed early closes the cluster too, which clients would take for empty. */
    is_ok = restore_maybe_begin(restore) && is_ok;
    if (is_ok && !restore->inputs[0].is_file) is_ok = restore_check_pipe_end(restore);
    if (is_ok) restore_intents_end(&restore->intents, add_row, restore);
    if (is_ok) add_missing_leases(restore);
    if (is_ok) add_rules(restore);
    for (uint32_t i = 0; i < restore->inputs_count; i++) {
        record_revisions(restore, &restore->inputs[i]);
    }

    for (uint32_t i = 0; i < restore->targets_count; i++) {
        struct batch *batch = TL_TAKE(&restore->targets[i].batch);
        if (batch != NULL && is_ok) client_pool_submit(restore->pool, TL_TAKE(&batch));
        free(batch);
    }

    /* Destroying the pool waits for its requests, so only then is the result known. */
    client_pool_destroy(TL_TAKE(&restore->pool));
    for (uint32_t i = 0; i < REQUESTS_MAX; i++) trilith_client_destroy(clients[i]);
    if (!atomic_load(&restore->is_failed)) return is_ok;
    return report_error("%s", restore->error);
}
