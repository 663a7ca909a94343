/* current_entry.c - reports the entry that a thread is applying. */

#include "trilith/base/current_entry.h"

#include <unistd.h>

#define LINE_BYTES_MAX 1024u
#define DIGITS_MAX 20u

thread_local volatile struct current_entry current_entry;

/* Writes a decimal number, and returns its length. A signal handler must not call snprintf(). */
static size_t put_decimal(char *out_text, uint64_t number)
{
    size_t count = 1;
    for (uint64_t rest = number; rest >= 10; rest /= 10) count++;
    for (size_t i = count; i > 0; i--, number /= 10) out_text[i - 1] = (char)('0' + number % 10);
    return count;
}

void current_entry_report(const char *text)
{
    if (current_entry.entry == NULL) return;

    char line[LINE_BYTES_MAX];
    size_t count = 0;
    for (; *text != '\0' && count + DIGITS_MAX <= sizeof line; text++) {
        if (text[0] == '%' && (text[1] == 'G' || text[1] == 'I')) {
            text++;
            uint64_t number = *text == 'G' ? current_entry.group : current_entry.index;
            count += put_decimal(line + count, number);
        } else {
            line[count++] = *text;
        }
    }
    (void)!write(STDERR_FILENO, line, count);
}
