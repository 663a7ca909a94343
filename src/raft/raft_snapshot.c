/* raft_snapshot.c - peers that need a snapshot, and installing one (Raft thesis 5).
 *
 * This code never sees a snapshot's data, only its configuration and the index, term, hash and time
 * of its last entry. The caller sends the data to the peer, where it is stored beside the current
 * database state. The peer then installs it, going through these states (enum raft_install_state):
 *
 *     WANTED   Set by raft_snapshot_install(). From now on the node accepts no entries and does not
 *              campaign. It waits until all earlier changes have been handed to the log writer.
 *     ISSUED   The disk write that installs the snapshot has been handed to the log writer, too.
 *     NONE     raft_append_done() has reported that write as durable. The log, the commit and
 *              applied indexes and the configuration in memory now follow the snapshot.
 *
 * The state in memory changes only after the disk has changed. Until then this node votes and
 * replies according to its old log, so it never has to keep two logs.
 *
 * Log entries after the snapshot are kept only if the log has the snapshot's last entry, with the
 * same index and term. Otherwise the whole log is deleted. If such leftovers of an earlier leader
 * were kept, appends could never replace them, and the leader would send snapshot after snapshot
 * (hashicorp/raft #697).
 *
 * Deleting the log may remove entries that this node has acknowledged to an earlier leader. That
 * must not happen within the term of the acknowledgement: nodes that see a log shrink within a term
 * conclude that its disk was restored from an old copy. So a snapshot may shorten the log only if
 * its sender is the known leader of the current term, or if its last entry has a newer term. In the
 * second case the node writes that term to disk before it installs the snapshot.
 */

#include "raft_internal.h"

/* ---- the leader's side ---- */

void raft_ask_snapshots(struct raft *raft)
{
    struct raft_output *output = &raft->output;
    for (uint32_t i = 0; i < raft->peers_count && raft->role == RAFT_LEADER; i++) {
        struct raft_peer *peer = &raft->peers[i];
        if (peer->state != RAFT_NEEDS_SNAPSHOT || !peer->is_snapshot_due ||
            peer->is_snapshot_asked) {
            continue;
        }
        TL_ASSERT(output->snapshots_count < RAFT_PEERS_MAX);
        peer->is_snapshot_asked = true;
        output->snapshots[output->snapshots_count++] =
            (struct raft_snapshot_wanted){.peer = peer->id, .index = raft->log.base.index};
    }
}

static struct raft_peer *find_snapshot_peer(struct raft *raft, raft_id peer_id)
{
    struct raft_peer *peer = raft_peer_find(raft, peer_id);
    bool needs_snapshot =
        raft->role == RAFT_LEADER && peer != NULL && peer->state == RAFT_NEEDS_SNAPSHOT;
    return needs_snapshot ? peer : NULL;
}

void raft_snapshot_sent(struct raft *raft, raft_id peer_id, raft_index index)
{
    struct raft_peer *peer = find_snapshot_peer(raft, peer_id);
    if (peer == NULL) {
        return;
    }
    TL_ASSERT(index <= raft->applied); /* the snapshot is of this node's applied state */
    if (index < raft->log.base.index) {
        /* The log was compacted beyond the snapshot just sent, so a newer one is needed. */
        raft_snapshot_failed(raft, peer_id);
    } else {
        raft_peer_to_probe(peer, TL_MAX(index, peer->match) + 1);
    }
}

void raft_snapshot_failed(struct raft *raft, raft_id peer_id)
{
    struct raft_peer *peer = find_snapshot_peer(raft, peer_id);
    if (peer != NULL) {
        /* Retry only when the peer reports again that it lacks compacted entries. */
        peer->is_snapshot_due = false;
        peer->is_snapshot_asked = false;
    }
}

/* ---- the receiver's side ---- */

bool raft_snapshot_is_wanted(const struct raft *raft, raft_index index)
{
    return raft->role != RAFT_LEADER && index > raft->commit &&
           raft->install.state == RAFT_INSTALL_NONE;
}

static bool has_last_entry(const struct raft *raft, const struct raft_base *base)
{
    TL_ASSERT(base->index > raft->commit);
    return base->index <= raft->log.last && raft_log_term(&raft->log, base->index) == base->term;
}

/* Returns whether the snapshot would delete entries that this node may have acknowledged in the
 * current term. */
static bool makes_shorter(const struct raft *raft, const struct raft_base *base, bool keeps_suffix)
{
    return !keeps_suffix && base->index < raft->log.last && base->term <= raft->term;
}

enum tl_err raft_snapshot_install(struct raft *raft, raft_id sender, const struct raft_base *base,
                                  const struct raft_conf *conf)
{
    TL_ASSERT(raft_conf_is_valid(conf));
    if (raft->install.state != RAFT_INSTALL_NONE) {
        return TL_ERR_BUSY;
    }
    if (!raft_snapshot_is_wanted(raft, base->index)) {
        return TL_ERR_STALE;
    }

    bool keeps_suffix = has_last_entry(raft, base);
    if (keeps_suffix && !hash_equal(raft_log_hash(&raft->log, base->index), base->hash)) {
        raft->chain_mismatches_count++;
        return TL_ERR_CORRUPT;
    }
    if (makes_shorter(raft, base, keeps_suffix) && raft->leader != sender) {
        return TL_ERR_NO_LEADER;
    }

    if (raft->role != RAFT_FOLLOWER || base->term > raft->term) {
        raft_become_follower(raft, TL_MAX(raft->term, base->term), RAFT_ID_NONE);
    }
    TL_ASSERT(raft->role == RAFT_FOLLOWER); /* S1: only a follower installs a snapshot */
    raft->install.state = RAFT_INSTALL_WANTED;
    raft->install.install =
        (struct raft_install){.base = *base, .conf = *conf, .keeps_suffix = keeps_suffix};
    return TL_OK;
}

void raft_install_done(struct raft *raft)
{
    const struct raft_install *install = &raft->install.install;
    const struct raft_base *base = &install->base;
    TL_ASSERT(raft->install.state == RAFT_INSTALL_ISSUED);
    TL_ASSERT(raft->role == RAFT_FOLLOWER); /* S1: only a follower installs a snapshot */
    TL_ASSERT(base->index > raft->applied); /* C2: the applied index never decreases */
    TL_ASSERT(base->term <= raft->term);    /* L4: no entry is from a future term */
    raft->install.state = RAFT_INSTALL_NONE;
    raft->installs_count++;

    raft_log_install(&raft->log, base, install->keeps_suffix);
    raft->commit = TL_MAX(raft->commit, base->index);
    raft->leader_commit = TL_MAX(raft->leader_commit, raft->commit);
    raft->applied = base->index;
    raft->uncommitted_bytes = 0;
    for (raft_index i = raft->commit + 1; i <= raft->log.last; i++) {
        raft->uncommitted_bytes += raft_log_entry(&raft->log, i)->count;
    }
    raft_ops_on_install(raft);
    raft_membership_on_install(raft, &install->conf);
    raft_update_evictable(raft);

    /* Acknowledging an index tells the leader that both logs match up to it. That is certain only
     * if the snapshot's last entry has the current term, so that the current leader wrote it.
     * Otherwise this leader may be outdated without either node knowing, and have another entry at
     * that index. In that case send nothing; the leader's next append compares the logs. */
    bool is_author = raft->term == base->term;
    if (raft->leader != RAFT_ID_NONE && is_author) {
        struct raft_message reply = raft_message_make(raft, RAFT_APPEND_REPLY, raft->leader);
        reply.index = base->index;
        raft_send_after(raft, &reply);
    }
}
