/* net_names.h - lets a test define the IP addresses of host names.
 *
 * This program's getaddrinfo() replaces that of the C library. The test defines the names that end
 * in ".test"; the system resolves all others. */

#ifndef TL_TEST_NET_NAMES_H
#define TL_TEST_NET_NAMES_H

#include "trilith/base/codec.h"

#define NAMES_ADDRESSES_MAX 16u

/* Forgets all host names and lookup delays. */
void names_reset(void);
/* Makes a host name resolve to a space-separated list of IP addresses, or fail to resolve if the
 * list is empty. At most eight names can be defined. */
void names_set(const char *name, const char *addresses);
/* Makes future lookups of the host name take `ms` milliseconds. */
void names_set_delay(const char *name, uint32_t ms);
/* Blocks host name lookups until names_release() is called. */
void names_hold(void);
/* Resumes the lookups that names_hold() has blocked. */
void names_release(void);
/* Returns how many lookups of the host name have started. */
uint32_t names_count(const char *name);

#endif
