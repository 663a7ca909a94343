/* cluster.c - passes a survey to the diagnosis, and prints the findings. */

#include <jansson.h>
#include <stdio.h>
#include <string.h>

#include "cluster.h"
#include "trilith/base/alloc.h"

void cli_table_set_shard(struct cli_table *table, uint32_t row, uint32_t column,
                         const json_t *member)
{
    const json_t *shard = json_object_get(member, "shard");
    if (json_is_integer(shard)) {
        cli_table_set(table, row, column, "%lld", (long long)json_integer_value(shard));
    } else {
        cli_table_set(table, row, column, "none");
    }
}

/* ---- the diagnosis ---- */

const struct cli_member *cli_survey_leader(const struct cli_survey *survey, long long group)
{
    if (group < 0 || group > TABLETS_COUNT) return NULL;
    uint32_t position = survey->diagnosis.leaders[group];
    return position < survey->members_count ? &survey->members[position] : NULL;
}

bool cli_is_link_down(const struct cli_survey *survey, size_t one, size_t other)
{
    return one < CLUSTER_MEMBERS_MAX && other < CLUSTER_MEMBERS_MAX &&
           member_set_has(survey->diagnosis.unlinked[one], (uint32_t)other);
}

static bool is_up(const struct cli_member *member)
{
    return member->status != NULL || document_is_true(member->entry, "live");
}

/* Returns the pairs of members that are up and have no connection with each other. */
static json_t *list_broken_links(const struct cli_survey *survey)
{
    json_t *links = json_array();
    for (size_t i = 0; i < survey->members_count; i++) {
        for (size_t k = i + 1; k < survey->members_count; k++) {
            const struct cli_member *one = &survey->members[i];
            const struct cli_member *other = &survey->members[k];
            if (!cli_is_link_down(survey, i, k) || !is_up(one) || !is_up(other)) continue;
            (void)json_array_append_new(links, json_pack("[s, s]", one->address, other->address));
        }
    }
    return links;
}

void cli_diagnose(struct cli_survey *survey, const json_t *own)
{
    struct node_report *reports = xcalloc(1 + survey->members_count, sizeof *reports);
    reports[0] = (struct node_report){.status = own, .cluster = survey->cluster};
    for (size_t i = 0; i < survey->members_count; i++) {
        const struct cli_member *member = &survey->members[i];
        reports[1 + i] = (struct node_report){
            .address = member->address,
            .status = member->status != NULL ? member->status : member->other,
            .cluster = member->cluster,
            .is_endpoint = member->is_endpoint,
        };
    }
    diagnosis_deinit(&survey->diagnosis);
    diagnose(reports, 1 + survey->members_count, &survey->diagnosis);
    free(reports);

    json_decref(survey->cluster);
    survey->cluster = json_incref(survey->diagnosis.cluster);
    for (size_t i = 0; i < survey->members_count; i++) {
        struct cli_member *member = &survey->members[i];
        member->entry = json_array_get(json_object_get(survey->cluster, "members"), i);
        member->address = document_text(member->entry, "address");
    }
    cli_json_put(survey->cluster, "broken_links", list_broken_links(survey));
}

int cli_get_cluster(struct cli *cli, const char *verb, struct cli_survey *out_survey)
{
    int code = cli_survey_begin(cli, verb, out_survey);
    if (code == TRILITH_OK) code = cli_survey_check(cli, verb, out_survey);
    if (code == TRILITH_OK) cli_diagnose(out_survey, NULL);
    return code;
}

/* ---- findings ---- */

bool cli_is_about(const struct finding *finding, size_t position)
{
    return (finding->topic == TOPIC_NODE || finding->topic == TOPIC_DRAIN) &&
           member_set_next(&finding->members, 0) == position;
}

bool cli_has_problem(const struct cli_survey *survey, const struct cli_member *member)
{
    for (uint32_t i = 0; i < survey->diagnosis.findings_count; i++) {
        const struct finding *finding = &survey->diagnosis.findings[i];
        if (cli_is_about(finding, (size_t)(member - survey->members)) &&
            strcmp(finding->code, "demoted") != 0 && strcmp(finding->code, "leaving") != 0)
            return true;
    }
    return member->status == NULL || member->denial != NULL;
}

void cli_print_findings(const struct cli_survey *survey, enum finding_topic topic)
{
    for (uint32_t i = 0; i < survey->diagnosis.findings_count; i++) {
        const struct finding *finding = &survey->diagnosis.findings[i];
        if (finding->topic == topic) (void)puts(finding->text);
    }
}

void cli_print_plan_quorum(struct cli *cli, const json_t *report)
{
    if (cli_json_integer(report, "can_lose_before") >= 0) return;
    struct cli_survey survey;
    if (cli_get_cluster(cli, "status", &survey) == TRILITH_OK)
        cli_print_findings(&survey, TOPIC_MUST_RETURN);
    cli_survey_end(&survey);
}
