/* client_lock.c - distributed locks. A lock is a key with a TTL, created by a PUT that fails if the
 * key exists. The revision of that write is the lock's fencing token.
 *
 * Two things can go wrong with the response to that PUT:
 *
 * - It arrives late, or is the stored response to an earlier attempt, so the lock may have expired.
 *   The client therefore measures the lock's age from when it first sent the PUT. If more than a
 *   third of the TTL has passed, it renews the lock before it reports success.
 * - It is lost, so the caller's next PUT fails on the caller's own key. The key's value is unique,
 *   so the client recognizes the key as its own and adopts it instead of waiting for it to expire.
 *
 * Each acquisition uses a new value. Otherwise the client could adopt the key of its previous
 * acquisition, which a delayed release request might then delete. The value is chosen just before
 * the PUT, and is kept only while the outcome is unknown, so that copies of a waiting process
 * cannot adopt each other's key. If the caller has a value of its own, which two clients may share,
 * the unique part is stored in the content type instead.
 *
 * Waiters form a queue (client_queue.c) where that is possible. Only the first waiter watches the
 * lock's key and sends the PUT. A waiter without a queue behaves like a first waiter.
 */

#include <jansson.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/random.h>
#include <unistd.h>

#include "client_internal.h"
#include "trilith/base/buf.h"
#include "trilith/base/clock.h"

#define LATE_RENEWALS_MAX 8u /* number of slow renewals after which acquiring a lock fails */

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

static enum trilith_status send_release(struct trilith_client *client,
                                        const struct trilith_lock *lock,
                                        struct trilith_response *out_response)
{
    const struct trilith_write_options options = {.if_match = lock->fence};
    client_limit_attempts(client, lock->ttl_s);
    enum trilith_status status =
        trilith_delete(client, lock->key, lock->key_bytes, &options, out_response);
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
    if (status == TRILITH_OK) client_queue_record_release(client, lock);
    lock->fence = 0;
    return status;
}

/* ---- one attempt ---- */

bool client_lock_make_value(char *out_value, size_t value_bytes)
{
    uint64_t words[2];
    char host[65] = "";
    if (getrandom(words, sizeof words, 0) != (ssize_t)sizeof words) return false;
    (void)gethostname(host, sizeof host - 1); /* on failure the host name stays empty */
    (void)snprintf(out_value, value_bytes, "%s %d %016llx%016llx", host, (int)getpid(),
                   (unsigned long long)words[0], (unsigned long long)words[1]);
    return true;
}

/* What an attempt stores in the lock's key. */
struct claim {
    struct bytes value;
    char content_type[64];
    bool has_unique_value;
};

/* `value` has no data unless the caller has chosen it. */
static struct claim claim_of(const struct trilith_lock *lock, struct bytes value)
{
    if (value.data == NULL) return (struct claim){bytes_of(lock->value), "text/plain", true};
    struct claim claim = {.value = value};
    (void)snprintf(claim.content_type, sizeof claim.content_type, "text/plain; holder=%.32s",
                   strrchr(lock->value, ' ') + 1);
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
    bool is_own = status == TRILITH_OK &&
                  bytes_equal(bytes_make(found.body, found.body_bytes), claim->value) &&
                  (claim->has_unique_value || strcmp(found.content_type, claim->content_type) == 0);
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

static enum trilith_status try_once(struct trilith_client *client, struct trilith_lock *lock,
                                    struct bytes value, struct trilith_response *out_response)
{
    bool may_exist = lock->value[0] != '\0';
    if (!may_exist && !client_lock_make_value(lock->value, sizeof lock->value)) {
        return client_fail(out_response, TRILITH_ERROR, "cannot get random bytes");
    }

    const struct claim claim = claim_of(lock, value);
    const struct trilith_write_options options = {
        .content_type = claim.content_type, .if_absent = true, .ttl_s = lock->ttl_s};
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

    /* Leaving takes time, so it precedes the check of the lock's age. */
    if (status == TRILITH_OK) client_queue_leave(client, lock);
    for (uint32_t i = 0; status == TRILITH_OK && !is_fresh(lock); i++) {
        trilith_response_clear(out_response);
        status = i < LATE_RENEWALS_MAX
                     ? trilith_lock_renew(client, lock, out_response)
                     : client_fail(out_response, TRILITH_UNKNOWN,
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

/* ---- waiting ---- */

/* The reason why a watch has ended. */
enum wake {
    WAKE_UNSURE,  /* the watch is new or has failed, so a deletion may have been missed */
    WAKE_DELETED, /* the watched key has been deleted */
    WAKE_TIMER,   /* the key has not been deleted, but a renewal is due or the client is stopped */
};

struct waiter {
    struct trilith_client *client;
    struct trilith_lock *lock;
    struct bytes value;  /* the caller's value, or no data */
    const char *cluster; /* the cluster in which the wait has begun */
    bool is_queued;      /* false if the waiter has no order */
    /* The entry that the waiter watches; empty if it watches the lock's key. */
    struct client_kv_key predecessor;
    /* The position at which the next watch resumes, or "". A lock and its entries are in one
     * group, so a position is valid for all of them. */
    char position[TRILITH_POSITION_BYTES];
    enum wake wake;
    struct client_stop stop; /* the caller's stop function, during a watch */
    uint64_t watch_end_ms;
};

static bool has_deletion(const struct trilith_watch_line *line)
{
    json_t *root = json_loadb(line->json, line->json_bytes, JSON_ALLOW_NUL, NULL);
    const json_t *events = json_object_get(root, "events");
    /* Treat unparsable JSON as a deletion; an extra try is harmless. */
    bool is_found = root == NULL;
    for (size_t i = 0; i < json_array_size(events); i++) {
        const char *op = json_string_value(json_object_get(json_array_get(events, i), "op"));
        is_found |= op != NULL && strcmp(op, "delete") == 0;
    }
    json_decref(root);
    return is_found;
}

/* Watch callback: returns false, which ends the watch, when the key is deleted. The first line of a
 * new watch ends it too, because the key may have been deleted before the watch began. */
static bool on_line(void *context, const struct trilith_watch_line *line)
{
    struct waiter *waiter = context;
    bool is_first = waiter->position[0] == '\0';
    (void)snprintf(waiter->position, sizeof waiter->position, "%s", line->position);
    if (!is_first)
        waiter->wake = line->has_events && has_deletion(line) ? WAKE_DELETED : WAKE_TIMER;
    return waiter->wake == WAKE_TIMER;
}

static bool is_watch_over(void *context)
{
    const struct waiter *waiter = context;
    return trilith_lock_clock_ms() >= waiter->watch_end_ms ||
           (waiter->stop.is_stopped != NULL && waiter->stop.is_stopped(waiter->stop.context));
}

/* Watches the predecessor or the lock's key until there is something to do, and sets
 * waiter->wake. */
static enum trilith_status wait_for_deletion(struct waiter *waiter,
                                             struct trilith_response *out_response)
{
    struct trilith_client *client = waiter->client;
    bool has_position = waiter->position[0] != '\0';
    bool is_first = waiter->predecessor.bytes == 0;
    const struct trilith_watch_options options = {
        .key = is_first ? waiter->lock->key : waiter->predecessor.data,
        .key_bytes = is_first ? waiter->lock->key_bytes : waiter->predecessor.bytes,
        .since = has_position ? waiter->position : NULL,
        .keys_only = true,
        .on_line = on_line,
        .context = waiter};

    waiter->wake = WAKE_UNSURE;
    waiter->watch_end_ms = waiter->is_queued ? client_queue_of(client)->renewal_ms : UINT64_MAX;
    waiter->stop = client_swap_stop(client, (struct client_stop){is_watch_over, waiter});
    enum trilith_status status = trilith_watch(client, &options, out_response);
    (void)client_swap_stop(client, waiter->stop);
    if (!has_position) return status;
    /* The watch may have failed because its resume position is too old, so start over without one.
     * Any other error will occur again in the next watch, and is returned then. */
    if (status != TRILITH_OK) waiter->wake = WAKE_UNSURE;
    if (waiter->wake == WAKE_UNSURE) waiter->position[0] = '\0';
    return TRILITH_OK;
}

/* Handles the result of a request for the queue. Returns TRILITH_OK if the waiter can proceed,
 * which it does without order if the cluster has refused the request. Returns TRILITH_NOT_FOUND if
 * the waiter has to join again, and TRILITH_UNAVAILABLE during an outage. */
static enum trilith_status check_queue(struct waiter *waiter, enum trilith_status status)
{
    if (status == TRILITH_OK) return status;
    /* The outcome that is unknown is that of the entry, and not that of the lock. */
    if (status == TRILITH_UNAVAILABLE || status == TRILITH_UNKNOWN) return TRILITH_UNAVAILABLE;
    waiter->predecessor.bytes = 0;
    waiter->position[0] = '\0';
    if (status == TRILITH_NOT_FOUND) return status;
    client_queue_leave(waiter->client, waiter->lock);
    waiter->is_queued = false;
    return TRILITH_OK;
}

/* Returns whether a read finds the lock's key. Unlike a PUT that fails, a read is no log entry. */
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

/* Waits for one event. Returns TRILITH_OK if it is time to try to acquire the lock, and
 * TRILITH_NOT_FOUND or TRILITH_CONDITION_FAILED if the waiter has to wait further. */
static enum trilith_status wait_once(struct waiter *waiter, struct trilith_response *out_response)
{
    struct trilith_client *client = waiter->client;
    enum trilith_status status;
    if (waiter->is_queued) {
        status = check_queue(waiter, client_queue_stay(client, waiter->lock, out_response));
        if (status != TRILITH_OK) return status;
        trilith_response_clear(out_response);
    }

    status = wait_for_deletion(waiter, out_response);
    if (status != TRILITH_OK) return status == TRILITH_UNAVAILABLE ? status : TRILITH_ERROR;
    if (waiter->wake == WAKE_TIMER || client_is_stopped(client)) return TRILITH_CONDITION_FAILED;
    if (waiter->wake == WAKE_DELETED && waiter->predecessor.bytes == 0) return TRILITH_OK;

    /* The predecessor may have left without acquiring the lock, so others may still be ahead. */
    if (waiter->is_queued) {
        trilith_response_clear(out_response);
        status = check_queue(waiter, client_queue_find_predecessor(
                                         client, waiter->lock, &waiter->predecessor, out_response));
        if (status != TRILITH_OK) return status;
        if (waiter->predecessor.bytes != 0) return TRILITH_CONDITION_FAILED;
    }

    /* After a PUT with an unknown outcome, the holder may be this client. Only try_once() can
     * recognize that. */
    bool may_be_own = waiter->lock->value[0] != '\0';
    return !may_be_own && find_holder(waiter) ? TRILITH_CONDITION_FAILED : TRILITH_OK;
}

/* Waits for the lock and acquires it. Returns TRILITH_CONDITION_FAILED if the client is stopped, or
 * has left the cluster. */
static enum trilith_status wait_for_lock(struct waiter *waiter, struct trilith_response *response)
{
    for (;;) {
        trilith_response_clear(response);
        enum trilith_status status = wait_once(waiter, response);
        if (client_is_stopped(waiter->client) || has_left(waiter->client, waiter->cluster))
            return TRILITH_CONDITION_FAILED;
        if (status == TRILITH_OK) {
            trilith_response_clear(response);
            status = try_once(waiter->client, waiter->lock, waiter->value, response);
            /* After a lock was acquired too late and lost, the waiter joins again at the end. */
            if (waiter->is_queued && client_queue_of(waiter->client)->lease == 0) {
                waiter->position[0] = '\0';
            }
            if (status != TRILITH_CONDITION_FAILED) return status;
        } else if (status == TRILITH_UNAVAILABLE || status == TRILITH_ERROR) {
            return status;
        }
    }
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
    const struct bytes own_value = {.data = value, .count = value_bytes};
    if (lock->ttl_s == 0) return client_fail(out_response, TRILITH_USAGE, "a lock needs a TTL");
    *out_response = (struct trilith_response){};
    /* A waiter tolerates many errors, but the caller must learn of a change of the cluster. */
    char cluster[TRILITH_CLUSTER_BYTES];
    memcpy(cluster, client_cluster_of(client), sizeof cluster);
    bool must_yield = waits && client_queue_must_yield(client, lock);
    enum trilith_status status = must_yield || has_left(client, cluster)
                                     ? TRILITH_CONDITION_FAILED
                                     : try_once(client, lock, own_value, out_response);
    if (cluster[0] == '\0') memcpy(cluster, client_cluster_of(client), sizeof cluster);

    if (status == TRILITH_CONDITION_FAILED && waits && !has_left(client, cluster)) {
        struct waiter waiter = {.client = client,
                                .lock = lock,
                                .value = own_value,
                                .cluster = cluster,
                                .is_queued = client_queue_is_usable(client, lock)};
        status = wait_for_lock(&waiter, out_response);
    }

    /* During an outage the entry is kept for the caller's next call. */
    bool is_outage = status == TRILITH_UNAVAILABLE || status == TRILITH_UNKNOWN;
    if (!is_outage || client_is_stopped(client)) client_queue_leave(client, lock);
    if (status != TRILITH_CONDITION_FAILED) return status;
    trilith_response_clear(out_response);
    if (has_left(client, cluster))
        return client_cluster_report_change(client, cluster, TRILITH_ERROR, out_response);
    return client_fail(out_response, TRILITH_CONDITION_FAILED, "another client holds the lock");
}
