/* size.c - see size.h. */

#include "trilith/base/size.h"

#include <stdio.h>

struct size_text size_text_of(uint64_t bytes)
{
    struct size_text size;
    if (bytes < 1024) {
        (void)snprintf(size.text, sizeof size.text, "%u byte%s", (unsigned)bytes,
                       bytes == 1 ? "" : "s");
        return size;
    }

    /* The limit is the smallest number that is rounded to 1024.0. */
    const char *prefix = "KMGTPE";
    double number = (double)bytes / 1024;
    for (; number >= 1023.95; prefix++) number /= 1024;
    (void)snprintf(size.text, sizeof size.text, "%.1f %ciB", number, *prefix);
    return size;
}
