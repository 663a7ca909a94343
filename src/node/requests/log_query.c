/* log_query.c - reads Raft log entries for clients, and verifies a whole log.
 *
 * Queries wait in a queue. A query for entries is served from memory if possible, and otherwise
 * by a disk read on the background thread. A verification checks the hash of every entry, which
 * also covers the previous entry's hash. It reads a limited number of entries at a time, and
 * returns to the end of the queue after each read.
 *
 * Only one disk read runs at a time, so other work of the background thread waits for at most one
 * such read. Each read has its own short LMDB transaction, because a long transaction would keep
 * the log writer from reusing freed pages.
 *
 * After the node has started and replayed its logs, it verifies each group's log once. Corruption
 * is thus found while other replicas still have the entries, and not only when a peer needs them.
 *
 * Invariants, checked by query_check() when a query enters the queue and when it leaves it:
 *   1. query->read is set from the start of a read until the entries read have been processed.
 *   2. at most one disk read is in progress.
 */

#include "requests.h"

/* The amount of log that a verification reads in one step. A step takes a few milliseconds with a
 * cold page cache, much less than the 50 ms for which a read transaction on the log may stay
 * open. */
#define NODE_VERIFY_SLICE_ENTRIES 2048u
#define NODE_VERIFY_SLICE_BYTES (2u * 1024u * 1024u)

enum log_query_state {
    LOG_QUERY_IDLE = 0,
    LOG_QUERY_QUEUED = 1,
    LOG_QUERY_READING = 2, /* a background thread is reading log entries for the query */
    /* The entries have been read; the event loop has yet to process them. */
    LOG_QUERY_READ_DONE = 3,
};

enum tl_err node_log_read_execute(struct node_log_read *read, struct log_reader *reader,
                                  struct tl_fault *out_fault)
{
    enum tl_err err =
        log_reader_read(reader, read->group, read->first, read->last, NODE_LOG_READ_ENTRIES_MAX,
                        read->bytes_max, read->entries, &read->entries_count, out_fault);
    if (err != TL_OK) {
        read->entries_count = 0;
        return err;
    }
    if (read->entries_count == 0) return TL_OK;
    read->previous_hash = log_reader_previous_hash(reader);
    if (!read->keeps_last_only) return TL_OK;
    for (uint32_t i = 0; i + 1 < read->entries_count; i++) buf_release(read->entries[i]);
    read->entries[0] = read->entries[read->entries_count - 1];
    read->entries_count = 1;
    return TL_OK;
}

/* ---- the queue ---- */

TL_LIST_DEFINE(log_query_list, node_log_query);

static void query_check(const struct node *node, const struct node_log_query *query)
{
    TL_ASSERT(query->on_done != NULL);
    TL_ASSERT(query->state != LOG_QUERY_IDLE);
    /* (1) A query refers to a read of log entries if and only if that read is running or done. */
    TL_ASSERT((query->read != NULL) == (query->state != LOG_QUERY_QUEUED));
    /* (2) The node records its one running log read, so that no second read starts. */
    if (query->state == LOG_QUERY_READING) TL_ASSERT(node->log_queries.is_reading);
}

static void enqueue(struct node *node, struct node_log_query *query)
{
    query_check(node, query);
    log_query_list_push(&node->log_queries.queue, query);
}

static bool is_own(const struct node *node, const struct node_log_query *query)
{
    /* A replica is not destroyed while its log is being queried. */
    TL_ASSERT(node_find_group(node, query->group) != NULL);
    return query == &node_find_group(node, query->group)->log_check.query;
}

static struct node_job *detach_read(struct node_log_query *query)
{
    TL_ASSERT(query->state == LOG_QUERY_READ_DONE);
    return TL_CONTAINER_OF(TL_TAKE(&query->read), struct node_job, read);
}

/* Removes the query from the queue. Returns its completed read job, which the caller frees, or
 * NULL. A read that is still in progress is freed when it completes. */
static struct node_job *detach(struct node *node, struct node_log_query *query)
{
    query_check(node, query);
    log_query_list_remove(&node->log_queries.queue, query);
    struct node_job *job = NULL;
    if (query->state == LOG_QUERY_READ_DONE) job = detach_read(query);
    query->read = NULL;
    query->state = LOG_QUERY_IDLE;
    TL_ASSERT(is_own(node, query) || node->log_queries.count > 0);
    if (!is_own(node, query)) node->log_queries.count--;
    return job;
}

enum tl_err node_log_query(struct node *node, struct node_log_query *query)
{
    node_enter(node);
    query->state = LOG_QUERY_IDLE;
    if (node->is_failed || node->is_stopping) return TL_ERR_STOPPING;
    if (node->groups_count == 0 || node_is_replaying(node)) return TL_ERR_STARTING;
    if (node_find_group(node, query->group) == NULL) return TL_ERR_NOT_FOUND;
    if (node->log_queries.count == NODE_LOG_QUERIES_MAX) return TL_ERR_FULL;

    TL_ASSERT(query->on_done != NULL);
    if (query->kind == NODE_LOG_ENTRIES) {
        TL_ASSERT(query->limit >= 1);
        TL_ASSERT(query->limit <= NODE_LOG_QUERY_ENTRIES_MAX);
    }

    query->state = LOG_QUERY_QUEUED;
    query->deadline_ns = node->now_ns + query->timeout_ns;
    query->next_index = 0;
    query->read = NULL;
    enqueue(node, query);
    node->log_queries.count++;
    node->metrics.log_queries_count++;
    node->requests.has_new = true;
    return TL_OK;
}

void node_log_query_cancel(struct node *node, struct node_log_query *query)
{
    node_enter(node);
    if (query->state == LOG_QUERY_IDLE) return;
    struct node_job *job = detach(node, query);
    if (job != NULL) node_free_job(node, job);
}

/* Removes the query from the queue and calls its callback, which may reuse the query's memory. The
 * log entries in the result are valid until the callback returns. */
static void finish(struct node *node, struct node_log_query *query, enum tl_err err)
{
    struct node_job *job = detach(node, query);
    query->on_done(query, err);
    if (job != NULL) node_free_job(node, job);
}

/* ---- reads ---- */

static void start_read(struct node *node, struct node_log_query *query, raft_index first,
                       raft_index last)
{
    TL_ASSERT(!node->log_queries.is_reading);
    TL_ASSERT(first <= last);
    TL_ASSERT(query->state == LOG_QUERY_QUEUED);

    struct node_job *job = node_take_job(node);
    bool is_check = query->kind == NODE_LOG_VERIFY;
    job->read.group = query->group;
    job->read.first = first;
    job->read.last = last;
    job->read.bytes_max = is_check ? NODE_VERIFY_SLICE_BYTES : NODE_LOG_QUERY_BYTES_MAX;
    job->read.purpose = NODE_LOG_READ_QUERY;
    job->read.peer = RAFT_ID_NONE;
    job->read.keeps_last_only = is_check;

    job->is_in_flight = true;
    query->read = &job->read;
    query->state = LOG_QUERY_READING;
    node->log_queries.is_reading = true;
    node->io.log_read(node->io.context, &job->read);
}

/* ---- damage ---- */

static void report_damage(struct node *node, const struct tl_fault *fault)
{
    struct node_group *group = node_find_group(node, fault->group);
    if (group != NULL && node_group_absorb_log_damage(group, fault)) return;
    if (node->log_queries.damage_ns != 0) return;
    node->log_queries.damage = *fault;
    node->log_queries.damage_ns = node->now_ns + NODE_DAMAGE_GRACE_NS;
    node_log(node, LOG_LEVEL_ERROR, "log_damaged", "file=\"%s\" group=%u index=%llu reason=\"%s\"",
             fault->file, (unsigned)fault->group, (unsigned long long)fault->index, fault->reason);
}

void node_check_damage(struct node *node)
{
    if (node->log_queries.damage_ns != 0 && node->now_ns >= node->log_queries.damage_ns)
        node_store_fail(node, TL_ERR_CORRUPT, &node->log_queries.damage);
}

/* ---- completed reads ---- */

void node_log_query_read_done(struct node *node, struct node_job *job, enum tl_err err,
                              const struct tl_fault *fault)
{
    TL_ASSERT(job->read.purpose == NODE_LOG_READ_QUERY);
    TL_ASSERT(node->log_queries.is_reading);
    node->log_queries.is_reading = false;
    if (err != TL_OK && err != TL_ERR_COMPACTED && err != TL_ERR_CORRUPT) node_fail(node, fault);
    struct node_log_query *query = node->log_queries.queue.first;
    while (query != NULL && query->read != &job->read) query = query->next;
    /* The query was canceled, but corruption that its read found is still reported. */
    if (query == NULL) {
        if (err == TL_ERR_CORRUPT) report_damage(node, fault);
        node_free_job(node, job);
        return;
    }
    TL_ASSERT(query->state == LOG_QUERY_READING);
    query->outcome = err;
    if (err == TL_ERR_CORRUPT) query->fault = *fault;
    query->state = LOG_QUERY_READ_DONE;
}

/* ---- entries ---- */

static void set_bounds(const struct node_group *group, struct node_log_query *query)
{
    struct raft_status status;
    raft_get_status(group->raft, &status);
    query->first = status.first;
    query->last = status.durable;
    query->commit = TL_MIN(status.commit, status.durable);
    TL_ASSERT(query->first >= 1);
    TL_ASSERT(query->first <= query->last + 1);
}

/* If the entries [from, to] and their predecessor are in memory, attaches them to the query as a
 * completed read and returns true. */
static bool read_from_memory(const struct node_group *group, struct node_log_query *query,
                             raft_index from, raft_index to)
{
    TL_ASSERT(from >= 1);
    TL_ASSERT(from <= to);
    const struct raft *raft = group->raft;
    if (from > 1 && raft_entry(raft, from - 1) == NULL) return false;
    if (raft_entry(raft, from) == NULL || raft_entry(raft, to) == NULL) return false;

    struct node_job *job = node_take_job(group->node);
    struct node_log_read *read = &job->read;
    read->previous_hash =
        from > 1 ? entry_hash(raft_entry(raft, from - 1)) : (struct hash128){0, 0};
    size_t bytes = 0;
    for (raft_index i = from; i <= to; i++) {
        struct buf *entry = raft_entry(raft, i);
        TL_ASSERT(entry != NULL); /* the log entries that Raft keeps in memory have no gaps */
        bytes += entry->count;
        if (i > from && bytes > NODE_LOG_QUERY_BYTES_MAX) break;
        read->entries[read->entries_count++] = buf_acquire(entry);
    }

    query->read = read;
    query->state = LOG_QUERY_READ_DONE;
    query->outcome = TL_OK;
    return true;
}

static void finish_entries(struct node *node, struct node_log_query *query)
{
    TL_ASSERT(query->kind == NODE_LOG_ENTRIES);
    if (query->state == LOG_QUERY_READ_DONE) {
        query->entries = query->read->entries;
        query->entries_count = query->read->entries_count;
        query->previous_hash = query->read->previous_hash;
    }
    finish(node, query, TL_OK);
}

static void begin_entries(struct node_group *group, struct node_log_query *query)
{
    struct node *node = group->node;
    TL_ASSERT(query->kind == NODE_LOG_ENTRIES);
    TL_ASSERT(query->state == LOG_QUERY_QUEUED);

    set_bounds(group, query);
    query->entries = NULL;
    query->entries_count = 0;

    /* A query without a first index asks for the newest entries. */
    raft_index from = query->from;
    if (from == 0) {
        from = query->last >= query->limit ? query->last - query->limit + 1 : 1;
        from = TL_MAX(from, query->first);
    }
    raft_index to = TL_MIN(query->last, from + query->limit - 1);

    if (from < query->first) {
        finish(node, query, TL_ERR_COMPACTED);
    } else if (from > query->last) {
        finish(node, query, TL_OK);
    } else if (read_from_memory(group, query, from, to)) {
        finish_entries(node, query);
    } else {
        start_read(node, query, from, to);
    }
}

/* Handles the completed disk read of a query for log entries. Compaction deletes entries from disk
 * before the Raft core learns of it, so the read may have asked for deleted entries
 * (TL_ERR_COMPACTED). The query then restarts with the log's current first and last index. */
static void on_entries_read(struct node *node, struct node_log_query *query)
{
    TL_ASSERT(query->state == LOG_QUERY_READ_DONE);
    if (query->outcome == TL_OK) {
        finish_entries(node, query);
        return;
    }
    if (query->outcome == TL_ERR_CORRUPT) {
        report_damage(node, &query->fault);
        finish(node, query, TL_ERR_CORRUPT);
        return;
    }
    node_free_job(node, detach_read(query));
    query->state = LOG_QUERY_QUEUED;
    begin_entries(node_find_group(node, query->group), query);
}

/* ---- verification of a whole log ---- */

static void begin_check(struct node_group *group, struct node_log_query *query)
{
    TL_ASSERT(query->kind == NODE_LOG_VERIFY);
    set_bounds(group, query);
    query->next_index = query->first;
    query->last_hash = (struct hash128){0, 0};
}

static void continue_check(struct node *node, struct node_log_query *query)
{
    struct node_group *group = node_find_group(node, query->group);
    TL_ASSERT(group != NULL);
    if (query->next_index == 0) begin_check(group, query);
    if (query->next_index > query->last) {
        finish(node, query, TL_OK);
        return;
    }
    raft_index to = query->next_index + NODE_VERIFY_SLICE_ENTRIES - 1;
    start_read(node, query, query->next_index, TL_MIN(to, query->last));
}

static void on_slice_read(struct node *node, struct node_log_query *query)
{
    TL_ASSERT(query->state == LOG_QUERY_READ_DONE);
    if (query->outcome == TL_ERR_CORRUPT) {
        query->last = query->next_index - 1;
        report_damage(node, &query->fault);
        finish(node, query, TL_ERR_CORRUPT);
        return;
    }

    struct node_job *job = detach_read(query);
    /* A read for verification returns only the last entry that it checked. */
    TL_ASSERT(job->read.entries_count <= 1);
    query->state = LOG_QUERY_QUEUED;
    if (query->outcome == TL_ERR_COMPACTED) {
        query->next_index = 0; /* the log was compacted; restart from the new first entry */
    } else if (job->read.entries_count == 0) {
        query->last = query->next_index - 1; /* the rest of the log was truncated */
    } else {
        raft_index index = entry_index(job->read.entries[0]);
        node->metrics.log_entries_verified_count += index - query->next_index + 1;
        query->last_hash = entry_hash(job->read.entries[0]);
        query->next_index = index + 1;
    }

    node_free_job(node, job);
    if (!is_own(node, query)) query->deadline_ns = node->now_ns + query->timeout_ns;
    /* Requeue the query at the end, so that other queries get to read. */
    log_query_list_remove(&node->log_queries.queue, query);
    enqueue(node, query);
}

/* ---- steps ---- */

/* Executes the next step of one queued log query. Returns false if no query can make progress
 * now. */
static bool step(struct node *node)
{
    struct node_log_query *query = node->log_queries.queue.first;
    while (query != NULL && query->state == LOG_QUERY_READING) query = query->next;
    if (query == NULL) return false;

    if (query->state == LOG_QUERY_READ_DONE) {
        if (query->kind == NODE_LOG_VERIFY) {
            on_slice_read(node, query);
        } else {
            on_entries_read(node, query);
        }
        return true;
    }

    if (node->log_queries.is_reading) return false;
    if (query->kind == NODE_LOG_VERIFY) {
        continue_check(node, query);
    } else {
        begin_entries(node_find_group(node, query->group), query);
    }
    return true;
}

static struct node_log_query *find_expired(struct node *node)
{
    for (struct node_log_query *query = node->log_queries.queue.first; query != NULL;
         query = query->next) {
        if (node->now_ns >= query->deadline_ns) return query;
    }
    return NULL;
}

uint64_t node_log_queries_deadline(const struct node *node)
{
    uint64_t deadline_ns = NODE_NEVER;
    for (const struct node_log_query *query = node->log_queries.queue.first; query != NULL;
         query = query->next) {
        deadline_ns = TL_MIN(deadline_ns, query->deadline_ns);
    }
    return deadline_ns;
}

void node_log_queries_step(struct node *node)
{
    if (node->is_stopping) {
        while (node->log_queries.queue.first != NULL && !node->is_failed) {
            finish(node, node->log_queries.queue.first, TL_ERR_STOPPING);
        }
        return;
    }
    if (node_is_replaying(node)) return;
    while (!node->is_failed && step(node)) continue;
    for (struct node_log_query *late; !node->is_failed && (late = find_expired(node)) != NULL;) {
        /* A disk read still in progress for the query is freed when it completes. */
        finish(node, late, TL_ERR_TIMEOUT);
    }
}

void node_log_queries_close(struct node *node)
{
    TL_ASSERT(node->is_failed);
    while (node->log_queries.queue.first != NULL)
        finish(node, node->log_queries.queue.first, TL_ERR_STOPPING);
}

static void on_start_checked(struct node_log_query *query, enum tl_err err)
{
    struct node_group *group = query->context;
    if (err == TL_ERR_CORRUPT && !node_group_absorb_log_damage(group, &query->fault)) {
        node_store_fail(group->node, err, &query->fault);
    }
    if (err != TL_OK) return;
    char hash[HASH_TEXT_BYTES];
    hash_format(query->last_hash, hash);
    node_log(group->node, LOG_LEVEL_INFO, "log_verified", "group=%u first=%llu last=%llu hash=%s",
             group->id, (unsigned long long)query->first, (unsigned long long)query->last, hash);
}

void node_group_check_log(struct node_group *group)
{
    struct node_log_query *query = &group->log_check.query;
    TL_ASSERT(query->state == LOG_QUERY_IDLE);
    query->group = group->id;
    query->kind = NODE_LOG_VERIFY;
    query->on_done = on_start_checked;
    query->context = group;
    query->deadline_ns = NODE_NEVER;
    query->next_index = 0;
    query->state = LOG_QUERY_QUEUED;
    enqueue(group->node, query);
}

bool node_group_is_checking_log(const struct node_group *group)
{
    /* A check continues after a damaged entry is deleted, unless that waits for a repair. */
    bool is_paused = group->log_check.damaged_index != 0 && !node_group_is_damaged(group) &&
                     !group->replica.is_muted;
    return is_paused || group->log_check.query.state != LOG_QUERY_IDLE;
}
