/* backup_output.h - writes the backup of a source, and describes backups in messages.
 *
 * Errors:     A function that returns false has printed the reason on standard error.
 * Thread:     one.
 */

#ifndef TRILITH_BACKUP_OUTPUT_H
#define TRILITH_BACKUP_OUTPUT_H

#include "../cluster/cluster.h"
#include "../common/output_file.h"
#include "../common/report.h"
#include "trilith/backup/backup_file.h"
#include "trilith/base/clock.h"
#include "trilith/base/progress.h"
#include "trilith/base/strbuf.h"
#include "trilith/store/data_dir.h"

/* ---- backup_output.c ---- */

/* The caller zeroes the struct and opens `file`. */
struct backup_output {
    struct output_file file;
    bool is_temporary;            /* true if the file has no name, and its stream is borrowed */
    struct backup_writer *writer; /* NULL before backup_output_begin() */
    struct progress progress;
    struct strbuf details; /* further lines of the summary, or further members of its JSON object */
};

/* Checks that the output replaces no file, which an incomplete backup must not do. */
bool backup_output_check_new(const struct backup_output *output);
/* Creates the output's writer. A head without a time gets the present time. */
void backup_output_begin(struct backup_output *output, struct backup_head head);
/* Adds a chunk like backup_writer_add(), and draws the progress bar. It reports TL_ERR_IO. */
enum tl_err backup_output_add(struct backup_output *output, struct bytes chunk);
/* Adds a chunk for which there is no other replica, so that any error or signal is final. */
bool backup_output_add_local(struct backup_output *output, struct bytes chunk);
/* Completes the backup, and gives the file its name. A backup of another cluster that has this name
 * is kept under the name in file.other_path. */
bool backup_output_commit(struct backup_output *output);
/* Frees the output, and removes a file that was not committed. */
void backup_output_clear(struct backup_output *output);

/* ---- etcd_users.c ---- */

struct etcd_client;
/* Appends etcd's users and roles to the details of a backup_output, or prints a warning.
 * Returns false only if etcd is known to have authentication disabled. */
bool etcd_users_describe(struct etcd_client *client, bool is_json, struct strbuf *out);

/* ---- backup_spool.c ---- */

struct backup_spool *backup_spool_create(raft_group group);
void backup_spool_destroy(struct backup_spool *spool);
/* Adds a valid row, deadline or item of a lease, whose key must be above all earlier keys. */
bool backup_spool_add(struct backup_spool *spool, struct bytes env_key, struct bytes value);
/* Completes the temporary file. It must be called after the last item, if there is any. */
bool backup_spool_end(struct backup_spool *spool);
/* Adds the group's snapshot to the output, with the counts and digests of the items in place of
 * those of `state`. */
bool backup_spool_write(struct backup_spool *spool, const struct group_state *state,
                        struct backup_output *output);

/* ---- backup_report.c ---- */

#define BACKUP_GROUPS_TEXT_BYTES 96u
/* Formats a non-empty set of groups as "group 3" or "groups 1, 13-24". */
void backup_format_groups(uint32_t groups, char out_text[BACKUP_GROUPS_TEXT_BYTES]);
#define BACKUP_TIME_TEXT_BYTES 64u
#define BACKUP_RANGES_SHOWN_MAX 100u /* the limit for each group in messages */
void backup_format_time(uint64_t time_us, char out_text[BACKUP_TIME_TEXT_BYTES]);
/* Prints a line for each of the first count_max ranges, and the number of the others. */
void backup_print_ranges(FILE *out, const char *prefix, raft_group group,
                         const struct key_ranges *ranges, uint32_t count_max);
void backup_append_ranges(struct json_t *array, raft_group group, const struct key_ranges *ranges);
/* Prints which groups a backup lacks and what follows from that, unless it has all groups. */
void backup_print_missing(FILE *out, const struct backup_head *head);
/* These functions describe the last entry of a group in an input that has been read. */
void backup_print_group(const struct backup_input *input, raft_group group);
struct json_t *backup_group_json(const struct backup_input *input, raft_group group);

#endif
