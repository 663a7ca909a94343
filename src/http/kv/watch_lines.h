/* watch_lines.h - the text of a watch: positions, and one line of JSON for each revision.
 *
 * Role:       Encodes events in steps, so that a large revision does not block the loop.
 * Thread:     pure.
 */

#ifndef TL_HTTP_WATCH_LINES_H
#define TL_HTTP_WATCH_LINES_H

#include "../syntax/syntax.h"
#include "trilith/wire/genesis.h"
#include "trilith/wire/tablet.h"

/* The maximum size of the text that one call of watch_lines_step() adds. */
#define WATCH_STEP_BYTES_MAX (64u * 1024u)

struct watch_lines {
    /* The owner sets these fields. */
    bool is_event_stream; /* true if the lines are sent as server-sent events */
    bool has_no_values;
    const char *cluster; /* the id that follows the revisions of a position; borrowed */
    uint32_t positions_count;
    /* The revision reached in each watched group. Encoding an event advances its group's entry. */
    uint64_t positions[TABLETS_COUNT];
    /* These fields are private. */
    uint32_t place;
    struct reader events;
    struct event event;
    bool is_in_line;
    enum { WATCH_STAGE_NEXT, WATCH_STAGE_ROW, WATCH_STAGE_PREVIOUS } stage;
    struct row_header header; /* the header of the row whose value is being added */
    struct item_value value;
};

/* Parses a position: `count` revisions joined by dots. Returns false if the text is invalid. */
bool watch_position_parse(struct bytes text, uint32_t count, uint64_t *out_positions);

/* Adds a position. `cluster` is the id to which it is tied. */
void watch_position_add(struct text *text, const uint64_t *positions, uint32_t count,
                        const char *cluster);

/* Starts encoding the events of whole revisions of one group, whose index in `positions` is
 * `place`. The events must have been validated, and are borrowed until the last step. */
void watch_lines_begin(struct watch_lines *lines, uint32_t place, struct bytes events);
/* Adds the next part of the lines. Returns false if that was the last part. */
bool watch_lines_step(struct watch_lines *lines, struct text *text);

/* Adds a line without events. */
void watch_lines_add_progress(const struct watch_lines *lines, struct text *text);
/* Adds a line with the JSON of an error. */
void watch_lines_add_error(const struct watch_lines *lines, struct text *text, struct bytes json);

#endif
