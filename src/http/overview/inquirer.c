/* inquirer.c - asks all members one question, and caches their replies.
 *
 * A round is one question sent to all members. A request begins a round unless a recent round has
 * asked the same question. So the number of clients does not affect the traffic between nodes, and
 * there is none without clients. The requests that wait for a round send its inquiries, a batch at
 * a time, so that a large cluster does not cause a burst of handshakes.
 *
 * Invariants:
 * (1) a round has at most one inquiry under way for each member
 * (2) a cached reply has passed parse_reply()
 * (3) no inquiry refers to an exchange: waiting requests poll, so they may end at any time
 */

#include "overview.h"

#include <jansson.h>

#include "trilith/base/alloc.h"
#include "trilith/encoding/json_reader.h"

#define NS_PER_MS UINT64_C(1000000)
/* Indexes in inquirer.rounds. The first rounds hold reports, cluster events and the uses of tokens;
 * each of the others holds the history of one group. */
#define ROUND_REPORTS 0u
#define ROUND_EVENTS 1u
#define ROUND_TOKEN_USES 2u
#define ROUND_HISTORIES 3u
#define ROUNDS_COUNT (ROUND_HISTORIES + 4u)
#define HISTORY_KEPT_MS 5000u
#define PARSED_KEPT_MS 5000u
/* The share of a turn's budget that parsing a byte of a report uses, in bytes. */
#define PARSE_COST 4u
/* A failure that takes longer marks the member as slow; a refused connection fails sooner. */
#define SLOW_FAILURE_MS 100u
#define SLOW_KEPT_MS 5000u
/* The time by which a reply may be older than a fresh round before its member is unreachable. */
#define REACHABLE_MS 1600u
#define PASSED_MAX 64u
#define PASSED_REPLY_BYTES_MAX 1024u
#define REQUEST_WAIT_MS (INQUIRY_TIMEOUT_MS + 1000u)

/* A fault that was forwarded to another member, and that member's reply. */
struct passed {
    uint64_t inquiry_id;
    bool is_under_way;
    enum inquiry_end end;
    struct buf *reply; /* owned; the member's reply, or NULL */
};

struct inquirer {
    uint64_t last_id;
    struct round rounds[ROUNDS_COUNT];
    uint64_t passed_count;
    struct passed passed[PASSED_MAX]; /* a ring in which the oldest element is reused */
};

/* The state of a request that waits for replies from other members. */
struct inquiring {
    enum inquiry_kind kind;
    raft_group group;
    const void *context;
    inquirer_on_round on_round;
    bool has_joined; /* true once the request has begun a round, or joined a recent one */
    const struct passed *passed;
    uint64_t inquiry_id;
    const char *address;
    inquirer_on_passed on_passed;
};

static uint64_t ms_since(uint64_t time_ns)
{
    return (clock_boottime_ns() - time_ns) / NS_PER_MS;
}

static void round_forget_merged(struct round *round)
{
    free(TL_TAKE(&round->merged));
}

static void respondent_drop_reply(struct respondent *respondent)
{
    buf_release(TL_TAKE(&respondent->reply));
    json_decref(TL_TAKE(&respondent->report));
}

static void round_clear(struct round *round)
{
    for (uint32_t i = 0; i < round->respondents_count; i++)
        respondent_drop_reply(&round->respondents[i]);
    round_forget_merged(round);
    round->respondents_count = 0;
    round->begun_ns = 0;
}

void inquirer_create(struct http_server *server)
{
    server->inquirer = xcalloc(1, sizeof *server->inquirer);
}

void inquirer_destroy(struct http_server *server)
{
    struct inquirer *inquirer = server->inquirer;
    for (uint32_t i = 0; i < ROUNDS_COUNT; i++) round_clear(&inquirer->rounds[i]);
    for (uint32_t i = 0; i < PASSED_MAX; i++) buf_release(inquirer->passed[i].reply);
    free(TL_TAKE(&server->inquirer));
}

void inquirer_outdate(struct http_server *server)
{
    server->inquirer->rounds[ROUND_REPORTS].is_outdated = true;
    server->inquirer->rounds[ROUND_EVENTS].is_outdated = true;
}

/* Frees the replies of a round. The respondents are kept, because they track the inquiries in
 * flight (invariant 1). */
static void round_drop_replies(struct round *round)
{
    for (uint32_t i = 0; i < round->respondents_count; i++)
        respondent_drop_reply(&round->respondents[i]);
}

/* Frees a batch of parsed reports, because freeing all of them would take too long for one turn. */
static void round_drop_parsed(struct round *round)
{
    uint32_t count = 0;
    for (uint32_t i = 0; i < round->respondents_count && count < ROUND_BATCH_MAX; i++) {
        count += round->respondents[i].report != NULL;
        json_decref(TL_TAKE(&round->respondents[i].report));
    }
}

void inquirer_expire(struct http_server *server)
{
    struct round *reports = &server->inquirer->rounds[ROUND_REPORTS];
    if (ms_since(reports->begun_ns) > PARSED_KEPT_MS) round_drop_parsed(reports);
    for (uint32_t i = ROUND_TOKEN_USES; i < ROUNDS_COUNT; i++) {
        struct round *round = &server->inquirer->rounds[i];
        if (ms_since(round->begun_ns) > HISTORY_KEPT_MS) round_drop_replies(round);
    }
}

/* ---- replies ---- */

static uint64_t round_fresh_ms(const struct round *round)
{
    uint32_t seconds = (TL_MAX(round->respondents_count, 1u) - 1) / RAFT_MEMBERS_MAX;
    return TL_MIN(ROUND_FRESH_MS + 1000u * seconds, ROUND_FRESH_MS_MAX);
}

bool respondent_is_reachable(const struct round *round, const struct respondent *respondent)
{
    return respondent->end == INQUIRY_REPLIED && respondent->reply != NULL &&
           ms_since(respondent->replied_ns) < round_fresh_ms(round) + REACHABLE_MS;
}

/* Finds the arrays "samples" and "raft" in a report or history, which must be valid JSON. Returns
 * false if either is missing. */
static bool split_reply(struct bytes reply, struct bytes *out_samples, struct bytes *out_raft)
{
    struct json_reader reader = json_reader_make(reply);
    *out_samples = *out_raft = bytes_make(NULL, 0);
    if (json_reader_kind(&reader) != JSON_KIND_OBJECT) return false;
    for (json_reader_enter(&reader); json_reader_more(&reader);) {
        struct json_string name = json_reader_name(&reader);
        bool is_array = json_reader_kind(&reader) == JSON_KIND_ARRAY;
        struct bytes value = json_reader_value(&reader);
        if (is_array && json_string_is(name, "samples")) *out_samples = value;
        if (is_array && json_string_is(name, "raft")) *out_raft = value;
    }
    return out_samples->count > 0 && out_raft->count > 0;
}

static bool parse_reply(enum inquiry_kind kind, struct bytes reply, struct bytes *out_samples,
                        struct bytes *out_raft)
{
    if (kind == INQUIRY_EVENTS) return cluster_events_are_valid(reply);
    if (kind == INQUIRY_TOKEN_USES) return token_uses_are_valid(reply);
    return json_is_valid(reply) && split_reply(reply, out_samples, out_raft);
}

/* Records the end of a member's inquiry. Takes ownership of `reply`, which is NULL unless `end` is
 * INQUIRY_REPLIED. */
static void respondent_end(struct round *round, struct respondent *respondent, enum inquiry_end end,
                           struct buf *reply)
{
    /* The round may have been reused for another group since the member was asked. */
    struct bytes samples = bytes_make(NULL, 0);
    struct bytes raft = bytes_make(NULL, 0);
    if (reply != NULL && (respondent->group != round->group ||
                          !parse_reply(round->kind, buf_bytes(reply), &samples, &raft))) {
        buf_release(TL_TAKE(&reply));
        end = INQUIRY_LOST;
    }

    respondent->inquiry_id = 0;
    respondent->end = end;
    respondent->is_slow =
        ms_since(respondent->asked_ns) > (reply != NULL ? ROUND_WAIT_MS : SLOW_FAILURE_MS);

    /* After a failure the previous reply stays, so that clients see the member's last known
     * state. */
    if (reply == NULL) return;
    round_forget_merged(round);
    respondent_drop_reply(respondent);
    respondent->reply = reply;
    respondent->samples = samples;
    respondent->raft = raft;
    respondent->replied_ns = clock_boottime_ns();
}

static void passed_end(struct passed *passed, enum inquiry_end end, struct bytes reply)
{
    passed->is_under_way = false;
    passed->end = end;
    if (reply.count > 0 && reply.count <= PASSED_REPLY_BYTES_MAX) passed->reply = buf_copy(reply);
}

void inquirer_on_end(void *context, uint64_t id, enum inquiry_end end, struct bytes reply)
{
    struct http_server *server = TL_CAST(http_server, context, HTTP_SERVER_MAGIC);
    struct inquirer *inquirer = server->inquirer;
    for (uint32_t i = 0; i < PASSED_MAX; i++) {
        if (inquirer->passed[i].inquiry_id == id) passed_end(&inquirer->passed[i], end, reply);
    }
    for (uint32_t i = 0; i < ROUNDS_COUNT; i++) {
        struct round *round = &inquirer->rounds[i];
        for (uint32_t k = 0; k < round->respondents_count; k++) {
            struct respondent *respondent = &round->respondents[k];
            if (respondent->inquiry_id != id) continue;
            respondent_end(round, respondent, end, end == INQUIRY_REPLIED ? buf_copy(reply) : NULL);
        }
    }
}

/* ---- rounds ---- */

/* Returns the index of the member with this address, or members_count if there is none. While a
 * node with a wiped disk is being replaced, two members share an address; the connected member is
 * preferred. */
static uint32_t find_member(const struct node_status *node, struct bytes address)
{
    uint32_t found = node->members_count;
    for (uint32_t i = 0; i < node->members_count; i++) {
        if (!text_is(address, node->members[i].address)) continue;
        if (found == node->members_count || !node->member_is_connected[found]) found = i;
    }
    return found;
}

/* Adds a member to a round, and carries over its state from the previous round, `before`. */
static void round_add(struct round *round, struct round *before, raft_id id, const char *address)
{
    struct respondent *respondent = &round->respondents[round->respondents_count++];
    *respondent = (struct respondent){.id = id, .end = INQUIRY_UNREACHABLE};
    for (uint32_t i = 0; i < before->respondents_count; i++) {
        if (before->respondents[i].id != id) continue;
        *respondent = before->respondents[i];
        before->respondents[i].reply = NULL;
        before->respondents[i].report = NULL;
    }
    (void)text_format(respondent->address, sizeof respondent->address, "%s", address);
}

static void round_list_members(struct http_server *server, struct round *round)
{
    struct node_status node;
    node_get_status(server->node, &node);
    struct round before = *round;
    round->merged = NULL;
    round->respondents_count = 0;
    for (uint32_t i = 0; i < node.members_count; i++) {
        const struct member *member = &node.members[i];
        if (find_member(&node, bytes_of(member->address)) != i) continue;
        round_add(round, &before, store_id_raft(&member->store_id), member->address);
        round->respondents[round->respondents_count - 1].formats =
            TL_MAX(node.formats, node.member_formats[i]);
    }
    if (node.members_count == 0) {
        round_add(round, &before, node_self(server->node), server->options.address);
    }
    round_clear(&before);
}

static void round_begin(struct http_server *server, struct round *round,
                        const struct inquiring *inquiring)
{
    if (round->group != inquiring->group) round_drop_replies(round);
    round_list_members(server, round);
    round->kind = inquiring->kind;
    round->group = inquiring->group;
    round->begun_ns = clock_boottime_ns();
    round->is_outdated = false;
    /* A client that sees a higher events_count in a report must find the event. */
    if (round->kind == INQUIRY_REPORT) server->inquirer->rounds[ROUND_EVENTS].is_outdated = true;
    for (uint32_t i = 0; i < round->respondents_count; i++) {
        round->respondents[i].is_queued = round->respondents[i].inquiry_id == 0; /* invariant 1 */
    }
}

static void respondent_ask(struct http_server *server, struct round *round,
                           struct respondent *respondent)
{
    const struct inquiry inquiry = {.kind = round->kind, .group = round->group};
    if (ms_since(respondent->asked_ns) > SLOW_KEPT_MS) respondent->is_slow = false;
    respondent->is_queued = false;
    respondent->asked_ns = clock_boottime_ns();
    respondent->group = round->group;
    if (respondent->id == node_self(server->node)) {
        respondent_end(round, respondent, INQUIRY_REPLIED,
                       recorder_reply(server, round->kind, round->group, true));
    } else if (round->kind == INQUIRY_TOKEN_USES && respondent->formats < FORMATS_TOKEN_USES) {
        respondent_end(round, respondent, INQUIRY_UNREACHABLE, NULL);
    } else {
        respondent->inquiry_id = ++server->inquirer->last_id;
        inquiries_send(server->pump, respondent->id, &inquiry, respondent->inquiry_id);
    }
}

/* Asks queued members until a batch is in flight. Silent members delay the others only briefly. */
static void round_ask_batch(struct http_server *server, struct round *round)
{
    uint32_t count = 0;
    for (uint32_t i = 0; i < round->respondents_count; i++) {
        const struct respondent *respondent = &round->respondents[i];
        count +=
            respondent->inquiry_id != 0 && ms_since(respondent->asked_ns) < ROUND_BATCH_WAIT_MS;
    }
    for (uint32_t i = 0; i < round->respondents_count && count < ROUND_BATCH_MAX; i++) {
        struct respondent *respondent = &round->respondents[i];
        if (!respondent->is_queued) continue;
        respondent_ask(server, round, respondent);
        count += respondent->inquiry_id != 0;
    }
}

/* Returns whether requests may use the round. A round that is still being sent is not begun again,
 * because its last members would then never be asked. */
static bool round_is_fresh(const struct round *round)
{
    uint32_t count = round->respondents_count;
    bool is_sending = count > 0 && round->respondents[count - 1].is_queued;
    if (is_sending && ms_since(round->begun_ns) < ROUND_FRESH_MS_MAX) return true;
    return round->begun_ns != 0 && !round->is_outdated &&
           ms_since(round->begun_ns) < round_fresh_ms(round);
}

static bool round_is_awaited(const struct round *round)
{
    for (uint32_t i = 0; i < round->respondents_count; i++) {
        const struct respondent *respondent = &round->respondents[i];
        if (respondent->is_queued) return true;
        if (respondent->inquiry_id == 0 || respondent->is_slow) continue;
        if (ms_since(respondent->asked_ns) < ROUND_WAIT_MS) return true;
    }
    return false;
}

/* Returns the round that has asked the request's question, or else a round that may be reused, or
 * NULL if all are busy. */
static struct round *round_find(struct inquirer *inquirer, const struct inquiring *inquiring)
{
    if (inquiring->kind == INQUIRY_REPORT) return &inquirer->rounds[ROUND_REPORTS];
    if (inquiring->kind == INQUIRY_EVENTS) return &inquirer->rounds[ROUND_EVENTS];
    if (inquiring->kind == INQUIRY_TOKEN_USES) return &inquirer->rounds[ROUND_TOKEN_USES];
    struct round *oldest = &inquirer->rounds[ROUND_HISTORIES];
    for (uint32_t i = ROUND_HISTORIES; i < ROUNDS_COUNT; i++) {
        struct round *round = &inquirer->rounds[i];
        if (round->group == inquiring->group) return round;
        if (round->begun_ns < oldest->begun_ns) oldest = round;
    }
    return round_is_fresh(oldest) ? NULL : oldest;
}

/* Parses new reports while the turn has budget, and returns whether it has parsed all. Each report
 * is parsed only once, however many clients ask. */
static bool round_parse_reports(struct exchange *exchange, struct round *round)
{
    for (uint32_t i = 0; i < round->respondents_count && round->kind == INQUIRY_REPORT; i++) {
        struct respondent *respondent = &round->respondents[i];
        if (respondent->report != NULL || !respondent_is_reachable(round, respondent)) continue;
        if (!http_turn_has_budget(exchange->server)) return false;

        /* Valid JSON fails here if it has a huge number or a NUL. */
        json_t *report =
            json_loadb((const char *)respondent->reply->data, respondent->reply->count, 0, NULL);
        respondent->report = report != NULL ? report : json_null();
        exchange_use_turn(exchange, PARSE_COST * (size_t)respondent->reply->count);
    }
    return true;
}

static void poll_round(struct exchange *exchange)
{
    struct http_server *server = exchange->server;
    struct inquiring *inquiring = exchange->inquiring;
    struct round *round = round_find(server->inquirer, inquiring);
    if (round == NULL && ms_since(exchange->begun_ns) >= REQUEST_WAIT_MS) {
        respond_failure(exchange, failure_of_err(TL_ERR_FULL));
        return;
    }

    /* A request stays with the round that it has joined, even if that is no longer fresh. Otherwise
     * it could begin one round after another while it waits. */
    if (round != NULL) {
        bool is_usable =
            round->group == inquiring->group && (inquiring->has_joined || round_is_fresh(round));
        if (!is_usable) round_begin(server, round, inquiring);
        inquiring->has_joined = true;
        round_ask_batch(server, round);
    }

    if (round == NULL || round_is_awaited(round)) {
        exchange_sleep(exchange, poll_round);
    } else if (!round_parse_reports(exchange, round) || !http_turn_has_budget(server)) {
        exchange_pause(exchange, poll_round);
    } else {
        inquiring->on_round(exchange, round, inquiring->context);
    }
}

void inquirer_ask(struct exchange *exchange, enum inquiry_kind kind, raft_group group,
                  inquirer_on_round on_round, const void *context)
{
    /* Only admins ask for the uses of tokens, and they may be looking for one that has just
     * ended. */
    if (kind == INQUIRY_TOKEN_USES)
        exchange->server->inquirer->rounds[ROUND_TOKEN_USES].is_outdated = true;
    /* A request that waits for a member asks many times. */
    if (exchange->inquiring == NULL)
        exchange->inquiring = exchange_alloc(exchange, sizeof *exchange->inquiring);
    *exchange->inquiring =
        (struct inquiring){.kind = kind, .group = group, .on_round = on_round, .context = context};
    poll_round(exchange);
}

void inquirer_announce_stop(struct http_server *server)
{
    const struct inquiry inquiry = {.kind = INQUIRY_STOPPING};
    struct node_status node;
    node_get_status(server->node, &node);
    for (uint32_t i = 0; i < node.members_count; i++) {
        raft_id id = store_id_raft(&node.members[i].store_id);
        if (id == node_self(server->node) || !node.member_is_connected[i]) continue;
        inquiries_send(server->pump, id, &inquiry, ++server->inquirer->last_id);
    }
}

/* ---- faults ---- */

static void poll_passed(struct exchange *exchange)
{
    const struct inquiring *inquiring = exchange->inquiring;
    const struct passed *passed = inquiring->passed;
    bool is_own = passed->inquiry_id == inquiring->inquiry_id;
    if (is_own && passed->is_under_way && ms_since(exchange->begun_ns) < REQUEST_WAIT_MS) {
        exchange_sleep(exchange, poll_passed);
        return;
    }
    bool has_reply = is_own && passed->reply != NULL;
    inquiring->on_passed(exchange, inquiring->address, is_own ? passed->end : INQUIRY_LOST,
                         has_reply ? buf_bytes(passed->reply) : bytes_make(NULL, 0));
}

void inquirer_pass_fault(struct exchange *exchange, struct bytes address, struct bytes body,
                         inquirer_on_passed on_passed)
{
    struct http_server *server = exchange->server;
    struct inquirer *inquirer = server->inquirer;
    struct node_status node;
    node_get_status(server->node, &node);
    uint32_t at = find_member(&node, address);
    struct passed *passed = &inquirer->passed[inquirer->passed_count++ % PASSED_MAX];
    if (at == node.members_count) {
        respond_refusal(exchange, REFUSAL_NO_MEMBER);
        return;
    }
    if (passed->is_under_way) {
        respond_failure(exchange, failure_of_err(TL_ERR_FULL));
        return;
    }

    buf_release(passed->reply);
    *passed = (struct passed){
        .inquiry_id = ++inquirer->last_id, .is_under_way = true, .end = INQUIRY_LOST};

    struct bytes copy =
        respond_copy(exchange, bytes_make(node.members[at].address, address.count + 1));
    exchange->audited_name = (const char *)copy.data;
    exchange->inquiring = exchange_alloc(exchange, sizeof *exchange->inquiring);
    *exchange->inquiring = (struct inquiring){.passed = passed,
                                              .inquiry_id = passed->inquiry_id,
                                              .address = (const char *)copy.data,
                                              .on_passed = on_passed};

    const struct inquiry inquiry = {.kind = INQUIRY_FAULT, .body = body};
    inquiries_send(server->pump, store_id_raft(&node.members[at].store_id), &inquiry,
                   passed->inquiry_id);
    poll_passed(exchange);
}
