/* size.h - formats a number of bytes for people.
 *
 * Thread:     any.
 */

#ifndef TRILITH_SIZE_H
#define TRILITH_SIZE_H

#include <stdint.h>

struct size_text {
    char text[24];
};

/* Returns the size in a unit that suits it, such as "312 bytes", "1.5 KiB" or "20.0 GiB". */
struct size_text size_text_of(uint64_t bytes);

#endif
