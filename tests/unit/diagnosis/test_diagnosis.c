/* Tests of the diagnosis: recorded states of real clusters, states that are rare or brief, large
 * clusters, and malformed reports.
 *
 * Each line of recorded.jsonl is a state that a system test has caused:
 *
 *   test       the name of that test
 *   reports    the asked node first; only the fields that the diagnosis reads, without those that
 *              are null, false or empty where that means the same
 *   exit_code  that of `trilith status`
 *   lines      lines that `trilith status` prints below its table
 *   severity   that of the dashboard's headline
 *   codes      the findings that the dashboard shows
 *
 * The verdicts were not made by this library, but by the separate judges that `trilith status` and
 * the dashboard had in commit 3d9ea91e. Where those disagreed, a line has the more severe verdict,
 * except that a cluster that is forming has not lost its quorum.
 */

#include <stdio.h>
#include <string.h>

#include "src/diagnosis/check.h"
#include "tests/lib/unit.h"
#include "trilith/base/clock.h"
#include "trilith/client.h"

static struct diagnosis diagnosis;
static json_t *states; /* the lines of recorded.jsonl */

static void load_states(void)
{
    FILE *file = fopen(TL_SRCDIR "/tests/unit/diagnosis/recorded.jsonl", "r");
    cr_assert_not_null(file);
    states = json_array();
    for (json_t *state; (state = json_loadf(file, JSON_DISABLE_EOF_CHECK, NULL)) != NULL;)
        (void)json_array_append_new(states, state);
    cr_assert(feof(file) && json_array_size(states) > 0);
    (void)fclose(file);
}

static void free_states(void)
{
    diagnosis_deinit(&diagnosis);
    json_decref(states);
}

TestSuite(diagnosis, .init = load_states, .fini = free_states);

static void judge(const json_t *array)
{
    struct node_report reports[CLUSTER_MEMBERS_MAX] = {};
    for (size_t i = 0; i < json_array_size(array); i++) {
        const json_t *report = json_array_get(array, i);
        reports[i] = (struct node_report){.address = document_text(report, "address"),
                                          .status = json_object_get(report, "status"),
                                          .cluster = json_object_get(report, "cluster"),
                                          .is_endpoint = document_is_true(report, "endpoint"),
                                          .is_stopped = document_is_true(report, "stopped")};
    }
    diagnosis_deinit(&diagnosis);
    diagnose(reports, json_array_size(array), &diagnosis);
}

static const struct finding *find(const char *code)
{
    for (uint32_t i = 0; i < diagnosis.findings_count; i++) {
        if (strcmp(diagnosis.findings[i].code, code) == 0) return &diagnosis.findings[i];
    }
    return NULL;
}

static bool says(const char *text)
{
    for (uint32_t i = 0; i < diagnosis.findings_count; i++) {
        if (strstr(diagnosis.findings[i].text, text) != NULL) return true;
    }
    return false;
}

static uint32_t count_topic(enum finding_topic topic)
{
    uint32_t count = 0;
    for (uint32_t i = 0; i < diagnosis.findings_count; i++)
        count += diagnosis.findings[i].topic == topic;
    return count;
}

Test(diagnosis, the_findings_contain_the_recorded_verdicts)
{
    for (size_t i = 0; i < json_array_size(states); i++) {
        const json_t *state = json_array_get(states, i);
        judge(json_object_get(state, "reports"));
        cr_expect_eq(diagnosis.refuses_writes ? TRILITH_UNAVAILABLE : TRILITH_OK,
                     document_integer(state, "exit_code"), "line %zu", i + 1);
        cr_expect_eq(count_topic(TOPIC_TOLERANCE), 1U, "line %zu", i + 1);

        size_t k;
        const json_t *item;
        json_array_foreach(json_object_get(state, "lines"), k, item)
        {
            const char *line = json_string_value(item);
            cr_expect(says(line), "line %zu: %s", i + 1, line);
        }
        json_array_foreach(json_object_get(state, "codes"), k, item)
        {
            const char *code = json_string_value(item);
            cr_expect_not_null(find(code), "line %zu: %s", i + 1, code);
        }

        json_t *described = diagnosis_describe(&diagnosis);
        cr_expect_eq(json_array_size(described), diagnosis.findings_count);
        cr_expect_str_eq(document_text(json_array_get(described, 0), "severity"),
                         document_text(state, "severity"), "line %zu", i + 1);
        json_decref(described);
    }
}

Test(diagnosis, the_api_description_has_each_code_with_its_severity)
{
    static const char *const severities[] = {"error", "warning", "progress", "ok", "info"};
    FILE *file = fopen(TL_SRCDIR "/docs/api_description.yml", "r");
    cr_assert_not_null(file);
    size_t count = 0;
    char line[4096];
    while (count < check_rows_count && fgets(line, sizeof line, file) != NULL) {
        const struct check_row *row = &check_rows[count];
        char wanted[128];
        (void)snprintf(wanted, sizeof wanted, "| `%s` | %s%s |", row->code,
                       severities[row->severity], row->refuses_writes ? ", refuses writes" : "");
        count += strstr(line, wanted) != NULL;
    }
    (void)fclose(file);
    cr_assert_eq(count, check_rows_count, "%s is missing", check_rows[count].code);
}

/* ---- constructed states ---- */

/* Returns the reports of a healthy cluster that the first node leads. Like /v1/overview, it has
 * digits instead of the list of members in all other reports. */
static json_t *make_reports(uint32_t count)
{
    char digits[CLUSTER_MEMBERS_MAX + 1] = {};
    memset(digits, '1', count);
    json_t *reports = json_array();
    json_t *members = json_array();
    for (uint32_t i = 0; i < count; i++) {
        char name[16];
        (void)snprintf(name, sizeof name, "n%u", i);
        json_t *groups = json_array();
        for (int id = 0; id < 2; id++) {
            (void)json_array_append_new(
                groups, json_pack("{s:i, s:i, s:i, s:b, s:b, s:s, s:o*}", "group", id, "last", 9,
                                  "can_lose", 1, "has_quorum", true, "voters_known", true, "table",
                                  "ok", "peers", i == 0 ? json_array() : NULL));
        }
        (void)json_array_append_new(
            members, json_pack("{s:s, s:s, s:b}", "address", name, "store_id", name, "live", true));
        (void)json_array_append_new(
            reports,
            json_pack("{s:s, s:b, s:{s:s, s:b, s:i, s:O}, s:{s:s, s:o}}", "address", name,
                      "endpoint", i == 0, "status", "store_id", name, "ready", true, "uptime_s", 99,
                      "groups", groups, "cluster", "live_members", digits, "groups", groups));
    }
    (void)json_object_update_new(
        json_object_get(json_array_get(reports, 0), "cluster"),
        json_pack("{s:o, s:[{s:i, s:[i]}]}", "members", members, "shards", "id", 1, "tablets", 1));
    return reports;
}

/* Merges a JSON text into a report. Its single quotes stand for double quotes. */
static void change(json_t *reports, size_t at, const char *text)
{
    char quoted[512];
    (void)snprintf(quoted, sizeof quoted, "%s", text);
    for (char *quote = quoted; (quote = strchr(quote, '\'')) != NULL;) *quote = '"';
    json_t *changes = json_loads(quoted, 0, NULL);
    cr_assert_eq(json_object_update_recursive(json_array_get(reports, at), changes), 0, "%s", text);
    json_decref(changes);
}

Test(diagnosis, a_node_that_has_just_started_is_not_partitioned)
{
    json_t *reports = make_reports(3);
    change(reports, 0, "{'endpoint':false, 'cluster':{'live_members':'110'}}");
    change(reports, 1, "{'cluster':{'live_members':'110'}}");
    change(reports, 2,
           "{'endpoint':true, 'cluster':{'live_members':'001'}, 'status':{'uptime_s':9, "
           "'ready':false, 'reason':'no leader', 'without_leader':[0,1]}}");
    judge(reports);
    cr_assert(find("partitioned") == NULL && find("link_broken") == NULL);
    cr_assert(says("has just started") && diagnosis.refuses_writes);

    change(reports, 2, "{'status':{'uptime_s':10}}");
    judge(reports);
    cr_assert(says("partitioned 1 | 2: n2 is cut off") && says("Only the larger side"));
    cr_assert(says("between n1 and n2 is broken") && says("you asked is cut off"));

    /* A start on one side does not hide a partition. */
    change(reports, 1, "{'status':{'uptime_s':0}}");
    judge(reports);
    cr_assert(says("n2 is cut off"));
    json_decref(reports);
}

Test(diagnosis, each_state_of_a_node_has_its_finding)
{
    static const struct {
        const char *code;
        bool refuses_writes;
        const char *status;
    } cases[] = {
        {"restoring", true, "'restoring':true"},
        {"other_cluster", true, "'claimed':true"},
        {"not_ready", false, "'reason':'restoring: a text is no verdict'"},
        {"read_only", true, "'groups':[{'group':1, 'applied':5, 'read_only':''}]"},
        {"diverged", false, "'groups':[{'digests':'diverged'}]"},
        {"replicas_differ", false, "'groups':[{'differing':[null]}]"},
        {"table_damaged", false, "'groups':[{'table':'damaged'}]"},
        {"log_full", false, "'groups':[{'table':'repairing', 'refuses_entries':true}]"},
        {"keys_locked", false, "'groups':[{'group':1, 'intent_age_ms':5001}]"},
        {"job_aborted", false, "'aborted_jobs':[{'age_s':86400}]"},
        {"slow_disk", false, "'disk':{'log_commit_slow':true}"},
        {"disk_saturated", false, "'disk':{'saturated':true}"},
        {"tentative_writes", false, "'tentative':{'writes':1}"},
        {"reload_failed", false, "'security':{'not_reloaded':['--tls-cert']}"},
        {"node_warning", false, "'warning':'beware'"},
        {"new_store", false, "'store_id':'other'"},
    };
    for (size_t i = 0; i < TL_COUNT_OF(cases); i++) {
        json_t *reports = make_reports(3);
        judge(reports);
        cr_assert(find("all_up") != NULL && find(cases[i].code) == NULL, "%s", cases[i].code);

        char text[256];
        (void)snprintf(text, sizeof text, "{'status':{%s}}", cases[i].status);
        change(reports, 1, text);
        judge(reports);
        cr_expect_not_null(find(cases[i].code), "%s", cases[i].code);
        cr_expect_eq(diagnosis.refuses_writes, cases[i].refuses_writes, "%s", cases[i].code);
        json_decref(reports);
    }
}

Test(diagnosis, an_upgrade_is_unfinished_once_all_members_know_a_newer_format)
{
    json_t *reports = make_reports(3);
    change(reports, 0, "{'cluster':{'format_version':9}}");
    const json_t *cluster = json_object_get(json_array_get(reports, 0), "cluster");
    for (size_t i = 0; i < 3; i++) {
        json_t *member = json_array_get(json_object_get(cluster, "members"), i);
        (void)json_object_set_new(member, "format_version", json_integer(10));
        judge(reports);
        cr_assert_eq(find("upgrade_unfinished") != NULL, i == 2);
    }
    json_decref(reports);
}

Test(diagnosis, a_partition_of_the_largest_cluster_has_few_findings_and_takes_little_time)
{
    json_t *reports = make_reports(SHARDED_MEMBERS_MAX);
    for (uint32_t i = 0; i < SHARDED_MEMBERS_MAX; i++) {
        char digits[SHARDED_MEMBERS_MAX + 1] = {};
        for (uint32_t k = 0; k < SHARDED_MEMBERS_MAX; k++)
            digits[k] = (i < 65) == (k < 65) ? '1' : '0';
        (void)json_object_set_new(json_object_get(json_array_get(reports, i), "cluster"),
                                  "live_members", json_string(digits));
    }

    /* The best of several runs does not depend on the load of the machine. */
    uint64_t best_ns = UINT64_MAX;
    for (int i = 0; i < 20; i++) {
        uint64_t begun_ns = clock_boottime_ns();
        judge(reports);
        uint64_t time_ns = clock_boottime_ns() - begun_ns;
        best_ns = TL_MIN(best_ns, time_ns);
    }
    cr_assert_lt(best_ns / 1000, UNIT_SIZE(5'000U, 50'000U));
    cr_assert(says("partitioned 63 | 65: n65, n66, n67, n68 and 59 others are cut off"));
    cr_assert(says("4095 links are broken in all."));
    cr_assert_lt(diagnosis.findings_count, 20U);
    json_decref(reports);
}

/* ---- malformed reports ---- */

/* Replaces each field of the object in turn with values of other types, and judges the reports. */
static void spoil_fields(const json_t *reports, json_t *object)
{
    json_t *values = json_loads("[null, -7, 9223372036854775807, \"\", [null, 99], {}]", 0, NULL);
    for (void *at = json_object_iter(object); at != NULL; at = json_object_iter_next(object, at)) {
        json_t *original = json_incref(json_object_iter_value(at));
        for (size_t i = 0; i < json_array_size(values); i++) {
            (void)json_object_iter_set(object, at, json_array_get(values, i));
            judge(reports);
            cr_assert_eq(count_topic(TOPIC_TOLERANCE), 1U, "%s", json_object_iter_key(at));
        }
        (void)json_object_iter_set_new(object, at, original);
    }
    json_decref(values);
}

Test(diagnosis, any_json_is_accepted)
{
    static const char *const arrays[] = {"groups", "members", "shards"};
    for (size_t i = 0; i < json_array_size(states); i += 5) {
        const json_t *reports = json_object_get(json_array_get(states, i), "reports");
        json_t *report = json_array_get(reports, 0);
        json_t *cluster = json_object_get(report, "cluster");
        spoil_fields(reports, report);
        spoil_fields(reports, json_object_get(report, "status"));
        spoil_fields(reports, cluster);
        for (size_t k = 0; k < TL_COUNT_OF(arrays); k++)
            spoil_fields(reports, json_array_get(json_object_get(cluster, arrays[k]), 0));
    }
}
