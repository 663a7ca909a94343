/* progress.c - see progress.h. */

#include "trilith/base/progress.h"

#include <stdarg.h>
#include <stdio.h>
#include <unistd.h>

#include "trilith/base/clock.h"
#include "trilith/base/size.h"
#include "trilith/base/utf8.h"

#define WHAT_COLUMNS 20
#define BAR_CELLS 40
/* A bar with bytes is shorter, so that its line fits into 80 columns. */
#define BYTES_WHAT_COLUMNS 8
#define BYTES_BAR_CELLS 18
#define TIME_LEFT_BYTES 48u
#define INTERVAL_MS 100u
#define ESTIMATE_MS 1000u /* the elapsed time before the remaining time is estimated */

struct progress progress_begin(uint64_t first, const char *format, ...)
{
    struct progress progress = {.is_terminal = isatty(STDERR_FILENO) != 0,
                                .first = first,
                                .begun_ms = clock_monotonic_ms()};
    va_list args;
    va_start(args, format);
    (void)vsnprintf(progress.what, sizeof progress.what, format, args);
    va_end(args);
    utf8_mask_unprintable(progress.what);
    return progress;
}

/* Formats an estimate of the remaining time, assuming that the rate so far continues. */
static void format_time_left(uint64_t spent_ms, uint64_t part, uint64_t all,
                             char out_text[TIME_LEFT_BYTES])
{
    out_text[0] = '\0';
    if (part == 0 || part >= all || spent_ms < ESTIMATE_MS) return;
    double left_s = (double)spent_ms / 1000 * (double)(all - part) / (double)part;
    if (left_s < 100) {
        (void)snprintf(out_text, TIME_LEFT_BYTES, "  %.0f s left", left_s);
    } else {
        (void)snprintf(out_text, TIME_LEFT_BYTES, "  %.0f min left", left_s / 60);
    }
}

/* Returns whether the bar must be redrawn now, and if so records the time. */
static bool is_redraw_due(struct progress *progress, bool is_last)
{
    if (!progress->is_terminal) return false;
    uint64_t now_ms = clock_monotonic_ms();
    if (!is_last && now_ms - progress->drawn_ms < INTERVAL_MS) return false;
    progress->drawn_ms = now_ms;
    return true;
}

/* Draws the bar with a single write, because two commands of a pipeline may share the terminal. */
static void draw(const struct progress *progress, uint64_t part, uint64_t all, int what_columns,
                 int cells_count)
{
    if (part > all) part = all;
    double share = all > 0 ? (double)part / (double)all : 1;
    int cells = (int)(share * cells_count);
    char left[TIME_LEFT_BYTES];
    format_time_left(progress->drawn_ms - progress->begun_ms, part, all, left);
    /* The command line masks control characters in `stderr`. A failure affects only the display. */
    (void)dprintf(STDERR_FILENO, "\r%-*s [%.*s%*s] %3d %%%s%s%s\033[K", what_columns,
                  progress->what, cells, "########################################",
                  cells_count - cells, "", (int)(share * 100),
                  progress->note[0] != '\0' ? "  " : "", utf8_masked_of(progress->note).text, left);
}

bool progress_draw(void *context, uint64_t done, uint64_t end)
{
    struct progress *progress = context;
    if (!is_redraw_due(progress, done >= end)) return true;
    uint64_t all = end > progress->first ? end - progress->first : 0;
    uint64_t part = done > progress->first ? done - progress->first : 0;
    draw(progress, part, all, WHAT_COLUMNS, BAR_CELLS);
    return true;
}

void progress_draw_bytes(struct progress *progress, uint64_t done, uint64_t end)
{
    if (!is_redraw_due(progress, false)) return;
    uint64_t spent_ms = progress->drawn_ms - progress->begun_ms;
    (void)snprintf(progress->note, sizeof progress->note, "%s, %s/s", size_text_of(done).text,
                   size_text_of(spent_ms > 0 ? done * 1000 / spent_ms : 0).text);
    draw(progress, end > 0 ? done : 0, end > 0 ? end : 1, BYTES_WHAT_COLUMNS, BYTES_BAR_CELLS);
}

void progress_clear(const struct progress *progress)
{
    if (progress->is_terminal) (void)fputs(PROGRESS_CLEAR, stderr);
}
