/* machine.h - the memory and the address space that the process may use.
 *
 * Thread:     the main thread, before anything else runs.
 */

#ifndef TL_TRILITHD_MACHINE_H
#define TL_TRILITHD_MACHINE_H

#include "options.h"

/* Returns the lowest memory limit, in bytes, of the process's cgroup and of its ancestors, in both
 * versions of cgroups; UINT64_MAX if there is none. `root` is the prefix of /proc and /sys: "", or
 * a directory in tests. */
uint64_t machine_cgroup_memory_bytes(const char *root);
/* Returns the lower of the cgroup's limit and the physical memory, in bytes. */
uint64_t machine_memory_bytes(void);

/* Reduces the sizes of the maps in the options until all maps that may be open at the same time fit
 * into the address space. Otherwise the node could fail later, for example while it receives a
 * snapshot. Returns false, with a message, if the smallest sizes do not fit. */
bool machine_fit_maps(struct options *options, bool is_sharded,
                      char out_message[OPTIONS_MESSAGE_BYTES]);

#endif
