/* wake.h - the types of the fields by which any folder may request work of the field's owner.
 *
 * A request can only add work or bring it forward. Only the owner takes it back.
 */

#ifndef TL_NODE_WAKE_H
#define TL_NODE_WAKE_H

#include <stdint.h>

typedef bool wake_flag;      /* requested by `= true` or `|=` */
typedef uint64_t wake_from;  /* requested by `= 0`, `= node->now_ns` or `= TL_MIN(itself, x)` */
typedef uint64_t wake_up_to; /* requested by `= TL_MAX(itself, x)` */

#endif
