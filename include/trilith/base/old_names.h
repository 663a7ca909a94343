/* old_names.h - translates the JSON of older nodes to the current names.
 *
 * Role:       During a rolling upgrade, the command line and the overview read nodes that still
 *             send the earlier names of some fields and values. They translate each document once,
 *             on receipt, so that all other code knows only the current names.
 * Thread:     pure.
 */

#ifndef TL_OLD_NAMES_H
#define TL_OLD_NAMES_H

#include "trilith/base/buf.h"

/* Returns a new buffer with a copy of `json` in which the old names are replaced. The text must be
 * a node's own document, because the JSON of a stored value would be changed too. It need not be
 * valid. Returns NULL if the copy would exceed BUF_BYTES_MAX. */
struct buf *old_names_translate(struct bytes json);

#endif
