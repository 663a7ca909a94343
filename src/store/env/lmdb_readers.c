/* lmdb_readers.c - finds the readers of other processes in LMDB's lock file. */

#include "lmdb_readers.h"

#include <inttypes.h>
#include <stdio.h>
#include <unistd.h>

struct oldest_reader {
    uint32_t pid;
    uint64_t txn_id;
};

/* Records a line of mdb_reader_list() if it describes an older transaction of another process. A
 * slot without a transaction has a dash in place of the id. */
static int record_if_older(const char *line, void *context)
{
    struct oldest_reader *oldest = context;
    struct oldest_reader reader;
    bool has_txn = sscanf(line, "%" SCNu32 " %*s %" SCNu64, &reader.pid, &reader.txn_id) == 2;
    if (has_txn && reader.pid != (uint32_t)getpid() && reader.txn_id < oldest->txn_id)
        *oldest = reader;
    return 0;
}

void lmdb_readers_check(struct lmdb_readers *readers, MDB_env *env, const MDB_envinfo *info,
                        size_t page_bytes)
{
    uint64_t bytes = ((uint64_t)info->me_last_pgno + 1) * page_bytes;
    if (bytes < readers->checked_bytes + LMDB_READERS_CHECK_BYTES) return;
    readers->checked_bytes = bytes;
    (void)mdb_reader_check(env, NULL);

    /* A commit preserves the version before it in any case, so only older readers cost space. */
    struct oldest_reader oldest = {.txn_id = info->me_last_txnid - 1};
    (void)mdb_reader_list(env, record_if_older, &oldest);
    readers->foreign_pid = oldest.pid;
}

uint32_t lmdb_readers_report(struct lmdb_readers *readers)
{
    if (readers->foreign_pid == readers->reported_pid) return 0;
    readers->reported_pid = readers->foreign_pid;
    return readers->foreign_pid;
}

int lmdb_readers_begin(MDB_env *env, MDB_txn **out_txn)
{
    int rc = mdb_txn_begin(env, NULL, MDB_RDONLY, out_txn);
    if (rc != MDB_READERS_FULL) return rc;

    (void)mdb_reader_check(env, NULL);
    return mdb_txn_begin(env, NULL, MDB_RDONLY, out_txn);
}
