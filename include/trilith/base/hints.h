/* hints.h - what to type instead of the commands and options of etcdctl and etcd.
 *
 * Role:       trilith and trilithd add a hint to a usage error. A hint never changes which command
 *             lines are valid.
 * Thread:     pure.
 */

#ifndef TL_HINTS_H
#define TL_HINTS_H

#define HINT_EXTRA_ARGUMENT "..."      /* the word that stands for one argument too many */
#define HINT_NEGATIVE_NUMBER "-NUMBER" /* the word that stands for any negative number */

/* Returns the static hint for a word, or NULL. `scope` is the program or the verb that the word
 * follows. The value in "--option=value" is ignored. */
const char *hint_find(const char *scope, const char *word);
/* Returns whether a list of words, which are separated by spaces, has this word. */
bool hint_is_listed(const char *list, const char *word);

#endif
