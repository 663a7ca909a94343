/* Tests of journals, and of the rules that judge states by them. */

#include "trilith/backup/cut.h"
#include "tests/lib/unit.h"
#include "trilith/wire/conf_entry.h"

enum { PAYER = 1, PAYEE = 2, HOME = 3, ALL = (2 << TABLETS_COUNT) - 2 };

/* The tablets of one restore, or the copies of one group. */
static struct group_state states[1 + TABLETS_COUNT];
static struct journal journals[1 + TABLETS_COUNT];
static struct cut cut;
static uint32_t else_writers;
static void (*add_entry)(struct journal *journal, const struct buf *entry);
static struct attempt_id id = {.start_us = 5, .nonce = 6};

static void reset(void)
{
    add_entry = journal_add_entry;
    cut_clear(&cut);
    cut = (struct cut){.checkpoint = journals};
    for (raft_group i = 0; i <= TABLETS_COUNT; i++) {
        states[i] = (struct group_state){.term = 1};
        journal_clear(&journals[i]);
        cut.tablets[i] = (struct cut_copy){&states[i], &journals[i]};
    }
}

TestSuite(cut, .timeout = 600, .init = reset, .fini = reset);

static void append(raft_group at, struct command command)
{
    struct group_state *state = &states[at];
    struct buf *entry = command_encode(&command);
    state->time_us = ++state->index;
    entry_seal(
        entry, state->chain_hash,
        &(struct entry_header){
            .group = 1, .index = state->index, .term = state->term, .time_us = state->time_us});
    state->chain_hash = entry_hash(entry);
    add_entry(&journals[at], entry);
    buf_release(entry);
}

/* Appends a put for each character. */
static void put_each(raft_group at, raft_term term, const char *keys)
{
    states[at].term = term;
    for (; *keys != '\0'; keys++)
        append(at, (struct command){.type = COMMAND_PUT, .key = bytes_make(keys, 1)});
}

static struct buf *create_part(void)
{
    struct txn_op op = {.type = COMMAND_DELETE, .key = bytes_of("k")};
    return txn_encode(&(struct txn){.ops_count = {1, 0}, .ops = {&op}});
}

static void step(raft_group tablet, enum command_type type, enum attempt_outcome outcome)
{
    struct buf *part = create_part();
    struct attempt_step step = {.id = id, .outcome = outcome};
    if (type != COMMAND_FINISH) step.part = buf_bytes(part);
    if (type == COMMAND_PREPARE) step.home = HOME;
    step.verdicts[TXN_THEN] = (struct verdict){
        .status = KV_TXN, .writers = 1 << PAYER | 1 << PAYEE, .positions = bytes_make("", 1)};
    step.verdicts[TXN_ELSE] = (struct verdict){.status = KV_TXN, .writers = else_writers};
    struct buf *value = attempt_step_encode(type, &step);
    append(tablet, (struct command){.type = type,
                                    .value = buf_bytes(value),
                                    .value_bytes_max = 9,
                                    .is_timed = type == COMMAND_FINISH});
    buf_release(value);
    buf_release(part);
}

static void add_item(raft_group tablet, struct attempt_item item)
{
    uint8_t key[ATTEMPT_KEY_BYTES], value[256];
    attempt_item_encode(&item, value);
    journal_add_item(&journals[tablet], attempt_key_make(item.kind, id, key),
                     bytes_make(value, attempt_item_bytes(&item)));
}

/* Gives a tablet the first 0, 1 or 2 of its entries of a committed transaction. */
static void advance(raft_group tablet, int count)
{
    uint8_t ids[ATTEMPT_ID_BYTES];
    attempt_id_put(ids, id);
    struct buf *part = create_part();
    if (count > 0) step(tablet, tablet == HOME ? COMMAND_DECIDE : COMMAND_PREPARE, ATTEMPT_THEN);
    if (count == 1 && tablet == HOME) {
        add_item(tablet, (struct attempt_item){
                             .kind = ENV_KEY_COMMIT, .id = id, .writers = 1 << PAYER | 1 << PAYEE});
    } else if (count == 1) {
        add_item(tablet, (struct attempt_item){.kind = ENV_KEY_INTENT,
                                               .id = id,
                                               .home = HOME,
                                               .index = 1,
                                               .value_bytes_max = 9,
                                               .part = buf_bytes(part)});
    } else if (count == 2 && tablet == HOME) {
        append(tablet,
               (struct command){.type = COMMAND_FORGET, .value = bytes_make(ids, sizeof ids)});
    } else if (count == 2) {
        step(tablet, COMMAND_FINISH, ATTEMPT_THEN);
    }
    buf_release(part);
}

static bool is_listed(raft_group tablet)
{
    return key_ranges_have(&cut.torn[tablet], bytes_of("rk"));
}

/* Removes the steps of all entries so far, and of one more. */
static void compact(raft_group tablet)
{
    put_each(tablet, 1, "a");
    journal_clear(&journals[tablet]);
    journal_skip_to(&journals[tablet], &states[tablet]);
}

static bool is_whole_if_final(void)
{
    cut.final = ALL;
    cut_judge(&cut);
    return cut.is_whole;
}

Test(cut, exactly_the_torn_cuts_of_a_transaction_are_listed)
{
    for (int choice = 0; choice < 27; choice++) {
        reset();
        const int counts[] = {[PAYER] = choice % 3, [PAYEE] = choice / 3 % 3, [HOME] = choice / 9};
        int written_count = 0;
        for (raft_group i = PAYER; i <= HOME; i++) {
            advance(i, counts[i]);
            written_count += counts[i] == 2 || (counts[i] == 1 && counts[HOME] == 1);
        }
        bool is_torn = written_count % 3 != 0;
        cut.final = ALL;
        cut_judge(&cut);
        cr_assert_eq(cut.is_whole, !is_torn, "cut %d", choice);
        for (raft_group i = PAYER; i <= HOME; i++)
            cr_assert_eq(is_listed(i), is_torn && counts[i] > 0, "cut %d", choice);
    }
}

Test(cut, an_abort_is_torn_only_against_an_uncommitted_decision)
{
    for (raft_group i = PAYER; i <= PAYEE; i++) {
        step(i, COMMAND_PREPARE, ATTEMPT_THEN);
        step(i, COMMAND_FINISH, ATTEMPT_ABORTED);
    }
    step(HOME, COMMAND_DECIDE, ATTEMPT_THEN);
    cut_judge(&cut);
    cr_assert(!cut.is_whole && !is_listed(HOME) && !is_listed(PAYER));
    advance(HOME, 1);
    cut_judge(&cut);
    cr_assert(is_listed(HOME) && is_listed(PAYER));
}

Test(cut, a_compacted_log_matters_only_unless_the_tablets_are_final)
{
    advance(PAYER, 2);
    journal_skip_to(&journals[HOME], &(struct group_state){.index = 9});
    cut.final = ALL;
    cut_judge(&cut);
    cr_assert(cut.is_whole);
    cut.final &= ~(1u << HOME);
    cut_judge(&cut);
    cr_assert(!cut.is_whole && is_listed(PAYER) && cut.gaps == 1 << HOME);
}

Test(cut, a_gap_excuses_only_its_own_tablet_and_no_open_transaction)
{
    for (int variant = 0; variant < 4; variant++) {
        reset();
        bool has_gap = variant & 1, has_intent = variant & 2;
        compact(HOME);
        if (has_gap) compact(PAYER);
        advance(PAYER, has_intent);
        advance(PAYEE, 2);
        advance(HOME, 2);
        cr_assert_eq(is_whole_if_final(), has_gap && !has_intent, "variant %d", variant);
    }
}

Test(cut, a_transaction_after_a_stop_is_torn_although_all_logs_are_compacted)
{
    for (raft_group i = 0; i <= HOME; i++) compact(i);
    add_entry = journal_add_left_out;
    advance(0, 2); /* Only another copy of the payer has these entries. */
    journal_join(&journals[PAYER], &journals[0]);
    cr_assert(!is_whole_if_final() && is_listed(PAYER));
}

Test(cut, the_chosen_branch_may_be_known_only_in_a_gap)
{
    else_writers = 1 << PAYEE;
    compact(PAYEE);
    step(PAYER, COMMAND_PREPARE, ATTEMPT_THEN);
    step(PAYER, COMMAND_FINISH, ATTEMPT_ABORTED);
    advance(HOME, 2);
    cr_assert(is_whole_if_final());
    advance(PAYER, 1);
    cr_assert(!is_whole_if_final());
}

Test(cut, a_stop_before_a_finish_tears_nothing)
{
    for (raft_group i = PAYER; i <= HOME; i++) advance(i, 1);
    add_entry = journal_add_left_out;
    step(PAYER, COMMAND_FINISH, ATTEMPT_THEN);
    cr_assert(is_whole_if_final());
}

Test(cut, the_committed_steps_of_another_copy_fill_a_gap)
{
    for (raft_index commit = 0; commit <= 3; commit++) {
        reset();
        advance(0, 2);
        put_each(0, 1, "a");
        journals[0].commit = commit;
        advance(PAYER, 2);
        compact(PAYER);
        journal_join(&journals[PAYER], &journals[0]);
        cut_judge(&cut);
        cr_assert_eq(is_listed(PAYER), commit >= 2);
        cr_assert_eq(cut.gaps == 0, commit == 3);
    }
}

Test(cut, an_intent_of_an_older_copy_may_have_been_finished_in_the_gap)
{
    advance(0, 1);
    journals[0].commit = 1;
    for (raft_group i = PAYER; i <= HOME; i++) advance(i, 2);
    compact(PAYER);
    journal_join(&journals[PAYER], &journals[0]);
    cr_assert(is_whole_if_final());
}

Test(cut, the_keys_of_a_checkpoint_are_whole)
{
    advance(PAYER, 2);
    for (raft_group i = 1; i <= TABLETS_COUNT; i++) journals[i].checkpoint_index = 2;
    cut_judge(&cut);
    cr_assert(cut.is_whole);
    states[7].revision++;
    cut_judge(&cut);
    cr_assert(!cut.is_whole && !is_listed(PAYER));
}

Test(cut, an_uncommitted_tail_is_no_fork)
{
    put_each(0, 1, "ab");
    put_each(0, 2, "c");
    put_each(1, 1, "abxyz");
    for (journals[1].commit = 0; journals[1].commit <= 5; journals[1].commit++)
        cr_assert_eq(cut_has_forked(cut.tablets[0], cut.tablets[1]), journals[1].commit > 2);

    /* One leader cannot have written two tails. */
    put_each(2, 1, "abx");
    cr_assert(!cut_has_forked(cut.tablets[1], cut.tablets[2]));
    put_each(2, 1, "q");
    cr_assert(cut_has_forked(cut.tablets[1], cut.tablets[2]));
}

Test(cut, the_saved_logs_must_meet_every_majority_of_both_halves)
{
    struct buf *entry = conf_entry_create(&(struct raft_conf){.voters_count = 3,
                                                              .voters = {1, 2, 3},
                                                              .outgoing_count = 2,
                                                              .outgoing = {3, 4},
                                                              .epoch = 1});
    const raft_id cases[][3] = {{1, 3, true}, {3, 3, false}, {1, 2, false}, {3, 4, false}};
    strbuf_add(&journals[1].conf, entry_payload(entry));
    buf_release(entry);
    for (size_t i = TL_COUNT_OF(cases); i-- > 0;) {
        journals[1].replica = cases[i][0];
        journals[2].replica = cases[i][1];
        cr_assert_eq(cut_is_final(cut.tablets, 3), cases[i][2] != 0);
    }
    put_each(0, 1, "a"); /* The archive is newer than the saved logs. */
    cr_assert(!cut_is_final(cut.tablets, 3));
}

Test(cut, a_full_journal_forgets_its_older_half)
{
    while (journals[0].steps_after == 0) step(0, COMMAND_FINISH, ATTEMPT_THEN);
    struct reader steps = reader_make(strbuf_bytes(&journals[0].steps));
    struct journal_step first;
    cr_assert(journal_next_step(&steps, &first) && first.index == journals[0].steps_after + 1);
    cr_assert_leq(journals[0].steps.count, JOURNAL_STEPS_BYTES_MAX / 2);

    while (states[0].index < JOURNAL_HASHES_MAX) put_each(0, 1, "a");
    journal_skip_to(&journals[1], &states[0]);
    put_each(0, 1, "a");
    cr_assert_eq(journals[0].hashes.count, 4 * (JOURNAL_HASHES_MAX / 2 + 1));
    cr_assert(!journals_differ_at(&journals[0], &journals[1], JOURNAL_HASHES_MAX));
}

Test(cut, a_damaged_journal_is_refused_or_harmless)
{
    advance(HOME, 2);
    struct buf *file = journal_encode(&journals[HOME]);
    for (size_t i = 0; i < file->count; i++) {
        reset();
        cr_assert(!journal_decode(bytes_make(file->data, i), &journals[0]));
        file->data[i] ^= 0x81;
        if (journal_decode(buf_bytes(file), &journals[HOME])) cut_judge(&cut);
        file->data[i] ^= 0x81;
    }
    reset();
    cr_assert(journal_decode(buf_bytes(file), &journals[HOME]));
    cut_judge(&cut);
    cr_assert(is_listed(HOME));
    buf_release(file);
}
