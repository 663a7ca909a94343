/* journal.c - see journal.h. */

#include "trilith/backup/journal.h"

#define HEAD_BYTES 68u      /* the numbers of a journal, and the lengths of its three blocks */
#define STEP_HEAD_BYTES 46u /* a step without its keys */
#define SHORT_HASH_BYTES sizeof(uint32_t)

static void add_u32(struct strbuf *text, uint32_t number)
{
    uint8_t at[sizeof number];
    put_u32(at, number);
    strbuf_add(text, bytes_make(at, sizeof at));
}

static void keep_last(struct strbuf *text, size_t count)
{
    memmove(text->data, text->data + text->count - count, count);
    strbuf_cut(text, count);
}

/* ---- steps ---- */

static void add_written_keys(struct strbuf *keys, struct bytes part)
{
    struct txn *txn = txn_of_command(&(struct command){.type = COMMAND_TXN, .value = part});
    for (uint32_t branch = 0; branch < TXN_BRANCHES_COUNT; branch++) {
        for (uint32_t i = 0; i < txn->ops_count[branch]; i++) {
            const struct txn_op *op = &txn->ops[branch][i];
            if (op->type == COMMAND_GET) continue;
            add_u32(keys, (uint32_t)op->key.count);
            strbuf_add(keys, op->key);
        }
    }
    txn_destroy(txn);
}

/* Appends a step with the keys of `part`, which may be empty. */
static void add_step(struct journal *journal, const struct journal_step *step, struct bytes part)
{
    struct strbuf keys = {};
    if (part.count > 0) add_written_keys(&keys, part);

    struct buf *out = buf_create(STEP_HEAD_BYTES + keys.count);
    write_u8(out, (uint8_t)step->type);
    write_u8(out, (uint8_t)step->branch);
    write_u64(out, step->id.start_us);
    write_u64(out, step->id.nonce);
    write_u64(out, step->index);
    write_u64(out, step->time_us);
    write_u32(out, step->partners[TXN_THEN]);
    write_u32(out, step->partners[TXN_ELSE]);
    write_block(out, strbuf_bytes(&keys));
    strbuf_add(&journal->steps, buf_bytes(out));
    buf_release(out);
    strbuf_clear(&keys);
}

bool journal_next_step(struct reader *steps, struct journal_step *out_step)
{
    if (reader_left(steps) == 0) return false;
    uint8_t type = read_u8(steps), branch = read_u8(steps);
    steps->failed |= type >= JOURNAL_STEP_TYPES_COUNT || branch >= TXN_BRANCHES_COUNT;
    if (steps->failed) return false;
    out_step->type = (enum journal_step_type)type;
    out_step->branch = (enum txn_branch)branch;
    out_step->id.start_us = read_u64(steps);
    out_step->id.nonce = read_u64(steps);
    out_step->index = read_u64(steps);
    out_step->time_us = read_u64(steps);
    out_step->partners[TXN_THEN] = read_u32(steps);
    out_step->partners[TXN_ELSE] = read_u32(steps);
    out_step->keys = read_block(steps);

    struct reader keys = reader_make(out_step->keys);
    while (!steps->failed && reader_left(&keys) > 0) {
        size_t count = read_block(&keys).count;
        steps->failed = count == 0 || count > KEY_BYTES_MAX;
    }
    return !steps->failed;
}

static void add_command(struct journal *journal, const struct command *command,
                        struct journal_step step)
{
    bool is_left_out = step.index > journal->last_index;
    if (command->type == COMMAND_FORGET) {
        step.type = is_left_out ? JOURNAL_LEFT_OUT : JOURNAL_FORGET;
        for (size_t at = 0; at < command->value.count; at += ATTEMPT_ID_BYTES) {
            step.id = attempt_id_get(command->value.data + at);
            add_step(journal, &step, bytes_make(NULL, 0));
        }
    }
    if (command->type != COMMAND_PREPARE && command->type != COMMAND_DECIDE &&
        command->type != COMMAND_FINISH) {
        return;
    }

    const struct attempt_step source = attempt_step_of(command);
    step.id = source.id;
    if (command->type == COMMAND_PREPARE) {
        step.type = JOURNAL_PREPARE;
        step.partners[TXN_THEN] = step.partners[TXN_ELSE] = 1u << source.home;
    } else if (command->type == COMMAND_DECIDE) {
        step.type = JOURNAL_DECIDE;
        step.partners[TXN_THEN] = source.verdicts[TXN_THEN].writers;
        step.partners[TXN_ELSE] = source.verdicts[TXN_ELSE].writers;
    } else {
        if (source.outcome == ATTEMPT_ABORTED) return;
        step.type = is_left_out ? JOURNAL_LEFT_OUT : JOURNAL_FINISH;
        step.branch = (enum txn_branch)source.outcome;
    }
    add_step(journal, &step, source.part);
}

void journal_add_item(struct journal *journal, struct bytes env_key, struct bytes value)
{
    bool is_intent = env_key.data[0] == ENV_KEY_INTENT;
    if (!is_intent && env_key.data[0] != ENV_KEY_COMMIT) return;
    struct attempt_item item;
    enum tl_err err = attempt_item_decode(env_key, value, &item);
    TL_ASSERT(err == TL_OK);

    uint32_t partners = is_intent ? 1u << item.home : item.writers;
    const struct journal_step step = {.type = is_intent ? JOURNAL_INTENT : JOURNAL_COMMIT,
                                      .branch = is_intent ? TXN_THEN : item.branch,
                                      .id = item.id,
                                      .index = UINT64_MAX,
                                      .partners = {partners, partners}};
    add_step(journal, &step, item.part);
}

/* ---- entries ---- */

void journal_skip_to(struct journal *journal, const struct group_state *state)
{
    journal->last_index = journal->steps_after = state->index;
    journal->steps_after_us = state->time_us;
    strbuf_clear(&journal->hashes);
    add_u32(&journal->hashes, (uint32_t)state->chain_hash.low);
}

void journal_set_checkpoint(struct journal *journal, const struct group_state *state)
{
    journal->checkpoint_index = journal->steps_after = state->index;
    journal->checkpoint_revision = state->revision;
    journal->steps_after_us = state->time_us;
    strbuf_clear(&journal->steps);
}

static void forget_older_steps(struct journal *journal)
{
    struct reader steps = reader_make(strbuf_bytes(&journal->steps));
    struct journal_step step;
    while (reader_left(&steps) > JOURNAL_STEPS_BYTES_MAX / 2 && journal_next_step(&steps, &step)) {
        journal->steps_after = TL_MAX(journal->steps_after, step.index);
        journal->steps_after_us = TL_MAX(journal->steps_after_us, step.time_us);
    }
    keep_last(&journal->steps, reader_left(&steps));
}

static void add_steps_of(struct journal *journal, const struct buf *entry)
{
    const struct journal_step step = {.index = entry_index(entry), .time_us = entry_time_us(entry)};
    struct command command;
    if (entry_type_of(entry) == ENTRY_COMMAND &&
        command_decode(entry_payload(entry), &command) == TL_OK) {
        add_command(journal, &command, step);
    }
    if (journal->steps.count > JOURNAL_STEPS_BYTES_MAX) forget_older_steps(journal);
}

void journal_add_entry(struct journal *journal, const struct buf *entry)
{
    if (entry_index(entry) != journal->last_index + 1) {
        strbuf_clear(&journal->hashes);
        journal->steps_after = entry_index(entry) - 1;
        journal->steps_after_us = entry_time_us(entry) - 1;
    }
    journal->last_index = entry_index(entry);
    if (journal->hashes.count == JOURNAL_HASHES_MAX * SHORT_HASH_BYTES)
        keep_last(&journal->hashes, journal->hashes.count / 2);
    add_u32(&journal->hashes, (uint32_t)entry_hash(entry).low);
    add_steps_of(journal, entry);
}

void journal_add_left_out(struct journal *journal, const struct buf *entry)
{
    TL_ASSERT(entry_index(entry) > journal->last_index);
    add_steps_of(journal, entry);
}

void journal_join(struct journal *journal, const struct journal *other)
{
    /* The other copy's uncommitted entries may have been replaced, and its items are outdated. */
    raft_index last_shared = TL_MIN(other->commit, journal->steps_after);
    raft_index last_applied = TL_MAX(other->last_index, journal->last_index);
    struct reader steps = reader_make(strbuf_bytes(&other->steps));
    struct journal_step step;
    for (size_t at = 0, end; journal_next_step(&steps, &step); at = end) {
        end = other->steps.count - reader_left(&steps);
        if (step.index <= last_shared || (step.index > last_applied && step.index != UINT64_MAX))
            strbuf_add(&journal->steps, bytes_make(other->steps.data + at, end - at));
    }

    if (last_shared < journal->steps_after || other->steps_after >= journal->steps_after) return;
    journal->steps_after = other->steps_after;
    journal->steps_after_us = other->steps_after_us;
}

static const uint8_t *find_hash(const struct journal *journal, raft_index index)
{
    size_t count = journal->hashes.count / SHORT_HASH_BYTES;
    if (index > journal->last_index || journal->last_index - index >= count) return NULL;
    return journal->hashes.data + (count - 1 - (journal->last_index - index)) * SHORT_HASH_BYTES;
}

bool journals_differ_at(const struct journal *one, const struct journal *other, raft_index index)
{
    const uint8_t *left = find_hash(one, index), *right = find_hash(other, index);
    return left != NULL && right != NULL && get_u32(left) != get_u32(right);
}

void journal_clear(struct journal *journal)
{
    strbuf_clear(&journal->conf);
    strbuf_clear(&journal->steps);
    strbuf_clear(&journal->hashes);
    *journal = (struct journal){};
}

/* ---- the encoding ---- */

struct buf *journal_encode(const struct journal *journal)
{
    struct buf *out =
        buf_create(HEAD_BYTES + journal->conf.count + journal->hashes.count + journal->steps.count);
    write_u64(out, journal->last_index);
    write_u64(out, journal->commit);
    write_u64(out, journal->replica);
    write_u64(out, journal->checkpoint_index);
    write_u64(out, journal->checkpoint_revision);
    write_u64(out, journal->steps_after);
    write_u64(out, journal->steps_after_us);
    write_block(out, strbuf_bytes(&journal->conf));
    write_block(out, strbuf_bytes(&journal->hashes));
    write_block(out, strbuf_bytes(&journal->steps));
    return out;
}

bool journal_decode(struct bytes source, struct journal *out_journal)
{
    struct reader in = reader_make(source);
    *out_journal = (struct journal){.last_index = read_u64(&in)};
    out_journal->commit = read_u64(&in);
    out_journal->replica = read_u64(&in);
    out_journal->checkpoint_index = read_u64(&in);
    out_journal->checkpoint_revision = read_u64(&in);
    out_journal->steps_after = read_u64(&in);
    out_journal->steps_after_us = read_u64(&in);
    strbuf_add(&out_journal->conf, read_block(&in));
    strbuf_add(&out_journal->hashes, read_block(&in));
    strbuf_add(&out_journal->steps, read_block(&in));

    struct reader steps = reader_make(strbuf_bytes(&out_journal->steps));
    struct journal_step step;
    while (journal_next_step(&steps, &step)) continue;
    return reader_is_done(&in) && reader_is_done(&steps);
}
