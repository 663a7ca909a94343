/* sorter.c - an incremental heapsort. The root of the heap is the last row in sort order. */

#include "sorter.h"

#include "trilith/base/alloc.h"

#define CAPACITY_MIN 16u

static int compare_targets(Etcd__SortTarget target, const Etcd__KeyValue *a,
                           const Etcd__KeyValue *b)
{
    switch (target) {
    case ETCD__SORT_TARGET__VERSION:
        return TL_COMPARE(a->version, b->version);
    case ETCD__SORT_TARGET__CREATE:
        return TL_COMPARE(a->create_revision, b->create_revision);
    case ETCD__SORT_TARGET__MOD:
        return TL_COMPARE(a->mod_revision, b->mod_revision);
    case ETCD__SORT_TARGET__VALUE:
        return bytes_compare(bytes_of_field(a->value), bytes_of_field(b->value));
    default:
        return bytes_compare(bytes_of_field(a->key), bytes_of_field(b->key));
    }
}

static bool precedes(const struct sorter *sorter, const Etcd__KeyValue *a, const Etcd__KeyValue *b)
{
    int order = compare_targets(sorter->target, a, b);
    if (order == 0) return compare_targets(ETCD__SORT_TARGET__KEY, a, b) < 0;
    return sorter->is_descending ? order > 0 : order < 0;
}

static size_t bytes_of_row(const Etcd__KeyValue *row)
{
    return sizeof *row + row->key.len + row->value.len;
}

static Etcd__KeyValue *copy_row(struct sorter *sorter, const Etcd__KeyValue *row)
{
    Etcd__KeyValue *copy = xmalloc(bytes_of_row(row));
    *copy = *row;
    copy->key.data = memcpy(copy + 1, row->key.data, row->key.len);
    copy->value.data = copy->key.data + row->key.len;
    if (row->value.len > 0) memcpy(copy->value.data, row->value.data, row->value.len);
    sorter->bytes += bytes_of_row(row);
    return copy;
}

/* Puts the row into the heap, whose root is vacant. */
static void sift_down(struct sorter *sorter, Etcd__KeyValue *row)
{
    Etcd__KeyValue **rows = sorter->rows;
    size_t at = 0;
    for (size_t child; (child = 2 * at + 1) < sorter->heap_count; at = child) {
        if (child + 1 < sorter->heap_count && precedes(sorter, rows[child], rows[child + 1]))
            child++;
        if (!precedes(sorter, row, rows[child])) break;
        rows[at] = rows[child];
    }
    rows[at] = row;
}

static void push(struct sorter *sorter, Etcd__KeyValue *row)
{
    if (sorter->count == sorter->capacity) {
        size_t capacity = TL_MAX(2 * sorter->capacity, CAPACITY_MIN);
        sorter->rows = xrealloc(sorter->rows, capacity * sizeof sorter->rows[0]);
        sorter->bytes += (capacity - sorter->capacity) * sizeof sorter->rows[0];
        sorter->capacity = capacity;
    }
    size_t at = sorter->count++;
    sorter->heap_count++;
    for (; at > 0 && precedes(sorter, sorter->rows[(at - 1) / 2], row); at = (at - 1) / 2) {
        sorter->rows[at] = sorter->rows[(at - 1) / 2];
    }
    sorter->rows[at] = row;
}

void sorter_add(struct sorter *sorter, const Etcd__KeyValue *row)
{
    TL_ASSERT(sorter->heap_count == sorter->count);
    if (sorter->count < sorter->rows_max) {
        push(sorter, copy_row(sorter, row));
    } else if (precedes(sorter, row, sorter->rows[0])) {
        sorter->bytes -= bytes_of_row(sorter->rows[0]);
        free(sorter->rows[0]);
        sift_down(sorter, copy_row(sorter, row));
    }
}

bool sorter_step(struct sorter *sorter, Etcd__KeyValue **out_row)
{
    *out_row = NULL;
    if (sorter->heap_count > 0) {
        Etcd__KeyValue *root = sorter->rows[0];
        sift_down(sorter, sorter->rows[--sorter->heap_count]);
        sorter->rows[sorter->heap_count] = root;
        return true;
    }
    if (sorter->taken_count == sorter->count) return false;
    *out_row = sorter->rows[sorter->taken_count++];
    sorter->bytes -= bytes_of_row(*out_row);
    return true;
}

void sorter_deinit(struct sorter *sorter)
{
    for (size_t i = sorter->taken_count; i < sorter->count; i++) free(sorter->rows[i]);
    free(sorter->rows);
    *sorter = (struct sorter){};
}
