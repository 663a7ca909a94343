/* memtable.c - a skip list (Pugh 1990) with one writer and readers that never wait.
 *
 * Every key has a node, every node a chain of versions, newest first. Only two kinds of pointer
 * that a reader can reach are ever changed: a node's `next`, when a node is inserted after it, and
 * its `newest`, when a version is added. Both are stored with release after their target is
 * complete, and loaded with acquire. Nodes are never unlinked; the memory is freed as a whole.
 *
 * A hash index finds the node of a key directly. A search in the list reads twenty nodes that are
 * not in the processor's cache, so only new keys and scans need such a search.
 *
 * A reader at log index R skips versions above R. So a version may be linked before its value is
 * filled in, because its index is above every reader's R until the entry is published.
 *
 * For counts, each node knows how it changes the number of rows. One node in 64 is an *anchor*, and
 * has the sum of these changes up to the next anchor. Only the writer's thread reads them.
 *
 * Invariants:
 * (1) first <= published <= put_index; published equals put_index when the memtable is frozen and
 *     between two entries
 * (2) indexes decrease along a chain of versions
 * (3) the finger, the writer's position in the list, is consistent on all levels: on no level is a
 *     node between finger[level] and finger[0]. It is where the last search of the writer ended, or
 *     the node added there
 * (4) a node has between 1 and HEIGHT_MAX levels, at most as many as the list
 * (5) every node is in the index, unless the SLOTS_TRIED_MAX slots where it may be were all taken
 * (6) the estimates of pages are sums over newest versions, so they do not become negative
 * (7) the sum of an anchor covers the anchor and the nodes before the next anchor
 */

#include "memtable_internal.h"

#include <stdatomic.h>

#include "../env/key_segments.h"
#include "arena.h"
#include "trilith/base/alloc.h"
#include "trilith/base/hash.h"
#include "trilith/base/prng.h"

#define HEIGHT_MAX 12u  /* enough for 4^12 nodes, as a quarter of each level reach the next */
#define ANCHOR_LEVEL 3u /* the nodes on this level are the anchors */

/* Page layout of LMDB 0.9 with pages of 4 KiB. A page holds at least two nodes, and a larger node
 * moves its value to overflow pages (mdb.c, me_nodemax). A leaf that was split is half full. */
#define PAGE_HEADER_BYTES 16u
#define PAGE_NODE_BYTES_MAX 2038u
#define PAGE_NODE_HEADER_BYTES 8u
#define PAGE_NODE_INDEX_BYTES 2u
#define PAGE_FILL_BYTES (MEMTABLE_PAGE_BYTES / 2)

struct version {
    raft_index index;
    const struct version *older;
    uint32_t value_bytes;
    bool is_deletion;
    uint8_t value[];
};

struct node {
    _Atomic(struct version *) newest;
    /* size of the key's value in older memtables or the table; 0 if none */
    uint32_t replaced_bytes;
    uint16_t key_bytes;
    uint8_t height;
    /* True if the key is that of a row that this memtable has created or deleted. Only then do the
     * other two fields tell whether the row existed before the memtable, and whether it exists. */
    bool has_changed : 1;
    bool has_existed : 1;
    bool exists : 1;
    _Atomic(struct node *) next[]; /* `height` links, followed by the key */
};

static_assert(sizeof(struct row_changes) % alignof(struct node) == 0, "an anchor is aligned");

/* The limit of probes, so that colliding keys cost no more than a list search. */
#define SLOTS_TRIED_MAX 16u
#define SLOTS_FIRST 128u
#define SLOTS_GROWTH 4u /* a smaller factor copies more often, a larger one takes more memory */
#define SLOTS_MAX (2u * MEMTABLE_SCALE_MAX * MEMTABLE_ROWS_MAX)

/* The key index is a hash table with linear probing. A slot is filled once, and never changed. */
struct slot {
    _Atomic(struct node *) node; /* NULL if the slot is free; stored after `hash` */
    uint64_t hash;
};

struct key_index {
    struct key_index *older; /* the replaced smaller index, which readers may still use */
    uint32_t slots_count;    /* a power of two */
    struct slot slots[];
};

struct memtable {
    uint32_t refs_count; /* number of views that contain the memtable; loop thread only */
    bool is_frozen;
    struct arena nodes; /* separate from the values, so that a search stays within 1 or 2 MiB */
    struct arena versions;
    struct node *head; /* sentinel without a key, before all other nodes */
    atomic_uint height;
    _Atomic(struct key_index *) index; /* NULL while there are no keys */

    /* Owned by the writer. */
    struct node *finger[HEIGHT_MAX];
    struct prng prng; /* source of node heights; deterministic */
    raft_index first;
    raft_index put_index;
    raft_index published;
    uint32_t keys_count;
    uint64_t leaf_bytes; /* leaf page bytes of the newest versions, less the bytes they replace */
    uint64_t overflow_pages; /* pages for the newest versions that are too large for a leaf page */
    uint64_t segments_count; /* segments of long keys, without the first of each key */
    struct leaf_pages leaf_pages;

    /* Constant once frozen. */
    struct group_state final;
    struct buf *conf;
    struct history_delta *history;
};

static void memtable_check(const struct memtable *memtable)
{
    TL_ASSERT(memtable->first <= memtable->published);     /* invariant 1 */
    TL_ASSERT(memtable->published <= memtable->put_index); /* invariant 1 */
    if (memtable->is_frozen) {
        TL_ASSERT(memtable->published == memtable->put_index);   /* invariant 1 */
        TL_ASSERT(memtable->published == memtable->final.index); /* invariant 1 */
    }
    uint32_t height = atomic_load_explicit(&memtable->height, memory_order_relaxed);
    TL_ASSERT(height >= 1);          /* invariant 4 */
    TL_ASSERT(height <= HEIGHT_MAX); /* invariant 4 */
    TL_ASSERT((memtable->keys_count == 0) == (memtable->nodes.bytes == 0));
    TL_ASSERT(memtable->leaf_bytes <= INT64_MAX);     /* invariant 6 */
    TL_ASSERT(memtable->overflow_pages <= INT64_MAX); /* invariant 6 */
}

static struct bytes node_key(const struct node *node)
{
    return bytes_make(node->next + node->height, node->key_bytes);
}

static struct node *node_next(const struct node *node, uint32_t level)
{
    TL_ASSERT_SLOW(level < node->height); /* invariant 4 */
    return atomic_load_explicit(&node->next[level], memory_order_acquire);
}

static size_t node_bytes(uint32_t height, size_t key_bytes)
{
    TL_ASSERT(height >= 1);          /* invariant 4 */
    TL_ASSERT(height <= HEIGHT_MAX); /* invariant 4 */
    return sizeof(struct node) + height * sizeof(_Atomic(struct node *)) + key_bytes;
}

static bool is_anchor(const struct node *node)
{
    return node->height > ANCHOR_LEVEL;
}

/* Returns the sum of an anchor, which is stored directly before the node. The head has none. */
static struct row_changes *sum_of(struct node *anchor)
{
    TL_ASSERT_SLOW(is_anchor(anchor) && anchor->key_bytes > 0);
    return (struct row_changes *)anchor - 1;
}

static struct row_changes changes_of(const struct node *node)
{
    return (struct row_changes){.rows_added = node->exists - node->has_existed,
                                .keys_count = node->has_changed};
}

static void changes_add(struct row_changes *sum, struct row_changes changes)
{
    sum->rows_added += changes.rows_added;
    sum->keys_count += changes.keys_count;
}

/* ---- Life cycle ---------------------------------------------------------------------------- */

struct memtable *memtable_create(raft_index first)
{
    struct memtable *memtable = xcalloc(1, sizeof *memtable);

    memtable->head = xcalloc(1, node_bytes(HEIGHT_MAX, 0));
    memtable->head->height = HEIGHT_MAX;
    atomic_init(&memtable->head->newest, NULL);
    for (uint32_t level = 0; level < HEIGHT_MAX; level++) {
        atomic_init(&memtable->head->next[level], NULL);
        memtable->finger[level] = memtable->head;
    }

    atomic_init(&memtable->height, 1);
    atomic_init(&memtable->index, NULL);
    prng_init(&memtable->prng, first);
    memtable->first = first;
    memtable->put_index = first;
    memtable->published = first;
    memtable->leaf_pages.count = UINT64_MAX;
    return memtable;
}

void memtable_destroy(struct memtable *memtable)
{
    if (memtable == NULL) {
        return;
    }
    TL_ASSERT(memtable->refs_count == 0);

    struct key_index *index = atomic_load_explicit(&memtable->index, memory_order_relaxed);
    while (index != NULL) {
        struct key_index *older = index->older;
        free(index);
        index = older;
    }

    arena_clear(&memtable->nodes);
    arena_clear(&memtable->versions);
    buf_release(memtable->conf);
    for (struct history_delta *delta; (delta = memtable->history) != NULL;) {
        memtable->history = delta->next;
        history_delta_destroy(delta);
    }
    free(memtable->head);
    free(memtable);
}

void memtable_acquire(struct memtable *memtable)
{
    memtable->refs_count++;
    TL_ASSERT(memtable->refs_count > 0); /* no overflow */
}

void memtable_release(struct memtable *memtable)
{
    TL_ASSERT(memtable->refs_count > 0);
    memtable->refs_count--;
    if (memtable->refs_count == 0) {
        memtable_destroy(memtable);
    }
}

/* ---- Searching ----------------------------------------------------------------------------- */

/* Returns the first node whose key is >= key, or NULL. If `finger` is not NULL, it receives the
 * last node before the result on every level in use. */
static struct node *search(const struct memtable *memtable, struct bytes key, struct node **finger)
{
    struct node *node = memtable->head;
    struct node *not_before = NULL; /* a node known to be >= key from the level above */
    uint32_t level = atomic_load_explicit(&memtable->height, memory_order_relaxed);
    TL_ASSERT(level >= 1);          /* invariant 4 */
    TL_ASSERT(level <= HEIGHT_MAX); /* invariant 4 */
    while (level > 0) {
        level--;
        struct node *next = node_next(node, level);
        while (next != NULL && next != not_before && bytes_compare(node_key(next), key) < 0) {
            node = next;
            next = node_next(node, level);
        }
        not_before = next;
        if (finger != NULL) finger[level] = node;
    }
    TL_ASSERT_SLOW(node == memtable->head || bytes_compare(node_key(node), key) < 0);
    TL_ASSERT_SLOW(not_before == NULL || bytes_compare(node_key(not_before), key) >= 0);
    return not_before;
}

static bool key_is(const struct node *node, struct bytes key)
{
    return node != NULL && bytes_equal(node_key(node), key);
}

/* Returns the node of the key, or NULL. */
static struct node *find(const struct memtable *memtable, struct bytes key)
{
    const struct key_index *index = atomic_load_explicit(&memtable->index, memory_order_acquire);
    if (index == NULL) return NULL;
    uint64_t hash = hash_checksum(key);
    for (uint32_t i = 0; i < SLOTS_TRIED_MAX; i++) {
        const struct slot *slot = &index->slots[(hash + i) & (index->slots_count - 1)];
        struct node *node = atomic_load_explicit(&slot->node, memory_order_acquire);
        if (node == NULL) return NULL; /* invariant 5 */
        if (slot->hash == hash && key_is(node, key)) return node;
    }
    struct node *node = search(memtable, key, NULL);
    return key_is(node, key) ? node : NULL;
}

/* Returns whether `key` belongs directly after the finger on `level`. By invariant 3, the result
 * for level 0 holds for all levels: a node after finger[level] is after finger[0] too, and so not
 * before the next node. */
static bool finger_is_valid(const struct memtable *memtable, struct bytes key, uint32_t level)
{
    const struct node *before = memtable->finger[level];
    if (before != memtable->head && bytes_compare(node_key(before), key) >= 0) {
        return false;
    }
    const struct node *after = node_next(before, level);
    return after == NULL || bytes_compare(node_key(after), key) >= 0;
}

/* Moves the finger to the place of the key. In a bulk load it is there already, because the keys
 * are in order. */
static void move_finger(struct memtable *memtable, struct bytes key)
{
    if (finger_is_valid(memtable, key, 0)) return;
    (void)search(memtable, key, memtable->finger); /* only the finger is needed */
}

static bool version_at(const struct node *node, raft_index at, struct memtable_version *out_version)
{
    const struct version *version = atomic_load_explicit(&node->newest, memory_order_acquire);
    while (version != NULL && version->index > at) {
        version = version->older;
    }
    if (version == NULL) {
        return false;
    }
    TL_ASSERT(!version->is_deletion || version->value_bytes == 0);
    *out_version = (struct memtable_version){
        .index = version->index,
        .value = version->is_deletion ? bytes_make(NULL, 0)
                                      : bytes_make(version->value, version->value_bytes),
    };
    return true;
}

/* ---- Writing ------------------------------------------------------------------------------- */

static bool has_overflow_pages(size_t key_bytes, size_t value_bytes)
{
    return PAGE_NODE_HEADER_BYTES + key_bytes + value_bytes > PAGE_NODE_BYTES_MAX;
}

/* Returns the bytes that a row takes in its leaf page. */
static uint64_t leaf_bytes_of(size_t key_bytes, size_t value_bytes)
{
    size_t data_bytes = has_overflow_pages(key_bytes, value_bytes) ? sizeof(uint64_t) : value_bytes;
    size_t node_bytes_in_page = PAGE_NODE_HEADER_BYTES + key_bytes + data_bytes;
    TL_ASSERT(node_bytes_in_page <= PAGE_NODE_BYTES_MAX);
    return node_bytes_in_page + PAGE_NODE_INDEX_BYTES;
}

/* Adds (sign 1) or subtracts (-1) the space that a newest version is expected to need in LMDB in
 * addition to the leaf that its key is on. A value that fits into the place of the old one splits
 * no leaf. */
static void count_pages(struct memtable *memtable, const struct node *node,
                        const struct version *version, int sign)
{
    TL_ASSERT(sign == 1 || sign == -1);
    uint64_t unit = sign > 0 ? 1 : UINT64_MAX; /* UINT64_MAX is -1 modulo 2^64 */
    if (node->key_bytes > SEGMENT_FIRST_BYTES) {
        /* Each segment after the first may be on a leaf of its own, and the value has the key. */
        uint64_t bytes =
            version->is_deletion ? 0 : (uint64_t)node->key_bytes + version->value_bytes;
        memtable->segments_count += unit * (node->key_bytes / SEGMENT_LATER_BYTES);
        memtable->overflow_pages += unit * (bytes / MEMTABLE_PAGE_BYTES + 1);
        return;
    }

    if (version->is_deletion) {
        return;
    }
    if (has_overflow_pages(node->key_bytes, version->value_bytes)) {
        uint64_t bytes = PAGE_HEADER_BYTES + (uint64_t)version->value_bytes;
        memtable->overflow_pages +=
            unit * ((bytes + MEMTABLE_PAGE_BYTES - 1) / MEMTABLE_PAGE_BYTES);
    }

    uint64_t needed = leaf_bytes_of(node->key_bytes, version->value_bytes);
    uint64_t there =
        node->replaced_bytes > 0 ? leaf_bytes_of(node->key_bytes, node->replaced_bytes) : 0;
    memtable->leaf_bytes += unit * (needed - TL_MIN(needed, there));
}

static struct version *version_create(struct memtable *memtable, raft_index index,
                                      size_t value_bytes, bool is_deletion)
{
    struct version *version = arena_alloc(&memtable->versions, sizeof *version + value_bytes);
    *version = (struct version){
        .index = index,
        .value_bytes = (uint32_t)value_bytes,
        .is_deletion = is_deletion,
    };
    return version;
}

/* Records that the node's row is created or deleted. `anchor` is the head, or the last anchor that
 * is not after the node. */
static void count_change(const struct memtable *memtable, struct node *anchor, struct node *node,
                         bool is_deletion)
{
    const struct row_changes change = {.rows_added = is_deletion ? -1 : 1,
                                       .keys_count = !node->has_changed};
    if (anchor != memtable->head) changes_add(sum_of(anchor), change);
    if (!node->has_changed) node->has_existed = is_deletion;
    node->exists = !is_deletion;
    node->has_changed = true;
}

/* Returns the head, or the last anchor that is not after the node. */
static struct node *find_anchor(const struct memtable *memtable, struct node *node)
{
    if (is_anchor(node)) return node;
    struct node *finger[HEIGHT_MAX] = {[ANCHOR_LEVEL] = memtable->head};
    (void)search(memtable, node_key(node), finger); /* only the finger is needed */
    return finger[ANCHOR_LEVEL];
}

/* Moves the changes of the nodes after a new anchor from the previous anchor's sum to its own. */
static void split_sum(const struct memtable *memtable, struct node *before, struct node *anchor)
{
    struct row_changes moved = {};
    const struct node *node = node_next(anchor, 0);
    for (; node != NULL && !is_anchor(node); node = node_next(node, 0))
        changes_add(&moved, changes_of(node));
    *sum_of(anchor) = moved;
    if (before == memtable->head) return;
    sum_of(before)->rows_added -= moved.rows_added;
    sum_of(before)->keys_count -= moved.keys_count;
}

/* Adds the version at the front of the node's chain, or replaces the version of the same entry. The
 * replaced version is not published yet, and a reader that has reached it still finds the older
 * versions. */
static void add_version(struct memtable *memtable, struct node *node, struct version *version)
{
    const struct version *newest = atomic_load_explicit(&node->newest, memory_order_relaxed);
    TL_ASSERT(newest->index <= version->index); /* invariant 2 */
    version->older = newest->index == version->index ? newest->older : newest;
    if (version->is_deletion != newest->is_deletion && node_key(node).data[0] == ENV_KEY_ROW)
        count_change(memtable, find_anchor(memtable, node), node, version->is_deletion);
    count_pages(memtable, node, newest, -1);
    count_pages(memtable, node, version, 1);
    atomic_store_explicit(&node->newest, version, memory_order_release);
}

static uint32_t draw_height(struct memtable *memtable)
{
    uint64_t random = prng_next(&memtable->prng);
    uint32_t height = 1;
    while (height < HEIGHT_MAX && (random & 3) == 0) {
        height++;
        random >>= 2;
    }
    return height;
}

static void index_add(struct key_index *index, struct node *node)
{
    uint64_t hash = hash_checksum(node_key(node));
    for (uint32_t i = 0; i < SLOTS_TRIED_MAX; i++) {
        struct slot *slot = &index->slots[(hash + i) & (index->slots_count - 1)];
        if (atomic_load_explicit(&slot->node, memory_order_relaxed) != NULL) continue;
        slot->hash = hash;
        atomic_store_explicit(&slot->node, node, memory_order_release);
        return;
    }
}

/* Replaces the index by a larger one when it is half full. A reader that still uses the old index
 * misses only nodes that are added from now on, whose versions are above the log index at which it
 * reads. */
static void index_grow(struct memtable *memtable)
{
    struct key_index *old = atomic_load_explicit(&memtable->index, memory_order_relaxed);
    uint32_t slots_count = old == NULL ? SLOTS_FIRST : old->slots_count * SLOTS_GROWTH;
    if (old != NULL && memtable->keys_count < old->slots_count / 2) return;
    if (slots_count > SLOTS_MAX) return;
    struct key_index *index = xcalloc(1, sizeof *index + slots_count * sizeof index->slots[0]);
    index->older = old;
    index->slots_count = slots_count;
    struct node *node = node_next(memtable->head, 0);
    for (; node != NULL; node = node_next(node, 0)) index_add(index, node);
    atomic_store_explicit(&memtable->index, index, memory_order_release);
}

/* Adds the node at the finger, which must be at the key's position. */
static void add_node(struct memtable *memtable, struct bytes key, struct version *version,
                     size_t replaced_bytes)
{
    TL_ASSERT(!memtable->is_frozen);
    index_grow(memtable);
    uint32_t height = draw_height(memtable);
    uint32_t height_now = atomic_load_explicit(&memtable->height, memory_order_relaxed);
    for (uint32_t level = 0; level < height; level++) {
        TL_ASSERT_SLOW(finger_is_valid(memtable, key, level));
    }
    if (height > height_now) {
        /* A reader that sees the new height too early finds NULL there and uses the next level. */
        atomic_store_explicit(&memtable->height, height, memory_order_relaxed);
    }

    size_t sum_bytes = height > ANCHOR_LEVEL ? sizeof(struct row_changes) : 0;
    uint8_t *memory = arena_alloc(&memtable->nodes, sum_bytes + node_bytes(height, key.count));
    struct node *node = (void *)(memory + sum_bytes);
    atomic_init(&node->newest, version);
    node->replaced_bytes = (uint32_t)replaced_bytes;
    node->key_bytes = (uint16_t)key.count;
    node->height = (uint8_t)height;
    node->has_changed = node->has_existed = node->exists = false;
    memcpy(node->next + height, key.data, key.count);
    for (uint32_t level = 0; level < height; level++) {
        atomic_init(&node->next[level], node_next(memtable->finger[level], level));
    }
    if (is_anchor(node)) split_sum(memtable, memtable->finger[ANCHOR_LEVEL], node);
    for (uint32_t level = 0; level < height; level++) {
        atomic_store_explicit(&memtable->finger[level]->next[level], node, memory_order_release);
        memtable->finger[level] = node;
    }
    index_add(atomic_load_explicit(&memtable->index, memory_order_relaxed), node);
    memtable->keys_count++;
    TL_ASSERT(memtable->keys_count > 0); /* no overflow */
    count_pages(memtable, node, version, 1);
    if (key.data[0] == ENV_KEY_ROW && (version->is_deletion || replaced_bytes == 0))
        count_change(memtable, memtable->finger[ANCHOR_LEVEL], node, version->is_deletion);
}

uint8_t *memtable_put(struct memtable *memtable, raft_index index, struct bytes env_key,
                      size_t value_bytes, size_t replaced_bytes, bool is_deletion)
{
    memtable_check(memtable);
    TL_ASSERT(!memtable->is_frozen);
    TL_ASSERT(index > memtable->published);
    TL_ASSERT(index >= memtable->put_index);
    TL_ASSERT(env_key.count > 0);
    TL_ASSERT(env_key.count <= ENV_KEY_BYTES_MAX);
    TL_ASSERT(value_bytes <= BUF_BYTES_MAX);
    TL_ASSERT(replaced_bytes <= BUF_BYTES_MAX);
    TL_ASSERT(!is_deletion || value_bytes == 0);

    memtable->put_index = index;
    struct node *node = find(memtable, env_key);
    struct version *version = version_create(memtable, index, value_bytes, is_deletion);
    if (node != NULL) {
        add_version(memtable, node, version);
    } else {
        move_finger(memtable, env_key);
        add_node(memtable, env_key, version, replaced_bytes);
    }
    return is_deletion ? NULL : version->value;
}

void memtable_publish(struct memtable *memtable, raft_index index)
{
    memtable_check(memtable);
    TL_ASSERT(!memtable->is_frozen);
    TL_ASSERT(index >= memtable->put_index);
    TL_ASSERT(index > memtable->published);
    memtable->put_index = index;
    memtable->published = index;
    memtable_check(memtable);
}

void memtable_add_history(struct memtable *memtable, struct history_delta *delta)
{
    TL_ASSERT(!memtable->is_frozen);
    delta->next = memtable->history;
    memtable->history = delta;
}

void memtable_freeze(struct memtable *memtable, const struct group_state *final, struct bytes conf)
{
    TL_ASSERT(!memtable->is_frozen);
    TL_ASSERT(final->index == memtable->published);
    TL_ASSERT(conf.count <= GROUP_STATE_CONF_BYTES_MAX); /* the limit of the state row */
    memtable->final = *final;
    memtable->conf = buf_copy(conf);
    memtable->is_frozen = true;
    memtable_check(memtable);
}

/* ---- Reading ------------------------------------------------------------------------------- */

bool memtable_find_tip(struct memtable *memtable, struct bytes env_key,
                       struct memtable_version *out_version)
{
    TL_ASSERT(!memtable->is_frozen);
    const struct node *node = find(memtable, env_key);
    return node != NULL && version_at(node, UINT64_MAX, out_version);
}

bool memtable_find(const struct memtable *memtable, struct bytes env_key, raft_index at,
                   struct memtable_version *out_version)
{
    const struct node *node = find(memtable, env_key);
    return node != NULL && version_at(node, at, out_version);
}

/* Returns the last node before the key, or NULL. This takes a search, because links point forwards
 * only. */
static const struct node *search_before(const struct memtable *memtable, struct bytes key)
{
    struct node *finger[HEIGHT_MAX];
    (void)search(memtable, key, finger); /* only the finger is needed */
    return finger[0] != memtable->head ? finger[0] : NULL;
}

static const struct node *cursor_step(const struct memtable_cursor *cursor, const struct node *node)
{
    return cursor->is_reverse ? search_before(cursor->memtable, node_key(node))
                              : node_next(node, 0);
}

/* Sets the cursor to the first node from `node` on that has a visible version. Returns false if
 * there is none. */
static bool cursor_settle(struct memtable_cursor *cursor, const struct node *node)
{
    while (node != NULL && !version_at(node, cursor->at, &cursor->version)) {
        node = cursor_step(cursor, node);
    }
    TL_ASSERT(node == NULL || cursor->version.index <= cursor->at);
    cursor->node = node;
    if (node != NULL) cursor->env_key = node_key(node);
    return node != NULL;
}

bool memtable_cursor_seek(struct memtable_cursor *cursor, const struct memtable *memtable,
                          struct bytes start, bool is_reverse, raft_index at)
{
    TL_ASSERT(!is_reverse || start.count > 0); /* no key is before the empty one */
    cursor->memtable = memtable;
    cursor->is_reverse = is_reverse;
    cursor->at = at;
    return cursor_settle(cursor, is_reverse ? search_before(memtable, start)
                                            : search(memtable, start, NULL));
}

bool memtable_cursor_next(struct memtable_cursor *cursor)
{
    TL_ASSERT(cursor->node != NULL);
    return cursor_settle(cursor, cursor_step(cursor, cursor->node));
}

void memtable_walk(const struct memtable *memtable, struct bytes start, raft_index at,
                   bool (*on_item)(void *context, struct bytes env_key,
                                   const struct memtable_version *version),
                   void *context)
{
    struct memtable_cursor cursor;
    bool is_found = memtable_cursor_seek(&cursor, memtable, start, false, at);
    while (is_found && on_item(context, cursor.env_key, &cursor.version)) {
        is_found = memtable_cursor_next(&cursor);
    }
}

bool memtable_add_row_changes(const struct memtable *memtable, struct bytes after, struct bytes end,
                              raft_index at, struct row_changes *sum)
{
    if (memtable->put_index > at) return false;
    struct node *node = search(memtable, after, NULL);
    if (key_is(node, after)) node = node_next(node, 0);
    while (node != NULL && bytes_compare(node_key(node), end) < 0) {
        struct node *next = is_anchor(node) ? node_next(node, ANCHOR_LEVEL) : NULL;
        bool covers_sum = next != NULL && bytes_compare(node_key(next), end) <= 0;
        changes_add(sum, covers_sum ? *sum_of(node) : changes_of(node)); /* invariant 7 */
        node = covers_sum ? next : node_next(node, 0);
    }
    return true;
}

/* ---- Queries ------------------------------------------------------------------------------- */

raft_index memtable_first(const struct memtable *memtable)
{
    return memtable->first;
}

raft_index memtable_last(const struct memtable *memtable)
{
    return memtable->published;
}

const struct group_state *memtable_final(const struct memtable *memtable)
{
    TL_ASSERT(memtable->is_frozen);
    return &memtable->final;
}

struct bytes memtable_conf(const struct memtable *memtable)
{
    TL_ASSERT(memtable->is_frozen);
    return buf_bytes(memtable->conf);
}

const struct history_delta *memtable_history(const struct memtable *memtable)
{
    return memtable->history;
}

uint32_t memtable_keys_count(const struct memtable *memtable)
{
    return memtable->keys_count;
}

size_t memtable_bytes(const struct memtable *memtable)
{
    return memtable->nodes.bytes + memtable->versions.bytes;
}

bool memtable_is_frozen(const struct memtable *memtable)
{
    return memtable->is_frozen;
}

void memtable_set_leaf_pages(struct memtable *memtable, struct leaf_pages leaf_pages)
{
    memtable->leaf_pages = leaf_pages;
}

struct leaf_pages memtable_leaf_pages(const struct memtable *memtable)
{
    return memtable->leaf_pages;
}

/* Estimates how many of L leaves hold k random rows. The expected number is L (1 - exp(-k / L)), of
 * which 2kL / (2L + k) is a close upper bound (a Padé approximant) up to k = 2L. In a large table
 * most rows are on different leaves. */
static uint64_t touched_leaves(uint64_t rows_count, uint64_t leaves_count)
{
    if (rows_count == 0 || leaves_count > UINT32_MAX) {
        return rows_count;
    }
    uint64_t touched = 2 * rows_count * leaves_count / (2 * leaves_count + rows_count);
    TL_ASSERT(touched <= rows_count);
    return TL_MIN(touched, leaves_count);
}

/* New bytes split the leaves that they are added to. Branch pages are not counted: they are about
 * one in a hundred. */
uint64_t memtable_pages(const struct memtable *memtable)
{
    uint64_t new_leaves = memtable->leaf_bytes / PAGE_FILL_BYTES;
    uint64_t old_leaves =
        touched_leaves(memtable->keys_count, memtable->leaf_pages.count) + memtable->segments_count;

    /* In a file with larger pages, a change copies more bytes, and the pages of large values may be
     * only half full. */
    uint64_t scale = TL_MAX(memtable->leaf_pages.page_bytes / MEMTABLE_PAGE_BYTES, 1u);
    return old_leaves * scale + new_leaves + memtable->overflow_pages * TL_MIN(scale, 2u);
}

bool memtable_is_full(const struct memtable *memtable, uint32_t permille)
{
    TL_ASSERT(permille <= 1000);
    uint64_t scale = permille;
    return memtable->keys_count >= MEMTABLE_ROWS_MAX * scale / 1000 ||
           memtable_bytes(memtable) >= MEMTABLE_BYTES_MAX * scale / 1000;
}
