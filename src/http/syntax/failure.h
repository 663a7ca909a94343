/* failure.h - the one table that gives errors and outcomes their HTTP status, code and text.
 *
 * Role:       The responses to requests that did not succeed, with the outcome: whether the request
 *             may have been executed. Only this table assigns statuses to codes.
 * Thread:     pure.
 */

#ifndef TL_HTTP_FAILURE_H
#define TL_HTTP_FAILURE_H

#include "trilith/encoding/json.h"
#include "trilith/wire/command.h"

struct failure {
    int status;
    const char *code;    /* the code in the error JSON; clients may switch on it */
    const char *message; /* a sentence; needs no JSON escaping */
    bool is_unknown;     /* true if the request may have been executed */
};

/* Requests that the HTTP layer refuses without the node. X(name, status, code, message) */
#define REFUSAL_LIST(X)                                                                            \
    X(REFUSAL_ROUTE, 404, "no_route", "no resource has this path; keys are at /v1/kv/KEY")         \
    X(REFUSAL_TLS_REQUIRED, 403, "tls_required",                                                   \
      "this node accepts requests only over TLS; use https://")                                    \
    X(REFUSAL_NO_TOKEN, 401, "unauthenticated",                                                    \
      "the request needs the header `Authorization: Bearer TOKEN`")                                \
    X(REFUSAL_CREDENTIAL, 401, "unauthenticated",                                                  \
      "a request must have one Authorization header, with the scheme Bearer")                      \
    X(REFUSAL_UNKNOWN_TOKEN, 401, "unauthenticated", "the token is unknown, or has been removed")  \
    X(REFUSAL_TOKEN_EXPIRED, 401, "unauthenticated", "the token has expired")                      \
    X(REFUSAL_TOKEN_REPLACED, 401, "unauthenticated", "the token has been replaced by a rotation") \
    X(REFUSAL_BAD_CERTIFICATE, 401, "unauthenticated",                                             \
      "the client certificate is not accepted; it must be from a CA of --tls-client-ca, be valid " \
      "now and for client authentication, and have at most one common name, which is "             \
      "a valid token name")                                                                        \
    X(REFUSAL_UNKNOWN_CERTIFICATE, 401, "unauthenticated",                                         \
      "no certificate token has the name in the client's certificate")                             \
    X(REFUSAL_NAMELESS_CERTIFICATE, 401, "unauthenticated",                                        \
      "the client's certificate has no common name, and there is no token for any certificate")    \
    X(REFUSAL_BLOCKED_CERTIFICATE, 401, "unauthenticated",                                         \
      "the name in the client's certificate is blocked; see `trilith token unblock`")              \
    X(REFUSAL_TICKET_ENDED, 401, "unauthenticated", "the login is no longer valid; log in again")  \
    X(REFUSAL_PASSWORD, 401, "unauthenticated", "the name or the password is wrong")               \
    X(REFUSAL_PASSWORD_CERTIFICATE, 401, "unauthenticated",                                        \
      "authentication failed, because a password needs a valid client certificate whose name is "  \
      "not blocked")                                                                               \
    X(REFUSAL_TICKET_CERTIFICATE, 401, "unauthenticated",                                          \
      "the ticket of a login needs a valid client certificate whose name is not blocked")          \
    X(REFUSAL_LOGINS_FULL, 429, "overloaded",                                                      \
      "too many logins are waiting, or too many from this address have failed")                    \
    X(REFUSAL_TOKENS_STARTING, 503, "starting",                                                    \
      "this node is starting, and does not know the current tokens yet")                           \
    X(REFUSAL_TOKENS_UNCONFIRMED, 503, "starting",                                                 \
      "the credentials or their rights are not accepted, but this node has not confirmed its "     \
      "tokens with a leader since it started")                                                     \
    X(REFUSAL_ADMIN_RIGHT, 403, "forbidden", "this request needs a token with the admin right")    \
    X(REFUSAL_BACKUP_RIGHT, 403, "forbidden",                                                      \
      "this request needs a token with the backup or admin right")                                 \
    X(REFUSAL_READ_RIGHT, 403, "forbidden", "the token may not read this key")                     \
    X(REFUSAL_WRITE_RIGHT, 403, "forbidden", "the token may not write this key")                   \
    X(REFUSAL_RANGE_RIGHT, 403, "forbidden",                                                       \
      "the range must lie within one prefix that the token may read")                              \
    X(REFUSAL_TXN_RIGHT, 403, "forbidden",                                                         \
      "the token needs rights for the conditions and both branches of the transaction")            \
    X(REFUSAL_NO_SECRET, 403, "forbidden",                                                         \
      "this node has no --secret-file, so it does not manage tokens")                              \
    X(REFUSAL_FOREIGN_ORIGIN, 403, "foreign_origin",                                               \
      "a web page of another origin may not send this request")                                    \
    X(REFUSAL_UNKNOWN_HOST, 421, "unknown_host",                                                   \
      "the Host header is not a name of this node; add the name to --alias")                       \
    X(REFUSAL_WRONG_NODE, 421, "wrong_node",                                                       \
      "Trilith-Intended-Node is not the address of this node")                                     \
    X(REFUSAL_INTENDED_CLUSTER, 410, "wrong_cluster",                                              \
      "Trilith-Intended-Cluster is not the cluster of this node")                                  \
    X(REFUSAL_TOKEN_NAME, 400, "bad_request", "a name must have " TOKEN_NAME_RULE)                 \
    X(REFUSAL_TOKEN_ROOT, 400, "bad_request",                                                      \
      "the token root is derived from the secret; only a certificate or a password can be added "  \
      "to it or removed")                                                                          \
    X(REFUSAL_TOKEN_ALL_KEYS, 400, "bad_request",                                                  \
      "an empty prefix grants all keys, which requires the header Trilith-All-Keys: true")         \
    X(REFUSAL_TOKEN_BODY, 400, "bad_request",                                                      \
      "the body must be a JSON object with name, and optionally read and write (together at "      \
      "most 32 prefixes of at most 480 bytes), admin, backup, either certificate or "              \
      "any_certificate (true or false), "                                                          \
      "and expires_in (1 to 315360000 seconds)")                                                   \
    X(REFUSAL_RIGHTS_BODY, 400, "bad_request",                                                     \
      "the body must be a JSON object with only read and write (together at most 32 prefixes of "  \
      "at most 480 bytes), admin and backup (true or false)")                                      \
    X(REFUSAL_RIGHTS_FALSE, 400, "bad_request",                                                    \
      "POST only adds rights, so admin and backup cannot be false; PUT replaces the rights")       \
    X(REFUSAL_RIGHTS_FULL, 400, "bad_request",                                                     \
      "the token would have more than 32 prefixes; replace some by a shorter one")                 \
    X(REFUSAL_ROTATION_BODY, 400, "bad_request",                                                   \
      "the body must be a JSON object with overlap (0 to 315360000 seconds), and optionally "      \
      "expires_in (1 to 315360000 seconds)")                                                       \
    X(REFUSAL_ROTATION_CERTIFICATE, 409, "cannot_rotate",                                          \
      "the token belongs to a client certificate or a user, so it has no text to replace")         \
    X(REFUSAL_ROTATION_FULL, 409, "cannot_rotate",                                                 \
      "four earlier texts of the token are still valid; wait for the end of an overlap, or "       \
      "rotate with an overlap of 0")                                                               \
    X(REFUSAL_ANY_CERTIFICATE_EXISTS, 409, "token_exists",                                         \
      "another token stands for any certificate; remove that token first")                         \
    X(REFUSAL_NAME_HAS_TOKEN, 409, "token_exists",                                                 \
      "certificates with this name have their own token; removing it also blocks the name")        \
    X(REFUSAL_BLOCKED_NAMES_FULL, 409, "too_many_tokens",                                          \
      "the cluster has 10,000 blocked names; free some with `trilith token unblock`")              \
    X(REFUSAL_NOT_BLOCKED, 404, "not_found", "this name is not blocked")                           \
    X(REFUSAL_TOKEN_EXISTS, 409, "token_exists", "a token with this name exists")                  \
    X(REFUSAL_TOKENS_FULL, 409, "too_many_tokens",                                                 \
      "the cluster has 1,000 tokens; remove one first")                                            \
    X(REFUSAL_NO_SUCH_TOKEN, 404, "not_found", "no token has this name")                           \
    X(REFUSAL_RESTORE_TOKEN, 400, "bad_request",                                                   \
      "the request must have the name and the value of a token, a role or a blocked name")         \
    X(REFUSAL_HEAD_LINE, 400, "bad_request",                                                       \
      "each header line must end with CR LF, and must not continue the previous line")             \
    X(REFUSAL_HEAD_LENGTH, 400, "bad_request",                                                     \
      "a request must have at most one Content-Length or Transfer-Encoding header")                \
    X(REFUSAL_HEAD_CODING, 400, "bad_request",                                                     \
      "an HTTP/1.0 request must not have a Transfer-Encoding header; use Content-Length")          \
    X(REFUSAL_HEAD_LARGE, 400, "bad_request", "the request line and the headers exceed 64 KiB")    \
    X(REFUSAL_FIELDS_LARGE, 400, "bad_request",                                                    \
      "the header fields exceed 16 KiB, or 64 KiB with the path of an authenticated request")      \
    X(REFUSAL_FIELD, 400, "bad_request",                                                           \
      "a header field has a forbidden character, or is not allowed in HTTP/2")                     \
    X(REFUSAL_PSEUDO_FIELD, 400, "bad_request",                                                    \
      "a request must begin with one valid :method, :scheme and :path, and at most one "           \
      ":authority")                                                                                \
    X(REFUSAL_BODY_LENGTH, 400, "bad_request", "Content-Length is not the length of the body")     \
    X(REFUSAL_CHUNKS, 400, "bad_request", "the chunked encoding of the body is malformed")         \
    X(REFUSAL_HOST, 400, "bad_request", "a request must have exactly one Host header")             \
    X(REFUSAL_METHOD, 405, "method_not_allowed",                                                   \
      "the resource does not support this method; the Allow header lists its methods")             \
    X(REFUSAL_ESCAPE, 400, "bad_request",                                                          \
      "the path has a % that is not followed by two hex digits")                                   \
    X(REFUSAL_KEY_EMPTY, 400, "bad_request", "the key is empty")                                   \
    X(REFUSAL_KEY_LONG, 414, "key_too_long", "the key is longer than 4096 bytes")                  \
    X(REFUSAL_SHORT_KEY_LONG, 414, "key_too_long", "the key is longer than 480 bytes")             \
    X(REFUSAL_QUERY, 400, "bad_request",                                                           \
      "the query must have at most 100 parameters, each with a name")                              \
    X(REFUSAL_OP_MISSING, 400, "bad_request",                                                      \
      "use PUT to store a value (curl -X PUT); POST needs op=append, incr, touch, lock or unlock") \
    X(REFUSAL_OP, 400, "bad_request",                                                              \
      "op must be append, incr, touch, lock or unlock; by must be an integer, and requires "       \
      "op=incr")                                                                                   \
    X(REFUSAL_LOCK, 400, "bad_request",                                                            \
      "op=lock needs both ttl and holder, and allows no condition; holder and wait need op=lock")  \
    X(REFUSAL_UNLOCK, 400, "bad_request",                                                          \
      "op=unlock needs either holder or If-Match with a revision, and takes no other argument")    \
    X(REFUSAL_HOLDER, 400, "bad_request",                                                          \
      "holder must be a random id, such as a UUID, of 16 to 64 letters, digits, - and _")          \
    X(REFUSAL_NO_HOLDER, 404, "not_found", "this holder has neither the lock nor a place")         \
    X(REFUSAL_LOCK_VALUE, 413, "value_too_large", "the value of op=lock is larger than 4 KiB")     \
    X(REFUSAL_LOCK_HELD, 409, "lock_held",                                                         \
      "another client holds the lock or is ahead; after a wait, repeat the request to keep your "  \
      "place, or leave the queue with op=unlock")                                                  \
    X(REFUSAL_TTL, 400, "bad_request", "ttl must be a number of seconds from 1 to 1000000000")     \
    X(REFUSAL_LEASE_ID, 400, "bad_request",                                                        \
      "a lease must be the number that POST /v1/leases has returned")                              \
    X(REFUSAL_TTL_AND_LEASE, 400, "bad_request", "a key can have a ttl or a lease, but not both")  \
    X(REFUSAL_KEEP_AND_SET, 400, "bad_request", "keep_expiry excludes ttl and lease")              \
    X(REFUSAL_KEEP_ABSENT, 400, "bad_request",                                                     \
      "keep_expiry needs an existing key, but the condition requires that the key is absent")      \
    X(REFUSAL_KEEP_LARGE, 413, "value_too_large",                                                  \
      "with keep_expiry, the value must fit into a transaction of 2 MiB, together with its key")   \
    X(REFUSAL_KEEP_TXN, 400, "sharded",                                                            \
      "a transaction that uses keep_expiry must stay in one tablet; give all of its keys the "     \
      "same {tag}")                                                                                \
    X(REFUSAL_TOUCH, 400, "bad_request", "op=touch needs the parameter ttl or lease")              \
    X(REFUSAL_LEASE_TAG, 400, "sharded",                                                           \
      "a lease in a cluster with shards needs a tag: grant it with tag=NAME, and use it for keys " \
      "that contain {NAME}")                                                                       \
    X(REFUSAL_LEASE_TABLET, 400, "sharded",                                                        \
      "the key is in another tablet than the lease; the key must contain the lease's {tag}")       \
    X(REFUSAL_LEASE_TXN, 400, "sharded",                                                           \
      "a transaction that uses a lease must stay in one tablet; all of its keys must contain the " \
      "lease's {tag}")                                                                             \
    X(REFUSAL_LEASE_RIGHT, 403, "forbidden", "leases need a token that may write some keys")       \
    X(REFUSAL_LEASE_KEYS, 403, "forbidden", "the lease has a key that the token may not write")    \
    X(REFUSAL_RANGE_WRITE_RIGHT, 403, "forbidden",                                                 \
      "the range must lie within one prefix that the token may write")                             \
    X(REFUSAL_NO_CONDITION, 400, "bad_request",                                                    \
      "If-Match and If-None-Match do not apply to this request")                                   \
    X(REFUSAL_DELETE_ALL, 400, "bad_request",                                                      \
      "the request needs either a prefix, start or end, none of which may be empty, or all=1 to "  \
      "delete all keys")                                                                           \
    X(REFUSAL_NOT_ATOMIC, 413, "too_large",                                                        \
      "an atomic deletion has at most 100000 keys, 32 MiB of keys, and 1024 keys with lasting "    \
      "versions, and less until the cluster's upgrade is finished; nothing was deleted. Without "  \
      "atomic=1, the deletion takes steps")                                                        \
    X(REFUSAL_RULE_BODY, 400, "bad_request",                                                       \
      "this request takes no body; prefix, count and deleted_for belong in the query")             \
    X(REFUSAL_RULE_OVERLAP, 409, "rule_conflict",                                                  \
      "the prefix overlaps that of another rule; `trilith versions list` shows the rules")         \
    X(REFUSAL_RULE_REMOVING, 409, "rule_conflict",                                                 \
      "a rule for these keys is still being removed; repeat the request when it is gone")          \
    X(REFUSAL_RULES_FULL, 409, "rule_conflict", "a cluster can have at most 32 rules")             \
    X(REFUSAL_NO_VERSIONS, 404, "not_found",                                                       \
      "the key has no lasting versions; `trilith versions keep` sets a rule that keeps them")      \
    X(REFUSAL_VERSION_GONE, 410, "compacted", "no value of the key with this revision is kept")    \
    X(REFUSAL_POSITION, 400, "bad_request",                                                        \
      "the position must be a revision; for a range in a cluster with shards, 24 revisions "       \
      "joined by dots; it may end with @ and the 16 digits of a cluster")                          \
    X(REFUSAL_AT_CONSISTENCY, 400, "bad_request", "a read with `at` must not name a consistency")  \
    X(REFUSAL_POSITION_AHEAD, 400, "position_ahead",                                               \
      "the position is above the current revision; it may belong to another cluster")              \
    X(REFUSAL_WRONG_CLUSTER, 410, "wrong_cluster",                                                 \
      "the position belongs to another cluster; read the keys again at a new position")            \
    X(REFUSAL_COMPACTED, 410, "compacted",                                                         \
      "the history no longer has the changes after the position, or their values were purged; "    \
      "read the keys again at a new position")                                                     \
    X(REFUSAL_BODY, 400, "bad_request", "this request must not have a body")                       \
    X(REFUSAL_CONSISTENCY, 400, "bad_request",                                                     \
      "the consistency must be linearizable, causal or local, and be given only once")             \
    X(REFUSAL_CONDITION, 400, "bad_request",                                                       \
      "a request may have one condition: If-Match with a quoted revision or *, or If-None-Match: " \
      "*")                                                                                         \
    X(REFUSAL_IDEMPOTENCY_KEY, 400, "bad_request",                                                 \
      "Idempotency-Key must have 1 to 64 bytes, and be given only once")                           \
    X(REFUSAL_SEQUENCE, 400, "bad_request",                                                        \
      "Trilith-Sequence must be a number from 1 to 2^63 - 1, be given only once, and be "          \
      "accompanied by an Idempotency-Key")                                                         \
    X(REFUSAL_NONCE, 400, "bad_request",                                                           \
      "Trilith-Nonce must be a number from 1 to 2^63 - 1, be given only once, and be "             \
      "accompanied by a Trilith-Sequence")                                                         \
    X(REFUSAL_TOKEN, 400, "bad_request",                                                           \
      "Trilith-Causal-Token must be the number from an earlier response, and be given only once")  \
    /* The description of the fault completes this message. */                                     \
    X(REFUSAL_JSON, 400, "invalid_json", "the Content-Type is application/json, but the body")     \
    X(REFUSAL_JSON_ELEMENT, 400, "invalid_json",                                                   \
      "the value to append must be JSON with at most 2,047 levels of nesting")                     \
    X(REFUSAL_CONTENT_TYPE, 415, "unsupported_media_type",                                         \
      "Content-Type must be type/subtype with at most 255 bytes, and be given only once")          \
    X(REFUSAL_CONTENT_ENCODING, 415, "unsupported_media_type",                                     \
      "Content-Encoding is not supported; send the body uncompressed")                             \
    X(REFUSAL_MEMBER, 400, "bad_request",                                                          \
      "the body must be a JSON object with one field, address")                                    \
    X(REFUSAL_LEADER, 400, "bad_request",                                                          \
      "the body must be a JSON object with the optional fields group and address")                 \
    X(REFUSAL_RESHARD, 400, "bad_request",                                                         \
      "the body must be a JSON object with one field, shards (a positive integer)")                \
    X(REFUSAL_PAUSE, 400, "bad_request",                                                           \
      "the body must be a JSON object with one field, seconds (an integer from 0 to 2592000)")     \
    X(REFUSAL_READ_ONLY_BODY, 400, "bad_request",                                                  \
      "the body must be a JSON object with read_only (true or false), and with true may have a "   \
      "message (one line of at most 200 bytes)")                                                   \
    X(REFUSAL_RULE_ALL_KEYS, 400, "bad_request",                                                   \
      "an empty prefix covers all keys, which requires the header Trilith-All-Keys: true")         \
    X(REFUSAL_GROUP, 404, "no_group", "this node has no such group")                               \
    X(REFUSAL_ADDRESS, 400, "bad_request", "the address must be HOST:PORT or HOST:PORT/PEERPORT")  \
    X(REFUSAL_NO_MEMBER, 404, "unknown_member", "no member has this address")                      \
    X(REFUSAL_PEER_PORT, 400, "bad_request",                                                       \
      "the default peer port, PORT + 10000, is above 65535; use HOST:PORT/PEERPORT")               \
    X(REFUSAL_VALUE_LARGE, 413, "value_too_large", "the value is larger than --max-value-size")    \
    X(REFUSAL_BODY_LARGE, 413, "body_too_large",                                                   \
      "the body is too large for this resource; the limit is --max-value-size for a value, and "   \
      "4 MiB for a transaction")                                                                   \
    X(REFUSAL_LIMIT, 400, "bad_request",                                                           \
      "limit must be 1 to 1000, and cannot be used with count_only")                               \
    X(REFUSAL_TXN_LARGE, 413, "txn_too_large", "the JSON of the transaction is larger than 4 MiB") \
    X(REFUSAL_TXN_CONTENT, 413, "txn_too_large",                                                   \
      "the keys and values of the transaction take more than 2 MiB")                               \
    X(REFUSAL_TXN_PART, 413, "txn_too_large",                                                      \
      "the keys and values of a transaction across tablets take more than 1 MiB in one tablet")    \
    X(REFUSAL_TXN_COMPARES, 413, "txn_too_large",                                                  \
      "the conditions of the transaction compare more than 4 MiB")                                 \
    X(REFUSAL_TXN_CONDITION, 400, "bad_request",                                                   \
      "If-Match and If-None-Match do not apply to a transaction; put conditions in its body")      \
    X(REFUSAL_GROUP_BODY, 400, "bad_request",                                                      \
      "the body must be a JSON object with one field, group")                                      \
    X(REFUSAL_EMPTY_BODY, 400, "bad_request", "the body must be empty, or an empty JSON object")   \
    X(REFUSAL_SNAPSHOT, 404, "no_snapshot", "this node has no such snapshot or chunk")             \
    X(REFUSAL_NOT_ENABLED, 503, "not_enabled",                                                     \
      "this request needs the new formats; upgrade all members, and run `trilith upgrade finish`") \
    X(REFUSAL_AUDIT_LOG, 503, "audit_failed",                                                      \
      "reads of these keys are audited, and this node cannot write its log")                       \
    X(REFUSAL_CLAIM_BODY, 400, "bad_request",                                                      \
      "the body must be a JSON object with holder (1 to 64 of the characters A-Za-z0-9._:@-), "    \
      "and optionally name, archive, ttl (1 to 3600 seconds) and interval (1 to "                  \
      "31536000 seconds)")                                                                         \
    X(REFUSAL_RELEASE_BODY, 400, "bad_request",                                                    \
      "the body must be a JSON object with holder (1 to 64 of the characters A-Za-z0-9._:@-), "    \
      "and optionally name and archive")                                                           \
    X(REFUSAL_RECORD_BODY, 400, "bad_request",                                                     \
      "the body must be a JSON object with destination (1 to 512 bytes without control "           \
      "characters) and bytes, and optionally name, duration and interval (up to 31536000 "         \
      "seconds)")                                                                                  \
    X(REFUSAL_ARCHIVED_BODY, 400, "bad_request",                                                   \
      "the body must be a JSON object with name, and with time_ms (a Unix time in "                \
      "milliseconds), indexes (a log index for each group) or both")                               \
    X(REFUSAL_FORGET_BODY, 400, "bad_request",                                                     \
      "the body must be a JSON object, optionally with name and archive")                          \
    X(REFUSAL_SCHEDULE_NAME, 400, "bad_request",                                                   \
      "name must have 1 to 400 printable ASCII characters, and is required for an archive")        \
    X(REFUSAL_SCHEDULES_FULL, 409, "too_many_schedules",                                           \
      "the cluster has 16 schedules of backups and archives; remove a destination with "           \
      "`trilith archive forget`")                                                                  \
    X(REFUSAL_NO_SUCH_SCHEDULE, 404, "not_found",                                                  \
      "there is no such schedule; `trilith status` shows the names")                               \
    X(REFUSAL_ARCHIVE_RUNNING, 412, "backup_running", "another holder is archiving the log")       \
    X(REFUSAL_BACKUP_RUNNING, 412, "backup_running", "another holder is making a backup")          \
    X(REFUSAL_BACKUP_NOT_DUE, 412, "backup_not_due", "the present interval already has a backup")  \
    X(REFUSAL_RESTORING, 503, "restoring",                                                         \
      "the cluster waits for a backup to be restored; see `trilith restore`")                      \
    X(REFUSAL_RESTORE_BEGIN, 400, "bad_request",                                                   \
      "the body must be a JSON object with either backup (64 hex digits) or dry_run (true)")       \
    X(REFUSAL_RESTORE_SEAL, 400, "bad_request",                                                    \
      "the body must be a JSON object with the fields rows, digest (32 hex digits), revision "     \
      "(below 2^53) and optionally time_us")                                                       \
    X(REFUSAL_NOT_EMPTY, 409, "not_empty",                                                         \
      "the cluster has been written to; a backup can only be restored into a new cluster")         \
    X(REFUSAL_HAS_RULES, 409, "not_empty",                                                         \
      "the cluster has rules for versions, and a backup brings its own; remove them first")        \
    X(REFUSAL_OTHER_RESTORE, 409, "not_empty",                                                     \
      "the restore of another backup has begun; complete it, or start a new cluster")              \
    X(REFUSAL_NO_RESTORE, 409, "no_restore", "no restore is under way")                            \
    X(REFUSAL_MISMATCH, 409, "mismatch",                                                           \
      "the rows of the group are not those of the backup; if a client has written while the "      \
      "restore began, see docs/operations/restore.md")                                             \
    X(REFUSAL_NOT_SEALED, 409, "not_sealed", "every data group must be sealed first")              \
    X(REFUSAL_FAULTS_OFF, 403, "fault_injection_off",                                              \
      "this node was started without --enable-fault-injection")                                    \
    X(REFUSAL_FAULT, 404, "not_found", "Does not exist")                                           \
    X(REFUSAL_FAULT_NODE, 400, "bad_request",                                                      \
      "the body must be a JSON object with one field, to (the address or port of a node)")         \
    X(REFUSAL_FAULT_PAUSE, 400, "bad_request",                                                     \
      "the body must be a JSON object with one field, ms (0 to 60000)")                            \
    X(REFUSAL_FAULT_SLOW, 400, "bad_request",                                                      \
      "the body must be a JSON object with one field, ms (0 to 5000)")                             \
    X(REFUSAL_FAULT_FULL, 400, "bad_request",                                                      \
      "the body must be a JSON object with one field, on (true or false)")                         \
    X(REFUSAL_NODE_UNKNOWN, 404, "unknown_node", "no other node has this address or port")         \
    X(REFUSAL_NODE_UNREACHABLE, 503, "node_unreachable", "that member cannot be reached")          \
    X(REFUSAL_NODE_AMBIGUOUS, 409, "ambiguous_node",                                               \
      "several nodes have this port; use the node's full address")                                 \
    X(REFUSAL_LINKS, 409, "too_many_links", "too many links are broken; fix one first")

enum refusal {
    REFUSAL_NONE, /* the request is not refused; this value has no failure */
#define REFUSAL_ENUM(name, status, code, message) name,
    REFUSAL_LIST(REFUSAL_ENUM)
#undef REFUSAL_ENUM
        REFUSALS_COUNT
};

const struct failure *failure_of_refusal(enum refusal refusal);

/* Returns the failure for an error of the node, which is not TL_OK. Never returns NULL. */
const struct failure *failure_of_err(enum tl_err err);

/* Returns the error for a write that the state machine rejected, or NULL if it succeeded. */
const struct failure *failure_of_outcome(enum kv_status status);

/* Returns the reason phrase for a status that this server sends. */
const char *status_reason(int status);

#endif
