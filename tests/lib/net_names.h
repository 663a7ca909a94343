/* net_names.h - names whose addresses a test defines.
 *
 * This program's getaddrinfo() replaces that of the C library. The test defines the names that end
 * in ".test"; the system resolves all others. */

#ifndef TL_TEST_NET_NAMES_H
#define TL_TEST_NET_NAMES_H

#include "trilith/base/codec.h"

#define NAMES_ADDRESSES_MAX 16u

/* Back to the beginning: no name is known, look-ups end at once. */
void names_reset(void);
/* Literals in order, divided by spaces; "" : the name does not resolve. Eight names at most. */
void names_set(const char *name, const char *addresses);
/* Look-ups of these names take so long, from now on. */
void names_set_delay(const char *name, uint32_t ms);
/* Look-ups of all names wait ... */
void names_hold(void);
/* ... until this. */
void names_release(void);
/* Look-ups begun, of this name. */
uint32_t names_count(const char *name);

#endif
