/* log_store_verify.c - checks every record of a log; for inspecting a stopped node. */

#include "log_store_internal.h"

/* The state of the check of one group's log. */
struct verify {
    const struct log_access *access;
    struct entry_header previous;
    raft_index last;
    bool (*on_progress)(void *context, raft_index index, raft_index last);
    void *context;
};

static enum tl_err corrupt(const struct verify *verify, raft_index index, const char *reason)
{
    const struct log_access *access = verify->access;
    return log_store_corrupt(access->store, access->group->group, index, reason, access->fault);
}

static enum tl_err verify_record(struct verify *verify, raft_index index, struct bytes record)
{
    const struct log_access *access = verify->access;
    struct entry_header header;
    enum tl_err err = log_entry_check_chain(access->store, access->group->group, index, record,
                                            verify->previous.hash, &header, access->fault);
    if (err != TL_OK) {
        return err;
    }
    if (header.term < verify->previous.term || header.time_us <= verify->previous.time_us) {
        return corrupt(verify, index,
                       "a log record's term or time is below that of the one before");
    }
    verify->previous = header;
    return TL_OK;
}

static bool should_continue(const struct verify *verify, raft_index index)
{
    bool is_step = index % LOG_VERIFY_STEP == 0 || index == verify->last;
    return !is_step || verify->on_progress == NULL ||
           verify->on_progress(verify->context, index, verify->last);
}

static enum tl_err verify_records(struct verify *verify, struct log_walk *walk)
{
    for (;;) {
        raft_index index = walk->index;
        struct bytes record;
        enum tl_err err = log_walk_next(walk, &record);
        if (err != TL_OK) return err;
        if (index > verify->last) {
            return record.data == NULL
                       ? TL_OK
                       : corrupt(verify, index, "there are records after the log's end");
        }
        if (record.data == NULL) return corrupt(verify, index, "a log record is missing");
        err = verify_record(verify, index, record);
        if (err != TL_OK) return err;
        if (!should_continue(verify, index)) return TL_ERR_CANCELED;
    }
}

enum tl_err log_verify_run(const struct log_access *access, const struct raft_base *base,
                           bool (*on_progress)(void *context, raft_index index, raft_index last),
                           void *context)
{
    MDB_stat stat;
    int rc = mdb_stat(access->txn, access->group->dbi, &stat);
    if (rc != MDB_SUCCESS) {
        return log_store_fail(access->store, rc, "mdb_stat", access->group->group, 0,
                              access->fault);
    }

    struct verify verify = {
        .access = access,
        .previous = {.term = base->term, .time_us = base->time_us, .hash = base->hash},
        .last = base->index + stat.ms_entries + access->group->durable.tail_count,
        .on_progress = on_progress,
        .context = context,
    };
    const struct log_redo *redo = &access->store->redo;
    for (uint32_t i = 0; i < redo->count; i++)
        verify.last += redo->entries[i].header.group == access->group->group;

    struct log_walk walk = {.access = access, .index = base->index + 1};
    enum tl_err err = verify_records(&verify, &walk);
    log_walk_end(&walk);
    return err;
}
