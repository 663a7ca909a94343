/* raft_append.c - the follower's side of replication (Raft thesis 3.5, 10.2).
 *
 * What a follower does with each entry of an append (AppendEntries) depends on what its own log has
 * at that entry's index:
 *
 *     a committed entry           nothing: the leader must have the same entry there
 *     an entry of the same term   nothing: it is the same entry, so the hashes must be equal, too
 *     an entry of another term    truncates its log from that index, and appends the new entry
 *     no entry                    appends the new entry
 *
 * An append truncates the log only in the third case. Appends may arrive late, twice or out of
 * order, so entries beyond the end of an append may well be valid.
 */

#include "raft_internal.h"

/* Tells the leader, in the rejection of an append, the largest index that may match its log: at
 * most the append's index, with a term of at most the append's log_term. This skips a whole term
 * per round trip (thesis 3.5). Committed entries always match. */
static void set_hint(const struct raft *raft, const struct raft_message *append,
                     struct raft_message *reply)
{
    TL_ASSERT(append->index > raft->commit);
    raft_index hint = TL_MIN(append->index, raft->log.last);
    while (hint > raft->commit && raft_log_term(&raft->log, hint) > append->log_term) hint--;
    TL_ASSERT(hint >= raft->commit);
    reply->hint_index = hint;
    reply->hint_term = raft_log_has(&raft->log, hint) ? raft_log_term(&raft->log, hint) : 0;
}

static void reject(struct raft *raft, const struct raft_message *append)
{
    struct raft_message reply = raft_message_make(raft, RAFT_APPEND_REPLY, append->from);
    reply.index = append->index;
    reply.sequence = append->sequence;
    reply.reject = RAFT_REJECT_MISMATCH;
    set_hint(raft, append, &reply);
    raft_send(raft, &reply);
}

/* Handles an append that contradicts this log where Raft guarantees that the logs are equal, for
 * example with another hash for the same index and term. `index` is the last entry that both logs
 * seemed to share. One of the two logs is damaged, so this node has its own entry on disk checked
 * before it reports the mismatch to the leader. */
static void report_chain_mismatch(struct raft *raft, const struct raft_message *append,
                                  raft_index index)
{
    TL_ASSERT(index <= raft->log.last);
    raft->chain_mismatches_count++;
    struct raft_message reply = raft_message_make(raft, RAFT_APPEND_REPLY, append->from);
    reply.index = append->index;
    reply.sequence = append->sequence;
    reply.reject = RAFT_REJECT_CHAIN_MISMATCH;
    reply.hint_index = index;
    if (index <= raft->log.base.index || index > raft->ops.durable) {
        /* Report the mismatch at once: the entry is not on disk, so it cannot be checked. */
        raft_send(raft, &reply);
    } else if (raft->verify.index == 0) {
        raft->verify.index = index;
        raft->verify.is_requested = false;
        raft->verify.term = raft->term;
        raft->verify.reply = reply;
    }
}

/* Called when the leader's entry after `index` has failed the hash check against this log. If that
 * entry is committed, a quorum has accepted it, so it is this log that is wrong: it cannot be
 * extended, and the applied state may be wrong, too. Marks this log as broken once the failure has
 * lasted for an election timeout. The delay gives the leader time to check its entry on disk, in
 * case only its copy in memory is damaged. */
static void check_own_chain(struct raft *raft, const struct raft_message *append, raft_index index)
{
    TL_ASSERT(index <= raft->log.last);
    if (append->commit <= index) return;
    bool is_repeated = raft->differs_since_ns != 0 && raft->differs_index == index;
    if (!is_repeated) {
        raft->differs_index = index;
        raft->differs_since_ns = TL_MAX(raft->now_ns, 1u);
    } else if (raft->now_ns >= raft->differs_since_ns + raft->election_timeout_ns) {
        raft->is_chain_broken = true;
    }
}

enum verdict { SAME, APPEND, CONFLICT, BROKEN, LOG_FULL };

void raft_set_log_full(struct raft *raft, bool is_full)
{
    raft->is_log_full = is_full;
}

/* Decides what to do with a received entry whose predecessor matches this log. */
static enum verdict classify_entry(const struct raft *raft, const struct buf *entry)
{
    raft_index index = entry_index(entry);
    const struct raft_log *log = &raft->log;
    TL_ASSERT(index <= log->last + 1);

    if (index <= log->last) {
        const struct buf *held = raft_log_entry(log, index);
        if (held == NULL) {
            TL_ASSERT(index <= raft->commit);
            return SAME;
        }
        if (entry_term(held) == entry_term(entry)) {
            return hash_equal(entry_hash(held), entry_hash(entry)) ? SAME : BROKEN;
        }
        /* An entry of another term would replace this one, and committed entries never change
         * (L2). */
        if (index <= raft->commit) {
            return BROKEN;
        }
    }

    if (!entry_hash_is_valid(buf_bytes(entry), raft_log_hash(log, index - 1))) {
        return BROKEN;
    }

    if (raft->is_log_full) {
        return LOG_FULL;
    }
    if (index <= log->last) {
        return CONFLICT;
    }
    return raft_log_capacity(log) > 0 ? APPEND : LOG_FULL;
}

/* Appends the entries of the message, and sets *out_taken_count to how many of them the log now
 * contains. Returns false if an entry's hash, which also covers all earlier entries, does not fit
 * this log, or if the entry conflicts with a committed one. */
static bool append_entries(struct raft *raft, const struct raft_message *append,
                           uint32_t *out_taken_count)
{
    uint32_t i = 0;
    for (; i < append->entries_count; i++) {
        struct buf *entry = append->entries[i];
        enum verdict verdict = classify_entry(raft, entry);
        if (verdict == BROKEN) {
            report_chain_mismatch(raft, append, append->index + i);
            check_own_chain(raft, append, append->index + i);
            return false;
        }
        if (verdict == CONFLICT) {
            raft_truncate(raft, entry_index(entry));
            verdict = raft_log_capacity(&raft->log) > 0 ? APPEND : LOG_FULL;
        }
        if (verdict == LOG_FULL) {
            break; /* the leader will resend the entries that do not fit */
        }
        if (verdict == APPEND) {
            raft_append_entry(raft, buf_acquire(entry));
        }
    }
    TL_ASSERT(append->index + i <= raft->log.last);
    *out_taken_count = i;
    return true;
}

/* Returns whether the append's entries are in order, and its configurations decode. */
static bool is_well_formed(const struct raft_message *append)
{
    raft_term term = append->log_term;
    for (uint32_t i = 0; i < append->entries_count; i++) {
        const struct buf *entry = append->entries[i];
        if (entry_index(entry) != append->index + 1 + i || entry_term(entry) < term ||
            !raft_is_entry_valid(entry)) {
            return false;
        }
        term = entry_term(entry);
    }
    return term <= append->term;
}

void raft_step_append(struct raft *raft, const struct raft_message *append)
{
    TL_ASSERT(append->term == raft->term);
    if (!is_well_formed(append)) {
        raft->messages_dropped_count++;
        return;
    }
    raft_hear_leader(raft, append->from);
    raft->leader_commit = TL_MAX(raft->leader_commit, append->commit);
    if (raft->install.state != RAFT_INSTALL_NONE) {
        return; /* accept no entries while installing a snapshot; the leader will resend them */
    }

    const struct raft_log *log = &raft->log;
    bool is_known = append->index <= log->last && raft_log_has(log, append->index);
    bool is_equal = is_known && raft_log_term(log, append->index) == append->log_term;
    if (append->index > raft->commit && !is_equal) {
        reject(raft, append);
        return;
    }
    if (is_known && !is_equal) {
        /* The leader has a different term at a committed index. */
        report_chain_mismatch(raft, append, append->index);
        return;
    }
    uint32_t taken_count = 0;
    if (!append_entries(raft, append, &taken_count)) {
        return;
    }

    /* Entries after the last one of this append may be an earlier leader's. They are not verified,
     * so they are not committed, whatever the leader's commit index is (thesis 3.5, figure 3.1,
     * "AppendEntries 5"). */
    raft_index verified = append->index + taken_count;
    raft->verified = TL_MAX(raft->verified, verified);
    if (raft->verified > raft->differs_index) raft->differs_since_ns = 0;
    raft_index commit = TL_MIN(append->commit, verified);
    if (commit > raft->commit) {
        raft_commit_to(raft, commit);
    }
    struct raft_message reply = raft_message_make(raft, RAFT_APPEND_REPLY, append->from);
    reply.index = TL_MAX(verified, raft->commit);
    TL_ASSERT(reply.index <= log->last); /* only entries in the log are acknowledged */
    reply.sequence = append->sequence;
    raft_send_after(raft, &reply);
}

/* Handles an append from the leader of an older term. Standard Raft discards it. Here a follower
 * keeps the entries that extend its log, so that the new leader need not send them again over a
 * slow link.
 *
 * This is safe even if this node has since voted in a newer term:
 * - The old leader cannot count this node towards committing the entries, which is what the safety
 *   proof requires (Raft thesis 3.6.3). They are not acknowledged; the reply has the newer term.
 * - The entries are not taken to match the current leader's log: raft->verified does not change.
 * - Log Matching holds: the previous entry's index, term and hash are checked, and nothing is
 *   truncated.
 * - The result is as if the entries had arrived in time and the acknowledgement had been lost. A
 *   later leader either has the entries or overwrites them. Until then this node refuses to vote
 *   for candidates whose logs are less up to date, as usual.
 *
 * The function stops at a configuration entry, because that would take effect at once. A candidate
 * keeps nothing, because its vote requests have described its log without these entries. */
void raft_keep_older_append(struct raft *raft, const struct raft_message *append)
{
    TL_ASSERT(append->term < raft->term);
    const struct raft_log *log = &raft->log;
    bool is_ready = raft->role == RAFT_FOLLOWER && raft->install.state == RAFT_INSTALL_NONE;
    bool is_held = append->index <= log->last && raft_log_has(log, append->index);
    if (!is_ready || !is_held || !is_well_formed(append) ||
        raft_log_term(log, append->index) != append->log_term) {
        return;
    }
    for (uint32_t i = 0; i < append->entries_count; i++) {
        struct buf *entry = append->entries[i];
        enum verdict verdict = classify_entry(raft, entry);
        bool is_kept = verdict == APPEND && entry_type_of(entry) != ENTRY_CONF;
        if (!is_kept && verdict != SAME) return;
        if (is_kept) raft_append_entry(raft, buf_acquire(entry));
    }
}

/* Returns the index up to which this follower's log is known to equal the leader's. If the last
 * entry has the current term, the leader wrote it, so the whole log matches (Raft thesis 3.5).
 * Otherwise the result is the highest index that an append of this term has confirmed since this
 * process started. If a snapshot is about to replace the whole log, it is the commit index.
 *
 * The follower cannot rely on the leader's match index instead: since acknowledging those entries,
 * it may have been restarted on a disk restored from an old copy. */
static raft_index common_index(const struct raft *raft)
{
    raft_index last = raft->log.last;
    if (raft->install.state != RAFT_INSTALL_NONE && !raft->install.install.keeps_suffix) {
        return raft->commit;
    }
    return raft_log_term(&raft->log, last) == raft->term ? last : TL_MIN(raft->verified, last);
}

void raft_learn_commit(struct raft *raft, raft_index committed)
{
    if (committed <= raft->commit) return;
    raft_index commit = TL_MIN(committed, common_index(raft));
    if (commit > raft->commit) raft_commit_to(raft, commit);
}

void raft_step_heartbeat(struct raft *raft, const struct raft_message *heartbeat)
{
    TL_ASSERT(heartbeat->term == raft->term);
    raft_hear_leader(raft, heartbeat->from);
    /* Record the leader's commit index, which is in heartbeat->index. That index is never below
     * heartbeat->commit, which is limited to the entries that this follower has. */
    raft->leader_commit = TL_MAX(raft->leader_commit, TL_MAX(heartbeat->index, heartbeat->commit));
    raft_learn_commit(raft, heartbeat->commit);
    struct raft_message reply = raft_message_make(raft, RAFT_HEARTBEAT_REPLY, heartbeat->from);
    reply.sequence = heartbeat->sequence;
    raft_send(raft, &reply);
}
