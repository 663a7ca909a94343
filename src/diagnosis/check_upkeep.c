/* check_upkeep.c - checks what an operator maintains: replacements, moves, secrets, upgrades, jobs,
 * zones and backups. */

#include <time.h>

#include "check.h"
#include "trilith/base/size.h"
#include "trilith/base/utf8.h"

constexpr long long ABORTED_JOB_KEPT_S = 24 * 3600;

/* ---- replacements and moves ---- */

static const json_t *replacement_of(const struct check *check)
{
    return json_object_get(check->cluster, "replacement");
}

/* Returns a sentence of the plan for replacements, or NULL. */
static const char *find_plan(const struct check *check, const char *name)
{
    return json_string_value(json_object_get(replacement_of(check), name));
}

void check_replacement_paused(struct check *check)
{
    time_t until_s = (time_t)(document_integer(replacement_of(check), "paused_until_ms") / 1000);
    struct tm until;
    char text[32];
    if (until_s > 0 && gmtime_r(&until_s, &until) != NULL &&
        strftime(text, sizeof text, "%Y-%m-%d %H:%M:%S", &until) > 0)
        check_report(check, "The replacement of dead members is paused until %s UTC.", text);
}

void check_replacement_blocked(struct check *check)
{
    const char *reason = find_plan(check, "reason");
    if (reason != NULL) check_report(check, "%s", reason);
}

void check_next_step(struct check *check)
{
    const char *next = find_plan(check, "next");
    if (next == NULL) return;
    long long wait_s = document_integer(replacement_of(check), "next_in_ms") / 1000;
    check_report(check, "Next step, in %s: %s", phrase_of_duration(wait_s).text, next);
}

void check_action_needed(struct check *check)
{
    const char *advice = find_plan(check, "advice");
    if (advice != NULL) check_report(check, "Action needed: %s", advice);
}

void check_move_blocked(struct check *check)
{
    const json_t *obstacles = json_object_get(check->cluster, "waiting_for");
    for (size_t i = 0; i < json_array_size(obstacles); i++)
        check_report(check, "%s", phrase_of_obstacle(json_array_get(obstacles, i)).text);
}

void check_moving(struct check *check)
{
    const struct facts *facts = check->facts;
    uint64_t replicas = 0;
    uint64_t bytes = 0;
    size_t i;
    const json_t *shard;
    json_array_foreach(json_object_get(check->cluster, "shards"), i, shard)
    {
        replicas += (uint64_t)document_integer(shard, "replicas_to_fill");
        bytes += (uint64_t)document_integer(shard, "bytes_to_fill");
    }
    bool has_obstacle = document_count(check->cluster, "waiting_for") > 0 ||
                        facts->without_quorum != 0 || facts->is_membership_lost;
    if (!facts->is_moving || (replicas == 0 && has_obstacle)) return;

    struct finding *finding = check_report(check, "%s",
                                           facts->is_sharded ? "Tablets are moving between nodes."
                                                             : "The members are changing.");
    if (replicas == 0) return;
    finding_append(finding, "\n%lld replica%s with %s must still be copied.", (long long)replicas,
                   plural_s((long long)replicas), size_text_of(bytes).text);
}

/* ---- security ---- */

static const json_t *security_of(const struct member_facts *member)
{
    return json_object_get(member->status, "security");
}

void check_secrets_differ(struct check *check)
{
    const json_t *first = NULL;
    MEMBER_SET_FOR_EACH (i, check->facts->reporting) {
        const json_t *security = security_of(&check->facts->members[i]);
        if (first == NULL) first = security;
        if (security == NULL || document_have_same_secrets(first, security)) continue;
        check_report(check, "The members differ in their secrets.");
        return;
    }
}

/* A member of an older version reports no setting, and indeed audits no reads. */
void check_audit_differs(struct check *check)
{
    const char *first = NULL;
    struct member_set like_first = {};
    struct member_set others = {};
    MEMBER_SET_FOR_EACH (i, check->facts->reporting) {
        const char *setting = document_text(security_of(&check->facts->members[i]), "audit_reads");
        if (first == NULL) first = setting;
        member_set_add(strcmp(setting, first) == 0 ? &like_first : &others, i);
    }
    if (member_set_is_empty(others)) return;

    struct finding *finding = check_report(check, "The setting --audit-reads of ");
    finding_append_members(finding, check->facts, others);
    finding_append(finding, " differs from that of ");
    finding_append_members(finding, check->facts, like_first);
    finding_append(finding, ", so some reads are not logged.");
}

void check_audit_failing(struct check *check)
{
    struct member_set failing = {};
    MEMBER_SET_FOR_EACH (i, check->facts->reporting) {
        const json_t *security = security_of(&check->facts->members[i]);
        if (json_is_true(json_object_get(security, "audit_failing"))) member_set_add(&failing, i);
    }
    if (member_set_is_empty(failing)) return;

    struct finding *finding = check_report(check, "The log of ");
    finding_append_members(finding, check->facts, failing);
    finding_append(finding, " could not be written for the last audited read, which was refused.");
}

/* Returns the members that report being open, or those that report not being open. */
static struct member_set find_open(const struct facts *facts, bool is_open)
{
    struct member_set members = {};
    MEMBER_SET_FOR_EACH (i, facts->reporting) {
        const json_t *security = security_of(&facts->members[i]);
        if (security != NULL && document_is_true(security, "open") == is_open)
            member_set_add(&members, i);
    }
    return members;
}

void check_node_open(struct check *check)
{
    if (member_set_is_empty(find_open(check->facts, false))) return;
    const struct member_set open = find_open(check->facts, true);
    MEMBER_SET_FOR_EACH (i, open) {
        check_report(check, "%s is open: " DOCUMENT_OPEN_MEANS ".",
                     check->facts->members[i].address)
            ->members = member_set_of(i);
    }
}

void check_cluster_open(struct check *check)
{
    if (document_count(check->cluster, "members") > 0 &&
        member_set_is_empty(find_open(check->facts, false)) &&
        !member_set_is_empty(find_open(check->facts, true)))
        check_report(check, "The cluster is open: " DOCUMENT_OPEN_MEANS ".");
}

/* ---- upgrades and jobs ---- */

void check_upgrade_unfinished(struct check *check)
{
    const json_t *used = json_object_get(check->cluster, "format_version");
    if (used == NULL || document_count(check->cluster, "members") == 0) return;
    for (uint32_t i = 0; i < check->facts->members_count; i++) {
        const json_t *entry = check->facts->members[i].entry;
        if (document_integer(entry, "format_version") <= json_integer_value(used)) return;
    }
    check_report(check, "The upgrade is not finished: all members know newer formats than the "
                        "cluster uses. Run `trilith upgrade finish`.");
}

static void report_job(struct check *check, const struct member_facts *member, const json_t *job)
{
    long long group = document_integer(job, "group");
    struct finding *finding = check_report(check, "%s aborted a %s of group %lld %s ago: %s.",
                                           member->address, document_text(job, "job"), group,
                                           phrase_of_duration(document_integer(job, "age_s")).text,
                                           document_text(job, "reason"));
    finding->members = member_set_of(member->position);

    const json_t *is_checked =
        json_object_get(document_find_group(member->status, group), "table_checked");
    if (!json_is_false(is_checked)) return;
    finding->severity = SEVERITY_WARNING;
    finding_append(finding, "\nThat table is not verified yet. To continue a rolling restart, see "
                            "\"If the check does not end\" in docs/operations/troubleshoot.md.");
}

void check_job_aborted(struct check *check)
{
    size_t left_count = document_is_large(check->cluster) ? CHECK_LISTED_MAX : SIZE_MAX;
    MEMBER_SET_FOR_EACH (i, check->facts->reporting) {
        const struct member_facts *member = &check->facts->members[i];
        const json_t *jobs = json_object_get(member->status, "aborted_jobs");
        for (size_t k = 0; k < json_array_size(jobs) && left_count > 0; k++) {
            const json_t *job = json_array_get(jobs, k);
            if (document_integer(job, "age_s") > ABORTED_JOB_KEPT_S) continue;
            report_job(check, member, job);
            left_count--;
        }
    }
}

/* ---- zones ---- */

void check_no_zone(struct check *check)
{
    const struct facts *facts = check->facts;
    struct member_set members = {};
    for (uint32_t i = 0; i < facts->members_count; i++) {
        if (facts->members[i].zone[0] == '\0') member_set_add(&members, i);
    }
    uint32_t count = member_set_count(members);
    if (count == 0 || count == facts->members_count) return;

    struct finding *finding =
        check_report(check, "%s", facts->members[member_set_next(&members, 0)].address);
    finding->members = members;
    if (count > 1) finding_append(finding, " and %u more", count - 1);
    finding_append(finding, " %s no zone. A node without --zone counts as a zone of its own.",
                   count == 1 ? "has" : "have");
}

void check_zone_dependent(struct check *check)
{
    const json_t *survives = json_object_get(check->cluster, "survives_zone_loss");
    if (!json_is_false(survives)) return;
    check_report(check,
                 "The cluster would not survive the loss of one of its zones, which holds half or "
                 "more of a group's voters.\n%s",
                 check->facts->is_sharded
                     ? "Add nodes in other zones if necessary, and run `trilith reshard`."
                     : "Add voters in other zones.");
}

/* The spread is no comfort while some group cannot lose even one node. */
void check_zones_spread(struct check *check)
{
    if (document_is_true(check->cluster, "survives_zone_loss") &&
        document_integer(check->cluster, "can_lose") > 0)
        check_report(check, "The voters are spread so that no group depends on a single zone.");
}

/* ---- backups ---- */

/* Reports the last backup of a schedule, whose name may be empty. */
static void report_backup(struct check *check, const char *name, const json_t *last)
{
    const char *before_name = name[0] != '\0' ? " for " : "";
    if (!json_is_object(last)) {
        check_report(check, "No backup has been recorded%s%s.", before_name, name)->severity =
            SEVERITY_WARNING;
        return;
    }

    long long age_s = document_integer(last, "age_s");
    bool is_overdue = (uint64_t)age_s > 2 * (uint64_t)document_integer(last, "interval_s");
    struct finding *finding =
        check_report(check, "Last backup%s%s: %s ago%s, %s, in %s", before_name, name,
                     phrase_of_duration(age_s).text, is_overdue ? " (overdue)" : "",
                     size_text_of((uint64_t)document_integer(last, "bytes")).text,
                     utf8_masked_of(document_text(last, "destination")).text);
    if (is_overdue) finding->severity = SEVERITY_WARNING;
}

void check_backup(struct check *check)
{
    /* An older node reports only `last_backup`. */
    const json_t *schedules = json_object_get(check->cluster, "backups");
    const json_t *last = json_object_get(check->cluster, "last_backup");
    if (json_array_size(schedules) == 0 && json_is_object(last)) report_backup(check, "", last);
    for (size_t i = 0; i < json_array_size(schedules); i++) {
        const json_t *schedule = json_array_get(schedules, i);
        report_backup(check, document_text(schedule, "name"), json_object_get(schedule, "last"));
    }
}

void check_archive(struct check *check)
{
    size_t i;
    const json_t *archive;
    json_array_foreach(json_object_get(check->cluster, "archives"), i, archive)
    {
        const json_t *last = json_object_get(archive, "last");
        bool is_overdue = document_is_true(archive, "overdue");
        struct finding *finding =
            check_report(check, "Log archive for %s: ", document_text(archive, "name"));
        if (json_is_object(last)) {
            finding_append(finding, "the newest restore point is %s old%s.",
                           phrase_of_duration(document_integer(last, "age_s")).text,
                           is_overdue ? " (overdue)" : "");
        } else {
            finding_append(finding, "nothing has been archived.");
        }
        if (is_overdue || !json_is_object(last)) finding->severity = SEVERITY_WARNING;
    }
}
