/* reading.c - executes a client's read through a view_reader, as the HTTP layer does. A flush may
 * run between the steps of view_begin(), as it can on the flusher's thread. */

#include "sim_internal.h"

#include "trilith/store/scan.h"

/* The simulation and the node that are beginning a read, during which a flush may be injected; NULL
 * at other times. */
static struct sim *meeting_sim;
static struct sim_node *meeting_node;

/* May complete a flush in the middle of view_begin(). A reader on another thread can also race with
 * the event loop's handling of that flush; a reader on the event loop cannot. */
static void on_view_begin_step(int step)
{
    (void)step;
    struct sim *sim = meeting_sim;
    struct sim_node *node = TL_TAKE(&meeting_node);
    if (node == NULL) return;
    if (prng_chance(&sim->work_random, 250000)) {
        host_run_flush_now(sim, node, !sim->swarm.reads_are_inline);
    }
    meeting_node = node;
}

/* Reads the key's value from a tentative write, which the node has accepted without a quorum.
 * Returns false if no such write supersedes the stored row. */
static bool read_kept(const struct sim_node *node, struct bytes key, const struct row_header *row,
                      struct judgement *judgement, uint32_t i)
{
    const struct outbox_entry *kept = node_tentative(node->node, judgement->is_causal, key, row);
    if (kept == NULL) return false;
    judgement->is_kept = judgement->is_causal;
    if (kept->command.type == COMMAND_PUT) judgement->values[i] = buf_copy(kept->command.value);
    return true;
}

static enum tl_err read_key(const struct sim *sim, const struct sim_node *node,
                            struct view_reader *reader, struct judgement *judgement, uint32_t i)
{
    uint8_t key[1 + KEY_BYTES_MAX];
    key[0] = ENV_KEY_ROW;
    size_t count = 1 + workload_key(sim, judgement->keys[i], key + 1);
    struct bytes row;
    struct tl_fault fault;
    enum tl_err err = view_get(reader, bytes_make(key, count), &row, &fault);
    struct bytes user_key = bytes_make(key + 1, count - 1);
    if (err == TL_ERR_NOT_FOUND) {
        (void)read_kept(node, user_key, NULL, judgement, i);
        return TL_OK;
    }
    if (err != TL_OK) return err;
    struct row_header *header = &judgement->headers[i];
    err = row_decode(row, true, header);
    if (err != TL_OK) return err;
    if (read_kept(node, user_key, header, judgement, i)) return TL_OK;
    if (!row_value_is_valid(row, header)) return TL_ERR_CORRUPT;
    judgement->values[i] = buf_copy(row_value(row, header));
    return TL_OK;
}

static void on_scan_row(void *context, struct bytes key, const struct row_header *header,
                        struct bytes value)
{
    struct judgement *judgement = context;
    uint32_t i = judgement->keys_count++;
    TL_ASSERT(i < SIM_KEYS_MAX);
    judgement->keys[i] = (uint8_t)(key.data[key.count - 1] - '0');
    judgement->headers[i] = *header;
    judgement->values[i] = buf_copy(value);
}

static enum tl_err read_scan(const struct sim *sim, struct view_reader *reader,
                             struct judgement *judgement)
{
    const struct sim_scan *scan = &judgement->scan;
    uint8_t buffers[2][KEY_BYTES_MAX];
    struct scan_page page = {.rows_max = scan->rows_max,
                             .bytes_max = SIZE_MAX,
                             .range.is_reverse = scan->is_reverse,
                             .on_row = on_scan_row,
                             .context = judgement};
    if (scan->has_start) {
        page.range.start = bytes_make(buffers[0], workload_key(sim, scan->start, buffers[0]));
    }
    if (scan->has_end) {
        page.range.end = bytes_make(buffers[1], workload_key(sim, scan->end, buffers[1]));
    }
    struct tl_fault fault;
    judgement->keys_count = 0;
    enum tl_err err = scan_run(reader, &page, &fault);
    judgement->is_last_page = page.is_last;
    return err;
}

static enum tl_err read_keys(struct sim *sim, struct sim_node *node, struct judgement *judgement)
{
    struct tl_fault fault;
    struct view_reader *reader = node->readers[judgement->group];
    meeting_sim = sim;
    meeting_node = node;
    view_begin_hook = on_view_begin_step;
    enum tl_err err = view_begin(reader, &judgement->applied, &fault);
    view_begin_hook = NULL;
    uint32_t keys_count = judgement->scan.is_scan ? 0 : judgement->keys_count;
    for (uint32_t i = 0; i < keys_count && err == TL_OK; i++) {
        err = read_key(sim, node, reader, judgement, i);
    }
    if (judgement->scan.is_scan && err == TL_OK) err = read_scan(sim, reader, judgement);
    view_end(reader);
    return err;
}

bool reading_read(struct sim *sim, struct sim_node *node, struct judgement *judgement)
{
    raft_group group = judgement->group;
    if (!host_has(node, group)) return false;
    if (node->readers[group] == NULL) {
        struct views *views = node_views(node->node, group);
        enum tl_err err = view_reader_create(views, &node->readers[group]);
        TL_ASSERT(err == TL_OK);
    }
    enum tl_err err = read_keys(sim, node, judgement);
    if (err != TL_OK && mem_disk_has_damage(node->disk)) {
        const struct tl_fault fault = {
            .group = group, .reason = "a client's read has failed", .is_confined = true};
        node_report_read_error(node->node, group, err, &fault);
        return false;
    }
    if (err != TL_OK) {
        sim_fail(sim, "a read of node %u: %s", node->number, tl_err_text(err));
        return false;
    }
    sim->result->counters.reads_kept += judgement->is_kept;
    judgement->is_of_altered = node->disk->is_altered;
    judgement->result.time_us = node_applied_time_us(node->node, group);
    return true;
}
