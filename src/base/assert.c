/* assert.c - how a failed assertion ends the process. */

#include "trilith/base/assert.h"

#include <stdlib.h>

#include "trilith/base/log.h"

void tl_assert_failed(const char *condition, const char *file, int line, const char *function)
{
    char text[256];
    size_t count = text_format(text, sizeof text, "%s", condition);
    for (size_t i = 0; i < count; i++) {
        if (text[i] == '"') text[i] = '\''; /* a logged value must not contain double quotes */
    }
    log_event(LOG_LEVEL_ERROR, "assertion_failed", "at=%s:%d function=%s condition=\"%s\"", file,
              line, function, text);
    log_flush();
    abort();
}
