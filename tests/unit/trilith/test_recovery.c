/* Tests of segments, and of their replay on a backup. */

#include <sys/stat.h>

#include "catalog/recovery.h"
#include "trilith/base/strbuf.h"
#include "tests/lib/unit.h"
#include "tmpdir.h"
#include "trilith/wire/attempt.h"
#include "trilith/wire/formats.h"

#define ENTRIES_MAX 16u

/* A group of the cluster that the backups and segments come from. */
static struct {
    struct replay *table;
    struct buf *entries[ENTRIES_MAX]; /* by index */
    struct hash128 digests[ENTRIES_MAX];
    struct strbuf part;
} groups[BACKUP_GROUPS_MAX];

static char dir[TMPDIR_PATH_BYTES_MAX];
static struct tl_fault fault;
static struct log_span present = {.cluster_id = {{7}}, .time_ms = 1000};
static struct recovery recovery;

static void clear(void)
{
    recovery_deinit(&recovery);
    for (raft_group group = 0; group < BACKUP_GROUPS_MAX; group++) {
        replay_close(groups[group].table);
        strbuf_clear(&groups[group].part);
        for (size_t i = 0; i < ENTRIES_MAX; i++) buf_release(groups[group].entries[i]);
    }
    tmpdir_destroy(dir);
}

TestSuite(recovery, .timeout = 600, .fini = clear);

static void seal(struct buf *entry, raft_group group, raft_index index, struct hash128 previous)
{
    entry_seal(entry, previous,
               &(struct entry_header){.group = group, .index = index, .term = 1, .time_us = index});
}

static void execute(raft_group group, struct command command)
{
    const struct group_state *state = replay_state(groups[group].table);
    raft_index index = present.to[group] = state->index + 1;
    struct buf *entry = groups[group].entries[index] = command_encode(&command);
    seal(entry, group, index, state->chain_hash);
    cr_assert_eq(replay_apply(groups[group].table, entry), TL_OK, "%s", fault.reason);
    groups[group].digests[index] = group_state_digest(state);
    present.fingerprints[group] = segment_fingerprint(state->chain_hash);
}

static void put(raft_group group, const char *key)
{
    execute(group,
            (struct command){.type = COMMAND_PUT, .key = bytes_of(key), .value = bytes_of("v")});
}

static void step(raft_group group, enum command_type type, struct attempt_step step)
{
    struct buf *value = attempt_step_encode(type, &step);
    execute(group, (struct command){.type = type,
                                    .value = buf_bytes(value),
                                    .value_bytes_max = 9,
                                    .is_timed = type == COMMAND_FINISH});
    buf_release(value);
}

static void checkpoint(uint64_t id)
{
    for (raft_group tablet = 1; tablet <= TABLETS_COUNT; tablet++) {
        execute(tablet, (struct command){.type = COMMAND_HOLD, .checkpoint_id = id});
        execute(tablet, (struct command){.type = COMMAND_RELEASE, .checkpoint_id = id});
    }
}

static void form(uint32_t groups_count)
{
    tmpdir_create(dir);
    present.groups_count = groups_count;
    for (raft_group group = 0; group < groups_count; group++) {
        char path[PATH_MAX];
        (void)snprintf(path, sizeof path, "%s/%u", dir, group);
        cr_assert_eq(mkdir(path, 0700), 0);
        const struct snapshot_info info = {.group = group};
        cr_assert_eq(replay_open(path, &info, SIZE_MAX, &fault, &groups[group].table), TL_OK);
        execute(group, (struct command){.type = COMMAND_MARK, .format_version = FORMATS_NEWEST});
    }
}

/* Begins the recovery from a backup of the present state, and returns that state's indexes. */
static struct log_span load_backup(void)
{
    FILE *file = tmpfile();
    struct backup_head head = {.cluster_id = present.cluster_id,
                               .data_groups_count = present.groups_count - 1};
    head.groups = backup_all_groups(&head);
    struct backup_writer *writer = backup_writer_create(file, &head);
    for (raft_group group = 0; group < present.groups_count; group++) {
        struct snapshot *snapshot;
        cr_assert_eq(replay_finish(groups[group].table, &snapshot), TL_OK);
        for (uint32_t i = 0; i < snapshot_get_info(snapshot)->chunks_count; i++) {
            struct buf *chunk;
            cr_assert_eq(snapshot_read(snapshot, i, 0, &chunk, &fault), TL_OK);
            cr_assert_eq(backup_writer_add(writer, buf_bytes(chunk)), TL_OK);
            buf_release(chunk);
        }
        snapshot_destroy(snapshot);
    }
    cr_assert_eq(backup_writer_finish(writer), TL_OK);
    backup_writer_destroy(writer);
    rewind(file);
    recovery = (struct recovery){.dir = dir, .target = present};
    cr_assert(recovery_load(&recovery, file), "%s", recovery.error);
    cr_assert_eq(fclose(file), 0);
    return present;
}

/* Returns the segment between two states. Its entries are valid until the next call. */
static struct segment cut(const struct log_span *from, const struct log_span *to)
{
    struct segment segment = {.span = *to};
    for (raft_group group = 0; group < present.groups_count; group++) {
        raft_index first = segment.span.from[group] = from->to[group], last = to->to[group];
        strbuf_clear(&groups[group].part);
        for (raft_index i = first + 1; i <= last; i++)
            strbuf_add(&groups[group].part, buf_bytes(groups[group].entries[i]));
        segment.parts[group] = (struct segment_part){strbuf_bytes(&groups[group].part),
                                                     entry_hash(groups[group].entries[first]),
                                                     {last, groups[group].digests[last]}};
    }
    return segment;
}

/* Returns whether the file is a valid segment, and can be applied. */
static bool apply_file(uint8_t *data, size_t count)
{
    FILE *in = fmemopen(data, count, "r");
    struct segment segment;
    struct buf *content;
    bool is_ok =
        segment_read(in, &segment, &content) == NULL && recovery_apply(&recovery, &segment);
    buf_release(content);
    (void)fclose(in);
    return is_ok;
}

static bool apply(struct segment segment)
{
    struct buf *file = segment_encode(&segment);
    bool is_ok = apply_file(file->data, file->count);
    buf_release(file);
    return is_ok;
}

static void expect_error(bool is_ok, const char *text)
{
    cr_assert(!is_ok && strstr(recovery.error, text) != NULL, "%s", recovery.error);
}

/* Checks that the result is a valid backup with the state that the cluster had at these indexes. */
static void expect_result(const struct log_span *expected)
{
    FILE *file = tmpfile();
    cr_assert(recovery_write(&recovery, file), "%s", recovery.error);
    rewind(file);
    struct backup_reader *reader = backup_reader_create(file);
    cr_assert_eq(backup_reader_begin(reader), TL_OK);
    struct backup_item item;
    for (bool is_end = false; !is_end;)
        cr_assert_eq(backup_reader_next(reader, &item, &is_end), TL_OK);
    for (raft_group group = 0; group < present.groups_count; group++) {
        cr_assert(hash_equal(group_state_digest(&backup_reader_summary(reader)->states[group]),
                             groups[group].digests[expected->to[group]]));
    }
    backup_reader_destroy(reader);
    cr_assert_eq(fclose(file), 0);
}

static void expect_no_result(const char *text)
{
    FILE *file = tmpfile();
    expect_error(recovery_write(&recovery, file), text);
    cr_assert_eq(ftell(file), 0);
    cr_assert_eq(fclose(file), 0);
}

/* The states after each of five writes. The backup has states[1], and the target is states[3]. */
static struct log_span states[5];

static void form_with_writes(void)
{
    form(2);
    for (size_t i = 0; i < TL_COUNT_OF(states); i++) {
        put(0, "token");
        put(1, &"abcde"[i]);
        states[i] = i == 1 ? load_backup() : present;
    }
    recovery.target = states[3];
}

Test(recovery, repeated_and_later_entries_are_not_applied, .init = form_with_writes)
{
    cr_assert(apply(cut(&states[0], &states[2])));
    cr_assert(apply(cut(&states[0], &states[2])));
    cr_assert(apply(cut(&states[1], &states[4])));
    expect_result(&states[3]);
}

Test(recovery, a_revision_is_exact, .init = form_with_writes)
{
    recovery.revision = replay_state(groups[1].table)->revision - 2;
    cr_assert(apply(cut(&states[1], &states[3])));
    states[2].to[0] = states[1].to[0];
    expect_result(&states[2]);
}

Test(recovery, no_entry_is_skipped, .init = form_with_writes)
{
    expect_error(apply(cut(&states[2], &states[3])), "entries 4 to 4 of group 1 are missing");
}

Test(recovery, the_entries_must_reach_the_restore_point, .init = form_with_writes)
{
    states[3].to[0] = states[2].to[0];
    states[3].fingerprints[0] = states[2].fingerprints[0];
    cr_assert(apply(cut(&states[1], &states[3])));
    expect_no_result("group 0 do not lead to the restore point");
    cr_assert(!recovery.is_foreign);
}

Test(recovery, the_chain_must_continue_the_backup, .init = form_with_writes)
{
    struct segment segment = cut(&states[1], &states[2]);
    struct buf *entry = groups[1].entries[states[2].to[1]];
    segment.parts[1] = (struct segment_part){.entries = buf_bytes(entry), .previous_hash = {1, 2}};
    seal(entry, 1, states[2].to[1], segment.parts[1].previous_hash);
    segment.span.fingerprints[1] = segment_fingerprint(entry_hash(entry));
    expect_error(apply(segment), "another history");
    cr_assert(recovery.is_foreign);
}

Test(recovery, a_segment_of_another_cluster_is_refused, .init = form_with_writes)
{
    states[3].cluster_id.bytes[15]++;
    expect_error(apply(cut(&states[1], &states[3])), "another cluster");
}

Test(recovery, the_digests_must_agree, .init = form_with_writes)
{
    groups[1].digests[states[3].to[1]].low++;
    expect_error(apply(cut(&states[1], &states[3])), "differs from the cluster's");
}

Test(recovery, any_damage_of_a_segment_is_detected, .init = form_with_writes)
{
    struct segment segment = cut(&states[1], &states[3]);
    struct buf *file = segment_encode(&segment);
    for (size_t i = 0; i < file->count; i++) {
        if (i > 0 && apply_file(file->data, i)) cr_assert_fail("a cut at %zu is accepted", i);
        file->data[i] ^= 0x80;
        if (apply_file(file->data, file->count)) cr_assert_fail("a change at %zu is accepted", i);
        file->data[i] ^= 0x80;
    }
    buf_release(file);
    /* The hash chain detects a change that the checksum includes. */
    for (size_t i = 0; i < groups[1].part.count; i++) {
        groups[1].part.data[i] ^= 0x80;
        if (apply(segment)) cr_assert_fail("a changed entry at %zu is accepted", i);
        groups[1].part.data[i] ^= 0x80;
    }
    cr_assert(apply(segment));
    expect_result(&states[3]);
}

Test(recovery, the_whole_state_of_the_backup_is_used)
{
    form(BACKUP_GROUPS_MAX);
    const struct attempt_id id = {.start_us = 5, .nonce = 6};
    struct txn_op op = {.type = COMMAND_PUT, .key = bytes_of("a"), .value = bytes_of("b")};
    struct buf *part = txn_encode(&(struct txn){.ops_count = {1, 0}, .ops = {&op}});
    step(1, COMMAND_PREPARE, (struct attempt_step){.id = id, .home = 24, .part = buf_bytes(part)});
    buf_release(part);
    step(2, COMMAND_RESOLVE, (struct attempt_step){.id = id});
    execute(3, (struct command){.type = COMMAND_HOLD, .checkpoint_id = 8});
    cr_assert_neq(replay_state(groups[2].table)->fence_us, 0);
    struct log_span backup = load_backup();
    step(1, COMMAND_FINISH, (struct attempt_step){.id = id, .outcome = ATTEMPT_THEN});
    put(3, "refused");
    cr_assert_eq(replay_state(groups[1].table)->rows_count, 1);
    cr_assert_eq(replay_state(groups[3].table)->rows_count, 0);
    execute(3, (struct command){.type = COMMAND_RELEASE, .checkpoint_id = 8});
    checkpoint(9);
    recovery.target = present;
    cr_assert(apply(cut(&backup, &present)), "%s", recovery.error);
    expect_result(&present);
}

Test(recovery, a_restore_point_with_shards_must_be_a_checkpoint)
{
    form(BACKUP_GROUPS_MAX);
    struct log_span backup = load_backup();
    for (raft_group tablet = 1; tablet <= TABLETS_COUNT; tablet++) put(tablet, "a");
    recovery.target = present;
    cr_assert(apply(cut(&backup, &present)));
    expect_no_result("not a checkpoint of group 1");
}

Test(recovery, a_restore_point_with_shards_must_be_one_checkpoint)
{
    form(BACKUP_GROUPS_MAX);
    struct log_span backup = load_backup();
    checkpoint(8);
    execute(5, (struct command){.type = COMMAND_RELEASE, .checkpoint_id = 9});
    recovery.target = present;
    cr_assert(apply(cut(&backup, &present)));
    expect_no_result("not a checkpoint of group 5");
}

Test(recovery, the_end_of_a_segment_needs_no_checkpoint)
{
    form(BACKUP_GROUPS_MAX);
    const struct log_span first = present;
    put(2, "only in the backup");
    (void)load_backup();
    put(1, "a");
    recovery.target = present;
    recovery.target.time_ms = 0;
    recovery.target.to[2] = first.to[2];
    recovery.target.fingerprints[2] = first.fingerprints[2];
    cr_assert(apply(cut(&first, &recovery.target)), "%s", recovery.error);
    expect_result(&present);
}

static void record_change(void *context, struct bytes key, bool is_deletion, uint64_t revision)
{
    char *changes = context;
    (void)snprintf(changes + strlen(changes), 16, "%c%c%u ", is_deletion ? '-' : '+', key.data[0],
                   (unsigned)revision);
}

Test(recovery, only_real_changes_of_keys_are_reported)
{
    form(2);
    put(1, "a");
    const struct log_span backup = load_backup();
    put(0, "token");
    put(1, "b");
    for (int i = 0; i < 2; i++)
        execute(1, (struct command){.type = COMMAND_DELETE, .key = bytes_of("a")});
    char changes[128] = "";
    recovery.target = present;
    recovery.on_change = record_change;
    recovery.context = changes;
    cr_assert(apply(cut(&backup, &present)));
    cr_assert_str_eq(changes, "+b2 -a3 ");
}
