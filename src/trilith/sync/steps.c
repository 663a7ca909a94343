/* steps.c - see steps.h.
 *
 * Syncs of nested prefixes, such as cfg/ and cfg/web/, must conflict too, although the token of the
 * inner sync may have no right to the outer writer's key. So the outer sync does the work: it
 * compares that key of each folder in which it changes a key, and rewrites it if it exists. The
 * first sync of an inner prefix has no such key yet that could be rewritten. It creates the key,
 * and then checks that no outer sync has come first.
 *
 * The marker of a step lies in the deepest folder that has both its last change and the next one.
 * The changes are sorted, so exactly the half-written prefixes contain the marker.
 */

#include "steps.h"

#include <inttypes.h>
#include <stdlib.h>
#include <sys/random.h>

#include "../common/report.h"
#include "../keys/prefix.h"
#include "../versions/indexes.h"
#include "trilith/client/client_txn.h"
#include "trilith/wire/command.h"
#include "trilith/wire/row.h"
#include "trilith/wire/txn.h"

/* An upper bound on what the nodes add to a transaction. */
#define OVERHEAD_BYTES 20u
#define HTTP_TOO_LARGE 413
/* The capacity that is kept free to delete one marker and to write another. */
#define MARKER_OPS_COUNT 2u
#define MARKER_OPS_BYTES (MARKER_OPS_COUNT * (KEY_BYTES_MAX + 64u))

struct writer {
    const struct sync_plan *plan;
    char nonce[HASH_TEXT_BYTES]; /* the value that this run writes into writer's keys */
    bool has_marked;             /* true once the prefix's own key has that value */
    bool is_divided;             /* true if the changes need several steps */
    bool is_trial;               /* true while each step gets a condition that cannot hold */
};

/* A transaction. Apart from the markers, it has no more operations than conditions. */
struct step {
    const struct writer *writer;
    uint32_t first, end; /* the indexes of the step's changes, without `end` */
    struct client_txn txn;
};

/* ---- conditions and operations ---- */

static void step_compare(struct step *step, struct bytes key, uint64_t revision)
{
    const struct trilith_condition condition = {TRILITH_IF_REVISION, key.data, key.count,
                                                .number =
                                                    step->writer->is_trial ? INT64_MAX : revision};
    client_txn_add_condition(&step->txn, &condition);
}

static void step_put(struct step *step, struct bytes key, struct bytes value, const char *type)
{
    const struct trilith_op put = {TRILITH_OP_PUT, key.data,    key.count,
                                   value.data,     value.count, .content_type = type};
    client_txn_add_op(&step->txn, CLIENT_TXN_THEN, &put);
}

static void step_delete(struct step *step, struct bytes key)
{
    const struct trilith_op deletion = {TRILITH_OP_DELETE, key.data, .key_bytes = key.count};
    client_txn_add_op(&step->txn, CLIENT_TXN_THEN, &deletion);
}

struct buf *sync_writer_key(struct bytes prefix)
{
    struct buf *record = sync_key_of(bytes_of(RELEASES_PREFIX), prefix);
    struct buf *key = sync_key_of(buf_bytes(record), bytes_of(RELEASES_WRITER));
    buf_release(record);
    return key;
}

/* Returns the revision that the writer's key of a prefix had before the plan, or 0. */
static uint64_t find_writer(const struct sync_plan *plan, struct bytes prefix)
{
    const json_t *writers = plan->scope->releases.writers;
    return (uint64_t)json_integer_value(
        json_object_getn(writers, (const char *)prefix.data, prefix.count));
}

/* Compares and rewrites a writer's key. A response may lack the new revisions, so a key that an
 * earlier step has written is recognized by its value. That comparison is always counted, so that
 * the division into steps does not change while they are written. */
static void step_mark(struct step *step, struct bytes key, uint64_t revision, bool is_ours)
{
    const struct bytes nonce = bytes_of(step->writer->nonce);
    if (is_ours) {
        const struct trilith_condition condition = {
            TRILITH_IF_VALUE, key.data, key.count, .value = nonce.data, .value_bytes = nonce.count};
        client_txn_add_condition(&step->txn, &condition);
    } else {
        step_compare(step, key, revision);
        step->txn.size.stored_bytes += nonce.count;
    }
    step_put(step, key, nonce, NULL);
}

/* Adds the present or the absent writer's keys of the folders between the prefix and a change. The
 * changes are sorted, so the previous change tells which folders have been handled. */
static void step_add_inner_writers(struct step *step, uint32_t index, bool is_present)
{
    const struct sync_plan *plan = step->writer->plan;
    const struct bytes key = buf_bytes(plan->changes[index].key);
    const size_t last = TL_MIN(key.count, KEY_BYTES_MAX - strlen(RELEASES_PREFIX RELEASES_WRITER));
    for (size_t count = strlen(plan->prefix) + 1; count <= last; count++) {
        if (key.data[count - 1] != '/') continue;
        const struct bytes folder = bytes_make(key.data, count);
        bool is_handled =
            index > 0 && bytes_have_prefix(buf_bytes(plan->changes[index - 1].key), folder);
        if (is_handled && index > step->first) continue;

        struct buf *writer = sync_writer_key(folder);
        uint64_t revision = find_writer(plan, folder);
        if (is_present && revision != 0) step_mark(step, buf_bytes(writer), revision, is_handled);
        if (!is_present && revision == 0) step_compare(step, buf_bytes(writer), 0);
        buf_release(writer);
    }
}

static void step_add_absent_writers(struct step *step, uint32_t index)
{
    step_add_inner_writers(step, index, false);
}

static void step_add_change(struct step *step, uint32_t index)
{
    const struct sync_change *change = &step->writer->plan->changes[index];
    const struct bytes key = buf_bytes(change->key);
    step_add_inner_writers(step, index, true);
    step_compare(step, key, change->old_revision);
    if (change->action == SYNC_DELETE) {
        step_delete(step, key);
    } else {
        step_put(step, key, buf_bytes(change->value), change->content_type);
    }
}

/* Returns the key of the marker between a change and the one before it. Returns NULL before the
 * first change, and after the last. */
static struct buf *marker_before(const struct sync_plan *plan, uint32_t index)
{
    if (index == 0 || index == plan->changes_count) return NULL;
    const struct buf *last = plan->changes[index - 1].key, *next = plan->changes[index].key;
    size_t count_max =
        TL_MIN(TL_MIN(last->count, next->count), KEY_BYTES_MAX - strlen(PREFIX_MARKER));
    size_t folder_bytes = strlen(plan->prefix);
    for (size_t i = folder_bytes; i < count_max && last->data[i] == next->data[i]; i++) {
        if (last->data[i] == '/') folder_bytes = i + 1;
    }
    return sync_key_of(bytes_make(last->data, folder_bytes), bytes_of(PREFIX_MARKER));
}

static void step_move_marker(struct step *step)
{
    struct buf *old = marker_before(step->writer->plan, step->first);
    struct buf *new = marker_before(step->writer->plan, step->end);
    bool stays = old != NULL && new != NULL && bytes_equal(buf_bytes(old), buf_bytes(new));
    if (old != NULL && !stays) step_delete(step, buf_bytes(old));
    if (new != NULL && !stays) step_put(step, buf_bytes(new), bytes_of(PREFIX_UNFINISHED), NULL);
    buf_release(old);
    buf_release(new);
}

/* ---- one step ---- */

/* Calls add() for the changes from `index` up to `end`, as long as the step stays within the
 * limits. Returns the index of the first change that did not fit, or `end`. */
static uint32_t step_fill(struct step *step, uint32_t index, uint32_t end,
                          void (*add)(struct step *, uint32_t))
{
    /* The smaller limit suits any distribution of the keys among tablets. */
    bool allows_steps = step->writer->plan->cli->options->config.allows_steps;
    const bool is_divided = step->writer->is_divided;
    const size_t bytes_max = (allows_steps ? TXN_BYTES_MAX : TXN_EXTENDED_BYTES_MAX) -
                             (is_divided ? MARKER_OPS_BYTES : 0);
    const uint32_t count_max = TXN_COMPOUND_LIST_MAX - (is_divided ? MARKER_OPS_COUNT : 0);
    for (; index < end; index++) {
        const struct client_txn_size before = step->txn.size, *size = &step->txn.size;
        add(step, index);
        if (size->counts[CLIENT_TXN_IF] <= count_max &&
            size->stored_bytes + OVERHEAD_BYTES <= bytes_max)
            continue;
        step->txn.size = before;
        break;
    }
    return index;
}

/* Returns a step that only rewrites the writer's key of the prefix itself. */
static struct step step_begin(const struct writer *writer, uint32_t first)
{
    struct step step = {.writer = writer, .first = first, .end = first};
    const struct bytes prefix = bytes_of(writer->plan->prefix);
    struct buf *key = sync_writer_key(prefix);
    step_mark(&step, buf_bytes(key), find_writer(writer->plan, prefix), writer->has_marked);
    buf_release(key);
    return step;
}

/* Returns the largest step that begins with this change, which it includes in any case. */
static struct step step_make(const struct writer *writer, uint32_t first)
{
    struct step step = step_begin(writer, first);
    step_add_change(&step, first);
    step.end = step_fill(&step, first + 1, writer->plan->changes_count, step_add_change);

    /* An absent writer's key matters only against the very first sync of its folder, which is no
     * reason to refuse a change. These conditions therefore get only the capacity that is left. */
    (void)step_fill(&step, first, step.end, step_add_absent_writers);
    step_move_marker(&step);
    return step;
}

/* Adds what a node's refusal of the size lacks: the key with the largest value, and the remedy. */
static void step_explain_size(const struct step *step, const char *code)
{
    const struct sync_plan *plan = step->writer->plan;
    const struct sync_change *largest = NULL;
    for (uint32_t i = step->first; i < step->end; i++) {
        const struct sync_change *change = &plan->changes[i];
        if (change->value == NULL) continue;
        if (largest == NULL || change->value->count > largest->value->count) largest = change;
    }
    if (largest != NULL) {
        (void)report_error("the largest value is that of %s, with %" PRIu32 " bytes",
                           key_text_of(buf_bytes(largest->key)).text, largest->value->count);
    }
    if (strcmp(code, "txn_too_large") == 0 && step->end - step->first > 1)
        (void)report_error(SYNC_STEPS_HINT);
}

/* Sends and ends a step. Returns an exit code, and has reported any failure but a conflict. */
static int step_send(struct step *step)
{
    char *json = client_txn_finish(&step->txn);
    TL_ASSERT(json != NULL); /* The plan has checked the content types. */
    [[gnu::cleanup(trilith_response_clear)]] struct trilith_response response;
    enum trilith_status status =
        trilith_txn_json(step->writer->plan->cli->client, json, strlen(json), NULL, &response);
    free(json);
    if (status != TRILITH_OK && status != TRILITH_CONDITION_FAILED)
        (void)cli_report(&response, status, report_verb());
    if (strcmp(response.code, "forbidden") == 0)
        (void)report_error("the token must be allowed to write %s", step->writer->plan->prefix);
    if (response.http_status == HTTP_TOO_LARGE) step_explain_size(step, response.code);
    return (int)status;
}

/* ---- all steps ---- */

static uint32_t count_steps(const struct sync_plan *plan, bool is_divided)
{
    struct writer writer = {.plan = plan, .is_divided = is_divided};
    hash_format((struct hash128){}, writer.nonce);
    uint32_t count = 0;
    for (uint32_t first = 0; first < plan->changes_count && (is_divided || count < 2); count++) {
        struct step step = step_make(&writer, first);
        first = step.end;
        client_txn_clear(&step.txn);
    }
    return count;
}

uint32_t sync_steps_count(const struct sync_plan *plan)
{
    uint32_t count = count_steps(plan, false);
    return count > 1 ? count_steps(plan, true) : count;
}

/* Lets the nodes check all steps without executing them, so that no step is refused after others
 * have been written. Nodes do not publish their --max-value-size. */
static int writer_try_steps(const struct writer *writer)
{
    struct writer trial = *writer;
    trial.is_trial = true;
    int code = TRILITH_CONDITION_FAILED;
    for (uint32_t first = 0;
         code == TRILITH_CONDITION_FAILED && first < trial.plan->changes_count;) {
        struct step step = step_make(&trial, first);
        first = step.end;
        code = step_send(&step);
    }
    return code == TRILITH_CONDITION_FAILED ? TRILITH_OK : code;
}

/* Creates the writer's key of a prefix that can be within another, and checks the plan's state
 * again. */
static int writer_claim_inner(struct writer *writer)
{
    const struct sync_plan *plan = writer->plan;
    bool is_inner = strchr(plan->prefix, '/') != strrchr(plan->prefix, '/');
    if (!is_inner || find_writer(plan, bytes_of(plan->prefix)) != 0) return TRILITH_OK;

    struct step step = step_begin(writer, 0);
    int code = step_send(&step);
    writer->has_marked = true;
    struct sync_state state;
    return code == TRILITH_OK ? sync_plan_verify(plan, false, &state) : code;
}

/* Says in which state a failure has left the prefix, and returns the exit code. */
static int report_outcome(const struct sync_plan *plan, int code, uint32_t written_count)
{
    if (code == TRILITH_CONDITION_FAILED)
        (void)report_error("another sync or client has changed %s meanwhile", plan->prefix);

    if (written_count > 0) {
        (void)report_error("%s %" PRIu32 " of %" PRIu32 " changes were written; repeat the command "
                           "to complete it",
                           code == TRILITH_UNKNOWN ? "at least" : "only", written_count,
                           plan->changes_count);
    } else if (code == TRILITH_UNKNOWN) {
        (void)report_error("it is safe to repeat the command");
    } else {
        (void)report_error("nothing was changed");
    }

    /* That code would promise that nothing was executed. */
    return code == TRILITH_UNAVAILABLE && written_count > 0 ? TRILITH_ERROR : code;
}

int sync_steps_write(const struct sync_plan *plan, uint32_t steps_count,
                     char out_nonce[HASH_TEXT_BYTES])
{
    struct writer writer = {.plan = plan, .is_divided = steps_count > 1};
    struct hash128 nonce;
    if (getrandom(&nonce, sizeof nonce, 0) != sizeof nonce) {
        (void)report_errno("getrandom");
        return TRILITH_ERROR;
    }
    hash_format(nonce, writer.nonce);
    hash_format(nonce, out_nonce);

    int code = steps_count > 1 ? writer_try_steps(&writer) : TRILITH_OK;
    if (code == TRILITH_OK) code = writer_claim_inner(&writer);
    if (code == TRILITH_OK && steps_count == 0) {
        struct step step = step_begin(&writer, 0);
        code = step_send(&step);
    }

    uint32_t written_count = 0;
    while (code == TRILITH_OK && written_count < plan->changes_count) {
        struct step step = step_make(&writer, written_count);
        code = step_send(&step);
        if (code == TRILITH_OK) written_count = step.end;
        writer.has_marked = true;
    }
    return code == TRILITH_OK ? code : report_outcome(plan, code, written_count);
}
