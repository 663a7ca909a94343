/* recovery.c - see recovery.h. */

#include "recovery.h"

#include <errno.h>
#include <inttypes.h>
#include <stdarg.h>
#include <sys/stat.h>

#include "trilith/wire/attempt.h"

#define MEMTABLES_BYTES_MAX (192u * 1024u * 1024u) /* the total for all groups */

[[gnu::format(printf, 2, 3)]] static bool fail(struct recovery *recovery, const char *format, ...)
{
    va_list args;
    va_start(args, format);
    (void)vsnprintf(recovery->error, sizeof recovery->error, format, args);
    va_end(args);
    return false;
}

static bool check_table(struct recovery *recovery, enum tl_err err)
{
    return err == TL_OK || fail(recovery, "%s: %s", recovery->fault.file, recovery->fault.reason);
}

static bool check_cluster(struct recovery *recovery, const struct store_id *id,
                          uint32_t groups_count)
{
    return (memcmp(id, &recovery->target.cluster_id, sizeof *id) == 0 &&
            groups_count == recovery->target.groups_count) ||
           fail(recovery, "the file belongs to another cluster");
}

static void table_dir_of(const struct recovery *recovery, raft_group group, char out_path[PATH_MAX])
{
    (void)snprintf(out_path, PATH_MAX, "%s/table-%" PRIu32, recovery->dir, group);
}

static bool needs_journals(const struct recovery *recovery)
{
    return recovery->target.time_ms == 0 && recovery->revision == 0;
}

/* ---- the backup ---- */

static bool read_chunk(struct recovery *recovery, struct backup_reader *reader,
                       struct bytes *out_chunk)
{
    return backup_reader_next_chunk(reader, out_chunk) == TL_OK ||
           fail(recovery, "%s", backup_reader_summary(reader)->reason);
}

static bool load_group(struct recovery *recovery, struct backup_reader *reader, raft_group group)
{
    char dir[PATH_MAX];
    table_dir_of(recovery, group, dir);
    if (mkdir(dir, 0700) != 0) return fail(recovery, "%s: %s", dir, strerror(errno));
    struct bytes chunk;
    struct snapshot_info info;
    if (!read_chunk(recovery, reader, &chunk)) return false;
    enum tl_err err = snapshot_info_decode(chunk, &info);
    TL_ASSERT(err == TL_OK && info.group == group); /* The reader has checked the chunk. */
    const struct snapshot_stage_options options = replay_stage_options(dir, &info);
    struct tl_fault *fault = &recovery->fault;
    struct snapshot_stage *stage = NULL;
    bool is_ok = check_table(recovery, snapshot_stage_create(&options, chunk, &stage, fault));
    while (is_ok && snapshot_stage_next(stage) < info.chunks_count) {
        is_ok = read_chunk(recovery, reader, &chunk) &&
                check_table(recovery, snapshot_stage_write(stage, chunk, fault));
    }
    if (!is_ok) snapshot_stage_abort(stage);
    size_t memtable_bytes = MEMTABLES_BYTES_MAX / recovery->target.groups_count;
    return is_ok && check_table(recovery, snapshot_stage_finish(stage, fault)) &&
           check_table(recovery,
                       replay_open(dir, &info, memtable_bytes, fault, &recovery->tables[group]));
}

static bool load_groups(struct recovery *recovery, struct backup_reader *reader)
{
    const struct backup_summary *summary = backup_reader_summary(reader);
    const struct backup_head *head = &summary->head;
    if (backup_reader_begin(reader) != TL_OK) return fail(recovery, "%s", summary->reason);
    if (!check_cluster(recovery, &head->cluster_id, 1 + head->data_groups_count)) return false;
    if (head->is_partial || head->groups != backup_all_groups(head))
        return fail(recovery, "the backup is incomplete");
    for (raft_group group = 0; group <= head->data_groups_count; group++) {
        if (!load_group(recovery, reader, group)) return false;
        recovery->checkpoints[group] = CHECKPOINT_ANY;
        journal_skip_to(&recovery->journals[group], &summary->states[group]);
        if (!head->has_journals)
            journal_set_checkpoint(&recovery->journals[group], &summary->states[group]);
    }
    struct bytes end;
    return read_chunk(recovery, reader, &end);
}

bool recovery_load(struct recovery *recovery, FILE *backup)
{
    struct backup_reader *reader = backup_reader_create(backup);
    bool is_ok = load_groups(recovery, reader);
    backup_reader_destroy(reader);
    return is_ok;
}

/* ---- segments ---- */

static bool has_revision(const struct recovery *recovery)
{
    return recovery->revision != 0 &&
           replay_state(recovery->tables[1])->revision >= recovery->revision;
}

/* Returns the id of the checkpoint that an entry releases, or 0. */
static uint64_t released_by(const struct buf *entry)
{
    struct command command;
    bool is_release = entry_type_of(entry) == ENTRY_COMMAND &&
                      command_decode(entry_payload(entry), &command) == TL_OK &&
                      command.type == COMMAND_RELEASE;
    return is_release ? command.checkpoint_id : 0;
}

static void report_change(void *context, const struct event *event)
{
    const struct recovery *recovery = context;
    recovery->on_change(recovery->context, event->key, event->row.count == 0, event->revision);
}

static bool apply_entry(struct recovery *recovery, raft_group group, struct bytes source)
{
    struct buf *entry = buf_copy(source);
    struct replay *table = recovery->tables[group];
    enum tl_err err = group != 0 && recovery->on_change != NULL
                          ? replay_apply_watched(table, entry, report_change, recovery)
                          : replay_apply(table, entry);
    if (entry_index(entry) == recovery->target.to[group])
        recovery->checkpoints[group] = released_by(entry);
    if (needs_journals(recovery)) journal_add_entry(&recovery->journals[group], entry);
    buf_release(entry);
    return check_table(recovery, err);
}

static bool apply_part(struct recovery *recovery, const struct segment *segment, raft_group group)
{
    const struct segment_part *part = &segment->parts[group];
    const struct group_state *state = replay_state(recovery->tables[group]);
    struct log_chain chain = {group, segment->span.from[group], part->previous_hash};
    if (chain.index > state->index) {
        return fail(recovery, "entries %" PRIu64 " to %" PRIu64 " of group %u are missing",
                    state->index + 1, chain.index, group);
    }
    struct reader entries = reader_make(part->entries);
    while (reader_left(&entries) > 0 && state->index < recovery->target.to[group] &&
           !has_revision(recovery)) {
        /* The hash before the first new entry covers all repeated entries. */
        if (chain.index == state->index && !hash_equal(chain.hash, state->chain_hash)) {
            recovery->is_foreign = true;
            return fail(recovery, "entry %" PRIu64 " of group %u belongs to another history",
                        chain.index + 1, group);
        }
        struct bytes entry;
        bool is_valid = log_chain_read(&chain, &entries, &entry);
        TL_ASSERT(is_valid); /* segment_read() has checked the entries. */
        if (chain.index <= state->index) continue;
        if (!apply_entry(recovery, group, entry)) return false;
        if (state->index == part->digest.index &&
            !hash_equal(group_state_digest(state), part->digest.digest)) {
            return fail(recovery,
                        "after entry %" PRIu64 " the state of group %u differs from the cluster's; "
                        "use the version of trilith that the cluster ran, or an earlier time",
                        state->index, group);
        }
    }
    return true;
}

/* Records in the journals that the data groups are at the segment's restore point, if they are. */
static void maybe_note_restore_point(struct recovery *recovery, const struct log_span *span)
{
    bool is_reached = span->time_ms != 0;
    for (raft_group group = 1; group < span->groups_count; group++) {
        const struct group_state *state = replay_state(recovery->tables[group]);
        is_reached &= state->index == span->to[group] && state->intents_count == 0;
    }
    for (raft_group group = 1; group < span->groups_count && is_reached; group++)
        journal_set_checkpoint(&recovery->journals[group], replay_state(recovery->tables[group]));
}

bool recovery_apply(struct recovery *recovery, const struct segment *segment)
{
    bool is_ok = check_cluster(recovery, &segment->span.cluster_id, segment->span.groups_count);
    /* Group 0 is last, so that none of its entries is later than the requested revision. */
    for (raft_group group = segment->span.groups_count; is_ok && group-- > 0;)
        is_ok = apply_part(recovery, segment, group);
    if (is_ok && needs_journals(recovery)) maybe_note_restore_point(recovery, &segment->span);
    return is_ok;
}

/* ---- the result ---- */

static bool check_revision(struct recovery *recovery)
{
    uint64_t revision = replay_state(recovery->tables[1])->revision;
    return revision == recovery->revision ||
           fail(recovery, "no entry ends at revision %" PRIu64 "; the nearest is %" PRIu64,
                recovery->revision, revision);
}

static bool check_target(struct recovery *recovery)
{
    const struct log_span *target = &recovery->target;
    for (raft_group group = 0; group < target->groups_count; group++) {
        const struct group_state *state = replay_state(recovery->tables[group]);
        if (target->time_ms == 0 && state->index > target->to[group]) continue;
        if (segment_fingerprint(state->chain_hash) != target->fingerprints[group]) {
            recovery->is_foreign = state->index == target->to[group];
            return fail(recovery, "the entries of group %u do not lead to the restore point",
                        group);
        }
        if (group == 0 || target->groups_count == 2 || target->time_ms == 0) continue;
        uint64_t checkpoint = recovery->checkpoints[group];
        if (checkpoint == 0 || checkpoint != recovery->checkpoints[1] || state->intents_count > 0)
            return fail(recovery, "the restore point is not a checkpoint of group %u", group);
    }
    return true;
}

static bool check_writer(struct recovery *recovery, const struct backup_writer *writer,
                         enum tl_err err)
{
    return err == TL_OK ||
           fail(recovery, "the result cannot be written: %s",
                err == TL_ERR_IO ? strerror(errno) : backup_writer_summary(writer)->reason);
}

static void delete_table(struct recovery *recovery, raft_group group)
{
    char dir[PATH_MAX];
    table_dir_of(recovery, group, dir);
    replay_close(TL_TAKE(&recovery->tables[group]));
    enum tl_err err = table_delete(dir, &recovery->fault);
    (void)err; /* The owner of the directory removes what remains. */
}

static bool write_group(struct recovery *recovery, raft_group group, struct backup_writer *writer)
{
    struct snapshot *snapshot = NULL;
    bool is_ok = check_table(recovery, replay_finish(recovery->tables[group], &snapshot));
    for (uint32_t i = 0; is_ok && i < snapshot_get_info(snapshot)->chunks_count; i++) {
        struct buf *chunk = NULL;
        is_ok = check_table(recovery, snapshot_read(snapshot, i, 0, &chunk, &recovery->fault)) &&
                check_writer(recovery, writer, backup_writer_add(writer, buf_bytes(chunk)));
        buf_release(chunk);
    }
    snapshot_destroy(snapshot);
    delete_table(recovery, group); /* The output may need the space. */
    return is_ok;
}

/* Returns the time of the restore point, or else that of the newest entry of a data group. */
static uint64_t result_time_us(const struct recovery *recovery)
{
    const struct log_span *target = &recovery->target;
    if (recovery->revision == 0 && target->time_ms != 0) return target->time_ms * 1000u;
    uint64_t time_us = 0;
    for (raft_group group = 1; group < target->groups_count; group++)
        time_us = TL_MAX(time_us, replay_state(recovery->tables[group])->time_us);
    return time_us;
}

bool recovery_write(struct recovery *recovery, FILE *out)
{
    bool is_exact = recovery->revision != 0;
    if (!(is_exact ? check_revision(recovery) : check_target(recovery))) return false;
    const struct log_span *target = &recovery->target;
    struct backup_head head = {.cluster_id = target->cluster_id,
                               .time_us = result_time_us(recovery),
                               .data_groups_count = target->groups_count - 1,
                               .has_journals = needs_journals(recovery)};
    head.groups = backup_all_groups(&head);
    struct backup_writer *writer = backup_writer_create(out, &head);
    for (raft_group group = 0; group < target->groups_count && head.has_journals; group++) {
        struct journal *journal = &recovery->journals[group];
        journal->commit = journal->last_index; /* The archive has only committed entries. */
        backup_writer_set_journal(writer, group, journal_encode(journal));
    }

    bool is_ok = true;
    for (raft_group group = 0; group < target->groups_count && is_ok; group++)
        is_ok = write_group(recovery, group, writer);
    is_ok = is_ok && check_writer(recovery, writer, backup_writer_finish(writer));
    backup_writer_destroy(writer);
    return is_ok;
}

void recovery_deinit(struct recovery *recovery)
{
    for (raft_group group = 0; group < recovery->target.groups_count; group++) {
        delete_table(recovery, group);
        journal_clear(&recovery->journals[group]);
    }
}
