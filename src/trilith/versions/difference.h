/* difference.h - the lines in which two values differ.
 *
 * Thread:     pure.
 */

#ifndef TRILITH_DIFFERENCE_H
#define TRILITH_DIFFERENCE_H

#include "trilith/base/strbuf.h"

/* Appends the removed and the added lines, indented, and with escapes for control characters. */
void difference_add(struct strbuf *out, struct bytes old, struct bytes new);

#endif
