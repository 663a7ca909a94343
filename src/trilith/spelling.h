/* spelling.h - finds the word that a user has probably meant. */

#ifndef TRILITH_SPELLING_H
#define TRILITH_SPELLING_H

#include <stddef.h>

/* A search for the word that is most similar to `typed`. Initialize it with {.typed = word}, and
 * call spelling_offer() for every valid word. All strings are borrowed. */
struct spelling {
    const char *typed;
    const char *best; /* the most similar word so far; NULL if none is similar enough */
    size_t best_edits_count;
};

/* Considers a candidate word. Among equally similar words, the first is kept. */
void spelling_offer(struct spelling *spelling, const char *word);

#endif
