/* full.c - fills the file systems or LMDB maps of one machine or of all, and frees them later.
 *
 *   near   All machines have less free space than the reserve. Writes are refused as not executed,
 *          and no process exits.
 *   full   Almost no space is left. A write that cannot be refused ends its process (exit code 4),
 *          which is restarted when there is free space.
 *   maps   The map of the log or of the tables has reached its limit. New writes are refused, and
 *          writes in progress use the headroom.
 */

#include "sim_internal.h"

#include <inttypes.h>

/* The time until a leader has detected a change of its free space, which it checks every second. */
#define SEEN_NS (1500 * SIM_MS)
#define LENGTH_MIN_NS (2 * SIM_S)

static bool is_low(const struct sim *sim, const struct sim_node *node)
{
    const struct mem_disk *disk = node->disk;
    if (sim->full.is_of_maps) return disk->log_map_bytes > 0 || disk->table_map_bytes > 0;
    return mem_disk_free_bytes(node->disk) < sim->swarm.free_bytes_min;
}

/* Returns whether the Raft logs fit into half of the space that a node reserves in its LMDB map.
 * With larger logs, a full map would end the process before the node could refuse writes. */
static bool has_headroom(const struct mem_disk *disk)
{
    uint64_t bytes = 0;
    for (uint32_t g = 0; g < MEM_DISK_GROUPS_MAX; g++) bytes += disk->logs[g].used_bytes;
    return bytes < SIM_MAP_HEADROOM_BYTES / 2;
}

/* Makes an LMDB map appear full, in such a way that deletions do not free any space. */
static void fill_map(struct sim *sim, struct sim_node *node)
{
    bool is_log = prng_chance(&sim->more_random, 300000) && has_headroom(node->disk);
    if (is_log) {
        node->disk->log_map_bytes = SIM_MAP_BYTES;
    } else {
        node->disk->table_map_bytes = SIM_MAP_BYTES;
    }
    for (uint32_t i = 0; i < node->disk->tables_count; i++) {
        uint64_t bytes = mem_table_bytes(&node->disk->tables[i]);
        sim->full.table_bytes = TL_MAX(sim->full.table_bytes, bytes);
    }
    sim_trace(sim, "the map of n%u's %s is full", node->number, is_log ? "log" : "tables");
}

static void fill(struct sim *sim, struct sim_node *node, uint64_t left_bytes)
{
    mem_disk_fill(node->disk, left_bytes);
    sim_trace(sim, "the file system of n%u has %" PRIu64 " bytes left", node->number, left_bytes);
}

static uint64_t draw_left(struct sim *sim)
{
    uint64_t min = sim->swarm.free_bytes_min;
    if (sim->swarm.is_punctual) return prng_between(&sim->more_random, min / 2, min - 1);
    if (sim->full.is_near) return prng_between(&sim->more_random, min / 4, min - 1);
    return prng_below(&sim->more_random, 20000);
}

void full_inject(struct sim *sim, struct sim_node *node)
{
    struct sim_full *full = &sim->full;
    if (full->is_active) return;
    *full = (struct sim_full){.is_active = true, .number = full->number + 1};
    full->is_of_maps = prng_chance(&sim->more_random, 300000) && !sim->swarm.is_punctual;
    full->is_near =
        full->is_of_maps || prng_chance(&sim->more_random, 600000) || sim->swarm.is_punctual;
    bool is_of_all = full->is_near || prng_chance(&sim->more_random, 200000);
    if (full->is_of_maps) is_of_all = prng_chance(&sim->more_random, 600000);
    for (uint32_t i = 0; i < sim->swarm.nodes_count; i++) {
        if (!is_of_all && i != node->number) continue;
        if (full->is_of_maps) {
            fill_map(sim, &sim->nodes[i]);
        } else {
            fill(sim, &sim->nodes[i], draw_left(sim));
        }
    }
    full->since_ns = is_of_all ? sim->now_ns : 0;
    sim->result->counters.maps_full += full->is_of_maps;
    sim->result->counters.disks_near_full += full->is_near && !full->is_of_maps;
    sim->result->counters.disks_full += !full->is_near;
    struct sim_event event = {.kind = EVENT_SPACE, .node = SIM_WORLD, .a = full->number};
    uint64_t length = sim_exponential(&sim->more_random, LENGTH_MIN_NS);
    sim_push(sim, sim->now_ns + LENGTH_MIN_NS + length, &event);
}

static void end(struct sim *sim)
{
    if (sim->full.is_active) sim_trace(sim, "there is free space again");
    sim->full.is_active = false;
    sim->full.ended_ns = sim->now_ns;
    for (uint32_t i = 0; i < sim->stores_count; i++) {
        struct mem_disk *disk = sim->stores[i].disk;
        disk->size_bytes = disk->log_map_bytes = disk->table_map_bytes = 0;
    }
}

void full_on_event(struct sim *sim, const struct sim_event *event)
{
    if (event->a == sim->full.number) end(sim);
}

void full_calm(struct sim *sim)
{
    end(sim);
}

static enum tl_err stop(struct sim *sim, struct sim_node *node, enum tl_err err)
{
    if (err != TL_OK) full_on_stopped(sim, node);
    return err;
}

static uint64_t batch_bytes(const struct node_log_batch *batch)
{
    uint64_t bytes = 0;
    for (; batch != NULL; batch = batch->next) {
        for (uint32_t i = 0; i < batch->ops_count; i++) {
            for (uint32_t k = 0; k < batch->ops[i].entries_count; k++) {
                bytes += batch->ops[i].entries[k]->count;
            }
        }
    }
    return bytes;
}

static enum tl_err check_space(struct sim_node *node, uint64_t map_bytes, uint64_t bytes)
{
    if (!mem_disk_has_space(node->disk, bytes)) return TL_ERR_NO_SPACE;
    bool is_in_map = map_bytes + bytes <= SIM_MAP_BYTES + SIM_MAP_HEADROOM_BYTES;
    return is_in_map ? TL_OK : TL_ERR_MAP_FULL;
}

enum tl_err full_stops_log(struct sim *sim, struct sim_node *node,
                           const struct node_log_batch *batch)
{
    uint64_t map_bytes = log_store_used_bytes(node_log_store(node->node));
    return stop(sim, node, check_space(node, map_bytes, batch_bytes(batch)));
}

enum tl_err full_stops_flush(struct sim *sim, struct sim_node *node)
{
    uint64_t map_bytes = table_data_bytes(node->flush->table);
    /* The rows from before the fault are within the limit, and so take none of the headroom. */
    map_bytes -= TL_MIN(map_bytes, sim->full.table_bytes);
    return stop(sim, node, check_space(node, map_bytes, memtable_bytes(node->flush->memtable)));
}

void full_on_stopped(struct sim *sim, struct sim_node *node)
{
    sim->result->counters.ends_by_full_disks++;
    sim_trace(sim, "the file system of n%u is full", node->number);
    if (!sim->full.is_near) return;
    sim_fail(sim, "[51] node %u ends for want of space, which all have had a reserve of",
             node->number);
}

/* Returns whether every node must have detected that its disk has free space again. Until then,
 * leadership may still move for lack of space. */
bool full_is_over(const struct sim *sim)
{
    return sim->swarm.full_weight == 0 || sim->now_ns >= sim->full.ended_ns + 2 * SEEN_NS;
}

/* Fills the disk or an LMDB map of the data group's leader in an idle cluster. Returns the leader,
 * or NULL if no other node could lead. */
struct sim_node *full_fill_leader(struct sim *sim)
{
    for (uint32_t i = 0; i < sim->swarm.nodes_count; i++) {
        struct sim_node *node = &sim->nodes[i];
        struct node_group_status status;
        if (!node->is_wanted || !host_has(node, NODE_DATA_GROUP)) continue;
        node_get_group_status(node->node, NODE_DATA_GROUP, &status);
        if (status.raft.role != RAFT_LEADER || status.raft.conf.voters_count < 3) continue;
        sim->full.number++; /* cancels the scheduled end of the previous period of full disks */
        if (prng_chance(&sim->more_random, 500000)) {
            fill_map(sim, node);
        } else {
            fill(sim, node, sim->swarm.free_bytes_min / 2);
        }
        sim->result->counters.leaders_filled++;
        return node;
    }
    return NULL;
}

/* Checks that a write which adds no data, such as a lease renewal, was not refused for lack of
 * space. Applies only to runs whose disks always keep enough space for such writes. */
void full_judge_shrinking(struct sim *sim, enum command_type type, enum tl_err err)
{
    if (!sim->swarm.is_punctual) return;
    bool is_renewal = type == COMMAND_TOUCH || type == COMMAND_RENEW;
    sim->result->counters.renewals_on_full_disks +=
        is_renewal && err == TL_OK && sim->full.is_active;
    if (err != TL_ERR_NO_SPACE) return;
    sim_fail(sim, "[100] a command of type %d, which needs no space, is refused for lack of it",
             (int)type);
}

/* Fails the run if a write was executed although all disks were full. Ignores writes that began
 * before every node must have detected the lack of space. */
void full_judge_write(struct sim *sim, const struct attempt *attempt)
{
    const struct sim_full *full = &sim->full;
    if (!full->is_active || full->since_ns == 0) return;
    if (attempt->begun_ns < full->since_ns + SEEN_NS) return;
    for (uint32_t i = 0; i < sim->swarm.nodes_count; i++) {
        if (!is_low(sim, &sim->nodes[i])) return;
    }
    sim_fail(sim, "[52] a write is executed that no node has space for");
}
