/* backup.h - the parts that backup, verify, restore and recover share.
 *
 * Errors:     A function that returns false has printed the reason on standard error.
 * Thread:     one.
 */

#ifndef TRILITH_BACKUP_H
#define TRILITH_BACKUP_H

#include "../source/source.h"
#include "trilith/wire/token.h"

/* ---- backup.c ---- */

/* Writes a backup of the running cluster to standard output, and returns an exit code. Any thread
 * may call on_progress. */
int backup_save_cluster(struct cli *cli, void (*on_progress)(void));
/* Checks the path of a verb's output, or "-". The file must not lie among those of the source's
 * store. It may replace only an empty file or one of its own kind, which has the magic bytes at an
 * offset, because any other file may be a key, a store or a part of the archive. */
bool backup_check_output(const struct source *source, const char *path, const char *kind,
                         struct bytes magic, size_t magic_offset);

/* ---- restore.c ---- */

/* A seal adds the microseconds since the backup to the revision, which are too few if a clock is
 * wrong. So every restore adds those of a day too. The margin is added to the revision instead of
 * being subtracted from the time, because a clock may be behind by more than a day. */
#define RESTORE_REVISION_MARGIN (UINT64_C(86400) * 1000000)

/* Restores the sources into the cluster of `cli`, prints the result, and returns an exit code. */
int restore_sources(struct cli *cli, struct sources *sources);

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

/* Returns whether the item shows that its cluster was secured: by a token, or by users of etcd. */
bool backup_item_is_secured(const struct backup_item *item);
/* Adds the item to the list if it controls access. Returns false if such an item is malformed. */
bool backup_tokens_collect(struct backup_tokens *tokens, const struct backup_input *input,
                           const struct backup_item *item);
/* Adds the lists of GET /v1/tokens to a JSON object. */
void backup_tokens_describe(const struct backup_tokens *tokens, struct json_t *root);
/* Prints the heading and the rows without a conflict, unless there are none. */
void backup_tokens_print(const struct backup_tokens *tokens, const char *heading);
void backup_tokens_clear(struct backup_tokens *tokens);

#endif
