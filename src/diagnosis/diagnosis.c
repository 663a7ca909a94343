/* diagnosis.c - the table of the checks, and the loop that runs them. */

#include "check.h"
#include "trilith/base/alloc.h"

#define CHECK(code, severity, topic, scope) \
    {#code, check_##code, SEVERITY_##severity, TOPIC_##topic, CHECK_##scope, false}
/* A check of the whole cluster whose findings mean that writes are refused. */
#define REFUSAL(code, severity, topic) \
    {#code, check_##code, SEVERITY_##severity, TOPIC_##topic, CHECK_ONCE, true}

/* The first of the most severe findings is the dashboard's headline, so causes come first. */
const struct check_row check_rows[] = {
    /* Whether the cluster serves writes. */
    REFUSAL(no_cluster, WARNING, TOLERANCE),
    REFUSAL(forming, WARNING, TOLERANCE),
    REFUSAL(restoring, ERROR, TOTALS),
    REFUSAL(other_cluster, ERROR, TOTALS),
    REFUSAL(no_quorum, ERROR, TOLERANCE),
    REFUSAL(shard_no_quorum, ERROR, SHARDS),
    REFUSAL(too_damaged, ERROR, TOLERANCE),
    REFUSAL(no_space, ERROR, TOLERANCE),
    REFUSAL(read_only, ERROR, CLUSTER),
    CHECK(membership_no_quorum, WARNING, LEADERS, ONCE),
    REFUSAL(below_quorum, ERROR, TOLERANCE),

    /* The data of each node. */
    CHECK(table_damaged, ERROR, NODE, EACH_REPLICA),
    CHECK(table_repairing, WARNING, NODE, EACH_REPLICA),
    CHECK(log_full, WARNING, NODE, EACH_REPLICA),
    CHECK(diverged, ERROR, NODE, EACH_REPLICA),
    CHECK(replicas_differ, WARNING, NODE, EACH_REPLICA),
    CHECK(node_full, WARNING, NODE, EACH_MEMBER),
    CHECK(tentative_writes, INFO, NODE, EACH_MEMBER),

    /* The network, and what waits for it. */
    CHECK(partitioned, WARNING, CLUSTER, ONCE),
    CHECK(unreachable, WARNING, TOTALS, ONCE),
    CHECK(stopped, INFO, TOTALS, ONCE),
    CHECK(still_heard, INFO, TOTALS, ONCE),
    CHECK(link_broken, WARNING, CLUSTER, ONCE),
    REFUSAL(no_leader, WARNING, LEADERS),
    REFUSAL(shard_no_leader, WARNING, SHARDS),
    REFUSAL(cut_off, WARNING, RECOVERY),
    CHECK(keys_locked, WARNING, TOTALS, ONCE),

    /* The health of each node. */
    CHECK(slow_disk, WARNING, NODE, EACH_MEMBER),
    CHECK(restarting, WARNING, NODE, EACH_MEMBER),
    CHECK(lagging, WARNING, NODE, EACH_MEMBER),
    CHECK(slow_commits, WARNING, DRAIN, EACH_MEMBER),
    CHECK(drained, INFO, DRAIN, EACH_MEMBER),
    CHECK(disk_saturated, WARNING, NODE, EACH_MEMBER),
    CHECK(leaving, INFO, NODE, EACH_MEMBER),
    CHECK(demoted, INFO, NODE, EACH_MEMBER),
    CHECK(replaced, INFO, NODE, EACH_MEMBER),
    CHECK(new_store, WARNING, NODE, EACH_MEMBER),

    /* Changes of the members. */
    CHECK(replacement_paused, INFO, REPLACEMENT, ONCE),
    CHECK(replacement_blocked, WARNING, REPLACEMENT, ONCE),
    CHECK(next_step, INFO, REPLACEMENT, ONCE),
    CHECK(action_needed, WARNING, REPLACEMENT, ONCE),
    CHECK(move_blocked, WARNING, SHARDS, ONCE),
    CHECK(moving, PROGRESS, CLUSTER, ONCE),

    /* These three checks depend on whether an earlier one has found a problem. */
    CHECK(not_ready, WARNING, NODE, EACH_MEMBER),
    CHECK(all_up, OK, TOTALS, ONCE),
    CHECK(no_redundancy, WARNING, TOTALS, ONCE),

    /* Risks and advice. */
    CHECK(node_warning, WARNING, NODE, EACH_MEMBER),
    CHECK(secrets_differ, WARNING, SECURITY, ONCE),
    CHECK(audit_differs, WARNING, SECURITY, ONCE),
    CHECK(audit_failing, WARNING, SECURITY, ONCE),
    CHECK(reload_failed, WARNING, SECURITY, EACH_MEMBER),
    CHECK(node_open, WARNING, SECURITY, ONCE),
    CHECK(cluster_open, INFO, SECURITY, ONCE),
    CHECK(upgrade_unfinished, WARNING, CLUSTER, ONCE),
    CHECK(job_aborted, INFO, CLUSTER, ONCE),
    CHECK(can_lose, INFO, TOLERANCE, ONCE),
    CHECK(tolerance_limited, INFO, LIMIT, ONCE),
    CHECK(must_return, INFO, MUST_RETURN, ONCE),
    CHECK(recovery, INFO, RECOVERY, ONCE),
    CHECK(no_zone, WARNING, ZONES, ONCE),
    CHECK(zone_dependent, WARNING, ZONES, ONCE),
    CHECK(zones_spread, INFO, ZONES, ONCE),
    CHECK(backup, INFO, BACKUPS, ONCE),
    CHECK(archive, INFO, BACKUPS, ONCE),
};
const size_t check_rows_count = TL_COUNT_OF(check_rows);

static void run_row(struct check check)
{
    if (check.row->scope == CHECK_ONCE) {
        check.row->run(&check);
        return;
    }
    for (uint32_t i = 0; i < check.facts->members_count; i++) {
        check.member = &check.facts->members[i];
        if (check.row->scope == CHECK_EACH_MEMBER) {
            check.row->run(&check);
            continue;
        }
        const json_t *replicas = json_object_get(check.member->status, "groups");
        for (size_t k = 0; k < json_array_size(replicas); k++) {
            check.replica = json_array_get(replicas, k);
            check.row->run(&check);
        }
    }
}

static void run_checks(const struct facts *facts, struct diagnosis *diagnosis)
{
    struct check check = {.facts = facts, .cluster = facts->cluster, .diagnosis = diagnosis};
    for (check.row = check_rows; check.row < check_rows + check_rows_count; check.row++) {
        uint32_t first = diagnosis->findings_count;
        run_row(check);
        for (uint32_t i = first; i < diagnosis->findings_count; i++) {
            check.is_troubled |= diagnosis->findings[i].severity <= SEVERITY_WARNING;
            check.is_refused |= diagnosis->findings[i].refuses_writes;
        }
    }
    diagnosis->refuses_writes = check.is_refused;
}

static json_t *describe_read_only(const struct facts *facts)
{
    if (facts->read_only == 0) return json_null();
    const json_t *last = facts->groups[63 - __builtin_clzll(facts->read_only)].newest;
    return json_pack("{s:s, s:o}", "message", document_text(last, "read_only"), "tablets",
                     document_group_array(facts->read_only));
}

void diagnose(const struct node_report *reports, size_t count, struct diagnosis *out_diagnosis)
{
    TL_ASSERT(count > 0);
    struct facts facts = {};
    facts_gather(&facts, reports, count);

    *out_diagnosis =
        (struct diagnosis){.cluster = facts.cluster, .read_only = describe_read_only(&facts)};
    for (uint32_t id = 0; id <= TABLETS_COUNT; id++) {
        const struct member_facts *leader = facts.groups[id].leader;
        out_diagnosis->leaders[id] = leader != NULL ? leader->position : MEMBER_NONE;
    }
    for (uint32_t i = 0; i < facts.members_count; i++)
        out_diagnosis->unlinked[i] = facts.members[i].unlinked;
    run_checks(&facts, out_diagnosis);
}

void diagnosis_deinit(struct diagnosis *diagnosis)
{
    for (uint32_t i = 0; i < diagnosis->findings_count; i++) free(diagnosis->findings[i].text);
    free(diagnosis->findings);
    json_decref(diagnosis->cluster);
    json_decref(diagnosis->read_only);
    *diagnosis = (struct diagnosis){};
}

static json_t *describe_finding(const struct finding *finding, const json_t *members)
{
    static const char *const severities[] = {
        [SEVERITY_ERROR] = "error",       [SEVERITY_WARNING] = "warning",
        [SEVERITY_PROGRESS] = "progress", [SEVERITY_OK] = "ok",
        [SEVERITY_INFO] = "info",
    };
    json_t *nodes = json_array();
    MEMBER_SET_FOR_EACH (i, finding->members) {
        json_t *address = json_object_get(json_array_get(members, i), "address");
        if (json_is_string(address)) (void)json_array_append(nodes, address);
    }
    return json_pack("{s:s, s:s, s:s, s:o, s:b}", "severity", severities[finding->severity], "code",
                     finding->code, "text", finding->text, "nodes", nodes, "refuses_writes",
                     finding->refuses_writes);
}

json_t *diagnosis_describe(const struct diagnosis *diagnosis)
{
    const json_t *members = json_object_get(diagnosis->cluster, "members");
    json_t *array = json_array();
    for (enum severity severity = SEVERITY_ERROR; severity <= SEVERITY_INFO; severity++) {
        for (uint32_t i = 0; i < diagnosis->findings_count; i++) {
            const struct finding *finding = &diagnosis->findings[i];
            if (finding->severity == severity)
                (void)json_array_append_new(array, describe_finding(finding, members));
        }
    }
    return array;
}
