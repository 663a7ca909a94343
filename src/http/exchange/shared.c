/* shared.c - what the exchanges of a server share: the clock, the readers, the loop. */

#include "exchange.h"

#include "trilith/wire/formats.h"

uint64_t http_clock_ms(void)
{
    return clock_wall_ns() / 1000000u;
}

bool http_family_uses_keys(enum http_family family)
{
    return family == FAMILY_KV || family == FAMILY_SCAN || family == FAMILY_TXN ||
           family == FAMILY_WATCH || family == FAMILY_CHECKPOINTS || family == FAMILY_LEASES ||
           family == FAMILY_KEYS || family == FAMILY_KEY_VALUE_STORE || family == FAMILY_KVS ||
           family == FAMILY_ETCD || family == FAMILY_VERSIONS;
}

struct view_reader *http_server_reader(struct http_server *server, raft_group group)
{
    TL_ASSERT(group < NODE_GROUPS_MAX);
    struct view_reader **reader = &server->readers[group];
    if (*reader != NULL) return *reader;
    struct views *views = node_views(server->node, group);
    if (views == NULL) return NULL;
    if (view_reader_create(views, reader) != TL_OK) {
        *reader = NULL; /* no reader slot is free, so this read fails; the next one retries */
    }
    return *reader;
}

void http_server_forget_readers(struct http_server *server)
{
    if (!server->has_mode || !server->is_sharded) return;
    for (raft_group group = 0; group < TL_COUNT_OF(server->readers); group++) {
        if (server->readers[group] == NULL || node_views(server->node, group) != NULL) continue;
        view_reader_destroy(TL_TAKE(&server->readers[group]));
    }
}

/* The mode is read only once, because a cluster never changes it. */
bool http_has_cluster(struct http_server *server)
{
    if (server->has_mode) return true;
    struct node_status status;
    node_get_status(server->node, &status);
    server->has_mode = status.groups_count > 0;
    server->is_sharded = server->has_mode && status.is_sharded;
    server->cluster_number = store_id_raft(&status.cluster_id);
    raft_id_format(server->cluster_number, server->cluster_text);
    return server->has_mode;
}

bool http_is_sharded(struct http_server *server)
{
    return http_has_cluster(server) && server->is_sharded;
}

uint32_t http_data_groups_count(struct http_server *server)
{
    return http_is_sharded(server) ? TABLETS_COUNT : 1;
}

bool http_has_format_9(const struct http_server *server)
{
    return node_formats(server->node) >= FORMATS_AUTHORS;
}

enum deletion_extent http_atomic_extent(const struct http_server *server)
{
    return node_formats(server->node) >= FORMATS_LARGE_DELETIONS ? DELETION_LARGE : DELETION_WHOLE;
}

static void on_busy(uv_idle_t *handle)
{
    (void)handle; /* an active idle handle is enough to keep the loop from sleeping */
}

void http_server_stay_awake(struct http_server *server)
{
    int err = uv_idle_start(&server->busy, on_busy);
    TL_ASSERT(err == 0);
}
