/* history_table.c - the newest events of a history as items of the table: src/store/FORMAT.md 3.
 *
 * A flush writes the revisions of its memtable in segments of whole revisions. A segment is cut
 * into items of one page each. A larger value would need adjacent free pages, which LMDB finds only
 * slowly, and an item for each revision would cost as much as the rows themselves. A last segment
 * of one item is extended, so that many flushes with few events do not leave many small items.
 *
 * Invariant: if a table has segments, they follow each other without a gap, and the last one ends
 * at the revision of the table.
 */

#include "history_table.h"

#include "table_internal.h"
#include "trilith/wire/versions.h"

#define SEGMENT_BYTES (64u * 1024u) /* size at which a segment ends with the current revision */
#define SEGMENT_BYTES_MAX (SEGMENT_BYTES + EVENT_REVISION_BYTES_MAX)

/* ---- writing ---- */

/* A read position in the events that a flush writes (struct history_delta). */
struct place {
    const struct history_delta *delta;
    uint32_t slice;
    struct reader rest;
};

/* Moves to the next slice if the present one has ended. Returns false at the end of the last
 * slice. */
static bool place_settle(struct place *place)
{
    while (reader_left(&place->rest) == 0) {
        if (place->slice == place->delta->slices_count) return false;
        place->rest = reader_make(place->delta->slices[place->slice++].events);
    }
    return true;
}

/* Returns the size of the segment that begins at `place`, and sets its last revision. */
static size_t measure_segment(struct place place, uint64_t *out_last)
{
    size_t bytes = 0;
    uint64_t revision = 0;
    *out_last = place.delta->last;
    for (struct event event; place_settle(&place) && event_next(&place.rest, &event);) {
        if (event.revision > revision && bytes >= SEGMENT_BYTES) {
            *out_last = event.revision - 1;
            break;
        }
        revision = event.revision;
        bytes += event_bytes(&event);
    }
    return bytes;
}

static void place_read(struct place *place, uint8_t *out_bytes, size_t count)
{
    for (size_t at = 0; at < count && place_settle(place);) {
        struct bytes piece =
            read_bytes(&place->rest, TL_MIN(count - at, reader_left(&place->rest)));
        memcpy(out_bytes + at, piece.data, piece.count);
        at += piece.count;
    }
}

bool history_delta_write(const struct history_trim *trim, history_on_item on_item, void *context)
{
    const struct history_delta *delta = trim->delta;
    struct place place = {.delta = delta,
                          .rest = reader_make(bytes_make(trim->carried, trim->carried_bytes))};
    struct history_item item = {.kind = delta->kind, .first = trim->written_first};

    for (; item.first <= delta->last; item.first = item.last + 1) {
        size_t left_bytes = measure_segment(place, &item.last);
        /* A segment without events still gets an item, because the segments must leave no gap. */
        item.parts_count = (uint32_t)((TL_MAX(left_bytes, 1u) - 1) / HISTORY_PART_BYTES_MAX + 1);
        for (item.part = 0; item.part < item.parts_count; item.part++) {
            uint8_t key[HISTORY_KEY_BYTES];
            uint8_t value[HISTORY_ITEM_BYTES_MAX];
            uint8_t *part = value + HISTORY_ITEM_HEAD_BYTES;
            item.bytes = bytes_make(part, TL_MIN(left_bytes, HISTORY_PART_BYTES_MAX));
            place_read(&place, part, item.bytes.count);
            left_bytes -= item.bytes.count;

            history_item_seal(&item, key, value);
            if (!on_item(context, bytes_make(key, sizeof key),
                         bytes_make(value, HISTORY_ITEM_HEAD_BYTES + item.bytes.count))) {
                return false;
            }
        }
    }
    return true;
}

struct history_trim history_trim_begin(const struct history_delta *delta)
{
    size_t bytes = history_delta_bytes(delta);
    bool has_gap = delta->first > delta->after + 1;
    return (struct history_trim){
        .delta = delta,
        .bytes_left = has_gap ? 0 : delta->kept_bytes_max - TL_MIN(bytes, delta->kept_bytes_max),
        .first = delta->first,
        .written_first = delta->first,
    };
}

static bool parse_own_key(const struct history_trim *trim, struct bytes env_key,
                          uint64_t *out_first, uint32_t *out_part)
{
    return history_key_parse(env_key, out_first, out_part) && env_key.data[0] == trim->delta->kind;
}

/* Lets the flush extend the table's last segment, if this item is the whole of that segment. */
static void maybe_carry(struct history_trim *trim, struct bytes env_key, struct bytes value)
{
    struct history_item item;
    if (history_item_decode(env_key, value, &item) != TL_OK) return;
    if (item.parts_count > 1 || item.last != trim->delta->after) return;
    if (!events_are_valid(item.bytes, item.first - 1, item.last)) return;
    trim->written_first = item.first;
    trim->carried_bytes = item.bytes.count;
    memcpy(trim->carried, item.bytes.data, item.bytes.count);
}

bool history_trim_add(struct history_trim *trim, struct bytes env_key, struct bytes value)
{
    uint64_t first;
    uint32_t part;
    if (!parse_own_key(trim, env_key, &first, &part) || value.count > trim->bytes_left)
        return false;
    trim->bytes_left -= value.count;
    if (part > 0) return true;
    if (trim->first == trim->delta->first) maybe_carry(trim, env_key, value);
    trim->first = first;
    return true;
}

bool history_trim_drops(const struct history_trim *trim, struct bytes env_key)
{
    uint64_t first;
    uint32_t part;
    return parse_own_key(trim, env_key, &first, &part) && first < trim->first;
}

/* ---- loading ---- */

struct load {
    struct history *history;
    uint64_t revision;  /* the last revision that has been loaded */
    struct buf *events; /* the parts of the current segment read so far */
    struct history_item previous;
};

static bool is_next_part(const struct load *load, const struct history_item *item)
{
    const struct history_item *previous = &load->previous;
    return item->first == previous->first && item->last == previous->last &&
           item->part == previous->part + 1;
}

static bool load_item(struct load *load, struct bytes env_key, struct bytes value)
{
    struct history_item item;
    if (history_item_decode(env_key, value, &item) != TL_OK) return false;
    if (item.part == 0) load->events->count = 0;
    if (item.part > 0 && !is_next_part(load, &item)) return false;
    if (item.bytes.count > load->events->capacity - load->events->count) return false;
    write_bytes(load->events, item.bytes);
    load->previous = item;
    if (item.part + 1 < item.parts_count) return true;
    if (!events_are_valid(buf_bytes(load->events), item.first - 1, item.last)) return false;
    if (item.first != load->revision + 1) history_skip(load->history, item.first - 1);
    struct reader reader = reader_make(buf_bytes(load->events));
    for (struct event event; event_next(&reader, &event);) history_add(load->history, &event);
    load->revision = item.last;
    return true;
}

static bool load_items(struct load *load, struct table_reader *reader, uint8_t kind)
{
    struct tl_fault fault;
    struct table_cursor cursor;
    if (table_cursor_open(&cursor, reader, bytes_make(&kind, 1), false, &fault) != TL_OK)
        return false;
    bool is_valid = true;
    while (is_valid && cursor.is_found && cursor.env_key.data[0] == kind) {
        is_valid = load_item(load, cursor.env_key, cursor.value) &&
                   table_cursor_next(&cursor, &fault) == TL_OK;
    }
    table_cursor_close(&cursor);
    return is_valid;
}

/* Loads the purges. If they cannot be read, all keys count as purged, because a backfill may still
 * bring their events. */
static bool load_purges(struct history *history, struct table_reader *reader,
                        const struct group_state *state)
{
    uint8_t space[ENV_KEY_BYTES_MAX];
    struct bytes env_key = versions_key_make((struct versions_key){.item = VERSIONS_PURGES}, space);
    struct tl_fault fault;
    struct bytes row;
    enum tl_err err = reader != NULL ? table_get(reader, env_key, &row, &fault) : TL_ERR_IO;
    if (err == TL_ERR_NOT_FOUND) return true;
    if (err == TL_OK && versions_item_is_valid(env_key, row)) {
        history_set_purges(history, row);
        return true;
    }

    struct purges purges = {};
    purges_add(&purges, (struct purge){.revision = state->revision}, state->index);
    struct buf *all = purges_encode(&purges, state->time_us);
    history_set_purges(history, buf_bytes(all));
    buf_release(all);
    return false;
}

bool history_load(struct history *history, struct table *table, enum env_key_kind kind)
{
    const struct group_state *state = table_state(table);
    struct load load = {.history = history};
    struct table_reader *reader = NULL;
    bool is_valid = true;
    history_skip(history, 0);

    /* A new table or a stand-in has no events. */
    if (state->formats != FORMATS_NONE) {
        struct tl_fault fault;
        raft_index index;
        load.events = buf_create(SEGMENT_BYTES_MAX);
        is_valid = table_reader_create(table, &reader) == TL_OK &&
                   table_reader_begin(reader, &index, &fault) == TL_OK;
        if (kind == ENV_KEY_HISTORY && state->formats >= FORMATS_PURGES)
            is_valid = load_purges(history, is_valid ? reader : NULL, state);
        is_valid = is_valid && load_items(&load, reader, (uint8_t)kind);
    }
    table_reader_destroy(reader);
    buf_release(load.events);
    if (load.revision != state->revision) history_skip(history, state->revision);
    return is_valid;
}
