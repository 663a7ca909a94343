/* writer.h - what archive run and archive follow share: the claim, the timeline and uploads.
 *
 * Errors:     A function that fails has printed the reason, unless its comment says otherwise.
 * Thread:     one.
 */

#ifndef TRILITH_WRITER_H
#define TRILITH_WRITER_H

#include "log_source.h"
#include "../catalog/plan.h"
#include "../backup/backup.h"
#include "../archive/destination.h"

/* The connections of one backup, or of an archiver while it has the claim. */
struct writer {
    const struct settings *settings;
    bool is_archiver;
    struct cli cli;
    struct trilith_credentials_options credentials;
    struct log_source source;
    struct destination destination;
    char host[MANIFEST_HOST_BYTES];

    /* The claim. Its times are on the monotonic clock. */
    char holder[SCHEDULE_HOLDER_BYTES_MAX + 1];
    char cluster_id[CLI_ID_BYTES]; /* empty until the claim has been granted */
    uint64_t granted_ms;
    uint64_t requested_ms;
    bool has_lapsed; /* true if another writer may have had the claim between two renewals */
    bool is_ended;   /* true once writer_tick() has failed */
    struct trilith_response response; /* the response to the last request about the schedule */

    /* The results of writer_find_timeline(). The files are intact, and NULL if there is none. */
    struct catalog_timelines timelines;
    bool has_seen_fork; /* true if some files are, or may be, of another branch */
    struct catalog catalog;
    const struct catalog_file *last_backup;
    const struct catalog_file *last_segment;
};

/* ---- writer.c ---- */

/* Prepares the connections. The command is borrowed, and has called archive_begin(). The caller
 * closes the writer in any case. */
bool writer_open(struct writer *out_writer, const struct cli *command, bool is_archiver);
/* Releases the claim, and closes the connections. */
void writer_close(struct writer *writer);

/* Sends a request about the destination's schedule, and takes ownership of the body. This function
 * and the next print no error, but leave it in `response`. */
enum trilith_status writer_post(struct writer *writer, const char *action, struct json_t *body);
/* Takes or renews the claim. Unless `interval_s` is 0, a backup must be due. Returns
 * TRILITH_CONDITION_FAILED if the cluster refuses the claim. */
enum trilith_status writer_claim(struct writer *writer, uint64_t interval_s);
void writer_report_refusal(const struct writer *writer);

/* Renews the claim if that is due. Returns false if the writer has to end: after a signal, the loss
 * of the claim, or a change of the settings. An unavailable cluster is no reason, because
 * the last upload is then the most valuable. */
bool writer_tick(struct writer *writer);
/* Does the same, but renews the claim in any case. */
bool writer_confirm(struct writer *writer);
/* Returns whether the writer has certainly had the claim without a break. */
bool writer_is_sole(const struct writer *writer);

/* Queries the members of the cluster. */
bool writer_survey(struct writer *writer);
/* Returns the surveyed cluster's record of the last backup or of the archive, or NULL. */
const struct json_t *writer_record(const struct writer *writer, bool is_archive);
/* Reads the commit index of each group. The span is empty, and has the time of the first read. */
bool writer_read_present(struct writer *writer, struct log_span *out_span);

uint64_t writer_random_id(void);

/* ---- timeline.c ---- */

/* Opens the catalog of the timeline that the cluster continues, which may be new. If the
 * destination is the cause of a failure, the catalog has `has_failed`. */
bool writer_find_timeline(struct writer *writer);
/* Returns whether other writers have changed the timeline since then. This needs one short listing,
 * after whose failure it returns false. */
bool writer_sees_others(const struct writer *writer);
/* Returns whether the files of the newest restore point are in the catalog, or else warns. */
bool writer_check_newest(struct writer *writer);
/* Returns the timeline of the last backup according to the cluster's record, and sets that backup's
 * name. Returns 0 if there is no such record. */
uint32_t writer_recorded_backup(const struct writer *writer, struct file_name *out_name);
/* Fails if the settings lack a protection that the newest stored files have. */
bool writer_check_protection(const struct writer *writer, bool is_encrypted, bool is_signed);

/* ---- upload.c ---- */

struct upload {
    /* These fields are set by the caller. The upload completes the name. */
    struct file_name name;
    struct day_name day; /* the folder of a segment */
    struct stage producer;
    /* These fields are results. */
    char path[FILE_PATH_BYTES];
    uint64_t bytes;
};

/* Compresses, verifies, encrypts and stores the producer's output, and reads the file back. Then
 * confirms the claim, and stores the manifest. After a failure it tries to delete them. */
bool writer_upload(struct writer *writer, struct upload *upload);
/* Tries zstd, age and the recipients. */
bool upload_check_programs(const struct settings *settings);
/* Tries the destination with an empty file, before the cluster has any work. */
bool writer_probe(struct writer *writer);
/* Stores the marker by which the archiver of a copy of the cluster notices this archiver. */
bool writer_mark_tenure(struct writer *writer);

/* ---- run.c and schedule.c ---- */

/* Makes a backup if one is due or forced, and returns an exit code. */
int run_backup(const struct cli *command, bool is_forced);
/* Sends the body to /v1/schedule/ACTION. The caller clears the response in any case. */
enum trilith_status schedule_post(const struct cli *cli, const char *action,
                                  const struct json_t *body, struct trilith_response *out_response);

#endif
