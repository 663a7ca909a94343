/* schedule.h - the last good backup in each destination, and the claim to make the next backup.
 *
 * Role:       Encodes the schedules, which are rows of group 0 (src/wire/FORMAT.md 18), and decides
 *             who may make a backup. A destination has one schedule for its backups, and another
 *             for its log archive. A claim only avoids duplicate work, so it may rely on wall
 *             clocks.
 * Thread:     pure.
 */

#ifndef TL_SCHEDULE_H
#define TL_SCHEDULE_H

#include "trilith/base/buf.h"
#include "trilith/base/error.h"
#include "trilith/wire/tablet.h"

#define SCHEDULE_KEY "schedule" /* the beginning of the key of every schedule */
#define SCHEDULE_KEY_BYTES 24u
#define SCHEDULES_NAMED_MAX 16u
#define SCHEDULE_SLOTS_COUNT (1 + SCHEDULES_NAMED_MAX)
#define SCHEDULE_SLOT_NONE UINT32_MAX
#define SCHEDULE_NAME_BYTES_MAX 400u
#define SCHEDULE_ARCHIVE_OVERDUE_S 300u /* also in docs/alerts.yml */
#define SCHEDULE_HOLDER_BYTES_MAX 64u
#define SCHEDULE_DESTINATION_BYTES_MAX 512u
#define SCHEDULE_INTERVAL_S_DEFAULT 86400u
#define SCHEDULE_INTERVAL_S_MAX 31536000u /* 365 days; also the longest duration of a backup */
#define SCHEDULE_TTL_S_DEFAULT 60u
#define SCHEDULE_TTL_S_MAX 3600u
#define SCHEDULE_BACKUP_BYTES_MAX (UINT64_C(1) << 52)
#define SCHEDULE_INDEXES_MAX (1u + TABLETS_COUNT)
#define SCHEDULE_INDEX_MAX (UINT64_C(1) << 53)

struct schedule_id {
    char name[SCHEDULE_NAME_BYTES_MAX + 1]; /* "" for the schedule of requests without a name */
    bool is_archive;                        /* true only with a name */
};

/* The record of an archive has only time_ms, which is the newest restore point. */
struct backup_record {
    uint64_t time_ms;    /* the Unix time at which the backup began; 0 if there is no backup */
    uint64_t bytes;      /* the size at the destination */
    uint32_t interval_s; /* the intended time between two backups */
    char destination[SCHEDULE_DESTINATION_BYTES_MAX + 1];
};

struct backup_claim {
    char holder[SCHEDULE_HOLDER_BYTES_MAX + 1]; /* a name like a token's; "" without a claim */
    uint64_t time_ms;                           /* the Unix time of the last renewal */
    uint32_t ttl_s;
};

/* The last log index of each group that an archive has stored. Nodes keep the later entries. */
struct archive_position {
    uint32_t count; /* the number of groups; 0 if no indexes are recorded */
    uint64_t indexes[SCHEDULE_INDEXES_MAX];
};

/* All zeros is the state of a slot without a row. */
struct schedule {
    struct schedule_id id;
    struct backup_record last;
    struct backup_claim claim;
    struct archive_position stored; /* only for an archive */
};

/* All schedules of a cluster. Slot 0 has the unnamed schedule, and any other slot is free unless it
 * has a name. Each slot is a row, so that concurrent requests cannot exceed the limit. */
struct schedules {
    struct schedule slots[SCHEDULE_SLOTS_COUNT];
    uint64_t revisions[SCHEDULE_SLOTS_COUNT]; /* the revision of each row; 0 if there is no row */
};

/* Writes the key of the slot's row, with a NUL. */
void schedule_key(uint32_t slot, char out_key[SCHEDULE_KEY_BYTES]);
/* Returns the value of the row in a new buf. */
struct buf *schedule_encode(const struct schedule *schedule);
/* Decodes the value of the row from untrusted bytes. Returns TL_OK, or TL_ERR_INVALID without
 * changing *out_schedule. */
enum tl_err schedule_decode(struct bytes value, struct schedule *out_schedule);

/* Returns whether the text has 1 to SCHEDULE_DESTINATION_BYTES_MAX bytes of UTF-8, and no control
 * character. */
bool schedule_destination_is_valid(struct bytes text);
/* Returns whether the text has 1 to SCHEDULE_NAME_BYTES_MAX printable ASCII characters. */
bool schedule_name_is_valid(struct bytes text);

/* Returns whether another holder has a claim at the time of `claim`. */
bool schedule_is_taken(const struct schedule *schedule, const struct backup_claim *claim);
/* Returns true unless the last backup began in the interval that contains `now_ms`. Intervals are
 * counted from 1970, so that a late backup does not delay the next. `interval_s` is not 0. */
bool schedule_is_due(const struct schedule *schedule, uint64_t now_ms, uint32_t interval_s);
/* Returns the seconds between the beginning of the last backup and `now_ms`, in either direction.
 * The schedule must have a backup. */
uint64_t schedule_age_s(const struct schedule *schedule, uint64_t now_ms);
/* Returns whether the schedule's record is too old, or missing. */
bool schedule_is_overdue(const struct schedule *schedule, uint64_t now_ms);

/* Sets a slot from its untrusted row, or from revision 0 and no bytes if there is no row. Slots
 * must be loaded in ascending order. An invalid row leaves the slot empty. */
void schedules_load(struct schedules *schedules, uint32_t slot, uint64_t revision,
                    struct bytes value);
/* Returns the slot of the schedule, or SCHEDULE_SLOT_NONE. The unnamed schedule always exists. */
uint32_t schedules_find(const struct schedules *schedules, const struct schedule_id *id);
/* Returns the first free slot, or SCHEDULE_SLOT_NONE. */
uint32_t schedules_find_free(const struct schedules *schedules);
/* Returns the next slot whose row must be deleted to forget a destination, or only its archive if
 * id->is_archive. Returns SCHEDULE_SLOT_NONE if no row is left. */
uint32_t schedules_find_to_forget(const struct schedules *schedules, const struct schedule_id *id);
/* Lists the schedules of archives, or of backups, that are shown and monitored, and returns their
 * number. The unnamed schedule is listed only if it has a backup in a directory in which no named
 * schedule has its last backup. */
uint32_t schedules_list(const struct schedules *schedules, bool is_archive,
                        const struct schedule *out_list[SCHEDULE_SLOTS_COUNT]);
/* Returns the schedule whose backup has the least age, or else a schedule without a backup. */
const struct schedule *schedules_newest(const struct schedules *schedules, uint64_t now_ms);

#endif
