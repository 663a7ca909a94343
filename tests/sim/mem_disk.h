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
    uint64_t joined; /* the `joined` number in the replica's id */
    bool has_destroyed;
    uint64_t destroyed;
    struct raft_hard_state hard_state;
    struct raft_base base;
    raft_index last;
    struct buf **entries;
    size_t entries_capacity;
    struct buf *base_conf; /* payload of the configuration in force at the base, or NULL */
    raft_index base_conf_index;
    raft_index conf_index; /* the index of the newest configuration in entries, or 0 */
    uint64_t used_bytes;
    uint64_t table_number; /* the table in use */
    /* The bytes that a read returns in place of one entry. `entries` keeps the original. */
    /* NULL if no entry is damaged. */
    struct buf *damaged;
    raft_index damaged_index;
    bool is_head_damaged; /* true if the hard state or the base is damaged */
};

/* One committed state of a table: MVCC by copying the array of pointers. */
struct mem_table_item {
    struct buf *key;
    struct buf *value;
    bool is_damaged; /* the value is not what was written */
};
struct mem_table_version {
    uint32_t refs_count;
    raft_index index; /* what the meta row says */
    size_t items_count;
    struct mem_table_item *items; /* in key order; constant once it is a table's current version */
    uint64_t bytes;               /* the total size of keys and values; 0 if not computed yet */
};

/* A table's directory; path "": the slot is free. */
struct mem_table {
    char path[128];
    struct mem_table_version *current; /* NULL: the directory holds no complete table */
    enum table_marker mark;
};

struct mem_disk {
    char path[64];
    bool has_identity;
    uint32_t formats; /* in the identity */
    bool is_locked;
    /* All writes to the disk fail and have no effect. Set by a
     * simulator at a crash point, before it destroys the node; ends with the next open. */
    bool is_cut_off;
    /* Whether, since the last open, damaged bytes were returned for the caller to check, and
     * whether the disk itself detected damage. */
    bool is_damage_given;
    bool is_damage_found;
    /* True if the last entry of a log was written with other bytes and a valid chain hash. */
    bool is_altered;
    raft_index altered_index; /* the index of that entry in the data group */
    bool is_alteration_gone;  /* true if the disk no longer has it; a process still may */
    struct store_id store_id;
    char address[ADDRESS_BYTES_MAX];
    bool is_refused;
    uint64_t scrubbed_us;
    raft_index stopped[MEM_DISK_GROUPS_MAX]; /* the file `stopped` */
    bool is_diverged;
    raft_group diverged_group;
    raft_index diverged_index;
    struct mem_log logs[MEM_DISK_GROUPS_MAX];
    struct outbox outbox;
    struct mem_table tables[MEM_DISK_TABLES_MAX];
    uint32_t tables_count;
    uint64_t size_bytes;        /* the limit of file_bytes; 0 for no limit */
    uint64_t file_bytes;        /* the total size of the files, which never shrink */
    uint64_t log_map_bytes;     /* additional bytes that count as used in the log's map */
    uint64_t table_map_bytes;   /* additional bytes that count as used in each table's map */
    uint64_t truncations_count; /* entries cut off logs */
    uint64_t deletions_count;   /* entries deleted by retention */
    uint64_t flushes_count;
    uint64_t installs_count;
};

/* Callbacks through which the simulator observes and controls the disks. All may be NULL. */
struct mem_disk_hooks {
    void *context;
    /* Before an op becomes durable. */
    void (*on_log_op)(void *context, struct mem_disk *disk, const struct log_op *op);
    /* No entry above this is deleted: a member that needs deleted entries needs a snapshot, which
     * is outside of what is simulated. */
    raft_index (*retain_floor)(void *context, raft_group group);
    void (*on_table_open)(void *context, struct mem_disk *disk, raft_group group,
                          const struct mem_table_version *version);
    /* A check of the disk has failed. */
    void (*on_damage_found)(void *context, struct mem_disk *disk);
};
extern struct mem_disk_hooks mem_disk_hooks;

void mem_disks_reset(uint64_t seed); /* empties the registry; store ids follow from the seed */
/* The disk of `path`, which is a data directory or a path in it; created if it does not exist. */
struct mem_disk *mem_disk_at(const char *path);
/* Removes the disk from its machine. The disk keeps its contents, but no path leads to it. */
void mem_disk_retire(struct mem_disk *disk);

bool mem_disks_are_full(void); /* true if the registry is nearly full */
/* Returns a copy of the disk that is in no machine yet. */
struct mem_disk *mem_disk_copy(const struct mem_disk *disk);
/* Takes the disk out of its machine and puts the copy in its place. */
void mem_disk_replace(struct mem_disk *disk, struct mem_disk *copy);

/* The durable entry, borrowed; NULL when there is none (deleted, or above last). */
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
bool mem_disk_takes(struct mem_disk *disk, uint64_t bytes);
bool mem_disk_has_damage(const struct mem_disk *disk);
/* The payload of the newest configuration of the log, or in force at its base; none: empty. */
struct bytes mem_log_conf(const struct mem_log *log);
/* Copies the entries of `outbox` to `copy`, which contains none of them. */
void mem_outbox_copy(struct outbox *copy, const struct outbox *outbox);
void mem_log_apply(struct mem_disk *disk, struct log_op *op, uint64_t retain_bytes);

uint64_t mem_table_bytes(const struct mem_table *table); /* the size of the current version */
void mem_table_version_release(struct mem_table_version *version); /* accepts NULL */
/* Returns the table's directory, and creates it if necessary. */
struct mem_table *mem_disk_table(struct mem_disk *disk, const char *path);
/* Returns the table's directory, or NULL if it does not exist. */
struct mem_table *mem_disk_find_table(struct mem_disk *disk, const char *path);

/* Returns TL_OK, or an error if the disk is cut off. Every write calls this first. */
TL_MUST_CHECK enum tl_err mem_disk_may_write(const struct mem_disk *disk, struct tl_fault *fault);

/* Returns whether an item of the table is damaged, or the table is marked as damaged. */
bool mem_table_has_damage(const struct mem_table *table);

#endif
