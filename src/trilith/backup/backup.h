/* backup.h - the parts that backup, verify and restore share.
 *
 * Errors:     A function that returns false has printed the reason on standard error.
 * Thread:     one.
 */

#ifndef TRILITH_BACKUP_H
#define TRILITH_BACKUP_H

#include "../cluster/cluster.h"
#include "../common/output_file.h"
#include "trilith/backup/backup_file.h"
#include "trilith/base/clock.h"
#include "trilith/base/progress.h"
#include "trilith/base/strbuf.h"
#include "trilith/store/data_dir.h"
#include "trilith/wire/token.h"

/* ---- backup.c ---- */

struct backup_output {
    const struct cli_backup *options; /* NULL in backup_save_dir() */
    struct output_file file;
    struct backup_writer *writer; /* NULL before backup_output_begin() */
    struct progress progress;
    struct strbuf details; /* further lines of the summary, or further members of its JSON object */
};

/* Saves a backup to a path or "-", and returns an exit code. */
int backup_save(struct cli *cli, const char *path, const struct cli_backup *options);
/* Checks that the output replaces no file, which an incomplete backup must not do. */
bool backup_output_check_new(const struct backup_output *output);
/* Creates the output's writer, and sets the time in the file's head to now. */
void backup_output_begin(struct backup_output *output, struct backup_head head);
/* Adds a chunk like backup_writer_add(), and draws the progress bar. It reports TL_ERR_IO. */
TL_MUST_CHECK enum tl_err backup_output_add(struct backup_output *output, struct bytes chunk);
/* Completes the backup, and gives the file its name. */
bool backup_output_commit(struct backup_output *output);

#define BACKUP_PAUSE_MS 50u /* the pause between two attempts of a request */

/* ---- backup_cluster.c and backup_dir.c ---- */

/* Both functions add all chunks to the open output, and return an exit code. If they omit damaged
 * data or unavailable groups, they succeed and set *out_is_partial. */
int backup_from_cluster(struct cli *cli, struct backup_output *output, bool *out_is_partial);
int backup_from_dir(struct backup_output *output, bool *out_is_partial);
/* Saves a directory that the caller has locked. Fails if any of its data is damaged. */
bool backup_save_dir(struct data_dir *dir, const char *path);

/* Runs a function in a child process, which leaves no core dump. Returns the child's wait status,
 * or -1 with errno set. */
int backup_run_child(void (*run)(void *context), void *context);

/* ---- backup_etcd.c ---- */

/* Adds the keys and leases of a running etcd to the open output, and returns an exit code. */
int backup_from_etcd(struct cli *cli, struct backup_output *output);

/* ---- etcd_users.c ---- */

struct etcd_client;
/* Appends etcd's users and roles to the details of a backup_output, or prints a warning. */
void etcd_users_describe(struct etcd_client *client, bool is_json, struct strbuf *out);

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

/* ---- restore.c and verify.c ---- */

/* Checks that the cluster responds, grants the right admin, and either has never stored a key or
 * has an incomplete restore. It changes nothing. */
bool restore_check_cluster(struct cli *cli);
/* Both functions print their result, and return an exit code. */
int restore_files(struct cli *cli, char *const *paths, int count, struct cli_restore options);
int verify_file(const char *path, enum cli_format format);

/* ---- schedule.c ---- */

/* Sends the body to /v1/schedule/ACTION. The caller clears the response in any case. */
enum trilith_status schedule_post(const struct cli *cli, const char *action,
                                  const struct json_t *body, struct trilith_response *out_response);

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

/* ---- backup_tokens.c ---- */

/* A token, a role or a blocked name. */
struct backup_token {
    enum access_kind kind;
    char name[TOKEN_NAME_BYTES_MAX + 1];
    struct strbuf value; /* the value of the row */
    struct role *role;   /* owned, and decoded from `value`; NULL unless the row is a role */
    struct token *token; /* owned, and decoded from `value`; NULL unless the row is a token */
    bool has_conflict;   /* true if a restore has kept a row of the new cluster instead */
};

/* The rows of a backup that control access, in the order of their keys. All zeros is the empty
 * list. */
struct backup_tokens {
    struct backup_token *all;
    size_t count;
};

/* Adds the item to the list if it controls access. Returns false if such an item is malformed. */
bool backup_tokens_collect(struct backup_tokens *tokens, const struct backup_input *input,
                           const struct backup_item *item);
/* Adds the lists of GET /v1/tokens to a JSON object. */
void backup_tokens_describe(const struct backup_tokens *tokens, struct json_t *root);
/* Prints the heading and the rows without a conflict, unless there are none. */
void backup_tokens_print(const struct backup_tokens *tokens, const char *heading);
void backup_tokens_clear(struct backup_tokens *tokens);

#endif
