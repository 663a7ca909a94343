/* position.c - see position.h. */

#include "trilith/diagnosis/position.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

const char *position_format(const struct position *position, struct strbuf *out_text)
{
    strbuf_clear(out_text);
    for (uint32_t i = 0; i < position->parts_count; i++) {
        strbuf_printf(out_text, "%s%" PRIu64, i > 0 ? "." : "", position->revisions[i]);
    }
    strbuf_add(out_text, bytes_of(position->cluster));
    return (const char *)out_text->data;
}

bool position_parse(const char *text, struct position *out_position)
{
    uint32_t count = 0;
    char *end;
    do {
        out_position->revisions[count++] = strtoull(text, &end, 10);
        if (end == text) return false;
        text = end + 1;
    } while (*end == '.' && count < TABLETS_COUNT);
    out_position->parts_count = count;
    (void)snprintf(out_position->cluster, sizeof out_position->cluster, "%s", end);
    return (*end == '\0' || *end == '@') && (count == 1 || count == TABLETS_COUNT);
}
