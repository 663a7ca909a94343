/* etcd_snapshot.h - the file of `etcdctl snapshot save`, which both etcd and Trilith can read.
 *
 * Role:       The file is a database of etcd, an ordinary backup, and a hash (FORMAT.md). The
 *             writer creates it from the chunks of a cluster without shards, and says which chunk
 *             it needs next. It reads group 0 once, and keeps it in memory, so that the node holds
 *             only one snapshot at a time. It reads the data group three times: to measure the
 *             database, to write it, and for the backup. backup_file.h has the reader.
 * Thread:     one at a time per writer.
 */

#ifndef TRILITH_ETCD_SNAPSHOT_H
#define TRILITH_ETCD_SNAPSHOT_H

#include "trilith/backup/etcd_db.h"
#include "trilith/wire/genesis.h"

/* ---- the layout ---- */

#define ETCD_SNAPSHOT_LABEL "Trilith backup follows; "
#define ETCD_SNAPSHOT_OPEN_LABEL ETCD_SNAPSHOT_LABEL "open"
#define ETCD_SNAPSHOT_SECURED_LABEL ETCD_SNAPSHOT_LABEL "secured"

constexpr size_t ETCD_SNAPSHOT_HASH_BYTES = 32;
/* The bytes at the start of a file that the next two functions need. */
constexpr size_t ETCD_SNAPSHOT_START_BYTES = ETCD_DB_AT_LABEL + sizeof ETCD_SNAPSHOT_SECURED_LABEL;

static inline bool etcd_snapshot_is_ours(const uint8_t start[ETCD_SNAPSHOT_START_BYTES])
{
    return get_u32(start + ETCD_DB_AT_MAGIC) == ETCD_DB_MAGIC &&
           memcmp(start + ETCD_DB_AT_LABEL, ETCD_SNAPSHOT_LABEL, strlen(ETCD_SNAPSHOT_LABEL)) == 0;
}

/* Returns whether a file of ours is from a secured cluster. A damaged label counts as secured. */
static inline bool etcd_snapshot_is_secured(const uint8_t start[ETCD_SNAPSHOT_START_BYTES])
{
    static const char label[] = ETCD_SNAPSHOT_OPEN_LABEL;
    return memcmp(start + ETCD_DB_AT_LABEL, label, sizeof label) != 0;
}

/* Returns the offset of the file's hash, for the offset at which its backup ends. */
static inline uint64_t etcd_snapshot_hashed_bytes(uint64_t backup_end)
{
    return (backup_end + ETCD_DB_PAGE_BYTES - 1) / ETCD_DB_PAGE_BYTES * ETCD_DB_PAGE_BYTES;
}

/* ---- the writer ---- */

struct etcd_snapshot_state {
    raft_group group; /* the group of the chunk that is needed next */
    uint32_t number;  /* the number of that chunk */
    bool is_complete; /* true if no more chunks are needed, and `hash` is valid */
    uint8_t
        hash[ETCD_SNAPSHOT_HASH_BYTES]; /* the end of the file, which is not a part of the output */
    /* These fields are valid once there is output. */
    uint64_t revision;
    uint64_t remaining_bytes; /* the output that later chunks will yield */
    size_t held_bytes;        /* the memory of the output, and of the copy of group 0 */
};

struct etcd_snapshot;

/* Creates a writer. For a secured cluster, etcd's database is locked (etcd_db.h). */
struct etcd_snapshot *etcd_snapshot_create(const struct store_id *cluster_id, uint64_t time_us,
                                           bool is_secured);
void etcd_snapshot_destroy(struct etcd_snapshot *snapshot);
const struct etcd_snapshot_state *etcd_snapshot_get_state(const struct etcd_snapshot *snapshot);

/* Takes the chunk that the state names, and sets *out_bytes to the next bytes of the file. These
 * may be none, and are borrowed until the next call. Returns false if the chunk is not valid; the
 * writer can then only be destroyed. */
[[nodiscard]] bool etcd_snapshot_add(struct etcd_snapshot *snapshot, struct bytes chunk,
                                     struct bytes *out_bytes);

#endif
