/* data_dir_aside.h - internal declarations for moving the files of a store. */

#ifndef TL_DATA_DIR_ASIDE_H
#define TL_DATA_DIR_ASIDE_H

#include "trilith/store/data_dir.h"

#define NAME_LOCK "lock"
#define NAME_DAMAGED "damaged"
#define NAME_ASIDE "set-aside"
#define NAME_SECURED "secured"
#define NAME_ASIDE_PART "set-aside.part" /* name of the folder until the move is complete */

/* Returns false for the entries of a data directory that stay when its store is set aside. */
bool data_dir_is_store_file(const char *name);
/* Finishes an interrupted data_dir_set_aside(), if there is one. The caller holds the lock. */
enum tl_err data_dir_finish_move(const struct data_dir *dir, struct tl_fault *out_fault);
/* Finishes an interrupted data_dir_exchange(), if there is one. The caller holds the lock. */
enum tl_err data_dir_finish_exchange(const struct data_dir *dir, struct tl_fault *out_fault);

#endif
