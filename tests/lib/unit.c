/* unit.c - reports failed assertions, and adapts the process that Criterion starts for a test. */

#include "unit.h"

#include <signal.h>
#include <stdarg.h>
#include <stdint.h>
#include <stdio.h>
#include <sys/mman.h>
#include <unistd.h>

char *unit_message(const char *format, ...)
{
    char *text = NULL;
    va_list args;
    va_start(args, format);
    if (vasprintf(&text, format, args) < 0) abort();
    va_end(args);
    return text;
}

void unit_fail(const char *file, unsigned line, const char *expression, char *message,
               const char *value_format, ...)
{
    char *values = NULL;
    va_list args;
    va_start(args, value_format);
    if (value_format != NULL && vasprintf(&values, value_format, args) < 0) abort();
    va_end(args);

    char *text = values == NULL
                     ? unit_message("%s is false.%s", expression, message)
                     : unit_message("%s is false for %s.%s", expression, values, message);
    criterion_send_assert(
        &(struct criterion_assert_stats){.file = file, .line = line, .message = text});
    free(text);
    free(values);
    free(message);
}

/* Criterion initializes libgit2 in each test's process, and libgit2 then parses all CA
 * certificates. These functions replace those of libgit2, which only the assertions of
 * <criterion/new/assert.h> need. */
int git_libgit2_init(void);
int git_libgit2_init(void)
{
    return 1;
}

int git_libgit2_shutdown(void);
int git_libgit2_shutdown(void)
{
    return 0;
}

/* Ends the process after a sanitizer's report. Leaks are found after the test has passed, when
 * Criterion ignores an exit code but still notices a signal. No test expects this signal. */
static void raise_trap(void)
{
    (void)raise(SIGTRAP);
}

/* The leak check reads the static arrays of all tests. This function maps their pages at once,
 * which is cheaper than thousands of page faults. */
static void map_static_data(void)
{
#ifdef MADV_POPULATE_READ
    extern char edata, end;
    uintptr_t first = (uintptr_t)&edata & ~((uintptr_t)getpagesize() - 1);
    (void)madvise((void *)first, (uintptr_t)&end - first, MADV_POPULATE_READ);
#endif
}

/* These options let AddressSanitizer reuse pages, instead of getting new ones from the kernel. A
 * test program may define other options. */
[[gnu::weak]] const char *unit_asan_options =
    "quarantine_size_mb=32:allocator_release_to_os_interval_ms=-1:"
    "clear_shadow_mmap_threshold=4000000";

const char *__asan_default_options(void);
[[gnu::no_sanitize_address]] const char *__asan_default_options(void)
{
    return unit_asan_options;
}

[[gnu::weak]] void __sanitizer_set_death_callback(void (*callback)(void));

[[gnu::constructor]] static void prepare_sanitizers(void)
{
    if (__sanitizer_set_death_callback == NULL) return;
    __sanitizer_set_death_callback(raise_trap);
    (void)atexit(map_static_data);
}
