/* spelling.h - finds the word that a user has probably meant. */

#ifndef TRILITH_SPELLING_H
#define TRILITH_SPELLING_H

#include <stddef.h>

/* Begin with {.typed = word}, and offer every word that exists. All strings are borrowed. */
struct spelling {
    const char *typed;
    const char *best; /* NULL: no word so far is similar enough */
    size_t best_edits_count;
};

/* Of equally similar words, the first one is kept. */
void spelling_offer(struct spelling *spelling, const char *word);

#endif
