/* mem_disk.h - the simulated disks, whose contents survive a simulated crash.
 *
 * Role:       A registry of disks, keyed by data directory. mem_log_store.c, mem_table.c and
 *             mem_data_dir.c implement log_store.h, table.h and data_dir.h over it, so a store
 *             object may be destroyed at any moment (the crash) and opened again from its disk.
 *             A commit or flush is atomic and durable when it is called. The simulator decides
 *             when it is called, and whether one in progress at a crash is called at all.
 * Thread:     one thread; the registry is global because the store headers pass paths only.
 */

#ifndef TL_SIM_MEM_DISK_H
#define TL_SIM_MEM_DISK_H

#include "trilith/store/data_dir.h"
#include "trilith/store/log_store.h"
#include "trilith/store/table.h"
#include "trilith/wire/tablet.h"

#define MEM_DISKS_MAX 128u
#define MEM_DISK_GROUPS_MAX (1u + TABLETS_COUNT)
#define MEM_DISK_TABLES_MAX 64u

/* The durable log of one group. entries[i] is entry i + 1; deleted ones are NULL. */
struct mem_log {
    bool exists;
    /* The part of the replica's id that distinguishes it from earlier replicas on this disk. */
    uint64_t joined;
    bool has_destroyed;
    uint64_t destroyed;
    struct raft_hard_state hard_state;
    struct raft_base base;
    raft_index last;
    struct buf **entries;
    size_t entries_capacity;
    /* The encoded Raft configuration as of the last deleted entry, or NULL. */
    struct buf *base_conf;
    raft_index base_conf_index;
    raft_index conf_index; /* the index of the log's newest configuration entry, or 0 */
    uint64_t used_bytes;
    uint64_t table_number; /* the number of the table directory that the group uses */
    /* The corrupted bytes that a read returns in place of one log entry, or NULL if no entry is
     * damaged. `entries` keeps the original. */
    struct buf *damaged;
    raft_index damaged_index;
    /* True if the record of the term and vote, or of the log's start, is damaged. */
    bool is_head_damaged;
};

/* A key and its value in a simulated table. Successive versions of the table share the data. */
struct mem_table_item {
    struct buf *key;
    struct buf *value;
    bool is_damaged; /* true if the simulator has corrupted the value */
};
struct mem_table_version {
    uint32_t refs_count;
    raft_index index; /* the last log index that this version of the table includes */
    size_t items_count;
    /* The table's items in key order; immutable once this version is committed. */
    struct mem_table_item *items;
    uint64_t bytes; /* the total size of keys and values; 0 if not computed yet */
};

/* The directory of a simulated table. An empty path marks an unused slot. */
struct mem_table {
    char path[128];
    /* The committed contents, or NULL if the directory has no complete table. */
    struct mem_table_version *current;
    enum table_marker mark;
};

struct mem_disk {
    char path[64];
    bool has_identity;
    uint32_t formats; /* the format version in the data directory's identity file */
    bool is_locked;
    /* True if all writes to the disk fail without effect. The simulator sets this at a crash point,
     * and opening the disk again clears it. */
    bool is_cut_off;
    /* Whether a read has returned corrupted bytes, and whether the disk's own checks have detected
     * damage, since the disk was last opened. */
    bool is_damage_given;
    bool is_damage_found;
    /* True if the simulator has changed the last entry of a log and given it a valid hash. */
    bool is_altered;
    raft_index altered_index; /* the index of the data log entry that the simulator has falsified */
    /* True if the falsified log entry is no longer on the disk; it may still be in memory. */
    bool is_alteration_gone;
    struct store_id store_id;
    char address[ADDRESS_BYTES_MAX];
    bool is_refused;
    uint64_t scrubbed_us;
    /* The log index of each group that the node recorded at its last clean stop. */
    raft_index stopped[MEM_DISK_GROUPS_MAX];
    bool is_diverged;
    raft_group diverged_group;
    raft_index diverged_index;
    struct mem_log logs[MEM_DISK_GROUPS_MAX];
    struct outbox outbox;
    struct mem_table tables[MEM_DISK_TABLES_MAX];
    uint32_t tables_count;
    uint64_t size_bytes;        /* the size of the file system; 0 for no limit */
    uint64_t file_bytes;        /* the total size of the files, which never shrink */
    uint64_t log_map_bytes;     /* additional bytes that count as used in the log's LMDB map */
    uint64_t table_map_bytes;   /* additional bytes that count as used in each table's LMDB map */
    uint64_t truncations_count; /* the number of log entries removed by truncation */
    uint64_t deletions_count;   /* the number of old log entries deleted to limit the log's size */
    uint64_t flushes_count;
    uint64_t installs_count;
};

/* Callbacks through which the simulator observes and controls the disks. All may be NULL. */
struct mem_disk_hooks {
    void *context;
    /* Called before an operation on a Raft log becomes durable. */
    void (*on_log_op)(void *context, struct mem_disk *disk, const struct log_op *op);
    /* Returns the highest log index that may be deleted. Runs without snapshots must keep all
     * entries that a member may still need. */
    raft_index (*retain_floor)(void *context, raft_group group);
    void (*on_table_open)(void *context, struct mem_disk *disk, raft_group group,
                          const struct mem_table_version *version);
    /* Called when a simulated disk detects damage in its data. */
    void (*on_damage_found)(void *context, struct mem_disk *disk);
};
extern struct mem_disk_hooks mem_disk_hooks;

/* Deletes all simulated disks. The ids of new stores are derived from the seed. */
void mem_disks_reset(uint64_t seed);
/* Returns the disk that holds `path`, which is a data directory or a path below it. Creates the
 * disk if necessary. */
struct mem_disk *mem_disk_at(const char *path);
/* Removes the disk from its machine. The disk keeps its contents, but no path leads to it. */
void mem_disk_retire(struct mem_disk *disk);

/* Returns whether the limit on the number of simulated disks is nearly reached. */
bool mem_disks_are_full(void);
/* Returns a copy of the disk that is not attached to any machine. */
struct mem_disk *mem_disk_copy(const struct mem_disk *disk);
/* Takes the disk out of its machine and puts the copy in its place. */
void mem_disk_replace(struct mem_disk *disk, struct mem_disk *copy);

/* Returns a borrowed pointer to the durable log entry at the index, or NULL if there is none. */
struct buf *mem_log_entry(const struct mem_log *log, raft_index index);
/* Returns an existing entry as a read would, including any damage. */
struct buf *mem_log_record(struct mem_disk *disk, const struct mem_log *log, raft_index index);
/* Reports damage to the simulator, and returns TL_ERR_CORRUPT. */
enum tl_err mem_disk_damaged(struct mem_disk *disk, raft_group group, raft_index index,
                             const char *reason, struct tl_fault *out_fault);
/* Limits the file system so that `left_bytes` are free. Setting size_bytes to 0 removes the limit.
 */
void mem_disk_fill(struct mem_disk *disk, uint64_t left_bytes);
uint64_t mem_disk_free_bytes(struct mem_disk *disk);
bool mem_disk_has_space(struct mem_disk *disk, uint64_t bytes);
bool mem_disk_has_damage(const struct mem_disk *disk);
/* Returns the newest Raft configuration of the log in encoded form, or empty bytes if the log has
 * no configuration. */
struct bytes mem_log_conf(const struct mem_log *log);
/* Copies all entries of a queue of writes that await a quorum. `copy` must not have them yet. */
void mem_outbox_copy(struct outbox *copy, const struct outbox *outbox);
void mem_log_apply(struct mem_disk *disk, struct log_op *op, uint64_t retain_bytes);

/* Returns the size of the table's committed keys and values. */
uint64_t mem_table_bytes(const struct mem_table *table);
void mem_table_version_release(struct mem_table_version *version);
/* Returns the table's directory, and creates it if necessary. */
struct mem_table *mem_disk_table(struct mem_disk *disk, const char *path);
/* Returns the table's directory, or NULL if it does not exist. */
struct mem_table *mem_disk_find_table(struct mem_disk *disk, const char *path);

/* Returns an error if a simulated crash or failure has disabled writes to the disk, and otherwise
 * TL_OK. Every write calls this first. */
enum tl_err mem_disk_may_write(const struct mem_disk *disk, struct tl_fault *fault);

/* Returns whether an item of the table is damaged, or the table is marked as damaged. */
bool mem_table_has_damage(const struct mem_table *table);

#endif
