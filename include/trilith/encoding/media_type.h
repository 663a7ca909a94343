/* media_type.h - checks and compares the content types of values.
 *
 * Role:       The server and the command line accept the same types. Any bytes may be passed.
 * Thread:     pure.
 */

#ifndef TL_MEDIA_TYPE_H
#define TL_MEDIA_TYPE_H

#include "trilith/base/buf.h"

/* Returns whether a Content-Type names this media type; parameters and case do not matter. */
bool media_type_is(struct bytes content_type, const char *media_type);
/* Returns whether the text is type/subtype, with or without parameters. Only visible ASCII and
 * blanks are allowed, because the text is sent in a header again. */
bool media_type_is_valid(struct bytes content_type);

#endif
