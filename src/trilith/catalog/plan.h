/* plan.h - chooses the backup and the segments that restore a target.
 *
 * Role:       A plan reaches its target, or there is none. If the names leave any doubt, the error
 *             lists the nearest restore points, of which the user can name one. A replay checks the
 *             contents again, so a wrong plan cannot produce a state that has never existed.
 * Thread:     one.
 */

#ifndef TRILITH_PLAN_H
#define TRILITH_PLAN_H

#include "catalog.h"

/* The state to restore. At most one of the first three fields is set; all zeros is the newest
 * restore point. */
struct plan_target {
    const char *path; /* the path of a backup or of a segment */
    uint64_t time_ms;
    uint64_t revision;
    bool has_all_entries; /* true if the named or last segment needs no restore point */
};

/* All zeros is the empty plan. The files are borrowed from the catalog. */
struct plan {
    struct catalog_file *backup;   /* the checked backup to begin from */
    struct catalog_files segments; /* the segments to apply; the replay has to check them */
    struct catalog_file *last;     /* the checked file with the target, which may be the backup */
    uint64_t current_ms;           /* for a target time: the time until which `last` was current */
    uint64_t clock_step_ms; /* for a target time: the largest recent step back of the clock */
    bool has_later_entries; /* for the newest restore point: true if entries follow that point */
    struct strbuf error;    /* the reason why there is no plan, without a final newline */
};

/* Replaces the plan. Returns false if the target cannot be restored. */
bool plan_make(struct plan *plan, struct catalog *catalog, const struct plan_target *target);
/* Replaces the plan by a plan that leads from the backup to the segment, or returns false. */
bool plan_connect(struct plan *plan, struct catalog *catalog, struct catalog_file *backup,
                  struct catalog_file *last);
/* Appends a line to the plan's error for each restore point that is next to the target, or with
 * has_all_entries for each such segment. */
void plan_add_nearest(struct plan *plan, struct catalog *catalog, const struct plan_target *target);
void plan_clear(struct plan *plan);

/* Returns whether the listed segments, or the last backups, have more than one branch. */
bool plan_is_forked(const struct catalog *catalog);

/* The time from the restore point before a segment to the segment's own restore point. */
struct plan_step {
    struct catalog_file *from; /* the earlier restore point, or NULL */
    bool is_continuous;        /* true if no entry between the two points is missing */
    uint64_t current_ms;       /* the time until which `from` is known to have been current */
    uint64_t covered_ms;       /* the last target time for which `from` is restored */
};

struct plan_step plan_step_to(const struct catalog_file *point);

#endif
