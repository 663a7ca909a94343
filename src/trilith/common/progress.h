/* progress.h - how far a long piece of work is: a bar on a terminal.
 *
 * Role:       Draws on standard error, at most ten times a second, and nothing where that is no
 *             terminal.
 * Thread:     one.
 */

#ifndef TRILITH_PROGRESS_H
#define TRILITH_PROGRESS_H

#include <stdbool.h>
#include <stdint.h>

struct progress {
    char what[64];
    char note[64]; /* follows the bar; may be changed at any time */
    bool is_terminal;
    uint64_t first; /* what counts as nothing done */
    uint64_t begun_ms;
    uint64_t drawn_ms;
};

__attribute__((format(printf, 2, 3))) struct progress progress_begin(uint64_t first,
                                                                     const char *format, ...);
/* `context` is the progress. Always true: the work goes on. */
bool progress_draw(void *context, uint64_t done, uint64_t end);
/* Draws a bar with the megabytes done and their rate. An `end` of 0 is not known yet. */
void progress_draw_bytes(struct progress *progress, uint64_t done, uint64_t end);
void progress_clear(const struct progress *progress); /* takes the bar away */

#endif
