/* checkpoint.c - finds a consistent state of all tablets.
 *
 * A request for a checkpoint is a COMMAND_HOLD for group 0. The leader of that group does not
 * propose the command, but serves it here, so that requests share checkpoints and these are spaced.
 *
 *   HOLDING    Each tablet gets a HOLD. If it has intents, a linearizable read then waits for their
 *              end. A held tablet accepts no new intents, and no writes.
 *   RELEASING  Each tablet gets a RELEASE, whose result has its revision.
 *
 * If each RELEASE finds its hold, then all tablets were held and without intents at the end of
 * HOLDING, and the revisions are those of that moment. That needs these rules:
 *   P1  each checkpoint has a new id, and its HOLDs are not repeated, because a second HOLD could
 *       hide that the first had ended
 *   P2  no RELEASE is sent before HOLDING has ended in all tablets
 */

#include "fetch.h"

#include "trilith/base/alloc.h"

#define HELD_SHARE 20u /* tablets are held for at most this fraction of the time */
#define RELEASE_TIMEOUT_NS 1000000000ull

struct held_tablet {
    struct checkpoint_run *run;
    struct node_write write;
    struct node_fetch fetch;
    bool may_be_held;
};

struct checkpoint_run {
    struct node *node;
    uint64_t id;
    uint64_t began_ns;
    bool is_releasing;
    uint64_t limit_ns;      /* the time for which the tablets may be held */
    enum tl_err err;        /* the reason why the checkpoint has failed, or TL_OK */
    uint32_t pending_count; /* the commands and reads that are under way */
    struct checkpoint checkpoint;
    struct held_tablet tablets[TABLETS_COUNT];
};

/* ---- one checkpoint ---- */

static void end_step(struct checkpoint_run *run, enum tl_err err)
{
    if (run->err == TL_OK || err == TL_ERR_NO_SPACE) run->err = err;
    run->node->requests.has_new |= --run->pending_count == 0;
}

static void on_drained(struct node_fetch *fetch, enum tl_err err, const struct fetch_result *result)
{
    (void)result;
    end_step(TL_CONTAINER_OF(fetch, struct held_tablet, fetch)->run,
             err == TL_OK || err == TL_ERR_LOCKED ? err : TL_ERR_TIMEOUT);
}

static void on_held(struct node_write *write, enum tl_err err, const struct kv_result *result)
{
    struct held_tablet *tablet = TL_CONTAINER_OF(write, struct held_tablet, write);
    tablet->may_be_held = err == TL_OK || err == TL_ERR_UNKNOWN;
    if (err == TL_OK && result->intents_count > 0) {
        tablet->fetch = (struct node_fetch){.query = {.kind = FETCH_COUNT, .group = write->group},
                                            .deadline_ns = write->deadline_ns,
                                            .on_done = on_drained};
        err = node_fetch(tablet->run->node, &tablet->fetch);
        if (err == TL_OK) return;
    }
    end_step(tablet->run, err == TL_OK || err == TL_ERR_NO_SPACE ? err : TL_ERR_TIMEOUT);
}

static void on_released(struct node_write *write, enum tl_err err, const struct kv_result *result)
{
    struct checkpoint_run *run = TL_CONTAINER_OF(write, struct held_tablet, write)->run;
    bool has_found_hold = err == TL_OK && result->status == KV_DELETED;
    if (has_found_hold) {
        run->checkpoint.revisions[write->group - 1] = result->group_revision;
        run->checkpoint.indexes[write->group - 1] = result->index;
    }
    end_step(run, has_found_hold ? TL_OK : TL_ERR_TIMEOUT);
}

static void send_command(struct checkpoint_run *run, raft_group group, enum command_type type)
{
    struct node *node = run->node;
    struct held_tablet *tablet = &run->tablets[group - 1];
    bool is_hold = type == COMMAND_HOLD;
    tablet->run = run;
    tablet->write = (struct node_write){
        .group = group,
        .entry = command_encode(&(struct command){.type = type, .checkpoint_id = run->id}),
        /* After the limit, the tablets' leaders end the holds by themselves. */
        .deadline_ns = node->now_ns + TL_MAX(run->limit_ns, is_hold ? 0 : RELEASE_TIMEOUT_NS),
        .may_resend = !is_hold, /* P1 */
        .is_internal = true,
        .on_done = is_hold ? on_held : on_released,
    };
    run->pending_count++;
    if (node_write_submit(node, &tablet->write) == TL_OK) return;
    buf_release(TL_TAKE(&tablet->write.entry));
    end_step(run, TL_ERR_TIMEOUT);
}

/* ---- the requests ---- */

/* Begins a checkpoint for the waiting requests. At most one of them may name its id. */
static void begin_run(struct node *node)
{
    struct checkpoint_run *run = node->checkpoints.run = xcalloc(1, sizeof *run);
    run->node = node;
    run->id = CHECKPOINT_ANY;
    run->began_ns = node->now_ns;
    run->limit_ns = node_hold_limit(node).ns;
    for (struct node_write *request = node->checkpoints.requests.first; request != NULL;
         request = request->next) {
        uint64_t id = node_write_command(request).checkpoint_id;
        request->is_served = id == CHECKPOINT_ANY || run->id == CHECKPOINT_ANY;
        if (run->id == CHECKPOINT_ANY) run->id = id;
    }
    while (run->id <= CHECKPOINT_ANY) run->id = node_next_nonce(node); /* P1 */
    for (raft_group group = 1; group <= TABLETS_COUNT; group++)
        send_command(run, group, COMMAND_HOLD);
}

/* Responds to the requests that had arrived before the checkpoint began. After a failure, those
 * that have not named its id wait for the next checkpoint, unless a disk is full. The search
 * restarts after each response, because a callback may end other requests. */
static void end_run(struct node *node)
{
    struct checkpoint_run *run = TL_TAKE(&node->checkpoints.run);
    uint64_t held_ns = node->now_ns - run->began_ns;
    enum tl_err err = run->err;

    /* The pause grows with the time for which writes were blocked (HELD_SHARE). */
    node->checkpoints.held_ns = TL_MIN(held_ns, run->limit_ns);
    node->checkpoints.next_ns = node->now_ns + (HELD_SHARE - 1) * node->checkpoints.held_ns;
    node->metrics.checkpoints_count += err == TL_OK;
    node->metrics.checkpoints_failed_count += err != TL_OK;
    node->metrics.checkpoints_held_ns += held_ns;

    uint8_t bytes[CHECKPOINT_BYTES];
    const struct kv_result result = {.status = KV_CREATED,
                                     .results = checkpoint_encode(&run->checkpoint, bytes)};
    bool may_repeat = err != TL_OK && err != TL_ERR_NO_SPACE;
    for (struct node_write *request = node->checkpoints.requests.first; request != NULL;) {
        bool is_served = request->is_served;
        request->is_served = false;
        if (!is_served ||
            (may_repeat && node_write_command(request).checkpoint_id == CHECKPOINT_ANY)) {
            request = request->next;
            continue;
        }
        node_write_finish(node, request, err, err == TL_OK ? &result : NULL);
        request = node->checkpoints.requests.first;
    }
    free(run);
}

/* Refuses the requests that would reach their deadlines during the pause, or during the checkpoint
 * after the pause. Such a checkpoint would serve no request, and cause another pause. */
static void refuse_during_pause(struct node *node)
{
    const struct node_checkpoints *checkpoints = &node->checkpoints;
    for (struct node_write *request = checkpoints->requests.first, *next; request != NULL;
         request = next) {
        next = request->next;
        uint64_t timeout_ns =
            request->deadline_ns - TL_MIN(request->submitted_ns, request->deadline_ns);
        uint64_t needed_ns = TL_MIN(2 * checkpoints->held_ns, timeout_ns / 2);
        if (checkpoints->next_ns + needed_ns > request->deadline_ns)
            node_write_finish_later(node, request, TL_ERR_BUSY);
    }
    node_deliver_writes(node);
}

static enum tl_err check_tablets(const struct node *node)
{
    for (raft_group tablet = 1; tablet <= TABLETS_COUNT; tablet++) {
        if (node_tablet_lacks_quorum(node, tablet)) return TL_ERR_NO_QUORUM;
    }
    return node_admit_request(node);
}

void node_checkpoints_step(struct node *node)
{
    struct node_checkpoints *checkpoints = &node->checkpoints;
    struct checkpoint_run *run = checkpoints->run;
    if (run != NULL && run->pending_count == 0 && !run->is_releasing) { /* P2 */
        run->is_releasing = true;
        for (raft_group group = 1; group <= TABLETS_COUNT; group++) {
            if (run->tablets[group - 1].may_be_held) send_command(run, group, COMMAND_RELEASE);
        }
    }
    if (run != NULL && run->pending_count == 0) end_run(node);
    if (checkpoints->run != NULL || checkpoints->requests.first == NULL) return;
    enum tl_err err = check_tablets(node);
    while (err != TL_OK && checkpoints->requests.first != NULL)
        node_write_finish(node, checkpoints->requests.first, err, NULL);
    if (err == TL_OK)
        (node->now_ns >= checkpoints->next_ns ? begin_run : refuse_during_pause)(node);
}

uint64_t node_checkpoints_deadline(const struct node *node)
{
    const struct node_checkpoints *checkpoints = &node->checkpoints;
    return checkpoints->run == NULL && checkpoints->requests.first != NULL ? checkpoints->next_ns
                                                                           : NODE_NEVER;
}

void node_checkpoints_close(struct node *node)
{
    TL_ASSERT(node->checkpoints.run == NULL || node->checkpoints.run->pending_count == 0);
    free(node->checkpoints.run);
}

enum tl_err node_checkpoint(struct node *node, struct node_write *write, uint64_t id)
{
    node_enter(node);
    TL_ASSERT(node_is_sharded(node) && id != 0);
    enum tl_err err = check_tablets(node);
    if (err != TL_OK) return err;
    write->group = 0;
    write->entry = command_encode(&(struct command){.type = COMMAND_HOLD, .checkpoint_id = id});
    write->may_resend = id == CHECKPOINT_ANY; /* P1 */
    err = node_write(node, write);
    if (err != TL_OK) buf_release(TL_TAKE(&write->entry));
    return err;
}
