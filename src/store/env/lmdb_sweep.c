/* lmdb_sweep.c - makes LMDB reuse its free pages in the order of their addresses.
 *
 * LMDB has a record for the pages that each commit has freed, and reuses one record after another.
 * The pages of each are scattered over the whole file. But when it needs adjacent pages for a large
 * value, it merges further records until it finds enough (mdb.c, mdb_page_alloc), and its commit
 * stores the merged pages in order. So a value that receives a page of one of the newest records
 * has sorted nearly all of them.
 *
 * This file therefore asks for the longest run of free pages, again and again until it has got such
 * a page, and then deletes the values. A single value that fits nowhere would be simpler, but each
 * sort would lengthen the file by its size.
 */

#include "lmdb_sweep.h"

#include "lmdb_env.h"
#include "lmdb_page.h"
#include "lmdb_readers.h"
#include "trilith/base/alloc.h"

#define FREE_DBI 0u /* the database of the records */
/* The limits of the values, whose memory is allocated but hardly touched. */
#define VALUES_MAX 64u
#define VALUE_PAGES_MAX 1024u
/* LMDB takes up to this many of the first free pages for the nodes of the values. */
#define NODE_PAGES_COUNT 16u
/* The share of the records that count as the newest. A single record may be too
 * small to be part of a long run. */
#define NEWEST_SHARE 32u

/* For each page of the file, whether a value can get it. */
enum page_state { PAGE_TAKEN = 0, PAGE_FREE, PAGE_NEWEST };
struct free_pages {
    uint8_t *states;
    uint64_t count;
    uint64_t free_count; /* includes the pages for the nodes, which count as taken */
};

static uint64_t word_of(MDB_val record, uint64_t index)
{
    return native_u64((const uint8_t *)record.mv_data + index * sizeof(uint64_t));
}

/* Adds the pages of a record, which has their count and then their numbers in descending order.
 * Returns false if the record is malformed. */
static bool add_record(struct free_pages *pages, MDB_val record, enum page_state state)
{
    uint64_t words_count = record.mv_size / sizeof(uint64_t);
    if (words_count == 0 || word_of(record, 0) >= words_count) return false;

    for (uint64_t i = word_of(record, 0); i > 0; i--) {
        if (word_of(record, i) >= pages->count) return false;
        if (++pages->free_count > NODE_PAGES_COUNT)
            pages->states[word_of(record, i)] = (uint8_t)state;
    }
    return true;
}

/* Adds the records of the transactions before end_id. Returns LMDB's code. */
static int read_records(MDB_txn *reader, uint64_t end_id, struct free_pages *pages)
{
    MDB_stat stat;
    MDB_cursor *cursor = NULL;
    int rc = mdb_stat(reader, FREE_DBI, &stat);
    if (rc == MDB_SUCCESS) rc = mdb_cursor_open(reader, FREE_DBI, &cursor);
    if (rc != MDB_SUCCESS) return rc;

    /* A record's key is the id of its transaction, so the newest records have consecutive keys. */
    uint64_t newest_count = 1 + stat.ms_entries / NEWEST_SHARE;
    MDB_val key, record;
    while ((rc = mdb_cursor_get(cursor, &key, &record, MDB_NEXT)) == MDB_SUCCESS) {
        uint64_t id = key.mv_size == sizeof id ? word_of(key, 0) : 0;
        if (id >= end_id) break;
        if (!add_record(pages, record, id + newest_count >= end_id ? PAGE_NEWEST : PAGE_FREE)) {
            rc = MDB_CORRUPTED;
            break;
        }
    }
    mdb_cursor_close(cursor);
    return rc == MDB_NOTFOUND ? MDB_SUCCESS : rc;
}

static uint64_t longest_run(const struct free_pages *pages)
{
    uint64_t longest = 0;
    for (uint64_t i = 0, run = 0; i < pages->count && longest < VALUE_PAGES_MAX; i++) {
        run = pages->states[i] == PAGE_TAKEN ? 0 : run + 1;
        longest = TL_MAX(longest, run);
    }
    return longest;
}

/* Records that a value has got these pages. Returns whether LMDB has merged the newest records. */
static bool record_value(struct free_pages *pages, uint64_t first, uint64_t count)
{
    /* The file grows only if an older reader keeps some of the records. */
    if (first + count > pages->count) return true;
    bool has_newest = memchr(pages->states + first, PAGE_NEWEST, count) != NULL;
    memset(pages->states + first, PAGE_TAKEN, count);
    return has_newest;
}

/* Returns LMDB's code. *out_is_postponed is true if the first records have too many long runs.
 * These are as good as sorted pages, and a later transaction continues when they are used up. */
static int merge_records(MDB_txn *txn, MDB_dbi dbi, size_t page_bytes, struct free_pages *pages,
                         bool *out_is_postponed)
{
    uint8_t name[] = {SCRATCH_KEY_KIND, 0};
    MDB_val key = {.mv_size = sizeof name, .mv_data = name};
    uint8_t values_count = 0;
    uint64_t count = 0;
    bool is_merged = false;
    int rc = MDB_SUCCESS;
    while (rc == MDB_SUCCESS && !is_merged && values_count < VALUES_MAX) {
        count = longest_run(pages);
        is_merged = count == 0;
        if (is_merged) break;

        /* The reserved bytes follow the header of the value's first page, which has its number. */
        name[1] = values_count++;
        MDB_val value = {.mv_size = count * page_bytes - PAGE_HEADER_BYTES};
        rc = mdb_put(txn, dbi, &key, &value, MDB_RESERVE);
        if (rc != MDB_SUCCESS) break;
        const uint8_t *page = (const uint8_t *)value.mv_data - PAGE_HEADER_BYTES;
        is_merged = record_value(pages, native_u64(page), count);
    }

    while (rc == MDB_SUCCESS && values_count > 0) {
        name[1] = --values_count;
        rc = mdb_del(txn, dbi, &key, NULL);
    }
    *out_is_postponed = !is_merged && count == VALUE_PAGES_MAX;
    return rc;
}

int lmdb_sweep_prepare(struct lmdb_sweep *sweep, MDB_txn *txn, MDB_dbi unnamed_dbi)
{
    if (!sweep->needs_sort) return MDB_SUCCESS;
    MDB_env *env = mdb_txn_env(txn);
    MDB_envinfo info;
    MDB_stat stat;
    MDB_txn *reader = NULL; /* only a read transaction may open the records */
    int rc = mdb_env_info(env, &info);
    if (rc == MDB_SUCCESS) rc = mdb_env_stat(env, &stat);
    if (rc == MDB_SUCCESS) rc = lmdb_readers_begin(env, &reader);
    if (rc != MDB_SUCCESS) return rc == MDB_READERS_FULL ? MDB_SUCCESS : rc;

    struct free_pages pages = {.count = (uint64_t)info.me_last_pgno + 1};
    pages.states = xcalloc(pages.count, 1);
    rc = read_records(reader, mdb_txn_id(sweep->reader), &pages);
    mdb_txn_abort(reader);
    if (rc == MDB_SUCCESS)
        rc = merge_records(txn, unnamed_dbi, stat.ms_psize, &pages, &sweep->needs_sort);
    free(pages.states);
    return rc;
}

void lmdb_sweep_begin(struct lmdb_sweep *sweep, MDB_env *env, bool sorts)
{
    TL_ASSERT(sweep->reader == NULL);
    if (lmdb_readers_begin(env, &sweep->reader) == MDB_SUCCESS) sweep->needs_sort = sorts;
    sweep->kept_bytes = 0;
}

void lmdb_sweep_end(struct lmdb_sweep *sweep)
{
    if (sweep->reader != NULL) mdb_txn_abort(sweep->reader);
    *sweep = (struct lmdb_sweep){};
}
