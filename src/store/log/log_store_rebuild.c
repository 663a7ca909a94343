/* log_store_rebuild.c - copies the needed records of a damaged log env to a new file: FORMAT.md 2.
 *
 * LMDB may crash on the old file, so only a walk reads it (lmdb_walk.h). A lost page hides an
 * unknown number of entries. But the intact entries and the tables give a lower bound of each log's
 * end, and LMDB's counts of items give the sum of the ends. If the two agree, every bound is exact.
 */

#include "trilith/store/log_rebuild.h"

#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <sys/stat.h>
#include <unistd.h>

#include "../env/lmdb_env.h"
#include "../env/lmdb_walk.h"
#include "log_store_internal.h"

#define NEW_DIR_NAME "rebuilt"
#define NAME_BYTES 32u
#define COPY_COMMIT_BYTES (16u * 1024u * 1024u)

/* The databases of the file. That of group n has the number DB_LOGS + n. */
enum { DB_HARD_STATE, DB_CONF, DB_ACTIVE, DB_REPLICA, DB_OUTBOX, DB_BASE, DB_TAIL, DB_LOGS };
#define DBS_COUNT (DB_LOGS + LOG_STORE_GROUPS_MAX)

struct group_plan {
    bool has_hard_state;
    bool has_base;
    uint64_t table_number;
    struct raft_base base;
};

struct plan {
    struct log_rebuild *rebuild;
    struct lmdb_file file;
    struct log_redo redo;
    uint64_t copied_count; /* the records of the tail that are not the end of a log */
    bool has_db[DBS_COUNT];
    struct lmdb_tree trees[DBS_COUNT];
    struct group_plan groups[LOG_STORE_GROUPS_MAX];
    /* The state of the copy. After a failure, rc keeps LMDB's code and nothing more is written. */
    MDB_env *env;
    MDB_txn *txn;
    MDB_dbi dbi;
    size_t txn_bytes;
    int rc;
};

static void name_db(unsigned db, char out_name[NAME_BYTES])
{
    static const char *const names[DB_LOGS] = {LOG_STORE_NAME_HARD_STATE, LOG_STORE_NAME_CONF,
                                               LOG_STORE_NAME_ACTIVE,     LOG_STORE_NAME_REPLICA,
                                               LOG_STORE_NAME_OUTBOX,     LOG_STORE_NAME_BASE,
                                               LOG_STORE_NAME_TAIL};
    if (db < DB_LOGS) {
        (void)snprintf(out_name, NAME_BYTES, "%s", names[db]);
    } else {
        (void)snprintf(out_name, NAME_BYTES, LOG_STORE_NAME_LOG_PREFIX "%u", db - DB_LOGS);
    }
}

/* Calls `visit` for each item of the tree that has a value. Returns true if the tree has no defect
 * and every call has returned true. */
static bool walk_tree(struct plan *plan, const struct lmdb_tree *tree,
                      bool (*visit)(struct plan *, const struct lmdb_item *, void *), void *context)
{
    struct lmdb_walk walk = {.tree = *tree, .seen = lmdb_pages_create(tree->pages_count)};
    bool is_intact = true;
    for (struct lmdb_item item; lmdb_walk_next(&walk, &item);) {
        bool is_valid = item.value.data != NULL && visit(plan, &item, context);
        is_intact = is_intact && is_valid && item.defect == NULL;
    }
    lmdb_pages_destroy(&walk.seen);
    return is_intact;
}

/* Walks a named database like walk_tree(). A database that does not exist is intact. */
static bool walk_db(struct plan *plan, unsigned db,
                    bool (*visit)(struct plan *, const struct lmdb_item *, void *), void *context)
{
    return !plan->has_db[db] || walk_tree(plan, &plan->trees[db], visit, context);
}

/* ---- writing the new file ---- */

static void open_db(struct plan *plan, unsigned db)
{
    char name[NAME_BYTES];
    name_db(db, name);
    unsigned flags = MDB_CREATE | (db == DB_CONF ? 0u : MDB_INTEGERKEY);
    if (plan->rc == MDB_SUCCESS) plan->rc = mdb_dbi_open(plan->txn, name, flags, &plan->dbi);
}

static void put(struct plan *plan, struct bytes key, struct bytes value)
{
    MDB_val key_val = {.mv_size = key.count, .mv_data = (void *)key.data};
    MDB_val value_val = {.mv_size = value.count, .mv_data = (void *)value.data};
    if (plan->rc == MDB_SUCCESS) {
        plan->rc = mdb_put(plan->txn, plan->dbi, &key_val, &value_val, MDB_APPEND);
    }
    plan->txn_bytes += value.count;
    if (plan->rc != MDB_SUCCESS || plan->txn_bytes < COPY_COMMIT_BYTES) return;
    plan->txn_bytes = 0;
    plan->rc = mdb_txn_commit(TL_TAKE(&plan->txn));
    if (plan->rc == MDB_SUCCESS) plan->rc = mdb_txn_begin(plan->env, NULL, 0, &plan->txn);
}

static bool copy_item(struct plan *plan, const struct lmdb_item *item, void *context)
{
    (void)context;
    put(plan, item->key, item->value);
    return true;
}

/* ---- the records other than entries ---- */

static bool visit_main(struct plan *plan, const struct lmdb_item *item, void *context)
{
    if (bytes_equal(item->key, bytes_of(LOG_STORE_NAME_FORMAT))) {
        return log_format_stamp_decode(item->value, context) == TL_OK;
    }
    if (bytes_equal(item->key, bytes_of(LOG_STORE_NAME_COPIED))) {
        return log_number_decode(UINT32_MAX, item->value, &plan->copied_count) == TL_OK;
    }
    for (unsigned db = 0; db < DBS_COUNT; db++) {
        char name[NAME_BYTES];
        name_db(db, name);
        if (!bytes_equal(item->key, bytes_of(name))) continue;
        plan->has_db[db] = lmdb_item_tree(&plan->file.version.main, item, &plan->trees[db]);
        return plan->has_db[db];
    }
    return false;
}

/* Checks a record of the database *context, whose key is a group, and adds it to the plan. */
static bool visit_record(struct plan *plan, const struct lmdb_item *item, void *context)
{
    if (item->key.count != sizeof(raft_group)) return false;
    raft_group id = native_u32(item->key.data);
    if (id >= LOG_STORE_GROUPS_MAX || !plan->has_db[DB_LOGS + id]) return false;
    struct group_plan *group = &plan->groups[id];
    struct raft_hard_state hard_state;
    struct log_replica replica;
    switch (*(const unsigned *)context) {
    case DB_HARD_STATE:
        return group->has_hard_state = log_hard_state_decode(id, item->value, &hard_state) == TL_OK;
    case DB_BASE:
        return group->has_base = log_base_decode(id, item->value, &group->base) == TL_OK;
    case DB_ACTIVE:
        return log_number_decode(id, item->value, &group->table_number) == TL_OK;
    default:
        return log_replica_decode(id, item->value, &replica) == TL_OK;
    }
}

static bool visit_conf(struct plan *plan, const struct lmdb_item *item, void *context)
{
    (void)plan;
    (void)context;
    struct bytes payload;
    return log_conf_decode(item->key, item->value, &payload) == TL_OK;
}

/* Counts the writes of the outbox. Their checksums are checked in the new file. */
static bool visit_outbox(struct plan *plan, const struct lmdb_item *item, void *context)
{
    (void)plan;
    if (item->key.count != sizeof(uint64_t)) return false;
    uint64_t key = native_u64(item->key.data);
    *(int64_t *)context += key > 0 && key % 2 == 0;
    return true;
}

/* Checks all records except entries. Returns the reason against a rebuild, or NULL. */
static const char *plan_records(struct plan *plan)
{
    uint32_t format = 0;
    if (plan->file.defect != NULL) return plan->file.defect;
    if (!walk_tree(plan, &plan->file.version.main, visit_main, &format) || format == 0 ||
        plan->has_db[DB_TAIL] != (format == LOG_STORE_FORMAT_TAIL) || !plan->has_db[DB_CONF] ||
        !plan->has_db[DB_LOGS]) {
        return "the list of databases is damaged";
    }

    int64_t outbox_count = 0;
    if (!walk_db(plan, DB_OUTBOX, visit_outbox, &outbox_count)) return "the outbox is damaged";
    plan->rebuild->outbox_count = outbox_count;

    if (!walk_db(plan, DB_CONF, visit_conf, NULL)) return "a configuration is damaged";

    /* Only a base may be damaged, because plan_group() can replace it by the table's last entry. */
    unsigned dbs[] = {DB_HARD_STATE, DB_ACTIVE, DB_REPLICA, DB_BASE};
    for (size_t i = 0; i < TL_COUNT_OF(dbs); i++) {
        if (!walk_db(plan, dbs[i], visit_record, &dbs[i]) && dbs[i] != DB_BASE) {
            return "a vote, the name of a table or the record of a replica is damaged";
        }
    }
    return NULL;
}

/* ---- entries ---- */

/* The intact entries of a group that follow a given entry without a gap. */
struct chain {
    raft_group group;
    struct raft_base end;  /* the last of these entries */
    raft_index first_seen; /* the index of the first record of the group that decodes, or 0 */
};

static bool visit_entry(struct plan *plan, const struct lmdb_item *item, void *context)
{
    struct chain *chain = context;
    struct entry_header header;
    if (entry_decode(item->value, &header) != TL_OK || header.group != chain->group) return false;
    if (chain->first_seen == 0) chain->first_seen = header.index;
    if (!log_entry_extend(&chain->end, &header, item->value)) return false;
    if (plan->env != NULL) put(plan, bytes_make(&header.index, sizeof header.index), item->value);
    return true;
}

/* Finds the entries after the group's planned base, and copies them if the new file is open. */
static struct chain follow(struct plan *plan, raft_group id)
{
    struct chain chain = {.group = id, .end = plan->groups[id].base};
    (void)walk_db(plan, DB_LOGS + id, visit_entry, &chain); /* the counts reveal any loss */
    raft_index first_drained = chain.first_seen;
    (void)walk_db(plan, DB_TAIL, visit_entry, &chain);
    for (uint32_t i = 0; i < plan->redo.count; i++)
        (void)visit_entry(plan, &(struct lmdb_item){.value = plan->redo.entries[i].bytes}, &chain);

    /* A copied record may be below the base, so it does not show where the log begins. */
    if (plan->copied_count > 0) chain.first_seen = first_drained;
    return chain;
}

/* Chooses the group's new base, and adds the least number of entries that the group must have had
 * in the tail and the redo record to *tail_count. Returns the reason against a rebuild, or NULL. */
static const char *plan_group(struct plan *plan, raft_group id, uint64_t *tail_count)
{
    struct log_rebuild *rebuild = plan->rebuild;
    struct group_plan *group = &plan->groups[id];
    if (!group->has_hard_state) return "a vote is missing";
    struct raft_base flushed;
    bool has_table = rebuild->get_flushed(rebuild->context, id, group->table_number, &flushed);
    if (!has_table && id == 0) return "the table of group 0 is damaged";
    if (!has_table && !group->has_base) return "a base is damaged, and its table cannot be read";

    struct chain chain = follow(plan, id);
    raft_index old_base = group->base.index;
    if (!group->has_base) old_base = chain.first_seen > 0 ? chain.first_seen - 1 : flushed.index;

    /* The log may lose the entries that the table contains, so the chain can restart after them. */
    if (has_table && (!group->has_base || chain.end.index < flushed.index)) {
        group->base = flushed;
        rebuild->shortened_groups |= UINT64_C(1) << id;
        chain = follow(plan, id);
    }

    /* The chain must cover all items of the group's database. The rest was in the tail, whose count
     * plan_all() compares with the sum over all groups. */
    uint64_t items_count = plan->trees[DB_LOGS + id].items_count;
    if (chain.end.index < old_base || chain.end.index - old_base < items_count) {
        return "an entry that no table contains is damaged";
    }
    *tail_count += chain.end.index - old_base - items_count;
    return NULL;
}

static const char *plan_all(struct plan *plan)
{
    const char *reason = plan_records(plan);
    if (reason == NULL) reason = log_redo_read(&plan->file, &plan->redo);
    uint64_t tail_count = plan->copied_count;
    for (raft_group id = 0; id < LOG_STORE_GROUPS_MAX && reason == NULL; id++) {
        if (plan->has_db[DB_LOGS + id]) reason = plan_group(plan, id, &tail_count);
    }
    if (reason != NULL || tail_count == plan->trees[DB_TAIL].items_count + plan->redo.count)
        return reason;
    return "the number of entries is not the recorded number, so a needed entry may be lost";
}

bool log_version_is_intact(const struct lmdb_version *version)
{
    struct log_rebuild rebuild = {};
    struct plan plan = {.rebuild = &rebuild, .file.version = *version};
    if (plan_records(&plan) != NULL) return false;
    uint64_t intact_count = plan.copied_count;
    uint64_t items_count = plan.trees[DB_TAIL].items_count;
    for (raft_group id = 0; id < LOG_STORE_GROUPS_MAX; id++) {
        if (!plan.has_db[DB_LOGS + id]) continue;
        if (!plan.groups[id].has_base) return false;
        intact_count += follow(&plan, id).end.index - plan.groups[id].base.index;
        items_count += plan.trees[DB_LOGS + id].items_count;
    }
    return intact_count == items_count;
}

/* ---- the switch ---- */

static int copy_all(struct plan *plan, MDB_env *env)
{
    plan->env = env;
    plan->rc = mdb_txn_begin(env, NULL, 0, &plan->txn);
    for (unsigned db = 0; db < DB_BASE; db++) {
        if (plan->has_db[db]) open_db(plan, db);
        (void)walk_db(plan, db, copy_item, NULL); /* plan_records() has checked the database */
    }
    for (raft_group id = 0; id < LOG_STORE_GROUPS_MAX; id++) {
        if (!plan->has_db[DB_LOGS + id]) continue;
        uint8_t base[LOG_BASE_BYTES];
        log_base_encode(id, &plan->groups[id].base, base);
        open_db(plan, DB_BASE);
        put(plan, bytes_make(&id, sizeof id), bytes_make(base, sizeof base));
        open_db(plan, DB_LOGS + id);
        (void)follow(plan, id);
    }
    if (plan->rc == MDB_SUCCESS) return mdb_txn_commit(plan->txn);
    mdb_txn_abort(plan->txn);
    return plan->rc;
}

/* Writes the new log in options->dir, and checks it like a start does. */
static enum tl_err build(struct plan *plan, const struct log_store_options *options,
                         struct tl_fault *fault)
{
    struct log_store *store = NULL;
    enum tl_err err = log_store_open(options, &store, fault);
    if (err != TL_OK) return err;
    int rc = copy_all(plan, store->env);
    log_store_close(TL_TAKE(&store));
    if (rc != MDB_SUCCESS)
        return lmdb_env_fail(rc, "copying the log", options->dir, UINT32_MAX, fault);
    struct outbox outbox = {};
    err = log_store_open(options, &store, fault);
    if (err == TL_OK) err = log_store_outbox(store, &outbox, fault);
    outbox_clear(&outbox);
    log_store_close(store);
    return err;
}

/* Deletes the directory of a new log. After a failure, its next creation fails. */
static void remove_dir(const char *dir)
{
    static const char *const names[] = {"data.mdb", "lock.mdb", "new.mdb", "new.mdb-lock"};
    char path[PATH_MAX];
    for (size_t i = 0; i < TL_COUNT_OF(names); i++) {
        if (lmdb_env_path(dir, names[i], path, PATH_MAX, NULL) == TL_OK) (void)unlink(path);
    }
    (void)rmdir(dir);
}

static enum tl_err replace(struct plan *plan, const char *path, struct tl_fault *fault)
{
    struct log_store_options options = plan->rebuild->options;
    const char *dir = options.dir;
    char new_dir[PATH_MAX];
    char new_path[PATH_MAX];
    enum tl_err err = lmdb_env_path(dir, NEW_DIR_NAME, new_dir, PATH_MAX, fault);
    if (err == TL_OK) err = lmdb_env_path(new_dir, "data.mdb", new_path, PATH_MAX, fault);
    if (err != TL_OK) return err;

    /* An interrupted rebuild may have left the directory. */
    remove_dir(new_dir);
    if (mkdir(new_dir, 0700) != 0) return lmdb_env_fail(errno, "mkdir", new_dir, UINT32_MAX, fault);
    options.dir = new_dir;
    err = build(plan, &options, fault);

    /* The old file stays until the new one is flushed and checked, so that the next start can
     * repeat the rebuild after a crash. */
    if (err == TL_OK && rename(new_path, path) != 0) {
        err = lmdb_env_fail(errno, "rename", new_path, UINT32_MAX, fault);
    }
    if (err == TL_OK) err = lmdb_env_sync_dir(dir, UINT32_MAX, fault);
    remove_dir(new_dir);
    return err;
}

/* Reads the whole file, because a bad sector would cause SIGBUS in a walk. */
static enum tl_err check_readable(const char *path, struct tl_fault *fault)
{
    int fd = open(path, O_RDONLY | O_CLOEXEC);
    if (fd < 0) return lmdb_env_fail(errno, "open", path, UINT32_MAX, fault);
    uint8_t bytes[65536];
    ssize_t count;
    while ((count = read(fd, bytes, sizeof bytes)) > 0) continue;
    int error = errno;
    (void)close(fd); /* opened for reading: no write can be lost */
    return count == 0 ? TL_OK : lmdb_env_fail(error, "read", path, UINT32_MAX, fault);
}

enum tl_err log_rebuild_run(struct log_rebuild *rebuild, struct tl_fault *out_fault)
{
    const char *dir = rebuild->options.dir;
    rebuild->shortened_groups = 0;
    rebuild->outbox_count = -1;
    struct plan plan = {.rebuild = rebuild};
    char path[PATH_MAX];
    bool exists;
    enum tl_err err = lmdb_env_path(dir, "data.mdb", path, PATH_MAX, out_fault);
    if (err == TL_OK) err = check_readable(path, out_fault);
    if (err == TL_OK) err = lmdb_env_check_file(dir, UINT32_MAX, &exists, out_fault);
    if (err == TL_OK) err = lmdb_file_open(dir, UINT32_MAX, &plan.file, out_fault);
    if (err != TL_OK) return err;
    const char *reason = plan_all(&plan);
    if (reason != NULL) tl_fault_set(out_fault, path, UINT32_MAX, 0, "%s", reason);
    err = reason != NULL ? TL_ERR_CORRUPT : replace(&plan, path, out_fault);
    lmdb_file_close(&plan.file);
    return err;
}
