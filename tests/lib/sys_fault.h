/* sys_fault.h - makes the n-th system call of the code under test fail, and records the order of
 * the calls.
 *
 * The linker redirects the calls listed in SYS_FAULT_WRAPS (tests/lib/local.mk). Calls made inside
 * LMDB are not affected, because it is a shared library. Not thread-safe. */

#ifndef TL_TESTS_SYS_FAULT_H
#define TL_TESTS_SYS_FAULT_H

#include <stdint.h>

/* Starts a new trace, and makes the n-th system call from now (1 is the next) fail with `error` and
 * have no effect. If n is 0, no call fails. */
void sys_fault_arm(uint32_t n, int error);

/* Starts a new trace of system calls, and makes the next pwrite() write only half of its data. */
void sys_fault_arm_short_write(void);

/* Makes the next `count` calls of getrandom() return zeros. */
void sys_fault_random_zeros(uint32_t count);

/* Makes statfs() report `type` for every file system. Zero restores the real types. */
void sys_fault_statfs_type(uint32_t type);

/* Turns fault injection off, and returns whether a call was made to fail. */
bool sys_fault_disarm(void);

/* Returns the name of the function that was last made to fail, or "" if there is none. */
const char *sys_fault_call(void);

/* Returns the names of the writing calls (pwrite, fsync, rename, mkdir, unlink) since a fault was
 * last armed, each followed by a space. */
const char *sys_fault_trace(void);

#endif
