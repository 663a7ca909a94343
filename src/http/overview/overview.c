/* overview.c - GET /v1/overview, /v1/overview/history and /v1/events: the replies of all members in
 * one response. */

#include "overview.h"

#include <time.h>

#include "trilith/base/alloc.h"
#include "trilith/diagnosis/diagnosis.h"

#define NS_PER_MS 1000000u
#define EVENTS_LIMIT_DEFAULT 100u
#define EVENTS_LIMIT_MAX 1000u
#define OBSERVERS_NAMED_MAX 5u
#define RESPONDENT_HEAD_BYTES 256u /* the typical size of the JSON around a reply */
/* The share of a turn's budget that the diagnosis uses for each member, in bytes. */
#define DIAGNOSIS_COST_BYTES 1024u

/* Begins a response for the replies of a round. All memory is reserved at once, so that the replies
 * are copied only once. */
static struct text make_text(struct exchange *exchange, const struct round *round)
{
    size_t bytes = RESPONDENT_HEAD_BYTES;
    for (uint32_t i = 0; i < round->respondents_count; i++) {
        const struct buf *reply = round->respondents[i].reply;
        bytes += RESPONDENT_HEAD_BYTES + (reply != NULL ? reply->count : 0);
    }
    struct text text = respond_make_text(exchange, RESPONDENT_HEAD_BYTES);
    (void)text_reserve(&text, bytes); /* respond_json() handles a refusal */
    json_begin_document(&text);
    text_add_address(&text, "served_by", exchange->server->options.address);
    json_write_u64(&text, "time_ms", http_clock_ms());
    json_begin_array(&text, "nodes");
    return text;
}

static void add_respondent_head(struct text *text, const struct http_server *server,
                                const struct round *round, const struct respondent *respondent)
{
    json_begin_object(text, NULL);
    text_add_address(text, "address", respondent->address);
    bool is_reachable = respondent_is_reachable(round, respondent);
    json_write_bool(text, "reachable", is_reachable);
    if (is_reachable) {
        json_write_null(text, "reason");
    } else {
        json_write_plain(text, "reason",
                         observer_is_stopped(server, respondent->id) ? "stopped" : "unreachable");
    }
}

/* ---- /v1/overview ---- */

/* Returns a new array with the findings of the reachable members' reports. */
static json_t *describe_findings(struct exchange *exchange, const struct round *round)
{
    const struct http_server *server = exchange->server;
    struct node_report reports[1 + CLUSTER_MEMBERS_MAX] = {};
    for (uint32_t i = 0; i < round->respondents_count; i++) {
        const struct respondent *respondent = &round->respondents[i];
        const json_t *parsed =
            respondent_is_reachable(round, respondent) ? respondent->report : NULL;
        reports[1 + i] = (struct node_report){
            .address = respondent->address,
            .status = json_object_get(parsed, "status"),
            .cluster = json_object_get(parsed, "cluster"),
            .is_endpoint = respondent->id == node_self(server->node),
            .is_stopped = observer_is_stopped(server, respondent->id),
        };
        if (reports[1 + i].is_endpoint) reports[0] = reports[1 + i];
    }

    /* The first report lists the members. A node that has been removed is not in the round. */
    json_t *own = reports[0].cluster == NULL ? cluster_describe(server, false) : NULL;
    if (own != NULL) reports[0].cluster = own;

    struct diagnosis diagnosis;
    diagnose(reports, 1 + round->respondents_count, &diagnosis);
    json_t *findings = diagnosis_describe(&diagnosis);
    diagnosis_deinit(&diagnosis);
    json_decref(own);
    exchange_use_turn(exchange, (size_t)round->respondents_count * DIAGNOSIS_COST_BYTES);
    return findings;
}

static void on_reports(struct exchange *exchange, struct round *round, const void *context)
{
    (void)context;
    struct text text = make_text(exchange, round);
    for (uint32_t i = 0; i < round->respondents_count; i++) {
        const struct respondent *respondent = &round->respondents[i];
        add_respondent_head(&text, exchange->server, round, respondent);
        if (respondent->reply == NULL) {
            json_write_null(&text, "age_ms");
            json_write_null(&text, "report");
            json_end_object(&text);
            continue;
        }

        json_write_u64(&text, "age_ms", (clock_boottime_ns() - respondent->replied_ns) / NS_PER_MS);
        json_write_encoded(&text, "report", buf_bytes(respondent->reply));
        json_end_object(&text);
    }

    json_t *findings = describe_findings(exchange, round);
    json_end_array(&text);
    json_begin_encoded(&text, "findings");
    text_add_document(&text, findings);
    json_end_object(&text);
    json_decref(findings);
    respond_json(exchange, 200, &text);
}

void overview_serve(struct exchange *exchange)
{
    if (!exchange_expect_get(exchange, NULL, 0)) return;
    inquirer_ask(exchange, INQUIRY_REPORT, 0, on_reports, NULL);
}

/* ---- /v1/overview/history ---- */

static void on_histories(struct exchange *exchange, struct round *round, const void *context)
{
    (void)context;
    struct text text = make_text(exchange, round);
    for (uint32_t i = 0; i < round->respondents_count; i++) {
        const struct respondent *respondent = &round->respondents[i];
        add_respondent_head(&text, exchange->server, round, respondent);
        json_write_encoded(&text, "samples",
                           respondent->reply != NULL ? respondent->samples : bytes_of("[]"));
        json_write_encoded(&text, "raft",
                           respondent->reply != NULL ? respondent->raft : bytes_of("[]"));
        json_end_object(&text);
    }
    json_end_array(&text);
    json_end_object(&text);
    respond_json(exchange, 200, &text);
}

void overview_history_serve(struct exchange *exchange)
{
    static_assert(TABLETS_COUNT == 24, "the message names it");
    struct query_param param = {.name = "group"};
    uint64_t group = NODE_DATA_GROUP;
    if (!exchange_expect_get(exchange, &param, 1) ||
        !exchange_parse_number(exchange, &param, 0, TABLETS_COUNT, "a number from 0 to 24",
                               &group)) {
        return;
    }
    inquirer_ask(exchange, INQUIRY_HISTORY, (raft_group)group, on_histories, NULL);
}

/* ---- /v1/events ---- */

struct events_query {
    uint64_t since_ms;
    uint64_t limit;
};

static void merge(struct round *round)
{
    struct bytes replies[CLUSTER_MEMBERS_MAX];
    for (uint32_t i = 0; i < round->respondents_count; i++) {
        const struct buf *reply = round->respondents[i].reply;
        replies[i] = reply != NULL ? buf_bytes(reply) : bytes_make(NULL, 0);
    }
    round->merged =
        xmalloc((size_t)round->respondents_count * CLUSTER_EVENTS_MAX * sizeof *round->merged);
    round->merged_count = cluster_events_merge(replies, round->respondents_count, round->merged);
}

static void add_time(struct text *text, uint64_t time_ms)
{
    const time_t seconds = (time_t)(time_ms / 1000u);
    struct tm utc = {};
    (void)gmtime_r(&seconds, &utc); /* cannot fail up to CLUSTER_EVENT_TIME_MS_MAX */
    char stamp[sizeof "9999-12-31T23:59:59"];
    text_add(text, bytes_make(stamp, strftime(stamp, sizeof stamp, "%Y-%m-%dT%H:%M:%S", &utc)));
    text_printf(text, ".%03uZ", (unsigned)(time_ms % 1000u));
}

/* Appends which members saw a member go down or come up, unless all others did. In a partition each
 * side reports the other as down, so the text must say which side reports it. */
static void add_observers(struct text *text, const struct round *round,
                          const struct merged_event *merged)
{
    uint32_t left_count = member_set_count(merged->observers);
    if (!text_is(merged->event.kind, "member_down") && !text_is(merged->event.kind, "member_up")) {
        return;
    }
    if (left_count + 1 >= round->respondents_count) return;

    text_add_string(text, " This was noticed by ");
    if (left_count > OBSERVERS_NAMED_MAX) {
        text_printf(text, "%u of %u members.", left_count, round->respondents_count);
        return;
    }
    for (uint32_t i = 0; i < round->respondents_count; i++) {
        if (!member_set_has(merged->observers, i)) continue;
        struct bytes address = bytes_of(round->respondents[i].address);
        if (utf8_is_valid(address)) text_add_json(text, address);
        left_count--;
        text_add_string(text, left_count > 1 ? ", " : left_count == 1 ? " and " : ".");
    }
}

static void add_event(struct text *text, const struct round *round,
                      const struct merged_event *merged)
{
    static const char *const levels[] = {[CLUSTER_EVENT_INFO] = "info",
                                         [CLUSTER_EVENT_WARNING] = "warning",
                                         [CLUSTER_EVENT_ERROR] = "error"};
    const struct cluster_event *event = &merged->event;

    json_begin_object(text, NULL);
    json_begin_string(text, "time");
    add_time(text, event->time_ms);
    json_end_string(text);
    json_write_u64(text, "time_ms", event->time_ms);
    text_add_address(text, "node", round->respondents[merged->source].address);

    json_write_string(text, "kind", event->kind);
    json_write_plain(text, "level", levels[event->level]);
    if (event->group == CLUSTER_EVENT_NO_GROUP) {
        json_write_null(text, "group");
    } else {
        json_write_u64(text, "group", event->group);
    }

    json_begin_array(text, "groups");
    for (uint64_t left = event->groups; left != 0; left &= left - 1) {
        json_write_u64(text, NULL, (uint64_t)__builtin_ctzll(left));
    }

    json_end_array(text);
    json_begin_string(text, "text");
    text_add_json(text, event->text);
    add_observers(text, round, merged);
    json_end_string(text);
    json_end_object(text);
}

static void on_events(struct exchange *exchange, struct round *round, const void *context)
{
    const struct events_query *query = context;
    if (round->merged == NULL) merge(round);

    /* If more events match than the limit allows, return the newest. */
    uint32_t begin = round->merged_count;
    while (begin > 0 && round->merged_count - begin < query->limit &&
           round->merged[begin - 1].event.time_ms >= query->since_ms) {
        begin--;
    }

    struct text text = respond_make_text(exchange, HTTP_SMALL_BYTES);
    json_begin_document(&text);
    json_begin_array(&text, "events");
    for (uint32_t i = begin; i < round->merged_count; i++) {
        add_event(&text, round, &round->merged[i]);
    }

    json_end_array(&text);
    json_begin_array(&text, "unreachable");
    for (uint32_t i = 0; i < round->respondents_count; i++) {
        if (respondent_is_reachable(round, &round->respondents[i])) continue;
        text_add_address(&text, NULL, round->respondents[i].address);
    }
    json_end_array(&text);
    json_end_object(&text);
    respond_json(exchange, 200, &text);
}

void events_serve(struct exchange *exchange)
{
    struct query_param params[] = {{.name = "since"}, {.name = "limit"}};
    struct events_query *query = exchange_alloc(exchange, sizeof *query);
    *query = (struct events_query){.limit = EVENTS_LIMIT_DEFAULT};
    if (!exchange_expect_get(exchange, params, TL_COUNT_OF(params)) ||
        !exchange_parse_number(exchange, &params[0], 0, UINT64_MAX,
                               "a time in milliseconds since 1970", &query->since_ms) ||
        !exchange_parse_number(exchange, &params[1], 1, EVENTS_LIMIT_MAX, "a number from 1 to 1000",
                               &query->limit)) {
        return;
    }
    inquirer_ask(exchange, INQUIRY_EVENTS, 0, on_events, query);
}
