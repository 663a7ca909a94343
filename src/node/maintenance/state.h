/* state.h - the state of scrubs, repairs and defrags. */

#ifndef TL_NODE_MAINTENANCE_STATE_H
#define TL_NODE_MAINTENANCE_STATE_H

#include "../snapshot/state.h"

enum scrub_stage { SCRUB_IDLE = 0, SCRUB_LOG_FILE, SCRUB_TABLE, SCRUB_LOG };

/* The background check of all tables and logs (scrub.c). */
struct node_scrub {
    uint64_t pending; /* the set of groups still to be checked for damage; 0 between passes */
    bool is_log_file_pending; /* true until this pass has checked the log's file */
    bool lacks_direct_io;     /* true if a check could not read the disk; reset by each pass */
    bool was_disk_checked;    /* true if the last complete pass has read all files from the disk */
    enum scrub_stage stage;
    raft_group group;   /* the group that is being checked, or was checked last */
    bool was_unchecked; /* true if the group was unchecked when the check of its table began */
    /* the job that checks the current group's table; keeps its read transaction between slices */
    struct node_snapshot_job job;
    /* the group's storage.table_number when the check for damage began; used to detect that the
     * LMDB table has been replaced since */
    uint64_t table_number;
    /* true if another check of all tables and logs is to begin as soon as possible */
    bool is_requested;
    bool is_urgent;          /* true if the check for damage runs without pauses */
    bool is_growing;         /* true if a table grows so fast that its check must not pause */
    uint32_t aborts_count;   /* the checks that were aborted since one has ended */
    uint64_t portion_ns;     /* when the check of the last portion began */
    uint64_t requests_count; /* the reads and writes that had been executed by then */
    uint64_t next_ns;        /* when the paused check for damage continues */
    uint64_t due_ns;         /* when the next check of all tables and logs begins */
    uint64_t began_ns;
    uint64_t ended_ns;        /* when the last pass ended, or the process started */
    uint64_t age_at_start_ns; /* the age of the last pass at the start; 0 after another pass */
};

/* The turns that the replicas take at rewriting their tables (defrag.c). */
struct node_rewrites {
    raft_group group;      /* the group whose rewrite this node announces, or 0 */
    uint64_t announced_ns; /* when that rewrite was announced, or has begun */
    uint64_t check_ns;     /* when the tables are next checked for free pages */
};

/* The progress of replacing a damaged table (repair.c). */
struct group_repair {
    raft_id source; /* the member that is asked for a snapshot to replace the damaged table */
    /* when the member asked for a snapshot was chosen, or last confirmed a request */
    uint64_t confirmed_ns;
    uint64_t chosen_ns;      /* when that member was chosen */
    uint32_t failures_count; /* the sources that have confirmed, and then stopped */
    uint64_t ask_ns;         /* when to next request a snapshot to replace the damaged table */
    /* the free space that the repair lacks, in bytes */
    uint64_t missing_bytes;
    bool is_log_full; /* true if the replica accepts no entries until it is repaired */
};

/* The check of a suspect table (recheck.c). */
struct node_recheck {
    struct node_group *group; /* the group whose table is being checked, or NULL */
    struct table *table;      /* that table, once it is open */
    struct node_snapshot_job job;
};

#endif
