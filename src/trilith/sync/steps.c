/* steps.c - see steps.h.
 *
 * Syncs of nested prefixes, such as cfg/ and cfg/web/, must conflict too, although the token of the
 * inner sync may have no right to the outer marker. So the outer sync does the work: it compares
 * the marker of each folder in which it changes a key, and rewrites that marker if it exists. The
 * first sync of an inner prefix has no marker yet that could be rewritten. It creates the marker,
 * and then checks that no outer sync has come first.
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

struct writer {
    const struct sync_plan *plan;
    char nonce[HASH_TEXT_BYTES]; /* the value that this run writes into markers */
    bool has_marked;             /* true once the prefix's own marker has that value */
    bool is_trial;               /* true while each step gets a condition that cannot hold */
};

/* A transaction. It has no more operations than conditions. */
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

/* Compares and rewrites a marker. A response may lack the new revisions, so a marker that an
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

/* Adds the present or the absent markers of the folders between the prefix and a change. The
 * changes are sorted, so the previous change tells which folders have been handled. */
static void step_add_inner_markers(struct step *step, uint32_t index, bool is_present)
{
    const struct sync_plan *plan = step->writer->plan;
    const struct bytes key = buf_bytes(plan->changes[index].key);
    const size_t last = TL_MIN(key.count, KEY_BYTES_MAX - strlen(PREFIX_MARKER));
    for (size_t count = strlen(plan->prefix) + 1; count <= last; count++) {
        if (key.data[count - 1] != '/') continue;
        const struct bytes folder = bytes_make(key.data, count);
        bool is_handled =
            index > 0 && bytes_have_prefix(buf_bytes(plan->changes[index - 1].key), folder);
        if (is_handled && index > step->first) continue;

        struct buf *marker = sync_key_of(folder, bytes_of(PREFIX_MARKER));
        uint64_t revision = sync_plan_find_marker(plan, buf_bytes(marker));
        if (is_present && revision != 0) step_mark(step, buf_bytes(marker), revision, is_handled);
        if (!is_present && revision == 0) step_compare(step, buf_bytes(marker), 0);
        buf_release(marker);
    }
}

static void step_add_absent_markers(struct step *step, uint32_t index)
{
    step_add_inner_markers(step, index, false);
}

static void step_add_change(struct step *step, uint32_t index)
{
    const struct sync_change *change = &step->writer->plan->changes[index];
    const struct bytes key = buf_bytes(change->key);
    step_add_inner_markers(step, index, true);
    step_compare(step, key, change->old_revision);
    if (change->action == SYNC_DELETE) {
        const struct trilith_op deletion = {TRILITH_OP_DELETE, key.data, .key_bytes = key.count};
        client_txn_add_op(&step->txn, CLIENT_TXN_THEN, &deletion);
    } else {
        step_put(step, key, buf_bytes(change->value), change->content_type);
    }
}

/* ---- one step ---- */

/* Calls add() for the changes from `index` up to `end`, as long as the step stays within the
 * limits. Returns the index of the first change that did not fit, or `end`. */
static uint32_t step_fill(struct step *step, uint32_t index, uint32_t end,
                          void (*add)(struct step *, uint32_t))
{
    /* The smaller limit suits any distribution of the keys among tablets. */
    bool allows_steps = step->writer->plan->cli->options->config.allows_steps;
    const size_t bytes_max = allows_steps ? TXN_BYTES_MAX : TXN_EXTENDED_BYTES_MAX;
    for (; index < end; index++) {
        const struct client_txn_size before = step->txn.size, *size = &step->txn.size;
        add(step, index);
        if (size->counts[CLIENT_TXN_IF] <= TXN_COMPOUND_LIST_MAX &&
            size->stored_bytes + OVERHEAD_BYTES <= bytes_max)
            continue;
        step->txn.size = before;
        break;
    }
    return index;
}

/* Returns a step that only rewrites the prefix's own marker. */
static struct step step_begin(const struct writer *writer, uint32_t first)
{
    struct step step = {.writer = writer, .first = first, .end = first};
    const struct bytes marker = buf_bytes(writer->plan->marker);
    step_mark(&step, marker, sync_plan_find_marker(writer->plan, marker), writer->has_marked);
    return step;
}

/* Returns the largest step that begins with this change, which it includes in any case. */
static struct step step_make(const struct writer *writer, uint32_t first)
{
    struct step step = step_begin(writer, first);
    step_add_change(&step, first);
    step.end = step_fill(&step, first + 1, writer->plan->changes_count, step_add_change);

    /* An absent marker matters only against the very first sync of its folder, which is no reason
     * to refuse a change. These conditions therefore get only the capacity that is left. */
    (void)step_fill(&step, first, step.end, step_add_absent_markers);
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

uint32_t sync_steps_count(const struct sync_plan *plan)
{
    struct writer writer = {.plan = plan};
    hash_format((struct hash128){}, writer.nonce);
    uint32_t count = 0;
    for (uint32_t first = 0; first < plan->changes_count; count++) {
        struct step step = step_make(&writer, first);
        first = step.end;
        client_txn_clear(&step.txn);
    }
    return count;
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

/* Creates the marker of a prefix that can be within another, and checks the plan's state again. */
static int writer_create_inner_marker(struct writer *writer)
{
    const struct sync_plan *plan = writer->plan;
    bool is_inner = strchr(plan->prefix, '/') != strrchr(plan->prefix, '/');
    if (!is_inner || sync_plan_find_marker(plan, buf_bytes(plan->marker)) != 0) return TRILITH_OK;

    struct step step = step_begin(writer, 0);
    int code = step_send(&step);
    writer->has_marked = true;
    return code == TRILITH_OK ? sync_plan_verify(plan) : code;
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

int sync_steps_write(const struct sync_plan *plan, uint32_t steps_count)
{
    struct writer writer = {.plan = plan};
    struct hash128 nonce;
    if (getrandom(&nonce, sizeof nonce, 0) != sizeof nonce) {
        (void)report_errno("getrandom");
        return TRILITH_ERROR;
    }
    hash_format(nonce, writer.nonce);

    int code = steps_count > 1 ? writer_try_steps(&writer) : TRILITH_OK;
    if (code == TRILITH_OK) code = writer_create_inner_marker(&writer);

    uint32_t written_count = 0;
    while (code == TRILITH_OK && written_count < plan->changes_count) {
        struct step step = step_make(&writer, written_count);
        code = step_send(&step);
        if (code == TRILITH_OK) written_count = step.end;
        writer.has_marked = true;
    }
    return code == TRILITH_OK ? code : report_outcome(plan, code, written_count);
}
