/* error.h - the one list of error codes of every module.
 *
 * Role:       The only definition of each code, its name and its text. Only src/http maps codes to
 *             HTTP statuses.
 * Thread:     any.
 */

#ifndef TL_ERROR_H
#define TL_ERROR_H

#include "trilith/base/assert.h"

/* X(name, number, text). Numbers travel between nodes in replies, so they are never reused. */
#define TL_ERR_LIST(X)                                                                       \
    X(TL_OK, 0, "ok")                                                                        \
    X(TL_ERR_INVALID, -1, "the input is invalid")                                            \
    X(TL_ERR_FULL, -2, "a resource limit has been reached")                                  \
    X(TL_ERR_IO, -3, "input/output error")                                                   \
    X(TL_ERR_CORRUPT, -4, "the stored data is corrupt")                                      \
    X(TL_ERR_NOT_FOUND, -5, "the item does not exist")                                       \
    X(TL_ERR_IN_USE, -6, "another process uses the resource")                                \
    X(TL_ERR_FOREIGN, -7, "the data belongs to another node or program")                     \
    X(TL_ERR_NEWER_FORMAT, -8, "the data was written by a newer version")                    \
    X(TL_ERR_NOT_LEADER, -9, "this node is not the leader")                                  \
    X(TL_ERR_NO_LEADER, -10, "no leader is known")                                           \
    X(TL_ERR_NO_QUORUM, -11, "a majority of the replicas is not reachable")                  \
    X(TL_ERR_REPLACED, -12, "a new leader has replaced the log entry")                       \
    X(TL_ERR_TIMEOUT, -13, "the operation timed out")                                        \
    X(TL_ERR_UNKNOWN, -14, "the outcome is unknown")                                         \
    X(TL_ERR_STARTING, -15, "the node is starting")                                          \
    X(TL_ERR_STOPPING, -16, "the node is stopping")                                          \
    X(TL_ERR_CANCELED, -17, "the operation was canceled")                                    \
    X(TL_ERR_COMPACTED, -18, "the entries have been deleted by compaction")                  \
    X(TL_ERR_NO_SPACE, -19, "no space left on the device")                                   \
    X(TL_ERR_NO_MEMORY, -20, "out of memory")                                                \
    X(TL_ERR_BUSY, -21, "another operation is in progress")                                  \
    X(TL_ERR_STALE, -22, "the data is older than the current state")                         \
    X(TL_ERR_OUT_OF_ORDER, -23, "a chunk has arrived out of order")                          \
    X(TL_ERR_DIVERGED, -24, "the replica's state differs from the other replicas")           \
    X(TL_ERR_STALLED, -25, "writes are stalled until the memtables are flushed")             \
    X(TL_ERR_AHEAD, -26, "the causal token is ahead of the log")                             \
    X(TL_ERR_MAP_FULL, -27, "the table or the log has reached its size limit")               \
    X(TL_ERR_DENIED, -28, "the path is not accessible or not usable")                        \
    X(TL_ERR_OTHER_CLUSTER, -29, "the address belongs to a member of another cluster")       \
    X(TL_ERR_DAMAGED, -30, "the replica's table is damaged")                                 \
    X(TL_ERR_LOCKED, -31, "a transaction across tablets or a checkpoint has locked the key") \
    X(TL_ERR_OLDER_FORMAT, -32, "the data has a format that is too old for this version")    \
    X(TL_ERR_PAGE_FULL, -33, "LMDB cannot split a page")

enum [[nodiscard]] tl_err {
#define TL_ERR_ENUM(name, number, text) name = number,
    TL_ERR_LIST(TL_ERR_ENUM)
#undef TL_ERR_ENUM
};

/* Returns the text of a code; "unknown error" for any other number. Never NULL, static. */
const char *tl_err_text(enum tl_err err);

/* Returns the code's name, "TL_ERR_IO"; for logs. Never NULL, static. */
const char *tl_err_name(enum tl_err err);

/* Describes an error of the storage or of the start. Store functions that return TL_ERR_IO or
 * TL_ERR_CORRUPT fill in the fault; the node then prints it and exits with code 4. */
struct tl_fault {
    char file[256];   /* path of the file or directory; "" if there is none */
    uint32_t group;   /* Raft group; UINT32_MAX if the error concerns no group */
    uint64_t index;   /* log index; 0 if the error concerns no entry */
    char reason[160]; /* description of the error, one sentence */
    /* True if one item of a table has failed its own check, so that the other items can still be
     * trusted. False for damage of unknown extent, such as a wrong page or digest. */
    bool is_confined;
    /* True if a call of LMDB or of the system has failed, rather than a check of the data. That is
     * no evidence of damage. */
    bool is_unproven;
};

/* Sets all fields of *fault, the reason from a printf format. Double quotes and control characters
 * in the texts are replaced, as log.h requires. `fault` may be NULL. */
[[gnu::format(printf, 5, 6)]] void tl_fault_set(struct tl_fault *fault, const char *file,
                                                uint32_t group, uint64_t index, const char *format,
                                                ...);
/* Sets fault->is_confined, which tl_fault_set() clears. `fault` may be NULL. */
void tl_fault_confine(struct tl_fault *fault);

#endif
