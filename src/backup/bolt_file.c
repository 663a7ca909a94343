/* bolt_file.c - see bolt_file.h.
 *
 * A file has two meta pages, and then the pages of its trees, each parent after its children. The
 * last tree maps the names of the buckets to their roots. Integers are little-endian.
 *
 *   page            u64 number, u16 kind, u16 elements, u32 further pages; elements; their data
 *   leaf element    u32 flags, u32 distance to its key, u32 key size, u32 value size
 *   branch element  u32 distance to its key, u32 key size, u64 number of the child
 *
 * The file has no list of free pages, which bbolt then builds by walking the trees.
 */

#include "bolt_file.h"

#include <stdio.h>

#include "trilith/base/alloc.h"
#include "trilith/base/codec.h"
#include "trilith/base/strbuf.h"

#define BOLT_VERSION 2u
#define PAGE_BYTES ETCD_DB_PAGE_BYTES
/* A leaf has several pages, because values of about 1 KB would leave a quarter of a single page
 * empty. bbolt splits such a leaf when it changes it. */
#define LEAF_BYTES (8u * PAGE_BYTES)
#define PAGE_HEAD_BYTES 16u
#define ELEMENT_BYTES 16u
#define ELEMENTS_MAX ((PAGE_BYTES - PAGE_HEAD_BYTES) / ELEMENT_BYTES)
#define ELEMENT_IS_BUCKET 1u
#define META_PAGES_COUNT 2u
#define META_HASHED_BYTES 56u
#define NO_FREE_LIST UINT64_MAX
#define LEVELS_MAX 10u /* A branch has over 80 children, so this suffices for any file. */

enum page_kind { PAGE_BRANCH = 1, PAGE_LEAF = 2, PAGE_META = 4 };

struct element {
    uint8_t key[BOLT_KEY_BYTES_MAX];
    uint32_t key_bytes;
    uint32_t value_bytes; /* 0 in a branch */
    uint64_t child;       /* 0 in a leaf */
};

/* The page that is being filled at one level of a tree. */
struct level {
    struct element elements[ELEMENTS_MAX];
    uint32_t count;
    size_t bytes; /* the size of the elements with their keys and values */
};

struct bolt_file {
    const struct etcd_db_output *output;
    bool is_writing; /* false in the first pass, which only counts the pages */
    bool has_failed;
    uint64_t pages_count;
    uint64_t root; /* the root of the last tree, according to the first pass */
    uint32_t leaf_flags;
    struct level levels[LEVELS_MAX]; /* the leaf is at level 0 */
    struct strbuf values;            /* the values of the leaf's elements */
    struct strbuf buckets;           /* an array of struct element, whose children are the roots */
};

/* ---- pages ---- */

static void emit(struct bolt_file *file, const void *data, size_t count)
{
    if (!file->is_writing || file->has_failed || count == 0) return;
    file->has_failed = !file->output->write(file->output->context, bytes_make(data, count));
}

static void put_page_head(uint8_t *at, uint64_t number, enum page_kind kind, uint32_t count,
                          size_t pages_count)
{
    put_u64(at, number);
    put_u16(at + 8, (uint16_t)kind);
    put_u16(at + 10, (uint16_t)count);
    put_u32(at + 12, (uint32_t)pages_count - 1);
}

/* Writes the elements of a level as a page, and empties the level. Returns the element that refers
 * to that page. */
static struct element write_page(struct bolt_file *file, uint32_t height)
{
    static const uint8_t zeros[PAGE_BYTES];
    struct level *level = &file->levels[height];
    const size_t bytes = PAGE_HEAD_BYTES + level->bytes;
    const size_t pages_count = (bytes + PAGE_BYTES - 1) / PAGE_BYTES;

    uint8_t head[PAGE_BYTES], *at = head + PAGE_HEAD_BYTES;
    put_page_head(head, file->pages_count, height == 0 ? PAGE_LEAF : PAGE_BRANCH, level->count,
                  pages_count);
    uint32_t data_bytes = 0;
    for (uint32_t i = 0; i < level->count; i++, at += ELEMENT_BYTES) {
        const struct element *element = &level->elements[i];
        const uint32_t distance = (level->count - i) * ELEMENT_BYTES + data_bytes;
        if (height == 0) {
            put_u32(at, file->leaf_flags);
            put_u32(at + 4, distance);
            put_u32(at + 8, element->key_bytes);
            put_u32(at + 12, element->value_bytes);
        } else {
            put_u32(at, distance);
            put_u32(at + 4, element->key_bytes);
            put_u64(at + 8, element->child);
        }
        data_bytes += element->key_bytes + element->value_bytes;
    }
    emit(file, head, (size_t)(at - head));

    struct bytes values = strbuf_bytes(&file->values);
    for (uint32_t i = 0; i < level->count && file->is_writing; i++) {
        emit(file, level->elements[i].key, level->elements[i].key_bytes);
        emit(file, values.data, level->elements[i].value_bytes);
        values = bytes_skip(values, level->elements[i].value_bytes);
    }
    emit(file, zeros, pages_count * PAGE_BYTES - bytes);

    struct element parent = level->elements[0];
    parent.value_bytes = 0;
    parent.child = file->pages_count;
    file->pages_count += pages_count;
    level->count = 0;
    level->bytes = 0;
    if (height == 0) strbuf_cut(&file->values, 0);
    return parent;
}

static uint64_t hash_fnv1a(struct bytes bytes)
{
    uint64_t hash = UINT64_C(0xCBF29CE484222325);
    for (size_t i = 0; i < bytes.count; i++) {
        hash = (hash ^ bytes.data[i]) * UINT64_C(0x100000001B3);
    }
    return hash;
}

static void write_meta_page(struct bolt_file *file, uint64_t number)
{
    uint8_t page[PAGE_BYTES] = {}, *meta = page + PAGE_HEAD_BYTES;
    put_page_head(page, number, PAGE_META, 0, 1);
    put_u32(meta, ETCD_DB_MAGIC);
    put_u32(meta + 4, BOLT_VERSION);
    put_u32(meta + 8, PAGE_BYTES);
    put_u64(meta + 16, file->root);
    put_u64(meta + 32, NO_FREE_LIST);
    put_u64(meta + 40, file->pages_count);
    put_u64(meta + 48, number); /* the transaction, whose parity selects its meta page */
    put_u64(meta + META_HASHED_BYTES, hash_fnv1a(bytes_make(meta, META_HASHED_BYTES)));
    (void)snprintf((char *)page + ETCD_DB_AT_LABEL, PAGE_BYTES - ETCD_DB_AT_LABEL, "%s",
                   file->output->label);
    emit(file, page, sizeof page);
}

/* ---- trees ---- */

static struct element element_make(struct bytes key)
{
    TL_ASSERT(key.count > 0 && key.count <= BOLT_KEY_BYTES_MAX);
    struct element element = {.key_bytes = (uint32_t)key.count};
    memcpy(element.key, key.data, key.count);
    return element;
}

static size_t element_bytes(const struct element *element)
{
    return ELEMENT_BYTES + element->key_bytes + element->value_bytes;
}

/* Appends an element to a level, after writing the level's page if the element does not fit. */
static void add_element(struct bolt_file *file, uint32_t height, struct element element)
{
    TL_ASSERT(height < LEVELS_MAX);
    struct level *level = &file->levels[height];
    const size_t bytes = PAGE_HEAD_BYTES + level->bytes + element_bytes(&element);
    const bool fits =
        level->count < ELEMENTS_MAX && bytes <= (height == 0 ? LEAF_BYTES : PAGE_BYTES);
    if (level->count > 0 && !fits) {
        /* bbolt panics if it rebalances the only child of a branch. So a full branch leaves its
         * last child to the next branch, which may get no more than the new element. */
        const struct element last = level->elements[level->count - 1];
        if (height > 0) {
            level->count--;
            level->bytes -= element_bytes(&last);
        }
        add_element(file, height + 1, write_page(file, height));
        if (height > 0) add_element(file, height, last);
    }
    level->elements[level->count++] = element;
    level->bytes += element_bytes(&element);
}

/* Writes the remaining pages of the current tree, and returns the number of its root. */
static uint64_t end_tree(struct bolt_file *file)
{
    for (uint32_t height = 0;; height++) {
        const struct element parent = write_page(file, height);
        if (height + 1 == LEVELS_MAX || file->levels[height + 1].count == 0) return parent.child;
        add_element(file, height + 1, parent);
    }
}

void bolt_file_add(struct bolt_file *file, struct bytes key, struct bytes value)
{
    struct element element = element_make(key);
    element.value_bytes = (uint32_t)value.count;
    add_element(file, 0, element);
    if (file->is_writing) strbuf_add(&file->values, value);
}

void bolt_file_end_bucket(struct bolt_file *file, const char *name)
{
    struct element bucket = element_make(bytes_of(name));
    bucket.child = end_tree(file);
    strbuf_add(&file->buckets, bytes_make(&bucket, sizeof bucket));
}

/* ---- the file ---- */

struct bolt_file *bolt_file_create(const struct etcd_db_output *output)
{
    struct bolt_file *file = xcalloc(1, sizeof *file);
    file->output = output;
    file->pages_count = META_PAGES_COUNT;
    return file;
}

void bolt_file_destroy(struct bolt_file *file)
{
    strbuf_clear(&file->values);
    strbuf_clear(&file->buckets);
    free(file);
}

bool bolt_file_is_counting(const struct bolt_file *file)
{
    return !file->is_writing;
}

bool bolt_file_has_failed(const struct bolt_file *file)
{
    return file->has_failed;
}

/* Writes the tree that lists the buckets, and returns its root. */
static uint64_t list_buckets(struct bolt_file *file)
{
    file->leaf_flags = ELEMENT_IS_BUCKET;
    const struct element *buckets = (const void *)file->buckets.data;
    for (size_t i = 0; i < file->buckets.count / sizeof *buckets; i++) {
        uint8_t value[16] = {}; /* the root, and a sequence number that etcd does not use */
        put_u64(value, buckets[i].child);
        bolt_file_add(file, bytes_make(buckets[i].key, buckets[i].key_bytes),
                      bytes_make(value, sizeof value));
    }
    const uint64_t root = end_tree(file);
    file->leaf_flags = 0;
    strbuf_cut(&file->buckets, 0);
    return root;
}

uint64_t bolt_file_end_pass(struct bolt_file *file)
{
    const uint64_t root = list_buckets(file);
    const uint64_t bytes = file->pages_count * PAGE_BYTES;
    if (file->is_writing) {
        TL_ASSERT(root == file->root);
        return bytes;
    }

    file->root = root;
    file->is_writing = true;
    for (uint64_t i = 0; i < META_PAGES_COUNT; i++) write_meta_page(file, i);
    file->pages_count = META_PAGES_COUNT;
    return bytes;
}
