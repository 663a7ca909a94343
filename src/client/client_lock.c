/* client_lock.c - distributed locks. A lock is a key with a TTL, whose revision is the fencing
 * token. A caller that waits asks the node for it with op=lock. Any other creates it with a PUT
 * that fails if the key exists.
 *
 * Two things can go wrong with the response to either request:
 *
 * - It arrives late, or is the stored response to an earlier attempt, so the lock may have expired.
 *   The client therefore measures the lock's age from when it first sent the request. If more than
 *   a third of the TTL has passed, it renews the lock before it reports success.
 * - It is lost, so the caller's next request finds the caller's own key. The key's content type has
 *   a unique id, so the client adopts the key instead of waiting for it to expire.
 *
 * Each acquisition uses a new id. Otherwise the client could adopt the key of its previous
 * acquisition, which a delayed release request might then delete. Copies of a waiting process share
 * their id. A lock that the request for it has not created is therefore written again with a new
 * id, which only one copy can do.
 */

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/random.h>
#include <unistd.h>

#include "client_internal.h"
#include "trilith/base/buf.h"
#include "trilith/base/clock.h"

#define LATE_RENEWALS_MAX 8u /* number of slow renewals after which acquiring a lock fails */
constexpr uint64_t WAIT_MS_MAX = 20'000; /* a third of the longest TTL of a place in the queue */
constexpr uint64_t LEAVE_MS_MAX = 2000;  /* the time for leaving a place, which otherwise expires */

uint64_t trilith_lock_clock_ms(void)
{
    return clock_boottime_ns() / 1000000u;
}

/* Renews the lock by resetting the TTL of its key. A repeated or delayed request is harmless: it
 * can only extend the TTL, and its If-Match header (the key's revision) makes it fail once the lock
 * has been released or has expired. */
static enum trilith_status send_renewal(struct trilith_client *client,
                                        const struct trilith_lock *lock,
                                        struct trilith_response *out_response)
{
    char query[32];
    char etag[32];
    (void)snprintf(query, sizeof query, "?op=touch&ttl=%u", (unsigned)lock->ttl_s);
    (void)snprintf(etag, sizeof etag, "\"%llu\"", (unsigned long long)lock->fence);
    char *path = client_kv_path(lock->key, lock->key_bytes, query);
    if (path == NULL) return client_fail(out_response, TRILITH_ERROR, "out of memory");
    const struct trilith_header headers[] = {{"If-Match", etag}, {NULL, NULL}};
    enum trilith_status status = client_renew(client, path, headers, lock->ttl_s, out_response);
    free(path);
    return status;
}

/* Returns whether the response refuses op=lock or op=unlock as such. A node of the previous release
 * does so, as does a cluster whose upgrade is not finished. A large value does not fit either. */
static bool has_no_queue(const struct trilith_response *response)
{
    return strcmp(response->code, "bad_request") == 0 ||
           strcmp(response->code, "not_enabled") == 0 ||
           strcmp(response->code, "value_too_large") == 0;
}

/* Sends a query with op=unlock. `etag` is the condition, or NULL. */
static enum trilith_status send_unlock(struct trilith_client *client,
                                       const struct trilith_lock *lock, const char *query,
                                       const char *etag, struct trilith_response *out_response)
{
    char *path = client_kv_path(lock->key, lock->key_bytes, query);
    if (path == NULL) return client_fail(out_response, TRILITH_ERROR, "out of memory");
    const struct trilith_header headers[] = {{etag != NULL ? "If-Match" : NULL, etag},
                                             {NULL, NULL}};
    client_limit_attempts(client, lock->ttl_s);
    enum trilith_status status =
        trilith_request(client, "POST", path, "", 0, headers, true, out_response);
    client_limit_attempts(client, 0);
    free(path);
    return status;
}

static enum trilith_status send_release(struct trilith_client *client,
                                        const struct trilith_lock *lock,
                                        struct trilith_response *out_response)
{
    char etag[32];
    (void)snprintf(etag, sizeof etag, "\"%llu\"", (unsigned long long)lock->fence);
    enum trilith_status status = send_unlock(client, lock, "?op=unlock", etag, out_response);
    if (!has_no_queue(out_response)) return status;

    trilith_response_clear(out_response);
    const struct trilith_write_options options = {.if_match = lock->fence};
    client_limit_attempts(client, lock->ttl_s);
    status = trilith_delete(client, lock->key, lock->key_bytes, &options, out_response);
    client_limit_attempts(client, 0);
    return status;
}

/* Returns whether the client has moved from this cluster to another. */
static bool has_left(const struct trilith_client *client, const char *cluster)
{
    return cluster[0] != '\0' && strcmp(cluster, client_cluster_of(client)) != 0;
}

/* Renews or releases the lock. */
static enum trilith_status change(struct trilith_client *client, const struct trilith_lock *lock,
                                  bool is_release, struct trilith_response *out_response)
{
    /* Without a fencing token the request would be unconditional, and could affect another
     * holder. */
    if (lock->fence == 0) return client_fail(out_response, TRILITH_USAGE, "the lock is not held");
    /* In another cluster, the same revision may belong to another holder. */
    if (client_cluster_of(client)[0] == '\0') client_cluster_expect(client, lock->cluster);
    if (!has_left(client, lock->cluster)) {
        enum trilith_status status =
            (is_release ? send_release : send_renewal)(client, lock, out_response);
        if (!has_left(client, lock->cluster))
            return status == TRILITH_NOT_FOUND ? TRILITH_CONDITION_FAILED : status;
        trilith_response_clear(out_response);
    }
    return client_cluster_report_change(client, lock->cluster, TRILITH_CONDITION_FAILED,
                                        out_response);
}

enum trilith_status trilith_lock_renew(struct trilith_client *client, struct trilith_lock *lock,
                                       struct trilith_response *out_response)
{
    uint64_t sent_ms = trilith_lock_clock_ms();
    enum trilith_status status = change(client, lock, false, out_response);
    if (status == TRILITH_OK) lock->renewed_ms = sent_ms;
    return status;
}

enum trilith_status trilith_lock_release(struct trilith_client *client, struct trilith_lock *lock,
                                         struct trilith_response *out_response)
{
    enum trilith_status status = change(client, lock, true, out_response);
    lock->fence = 0;
    return status;
}

/* ---- one attempt ---- */

/* Gives the lock a new value, which names the host and the process, and ends with a unique id. */
static bool choose_value(struct trilith_lock *lock)
{
    uint64_t words[2];
    char host[65] = "";
    if (getrandom(words, sizeof words, 0) != (ssize_t)sizeof words) return false;
    (void)gethostname(host, sizeof host - 1); /* on failure the host name stays empty */
    (void)snprintf(lock->value, sizeof lock->value, "%s %d %016llx%016llx", host, (int)getpid(),
                   (unsigned long long)words[0], (unsigned long long)words[1]);
    return true;
}

static const char *holder_of(const struct trilith_lock *lock)
{
    return strrchr(lock->value, ' ') + 1;
}

/* What an attempt stores in the lock's key. */
struct claim {
    struct bytes value;
    char content_type[64];
};

/* `value` has no data unless the caller has chosen it. */
static struct claim claim_of(const struct trilith_lock *lock, struct bytes value)
{
    struct claim claim = {.value = value.data != NULL ? value : bytes_of(lock->value)};
    (void)snprintf(claim.content_type, sizeof claim.content_type, "text/plain; holder=%.32s",
                   holder_of(lock));
    return claim;
}

/* Handles a lock key that already exists. If it holds this caller's unique claim, an earlier
 * attempt has acquired the lock, which is then renewed. Otherwise returns
 * TRILITH_CONDITION_FAILED, or TRILITH_UNKNOWN during an outage. */
static enum trilith_status recognize(struct trilith_client *client, struct trilith_lock *lock,
                                     const struct claim *claim, struct trilith_response *response)
{
    struct trilith_response found;
    enum trilith_status status = trilith_get(client, lock->key, lock->key_bytes, NULL, &found);
    if (status == TRILITH_UNAVAILABLE) {
        trilith_response_clear(response);
        *response = found;
        return TRILITH_UNKNOWN;
    }
    bool is_own = status == TRILITH_OK && strcmp(found.content_type, claim->content_type) == 0;
    lock->fence = is_own ? found.revision : 0;
    trilith_response_clear(&found);
    if (!is_own) return TRILITH_CONDITION_FAILED;
    trilith_response_clear(response);
    return trilith_lock_renew(client, lock, response);
}

static bool is_fresh(const struct trilith_lock *lock)
{
    return trilith_lock_clock_ms() - lock->renewed_ms <= (uint64_t)lock->ttl_s * 1000u / 3;
}

/* Completes an attempt that has ended with `status`, and renews a lock that was granted late.
 * may_exist is true if an earlier attempt may have created the key. */
static enum trilith_status end_attempt(struct trilith_client *client, struct trilith_lock *lock,
                                       enum trilith_status status, bool may_exist,
                                       struct trilith_response *response)
{
    for (uint32_t i = 0; status == TRILITH_OK && !is_fresh(lock); i++) {
        trilith_response_clear(response);
        status = i < LATE_RENEWALS_MAX
                     ? trilith_lock_renew(client, lock, response)
                     : client_fail(response, TRILITH_UNKNOWN,
                                   "the responses take longer than a third of the TTL");
    }

    /* The value is kept only while a key with it may exist without the caller's knowledge. */
    bool was_written = lock->fence != 0;
    may_exist |= was_written || status == TRILITH_UNKNOWN;
    bool is_decided = status == TRILITH_OK || status == TRILITH_CONDITION_FAILED;
    if (is_decided || !may_exist) lock->value[0] = '\0';
    if (status == TRILITH_OK) return status;
    lock->fence = 0;
    return was_written && status == TRILITH_UNAVAILABLE ? TRILITH_UNKNOWN : status;
}

/* Writes the lock's key if it has this revision, or is absent for TRILITH_REVISION_ABSENT. */
static enum trilith_status put_claim(struct trilith_client *client, struct trilith_lock *lock,
                                     struct bytes value, uint64_t revision,
                                     struct trilith_response *out_response)
{
    bool may_exist = lock->value[0] != '\0';
    if (!may_exist && !choose_value(lock))
        return client_fail(out_response, TRILITH_ERROR, "cannot get random bytes");

    const struct claim claim = claim_of(lock, value);
    const struct trilith_write_options options = {
        .content_type = claim.content_type, .if_match = revision, .ttl_s = lock->ttl_s};
    lock->renewed_ms = trilith_lock_clock_ms();
    client_limit_attempts(client, lock->ttl_s);
    enum trilith_status status = trilith_put(client, lock->key, lock->key_bytes, claim.value.data,
                                             claim.value.count, &options, out_response);
    client_limit_attempts(client, 0);
    lock->fence = status == TRILITH_OK ? out_response->revision : 0;
    memcpy(lock->cluster, out_response->cluster, sizeof lock->cluster);
    if (status == TRILITH_CONDITION_FAILED && may_exist) {
        status = recognize(client, lock, &claim, out_response);
    }
    return end_attempt(client, lock, status, may_exist, out_response);
}

/* ---- waiting ---- */

struct waiter {
    struct trilith_client *client;
    struct trilith_lock *lock;
    struct bytes value;   /* the caller's value, or no data */
    bool has_seen_holder; /* true once a response has shown that the lock is taken */
    /* The position of the watch of a waiter without a queue, or "". */
    char position[TRILITH_POSITION_BYTES];
};

/* Returns whether a read finds the lock's key, and reports a key that never expires. */
static bool find_holder(const struct waiter *waiter)
{
    const struct trilith_lock *lock = waiter->lock;
    struct trilith_response response;
    client_limit_attempts(waiter->client, lock->ttl_s);
    enum trilith_status status =
        trilith_get(waiter->client, lock->key, lock->key_bytes, NULL, &response);
    client_limit_attempts(waiter->client, 0);
    if (status == TRILITH_OK && response.ttl_s == 0 && response.lease == 0) {
        client_report_permanent_key(waiter->client);
    }
    trilith_response_clear(&response);
    return status == TRILITH_OK;
}

/* Watch callback: ends a new watch at its first line, and a resumed one at its first event. */
static bool on_line(void *context, const struct trilith_watch_line *line)
{
    struct waiter *waiter = context;
    bool is_first = waiter->position[0] == '\0';
    (void)snprintf(waiter->position, sizeof waiter->position, "%s", line->position);
    return !is_first && !line->has_events;
}

/* Tries to create the lock's key, and otherwise waits until that is absent or has changed. */
static enum trilith_status await_turn_without_queue(struct waiter *waiter,
                                                    struct trilith_response *response)
{
    struct trilith_client *client = waiter->client;
    enum trilith_status status =
        put_claim(client, waiter->lock, waiter->value, TRILITH_REVISION_ABSENT, response);
    if (status != TRILITH_CONDITION_FAILED) return status;
    waiter->has_seen_holder = true;

    struct trilith_watch_options options = {.key = waiter->lock->key,
                                            .key_bytes = waiter->lock->key_bytes,
                                            .keys_only = true,
                                            .on_line = on_line,
                                            .context = waiter};
    waiter->position[0] = '\0';
    trilith_response_clear(response);
    status = trilith_watch(client, &options, response);
    if (status != TRILITH_OK) return status == TRILITH_UNAVAILABLE ? status : TRILITH_ERROR;

    /* The deletion may have preceded the watch. A lasting error recurs in the next turn. */
    if (!client_is_stopped(client) && find_holder(waiter)) {
        options.since = waiter->position;
        trilith_response_clear(response);
        (void)trilith_watch(client, &options, response);
    }
    return TRILITH_CONDITION_FAILED;
}

/* Waits at a node for a third of the TTL, so that the lock is fresh enough if the request gets it.
 * Returns TRILITH_CONDITION_FAILED if the caller has to wait further. */
static enum trilith_status await_turn(struct waiter *waiter, struct trilith_response *response)
{
    struct trilith_client *client = waiter->client;
    struct trilith_lock *lock = waiter->lock;
    bool may_exist = lock->value[0] != '\0';
    if (!may_exist && !choose_value(lock))
        return client_fail(response, TRILITH_ERROR, "cannot get random bytes");

    uint64_t wait_ms = TL_MIN((uint64_t)lock->ttl_s * 1000u / 3, WAIT_MS_MAX);
    char query[128];
    (void)snprintf(query, sizeof query, "?op=lock&ttl=%u&holder=%.32s&wait=%llums",
                   (unsigned)lock->ttl_s, holder_of(lock), (unsigned long long)wait_ms);
    char *path = client_kv_path(lock->key, lock->key_bytes, query);
    if (path == NULL) return client_fail(response, TRILITH_ERROR, "out of memory");
    const struct bytes value = claim_of(lock, waiter->value).value;
    lock->renewed_ms = trilith_lock_clock_ms();
    enum trilith_status status =
        client_wait(client, path, value.data, value.count, lock->ttl_s, wait_ms, response);
    free(path);

    if (strcmp(response->code, "lock_held") == 0) {
        if (!waiter->has_seen_holder) (void)find_holder(waiter);
        waiter->has_seen_holder = true;
        return TRILITH_CONDITION_FAILED;
    }
    if (has_no_queue(response)) {
        if (!may_exist) lock->value[0] = '\0';
        trilith_response_clear(response);
        return await_turn_without_queue(waiter, response);
    }
    if (status != TRILITH_OK) return status;

    uint64_t revision = response->revision;
    if (response->http_status != 201) {
        lock->value[0] = '\0';
        trilith_response_clear(response);
        return put_claim(client, lock, waiter->value, revision, response);
    }
    lock->fence = revision;
    memcpy(lock->cluster, response->cluster, sizeof lock->cluster);
    return end_attempt(client, lock, status, true, response);
}

static bool has_passed(void *context)
{
    return trilith_lock_clock_ms() >= *(const uint64_t *)context;
}

/* Leaves the queue, or releases a lock that was handed over meanwhile, even if the client is
 * stopped. Returns whether a node has done so. */
static bool leave(const struct waiter *waiter)
{
    struct trilith_client *client = waiter->client;
    struct trilith_lock *lock = waiter->lock;
    if (lock->value[0] == '\0') return false;
    char query[64];
    (void)snprintf(query, sizeof query, "?op=unlock&holder=%.32s", holder_of(lock));
    uint64_t end_ms = trilith_lock_clock_ms() + LEAVE_MS_MAX;
    struct client_stop stop = client_swap_stop(client, (struct client_stop){has_passed, &end_ms});
    struct trilith_response response;
    enum trilith_status status = send_unlock(client, lock, query, NULL, &response);
    trilith_response_clear(&response);
    bool has_ended = status == TRILITH_OK || status == TRILITH_NOT_FOUND;
    if (has_ended && !waiter->has_seen_holder) (void)find_holder(waiter);
    (void)client_swap_stop(client, stop);

    if (has_ended) lock->value[0] = '\0';
    return has_ended;
}

/* Waits for the lock and acquires it. Returns TRILITH_CONDITION_FAILED if the client is stopped, or
 * has left `cluster`, which the first response sets if it is empty. */
static enum trilith_status wait_for_lock(struct waiter *waiter, char cluster[TRILITH_CLUSTER_BYTES],
                                         struct trilith_response *response)
{
    struct trilith_client *client = waiter->client;
    enum trilith_status status;
    do {
        trilith_response_clear(response);
        status = await_turn(waiter, response);
        if (status == TRILITH_OK) return status;
        if (cluster[0] == '\0') memcpy(cluster, client_cluster_of(client), TRILITH_CLUSTER_BYTES);
        if (has_left(client, cluster)) return TRILITH_CONDITION_FAILED;
    } while (status == TRILITH_CONDITION_FAILED && !client_is_stopped(client));

    /* During an outage the place is kept for the caller's next call. */
    if (!client_is_stopped(client)) return status;
    bool is_held = leave(waiter) || waiter->has_seen_holder;
    return is_held ? TRILITH_CONDITION_FAILED : status;
}

enum trilith_status trilith_lock_acquire(struct trilith_client *client, struct trilith_lock *lock,
                                         bool waits, struct trilith_response *out_response)
{
    return trilith_lock_acquire_with_value(client, lock, NULL, 0, waits, out_response);
}

enum trilith_status trilith_lock_acquire_with_value(struct trilith_client *client,
                                                    struct trilith_lock *lock, const void *value,
                                                    size_t value_bytes, bool waits,
                                                    struct trilith_response *out_response)
{
    if (lock->ttl_s == 0) return client_fail(out_response, TRILITH_USAGE, "a lock needs a TTL");
    if (lock->key_bytes == 0) return client_fail(out_response, TRILITH_USAGE, "the key is empty");
    *out_response = (struct trilith_response){};
    lock->fence = 0;
    /* A waiter tolerates many errors, but the caller must learn of a change of the cluster. */
    char cluster[TRILITH_CLUSTER_BYTES];
    memcpy(cluster, client_cluster_of(client), sizeof cluster);

    struct waiter waiter = {.client = client, .lock = lock, .value = {value, value_bytes}};
    enum trilith_status status =
        waits ? wait_for_lock(&waiter, cluster, out_response)
              : put_claim(client, lock, waiter.value, TRILITH_REVISION_ABSENT, out_response);
    if (status != TRILITH_CONDITION_FAILED) return status;
    trilith_response_clear(out_response);
    if (has_left(client, cluster))
        return client_cluster_report_change(client, cluster, TRILITH_ERROR, out_response);
    return client_fail(out_response, TRILITH_CONDITION_FAILED, "another client holds the lock");
}
