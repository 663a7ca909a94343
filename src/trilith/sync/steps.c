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
#include <jansson.h>
#include <sys/random.h>

#include "../common/report.h"
#include "../keys/prefix.h"
#include "../versions/indexes.h"
#include "trilith/base/alloc.h"
#include "trilith/base/base64.h"
#include "trilith/wire/command.h"
#include "trilith/wire/row.h"
#include "trilith/wire/txn.h"

/* An upper bound on what the nodes add to a condition, to an operation, and to a transaction. */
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
    uint32_t conditions_count;
    size_t bytes;                         /* an upper bound on the size that the nodes count */
    struct strbuf conditions, operations; /* JSON objects, separated by commas */
};

/* ---- conditions and operations ---- */

/* Appends a string in base64. The escapes of trilith_txn() can make a value six times as long, and
 * thus exceed the limit of the body. */
static void add_base64(struct strbuf *json, struct bytes bytes)
{
    size_t count = base64_encoded_bytes(bytes.count);
    char *text = xmalloc(count + 1);
    base64_encode(bytes, text);
    strbuf_printf(json, "\"%.*s\"", (int)count, text);
    free(text);
}

/* Begins the object of a condition or an operation, and counts it with `data_bytes` of data. */
static void step_begin_element(struct step *step, struct strbuf *list, struct bytes key,
                               size_t data_bytes)
{
    step->bytes += OVERHEAD_BYTES + key.count + data_bytes;
    step->conditions_count += list == &step->conditions;
    strbuf_printf(list, "%s{\"key_encoding\":\"base64\",\"key\":", list->count > 0 ? "," : "");
    add_base64(list, key);
}

static void step_compare(struct step *step, struct bytes key, uint64_t revision)
{
    step_begin_element(step, &step->conditions, key, 0);
    strbuf_printf(&step->conditions, ",\"revision\":%" PRIu64 "}",
                  step->writer->is_trial ? INT64_MAX : revision);
}

static void step_put(struct step *step, struct bytes key, struct bytes value, const char *type)
{
    struct strbuf *json = &step->operations;
    step_begin_element(step, json, key, value.count + (type != NULL ? strlen(type) : 0));
    strbuf_add(json, bytes_of(",\"op\":\"put\",\"encoding\":\"base64\",\"value\":"));
    add_base64(json, value);
    if (type != NULL) {
        json_t *string = json_string(type);
        char *quoted = json_dumps(string, JSON_ENCODE_ANY);
        TL_ASSERT(quoted != NULL); /* The plan has checked the type. */
        strbuf_printf(json, ",\"content_type\":%s", quoted);
        free(quoted);
        json_decref(string);
    }
    strbuf_add_byte(json, '}');
}

/* Compares and rewrites a marker. A response may lack the new revisions, so a marker that an
 * earlier step has written is recognized by its value. That comparison is always counted, so that
 * the division into steps does not change while they are written. */
static void step_mark(struct step *step, struct bytes key, uint64_t revision, bool is_ours)
{
    const char *nonce = step->writer->nonce;
    step->bytes += sizeof step->writer->nonce;
    if (is_ours) {
        step_begin_element(step, &step->conditions, key, 0);
        strbuf_printf(&step->conditions, ",\"value\":\"%s\"}", nonce);
    } else {
        step_compare(step, key, revision);
    }
    step_put(step, key, bytes_make(nonce, HASH_TEXT_BYTES - 1), NULL);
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
        step_begin_element(step, &step->operations, key, 0);
        strbuf_add(&step->operations, bytes_of(",\"op\":\"delete\"}"));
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
        const struct step before = *step;
        add(step, index);
        if (step->conditions_count <= TXN_COMPOUND_LIST_MAX && step->bytes <= bytes_max) continue;

        step->conditions_count = before.conditions_count;
        step->bytes = before.bytes;
        strbuf_cut(&step->conditions, before.conditions.count);
        strbuf_cut(&step->operations, before.operations.count);
        break;
    }
    return index;
}

/* Returns a step that only rewrites the prefix's own marker. */
static struct step step_begin(const struct writer *writer, uint32_t first)
{
    struct step step = {.writer = writer, .first = first, .end = first, .bytes = OVERHEAD_BYTES};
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

static void step_end(struct step *step)
{
    strbuf_clear(&step->conditions);
    strbuf_clear(&step->operations);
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
    struct strbuf json = {};
    strbuf_printf(&json, "{\"if\":[%s],\"then\":[%s]}", (const char *)step->conditions.data,
                  (const char *)step->operations.data);

    struct trilith_response response;
    enum trilith_status status = trilith_txn_json(
        step->writer->plan->cli->client, (const char *)json.data, json.count, NULL, &response);
    if (status != TRILITH_OK && status != TRILITH_CONDITION_FAILED)
        (void)cli_report(&response, status, report_verb());
    if (strcmp(response.code, "forbidden") == 0)
        (void)report_error("the token must be allowed to write %s", step->writer->plan->prefix);
    if (response.http_status == HTTP_TOO_LARGE) step_explain_size(step, response.code);

    trilith_response_clear(&response);
    strbuf_clear(&json);
    step_end(step);
    return (int)status;
}

/* ---- all steps ---- */

uint32_t sync_steps_count(const struct sync_plan *plan)
{
    const struct writer writer = {.plan = plan};
    uint32_t count = 0;
    for (uint32_t first = 0; first < plan->changes_count; count++) {
        struct step step = step_make(&writer, first);
        first = step.end;
        step_end(&step);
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
