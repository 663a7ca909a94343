/* random.h - the parts of the randomised test of the store: docs/testing/tools.md.
 *
 * Role:       A generator appends commands to the log of a run, and the simulator's model applies
 *             them at once. Two replicas with real files follow, and are compared with the model.
 * Thread:     one. Each seed has a process of its own, which ends at the first failure.
 *
 * No expression draws two random numbers in an unspecified order, so a seed has the same commands
 * with every compiler.
 */

#ifndef TL_TESTS_RANDOM_H
#define TL_TESTS_RANDOM_H

#include "tests/lib/tmpdir.h"
#include "tests/sim/model.h"
#include "trilith/base/prng.h"
#include "trilith/store/log_store.h"

#define GROUP 1u
#define FAMILIES_MAX 12u
#define KIB 1024u
#define MIB (1024u * 1024u)

/* ---- random numbers ---- */

extern struct prng random_source;

static inline uint32_t below(size_t bound)
{
    return (uint32_t)prng_below(&random_source, bound);
}

static inline bool one_in(uint32_t count)
{
    return below(count) == 0;
}

/* Returns one of its arguments, which must not be random themselves. */
#define ONE_OF(...) \
    ((const uint64_t[]){__VA_ARGS__}[below(TL_COUNT_OF(((uint64_t[]){__VA_ARGS__})))])

/* ---- sizes.c ---- */

/* Keys that are adjacent in a table, and have similar sizes and values. */
struct family {
    uint8_t first_byte;
    uint32_t shared_bytes; /* the length of the prefix before a key's number; may be 0 */
    uint32_t key_bytes;    /* the length to which keys are padded */
    uint32_t key_spread;   /* the most by which a key is longer than that */
    uint32_t keys_count;
    uint32_t value_bytes;
    uint32_t value_spread;
    enum value_form { FORM_BYTES, FORM_INTEGER, FORM_STRING, FORM_LIST, FORMS_COUNT } form;
};

/* Returns a number in [1, max]. Each order of magnitude is equally likely. */
uint32_t any_size(uint32_t max);
/* Returns a number in [min, max], which is often at a bound or next to a power of two. */
uint64_t any_number(uint64_t min, uint64_t max);
struct family family_choose(void);
/* Returns a small family of either tiny or long keys. Its rows are so large that most of these keys
 * appear in branch pages. */
struct family family_choose_contrasting(void);
/* These two functions return a new buf. */
struct buf *family_key(const struct family *family, uint32_t number);
struct buf *value_create(enum value_form form, size_t bytes);

/* ---- replica.c ---- */

struct run;

struct replica {
    struct run *run;
    char dir[TMPDIR_PATH_BYTES_MAX + 16];
    struct log_store_options log_options;
    size_t kept_bytes; /* the limit of each history in the table */
    struct history_pool pool;
    struct log_store *log;
    raft_index last_index; /* the end of the replica's log */
    uint64_t table_number;
    struct table *table;
    struct views *views;
    struct kv_state state;
    uint64_t frozen_revision; /* the revision at which the active memtable begins */
};

void replica_init(struct replica *replica, struct run *run, const char *dir, uint32_t number);
void replica_deinit(struct replica *replica);
/* Stores and applies all entries of the run. */
void replica_catch_up(struct replica *replica);
/* Begins a new memtable, and flushes until at most frozen_max are left. */
void replica_flush(struct replica *replica, uint32_t frozen_max);
/* Begins or ends a demand for the long history. */
void replica_toggle_history(struct replica *replica);
/* Frees a part of the history's surplus, and compares the replica when none is left. */
void replica_step_history(struct replica *replica);
/* Discards the memtables, and opens the files again. */
void replica_restart(struct replica *replica);
/* Installs a snapshot of the source's table, unless the replica's is newer. With the replica as its
 * own source, this is a defrag. */
void replica_install(struct replica *replica, struct replica *source);

/* ---- compare.c ---- */

/* Ends the process unless `call`, which may fill `fault`, returns TL_OK. */
#define REQUIRE_OK(call) require_ok(call, #call)
void require_ok(enum tl_err err, const char *call);
extern struct tl_fault fault;

/* Compares the state after an entry, and its result unless that is NULL. */
void compare_step(struct replica *replica, const struct kv_result *result);
/* Checks that the LMDB file in `dir` has pages of old_page_bytes, or of 4 KiB if that is 0. */
void compare_page_size(const char *dir, uint32_t old_page_bytes);
/* Compares all rows and events and some counts, and checks the table's file. */
void compare_all(struct replica *replica);

/* ---- run.c ---- */

/* What all seeds have done. */
struct totals {
    uint64_t commands[COMMAND_TYPES_COUNT + 1];
    uint64_t statuses[KV_STATUS_LAST + 1];
    uint64_t flushes, rebuilds, snapshots, defrags, restarts;
    uint64_t growths, shrinks; /* histories that have exceeded their base, and returned to it */
    struct version_counters versions;
};

struct run {
    struct totals *totals;
    struct model model;
    struct logged {
        struct buf *entry;
        struct hash128 digest; /* the state that the first replica had after the entry, or zeros */
    } *log;                    /* log[i] has index i + 1 */
    size_t log_capacity;
    size_t log_bytes;
    uint64_t time_us;
    bool has_versions; /* true for --versions */
    uint64_t clock_us; /* the leader's wall clock, with has_versions */
    struct replica replicas[2];
};

/* Creates the replicas in `dir`. Their first files have pages of old_page_bytes, unless that is
 * 0. */
void run_init(struct run *run, const char *dir, uint32_t old_page_bytes, uint8_t formats);
/* Restarts and compares both replicas a last time, and frees the run. */
void run_finish(struct run *run);
/* Appends a command to the log, and applies it to the model. Drops a command that the group's
 * format version does not allow yet. */
void run_append(struct run *run, const struct command *command);
/* Lets the replicas take random steps: flushes, snapshots, defrags and restarts. */
void run_step_replicas(struct run *run);

/* ---- the workloads: generator.c, queue.c and versions.c ---- */

void generate_mixture(struct run *run);
void generate_queue(struct run *run);
/* Deletes a range just above and then at a limit of one revision. Consecutive numbers select the
 * limits in turn. */
void generate_deletions(struct run *run, uint64_t number);

/* Compares past states, moves the wall clock, and sends some rules, sweeps and purges. */
void versions_step(struct run *run);
/* Returns the wall clock for the next command. */
uint64_t versions_read_clock(struct run *run);

#endif
