/* foreign_reader.h - another process with read transactions on an LMDB environment, like mdb_stat.
 *
 * Thread:     one; the calling process must have no other thread that uses LMDB.
 */

#ifndef TL_TESTS_FOREIGN_READER_H
#define TL_TESTS_FOREIGN_READER_H

#include <stdint.h>
#include <sys/types.h>

/* Starts a process that begins `count` read transactions on the environment in `dir`, or as many as
 * there are free slots, and keeps them open. Returns its id when it has begun them. */
pid_t foreign_reader_start(const char *dir, uint32_t count);

/* Kills the process, which leaves its slots occupied, and waits for its end. */
void foreign_reader_kill(pid_t pid);

#endif
