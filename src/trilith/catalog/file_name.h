/* file_name.h - the names of the files and folders at a destination (FORMAT.md).
 *
 * Role:       A name has everything that a search needs. Anyone who can write to the destination
 *             can choose a name, so a decision is checked against the manifests of its files.
 * Thread:     pure.
 */

#ifndef TRILITH_FILE_NAME_H
#define TRILITH_FILE_NAME_H

#include <stdint.h>

#define FILE_NAME_BYTES 176u
#define FOLDER_NAME_BYTES 32u /* "CLUSTER/TIMELINE/" or "DAY-LSN/", with a NUL */
#define FILE_PATH_BYTES (2u * FOLDER_NAME_BYTES + FILE_NAME_BYTES)
#define FILE_ID_MAX UINT64_C(0xffffffffffff)
#define CLUSTER_DIGITS 16u /* the digits of a cluster's id that names have */
#define HOUR_MS UINT64_C(3600000)
#define DAY_MS (24u * HOUR_MS)

enum file_kind {
    FILE_BACKUP,
    FILE_POINT,      /* a segment that ends at a restore point */
    FILE_LATE_POINT, /* the same, but some of its changes have waited long for that point */
    FILE_PART,       /* a segment without a restore point */
};

/* Times are Unix times by the cluster's clock. The time, LSN and revision of a backup are read just
 * before the backup begins, and those of a segment at its end. */
struct file_name {
    enum file_kind kind;
    bool is_encrypted;
    bool is_signed; /* stored only for a backup, of which the cluster records the name */
    uint64_t time_ms;
    uint64_t lsn;
    uint64_t revision; /* the sum of the data groups' revisions; 0 in a part */
    uint64_t id;       /* a random number from 1 to FILE_ID_MAX */
    uint64_t parent;   /* the id of the previous backup, or of the previous segment; 0 if none */
    /* The remaining fields are 0 for a backup. */
    uint64_t from_lsn;   /* the LSN before the first entry */
    uint64_t current_ms; /* the time until which the previous restore point was current, or 0 */
};

void file_name_format(const struct file_name *name, char out_text[FILE_NAME_BYTES]);
/* Parses an untrusted name. Returns false unless file_name_format() can write the name. */
bool file_name_parse(const char *text, struct file_name *out_name);

static inline bool file_is_point(const struct file_name *name)
{
    return name->kind == FILE_POINT || name->kind == FILE_LATE_POINT;
}

/* These functions format and parse the name of the marker of an archiver's tenure. */
void tenure_name_format(uint64_t id, char out_text[FILE_NAME_BYTES]);
bool tenure_name_parse(const char *text, uint64_t *out_id);

/* The folder of consecutive segments whose times are in one day. The folders are ordered by their
 * LSNs, so a wrong clock does not change their order. */
struct day_name {
    uint64_t day;      /* the days since 1970, in UTC */
    uint64_t from_lsn; /* the LSN before the first segment */
};

/* These functions format and parse a folder's name with its final slash. */
void day_name_format(const struct day_name *name, char out_text[FOLDER_NAME_BYTES]);
bool day_name_parse(const char *text, struct day_name *out_name);

/* Returns whether a path begins with the folder of a cluster. */
bool path_has_cluster(const char *path);

struct time_text {
    char text[48];
};

/* Formats a Unix time for messages, such as 2026-01-05T14:30:00.123Z. */
struct time_text time_text_of(uint64_t time_ms);

#endif
