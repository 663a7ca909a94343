/* library.h - checks the version of the LMDB library that the process has loaded.
 *
 * Role:       LMDB 1.0 has another file format than 0.9. It would report intact files as damaged,
 *             and write files that the store cannot read.
 * Thread:     any.
 */

#ifndef TL_STORE_LIBRARY_H
#define TL_STORE_LIBRARY_H

#include "trilith/base/error.h"

/* Returns TL_ERR_INVALID, with a reason in *out_fault, unless the library has the file format of
 * LMDB 0.9. A program calls this function before it touches any file of a store. */
enum tl_err store_check_library(struct tl_fault *out_fault);

#endif
