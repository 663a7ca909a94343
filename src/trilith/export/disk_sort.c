/* disk_sort.c - see disk_sort.h. In the file, a struct head precedes each record. */

#include "disk_sort.h"

#include <errno.h>
#include <stdlib.h>
#include <unistd.h>

#include "../common/output_file.h"
#include "../common/report.h"

#define RUN_BYTES (16u * 1024u * 1024u) /* the memory at which the records become a run */

struct head {
    uint64_t key;
    uint64_t bytes;
};

struct entry {
    struct head head;
    size_t offset; /* the position in sort.records */
};

struct run {
    uint64_t start, end; /* the run's extent in the file */
    uint64_t next;       /* the position of the next record's head while the run is read */
    struct head head;    /* a copy of that head, unless `next` is at the end */
};

static bool fail_file(void)
{
    return report_error("a temporary file in %s: %s; name a directory with space for two copies of "
                        "the data with --temp-dir",
                        output_file_temp_dir(), strerror(errno));
}

/* ---- writing runs ---- */

static int compare_entries(const void *one, const void *other)
{
    const struct entry *a = one, *b = other;
    if (a->head.key != b->head.key) return a->head.key > b->head.key ? 1 : -1;
    return (a->offset > b->offset) - (a->offset < b->offset);
}

/* Moves the records that are in memory to a new run, unless there are none. */
static bool write_run(struct disk_sort *sort)
{
    struct entry *entries = (void *)sort->entries.data;
    const size_t count = sort->entries.count / sizeof *entries;
    if (count == 0) return true;
    if (sort->file == NULL) sort->file = output_file_create_unnamed();
    if (sort->file == NULL) return fail_file();

    qsort(entries, count, sizeof *entries, compare_entries);
    struct run run = {.start = sort->file_bytes};
    for (const struct entry *entry = entries; entry < entries + count; entry++) {
        if (fwrite(&entry->head, sizeof entry->head, 1, sort->file) != 1 ||
            fwrite(sort->records.data + entry->offset, entry->head.bytes, 1, sort->file) != 1) {
            return fail_file();
        }
        sort->file_bytes += sizeof entry->head + entry->head.bytes;
    }
    run.end = sort->file_bytes;

    strbuf_add(&sort->runs, bytes_make(&run, sizeof run));
    strbuf_cut(&sort->entries, 0);
    strbuf_cut(&sort->records, 0);
    return fflush(sort->file) == 0 || fail_file();
}

bool disk_sort_add(struct disk_sort *sort, uint64_t key, struct bytes record)
{
    TL_ASSERT(record.count > 0);
    const struct entry entry = {{key, record.count}, sort->records.count};
    strbuf_add(&sort->entries, bytes_make(&entry, sizeof entry));
    strbuf_add(&sort->records, record);
    return sort->entries.count + sort->records.count < RUN_BYTES || write_run(sort);
}

/* ---- merging runs ---- */

static bool read_at(const struct disk_sort *sort, uint64_t offset, void *out_data, size_t count)
{
    errno = EIO; /* the reason if the file is truncated */
    return pread(fileno(sort->file), out_data, count, (off_t)offset) == (ssize_t)count ||
           fail_file();
}

static bool move_to(const struct disk_sort *sort, struct run *run, uint64_t offset)
{
    run->next = offset;
    return offset == run->end || read_at(sort, offset, &run->head, sizeof run->head);
}

/* Returns the first of the runs whose next key is the lowest, or NULL if all have ended. A linear
 * search suffices, because a gigabyte makes fewer than a hundred runs. */
static struct run *find_lowest(struct run *runs, size_t count)
{
    struct run *lowest = NULL;
    for (size_t i = 0; i < count; i++) {
        if (runs[i].next == runs[i].end) continue;
        if (lowest == NULL || runs[i].head.key < lowest->head.key) lowest = &runs[i];
    }
    return lowest;
}

bool disk_sort_read(struct disk_sort *sort,
                    bool (*on_record)(void *context, uint64_t key, struct bytes record),
                    void *context)
{
    if (!write_run(sort)) return false;
    struct run *runs = (void *)sort->runs.data, *run;
    const size_t count = sort->runs.count / sizeof *runs;
    for (size_t i = 0; i < count; i++) {
        if (!move_to(sort, &runs[i], runs[i].start)) return false;
    }

    /* The buffer has held every record before, so it is large enough for each of them. */
    uint8_t *buffer = sort->records.data;
    while ((run = find_lowest(runs, count)) != NULL) {
        const uint64_t offset = run->next + sizeof run->head;
        TL_ASSERT(run->head.bytes <= sort->records.capacity);
        if (!read_at(sort, offset, buffer, run->head.bytes) ||
            !on_record(context, run->head.key, bytes_make(buffer, run->head.bytes)) ||
            !move_to(sort, run, offset + run->head.bytes)) {
            return false;
        }
    }
    return true;
}

void disk_sort_clear(struct disk_sort *sort)
{
    if (sort->file != NULL) (void)fclose(sort->file); /* The content is no longer needed. */
    strbuf_clear(&sort->runs);
    strbuf_clear(&sort->entries);
    strbuf_clear(&sort->records);
    *sort = (struct disk_sort){.file = NULL};
}
