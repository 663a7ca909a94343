/* spelling.c - finds the word that a user has probably meant. */

#include "spelling.h"

#include <ctype.h>
#include <string.h>
#include <strings.h>

#include "trilith/base/assert.h"

#define WORD_BYTES_MAX 32u
/* Words up to this length may differ by only one edit, because two would match almost anything. */
#define SHORT_WORD_BYTES 4u
#define PREFIX_BYTES_MIN 3u

static bool is_same(char a, char b)
{
    return tolower((unsigned char)a) == tolower((unsigned char)b);
}

/* Counts the insertions, deletions, replacements and swaps of neighbors that turn a into b.
 * edits[i][k] is that number for the first i characters of a and the first k of b. */
static size_t count_edits(const char *a, size_t a_count, const char *b, size_t b_count)
{
    size_t edits[WORD_BYTES_MAX + 1][WORD_BYTES_MAX + 1];
    for (size_t i = 0; i <= a_count; i++) edits[i][0] = i;
    for (size_t k = 0; k <= b_count; k++) edits[0][k] = k;
    for (size_t i = 1; i <= a_count; i++) {
        for (size_t k = 1; k <= b_count; k++) {
            size_t least = TL_MIN(edits[i - 1][k], edits[i][k - 1]) + 1;
            least = TL_MIN(least, edits[i - 1][k - 1] + (is_same(a[i - 1], b[k - 1]) ? 0 : 1));
            if (i > 1 && k > 1 && is_same(a[i - 1], b[k - 2]) && is_same(a[i - 2], b[k - 1])) {
                least = TL_MIN(least, edits[i - 2][k - 2] + 1);
            }
            edits[i][k] = least;
        }
    }
    return edits[a_count][b_count];
}

void spelling_offer(struct spelling *spelling, const char *word)
{
    size_t typed_count = strlen(spelling->typed);
    size_t word_count = strlen(word);
    if (typed_count > WORD_BYTES_MAX || word_count > WORD_BYTES_MAX) return;
    size_t edits_count = count_edits(spelling->typed, typed_count, word, word_count);
    if (typed_count >= PREFIX_BYTES_MIN && strncasecmp(word, spelling->typed, typed_count) == 0) {
        edits_count = TL_MIN(edits_count, (size_t)1); /* An abbreviation counts as one edit. */
    }
    if (edits_count > (typed_count <= SHORT_WORD_BYTES ? 1u : 2u)) return;
    if (spelling->best != NULL && edits_count >= spelling->best_edits_count) return;
    spelling->best = word;
    spelling->best_edits_count = edits_count;
}
