/* lmdb_library.h - recognizes the files of LMDB 1.0. */

#ifndef TL_STORE_LMDB_LIBRARY_H
#define TL_STORE_LMDB_LIBRARY_H

#include "trilith/store/library.h"

/* Returns TL_ERR_NEWER_FORMAT if LMDB 1.0 has written the log or a table of the data directory.
 * Fails if the directory cannot be listed, but skips a file that cannot be read, which a repair may
 * replace. Changes nothing, and needs no lock. */
enum tl_err lmdb_library_check_files(const char *data_dir, struct tl_fault *out_fault);

#endif
