/* wait.c - admission control: limits the number and the total size of waiting requests.
 *
 * A tenant that is alone may use all of a limit. While others are active, a tenant takes more only
 * if twice its use is still free, so a single tenant gets a third. Forwarded requests name their
 * tenant, so a leader applies this rule to the requests of all nodes together.
 *
 * Invariants, checked by load_check(): the limits hold, and no bytes are counted without a request.
 */

#include "requests.h"

#define TENANT_ACTIVE_NS 60000000000ull /* the time for which a request makes its tenant active */
#define LOCK_MARGIN_NS 250000000ull     /* the time for a reply after a wait for a lock */

static void load_check(const struct node_load *load, uint32_t count_max)
{
    TL_ASSERT(load->count <= count_max);
    if (load->count == 0) TL_ASSERT(load->bytes == 0);
}

enum tl_err node_admit_request(const struct node *node)
{
    if (node->is_failed || node->is_stopping) return TL_ERR_STOPPING;
    if (node->groups_count == 0) return TL_ERR_STARTING;
    if (node->digests.is_diverged) return TL_ERR_DIVERGED;
    if (node_is_claimed(node)) return TL_ERR_OTHER_CLUSTER;

    /* The first replies from its view tell a sole member whether it is claimed (readiness.c). */
    bool may_be_claimed = node->peers_count == 1 && node->bootstrap.seeds_count > 1 &&
                          !node->readiness.has_checked_view;
    return may_be_claimed ? TL_ERR_STARTING : TL_OK;
}

/* ---- tenants ---- */

static void note_tenant(struct node *node, uint16_t tenant)
{
    struct node_tenants *tenants = &node->requests.tenants;
    if (tenant == 0) return;
    if (tenants->last != tenant && tenants->last != 0)
        tenants->shared_until_ns = tenants->last_ns + TENANT_ACTIVE_NS;
    tenants->last = tenant;
    tenants->last_ns = node->now_ns;
}

bool node_tenant_is_limited(const struct node *node, uint16_t tenant)
{
    return tenant != 0 && node->now_ns < node->requests.tenants.shared_until_ns;
}

bool tenant_exceeds_share(uint64_t own, uint64_t used, uint64_t limit)
{
    return own > 0 && used + 2 * own > limit;
}

/* ---- waiting requests ---- */

uint64_t node_lock_deadline_ns(const struct node *node, uint64_t submitted_ns, uint64_t deadline_ns,
                               uint32_t commits_count)
{
    uint64_t timeout_ns = deadline_ns - TL_MIN(submitted_ns, deadline_ns);
    /* In an overloaded queue every request gets its lock at the last moment, and must still be able
     * to complete. The way to a leader and back takes at most as long as a commit. */
    uint64_t work_ns = TL_MIN(2 * node->health.proposal_ns * commits_count, timeout_ns / 2);
    return deadline_ns - TL_MAX(work_ns, TL_MIN(timeout_ns / 8, LOCK_MARGIN_NS));
}

static void add_request(struct node *node, raft_group group, uint16_t tenant, size_t bytes)
{
    struct node_load *load = group == 0 ? &node->requests.admin : &node->requests.clients;
    node_load_add(load, bytes);
    node_load_add(&node->requests.shares[group], bytes);
    node_load_add(&node->requests.tenants.loads[tenant], bytes);
    load_check(load, group == 0 ? NODE_ADMIN_REQUESTS_MAX : NODE_REQUESTS_MAX);
}

bool node_begin_request(struct node *node, raft_group group, uint16_t tenant, size_t bytes)
{
    TL_ASSERT(group < TL_COUNT_OF(node->requests.shares));
    TL_ASSERT(tenant < TENANTS_COUNT);
    note_tenant(node, tenant);

    const struct node_load *load = group == 0 ? &node->requests.admin : &node->requests.clients;
    const struct node_load *share = &node->requests.shares[group];
    uint32_t count_max = group == 0 ? NODE_ADMIN_REQUESTS_MAX : NODE_REQUESTS_MAX;
    size_t bytes_max = group == 0 ? NODE_ADMIN_REQUEST_BYTES_MAX
                                  : (size_t)node_limit(node, NODE_REQUEST_BYTES_MAX);
    if (load->count == count_max || (bytes > 0 && load->bytes + bytes > bytes_max)) return false;

    const struct node_load *own = &node->requests.tenants.loads[tenant];
    if (group != 0 && node_tenant_is_limited(node, tenant) &&
        (tenant_exceeds_share(own->count, load->count, count_max) ||
         (bytes > 0 && tenant_exceeds_share(own->bytes, load->bytes, bytes_max)))) {
        return false;
    }

    /* A tablet gets no more than is left for the others, so that tablets whose requests wait for
     * locks cannot take everything. */
    if (group != 0 && node_is_sharded(node) &&
        (share->count >= count_max - load->count ||
         (bytes > 0 && share->bytes > bytes_max - load->bytes))) {
        return false;
    }

    add_request(node, group, tenant, bytes);
    return true;
}

bool node_has_spare_places(const struct node *node, raft_group group, uint16_t tenant)
{
    const struct node_requests *requests = &node->requests;
    const uint32_t count_max = NODE_REQUESTS_MAX / 4 * 3;
    uint32_t count = requests->clients.count;
    if (node_tenant_is_limited(node, tenant) &&
        tenant_exceeds_share(requests->tenants.loads[tenant].count, count, count_max)) {
        return false;
    }
    return count + (node_is_sharded(node) ? requests->shares[group].count : 0) <= count_max;
}

void node_continue_request(struct node *node, raft_group group, uint16_t tenant)
{
    add_request(node, group, tenant, 0);
}

void node_end_request(struct node *node, raft_group group, uint16_t tenant, size_t bytes)
{
    struct node_load *load = group == 0 ? &node->requests.admin : &node->requests.clients;
    node_load_remove(load, bytes);
    node_load_remove(&node->requests.shares[group], bytes);
    node_load_remove(&node->requests.tenants.loads[tenant], bytes);
    load_check(load, group == 0 ? NODE_ADMIN_REQUESTS_MAX : NODE_REQUESTS_MAX);
}

void node_expire_requests(struct node *node)
{
    TL_ASSERT(!node->is_failed);
    if (node->now_ns < node->requests.check_ns) return;
    uint64_t check_ns = NODE_NEVER;
    for (uint32_t i = 0; i < node->routes_count; i++) {
        node_group_expire_writes(node->groups[i], &check_ns);
        node_group_expire_reads(node->groups[i], &check_ns);
    }
    node->requests.check_ns = check_ns;
    node_deliver_writes(node);
    node_deliver_reads(node);
}
