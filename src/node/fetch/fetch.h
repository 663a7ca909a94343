/* fetch.h - reads and watches of any group, with or without a replica on this node. */

#ifndef TL_NODE_FETCH_H
#define TL_NODE_FETCH_H

#include "../requests/requests.h"
#include "trilith/store/scan.h"

/* ---- backfill.c ---- */
/* Asks a peer for older events, if that is due. */
void node_backfill_step(struct node *node);
void node_backfill_link_lost(struct node *node, raft_id peer);
enum tl_err node_on_backfill(struct node *node, raft_id peer, struct bytes payload);
enum tl_err node_on_backfill_reply(struct node *node, raft_id peer, struct bytes payload);
/* Lets the replica ask for older events again, because its history is reloaded. */
void node_group_restart_backfill(struct node_group *group);

/* ---- checkpoint.c ---- */
void node_checkpoints_step(struct node *node);
uint64_t node_checkpoints_deadline(const struct node *node);
void node_checkpoints_close(struct node *node); /* after all writes and fetches have ended */

/* ---- fetch.c ---- */
/* Chooses the node, this one or a peer, that will execute each unassigned read request (fetch). The
 * event loop calls this in each pass, before it starts Raft read rounds. */
void node_fetches_seek(struct node *node);
/* Executes the read requests (fetches) that this node can serve, and fails those whose deadline has
 * passed. Called once per iteration of the event loop. */
void node_fetches_step(struct node *node);
enum tl_err node_on_fetch(struct node *node, raft_id peer, struct bytes payload);
enum tl_err node_on_fetch_reply(struct node *node, raft_id peer, struct bytes payload);
void node_fetches_link_lost(struct node *node, raft_id peer);
void node_fetches_close(struct node *node);
/* Lists the ids of the nodes that have a replica of the group, and returns their number. This
 * includes replicas that are being removed, which may still be the only ones
 * with the group's rows. */
uint32_t node_list_stores(const struct node *node, raft_group group,
                          raft_id out_stores[CLUSTER_MEMBERS_MAX]);

/* ---- locks.c ---- */
/* Returns whether a fetch whose read index is applied must wait for an intent. */
bool node_fetch_is_locked(const struct node_group *group, struct node_fetch *fetch);
/* Returns whether the page that a fetch of a lease has read lists a locked key. The fetch must then
 * wait while node_fetch_is_locked(), and read the page again. */
bool node_fetch_lease_is_locked(const struct node_group *group, struct node_fetch *fetch,
                                struct bytes encoded);

/* ---- past.c ---- */
/* Returns whether the group, which may be NULL, can execute the next step of a fetch with is_at:
 * its replica is healthy, and has applied all revisions that the fetch has seen. */
bool past_read_is_possible(const struct node_group *group, const struct node_fetch *fetch);
/* Executes a step of a fetch with is_at in a view of the group, and appends the rows to `rows`.
 * *out_is_last is set if the range has no further rows. Returns TL_ERR_NOT_FOUND for an absent
 * row, and the errors of revision_scan_run(). */
enum tl_err past_read_step(struct node_group *group, struct node_fetch *fetch,
                           struct view_reader *reader, uint64_t limit_ns, struct buf *rows,
                           bool *out_is_done, bool *out_is_last, struct tl_fault *out_fault);
/* Frees the progress of a fetch with is_at. Does nothing if there is none. */
void past_read_end(struct node_fetch *fetch);

/* ---- proof.c ---- */
/* What is known about the changes of one range below the history. */
struct proof {
    struct proof *next;
    raft_group group;
    struct event_filter range; /* the range, whose keys are in `bounds` */
    uint32_t fetches_count;
    struct node_fetch *runner; /* the fetch that executes the steps while others wait, or NULL */
    struct buf *seen;          /* the last key whose row was read, or NULL */
    struct proof_findings {
        uint64_t begun;       /* the applied revision before the first row was read */
        uint64_t gap_last;    /* the last revision of the gap */
        uint64_t events_last; /* the revision up to which the history was examined */
        /* The examined deletions, which are those in (deletions_after, deletions_last]. */
        uint64_t deletions_after;
        uint64_t deletions_last;
        /* Further examined deletions, which grow from a lower position up to deletions_after. */
        uint64_t lower_after;
        uint64_t lower_last;
        bool has_read_rows;
        bool is_invalid;      /* true after proofs_invalidate() */
        uint64_t last_change; /* the last revision of the gap that may have changed the range */
        uint64_t next_change; /* the first known change after the gap, or UINT64_MAX */
        size_t key_bytes;     /* the size of `key` if last_change is a single put, otherwise 0 */
        uint64_t replaced;    /* the revision that has replaced the row of that put, or 0 */
    } found;
    uint8_t key[KEY_BYTES_MAX];
    uint8_t bounds[];
};
/* Attaches a fetch of events to the proof of its range, until proof_end(). Returns false unless
 * its position is below the history. */
bool proof_begin(const struct node_group *group, struct node_fetch *fetch);
void proof_end(struct node *node, struct node_fetch *fetch);
/* Continues the proof until node_monotonic_ns() reaches limit_ns. Returns TL_ERR_BUSY if further
 * steps follow, TL_ERR_COMPACTED if the fetch may miss an event, and the errors of
 * node_group_fetch(). */
enum tl_err proof_step(struct node_group *group, struct node_fetch *fetch, uint64_t limit_ns,
                       struct fetch_result *out_result);
/* Records a present row of the range. */
void proof_note_row(struct proof *proof, struct bytes key, uint64_t revision);
/* Returns whether the fetch's proof has found a change that the fetch would miss. */
bool proof_is_refuted(const struct node_fetch *fetch);
/* Makes the group's proofs restart, because the group has a new table. That
 * table may have fewer revisions, and the old table may have been wrong. */
void proofs_invalidate(const struct node_group *group);
/* Frees the proofs without fetches, except for the unused_max most recently used. */
void proofs_trim(struct node *node, uint32_t unused_max);

/* ---- view.c ---- */
/* Returns whether the fetch reads from the local replica in several steps. */
static inline bool node_fetch_is_scan(const struct node_fetch *fetch)
{
    return fetch_has_range(&fetch->query) || fetch->proof != NULL || fetch->past != NULL;
}
/* Returns the part of the fetch's range that remains to be scanned. */
struct scan_range node_fetch_range(const struct node_fetch *fetch);
/* Returns whether the fetch counts all present rows. That needs no scan, because the replica
 * maintains the total. */
bool node_fetch_counts_all(const struct node_fetch *fetch);
/* Adds what the next node_group_fetch() will read to a prefetch. `request` belongs to a fetch. */
void node_fetch_describe(struct node_prefetch *request, struct prefetch *prefetch);
/* Reads the rows for a read request until node_monotonic_ns() reaches limit_ns. If *out_is_done is
 * false, the next call continues after the last key read. The result is valid until the next call.
 * Returns TL_ERR_NOT_FOUND if there is no such row, TL_ERR_FULL if the group's LMDB table has too
 * many readers, and TL_ERR_DAMAGED if it cannot be read; that error may also stop the node. A
 * fetch with is_at may also return TL_ERR_COMPACTED. */
enum tl_err node_group_fetch(struct node_group *group, struct node_fetch *fetch, uint64_t limit_ns,
                             struct fetch_result *out_result, bool *out_is_done);
/* Reads the requested watch events (changes of keys) from the replica's history of recent changes,
 * which must exist. Returns the errors of history_read(), or TL_ERR_BUSY to be called again. */
enum tl_err node_group_fetch_events(struct node_group *group, const struct fetch *fetch,
                                    struct fetch_result *out_result);
/* Reads one encoded row. Its lifetime and the errors are those of node_group_fetch(). */
enum tl_err node_group_get_row(struct node_group *group, struct bytes key, struct bytes *out_row);

/* ---- watch.c ---- */
/* Empties and returns the node's shared buffer for one batch of watch events (changes of keys). */
struct buf *node_reset_events(struct node *node);
/* Delivers new changes of keys to the clients that watch them. Called once per iteration of the
 * event loop, after the committed entries have been applied. */
void node_watches_step(struct node *node);
uint64_t node_watches_deadline(const struct node *node);
void node_watches_close(struct node *node);

/* Records the key after which the next step of a fetch continues. An empty key means none. */
static inline void node_fetch_set_seen(struct node_fetch *fetch, struct bytes key)
{
    struct buf *copy = key.count > 0 ? buf_copy(key) : NULL;
    struct buf **seen = fetch->proof != NULL ? &fetch->proof->seen : &fetch->seen;
    buf_release(*seen);
    *seen = copy;
}

#endif
