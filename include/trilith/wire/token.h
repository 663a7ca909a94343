/* token.h - stored tokens and roles, and the rights that they grant.
 *
 * Role:       Encodes the rows of group 0 that control access (src/wire/FORMAT.md 13), and decides
 *             whether a token may use a key or a range. A row has only the SHA-256 of the token's
 *             text, which is random and therefore needs no slow hash. A user of etcd's API is a
 *             token.
 * Thread:     pure.
 * Ownership:  a decoded token or role borrows from its row.
 */

#ifndef TL_TOKEN_H
#define TL_TOKEN_H

#include "trilith/security/password.h"
#include "trilith/wire/txn.h"

#define TOKEN_NAME_BYTES_MAX 64u
#define TOKEN_DIGEST_BYTES 32u
#define TOKEN_GRANTS_MAX 32u
#define TOKEN_ROLES_MAX 32u
#define TOKENS_MAX 1000u
#define TOKEN_EARLIER_MAX 4u
#define TOKEN_DURATION_S_MAX 315360000u /* the longest lifetime or overlap: 3,650 days */
#define TOKEN_TIME_MS_MAX UINT64_C(253402300799999) /* the end of the year 9999 */

#define ROLE_ADMIN_NAME "root" /* etcd's name for the right admin */
#define ROLE_GRANTS_MAX 128u
#define ROLES_MAX 1000u
#define BLOCKED_NAMES_MAX 10000u

/* The bookkeeping of a prefix P consists of the keys that begin with one of these and then with P:
 * the record of its releases, and the reports of its hosts. A right on P applies to them too. */
#define RELEASES_PREFIX ".trilith/releases/"
#define HOSTS_PREFIX ".trilith/hosts/"

/* The kinds of rows that control access, in the order of their keys. A key is the prefix of its
 * kind and a name. */
enum access_kind {
    ACCESS_BLOCKED, /* a common name that the token for any certificate does not cover; no value */
    ACCESS_ROLE,
    ACCESS_TOKEN,
    ACCESS_KINDS_COUNT
};
#define ACCESS_KEY_BYTES (sizeof "blocked/" + TOKEN_NAME_BYTES_MAX) /* with a NUL */

/* These numbers are stored, and must not change. RIGHT_WRITE includes RIGHT_READ, because the
 * result of a write reveals the value. */
enum right { RIGHT_READ = 1, RIGHT_WRITE = 2 };

struct grant {
    enum right right;
    struct bytes prefix; /* at most SHORT_KEY_BYTES_MAX bytes; empty for all keys */
    bool is_single_key;  /* true if the grant covers only the key `prefix`; only in a role */
};

/* A named set of rights. */
struct role {
    /* A random number, so that a new role does not inherit the users of a deleted role with the
     * same name. */
    uint64_t id;
    uint32_t grants_count;
    struct grant grants[ROLE_GRANTS_MAX]; /* sorted by prefix */
};

/* A role that was granted to a token. */
struct token_role {
    struct bytes name;
    uint64_t id;
    const struct role *role; /* borrowed; NULL until token_resolve_roles() */
};

/* A text that a rotation has replaced. */
struct earlier_text {
    uint8_t digest[TOKEN_DIGEST_BYTES];
    uint64_t end_ms; /* the time from which the text is refused */
};

/* All times are Unix times of at most TOKEN_TIME_MS_MAX. */
struct token {
    bool is_admin;           /* true if the token has every right */
    bool has_backup;         /* true if the token has the right `backup` */
    bool is_certificate;     /* true if a client certificate with the token's name identifies it */
    bool is_any_certificate; /* true if the token stands for certificates without their own token */
    bool is_user; /* true if the token was created or given a password through etcd's API */
    bool has_password;
    struct password_hash password;
    uint8_t digest[TOKEN_DIGEST_BYTES]; /* SHA-256 of the token's text; zeros without a text */
    uint64_t created_ms; /* the time of the creation or the last rotation; 0 if unknown */
    uint64_t expires_ms; /* the time from which the token is refused; 0 for never */
    uint32_t earlier_count;
    struct earlier_text earlier[TOKEN_EARLIER_MAX];
    uint32_t grants_count;
    struct grant grants[TOKEN_GRANTS_MAX];
    uint32_t roles_count;
    struct token_role roles[TOKEN_ROLES_MAX]; /* sorted by name */
};

/* ---- names and rows ---- */

#define TOKEN_NAME_RULE \
    "1 to 64 bytes of UTF-8 without control characters, quotation marks and backslashes"
/* Returns whether the name of a token or role follows TOKEN_NAME_RULE, and therefore needs no
 * escapes in JSON. */
bool token_name_is_valid(struct bytes name);
/* Returns whether the name is valid, and has only the characters A-Za-z0-9._:@- */
bool token_name_is_plain(struct bytes name);

const char *access_key_prefix(enum access_kind kind);
/* Returns the kind of a key of group 0, and its name, which may be invalid. Returns
 * ACCESS_KINDS_COUNT and an empty name for a key that does not control access. */
enum access_kind access_key_split(struct bytes key, struct bytes *out_name);
/* Returns whether the value is valid for its kind, and all of its prefixes are UTF-8. */
bool access_value_is_valid(enum access_kind kind, struct bytes value);

/* Returns the value of the token's row in a new buf. */
struct buf *token_encode(const struct token *token);
/* Decodes the value of a token's row from untrusted bytes. Returns TL_OK or TL_ERR_INVALID. */
enum tl_err token_decode(struct bytes value, struct token *out_token);

/* These functions encode and decode the row of a role, as those above do for a token. */
struct buf *role_encode(const struct role *role);
enum tl_err role_decode(struct bytes value, struct role *out_role);

/* ---- texts and their expiry ---- */

bool token_has_text(const struct token *token);
bool token_has_expired(const struct token *token, uint64_t now_ms);
/* Returns the time from which all earlier texts are refused, or 0 if none is valid at `now_ms`. */
uint64_t token_overlap_end_ms(const struct token *token, uint64_t now_ms);
/* Makes the token's text an earlier text, and limits the remaining life of all earlier texts to
 * `overlap_ms`. The caller then sets the new digest and times. Returns false, and changes nothing,
 * if more than TOKEN_EARLIER_MAX earlier texts would be valid. */
[[nodiscard]] bool token_retire_text(struct token *token, uint64_t now_ms, uint64_t overlap_ms);

/* ---- roles ---- */

/* Sets the pointers to the token's roles, and removes the roles that no longer exist. `find`
 * returns the role with a name, or NULL. */
void token_resolve_roles(struct token *token,
                         const struct role *(*find)(const void *context, struct bytes name),
                         const void *context);
/* These functions treat ROLE_ADMIN_NAME as the right admin, for which `role` may be NULL. They
 * return false if the token lacks the role, or has TOKEN_ROLES_MAX other roles. */
bool token_has_role(const struct token *token, struct bytes name);
bool token_remove_role(struct token *token, struct bytes name);
bool token_add_role(struct token *token, struct bytes name, const struct role *role);

/* Adds a grant, or replaces the grant for the same keys. Returns false if the role is full. */
bool role_add_grant(struct role *role, struct grant grant);
/* Removes the grant for the same keys, whatever its right is. Returns false if there is none. */
bool role_remove_grant(struct role *role, struct grant grant);

/* Converts etcd's key and range_end to a grant, which borrows from `key`. Returns false unless they
 * name exactly one key, one prefix or all keys, in at most SHORT_KEY_BYTES_MAX bytes of UTF-8. */
bool grant_from_range(enum right right, struct bytes key, struct bytes range_end,
                      struct grant *out_grant);
/* Reverses grant_from_range(). `buffer` has as many bytes as the prefix, and receives the end. */
void grant_to_range(const struct grant *grant, uint8_t *buffer, struct bytes *out_key,
                    struct bytes *out_range_end);

/* ---- rights, which include those of the resolved roles ---- */

/* Returns RELEASES_PREFIX or HOSTS_PREFIX if the key begins with it, and otherwise no bytes. */
struct bytes bookkeeping_prefix_of(struct bytes key);

/* Adds the prefixes of `rights`, and its rights admin and backup. A prefix that the token already
 * has gets the higher right. Returns false, and leaves the token partly changed, if that would have
 * more than TOKEN_GRANTS_MAX prefixes. The token then borrows from `rights`. */
[[nodiscard]] bool token_add_rights(struct token *token, const struct token *rights);

bool token_allows_key(const struct token *token, enum right right, struct bytes key);
bool token_allows_some_key(const struct token *token, enum right right);
/* Returns whether the token has the right to all keys. */
bool token_allows_all(const struct token *token, enum right right);
/* Returns whether the token may read snapshots, and change the backup schedule. */
bool token_may_back_up(const struct token *token);
/* Returns whether the token may write at least one key. */
bool token_may_write(const struct token *token);
/* Returns whether the tokens may write the same keys. An admin equals only another admin. */
bool token_writes_equal(const struct token *a, const struct token *b);
/* Returns whether the token may read the keys of all conditions, and execute both branches. */
bool token_allows_txn(const struct token *token, const struct txn *txn);
/* Returns whether one grant covers all keys that have the prefix and lie in [start, end). An empty
 * `end` is no bound. The result depends only on the bounds, never on the keys that exist. */
bool token_allows_range(const struct token *token, enum right right, struct bytes prefix,
                        struct bytes start, struct bytes end);

#endif
