/* locks.c - finds the locks for which a fetch must wait.
 *
 * A transaction across tablets may have committed in its home before a fetch began, while this
 * tablet has only its intent. So a fetch waits for the exclusive locks on its keys that existed
 * when its read index was applied. Later locks belong to transactions that had not committed yet.
 */

#include "fetch.h"
#include "trilith/wire/lease.h"

static bool await_key(struct node_fetch *fetch, struct bytes key)
{
    buf_release(fetch->locked_key);
    fetch->locked_key = buf_copy(key);
    return true;
}

static bool is_range_locked(const struct kv_state *state, struct node_fetch *fetch)
{
    const struct scan_range range = node_fetch_range(fetch);
    struct scan_bounds bounds;
    if (!scan_range_find_bounds(&range, &bounds)) return false;

    struct bytes after = range.is_reverse ? bytes_make(NULL, 0) : range.after;
    if (fetch->locked_key != NULL) after = buf_bytes(fetch->locked_key);
    struct bytes key = lock_set_find_written(&state->attempts.locks, bounds.start, bounds.end,
                                             after, fetch->read.read_index);
    return key.count > 0 && await_key(fetch, key);
}

bool node_fetch_is_locked(const struct node_group *group, struct node_fetch *fetch)
{
    const struct kv_state *state = &group->state;
    const struct fetch *asked = &fetch->query;
    raft_index index = fetch->read.read_index;
    if (state->group.intents_count == 0 || asked->kind == FETCH_RECORD || asked->is_probe ||
        asked->is_at)
        return false;
    /* A checkpoint counts all rows in order to wait for all intents, including shared ones. */
    if (node_fetch_counts_all(fetch) || !state->attempts.is_loaded)
        return kv_state_may_change(state, bytes_make(NULL, 0), index);
    if (asked->kind == FETCH_ROW) return kv_state_may_change(state, asked->key, index);
    if (fetch->locked_key != NULL &&
        kv_state_may_change(state, buf_bytes(fetch->locked_key), index))
        return true;
    return fetch_has_range(asked) && is_range_locked(state, fetch);
}

/* A transaction across tablets cannot attach a key to a lease, so only the listed keys matter. */
bool node_fetch_lease_is_locked(const struct node_group *group, struct node_fetch *fetch,
                                struct bytes encoded)
{
    struct lease_page page;
    if (group->state.group.intents_count == 0 || !lease_page_decode(encoded, &page)) return false;
    for (struct reader keys = reader_make(page.keys); reader_left(&keys) > 0;) {
        struct bytes key = read_block(&keys);
        if (kv_state_may_change(&group->state, key, fetch->read.read_index))
            return await_key(fetch, key);
    }
    return false;
}
