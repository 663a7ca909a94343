/* disk_sort.c - see disk_sort.h. An item is a struct head, the key and the record. */

#include "disk_sort.h"

#include <errno.h>
#include <stdlib.h>
#include <unistd.h>

#include "../common/output_file.h"
#include "../common/report.h"
#include "trilith/base/alloc.h"

#define RUN_BYTES (16u * 1024u * 1024u) /* the memory at which the items become a run */
#define WINDOW_BYTES 16384u             /* the part of each run that is in memory during a merge */

struct head {
    uint32_t key_bytes;
    uint32_t record_bytes;
};

static_assert(sizeof(struct head) + DISK_SORT_KEY_BYTES_MAX <= WINDOW_BYTES, "a key must fit");

/* The extent of a run in the file. */
struct run {
    uint64_t start, end;
};

static bool fail_file(void)
{
    return report_error("a temporary file in %s: %s; name a directory with space for two copies of "
                        "the data with --temp-dir",
                        output_file_temp_dir(), strerror(errno));
}

/* ---- items, which need not be aligned ---- */

static struct head head_of(const uint8_t *item)
{
    struct head head;
    memcpy(&head, item, sizeof head);
    return head;
}

static struct bytes key_of(const uint8_t *item)
{
    return bytes_make(item + sizeof(struct head), head_of(item).key_bytes);
}

static struct bytes record_of(const uint8_t *item)
{
    const struct head head = head_of(item);
    return bytes_make(item + sizeof head + head.key_bytes, head.record_bytes);
}

static size_t item_bytes(const uint8_t *item)
{
    const struct head head = head_of(item);
    return sizeof head + head.key_bytes + head.record_bytes;
}

/* ---- the items in memory ---- */

static int compare_items(const void *one, const void *other)
{
    const uint8_t *a = *(const uint8_t *const *)one, *b = *(const uint8_t *const *)other;
    int order = bytes_compare(key_of(a), key_of(b));
    return order != 0 ? order : TL_COMPARE(a, b);
}

/* Passes the items in memory to on_item in their order, until it returns false. */
static bool visit_sorted(const struct disk_sort *sort,
                         bool (*on_item)(void *context, const uint8_t *item), void *context)
{
    if (sort->items_count == 0) return true;
    const uint8_t **items = xcalloc(sort->items_count, sizeof *items);
    items[0] = sort->items.data;
    for (size_t i = 1; i < sort->items_count; i++)
        items[i] = items[i - 1] + item_bytes(items[i - 1]);
    qsort(items, sort->items_count, sizeof *items, compare_items);

    bool is_ok = true;
    for (size_t i = 0; i < sort->items_count && is_ok; i++) is_ok = on_item(context, items[i]);
    free(items);
    return is_ok;
}

static bool write_item(void *file, const uint8_t *item)
{
    return fwrite(item, item_bytes(item), 1, file) == 1 || fail_file();
}

/* Moves the items that are in memory to a new run, unless there are none. */
static bool write_run(struct disk_sort *sort)
{
    if (sort->items_count == 0) return true;
    if (sort->file == NULL) sort->file = output_file_create_unnamed();
    if (sort->file == NULL) return fail_file();
    if (!visit_sorted(sort, write_item, sort->file)) return false;

    const struct run run = {sort->file_bytes, sort->file_bytes + sort->items.count};
    strbuf_add(&sort->runs, bytes_make(&run, sizeof run));
    sort->file_bytes = run.end;
    sort->items_count = 0;
    strbuf_cut(&sort->items, 0);
    return fflush(sort->file) == 0 || fail_file();
}

bool disk_sort_add(struct disk_sort *sort, struct bytes key, struct bytes record)
{
    TL_ASSERT(key.count <= DISK_SORT_KEY_BYTES_MAX && record.count <= UINT32_MAX);
    const struct head head = {(uint32_t)key.count, (uint32_t)record.count};
    strbuf_add(&sort->items, bytes_make(&head, sizeof head));
    strbuf_add(&sort->items, key);
    strbuf_add(&sort->items, record);
    sort->items_count++;
    return sort->items.count + sort->items_count * sizeof(void *) < RUN_BYTES || write_run(sort);
}

/* ---- merging runs ---- */

/* A position in a run. The window has at least the head and the key of the next item. */
struct cursor {
    uint64_t next, end; /* the positions in the file of the next item, and of the run's end */
    uint64_t window_start, window_end;
    uint8_t *window; /* WINDOW_BYTES; borrowed */
};

struct receiver {
    disk_sort_on_record on_record;
    void *context;
};

static bool pass_item(void *context, const uint8_t *item)
{
    const struct receiver *receiver = context;
    return receiver->on_record(receiver->context, key_of(item), record_of(item));
}

static bool read_at(const struct disk_sort *sort, uint64_t offset, void *out_data, size_t count)
{
    errno = EIO; /* the reason if the file is truncated */
    return pread(fileno(sort->file), out_data, count, (off_t)offset) == (ssize_t)count ||
           fail_file();
}

static const uint8_t *next_item(const struct cursor *cursor)
{
    return cursor->window + (cursor->next - cursor->window_start);
}

static bool move_to(const struct disk_sort *sort, struct cursor *cursor, uint64_t offset)
{
    cursor->next = offset;
    uint64_t needed_end =
        TL_MIN(offset + sizeof(struct head) + DISK_SORT_KEY_BYTES_MAX, cursor->end);
    if (offset == cursor->end || needed_end <= cursor->window_end) return true;
    cursor->window_start = offset;
    cursor->window_end = TL_MIN(offset + WINDOW_BYTES, cursor->end);
    return read_at(sort, offset, cursor->window, cursor->window_end - offset);
}

/* Returns whether the next item of `a` comes first. With equal keys, the earlier run does. */
static bool precedes(const struct cursor *a, const struct cursor *b)
{
    int order = bytes_compare(key_of(next_item(a)), key_of(next_item(b)));
    return order != 0 ? order < 0 : a->next < b->next;
}

/* Moves a cursor of a binary heap down to its place. */
static void sift_down(struct cursor *heap, size_t count, size_t at)
{
    for (size_t child = 2 * at + 1; child < count; at = child, child = 2 * at + 1) {
        if (child + 1 < count && precedes(&heap[child + 1], &heap[child])) child++;
        if (!precedes(&heap[child], &heap[at])) return;
        const struct cursor parent = heap[at];
        heap[at] = heap[child];
        heap[child] = parent;
    }
}

static bool merge(const struct disk_sort *sort, struct cursor *heap, size_t count,
                  struct receiver *receiver)
{
    for (size_t i = count / 2; i > 0; i--) sift_down(heap, count, i - 1);
    while (count > 0) {
        const uint8_t *item = next_item(heap);
        const size_t bytes = item_bytes(item);
        if (heap->next + bytes > heap->window_end) {
            /* This buffer has held every item before, so it is large enough for each of them. */
            TL_ASSERT(bytes <= sort->items.capacity);
            item = sort->items.data;
            if (!read_at(sort, heap->next, sort->items.data, bytes)) return false;
        }
        if (!pass_item(receiver, item) || !move_to(sort, heap, heap->next + bytes)) return false;
        if (heap->next == heap->end) heap[0] = heap[--count];
        sift_down(heap, count, 0);
    }
    return true;
}

bool disk_sort_read(struct disk_sort *sort, disk_sort_on_record on_record, void *context)
{
    struct receiver receiver = {on_record, context};
    if (sort->file == NULL) return visit_sorted(sort, pass_item, &receiver);
    if (!write_run(sort)) return false;

    const struct run *runs = (void *)sort->runs.data;
    const size_t count = sort->runs.count / sizeof *runs;
    struct cursor *heap = xcalloc(count, sizeof *heap);
    uint8_t *windows = xcalloc(count, WINDOW_BYTES);
    bool is_ok = true;
    for (size_t i = 0; i < count && is_ok; i++) {
        heap[i] = (struct cursor){.end = runs[i].end, .window = windows + i * WINDOW_BYTES};
        is_ok = move_to(sort, &heap[i], runs[i].start);
    }
    is_ok = is_ok && merge(sort, heap, count, &receiver);
    free(windows);
    free(heap);
    return is_ok;
}

void disk_sort_clear(struct disk_sort *sort)
{
    if (sort->file != NULL) (void)fclose(sort->file); /* The content is no longer needed. */
    strbuf_clear(&sort->runs);
    strbuf_clear(&sort->items);
    *sort = (struct disk_sort){};
}
