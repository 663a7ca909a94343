/* prefetch.c - lets other threads read a table's pages before the loop thread needs them.
 *
 * A request waits in a queue (state QUEUED) until a job is free at the end of a turn, and is then
 * part of that job (RUNNING). A job takes many requests, because their disk reads then overlap.
 * Scans have a queue of their own and cannot occupy all jobs, so that lookups do not wait for them.
 *
 * A node learns that its cache is cold only from a miss. Until then the loop thread risks a disk
 * read for each lookup of a step that it cannot interrupt, so a large step is prefetched anyway.
 * That adds half to the cost of a transaction. A larger risk is therefore accepted if all tables
 * fit easily into the cache, and a job has just found it warm. An eviction under load then delays
 * one step, and an eviction during a pause delays none.
 *
 * If a job does not end, the disk has probably failed. Requests then proceed without a prefetch.
 * That blocks the loop thread on the same disk, so that the other members replace this node as
 * their leader.
 */

#include "host.h"

#define SCAN_JOBS_MAX 2u
#define JOB_SCANS_MAX 16u
#define JOB_TASKS_MAX 512u /* the number of keys after which a job takes no further request */
#define JOB_STUCK_NS 10000000000ull
#define DIRECT_LOOKUPS_MAX 8u
#define WARM_DIRECT_LOOKUPS_MAX 128u /* about 0.1 s of reads from a network disk */
#define WARM_NS 100000000ull         /* the time for which a job shows that the cache is warm */

enum prefetch_state { PREFETCH_IDLE = 0, PREFETCH_QUEUED, PREFETCH_RUNNING, PREFETCH_DONE };

TL_LIST_DEFINE(prefetch_list, node_prefetch);

uint64_t node_prefetches_deadline(const struct node *node)
{
    uint64_t deadline_ns = NODE_NEVER;
    for (uint32_t i = 0; i < NODE_PREFETCH_JOBS_MAX; i++) {
        const struct prefetch_slot *slot = &node->prefetches.slots[i];
        if (slot->job.prefetch != NULL) deadline_ns = TL_MIN(deadline_ns, slot->stuck_ns);
    }
    return node->prefetches.is_stuck ? NODE_NEVER : deadline_ns;
}

bool node_is_cold(struct node *node)
{
    return node->io.prefetch != NULL && node->io.is_cold(node->io.context);
}

static bool tables_fit_cache(const struct node *node)
{
    uint64_t bytes = 0;
    for (uint32_t i = 0; i < node->groups_count; i++)
        bytes += table_data_bytes(node->groups[i]->storage.table);
    return bytes <= node->options.page_cache_bytes / 2;
}

/* Records what a job has shown about the cache. A small job, such as that of a tick, proves too
 * little to count as warm. */
static void note_warmth(struct node *node, const struct prefetch *prefetch)
{
    if (node_is_cold(node)) {
        node->prefetches.warm_until_ns = 0;
    } else if (prefetch_count(prefetch) > DIRECT_LOOKUPS_MAX && tables_fit_cache(node)) {
        node->prefetches.warm_until_ns = node->now_ns + WARM_NS;
    }
}

uint32_t node_direct_lookups_max(struct node *node)
{
    if (node_is_cold(node)) return 0;
    bool is_warm = node->now_ns < node->prefetches.warm_until_ns;
    return is_warm ? WARM_DIRECT_LOOKUPS_MAX : DIRECT_LOOKUPS_MAX;
}

static void move(struct node_prefetch *request, enum prefetch_state state,
                 struct prefetch_list *list)
{
    if (node_prefetch_is_waiting(request)) prefetch_list_remove(request->list, request);
    request->state = state;
    request->list = list;
    if (list != NULL) prefetch_list_push(list, request);
}

static void enqueue(struct node *node, struct node_prefetch *request)
{
    struct node_prefetches *prefetches = &node->prefetches;
    move(request, PREFETCH_QUEUED, request->is_scan ? &prefetches->scans : &prefetches->lookups);
}

bool node_prefetch_begin(struct node *node, struct node_prefetch *request)
{
    TL_ASSERT(!node_prefetch_is_waiting(request));
    if (request->state == PREFETCH_DONE) {
        request->state = PREFETCH_IDLE;
        return false;
    }
    request->units_count = 1;
    request->items_max = PREFETCH_UNLIMITED;
    if (node->io.prefetch == NULL || node->prefetches.is_stuck) return false;
    if (request->group == 0) return false; /* the metadata has only a few rows */
    if (!request->is_required && !node_is_cold(node)) return false;
    enqueue(node, request);
    node->metrics.prefetch_queue_depth++;
    return true;
}

bool node_prefetch_is_waiting(const struct node_prefetch *request)
{
    return request->state == PREFETCH_QUEUED || request->state == PREFETCH_RUNNING;
}

void node_prefetch_cancel(struct node *node, struct node_prefetch *request)
{
    if (node_prefetch_is_waiting(request)) node->metrics.prefetch_queue_depth--;
    move(request, PREFETCH_IDLE, NULL);
}

static void finish(struct node *node, struct node_prefetch *request)
{
    node_prefetch_cancel(node, request);
    request->state = PREFETCH_DONE;
    request->on_done(request);
}

static void finish_all(struct node *node, struct prefetch_list *list)
{
    while (list->first != NULL && !node->is_failed) finish(node, list->first);
}

/* Sets the results of the requests of a job that is done, and requeues the deferred requests. */
static void collect_results(struct node *node, struct prefetch_slot *slot)
{
    const struct prefetch *prefetch = slot->job.prefetch;
    struct node_prefetch *next = NULL;
    for (struct node_prefetch *request = slot->requests.first; request != NULL; request = next) {
        next = request->next;
        uint32_t count = 0;
        while (count < request->units_count &&
               !prefetch_is_deferred(prefetch, request->first_unit + count)) {
            count++;
        }
        request->units_count = TL_MAX(count, 1u);
        request->items_max = prefetch_items_count(prefetch, request->first_unit);
        if (count == 0) enqueue(node, request);
    }
}

void node_prefetches_deliver(struct node *node)
{
    struct node_prefetches *prefetches = &node->prefetches;
    prefetches->is_stuck = false;
    for (uint32_t i = 0; i < NODE_PREFETCH_JOBS_MAX; i++) {
        struct prefetch_slot *slot = &prefetches->slots[i];
        if (slot->job.prefetch == NULL) continue;
        if (!slot->is_done) {
            prefetches->is_stuck = prefetches->is_stuck || node->now_ns >= slot->stuck_ns;
            continue;
        }

        note_warmth(node, slot->job.prefetch);
        collect_results(node, slot);
        finish_all(node, &slot->requests);
        prefetch_destroy(TL_TAKE(&slot->job.prefetch));
    }

    /* A stuck job may never end, so the waiting requests then proceed without their prefetch. */
    if (!prefetches->is_stuck) return;
    for (uint32_t i = 0; i < NODE_PREFETCH_JOBS_MAX; i++)
        finish_all(node, &prefetches->slots[i].requests);
    finish_all(node, &prefetches->lookups);
    finish_all(node, &prefetches->scans);
}

/* Moves a request into a job. If its replica cannot be read, the request adds nothing to the job,
 * and its owner finds the reason later. */
static void add_request(struct node *node, struct prefetch_slot *slot,
                        struct node_prefetch *request)
{
    struct prefetch *prefetch = slot->job.prefetch;
    const struct node_group *group = node_find_group(node, request->group);
    request->first_unit = prefetch_begin_unit(prefetch);
    if (group != NULL && !group->replica.is_muted && node_group_is_readable(group) &&
        prefetch_select(prefetch, group->storage.views)) {
        request->describe(request, prefetch);
    }
    request->units_count = prefetch_units_count(prefetch) - request->first_unit;
    move(request, PREFETCH_RUNNING, &slot->requests);
}

static void submit(struct node *node, uint32_t number, bool has_scans)
{
    struct prefetch_slot *slot = &node->prefetches.slots[number];
    const struct prefetch_list *queue =
        has_scans ? &node->prefetches.scans : &node->prefetches.lookups;
    *slot = (struct prefetch_slot){.job = {.number = number, .prefetch = prefetch_create()},
                                   .has_scans = has_scans,
                                   .stuck_ns = node->now_ns + JOB_STUCK_NS};
    uint32_t tasks_max = has_scans ? JOB_SCANS_MAX : JOB_TASKS_MAX;
    while (queue->first != NULL && prefetch_count(slot->job.prefetch) < tasks_max)
        add_request(node, slot, queue->first);
    node->metrics.prefetch_jobs_count++;
    node->io.prefetch(node->io.context, &slot->job);
}

void node_prefetches_submit(struct node *node)
{
    const struct node_prefetches *prefetches = &node->prefetches;
    if (prefetches->lookups.first == NULL && prefetches->scans.first == NULL) return;
    uint32_t scan_jobs_count = 0;
    for (uint32_t i = 0; i < NODE_PREFETCH_JOBS_MAX; i++) {
        const struct prefetch_slot *slot = &prefetches->slots[i];
        scan_jobs_count += slot->job.prefetch != NULL && slot->has_scans;
    }
    for (uint32_t i = 0; i < NODE_PREFETCH_JOBS_MAX; i++) {
        if (prefetches->slots[i].job.prefetch != NULL) continue;
        bool has_scans = prefetches->scans.first != NULL && scan_jobs_count < SCAN_JOBS_MAX;
        if (!has_scans && prefetches->lookups.first == NULL) return;
        scan_jobs_count += has_scans;
        submit(node, i, has_scans);
    }
}

void node_prefetches_close(struct node *node)
{
    for (uint32_t i = 0; i < NODE_PREFETCH_JOBS_MAX; i++)
        prefetch_destroy(TL_TAKE(&node->prefetches.slots[i].job.prefetch));
}

void node_on_prefetch_done(struct node *node, struct node_prefetch_job *job)
{
    TL_ASSERT(job == &node->prefetches.slots[job->number].job);
    node->prefetches.slots[job->number].is_done = true;
}
