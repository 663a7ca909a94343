/* versions.c - see versions.h.
 *
 * The operator sets rules, purges, adds small steps to sweeps, and makes the groups read-only for a
 * moment. The reader takes the steps of `trilith export --versions --until` while other clients
 * write, and sends each request to any node. Both visit only the groups that have keys, one after
 * the other.
 */

#include "versions.h"

#include <inttypes.h>
#include <stdlib.h>

#include "past_check.h"

#define TRIES_MAX 8u /* how often a request is sent before its task is abandoned */

enum stage {
    STAGE_OPERATOR, /* the only stage of the operator; the others are the reader's, in order */
    STAGE_ADVANCE,
    STAGE_RULES,
    STAGE_INDEXES,
    STAGE_CONFIRM,
    STAGE_VALUES,
};

struct actor {
    struct sim *sim;
    uint32_t number;
    bool is_busy; /* true during a task */
    enum stage stage;
    uint32_t position; /* the position of the stage's present group, or key for STAGE_VALUES */
    uint32_t tries_count;
    struct buf *entry; /* the task's command, or NULL */
    struct node_write write;
    struct node_fetch fetch;

    /* The outcome of the last request. It is judged in the next event, when the model has caught
     * up with the node. */
    bool has_outcome;
    enum tl_err err;
    struct kv_result written;
    struct fetch_result fetched;
    struct buf *bytes; /* the results or rows of the outcome, or NULL */
};

struct sim_versions {
    struct prng random;
    raft_group groups[SIM_KEYS_MAX];
    uint32_t groups_count;
    struct actor actors[2];
    struct version_counters counters;

    /* The state of the reader. */
    struct past_check check;
    struct buf *after;                  /* the last key of the previous page, or NULL */
    raft_index advanced[SIM_KEYS_MAX];  /* the entry that has advanced each group's clock */
    struct past_point horizon, present; /* the latest horizon and earliest present of all groups */
};

static uint64_t below(struct sim *sim, uint64_t bound)
{
    return prng_below(&sim->versions->random, bound);
}

static void push_next(struct actor *actor, uint64_t mean_ns)
{
    struct sim *sim = actor->sim;
    sim_push(sim, sim->now_ns + SIM_US + sim_exponential(&sim->versions->random, mean_ns),
             &(struct sim_event){.kind = EVENT_VERSIONS, .node = SIM_WORLD, .peer = actor->number});
}

void versions_init(struct sim *sim)
{
    if (!sim->swarm.has_versions) return;
    struct sim_versions *versions = sim->versions = calloc(1, sizeof *versions);
    TL_ASSERT(versions != NULL);
    prng_init(&versions->random, sim->options.seed ^ 0x76657273);
    for (uint32_t key = 0; key < sim->swarm.keys_count; key++) {
        uint32_t at = 0;
        raft_group group = tablets_group_of(sim, key);
        while (at < versions->groups_count && versions->groups[at] != group) at++;
        if (at == versions->groups_count) versions->groups[versions->groups_count++] = group;
    }
    for (uint32_t i = 0; i < TL_COUNT_OF(versions->actors); i++) {
        versions->actors[i] = (struct actor){.sim = sim, .number = i};
        push_next(&versions->actors[i], 500 * SIM_MS);
    }
}

void versions_deinit(struct sim *sim)
{
    struct sim_versions *versions = sim->versions;
    if (versions == NULL) return;
    for (uint32_t i = 0; i < TL_COUNT_OF(versions->actors); i++) {
        buf_release(versions->actors[i].entry);
        buf_release(versions->actors[i].bytes);
    }
    buf_release(versions->after);
    past_check_deinit(&versions->check);
    version_counters_add(&sim->result->counters.versions, &versions->counters);
    for (uint32_t g = 0; g < sim->groups_count; g++)
        version_counters_add(&sim->result->counters.versions, &sim->models[g].lasting.counters);
    free(TL_TAKE(&sim->versions));
}

const char *versions_find_unsettled(const struct sim *sim, raft_group group)
{
    if (sim->versions == NULL) return NULL;
    if (sim->versions->actors[0].is_busy || sim->versions->actors[1].is_busy)
        return "or another has requests for versions";
    if (sim->models[group].is_read_only) return "and others are read-only";
    for (uint32_t i = 0; i < sim->swarm.nodes_count; i++) {
        if (!sim->nodes[i].is_wanted || !host_has(&sim->nodes[i], group)) continue;
        static struct node_status status;
        node_get_status(sim->nodes[i].node, &status);
        if (status.effect_bytes > 0) return "or another still charges the effect of an entry";
    }

    /* The group's clock may be ahead of the leader's, which then waits. */
    const struct model_lasting *lasting = &sim->models[group].lasting;
    bool is_urgent = lasting->rules.cursor.count > 0 || lasting->rules.not_before_us == 0;
    return is_urgent && model_sweep_is_due(&sim->models[group]) ? "has an unfinished sweep" : NULL;
}

/* ---- choosing a task ---- */

/* Returns the prefix of a rule that the model has, or NULL. */
static const struct bytes *draw_known_prefix(struct sim *sim)
{
    const struct version_rules *rules = &sim->models[sim->versions->groups[0]].lasting.rules;
    return rules->count > 0 ? &rules->all[below(sim, rules->count)].prefix : NULL;
}

static bool is_any_read_only(const struct sim *sim)
{
    for (uint32_t group = 1; group < sim->groups_count; group++) {
        if (sim->models[group].is_read_only) return true;
    }
    return false;
}

static struct buf *draw_command(struct sim *sim)
{
    if (is_any_read_only(sim)) return command_encode(&(struct command){.type = COMMAND_READ_ONLY});
    if (sim->models[sim->versions->groups[0]].formats >= FORMATS_READ_ONLY && below(sim, 8) == 0) {
        return command_encode(&(struct command){.type = COMMAND_READ_ONLY,
                                                .is_read_only = 1,
                                                .value = bytes_make("moving", below(sim, 7))});
    }

    uint8_t spaces[2][KEY_BYTES_MAX], settings[RULE_SETTINGS_BYTES];
    struct bytes keys[2];
    for (uint32_t i = 0; i < 2; i++) {
        uint32_t number = (uint32_t)below(sim, SIM_KEYS_MAX);
        keys[i] = bytes_make(spaces[i], workload_key(sim, number, spaces[i]));
    }

    const struct bytes *known = draw_known_prefix(sim);
    uint64_t dice = known != NULL ? below(sim, 10) : 0;
    struct command command = {.type = COMMAND_SWEEP, .items_max = 1};
    if (dice < 6) {
        static const uint32_t counts[] = {0, 2, 2, 3, 5, 20, 100, 100};
        const size_t lengths[] = {0, 0, 0, 1, 1, 3, TL_MIN(keys[0].count, SHORT_KEY_BYTES_MAX)};
        struct version_rule rule = {.prefix = keys[0]};
        rule.prefix.count = lengths[below(sim, TL_COUNT_OF(lengths))];
        if (dice >= 1) rule.prefix = *known;
        rule.count = counts[below(sim, TL_COUNT_OF(counts))];
        rule.deleted_for_s = below(sim, 3) == 0 ? 7200 : 1;
        command = command_of_rule(&rule, settings);
    } else if (dice < 9) {
        command = (struct command){.type = COMMAND_PURGE, .key = keys[0], .value = keys[1]};
        if (below(sim, 2) == 0) command.key.count = 0;
        if (below(sim, 2) == 0) command.value.count = 0;
    }
    command_set_format(&command, FORMATS_AUTHORS, bytes_of("root"));
    return command_encode(&command);
}

static void enter(struct actor *actor, enum stage stage)
{
    actor->stage = stage;
    actor->position = 0;
    actor->sim->versions->horizon = (struct past_point){};
    actor->sim->versions->present =
        (struct past_point){.time_us = UINT64_MAX, .revision = UINT64_MAX};
}

static bool begin_task(struct sim *sim, struct actor *actor)
{
    buf_release(TL_TAKE(&actor->entry));
    actor->position = actor->tries_count = 0;
    if (actor->number == 0) {
        actor->entry = draw_command(sim);
        return true;
    }

    struct sim_versions *versions = sim->versions;
    const struct bytes *prefix = draw_known_prefix(sim);
    if (prefix == NULL) return false;
    buf_release(TL_TAKE(&versions->after));
    past_check_deinit(&versions->check);
    versions->check = (struct past_check){.models = &sim->models[1],
                                          .models_count = sim->groups_count - 1,
                                          .prefix = *prefix,
                                          .counters = &versions->counters};
    actor->entry =
        command_encode(&(struct command){.type = COMMAND_SWEEP, .format = FORMATS_AUTHORS});
    enter(actor, STAGE_ADVANCE);
    return true;
}

/* ---- sending requests ---- */

static void keep_outcome(struct actor *actor, enum tl_err err, struct bytes bytes)
{
    actor->has_outcome = true;
    actor->err = err;
    buf_release(actor->bytes);
    actor->bytes = buf_copy(bytes);
    push_next(actor, fetch_has_result(err) ? SIM_MS : 30 * SIM_MS);
}

static void on_written(struct node_write *write, enum tl_err err, const struct kv_result *result)
{
    struct actor *actor = write->context;
    actor->written = err == TL_OK ? *result : (struct kv_result){};
    keep_outcome(actor, err, actor->written.results);
}

static void on_fetched(struct node_fetch *fetch, enum tl_err err, const struct fetch_result *result)
{
    struct actor *actor = fetch->context;
    actor->fetched = fetch_has_result(err) ? *result : (struct fetch_result){};
    keep_outcome(actor, err, actor->fetched.rows);
}

static struct fetch make_fetch(struct sim *sim, const struct node *node, const struct actor *actor)
{
    const struct sim_versions *versions = sim->versions;
    if (actor->stage == STAGE_VALUES) {
        const struct past_key_choice *key = &versions->check.keys[actor->position];
        return (struct fetch){.kind = FETCH_ROW,
                              .group = node_group_of_key(node, buf_bytes(key->key)),
                              .key = buf_bytes(key->key),
                              .item = VERSIONS_VALUE,
                              .revision = key->choice.revision};
    }
    struct fetch fetch = {.kind = FETCH_RULES, .group = versions->groups[actor->position]};
    if (actor->stage != STAGE_INDEXES) return fetch;
    fetch.kind = FETCH_PAGE;
    fetch.item = VERSIONS_INDEX;
    fetch.prefix = versions->check.prefix;
    fetch.rows_max = 1 + (uint32_t)below(sim, SIM_KEYS_MAX);
    if (versions->after != NULL) fetch.after = buf_bytes(versions->after);
    return fetch;
}

static void send_request(struct sim *sim, struct actor *actor)
{
    struct sim_node *node = &sim->nodes[below(sim, sim->swarm.nodes_count)];
    if (!host_has_cluster(node) || node->paused_until_ns > sim->now_ns ||
        node_formats(node->node) < FORMATS_AUTHORS) {
        keep_outcome(actor, TL_ERR_NO_LEADER, bytes_make(NULL, 0));
        return;
    }

    sim_trace(sim, "n%u gets a request for versions in stage %d", node->number, (int)actor->stage);
    uint64_t deadline_ns = host_node_time(node, sim->now_ns) + sim->swarm.request_timeout_ns;
    enum tl_err err;
    if (actor->stage <= STAGE_ADVANCE) {
        actor->write = (struct node_write){.group = sim->versions->groups[actor->position],
                                           .entry = buf_copy(buf_bytes(actor->entry)),
                                           .deadline_ns = deadline_ns,
                                           .on_done = on_written,
                                           .context = actor};
        err = node_write(node->node, &actor->write);
        if (err != TL_OK) buf_release(TL_TAKE(&actor->write.entry));
    } else {
        actor->fetch = (struct node_fetch){.query = make_fetch(sim, node->node, actor),
                                           .deadline_ns = deadline_ns,
                                           .on_done = on_fetched,
                                           .context = actor};
        err = node_fetch(node->node, &actor->fetch);
    }
    if (err != TL_OK) keep_outcome(actor, err, bytes_make(NULL, 0));
    host_wake(sim, node);
}

/* ---- judging outcomes; each function returns whether the task continues ---- */

static bool judge_write(struct sim *sim, struct actor *actor)
{
    struct sim_versions *versions = sim->versions;
    const struct kv_result *result = &actor->written;
    const struct kv_result *expected =
        &model_step(&sim->models[versions->groups[actor->position]], result->index)->result;
    if (result->status != expected->status || result->raw_number != expected->raw_number ||
        !bytes_equal(buf_bytes(actor->bytes), expected->results)) {
        sim_fail(sim, "the result of entry %" PRIu64 " for versions is not the model's",
                 result->index);
    }

    if (actor->stage == STAGE_ADVANCE) versions->advanced[actor->position] = result->index;
    if (++actor->position < versions->groups_count) return true;
    if (actor->stage == STAGE_OPERATOR) return false;
    enter(actor, STAGE_RULES);
    return true;
}

/* Chooses a point at or just before a recent entry, or at the horizon. */
static bool choose_point(struct sim *sim)
{
    struct sim_versions *versions = sim->versions;
    const struct model *model = &sim->models[versions->groups[below(sim, versions->groups_count)]];
    uint64_t span = UINT64_C(4) << below(sim, 8);
    span = TL_MIN(span, model->steps_count);
    const struct model_step *step = model_step(model, model->steps_count - below(sim, span));
    struct past_point *point = &versions->check.select.point;
    if (!sim_is_sharded(sim) && below(sim, 2) == 0) {
        point->revision = TL_MAX(step->revision, versions->horizon.revision);
        return point->revision <= versions->present.revision;
    }
    point->time_us = TL_MIN(step->clock_us, versions->present.time_us) - below(sim, 2);
    point->time_us = TL_MAX(point->time_us, versions->horizon.time_us);
    return point->time_us < versions->present.time_us;
}

/* Moves to the next key whose value must be read. */
static bool find_present_key(const struct past_check *check, struct actor *actor)
{
    while (actor->position < check->keys_count &&
           check->keys[actor->position].choice.verdict != PAST_PRESENT) {
        actor->position++;
    }
    return actor->position < check->keys_count;
}

static bool judge_state(struct sim *sim, struct actor *actor)
{
    struct sim_versions *versions = sim->versions;
    const struct past_point point = versions->check.select.point;
    if (point.revision != 0 ? point.revision < versions->horizon.revision
                            : point.time_us < versions->horizon.time_us) {
        return false;
    }
    /* A time names no state if a clock has passed it twice. */
    for (uint32_t i = 0; i < versions->groups_count; i++) {
        if (sim->models[versions->groups[i]].lasting.set_back_index > versions->advanced[i])
            return false;
    }

    const char *problem = past_check_finish(&versions->check, versions->horizon.time_us);
    if (problem != NULL) {
        sim_fail(sim, "%s (time %" PRIu64 ", revision %" PRIu64 ")", problem, point.time_us,
                 point.revision);
    }
    enter(actor, STAGE_VALUES);
    return problem == NULL && find_present_key(&versions->check, actor);
}

static bool judge_rules(struct sim *sim, struct actor *actor, struct bytes value)
{
    struct sim_versions *versions = sim->versions;
    const struct fetch_result *result = &actor->fetched;
    const struct model *model = &sim->models[versions->groups[actor->position]];
    if (result->time_us != model_step(model, result->applied)->clock_us)
        sim_fail(sim, "the clock at entry %" PRIu64 " is not the model's", result->applied);

    struct version_rules rules = {};
    TL_ASSERT(value.count == 0 || version_rules_decode(value, &rules));
    uint32_t at = version_rules_find(&rules, versions->check.prefix);
    if (at == rules.count || !rules.all[at].is_ready) return false;
    versions->horizon.time_us = TL_MAX(versions->horizon.time_us, rules.all[at].horizon_us);
    versions->horizon.revision = rules.all[at].horizon_revision;
    versions->present.time_us = TL_MIN(versions->present.time_us, result->time_us);
    versions->present.revision = result->revision;

    if (++actor->position < versions->groups_count) return true;
    if (actor->stage == STAGE_CONFIRM) return judge_state(sim, actor);
    bool has_point = choose_point(sim);
    enter(actor, STAGE_INDEXES);
    return has_point;
}

static bool judge_fetch(struct sim *sim, struct actor *actor)
{
    struct sim_versions *versions = sim->versions;
    struct reader rows = reader_make(buf_bytes(actor->bytes));
    struct row_header header;
    struct bytes key, content_type, value = {};
    while (fetch_row_next(&rows, &key, &header, &content_type, &value) &&
           actor->stage == STAGE_INDEXES) {
        past_check_add(&versions->check, key, value);
        buf_release(versions->after);
        versions->after = buf_copy(key);
    }

    if (actor->stage == STAGE_INDEXES) {
        if (!actor->fetched.is_last) return true;
        buf_release(TL_TAKE(&versions->after));
        if (++actor->position == versions->groups_count) enter(actor, STAGE_CONFIRM);
        return true;
    }
    if (actor->stage != STAGE_VALUES) return judge_rules(sim, actor, value);

    const char *problem =
        past_check_value(&versions->check, &versions->check.keys[actor->position++],
                         actor->err == TL_OK ? &value : NULL);
    if (problem != NULL) sim_fail(sim, "%s", problem);
    return find_present_key(&versions->check, actor);
}

static bool judge_outcome(struct sim *sim, struct actor *actor)
{
    actor->has_outcome = false;
    bool is_write = actor->stage <= STAGE_ADVANCE;
    if (is_write ? actor->err != TL_OK : !fetch_has_result(actor->err))
        return ++actor->tries_count < TRIES_MAX;
    actor->tries_count = 0;
    return is_write ? judge_write(sim, actor) : judge_fetch(sim, actor);
}

void versions_on_event(struct sim *sim, const struct sim_event *event)
{
    struct actor *actor = &sim->versions->actors[event->peer];
    if (actor->has_outcome) {
        actor->is_busy = judge_outcome(sim, actor);
    } else {
        bool has_task = !sim->is_calm || (actor->number == 0 && is_any_read_only(sim));
        actor->is_busy = has_task && begin_task(sim, actor);
    }

    if (actor->is_busy) {
        send_request(sim, actor);
    } else if (!sim->is_calm || actor->number == 0) {
        push_next(actor, actor->number == 0 ? 400 * SIM_MS : 30 * SIM_MS);
    }
}
