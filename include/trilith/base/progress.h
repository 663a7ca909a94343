/* progress.h - a progress bar for long operations.
 *
 * Role:       Draws on standard error, at most ten times a second, and only if standard error
 *             is a terminal.
 * Thread:     one.
 */

#ifndef TRILITH_PROGRESS_H
#define TRILITH_PROGRESS_H

#include <stdint.h>

#define PROGRESS_CLEAR "\r\033[K" /* erases a bar */

struct progress {
    char what[64];
    char note[64]; /* text shown after the bar; may be changed at any time */
    bool is_terminal;
    uint64_t first; /* the value of `done` that corresponds to 0 % */
    uint64_t begun_ms;
    uint64_t drawn_ms;
};

[[gnu::format(printf, 2, 3)]] struct progress progress_begin(uint64_t first, const char *format,
                                                             ...);
/* Redraws the bar. `context` is the struct progress. Always returns true, which tells a caller that
 * uses this function as a callback to continue. */
bool progress_draw(void *context, uint64_t done, uint64_t end);
/* Draws a bar with the bytes done and their rate. `end` is 0 if the total is unknown. */
void progress_draw_bytes(struct progress *progress, uint64_t done, uint64_t end);
void progress_clear(const struct progress *progress); /* erases the bar */

#endif
