/* log_salvage.c - reads the entries of one group from a log that may be damaged.
 *
 * An entry is accepted only if it continues the hash chain, so damage can only end the reading
 * early. The rest of this file decides whether that has happened.
 */

#include <inttypes.h>
#include <stdio.h>

#include "../env/lmdb_env.h"
#include "../env/lmdb_walk.h"
#include "log_store_internal.h"
#include "trilith/store/salvage.h"

struct reading {
    struct log_salvage *salvage;
    struct lmdb_tree main;
    struct lmdb_pages seen;
    const char *damage; /* damage after the group's last intact entry, or NULL */
    const char *defect; /* damage that may have hidden a whole database, or NULL */
    /* The last index of the group's database, which is its base plus its count of items. */
    raft_index drained_index;
    bool has_copies; /* true if the tail may repeat entries of that database */
    bool has_log, has_tail, needs_tail;
    bool is_stopped;
};

/* The key of a record ends with the entry's index, in both kinds of databases. */
static bool matches_key(struct bytes key, const struct entry_header *header, raft_group group)
{
    if (key.count == 8) return header->group == group && native_u64(key.data) == header->index;
    return key.count == 16 && get_u32_be(key.data + 4) == header->group &&
           get_u64_be(key.data + 8) == header->index;
}

/* Passes an entry to the caller if the entry continues the chain, and returns whether it does. */
static bool accept_entry(struct reading *reading, const struct entry_header *header,
                         struct bytes entry)
{
    struct log_salvage *salvage = reading->salvage;
    if (header->group != salvage->group || header->index != salvage->index + 1 ||
        !entry_hash_is_valid(entry, salvage->hash)) {
        return false;
    }
    reading->is_stopped = salvage->on_entry != NULL && !salvage->on_entry(salvage->context, entry);
    salvage->index = header->index;
    salvage->hash = header->hash;
    return true;
}

/* Records that the log has had an entry. Earlier damage need not be remembered after an entry of
 * this group: if it has cost an entry, the chain ends below known_index. */
static void note_entry(struct reading *reading, const struct entry_header *header)
{
    struct log_salvage *salvage = reading->salvage;
    if (header->group != salvage->group) return;
    salvage->known_index = TL_MAX(salvage->known_index, header->index);

    /* A copy in the tail may be older than the entries that the damage has cost. */
    bool may_be_older =
        reading->has_tail && reading->has_copies && header->index < reading->drained_index;
    if (!may_be_older) reading->damage = NULL;
}

static void read_record(struct reading *reading, const struct lmdb_item *item)
{
    struct entry_header header;
    if (item->value.data == NULL || entry_decode(item->value, &header) != TL_OK) {
        reading->damage = item->defect != NULL ? item->defect : "a log record is not an entry";
        return;
    }

    /* The hash covers the group and the index, so an entry that continues the chain is accepted
     * even if its key is damaged. */
    if (accept_entry(reading, &header, item->value) ||
        matches_key(item->key, &header, reading->salvage->group)) {
        note_entry(reading, &header);
    } else {
        reading->damage = "a log record is the entry of another group or index";
    }
}

/* Raises known_index to the group's base, or to the commit index of its hard state. */
static void raise_known_index(struct reading *reading, const struct lmdb_item *item)
{
    struct log_salvage *salvage = reading->salvage;
    raft_group group = salvage->group;
    struct raft_base base;
    struct raft_hard_state hard_state;
    if (item->value.data == NULL) return;
    if (log_base_decode(group, item->value, &base) == TL_OK) {
        salvage->known_index = TL_MAX(salvage->known_index, base.index);
        reading->drained_index = base.index;
    } else if (log_hard_state_decode(group, item->value, &hard_state) == TL_OK) {
        salvage->known_index = TL_MAX(salvage->known_index, hard_state.commit);
    }
}

static void read_database(struct reading *reading, const struct lmdb_item *named, bool has_entries)
{
    struct lmdb_walk walk = {.seen = reading->seen};
    if (!lmdb_item_tree(&reading->main, named, &walk.tree)) {
        if (has_entries) reading->defect = "the description of a database is damaged";
        return;
    }
    if (has_entries && !reading->has_tail) reading->drained_index += walk.tree.items_count;

    struct lmdb_item item;
    while (!reading->is_stopped && lmdb_walk_next(&walk, &item)) {
        (has_entries ? read_record : raise_known_index)(reading, &item);
    }
}

/* The names are sorted, so the base is read before the group's database, and the tail last. */
static void read_named(struct reading *reading, const struct lmdb_item *item)
{
    char log_name[32];
    (void)snprintf(log_name, sizeof log_name, LOG_STORE_NAME_LOG_PREFIX "%" PRIu32,
                   reading->salvage->group);

    uint32_t format;
    if (item->value.data == NULL) {
        reading->defect = item->defect;
    } else if (bytes_equal(item->key, bytes_of(LOG_STORE_NAME_FORMAT))) {
        reading->needs_tail = log_format_stamp_decode(item->value, &format) == TL_OK &&
                              format == LOG_STORE_FORMAT_TAIL;
    } else if (bytes_equal(item->key, bytes_of(LOG_STORE_NAME_COPIED))) {
        reading->has_copies = true;
    } else if (bytes_equal(item->key, bytes_of(log_name))) {
        reading->has_log = true;
        read_database(reading, item, true);
    } else if (bytes_equal(item->key, bytes_of(LOG_STORE_NAME_TAIL))) {
        reading->has_tail = true;
        read_database(reading, item, true);
    } else if (bytes_equal(item->key, bytes_of(LOG_STORE_NAME_BASE)) ||
               bytes_equal(item->key, bytes_of(LOG_STORE_NAME_HARD_STATE))) {
        read_database(reading, item, false);
    }
}

static void read_redo(struct reading *reading, const struct lmdb_file *file)
{
    struct log_redo redo;
    const char *defect = log_redo_read(file, &redo);
    for (uint32_t i = 0; i < redo.count && !reading->is_stopped; i++) {
        const struct entry_header *header = &redo.entries[i].header;
        if (header->group == reading->salvage->group &&
            header->index <= reading->salvage->known_index)
            defect = "the redo record does not continue the log";
        (void)accept_entry(reading, header, redo.entries[i].bytes);
        note_entry(reading, header);
    }
    if (reading->defect == NULL) reading->defect = defect;
}

static const char *defect_of(const struct reading *reading)
{
    if (reading->defect != NULL) return reading->defect;
    if (!reading->has_log) return "the log lacks the group";
    if (reading->needs_tail && !reading->has_tail) return "the log lacks its tail";
    if (reading->salvage->known_index > reading->salvage->index) {
        return "the next entry is damaged or missing";
    }
    return reading->damage;
}

void log_salvage(const char *dir, struct log_salvage *salvage)
{
    struct lmdb_file file;
    struct tl_fault fault;
    enum tl_err err = lmdb_file_open(dir, salvage->group, &file, &fault);
    if (err != TL_OK) {
        salvage->defect = err == TL_ERR_NOT_FOUND ? "there is no log" : "the log cannot be read";
        return;
    }

    struct reading reading = {.salvage = salvage,
                              .main = file.version.main,
                              .seen = lmdb_pages_create(file.version.main.pages_count),
                              .defect = file.defect,
                              .drained_index = RAFT_NUMBER_MAX};
    struct lmdb_walk walk = {.tree = reading.main, .seen = reading.seen};
    struct lmdb_item item;
    while (!reading.is_stopped && lmdb_walk_next(&walk, &item)) read_named(&reading, &item);
    read_redo(&reading, &file);
    salvage->defect = defect_of(&reading);

    lmdb_pages_destroy(&reading.seen);
    lmdb_file_close(&file);
}
