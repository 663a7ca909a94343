/* catalog.h - the backups and segments of one cluster at a destination.
 *
 * Role:       Orders the files by their data, and decides from their manifests what can be
 *             restored, where the archive continues, and what the retention deletes. A replay
 *             checks the contents again, so a wrong decision cannot cause a wrong state.
 * Thread:     pure.
 */

#ifndef TRILITH_CATALOG_H
#define TRILITH_CATALOG_H

#include "manifest.h"

#define CATALOG_TIME_TEXT_BYTES 48u

struct catalog_file {
    /* The name and what it shows; set by catalog_parse_name(). */
    char name[MANIFEST_NAME_BYTES];
    uint64_t name_ms; /* the Unix time in the name, which may come from a wrong clock */
    bool is_segment;
    bool is_renamed; /* true if the file got its name only when it was complete */
    /* These fields are set by the caller of catalog_add(). */
    bool exists; /* false if only the manifest exists */
    uint64_t bytes;
    /* The remaining fields are set by the catalog. */
    bool is_described;        /* true if the manifest is valid; otherwise it is all zeros */
    bool is_incomplete;       /* true if the file's upload has not ended */
    const char *defect;       /* a static phrase such as "is missing"; NULL for a usable file */
    struct manifest manifest; /* the valid manifest */
    const struct catalog_file *base;     /* the newest backup that leads to the file, or NULL */
    raft_index reach[BACKUP_GROUPS_MAX]; /* the indexes up to which segments continue a backup */
    bool is_selected; /* the result of catalog_plan() or catalog_select_expired() */
};

/* All zeros is an empty catalog that requires no signatures. */
struct catalog {
    struct manifest_keys keys;
    struct catalog_file *files; /* after catalog_finish(), ordered by timeline and index */
    size_t count;
    size_t capacity;
};

/* Initializes a file from its name. Returns false unless it names a backup or a segment. */
bool catalog_parse_name(struct bytes name, struct catalog_file *out_file);
/* Adds a file with the untrusted content of its manifest, which is NULL if there is no manifest. */
void catalog_add(struct catalog *catalog, const struct catalog_file *file,
                 const struct bytes *manifest);
/* Orders and links the files. The functions below may be called only afterwards. */
void catalog_finish(struct catalog *catalog);
void catalog_clear(struct catalog *catalog);

/* ---- writing ---- */

/* Returns the highest timeline, or 0. */
uint64_t catalog_timeline(const struct catalog *catalog);
/* Returns the timeline of a backup that began after the catalog's files were listed. */
uint64_t catalog_timeline_of(const struct catalog *catalog, const struct log_span *backup);
/* Returns the file that the next segment continues: the last usable segment of the highest
 * timeline, or else its last usable backup, or else NULL. */
const struct catalog_file *catalog_end(const struct catalog *catalog);
/* Returns whether a backup and segments lead to catalog_end() or beyond it. */
bool catalog_is_end_restorable(const struct catalog *catalog);

/* ---- restoring ---- */

/* Returns whether the file ends at a restore point that a backup leads to. */
bool catalog_is_restorable(const struct catalog_file *file);
/* Returns whether there is no gap between two restorable files that follow each other. */
bool catalog_is_continuous(const struct catalog_file *earlier, const struct catalog_file *later);
/* Formats a Unix time like 2026-01-05T14:30:00.123Z. */
void catalog_format_time(uint64_t time_ms, char out_text[CATALOG_TIME_TEXT_BYTES]);

/* The state to restore. At most one field is set; all zeros is the newest state. */
struct catalog_target {
    const char *name; /* the name of a backup */
    uint64_t time_ms;
    uint64_t revision;
};

struct catalog_plan {
    const struct catalog_file *backup;
    const struct catalog_file *last; /* the file with the target, which may be the backup */
};

/* Chooses the backup for a target, and selects the segments to apply to it. `now_ms` is the Unix
 * time. If the target cannot be restored, returns false and appends the reason to out_error. */
bool catalog_plan(struct catalog *catalog, const struct catalog_target *target, uint64_t now_ms,
                  struct catalog_plan *out_plan, struct text *out_error);

/* ---- retention.c ---- */

struct retention {
    uint32_t hours_count; /* the hours of which all backups and segments are kept */
    uint32_t days_count;  /* the days of which the last backup is kept */
    uint32_t weeks_count; /* the weeks of which the last backup is kept */
};

/* Selects the files that the retention does not keep, and the remains of failed uploads. No backup
 * may be in progress. */
void catalog_select_expired(struct catalog *catalog, const struct retention *retention,
                            uint64_t now_ms);

/* Returns whether the file is intact as far as its manifest and its size show. */
static inline bool catalog_is_usable(const struct catalog_file *file)
{
    return file->is_described && file->defect == NULL;
}

/* Returns whether each group's index is at most its limit. */
static inline bool indexes_are_within(const raft_index *indexes, const raft_index *limits)
{
    for (raft_group group = 0; group < BACKUP_GROUPS_MAX; group++) {
        if (indexes[group] > limits[group]) return false;
    }
    return true;
}

#endif
