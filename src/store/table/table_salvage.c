/* table_salvage.c - copies the intact items of a damaged table.
 *
 * Only rows, versions, records, leases, intents and commit records are copied. The queue and the
 * index items are derived from them, and the state gets the sums of the copy, so the copy passes
 * every check of a table.
 *
 * The digests of the state row decide whether anything is lost. If a digest differs and no damaged
 * item explains that, a page is outdated or misplaced, and no item of that kind is certain.
 *
 * A damaged branch page hides the intact leaves below it. They are found by a search of the whole
 * file, whose result is used only if the digests prove it.
 *
 * The leaf item of a long key has the whole key, so it is copied without its stubs. If children of
 * a stub may be lost, the whole range of the stub at the top level counts as a gap.
 */

#include "../env/key_segments.h"
#include "../env/lmdb_page.h"
#include "../env/lmdb_walk.h"
#include "table_builder.h"
#include "trilith/base/alloc.h"
#include "trilith/store/salvage.h"
#include "trilith/store/table_sums.h"
#include "trilith/wire/event.h"
#include "trilith/wire/versions.h"
#include "trilith/wire/lease.h"

#define COPY_EXPANSION 3u /* the maximum ratio of the copy's size to the original's */
#define COPY_HEADROOM_BYTES ((size_t)1 << 30)

static const struct bytes no_bound;

/* The damage among the items of one kind. */
struct damage {
    enum env_key_kind kind;
    struct key_ranges ranges; /* the gaps and the known keys */
    struct key_ranges keys;   /* only the known keys */
    bool has_gap;             /* true if the keys of some lost items are unknown */
    uint64_t keys_count;      /* the number of damaged items whose keys are known */
};

enum { ROWS, RECORDS, LEASES, INTENTS, COMMITS, SEGMENTS, KINDS_COUNT };

struct copy {
    struct table_salvage *out;
    struct table_builder *builder; /* NULL if no copy is built */
    size_t batch_bytes;
    enum tl_err err; /* the first error of the builder */
    struct tl_fault *fault;
    struct group_state sums; /* the counts, digests and highest numbers of the copied items */
    uint64_t records_count;
    struct hash128 index_digest; /* as in struct table_sums */
    struct damage damages[KINDS_COUNT];
    struct bytes previous_key; /* the last key that is known to be intact */
    bool is_in_gap;            /* true if items after previous_key are lost */
    bool has_damage;           /* true if any item or page has failed a check */
    bool is_disordered;        /* true if intact keys were out of order */
    /* The stubs below the top level that have not been compared with the lost segments yet. */
    struct bytes *stubs; /* owned; the keys are in the map */
    uint32_t stubs_count;
};

/* Returns false if the copy has the key already. */
static bool put(struct copy *copy, struct bytes key, struct bytes value)
{
    if (copy->builder == NULL || copy->err != TL_OK) return true;
    bool is_new = true;
    copy->err = table_builder_insert(copy->builder, key, value, &is_new, copy->fault);
    copy->batch_bytes += key.count + value.count;
    if (copy->err == TL_OK && copy->batch_bytes > TABLE_BUILDER_BATCH_BYTES) {
        copy->batch_bytes = 0;
        copy->err = table_builder_commit(copy->builder, copy->fault);
        if (copy->err == TL_OK) copy->err = table_builder_begin(copy->builder, copy->fault);
    }
    return is_new;
}

static void put_index_item(struct copy *copy, struct bytes key)
{
    if (key.count == 0) return;
    uint8_t value[INDEX_ITEM_BYTES];
    put_u64(value, env_key_checksum(key));
    (void)put(copy, key, bytes_make(value, sizeof value));
    copy->sums.deadlines_count += key.data[0] == ENV_KEY_DEADLINE;
    digest_add(&copy->index_digest, hash_bytes(key));
}

static void copy_row(struct copy *copy, struct bytes key, struct bytes value)
{
    struct row_header header;
    if (row_decode(value, true, &header) != TL_OK || !put(copy, key, value)) return;
    copy->sums.rows_count++;
    digest_add(&copy->sums.rows_digest, row_element(bytes_skip(key, 1), value));
    copy->sums.time_us = TL_MAX(copy->sums.time_us, header.time_us);
    copy->sums.revision = TL_MAX(copy->sums.revision, header.revision);
    uint8_t space[ENV_KEY_BYTES_MAX];
    put_index_item(copy, expiry_key_make(header.expiry, bytes_skip(key, 1), space));
}

/* An outdated page may repeat the key or the position of a record, so the records after a disorder
 * are not copied. */
static void copy_record(struct copy *copy, struct bytes key, struct bytes value)
{
    struct record record;
    if (copy->is_disordered || record_decode(value, &record) != TL_OK) return;
    uint8_t queue_key[1 + sizeof record.position] = {ENV_KEY_QUEUE}, item[QUEUE_ITEM_BYTES];
    put_u64_be(queue_key + 1, record.position);
    queue_item_encode(&(struct queue_item){hash_get(key.data + 1), record_queue_time_us(&record)},
                      item);
    if (!put(copy, bytes_make(queue_key, sizeof queue_key), bytes_make(item, sizeof item))) return;
    (void)put(copy, key, value);
    struct group_state *sums = &copy->sums;
    if (copy->records_count++ == 0) sums->records_first = record.position;
    sums->records_first = TL_MIN(sums->records_first, record.position);
    sums->records_next = TL_MAX(sums->records_next, record.position + 1);
    sums->sessions_count += record.sequence != 0;
    digest_add(&sums->records_digest, record_element(key, value));
}

static void copy_lease(struct copy *copy, struct bytes key, struct bytes value)
{
    struct lease lease;
    if (lease_decode(key, value, &lease) != TL_OK || !put(copy, key, value)) return;
    copy->sums.leases_count++;
    digest_add(&copy->sums.records_digest, record_element(key, value));
    uint8_t space[ENV_KEY_BYTES_MAX];
    const struct deadline deadline = {.time_us = lease.deadline_us, .lease = lease.id};
    put_index_item(copy, deadline_key_make(&deadline, space));
}

static void copy_attempt_item(struct copy *copy, struct bytes key, struct bytes value)
{
    if (!put(copy, key, value)) return;
    copy->sums.intents_count += key.data[0] == ENV_KEY_INTENT;
    copy->sums.commits_count += key.data[0] == ENV_KEY_COMMIT;
    digest_add(&copy->sums.records_digest, record_element(key, value));
}

/* Moves past an intact key, or to the end if the key is empty. */
static void pass_key(struct copy *copy, struct bytes key)
{
    uint8_t space[KEY_BOUND_BYTES_MAX];
    struct bytes previous = copy->previous_key;
    copy->is_disordered |= key.count > 0 && bytes_compare(key, previous) <= 0;
    for (size_t i = 0; i < KINDS_COUNT && copy->is_in_gap; i++) {
        struct damage *damage = &copy->damages[i];
        uint32_t count = damage->ranges.count;
        key_ranges_add(&damage->ranges, damage->kind,
                       previous.count > 0 ? key_successor(previous, space) : no_bound, key);
        damage->has_gap |= damage->ranges.count != count;
    }
    copy->is_in_gap = false;
    copy->previous_key = key;
}

static bool may_lack_children(const struct copy *copy, struct bytes stub)
{
    const struct key_ranges *lost = &copy->damages[SEGMENTS].ranges;
    if (lost->count == 0) return false;
    uint8_t start_space[SEGMENT_PREFIX_BYTES], end_space[STORED_KEY_BYTES_MAX];
    struct bytes start = stub_children_start(stub, start_space);
    return key_ranges_overlap(lost, start, stub_children_end(start, end_space));
}

/* Counts each stub that may lack a descendant as a lost segment. A pass covers at least a level. */
static void raise_segment_losses(struct copy *copy)
{
    for (uint32_t pass = 0; pass < SEGMENTS_MAX; pass++) {
        uint32_t kept_count = 0;
        for (uint32_t i = 0; i < copy->stubs_count; i++) {
            if (may_lack_children(copy, copy->stubs[i])) {
                key_ranges_add_key(&copy->damages[SEGMENTS].ranges, copy->stubs[i]);
            } else {
                copy->stubs[kept_count++] = copy->stubs[i];
            }
        }
        if (kept_count == copy->stubs_count) break;
        copy->stubs_count = kept_count;
    }
    copy->stubs_count = 0;
}

static void keep_inner_stub(struct copy *copy, struct bytes stub)
{
    copy->stubs = array_grow(copy->stubs, copy->stubs_count, sizeof stub);
    copy->stubs[copy->stubs_count++] = stub;
}

/* Adds the range of a stub at the top level to the gaps if it may lack a descendant. All
 * descendants precede the top level, so their damage is known. */
static void check_top_stub(struct copy *copy, struct bytes stub)
{
    raise_segment_losses(copy);
    if (!may_lack_children(copy, stub)) return;
    uint8_t space[SEGMENT_FIRST_BYTES];
    struct event_filter range;
    event_filter_set_range(&range, bytes_make(stub.data, sizeof space), stub, no_bound, space);
    for (struct damage *damage = copy->damages; damage < &copy->damages[SEGMENTS]; damage++) {
        if (damage->kind != stub.data[0]) continue;
        key_ranges_add(&damage->ranges, damage->kind, range.start, range.end);
        damage->has_gap = true;
    }
}

/* Returns whether an item has the intact key of a history item. No history is copied. */
static bool is_history_item(const struct lmdb_item *item)
{
    return item->value.data != NULL && env_key_is_valid(item->key, item->value) &&
           (item->key.data[0] == ENV_KEY_HISTORY || item->key.data[0] == ENV_KEY_DELETIONS);
}

static void record_damage(struct copy *copy, struct bytes stored_key, const struct lmdb_item *item)
{
    copy->has_damage = true;
    if (is_history_item(item)) {
        pass_key(copy, stored_key);
        return;
    }

    /* If the row's header still confirms its key, only that key is lost. Otherwise the damaged item
     * may have had any key between its intact neighbours. */
    struct row_header header;
    bool is_key_intact = item->key.count > 0 && item->key.data[0] == ENV_KEY_ROW &&
                         item->value.data != NULL &&
                         row_decode(item->value, false, &header) == TL_OK &&
                         header.key_checksum == env_key_checksum(item->key);
    if (!is_key_intact) {
        copy->is_in_gap = true;
        return;
    }

    pass_key(copy, stored_key);
    key_ranges_add_key(&copy->damages[ROWS].ranges, item->key);
    key_ranges_add_key(&copy->damages[ROWS].keys, item->key);
    copy->damages[ROWS].keys_count++;
}

/* Returns whether an item is intact. If it is the state row, also stores its state. */
static bool check_item(struct copy *copy, const struct lmdb_item *item)
{
    if (item->key.data == NULL || item->value.data == NULL) return false;
    if (!env_key_is_valid(item->key, item->value)) return false;
    if (item->key.data[0] == ENV_KEY_META) {
        struct bytes conf;
        if (copy->out->conf != NULL) return false;
        if (group_state_decode(item->value, &copy->out->state, &conf) != TL_OK) return false;
        copy->out->conf = buf_copy(conf);
        return true;
    }
    struct table_sums sums = {};
    const char *ignored = NULL;
    return table_sums_add(&sums, item->key, item->value, &ignored) == TL_OK;
}

/* Copies an item that has its env key, or records it as damaged. stored_key is the key of its place
 * in the tree. */
static void salvage_item(struct copy *copy, struct bytes stored_key, const struct lmdb_item *item)
{
    if (!check_item(copy, item)) {
        record_damage(copy, stored_key, item);
        return;
    }
    copy->has_damage |= item->defect != NULL;
    uint8_t kind = item->key.data[0];
    if (kind == ENV_KEY_QUEUE) return; /* Its key has no checksum, and cannot bound a gap. */
    pass_key(copy, stored_key);
    if (kind == ENV_KEY_ROW) {
        copy_row(copy, item->key, item->value);
    } else if (kind == ENV_KEY_VERSIONS) {
        if (put(copy, item->key, item->value))
            digest_add(&copy->sums.versions_digest, row_element(item->key, item->value));
        copy->sums.formats =
            TL_MAX(copy->sums.formats, versions_item_format(item->key, item->value));
    } else if (kind == ENV_KEY_RECORD) {
        copy_record(copy, item->key, item->value);
    } else if (kind == ENV_KEY_INTENT || kind == ENV_KEY_COMMIT) {
        copy_attempt_item(copy, item->key, item->value);
    } else if (kind == ENV_KEY_LEASE && item->key.count == LEASE_KEY_BYTES) {
        copy_lease(copy, item->key, item->value);
    } else if (kind == ENV_KEY_LEASE || kind == ENV_KEY_DEADLINE) {
        digest_remove(&copy->index_digest, hash_bytes(item->key));
    }
}

static void salvage_stored(struct copy *copy, struct lmdb_item item)
{
    const struct bytes key = item.key;
    if (stored_key_is_plain(key)) {
        salvage_item(copy, key, &item);
        return;
    }
    bool is_valid = item.value.data != NULL && segment_is_valid(key, item.value);
    if (is_valid && stored_key_is_stub(key)) {
        copy->has_damage |= item.defect != NULL;
        pass_key(copy, key);
        (stored_key_is_child(key) ? keep_inner_stub : check_top_stub)(copy, key);
    } else if (is_valid && leaf_item_decode(item.value, &item.key, &item.value)) {
        salvage_item(copy, key, &item);
    } else {
        copy->has_damage = copy->is_in_gap = true;
    }
}

/* Adds the losses of a kind whose digest differs from that of the state row. */
static void add_losses(struct copy *copy, const struct damage *damage, uint64_t copied_count,
                       uint64_t expected_count)
{
    uint64_t known_count = copied_count + damage->keys_count;
    bool is_explained =
        damage->ranges.count > 0 &&
        (damage->has_gap ? known_count <= expected_count && copied_count < expected_count
                         : known_count == expected_count);
    if (is_explained && !copy->is_disordered) {
        /* If the known keys account for all missing items, the gaps had items of other kinds. */
        key_ranges_add_all(&copy->out->lost,
                           known_count == expected_count ? &damage->keys : &damage->ranges);
        return;
    }
    key_ranges_add(&copy->out->lost, damage->kind, no_bound, no_bound);
    copy->out->has_lost_expiry = true;
}

/* Adds the losses of the kinds that share records_digest. If that differs although no item is
 * missing, any item may be outdated. */
static void find_record_losses(struct copy *copy)
{
    const struct group_state *state = &copy->out->state, *sums = &copy->sums;
    const uint64_t copied[KINDS_COUNT] = {[RECORDS] = copy->records_count,
                                          [LEASES] = sums->leases_count,
                                          [INTENTS] = sums->intents_count,
                                          [COMMITS] = sums->commits_count};
    const uint64_t expected[KINDS_COUNT] = {[RECORDS] = group_state_records_count(state),
                                            [LEASES] = state->leases_count,
                                            [INTENTS] = state->intents_count,
                                            [COMMITS] = state->commits_count};
    bool has_all = memcmp(copied, expected, sizeof copied) == 0;
    for (size_t i = RECORDS; i <= COMMITS; i++) {
        if (copied[i] != expected[i] || (has_all && (i == RECORDS || expected[i] > 0)))
            add_losses(copy, &copy->damages[i], copied[i], expected[i]);
    }
}

static void find_losses(struct copy *copy)
{
    struct table_salvage *out = copy->out;
    const struct group_state *state = &out->state, *sums = &copy->sums;
    uint64_t records_count = group_state_records_count(state);
    if (!hash_equal(sums->rows_digest, state->rows_digest)) {
        add_losses(copy, &copy->damages[ROWS], sums->rows_count, state->rows_count);
    }
    if (!hash_equal(sums->records_digest, state->records_digest)) find_record_losses(copy);
    /* The state does not count these items, so nothing could show that the damage explains all. */
    if (!hash_equal(sums->versions_digest, state->versions_digest))
        key_ranges_add(&out->lost, ENV_KEY_VERSIONS, no_bound, no_bound);
    out->lost_records_count = records_count - TL_MIN(copy->records_count, records_count);
    out->has_lost_expiry |= sums->deadlines_count != state->deadlines_count ||
                            !hash_equal(copy->index_digest, (struct hash128){0, 0}) ||
                            (state->leases_count > 0 && copy->damages[LEASES].has_gap);
}

/* Replaces a lost state row. Nothing shows how many items are missing, so every gap counts. The
 * oldest format version has all kinds of items but versions, and can still be restored after a
 * rollback. */
static void guess_state(struct copy *copy)
{
    struct table_salvage *out = copy->out;
    out->state = (struct group_state){.index = 1,
                                      .time_us = copy->sums.time_us,
                                      .revision = copy->sums.revision,
                                      .formats = FORMATS_OLDEST};
    if (!hash_equal(copy->sums.versions_digest, (struct hash128){0, 0})) {
        out->state.formats = copy->sums.formats;
        key_ranges_add(&out->lost, ENV_KEY_VERSIONS, no_bound, no_bound);
    }
    /* Most tables have no intents or commit records, and a lost one is like a lost log entry. */
    for (size_t i = 0; i < INTENTS; i++) {
        const struct damage *damage = &copy->damages[i];
        key_ranges_add_all(&out->lost, &damage->ranges);
        if (copy->is_disordered || !copy->has_damage) {
            key_ranges_add(&out->lost, damage->kind, no_bound, no_bound);
        }
    }
}

static void adopt_sums(const struct copy *copy, struct group_state *state)
{
    const struct group_state *sums = &copy->sums;
    if (!hash_equal(state->records_digest, sums->records_digest)) {
        state->records_first = sums->records_first;
        state->records_next = sums->records_next;
        state->record_holes_count = sums->records_next - sums->records_first - copy->records_count;
    }
    state->rows_count = sums->rows_count;
    state->rows_digest = sums->rows_digest;
    state->records_digest = sums->records_digest;
    state->versions_digest = sums->versions_digest;
    state->sessions_count = sums->sessions_count;
    state->deadlines_count = sums->deadlines_count;
    state->leases_count = sums->leases_count;
    state->intents_count = sums->intents_count;
    state->commits_count = sums->commits_count;
}

static void read_tree(struct copy *copy, const struct lmdb_version *version, struct lmdb_pages seen)
{
    struct lmdb_walk walk = {.tree = version->main, .seen = seen};
    struct lmdb_item item;
    while (copy->err == TL_OK && lmdb_walk_next(&walk, &item)) salvage_stored(copy, item);
}

/* Adds the free pages and the pages of their list to a set. Each value of the list is a count,
 * followed by page numbers. */
static void add_free_pages(const struct lmdb_version *version, struct lmdb_pages pages)
{
    struct lmdb_walk walk = {.tree = version->free, .seen = pages};
    struct lmdb_item item;
    while (lmdb_walk_next(&walk, &item)) {
        size_t count = item.value.count / sizeof(uint64_t);
        for (size_t i = 1; i < count && i <= native_u64(item.value.data); i++) {
            uint64_t number = native_u64(item.value.data + i * sizeof(uint64_t));
            if (number < version->free.pages_count) lmdb_pages_add(pages, number);
        }
    }
}

/* Reads all leaves that are not free, in the order of the file. Each is walked as a tree. */
static void read_leaves(struct copy *copy, const struct lmdb_version *version,
                        struct lmdb_pages seen)
{
    add_free_pages(version, seen);
    struct lmdb_tree tree = version->main;
    for (tree.root = META_PAGES_COUNT; tree.root < tree.pages_count; tree.root++) {
        const uint8_t *page = lmdb_tree_page(&tree, tree.root);
        if (page == NULL || !page_is_leaf(page) || lmdb_pages_has(seen, tree.root)) continue;
        tree.items_count = page_nodes_count(page);
        copy->previous_key = no_bound;
        read_tree(copy, &(struct lmdb_version){.main = tree}, seen);
    }
}

static void copy_items(struct copy *copy, const struct lmdb_file *file, bool by_leaves)
{
    copy->damages[ROWS].kind = ENV_KEY_ROW;
    copy->damages[RECORDS].kind = ENV_KEY_RECORD;
    copy->damages[LEASES].kind = ENV_KEY_LEASE;
    copy->damages[INTENTS].kind = ENV_KEY_INTENT;
    copy->damages[COMMITS].kind = ENV_KEY_COMMIT;
    copy->damages[SEGMENTS].kind = ENV_KEY_SEGMENT;

    struct lmdb_pages seen = lmdb_pages_create(file->version.main.pages_count);
    (by_leaves ? read_leaves : read_tree)(copy, &file->version, seen);
    lmdb_pages_destroy(&seen);
    free(TL_TAKE(&copy->stubs));

    /* Close a gap that reaches to the end of the table. */
    pass_key(copy, no_bound);

    /* The losses are found by comparing the state with the sums, before the sums replace it. */
    if (copy->out->conf != NULL) {
        find_losses(copy);
    } else {
        guess_state(copy);
    }
    adopt_sums(copy, &copy->out->state);

    for (size_t i = 0; i < KINDS_COUNT; i++) {
        key_ranges_clear(&copy->damages[i].ranges);
        key_ranges_clear(&copy->damages[i].keys);
    }
}

/* Returns whether this way of reading finds the state row and all items. */
static bool finds_all(const struct lmdb_file *file, bool by_leaves)
{
    struct table_salvage salvage = {};
    copy_items(&(struct copy){.out = &salvage}, file, by_leaves);
    bool is_complete = salvage.conf != NULL && salvage.lost.count == 0;
    table_salvage_clear(&salvage);
    return is_complete;
}

enum tl_err table_salvage(const char *dir, raft_group group, const char *copy_dir,
                          struct table_salvage *out_salvage, struct tl_fault *out_fault)
{
    *out_salvage = (struct table_salvage){};
    struct lmdb_file file;
    enum tl_err err = lmdb_file_open(dir, group, &file, out_fault);
    if (err != TL_OK) return err;

    /* A search of all leaves may also find outdated pages, so it is used only if the tree has
     * losses and the digests prove the search complete. */
    bool by_leaves = !finds_all(&file, false) && finds_all(&file, true);

    struct copy copy = {.out = out_salvage, .fault = out_fault};
    if (copy_dir != NULL) {
        err =
            table_builder_create(copy_dir, group, COPY_EXPANSION * file.bytes + COPY_HEADROOM_BYTES,
                                 &copy.builder, out_fault);
        if (err == TL_OK) err = table_builder_begin(copy.builder, out_fault);
    }

    if (err == TL_OK) copy_items(&copy, &file, by_leaves);
    if (err == TL_OK) err = copy.err;
    if (err == TL_OK && copy_dir != NULL) err = table_builder_commit(copy.builder, out_fault);
    if (err == TL_OK && copy_dir != NULL) {
        const struct buf *conf = out_salvage->conf;
        err = table_builder_finish(copy.builder, &out_salvage->state,
                                   conf != NULL ? buf_bytes(conf) : bytes_make(NULL, 0), 0,
                                   out_fault);
    }

    table_builder_destroy(copy.builder);
    lmdb_file_close(&file);
    return err;
}

void table_salvage_clear(struct table_salvage *salvage)
{
    buf_release(TL_TAKE(&salvage->conf));
    key_ranges_clear(&salvage->lost);
}
