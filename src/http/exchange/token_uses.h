/* token_uses.h - when each token was last used, and by which clients.
 *
 * Role:       A node keeps such a table of the requests that it has admitted. It stores the table
 *             in a file, and sends it to a member that lists the tokens, which merges the tables of
 *             all members. So a use costs no write to the log. src/wire/FORMAT.md 7 has the bytes.
 * Thread:     the loop thread.
 */

#ifndef TL_HTTP_TOKEN_USES_H
#define TL_HTTP_TOKEN_USES_H

#include "trilith/net/listener.h"
#include "trilith/wire/token.h"

constexpr uint32_t TOKEN_CLIENTS_MAX = 8;

struct token_client {
    uint64_t time_ms;                        /* the Unix time of the client's last use */
    char address[LISTEN_ADDRESS_TEXT_BYTES]; /* without a port */
    /* The common name of a client that has got the token for any certificate; otherwise "". */
    char certificate[TOKEN_NAME_BYTES_MAX + 1];
};

struct token_use {
    char name[TOKEN_NAME_BYTES_MAX + 1];
    uint32_t clients_count;                         /* at least 1 */
    struct token_client clients[TOKEN_CLIENTS_MAX]; /* the most recent first */
};

/* A table of uses; all zeros is an empty table. */
struct token_uses {
    uint64_t since_ms;      /* the Unix time since which no use is missing */
    uint64_t members_hash;  /* the members of the cluster since that time */
    uint64_t changes_count; /* not encoded */
    uint32_t count;
    struct token_use **all; /* sorted by name */
};

/* Records a use. It is dropped if the token has TOKEN_CLIENTS_MAX more recent clients. */
void token_uses_add(struct token_uses *uses, const char *name, const struct token_client *client);
/* Returns the clients of a token, or NULL if it has none. */
const struct token_use *token_uses_find(const struct token_uses *uses, const char *name);
/* Forgets the tokens for which `exists` returns false. */
void token_uses_prune(struct token_uses *uses, bool (*exists)(void *context, const char *name),
                      void *context);
void token_uses_clear(struct token_uses *uses);

struct buf *token_uses_encode(const struct token_uses *uses);
bool token_uses_are_valid(struct bytes encoded);
/* Adds a valid encoded table. The result has the later since_ms, and that table's members_hash. */
void token_uses_merge(struct token_uses *uses, struct bytes encoded);

#endif
