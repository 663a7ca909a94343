/* crash.h - marks the log or a table as damaged when the process crashes inside LMDB.
 *
 * Role:       LMDB trusts the structure of its pages, so damage there can cause a failed assertion,
 *             SIGSEGV or SIGBUS. The marker file makes the next start repair the damage instead of
 *             crashing again: src/store/FORMAT.md 1 and 3.
 * Thread:     store_crash_init() before other threads start; store_crash_set_members() on one
 *             thread; store_record_crash() on any thread.
 */

#ifndef TL_STORE_CRASH_H
#define TL_STORE_CRASH_H

#include "trilith/wire/genesis.h"

/* Sets the data directory, which is borrowed until the process ends. After a failed assertion of
 * LMDB is recorded, on_assertion is called with the env's directory and LMDB's message. If it
 * returns, LMDB aborts. */
void store_crash_init(const char *data_dir,
                      void (*on_assertion)(const char *dir, const char *text));

/* Prepares the list of members for the data directory's marker file. */
void store_crash_set_members(const struct member *members, uint32_t count);

/* Creates the marker file and returns true if `address` is in the memory map of a table, or if this
 * thread is accessing a table or the log. Meant for the handlers of SIGSEGV and SIGBUS;
 * async-signal-safe. */
bool store_record_crash(const void *address);

#endif
