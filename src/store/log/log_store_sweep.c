/* log_store_sweep.c - keeps the pages of a commit adjacent while the disk is short of writes.
 *
 * A commit's inner pages are free again two commits later, while its leaves stay until the
 * retention deletes them. Each pass through the file mixes both kinds further, until nearly every
 * page is a write of its own. Sweeps (env/lmdb_sweep.h) undo that, if they keep about as many pages
 * as the log uses. They rewrite no committed page.
 */

#include "log_store_internal.h"

/* The pages of a commit beside its leaves. */
#define INNER_PAGES_COUNT 8u
/* The sort delays a commit by the product of the numbers of commits and of free pages. These limits
 * keep that below about 50 ms. */
#define COMMITS_MAX 2048u
#define SORTED_BYTES_MAX (2 * (uint64_t)LOG_SWEEP_BYTES_MAX)

void log_sweep_step(struct log_store *store, const struct log_op *ops, uint32_t ops_count)
{
    struct lmdb_sweep *sweep = &store->sweep;
    uint64_t used_bytes = store->pages_count * store->page_bytes;
    uint64_t limit_bytes =
        ops[ops_count - 1].may_sweep ? TL_MIN(used_bytes, LOG_SWEEP_BYTES_MAX) : 0;
    if (sweep->reader != NULL && (sweep->kept_bytes >= limit_bytes ||
                                  store->txn_id - mdb_txn_id(sweep->reader) >= COMMITS_MAX))
        lmdb_sweep_end(sweep);
    if (limit_bytes == 0) return;

    MDB_envinfo info;
    if (sweep->reader == NULL && mdb_env_info(store->env, &info) == MDB_SUCCESS) {
        uint64_t allocated_bytes = (uint64_t)info.me_last_pgno * store->page_bytes;
        lmdb_sweep_begin(sweep, store->env, allocated_bytes <= used_bytes + SORTED_BYTES_MAX);
    }

    sweep->kept_bytes += (uint64_t)INNER_PAGES_COUNT * store->page_bytes;
    for (uint32_t i = 0; i < ops_count; i++) {
        for (uint32_t k = 0; k < ops[i].entries_count; k++)
            sweep->kept_bytes += ops[i].entries[k]->count;
    }
}
