/* watch_lines.c - encodes the positions and events of a watch as lines of JSON. */

#include "watch_lines.h"

#define VALUE_PIECE_BYTES 8192u /* value bytes per step; each may need six bytes in JSON */

bool watch_position_parse(struct bytes text, uint32_t count, uint64_t *out_positions)
{
    for (uint32_t i = 0; i + 1 < count; i++) {
        const uint8_t *dot = text.count > 0 ? memchr(text.data, '.', text.count) : NULL;
        if (dot == NULL) return false;
        struct bytes number = bytes_make(text.data, (size_t)(dot - text.data));
        if (!parse_u64(number, &out_positions[i])) return false;
        text = bytes_skip(text, number.count + 1);
    }
    return parse_u64(text, &out_positions[count - 1]);
}

void watch_position_add(struct text *text, const uint64_t *positions, uint32_t count,
                        const char *cluster)
{
    for (uint32_t i = 0; i < count; i++) {
        if (i > 0) text_add_string(text, ".");
        text_add_u64(text, positions[i]);
    }
    text_add_string(text, "@");
    text_add_string(text, cluster);
}

/* ---- lines ---- */

static void add_position(const struct watch_lines *lines, struct text *text)
{
    watch_position_add(text, lines->positions, lines->positions_count, lines->cluster);
}

static void begin_line(const struct watch_lines *lines, struct text *text)
{
    if (lines->is_event_stream) {
        text_add_string(text, "id: ");
        add_position(lines, text);
        text_add_string(text, "\ndata: ");
    }
    json_begin_document(text);
    json_begin_string(text, "position");
    add_position(lines, text);
    json_end_string(text);
    json_begin_array(text, "events");
}

static void end_line(const struct watch_lines *lines, struct text *text)
{
    json_end_array(text);
    json_end_object(text);
    text_add_string(text, lines->is_event_stream ? "\n\n" : "\n");
}

void watch_lines_add_progress(const struct watch_lines *lines, struct text *text)
{
    begin_line(lines, text);
    end_line(lines, text);
}

void watch_lines_add_error(const struct watch_lines *lines, struct text *text, struct bytes json)
{
    if (lines->is_event_stream) text_add_string(text, "data: ");
    text_add(text, json);
    text_add_string(text, lines->is_event_stream ? "\n\n" : "\n");
}

/* ---- events ---- */

static void begin_row(struct watch_lines *lines, struct text *text, struct bytes row)
{
    enum tl_err err = row_decode(row, false, &lines->header);
    TL_ASSERT(err == TL_OK);
    lines->value = (struct item_value){.is_text = true};
    if (lines->has_no_values) return;
    struct bytes value = bytes_skip(row, ROW_HEADER_BYTES + lines->header.content_type_bytes);
    item_value_begin(text, value, &lines->value);
}

/* Returns whether the value is complete. */
static bool add_value_piece(struct watch_lines *lines, struct text *text)
{
    if (lines->has_no_values) return true;
    item_value_add_piece(text, &lines->value, VALUE_PIECE_BYTES);
    if (lines->value.left.count > 0) return false;
    item_value_end(text, &lines->value);
    return true;
}

static void begin_previous(struct watch_lines *lines, struct text *text)
{
    struct row_header header;
    if (lines->event.previous.count == 0) {
        json_end_object(text);
        lines->stage = WATCH_STAGE_NEXT;
        return;
    }
    enum tl_err err = row_decode(lines->event.previous, false, &header);
    TL_ASSERT(err == TL_OK);
    json_begin_object(text, "previous");
    json_write_u64(text, "revision", header.revision);
    json_write_u64(text, "version", header.version);
    begin_row(lines, text, lines->event.previous);
    lines->stage = WATCH_STAGE_PREVIOUS;
}

static void begin_event(struct watch_lines *lines, struct text *text)
{
    const struct event *event = &lines->event;

    /* All events of a revision share one line, so that a client never resumes in the middle of a
     * transaction. */
    if (!lines->is_in_line || event->revision != lines->positions[lines->place]) {
        if (lines->is_in_line) end_line(lines, text);
        lines->positions[lines->place] = event->revision;
        begin_line(lines, text);
    }
    lines->is_in_line = true;

    json_begin_object(text, NULL);
    json_write_plain(text, "op", event->row.count > 0 ? "put" : "delete");
    item_add_key(text, event->key);
    if (event->row.count > 0) {
        begin_row(lines, text, event->row);
        lines->stage = WATCH_STAGE_ROW;
        return;
    }

    json_write_u64(text, "revision", event->revision);
    if (event->is_expired) json_write_bool(text, "expired", true);
    begin_previous(lines, text);
}

void watch_lines_begin(struct watch_lines *lines, uint32_t place, struct bytes events)
{
    TL_ASSERT(!lines->is_in_line && events.count > 0);
    lines->place = place;
    lines->events = reader_make(events);
    lines->stage = WATCH_STAGE_NEXT;
}

bool watch_lines_step(struct watch_lines *lines, struct text *text)
{
    if (lines->is_in_line) json_resume(text); /* The last step may have had another text. */
    switch (lines->stage) {
    case WATCH_STAGE_NEXT:
        if (event_next(&lines->events, &lines->event)) {
            begin_event(lines, text);
            break;
        }
        end_line(lines, text);
        lines->is_in_line = false;
        return false;
    case WATCH_STAGE_ROW:
        if (!add_value_piece(lines, text)) break;
        json_write_u64(text, "revision", lines->event.revision);
        json_write_u64(text, "version", lines->header.version);
        begin_previous(lines, text);
        break;
    case WATCH_STAGE_PREVIOUS:
        if (!add_value_piece(lines, text)) break;
        json_end_object(text);
        json_end_object(text);
        lines->stage = WATCH_STAGE_NEXT;
        break;
    }
    return true;
}
