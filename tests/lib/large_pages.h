/* large_pages.h - creates the files that earlier versions created on kernels with large pages.
 *
 * Role:       A program that is linked with --wrap=lmdb_env_create_file chooses the page size of
 *             its new logs and tables.
 * Thread:     one.
 */

#ifndef TL_TESTS_LARGE_PAGES_H
#define TL_TESTS_LARGE_PAGES_H

#include <stdint.h>

/* Sets the page size of later files: a power of two up to LMDB's limit of 32 KiB, or 0 for the size
 * that the store chooses. */
void large_pages_set(uint32_t page_bytes);

#endif
