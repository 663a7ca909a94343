/* catalog.h - the backups and segments of one timeline at a destination.
 *
 * Role:       Lists the folders of days and reads the manifests only when they are needed, so that
 *             the cost of a decision does not grow with the archive's age. The listed days are
 *             always consecutive. Their segments are linked into a tree, which is a chain unless
 *             two archivers have continued the same segment.
 * Errors:     A failed listing or read sets `has_failed`. No decision may be used after that.
 * Thread:     one.
 */

#ifndef TRILITH_CATALOG_H
#define TRILITH_CATALOG_H

#include "manifest.h"

/* The operations on a destination, which print their errors. Paths are relative to the destination,
 * and that of a folder ends with a slash or is empty. */
struct catalog_source {
    /* Returns a new JSON object with the size of each name in the folder, or NULL. The names of
     * folders end with a slash. A folder that does not exist is empty. */
    struct json_t *(*list)(void *context, const char *folder);
    /* Reads a file into an empty text, and fails unless the file has this size. */
    bool (*read)(void *context, const char *path, size_t bytes, struct strbuf *out_content);
    void *context;
    const struct manifest_keys *keys; /* borrowed */
};

struct catalog_file {
    char path[FILE_PATH_BYTES];
    struct file_name name;
    struct day_name day; /* the folder of a segment */
    bool exists;         /* false if only the manifest exists */
    uint64_t bytes;
    uint64_t manifest_bytes;   /* 0 without a manifest */
    struct manifest *manifest; /* owned; set by catalog_check(), and untrusted with a defect */
    const char *defect;        /* a static phrase such as "is missing"; NULL if none is known */
    bool is_selected;          /* a mark for the catalog's user */

    /* The remaining fields describe a segment, and change when more days are listed. */
    struct catalog_file *previous; /* the parent, or else the segment before a gap, or NULL */
    struct catalog_file *next;     /* the latest successor, if possible not superseded, or NULL */
    uint32_t successors_count;
    uint64_t chain_lsn; /* the LSN from which intact segments lead to the segment without a gap */
    bool is_continuous; /* true if the segment begins where its parent ends */
    bool is_superseded; /* true if another branch replaces the segment (FORMAT.md) */
    bool has_base;      /* true if the names show that a backup and segments lead to the segment */
};

/* Files in the order of their LSNs. A file keeps its address until the catalog is closed. */
struct catalog_files {
    struct catalog_file **all;
    size_t count;
};

/* All zeros is a closed catalog. */
struct catalog {
    struct catalog_source source;
    char cluster[CLUSTER_DIGITS + 1];
    uint32_t timeline;
    char folder[FOLDER_NAME_BYTES];
    struct day_name *days;
    size_t days_count;
    size_t listed_begin, listed_end; /* the range of `days` that is listed */
    struct catalog_files backups;
    struct catalog_files segments;
    struct catalog_files incomplete; /* the files without a manifest */
    struct strbuf tenures;           /* the paths of the archivers' markers, one on each line */
    uint64_t writers_sum; /* a number that changes with each new backup and each new marker */
    bool has_failed;
};

#define CATALOG_TIMELINES_MAX 256u
#define CATALOG_TIMELINE_MAX 999999999u /* the highest number */

struct catalog_timelines {
    uint32_t numbers[CATALOG_TIMELINES_MAX]; /* the highest numbers, in descending order */
    uint32_t count;
};

/* Lists the timelines of a cluster. Returns false if the listing has failed. */
bool catalog_list_timelines(const struct catalog_source *source, const char *cluster,
                            struct catalog_timelines *out_timelines);

/* Closes the catalog, and makes it an empty catalog of this timeline. */
void catalog_reset(struct catalog *catalog, const struct catalog_source *source,
                   const char *cluster, uint32_t timeline);
/* Resets the catalog, and lists the timeline's backups and the names of its days. */
void catalog_open(struct catalog *catalog, const struct catalog_source *source, const char *cluster,
                  uint32_t timeline);
void catalog_close(struct catalog *catalog);

/* Extends the listed days, so that they include the range from `begin` to before `end`. */
void catalog_list_days(struct catalog *catalog, size_t begin, size_t end);
/* Lists the last days, as far back as a fork can be that no archiver has noticed yet. */
void catalog_list_recent(struct catalog *catalog);
/* Returns segment->previous, after it has listed earlier days if necessary. */
struct catalog_file *catalog_previous(struct catalog *catalog, const struct catalog_file *segment);
/* Computes `has_base` again, after backups have been checked or defects have been found. */
void catalog_update_bases(struct catalog *catalog);

/* Reads and checks the file's manifest, unless that has been done. Returns whether the file has no
 * known defect. It then has a manifest, unless it is incomplete. */
bool catalog_check(struct catalog *catalog, struct catalog_file *file);

/* Returns whether segments that begin at this LSN have all entries after the backup. */
bool catalog_is_within_chain(const struct catalog_file *backup, uint64_t chain_lsn);
/* Returns whether no other backup was made with the knowledge of this backup. */
bool catalog_is_last_backup(const struct catalog *catalog, const struct catalog_file *backup);

void catalog_files_add(struct catalog_files *files, struct catalog_file *file);

static inline struct catalog_file *catalog_files_last(const struct catalog_files *files)
{
    return files->count > 0 ? files->all[files->count - 1] : NULL;
}

/* Returns the file's LSN. That of a backup is only a lower bound until the backup is checked. */
static inline uint64_t catalog_lsn_of(const struct catalog_file *file)
{
    bool is_checked = file->manifest != NULL && file->defect == NULL;
    return is_checked ? indexes_lsn(file->manifest->span.to) : file->name.lsn;
}

/* Returns whether the segment ends at a restore point that a backup seems to lead to. */
static inline bool catalog_is_restorable(const struct catalog_file *segment)
{
    return file_is_point(&segment->name) && segment->has_base && !segment->is_superseded;
}

#endif
