/* client_queue.c - the queue in which the waiters of a lock take turns (docs/watches.md).
 *
 * A waiter's entry is the key LOCK~waiter~ID, attached to the lease ID. Entries are ordered by
 * their revisions. The queue only decides who tries to create the lock's key next, so no failure in
 * this file can break mutual exclusion.
 *
 * With shards, the leases and entries are in the tablet of the lock's key, so that a lock depends
 * on no other tablet. If that key has no tag, an entry is LOCK~waiter~{N}ID.
 */

#include <stdio.h>
#include <string.h>

#include "client_internal.h"

#define INFIX "~waiter~"
#define INFIX_BYTES (sizeof INFIX - 1)
#define LEASE_DIGITS_MAX 20u
#define PREFIX_BYTES_MAX (CLIENT_KV_KEY_BYTES_MAX - LEASE_DIGITS_MAX)
#define TAGS_COUNT 1000u /* the numbers that are tried as a tag; one in 24 fits */
/* The lower bound of a waiter's TTL. A watch notices only once a second that a renewal is due. */
#define WAITER_TTL_S_MIN 3u
/* The upper bound of a waiter's TTL, which is how long a dead waiter can delay the others. */
#define WAITER_TTL_S_MAX 60u
#define LEAVE_MS_MAX 2000u /* the time for removing an entry, which otherwise expires */
/* The time after a release in which the first waiter may not have acquired the lock yet. */
#define HANDOVER_MS 1000u
#define PAGE_ITEMS_MAX 1000u

struct client_kv_key client_queue_prefix(const void *key, size_t key_bytes, bool has_shards)
{
    struct client_kv_key prefix = {};
    if (key_bytes == 0 || key_bytes > PREFIX_BYTES_MAX - INFIX_BYTES) return prefix;

    const size_t stem_bytes = key_bytes + INFIX_BYTES;
    memcpy(prefix.data, key, key_bytes);
    memcpy(prefix.data + key_bytes, INFIX, INFIX_BYTES);
    prefix.bytes = stem_bytes;
    size_t tag_bytes;
    if (!has_shards || client_tag_of_key(key, key_bytes, &tag_bytes) != NULL) return prefix;

    /* The key has no tag, so search for a tag that puts the entries into the key's tablet. */
    uint32_t tablet = client_tablet_of_key(key, key_bytes);
    for (unsigned number = 0; number < TAGS_COUNT; number++) {
        int count =
            snprintf(prefix.data + stem_bytes, sizeof prefix.data - stem_bytes, "{%u}", number);
        prefix.bytes = stem_bytes + (size_t)count;
        if (prefix.bytes > PREFIX_BYTES_MAX) break;
        if (client_tag_of_key(prefix.data, prefix.bytes, &tag_bytes) == NULL) break;
        if (client_tablet_of_key(prefix.data, prefix.bytes) == tablet) return prefix;
    }
    return (struct client_kv_key){};
}

static struct client_kv_key prefix_of(const struct client_queue *queue,
                                      const struct trilith_lock *lock)
{
    return client_queue_prefix(lock->key, lock->key_bytes, queue->shards == CLIENT_SHARDS_PRESENT);
}

static bool is_queue_of(const struct client_queue *queue, const struct trilith_lock *lock)
{
    const struct client_kv_key prefix = prefix_of(queue, lock);
    return prefix.bytes != 0 && prefix.bytes == queue->prefix.bytes &&
           memcmp(queue->prefix.data, prefix.data, prefix.bytes) == 0;
}

/* Makes the state refer to this lock. An entry in the queue of another lock is left to expire. */
static void select_lock(struct client_queue *queue, const struct trilith_lock *lock)
{
    if (is_queue_of(queue, lock)) return;
    *queue = (struct client_queue){.shards = queue->shards, .prefix = prefix_of(queue, lock)};
}

static struct client_kv_key entry_key(const struct client_queue *queue, uint64_t lease)
{
    struct client_kv_key key = queue->prefix;
    key.bytes += (size_t)snprintf(key.data + key.bytes, sizeof key.data - key.bytes, "%llu",
                                  (unsigned long long)lease);
    return key;
}

static uint32_t waiter_ttl_s(const struct trilith_lock *lock)
{
    if (lock->ttl_s < WAITER_TTL_S_MIN) return WAITER_TTL_S_MIN;
    return lock->ttl_s < WAITER_TTL_S_MAX ? lock->ttl_s : WAITER_TTL_S_MAX;
}

/* ---- reading ---- */

/* Returns whether the item is an entry of the queue. Other keys with the same prefix, such as the
 * entries of a lock whose key has that prefix, do not end with the id of their own lease. */
static bool is_entry(const struct client_queue *queue, const struct trilith_item *item)
{
    const struct client_kv_key key = entry_key(queue, item->lease);
    return item->lease != 0 && item->key_bytes == key.bytes &&
           memcmp(item->key, key.data, key.bytes) == 0;
}

/* The result of reading the queue. */
struct survey {
    bool has_own_entry;
    uint64_t lease;    /* the lease of the last entry before the client's own; 0 if none */
    uint64_t revision; /* the revision of that entry */
};

static void survey_add(struct survey *survey, const struct client_queue *queue,
                       const struct trilith_item *item)
{
    if (!is_entry(queue, item)) return;
    if (item->lease == queue->lease) {
        survey->has_own_entry = true;
    } else if (item->revision > survey->revision &&
               (queue->lease == 0 || item->revision < queue->revision)) {
        survey->lease = item->lease;
        survey->revision = item->revision;
    }
}

/* Reads all entries. If the client has no entry, all of them count as being before its own. */
static enum trilith_status read_queue(struct trilith_client *client,
                                      const struct trilith_lock *lock, struct survey *out_survey,
                                      struct trilith_response *out_response)
{
    const struct client_queue *queue = client_queue_of(client);
    struct client_kv_key after;
    struct trilith_scan_options options = {.prefix = queue->prefix.data,
                                           .prefix_bytes = queue->prefix.bytes,
                                           .limit = PAGE_ITEMS_MAX,
                                           .keys_only = true,
                                           .independent_pages = true};
    if (queue->shards == CLIENT_SHARDS_PRESENT) {
        options.group = client_tablet_of_key(lock->key, lock->key_bytes);
    }

    *out_survey = (struct survey){};
    for (;;) {
        client_limit_attempts(client, waiter_ttl_s(lock));
        enum trilith_status status = trilith_scan(client, &options, out_response);
        client_limit_attempts(client, 0);
        if (status != TRILITH_OK) return status;

        const struct trilith_page *page = trilith_scan_result(out_response);
        if (page == NULL || page->next_bytes > sizeof after.data) {
            trilith_response_clear(out_response);
            return client_fail(out_response, TRILITH_ERROR, "the response is not a page of keys");
        }
        for (size_t i = 0; i < page->items_count; i++) {
            survey_add(out_survey, queue, &page->items[i]);
        }

        if (page->next == NULL) return TRILITH_OK;
        options.after = memcpy(after.data, page->next, page->next_bytes);
        options.after_bytes = page->next_bytes;
        trilith_response_clear(out_response);
    }
}

enum trilith_status client_queue_find_predecessor(struct trilith_client *client,
                                                  const struct trilith_lock *lock,
                                                  struct client_kv_key *out_key,
                                                  struct trilith_response *out_response)
{
    struct client_queue *queue = client_queue_of(client);
    struct survey survey;
    enum trilith_status status = read_queue(client, lock, &survey, out_response);
    if (status != TRILITH_OK) return status;
    if (!survey.has_own_entry) {
        queue->lease = 0;
        return TRILITH_NOT_FOUND;
    }
    *out_key = entry_key(queue, survey.lease);
    if (survey.lease == 0) out_key->bytes = 0;
    return TRILITH_OK;
}

/* ---- arriving ---- */

bool client_queue_is_usable(struct trilith_client *client, const struct trilith_lock *lock)
{
    return prefix_of(client_queue_of(client), lock).bytes != 0;
}

void client_queue_record_release(struct trilith_client *client, const struct trilith_lock *lock)
{
    if (!client_queue_is_usable(client, lock)) return;
    struct client_queue *queue = client_queue_of(client);
    select_lock(queue, lock);
    queue->handover_end_ms = trilith_lock_clock_ms() + HANDOVER_MS;
}

/* Records whether the cluster has shards, if the response to a request for a lease without a tag
 * shows that, and updates the prefix. */
static void learn_shards(struct client_queue *queue, const struct trilith_lock *lock,
                         const struct trilith_response *response)
{
    if (strcmp(response->code, "sharded") == 0) {
        queue->shards = CLIENT_SHARDS_PRESENT;
    } else if (response->http_status != 0 && response->http_status < 500) {
        queue->shards = CLIENT_SHARDS_ABSENT;
    }
    queue->prefix = prefix_of(queue, lock);
}

bool client_queue_must_yield(struct trilith_client *client, const struct trilith_lock *lock)
{
    struct client_queue *queue = client_queue_of(client);
    if (!is_queue_of(queue, lock)) return false;
    if (queue->lease != 0) return true;
    if (trilith_lock_clock_ms() >= queue->handover_end_ms) return false;

    struct trilith_response response;
    if (queue->shards == CLIENT_SHARDS_UNKNOWN) {
        client_limit_attempts(client, waiter_ttl_s(lock));
        (void)trilith_lease_get(client, 1, NULL, 0, &response); /* any id without a tag */
        client_limit_attempts(client, 0);
        learn_shards(queue, lock, &response);
        trilith_response_clear(&response);
    }
    if (queue->shards == CLIENT_SHARDS_UNKNOWN || queue->prefix.bytes == 0) return false;

    struct survey survey;
    enum trilith_status status = read_queue(client, lock, &survey, &response);
    trilith_response_clear(&response);
    return status == TRILITH_OK && survey.lease != 0;
}

/* ---- the client's entry ---- */

/* Grants a lease for an entry. The lease has a tag once the cluster has demanded that. */
static enum trilith_status grant_lease(struct trilith_client *client, struct client_queue *queue,
                                       const struct trilith_lock *lock,
                                       struct trilith_response *out_response)
{
    uint32_t ttl_s = waiter_ttl_s(lock);
    if (queue->shards != CLIENT_SHARDS_PRESENT) {
        enum trilith_status status = trilith_lease_grant(client, ttl_s, NULL, out_response);
        learn_shards(queue, lock, out_response);
        if (queue->shards != CLIENT_SHARDS_PRESENT || queue->prefix.bytes == 0) return status;
        trilith_response_clear(out_response);
    }
    size_t tag_bytes = 0;
    const char *tag = client_tag_of_key(queue->prefix.data, queue->prefix.bytes, &tag_bytes);
    return trilith_lease_grant_tagged(client, ttl_s, tag, tag_bytes, NULL, out_response);
}

/* Grants the lease if there is none, and otherwise renews it. The next renewal is due after a
 * third of the TTL, when the leader lets renewals share a log commit. */
static enum trilith_status extend_lease(struct trilith_client *client, struct client_queue *queue,
                                        const struct trilith_lock *lock,
                                        struct trilith_response *out_response)
{
    uint32_t ttl_s = waiter_ttl_s(lock);
    uint64_t sent_ms = trilith_lock_clock_ms();
    enum trilith_status status;
    if (queue->lease != 0) {
        status = trilith_lease_renew(client, queue->lease, ttl_s, out_response);
    } else {
        client_limit_attempts(client, ttl_s);
        status = grant_lease(client, queue, lock, out_response);
        client_limit_attempts(client, 0);
        queue->revision = 0;
    }
    if (status != TRILITH_OK) return status;
    queue->lease = out_response->lease;
    queue->renewal_ms = sent_ms + (uint64_t)out_response->ttl_s * 1000u / 3;
    return TRILITH_OK;
}

static enum trilith_status put_entry(struct trilith_client *client, struct client_queue *queue,
                                     const struct trilith_lock *lock,
                                     struct trilith_response *out_response)
{
    char value[sizeof lock->value];
    if (!client_lock_make_value(value, sizeof value)) {
        return client_fail(out_response, TRILITH_ERROR, "cannot get random bytes");
    }
    const struct client_kv_key key = entry_key(queue, queue->lease);
    const struct trilith_write_options options = {
        .content_type = "text/plain", .if_absent = true, .lease = queue->lease};

    client_limit_attempts(client, waiter_ttl_s(lock));
    enum trilith_status status =
        trilith_put(client, key.data, key.bytes, value, strlen(value), &options, out_response);
    client_limit_attempts(client, 0);
    /* The entry exists already if the response to an earlier request was lost. */
    if (status != TRILITH_OK && status != TRILITH_CONDITION_FAILED) return status;
    queue->revision = out_response->revision;
    return TRILITH_OK;
}

enum trilith_status client_queue_stay(struct trilith_client *client,
                                      const struct trilith_lock *lock,
                                      struct trilith_response *out_response)
{
    struct client_queue *queue = client_queue_of(client);
    select_lock(queue, lock);
    *out_response = (struct trilith_response){};
    enum trilith_status status = TRILITH_OK;
    if (queue->lease == 0 || trilith_lock_clock_ms() >= queue->renewal_ms) {
        status = extend_lease(client, queue, lock, out_response);
    }
    if (status == TRILITH_OK && queue->revision == 0) {
        trilith_response_clear(out_response);
        status = put_entry(client, queue, lock, out_response);
    }
    if (status != TRILITH_NOT_FOUND) return status;
    queue->lease = 0;
    /* Any other 404 comes from a server without leases, and would be repeated for ever. */
    return strcmp(out_response->code, "no_lease") == 0 ? TRILITH_NOT_FOUND : TRILITH_ERROR;
}

static bool has_passed(void *context)
{
    return trilith_lock_clock_ms() >= *(const uint64_t *)context;
}

void client_queue_leave(struct trilith_client *client, const struct trilith_lock *lock)
{
    struct client_queue *queue = client_queue_of(client);
    if (!is_queue_of(queue, lock) || queue->lease == 0) return;
    /* The caller's stop function may be the reason for leaving, and would abort the request. */
    uint64_t end_ms = trilith_lock_clock_ms() + LEAVE_MS_MAX;
    struct client_stop stop = client_swap_stop(client, (struct client_stop){has_passed, &end_ms});
    struct trilith_response response;
    client_limit_attempts(client, WAITER_TTL_S_MIN);
    (void)trilith_lease_revoke(client, queue->lease, NULL, &response);
    client_limit_attempts(client, 0);
    trilith_response_clear(&response);
    (void)client_swap_stop(client, stop);
    queue->lease = 0;
}
