/* raft_op.c - writes to the log on disk ("ops"), and the messages that wait for them.
 *
 * Changes to the log, term and vote are made in memory first. raft_ops_issue() collects them into
 * an op, which the caller hands to the log writer; the op is then "issued", or "in flight". Ops
 * become durable in order, and raft_ops_done() is called for each. raft_send_after() holds a
 * message back until all changes made before it are durable.
 *
 * A completed write is identified by its op, never by a log index. A follower may append entry 7
 * and replace it with another entry 7 before the disk has written the first. A report that "7 is
 * durable" would then acknowledge the second entry, which is not on disk (etcd-io/raft, "append ABA
 * race"). So an acknowledgement is filled in when it is created, and only its sending is delayed.
 * And when entries that an op is writing are truncated, the op's valid_last is lowered, so that
 * they do not count as durable when it completes.
 *
 * Vote requests also wait for the disk, because a vote is granted for the log that the request
 * describes. If a crash lost part of that log, the restarted candidate could campaign again in the
 * same term, and win with a delayed vote that was granted for entries that it no longer has.
 *
 * Invariants (the names are fields of struct raft_ops):
 * (1) the queues of ops, entries and messages stay within their limits; `after` holds the messages
 *     that wait for the ops in flight, in order, then those that wait for the next op
 * (2) durable <= issued_last <= the log's last index; durable == issued_last if no op is in flight
 * (3) a truncation that has not been issued yet begins at issued_last + 1
 * (4) term on disk <= term being written <= current term; the commit index being written is
 *     <= issued_last (D2 in raft.c)
 * (5) no op is issued while an op that installs a snapshot is in flight
 */

#include "raft_internal.h"

#include "trilith/base/alloc.h"

static struct raft_op *op_at(struct raft_ops *ops, uint32_t position)
{
    TL_ASSERT(position < ops->count);
    return &ops->in_flight[(ops->first + position) % RAFT_OPS_IN_FLIGHT_MAX];
}

static struct raft_message *after_at(struct raft_ops *ops, uint32_t position)
{
    TL_ASSERT(position < ops->after_count);
    return &ops->after[(ops->after_first + position) % RAFT_AFTER_MESSAGES_MAX];
}

static void raft_ops_check(const struct raft *raft)
{
    const struct raft_ops *ops = &raft->ops;
    /* (1) The queues of log writes, entries and waiting messages stay within their limits. */
    TL_ASSERT(ops->count <= RAFT_OPS_IN_FLIGHT_MAX);
    TL_ASSERT(ops->pointers_used <= RAFT_OP_POINTERS_MAX);
    TL_ASSERT(ops->after_next_count <= ops->after_count);
    TL_ASSERT(ops->after_count <= RAFT_AFTER_MESSAGES_MAX);
    /* (2) Durable entries are a prefix of those handed to the log writer, which are a prefix of the
     * log. */
    TL_ASSERT(ops->issued_last <= raft->log.last);
    TL_ASSERT(ops->durable <= ops->issued_last);
    /* (4) Term on disk <= term being written <= current term. The commit index being written covers
     * only entries handed to the log writer. */
    TL_ASSERT(ops->hard_issued.term <= raft->term);
    TL_ASSERT(ops->hard_issued.commit <= ops->issued_last);
    TL_ASSERT(ops->durable_term <= ops->hard_issued.term);
    /* (3) A pending truncation begins right after the last entry handed to the log writer. */
    if (ops->truncate_from != 0) TL_ASSERT(ops->truncate_from == ops->issued_last + 1);
    /* (2) With no log write in flight, every entry handed to the log writer is durable. */
    if (ops->count == 0) TL_ASSERT(ops->durable == ops->issued_last);
    /* (5) While a snapshot is being installed, its log write is in flight. */
    if (raft->install.state == RAFT_INSTALL_ISSUED) TL_ASSERT(ops->count > 0);
}

void raft_ops_init(struct raft *raft, const struct raft_options *options)
{
    struct raft_ops *ops = &raft->ops;
    ops->pointers = xcalloc(RAFT_OP_POINTERS_MAX, sizeof *ops->pointers);
    ops->after = xcalloc(RAFT_AFTER_MESSAGES_MAX, sizeof *ops->after);
    ops->issued_last = options->last_index;
    ops->durable = options->last_index;
    ops->hard_issued = options->hard_state;
    ops->durable_term = options->hard_state.term;
    ops->durable_vote = options->hard_state.vote;
    raft_ops_check(raft);
}

static void release_entries(struct raft_append_op *op)
{
    for (uint32_t i = 0; i < op->entries_count; i++) {
        buf_release(op->entries[i]);
        op->entries[i] = NULL;
    }
}

void raft_ops_deinit(struct raft *raft)
{
    struct raft_ops *ops = &raft->ops;
    for (uint32_t i = 0; i < ops->count; i++) release_entries(&op_at(ops, i)->op);
    free(ops->pointers);
    free(ops->after);
    ops->pointers = NULL;
    ops->after = NULL;
}

static bool raft_ops_is_dirty(const struct raft *raft)
{
    const struct raft_ops *ops = &raft->ops;
    return ops->issued_last < raft->log.last || ops->truncate_from != 0 ||
           ops->hard_issued.term != raft->term || ops->hard_issued.vote != raft->vote;
}

void raft_ops_on_truncate(struct raft *raft, raft_index from)
{
    struct raft_ops *ops = &raft->ops;
    raft_ops_check(raft);
    /* Invariant 5: no truncation may follow a snapshot that is being installed. */
    TL_ASSERT(raft->install.state != RAFT_INSTALL_ISSUED);
    for (uint32_t i = 0; i < ops->count; i++) {
        struct raft_op *op = op_at(ops, i);
        op->valid_last = TL_MIN(op->valid_last, from - 1);
    }
    ops->durable = TL_MIN(ops->durable, from - 1);
    if (ops->issued_last >= from) {
        ops->issued_last = from - 1;
        ops->truncate_from = from; /* the new truncation is below any earlier pending one */
    }
}

void raft_ops_on_install(struct raft *raft)
{
    struct raft_ops *ops = &raft->ops;
    TL_ASSERT(ops->truncate_from == 0);
    ops->issued_last = raft->log.last;
    ops->durable = raft->log.last;
}

/* Returns whether a newer acknowledgement or vote supersedes an older message that waits for the
 * same log write. */
static bool replaces(const struct raft_message *newer, const struct raft_message *older)
{
    return newer->type == older->type && newer->to == older->to && newer->term >= older->term;
}

static bool raft_send_after_merge(struct raft_ops *ops, const struct raft_message *message,
                                  uint32_t group_count)
{
    for (uint32_t i = ops->after_count - group_count; i < ops->after_count; i++) {
        struct raft_message *older = after_at(ops, i);
        if (!replaces(message, older)) {
            continue;
        }
        struct raft_message merged = *message;
        if (merged.type == RAFT_APPEND_REPLY && merged.term == older->term) {
            /* Keep the higher acknowledged index: appends may be reordered, but within a term an
             * entry that matched the leader's still does. */
            merged.index = TL_MAX(merged.index, older->index);
            merged.sequence = TL_MAX(merged.sequence, older->sequence);
        } else if (merged.type == RAFT_VOTE_REPLY && merged.term == older->term) {
            merged.granted = merged.granted || older->granted; /* a vote is not taken back */
        }
        *older = merged;
        return true;
    }
    return false;
}

void raft_send_after(struct raft *raft, const struct raft_message *message)
{
    struct raft_ops *ops = &raft->ops;
    TL_ASSERT(message->entries_count == 0);
    TL_ASSERT(message->reject == RAFT_REJECT_NONE);
    bool is_dirty = raft_ops_is_dirty(raft);
    if (!is_dirty && ops->count == 0) {
        raft_send(raft, message);
        return;
    }

    /* The message waits for the write that makes all changes so far durable: the next write if some
     * changes have not been issued, and otherwise the newest write in flight. */
    uint32_t *group_count = &ops->after_next_count;
    if (!is_dirty) {
        TL_ASSERT(ops->after_next_count == 0);
        group_count = &op_at(ops, ops->count - 1)->after_count;
    }

    if (raft_send_after_merge(ops, message, *group_count)) {
        return;
    }
    if (ops->after_count == RAFT_AFTER_MESSAGES_MAX) {
        /* The queue is full; drop the message as a network may, and the peer asks again. */
        raft->messages_dropped_count++;
        return;
    }
    ops->after_count++;
    (*group_count)++;
    *after_at(ops, ops->after_count - 1) = *message;
}

/* Allocates `count` contiguous slots in the ring of entry pointers, or returns NULL. *out_taken
 * includes the slots skipped at the ring's end. */
static struct buf **allocate_pointers(struct raft_ops *ops, uint32_t count, uint32_t *out_taken)
{
    uint32_t end = (ops->pointers_begin + ops->pointers_used) % RAFT_OP_POINTERS_MAX;
    uint32_t skipped = end + count > RAFT_OP_POINTERS_MAX ? RAFT_OP_POINTERS_MAX - end : 0;
    if (ops->pointers_used + skipped + count > RAFT_OP_POINTERS_MAX) {
        return NULL;
    }
    *out_taken = skipped + count;
    ops->pointers_used += *out_taken;
    return &ops->pointers[(end + skipped) % RAFT_OP_POINTERS_MAX];
}

/* Returns whether the log write that installs a snapshot can start. That write follows all earlier
 * changes, and contains nothing else. */
static bool is_install_due(const struct raft *raft)
{
    return raft->install.state == RAFT_INSTALL_WANTED && !raft_ops_is_dirty(raft);
}

static uint32_t next_entries_count(const struct raft *raft)
{
    raft_index waiting = raft->log.last - raft->ops.issued_last;
    return (uint32_t)TL_MIN(waiting, (raft_index)RAFT_OP_ENTRIES_MAX);
}

bool raft_ops_can_issue(const struct raft *raft)
{
    /* The entry pointers of a log write must be contiguous in their ring buffer, so slots at the
     * ring's end may have to be left unused. Twice the largest write's slots always suffice. */
    return raft->install.state != RAFT_INSTALL_ISSUED &&
           (raft_ops_is_dirty(raft) || is_install_due(raft)) &&
           raft->ops.count < RAFT_OPS_IN_FLIGHT_MAX &&
           raft->ops.pointers_used + 2 * RAFT_OP_ENTRIES_MAX <= RAFT_OP_POINTERS_MAX;
}

/* Returns whether the next log write, which ends at index `last`, must include the term, vote and
 * commit index. It must if the term or vote has changed.
 *
 * Raft does not need a durable commit index, so that index never causes a write of its own. It is
 * added to a write in two cases. First, when it is more than RAFT_COMMIT_HINT_LAG ahead of the
 * stored one, which limits the entries to load into memory at a restart. Second, when the write
 * contains the newest configuration entry. The members' addresses come from applied entries, so a
 * restarted node must know that those entries are committed. Otherwise it could not apply them, and
 * could not reach the members to get them committed. */
static bool has_hard_state(const struct raft *raft, raft_index last)
{
    const struct raft_hard_state *issued = &raft->ops.hard_issued;
    bool has_conf = raft->conf_index > raft->ops.issued_last && raft->conf_index <= last;
    uint64_t lag_max = has_conf ? 0 : RAFT_COMMIT_HINT_LAG;
    return issued->term != raft->term || issued->vote != raft->vote ||
           raft->commit > issued->commit + lag_max;
}

/* Returns the commit index to write to disk. It stays below the index of a snapshot that waits to
 * be installed, because the log store refuses a snapshot at or below its stored commit index.
 * Installing the snapshot then raises the stored index. */
static raft_index writable_commit(const struct raft *raft, raft_index last)
{
    raft_index commit = TL_MIN(raft->commit, last);
    if (raft->install.state == RAFT_INSTALL_WANTED) {
        commit = TL_MIN(commit, raft->install.install.base.index - 1);
    }
    return commit;
}

const struct raft_append_op *raft_ops_issue(struct raft *raft)
{
    struct raft_ops *ops = &raft->ops;
    raft_ops_check(raft);
    if (!raft_ops_can_issue(raft)) {
        return NULL;
    }

    bool is_install = is_install_due(raft);
    uint32_t entries_count = next_entries_count(raft);
    uint32_t taken = 0;
    struct buf **entries = allocate_pointers(ops, entries_count, &taken);
    TL_ASSERT(entries != NULL);
    for (uint32_t i = 0; i < entries_count; i++) {
        entries[i] = buf_acquire(raft_log_entry(&raft->log, ops->issued_last + 1 + i));
    }
    raft_index last = ops->issued_last + entries_count;
    bool has_hard = has_hard_state(raft, last);

    ops->count++;
    struct raft_op *op = op_at(ops, ops->count - 1);
    *op = (struct raft_op){
        .op = {.sequence = ++ops->sequence,
               .truncate_from = ops->truncate_from,
               .entries_count = entries_count,
               .entries = entries,
               .has_hard_state = has_hard},
        .pointers_count = taken,
        .last = last,
        .valid_last = last,
    };
    ops->issued_last = last;
    ops->truncate_from = 0;

    if (is_install) {
        TL_ASSERT(entries_count == 0);
        /* Earlier log writes contain the term and vote, and the commit index is optional. */
        op->op.has_hard_state = false;
        op->op.install = &raft->install.install;
        raft->install.state = RAFT_INSTALL_ISSUED;
    }

    if (op->op.has_hard_state) {
        op->op.hard_state = (struct raft_hard_state){
            .term = raft->term, .vote = raft->vote, .commit = writable_commit(raft, last)};
        TL_ASSERT(op->op.hard_state.commit >= ops->hard_issued.commit);
        ops->hard_issued = op->op.hard_state;
    }

    /* A write has a limited number of entries. If some are left over, the waiting messages may
     * depend on them, and wait for a later write. */
    if (!raft_ops_is_dirty(raft)) {
        op->after_count = ops->after_next_count;
        ops->after_next_count = 0;
    }
    raft_ops_check(raft);
    return &op->op;
}

/* Sends a message whose log write has become durable, unless it is an outdated vote request. */
static void release_message(struct raft *raft, struct raft_message *message)
{
    if (message->type == RAFT_VOTE &&
        (raft->role != RAFT_CANDIDATE || message->term != raft->term)) {
        return; /* the election that this vote request belongs to is over */
    }
    raft_send(raft, message);
}

void raft_ops_done(struct raft *raft, uint64_t sequence)
{
    struct raft_ops *ops = &raft->ops;
    raft_ops_check(raft);
    TL_ASSERT(ops->count > 0);
    struct raft_op *op = op_at(ops, 0);
    TL_ASSERT(op->op.sequence == sequence);

    release_entries(&op->op);
    ops->pointers_begin = (ops->pointers_begin + op->pointers_count) % RAFT_OP_POINTERS_MAX;
    ops->pointers_used -= op->pointers_count;
    ops->durable = TL_MAX(ops->durable, op->valid_last);
    if (op->op.has_hard_state) {
        ops->durable_term = op->op.hard_state.term;
        ops->durable_vote = op->op.hard_state.vote;
    }

    if (op->op.install != NULL) {
        TL_ASSERT(ops->count == 1);
        raft_install_done(raft);
    }

    for (uint32_t i = 0; i < op->after_count; i++) {
        /* (1) The queue of waiting messages contains the messages of the completed log write. */
        TL_ASSERT(ops->after_count > ops->after_next_count);
        release_message(raft, after_at(ops, 0));
        ops->after_first = (ops->after_first + 1) % RAFT_AFTER_MESSAGES_MAX;
        ops->after_count--;
    }

    ops->first = (ops->first + 1) % RAFT_OPS_IN_FLIGHT_MAX;
    ops->count--;
    raft_ops_check(raft);
}
