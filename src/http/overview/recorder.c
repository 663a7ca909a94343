/* recorder.c - keeps the samples and replica states of the last ten minutes, and builds this node's
 * replies to inquiries. */

#include "overview.h"

#include <jansson.h>

#include "trilith/base/alloc.h"

#define NS_PER_MS 1000000u
#define HISTORY_NS ((uint64_t)SAMPLES_MAX * SAMPLE_INTERVAL_MS * NS_PER_MS)
/* The capacity of a replica's ring: one state per sample, plus extra states for elections. */
#define STATES_MAX (SAMPLES_MAX + 120u)
#define REPLY_BYTES 2048u /* the initial capacity of a reply */
#define NO_VALUE UINT64_MAX

struct sample {
    uint64_t time_ms;
    uint64_t reads;
    uint64_t writes;
    uint64_t errors;
    uint64_t p50_us;
    uint64_t p99_us;
    uint64_t commit_p50_us;
    uint64_t commit_p99_us;
    uint64_t free_bytes;
    uint64_t data_bytes;
    uint64_t memory_bytes;
};

struct replica_state {
    uint64_t time_ms;
    uint64_t recorded_ns;
    enum raft_role role;
    raft_term term;
    raft_id leader;
    raft_index first;
    raft_index last;
    raft_index commit;
    raft_index applied;
    struct raft_runs runs;
};

/* The recent states of one replica. State n is stored at index n % STATES_MAX. */
struct replica_ring {
    uint64_t count;
    struct replica_state states[STATES_MAX];
};

struct recorder {
    uint64_t incarnation;
    uint64_t sampled_ns;
    struct histogram commits_us; /* the pump's histogram of log commits at the last sample */
    uint64_t samples_count;
    struct sample samples[SAMPLES_MAX];
    struct replica_ring *replicas[NODE_GROUPS_MAX]; /* owned; NULL until the group has a state */
};

void recorder_create(struct http_server *server)
{
    struct recorder *recorder = xcalloc(1, sizeof *recorder);
    const uint64_t start[] = {http_clock_ms(), server->opened_ns};
    recorder->incarnation = hash_checksum(bytes_make(start, sizeof start));
    recorder->sampled_ns = server->opened_ns;
    server->recorder = recorder;
}

void recorder_destroy(struct http_server *server)
{
    for (uint32_t i = 0; i < NODE_GROUPS_MAX; i++) free(server->recorder->replicas[i]);
    free(TL_TAKE(&server->recorder));
}

/* ---- replicas ---- */

static const struct replica_state *newest_state(const struct recorder *recorder, raft_group group)
{
    const struct replica_ring *ring = recorder->replicas[group];
    return ring != NULL ? &ring->states[(ring->count - 1) % STATES_MAX] : NULL;
}

/* Extends the state's runs of terms backward. The Raft core knows only the terms of entries in
 * memory. Two logs with an entry of the same term are equal up to the beginning of that term, so an
 * earlier state can supply the older runs. */
static void extend_runs(struct replica_state *state, const struct raft_runs *earlier)
{
    if (state->runs.count == 0) return;
    uint32_t at = 0;
    while (at < earlier->count && earlier->all[at].term != state->runs.all[0].term) at++;
    struct raft_runs *runs = &state->runs;
    if (at == earlier->count || earlier->all[at].first > runs->all[0].first) return;
    runs->all[0].first = TL_MAX(earlier->all[at].first, state->first);
    while (at > 0 && runs->count < RAFT_RUNS_MAX && runs->all[0].first > state->first) {
        memmove(&runs->all[1], &runs->all[0], runs->count++ * sizeof runs->all[0]);
        runs->all[0] = earlier->all[--at];
        runs->all[0].first = TL_MAX(runs->all[0].first, state->first);
    }
}

static struct replica_state make_state(const struct recorder *recorder,
                                       const struct node_group_status *status)
{
    const struct raft_status *raft = &status->raft;
    struct replica_state state = {
        .time_ms = http_clock_ms(),
        .recorded_ns = clock_boottime_ns(),
        .role = raft->role,
        .term = raft->term,
        .leader = raft->leader,
        .first = raft->first,
        .last = raft->last,
        .commit = raft->commit,
        .applied = raft->applied,
        .runs = status->runs,
    };
    const struct replica_state *earlier = newest_state(recorder, status->group);
    if (earlier != NULL) extend_runs(&state, &earlier->runs);
    return state;
}

static bool is_same_state(const struct replica_state *a, const struct replica_state *b)
{
    return a->role == b->role && a->term == b->term && a->leader == b->leader &&
           a->first == b->first && a->last == b->last && a->commit == b->commit &&
           a->applied == b->applied && a->runs.count == b->runs.count &&
           memcmp(a->runs.all, b->runs.all, a->runs.count * sizeof a->runs.all[0]) == 0;
}

void recorder_add_replica(struct http_server *server, const struct node_group_status *status)
{
    struct recorder *recorder = server->recorder;
    const struct replica_state state = make_state(recorder, status);
    const struct replica_state *earlier = newest_state(recorder, status->group);
    if (earlier != NULL && is_same_state(earlier, &state)) return;
    struct replica_ring **ring = &recorder->replicas[status->group];
    if (*ring == NULL) *ring = xcalloc(1, sizeof **ring);
    (*ring)->states[(*ring)->count++ % STATES_MAX] = state;
}

/* ---- samples ---- */

static uint64_t quantile_us(const struct histogram *histogram, uint32_t permille)
{
    return histogram->count > 0 ? histogram_quantile_us(histogram, permille) : NO_VALUE;
}

/* Returns a count per second. The span may exceed a second, because the timer is late after a pause
 * of the process. A nonzero count is never rounded to 0. */
static uint64_t rate_of(uint64_t count, uint64_t span_ms)
{
    return TL_MAX((count * 1000u + span_ms / 2) / span_ms, TL_MIN(count, 1u));
}

/* Returns a histogram of the log commits since the previous call. */
static struct histogram sample_commits(struct http_server *server)
{
    const struct histogram *all = &pump_get_metrics(server->pump)->log_commit_us;
    struct histogram *earlier = &server->recorder->commits_us;
    struct histogram recent = {.count = all->count - earlier->count, .max_us = all->max_us};
    for (uint32_t i = 0; i < HISTOGRAM_BUCKETS_COUNT; i++) {
        recent.counts[i] = all->counts[i] - earlier->counts[i];
    }
    *earlier = *all;
    return recent;
}

void recorder_sample(struct http_server *server)
{
    struct recorder *recorder = server->recorder;
    struct node_status node;
    node_get_status(server->node, &node);
    uint64_t data_bytes = node.log_used_bytes;
    for (uint32_t i = 0; i < node.groups_count; i++) {
        struct node_group_status group;
        node_get_group_status(server->node, node.groups[i], &group);
        data_bytes += group.map_used_bytes;
        recorder_add_replica(server, &group);
    }

    size_t memory_bytes = 0;
    (void)uv_resident_set_memory(&memory_bytes); /* stays 0 if /proc is not mounted */
    uint64_t now_ns = clock_boottime_ns();
    uint64_t span_ms = TL_MAX((now_ns - recorder->sampled_ns) / NS_PER_MS, SAMPLE_INTERVAL_MS);
    const struct http_traffic *traffic = &server->traffic;
    const struct histogram commits_us = sample_commits(server);

    recorder->samples[recorder->samples_count++ % SAMPLES_MAX] = (struct sample){
        .time_ms = http_clock_ms(),
        .reads = rate_of(traffic->reads_count, span_ms),
        .writes = rate_of(traffic->writes_count, span_ms),
        .errors = rate_of(traffic->errors_count, span_ms),
        .p50_us = quantile_us(&traffic->latency_us, 500),
        .p99_us = quantile_us(&traffic->latency_us, 990),
        .commit_p50_us = quantile_us(&commits_us, 500),
        .commit_p99_us = quantile_us(&commits_us, 990),
        .free_bytes = node.free_bytes,
        .data_bytes = data_bytes,
        .memory_bytes = memory_bytes,
    };

    recorder->sampled_ns = now_ns;
    memset(&server->traffic, 0, sizeof server->traffic);
}

/* ---- replies ---- */

void text_add_address(struct text *text, const char *name, const char *address)
{
    if (address == NULL || !utf8_is_valid(bytes_of(address))) {
        json_write_null(text, name);
    } else {
        json_write_string(text, name, bytes_of(address));
    }
}

static void add_value(struct text *text, const char *name, uint64_t value)
{
    if (value == NO_VALUE) {
        json_write_null(text, name);
    } else {
        json_write_u64(text, name, value);
    }
}

static void add_samples(struct text *text, const struct recorder *recorder, uint64_t count_max)
{
    uint64_t begin = recorder->samples_count - TL_MIN(recorder->samples_count, count_max);

    json_begin_array(text, "samples");
    for (uint64_t i = begin; i < recorder->samples_count; i++) {
        const struct sample *sample = &recorder->samples[i % SAMPLES_MAX];
        json_begin_object(text, NULL);
        add_value(text, "time_ms", sample->time_ms);
        add_value(text, "reads", sample->reads);
        add_value(text, "writes", sample->writes);
        add_value(text, "errors", sample->errors);
        add_value(text, "p50_us", sample->p50_us);
        add_value(text, "p99_us", sample->p99_us);
        add_value(text, "commit_p50_us", sample->commit_p50_us);
        add_value(text, "commit_p99_us", sample->commit_p99_us);
        add_value(text, "free_bytes", sample->free_bytes);
        add_value(text, "data_bytes", sample->data_bytes);
        add_value(text, "memory_bytes", sample->memory_bytes);
        json_end_object(text);
    }
    json_end_array(text);
}

static void add_state(struct text *text, const struct http_server *server, raft_group group,
                      const struct replica_state *state)
{
    json_begin_object(text, NULL);
    add_value(text, "time_ms", state->time_ms);
    add_value(text, "group", group);
    json_write_plain(text, "role", describe_role(state->role));
    add_value(text, "term", state->term);
    text_add_address(text, "leader", describe_address(server, state->leader));

    add_value(text, "first", state->first);
    add_value(text, "last", state->last);
    add_value(text, "commit", state->commit);
    add_value(text, "applied", state->applied);

    json_begin_array(text, "terms");
    for (uint32_t i = 0; i < state->runs.count; i++) {
        json_begin_array(text, NULL);
        add_value(text, NULL, state->runs.all[i].first);
        add_value(text, NULL, state->runs.all[i].term);
        json_end_array(text);
    }
    json_end_array(text);
    json_end_object(text);
}

/* Adds the samples and a replica's states of the last ten minutes. The list begins with the state
 * that the replica was in ten minutes ago, however long before that it was recorded. */
static void add_history(struct text *text, const struct http_server *server, raft_group group)
{
    const struct replica_ring *ring = server->recorder->replicas[group];
    uint64_t end = ring != NULL ? ring->count : 0;
    uint64_t begin = end - TL_MIN(end, (uint64_t)STATES_MAX);
    uint64_t now_ns = clock_boottime_ns();
    while (begin + 1 < end &&
           now_ns - ring->states[(begin + 1) % STATES_MAX].recorded_ns > HISTORY_NS) {
        begin++;
    }

    json_begin_document(text);
    struct node_status node;
    node_get_status(server->node, &node);
    add_samples(text, server->recorder,
                describe_is_large(&node) ? LARGE_HISTORY_SAMPLES_COUNT : SAMPLES_MAX);

    json_begin_array(text, "raft");
    for (uint64_t i = begin; i < end; i++) {
        add_state(text, server, group, &ring->states[i % STATES_MAX]);
    }
    json_end_array(text);
    json_end_object(text);
}

/* Adds a JSON document, or only its member `name` if that is not NULL, and releases the
 * document. */
static void add_document(struct text *text, const char *member, json_t *json, const char *name)
{
    json_begin_encoded(text, member);
    text_add_document(text, name != NULL ? json_object_get(json, name) : json);
    json_decref(json);
}

static void add_report(struct text *text, struct http_server *server, bool is_own)
{
    struct node_status node;
    node_get_status(server->node, &node);
    bool is_brief = !is_own && describe_is_large(&node);

    json_begin_document(text);
    add_value(text, "time_ms", http_clock_ms());
    json_begin_string(text, "incarnation");
    text_printf(text, "%016llx", (unsigned long long)server->recorder->incarnation);
    json_end_string(text);
    add_document(text, "status", status_describe(server, false, is_brief), NULL);
    add_document(text, "cluster", cluster_describe(server, is_brief), NULL);
    if (!is_brief) add_document(text, "tablets", tablets_describe(server), "tablets");

    json_write_bool(text, "fault_injection", server->options.has_fault_injection);
    add_value(text, "events_count", observer_events(server)->added_count);
    add_samples(text, server->recorder, REPORT_SAMPLES_COUNT);

    json_begin_array(text, "raft");
    for (uint32_t i = 0; i < node.groups_count; i++) {
        struct node_group_status group;
        node_get_group_status(server->node, node.groups[i], &group);
        const struct replica_state state = make_state(server->recorder, &group);
        add_state(text, server, group.group, &state);
    }
    json_end_array(text);
    json_end_object(text);
}

struct buf *recorder_reply(struct http_server *server, enum inquiry_kind kind, raft_group group,
                           bool is_own)
{
    if (kind == INQUIRY_TOKEN_USES) return use_keeper_reply(server);
    TL_ASSERT(kind <= INQUIRY_EVENTS && group < NODE_GROUPS_MAX);
    if (kind == INQUIRY_EVENTS) return cluster_event_ring_encode(observer_events(server));
    h2o_mem_pool_t pool;
    h2o_mem_init_pool(&pool);
    struct text text = text_make(&pool, REPLY_BYTES);
    if (kind == INQUIRY_REPORT) {
        add_report(&text, server, is_own);
    } else {
        add_history(&text, server, group);
    }
    struct buf *reply = buf_copy(text_bytes(&text));
    h2o_mem_clear_pool(&pool);
    return reply;
}

static_assert(GENESIS_GROUPS_MAX <= NODE_GROUPS_MAX, "an inquiry names no other group");
