/* load.h - a load generator: N keep-alive connections, one request at a time on each.
 *
 * Role:       A connection sends its next request when the response to the last one has arrived, so
 *             the offered load follows the server. With shards each key goes to its leader,
 *             and a get may go to a follower, as in the libraries. There are then still N requests
 *             in flight, but up to N connections to each node.
 *             With a fixed rate, each request has a scheduled time instead. Its latency counts from
 *             that time, and so includes any wait for a free connection.
 * Thread:     one.
 * Blocking:   load_run(), until the load ends.
 */

#ifndef TL_BENCH_LOAD_H
#define TL_BENCH_LOAD_H

#include <signal.h>
#include <stdint.h>

#include "trilith/base/prng.h"
#include "trilith/client.h"

#define LOAD_CONNECTIONS_MAX 1000u /* the usual limit of a process is 1,024 files */
#define LOAD_SECONDS_MAX 86400u
#define LOAD_RATE_MAX 10000000u
#define LOAD_KEYS_MAX 1000000000u
#define LOAD_QUERY_BYTES_MAX 512u
#define LOAD_VALUE_BYTES_MAX (1024u * 1024u)
#define LOAD_BATCH_KEYS 100u

/* A transfer is a transaction that increments two keys. A tagged transfer has both in one tablet.
 * Transfers need the family kv. The modes after them need a protocol with write_many(). */
enum load_mode {
    LOAD_PUT,
    LOAD_GET,
    LOAD_MIXED,
    LOAD_DELETE,
    LOAD_TRANSFER,
    LOAD_TAGGED_TRANSFER,
    LOAD_COUNT, /* counts all keys */
    LOAD_PAGE,  /* reads the first rows, and counts all keys */
    LOAD_BATCH, /* puts LOAD_BATCH_KEYS random keys in a transaction */
};

/* The Idempotency-Key of a write: a session for each connection, a new key each time, or none. */
enum load_idempotency { LOAD_SESSIONS, LOAD_PLAIN_KEYS, LOAD_NO_KEYS };

/* An API under load: the path of its keys, and the text around a value, which needs no escapes. */
struct load_family {
    const char *name;
    const char *path; /* the prefix of a key's path; ten digits follow */
    const char *value_begin;
    const char *value_end;
    /* The wire protocol of the API, or NULL for HTTP/1.1. */
    const struct protocol *protocol;
    const char *key; /* the part of `path` that belongs to the key; NULL if keys are not routed */
};
extern const struct load_family load_kv_family; /* the API /v1/kv */

struct load_settings {
    /* The nodes to spread connections over, as HOST:PORT,... */
    const char *targets;
    /* NULL, or the token and the CAs. Targets get TLS by the rules of trilith_client_create(). */
    const struct trilith_credentials *credentials;
    uint32_t connections_count;
    uint32_t seconds; /* the duration of the measurement, after one second of warm-up */
    uint32_t rate;    /* requests a second of all connections together; 0 for no fixed rate */
    uint32_t requests_count; /* the successes after which the measurement ends early, or 0 */
    uint32_t keys_count;
    uint32_t value_bytes;
    enum load_mode mode;
    enum load_idempotency idempotency;
    const struct load_family *family;
    bool is_once;      /* true to request each key in order until it succeeds, not random keys */
    bool is_skewed;    /* true if random keys follow Zipf's law; see load_draw_key() */
    bool is_unrouted;  /* true to send all requests to the targets, not to the leaders */
    const char *query; /* the query string that is appended to each request's path */
    uint64_t seed;
    /* A flag that a signal handler sets to end the load, or NULL. */
    const volatile sig_atomic_t *is_stopped;
};
#define LOAD_SETTINGS_DEFAULT     \
    {.targets = "127.0.0.1:8081", \
     .connections_count = 64,     \
     .seconds = 10,               \
     .keys_count = 100000,        \
     .value_bytes = 256,          \
     .family = &load_kv_family,   \
     .query = "",                 \
     .seed = 1}

struct load_result {
    uint64_t responses_count; /* all responses, including those of the warm-up */
    uint64_t ok_count;
    uint64_t not_found_count;
    uint64_t failed_count;
    uint64_t forwarded_count; /* responses that named another leader, except those below */
    uint64_t follower_count;  /* gets that were sent to a follower, and served by it */
    double seconds;
    double ok_per_s;
    uint32_t p50_us;
    uint32_t p99_us;
    uint32_t p999_us;
    uint32_t max_us;
    /* The authentication error that ended the load, or an empty string. */
    char denial[TRILITH_MESSAGE_BYTES];
};

/* Returns the number of a random key. With is_skewed, the n-th hottest key is drawn 1 / n times as
 * often as the hottest. The hot keys are scattered over all keys, and do not depend on the seed. */
uint64_t load_draw_key(const struct load_settings *settings, struct prng *prng);
/* Runs the load. Returns false if it was aborted because too many connections failed, or if the
 * result has a denial. Exits if memory or sockets run out, or a target cannot be resolved. */
bool load_run(const struct load_settings *settings, struct load_result *out_result);
/* Prints the result as one line of JSON. */
void load_print_json(const struct load_result *result);

#endif
