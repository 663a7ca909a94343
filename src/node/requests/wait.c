/* wait.c - admission control: limits the number and the total size of waiting requests.
 *
 * Invariants, checked by load_check(): the limits hold, and no bytes are counted without a request.
 */

#include "requests.h"

static void load_check(const struct node_load *load, uint32_t count_max)
{
    TL_ASSERT(load->count <= count_max);
    if (load->count == 0) TL_ASSERT(load->bytes == 0);
}

enum tl_err node_admit_request(const struct node *node)
{
    if (node->is_failed || node->is_draining) return TL_ERR_STOPPING;
    if (node->groups_count == 0) return TL_ERR_STARTING;
    if (node->digests.is_diverged) return TL_ERR_DIVERGED;
    return node_is_claimed(node) ? TL_ERR_OTHER_CLUSTER : TL_OK;
}

static void add_request(struct node *node, raft_group group, size_t bytes)
{
    struct node_load *load = group == 0 ? &node->requests.admin : &node->requests.clients;
    load->count++;
    load->bytes += bytes;
    load_check(load, group == 0 ? NODE_ADMIN_REQUESTS_MAX : NODE_REQUESTS_MAX);
    node->requests.shares[group].count++;
    node->requests.shares[group].bytes += bytes;
}

bool node_begin_request(struct node *node, raft_group group, size_t bytes)
{
    TL_ASSERT(group < TL_COUNT_OF(node->requests.shares));
    const struct node_load *load = group == 0 ? &node->requests.admin : &node->requests.clients;
    const struct node_load *share = &node->requests.shares[group];
    uint32_t count_max = group == 0 ? NODE_ADMIN_REQUESTS_MAX : NODE_REQUESTS_MAX;
    size_t bytes_max = group == 0 ? NODE_ADMIN_REQUEST_BYTES_MAX
                                  : (size_t)node_limit(node, NODE_REQUEST_BYTES_MAX);
    if (load->count == count_max || (bytes > 0 && load->bytes + bytes > bytes_max)) return false;
    /* A tablet gets no more than is left for the others, so that tablets whose requests wait for
     * locks cannot take everything. */
    if (group != 0 && node_is_sharded(node) &&
        (share->count >= count_max - load->count ||
         (bytes > 0 && share->bytes > bytes_max - load->bytes))) {
        return false;
    }
    add_request(node, group, bytes);
    return true;
}

void node_continue_request(struct node *node, raft_group group)
{
    add_request(node, group, 0);
}

void node_end_request(struct node *node, raft_group group, size_t bytes)
{
    struct node_load *load = group == 0 ? &node->requests.admin : &node->requests.clients;
    TL_ASSERT(load->count > 0);
    TL_ASSERT(load->bytes >= bytes);
    load->count--;
    load->bytes -= bytes;
    node->requests.shares[group].count--;
    node->requests.shares[group].bytes -= bytes;
    load_check(load, group == 0 ? NODE_ADMIN_REQUESTS_MAX : NODE_REQUESTS_MAX);
}
