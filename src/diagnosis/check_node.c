/* check_node.c - checks one member, or one of its replicas. */

#include "check.h"
#include "trilith/base/size.h"

constexpr long long MIB = 1024 * 1024;

/* ---- replicas ---- */

static long long group_of(const struct check *check)
{
    return document_integer(check->replica, "group");
}

void check_table_damaged(struct check *check)
{
    if (!document_has_text(check->replica, "table", "damaged")) return;
    check_report(check,
                 "The table of group %lld on %s is damaged; the replica waits, because no peer "
                 "with an intact copy is connected. If there is none, save the intact keys with "
                 "`trilith backup --dir --salvage`.",
                 group_of(check), check->member->address);
}

void check_table_repairing(struct check *check)
{
    if (!document_has_text(check->replica, "table", "repairing")) return;
    struct finding *finding = check_report(check, "The table of group %lld on %s is damaged; ",
                                           group_of(check), check->member->address);
    long long missing_bytes = document_integer(check->replica, "repair_missing_bytes");
    if (missing_bytes > 0) {
        finding_append(finding, "its repair needs %lld MiB more free space.",
                       (missing_bytes - 1) / MIB + 1);
    } else {
        finding_append(finding, "it is being repaired from a peer.");
    }
}

void check_log_full(struct check *check)
{
    if (!document_is_true(check->replica, "refuses_entries") ||
        document_has_text(check->replica, "table", "ok"))
        return;
    check_report(check, "%s accepts no entries of group %lld, because its log has no space left.",
                 check->member->address, group_of(check));
}

void check_diverged(struct check *check)
{
    if (!document_has_text(check->replica, "digests", "diverged")) return;
    check_report(check,
                 "%s has diverged: starting at index %lld, its replica of group %lld differs from "
                 "most others.\nIt serves no requests. Empty its data directory and restart it.",
                 check->member->address, document_integer(check->replica, "differs_at"),
                 group_of(check));
}

void check_replicas_differ(struct check *check)
{
    if (document_has_text(check->replica, "digests", "diverged")) return;
    size_t i;
    const json_t *other;
    json_array_foreach(json_object_get(check->replica, "differing"), i, other)
    {
        check_report(check,
                     "%s says that group %lld of %s differs from its own, starting at index %lld.",
                     check->member->address, group_of(check),
                     json_is_string(other) ? json_string_value(other) : "an unknown node",
                     document_integer(check->replica, "differs_at"));
    }
}

/* ---- the disk ---- */

static const json_t *disk_of(const struct member_facts *member)
{
    return json_object_get(member->status, "disk");
}

void check_node_full(struct check *check)
{
    const char *address = check->member->address;
    const json_t *disk = disk_of(check->member);
    if (!document_is_out_of_space(disk) || document_count(check->member->status, "groups") == 0)
        return;

    long long missing_bytes = document_integer(disk, "rebuild_missing_bytes");
    if (missing_bytes > 0) {
        check_report(check,
                     "%s needs %lld MiB more free space to rebuild a table; deleting keys does not "
                     "help.",
                     address, missing_bytes / MIB + 1);
    } else if (document_has_text(disk, "space", "map_full")) {
        check_report(check,
                     "%s has no free space for new data: its --map-size of %lld bytes is reached.",
                     address, document_integer(disk, "map_limit_bytes"));
    } else {
        check_report(check, "%s has no free space for new data: its file system has %s left.",
                     address, size_text_of((uint64_t)document_integer(disk, "free_bytes")).text);
    }
}

void check_slow_disk(struct check *check)
{
    const struct member_facts *member = check->member;
    const json_t *faults = json_object_get(member->status, "faults");
    if (document_has_text(member->entry, "fault", "slow_disk")) {
        check_report(check, "%s has a slow disk.", member->address);
    } else if (document_integer(faults, "slow_disk_ms") > 0) {
        check_report(check, "Fault injection slows the disk of %s.", member->address);
    } else if (document_is_true(disk_of(member), "log_commit_slow")) {
        check_report(check, "A log commit is slow on %s.", member->address);
    }
}

void check_slow_commits(struct check *check)
{
    const json_t *entry = check->member->entry;
    if (!document_is_true(entry, "slow_commits")) return;
    bool is_drained = document_is_true(entry, "drained");
    check_report(check, "%s %sneeds %lld ms for a log commit, far longer than other nodes.%s",
                 check->member->address, is_drained ? "is drained, and " : "",
                 document_integer(entry, "log_commit_us") / 1000,
                 is_drained ? "" : " `trilith members drain` keeps the leadership away from it.");
}

void check_disk_saturated(struct check *check)
{
    const json_t *disk = disk_of(check->member);
    if (!document_is_true(disk, "saturated")) return;
    struct finding *finding = check_report(
        check, "%s is limited by its disk, which needs more IOPS or bandwidth for this load.",
        check->member->address);
    if (document_is_true(disk, "gap_filling_advised")) {
        finding_append(finding, " --gap-filling is off; it would help, if the disk is protected "
                                "against power loss.");
    } else if (document_is_true(disk, "gap_filling")) {
        finding_append(finding, " --gap-filling is on.");
    }
}

/* ---- the membership ---- */

void check_restarting(struct check *check)
{
    if (document_has_text(check->member->entry, "fault", "restarting"))
        check_report(check, "%s restarts repeatedly.", check->member->address);
}

void check_lagging(struct check *check)
{
    if (document_has_text(check->member->entry, "fault", "lagging"))
        check_report(check, "%s has a replica that makes no progress.", check->member->address);
}

void check_drained(struct check *check)
{
    const struct member_facts *member = check->member;
    if (!document_is_true(member->entry, "drained") ||
        document_is_true(member->entry, "slow_commits"))
        return;
    check_report(check, "%s is drained: it leads only if no other node can.", member->address);
}

void check_leaving(struct check *check)
{
    const struct member_facts *member = check->member;
    if (document_has_text(member->entry, "role", "leaving") &&
        document_is_true(member->entry, "live"))
        check_report(check, "%s is being removed, and may still be needed.", member->address);
}

/* Reports a state of a member, with its `prospect` if the member is live, or else with advice. */
static void report_set_back(struct check *check, const char *state, const char *prospect)
{
    const char *address = check->member->address;
    if (document_is_true(check->member->entry, "live")) {
        check_report(check, "%s %s%s", address, state, prospect);
    } else {
        check_report(check, "%s %s. If it will not return, run `trilith members remove %s`.",
                     address, state, address);
    }
}

void check_demoted(struct check *check)
{
    if (!document_is_true(check->member->entry, "demoted")) return;
    report_set_back(check, "is demoted",
                    ". It will vote again once it is healthy, if the spread over zones allows it.");
}

void check_replaced(struct check *check)
{
    if (document_is_true(check->member->entry, "replaced"))
        report_set_back(check, "has been replaced", ", and becomes a spare when it is healthy.");
}

void check_new_store(struct check *check)
{
    const struct member_facts *member = check->member;
    if (member->other == NULL) return;
    check_report(
        check, "%s now runs with a new data directory (store %s); the old one (store %s) is gone.",
        member->address, document_text(member->other, "store_id"),
        document_text(member->entry, "store_id"));
}

/* ---- what the node says itself ---- */

/* Returns a string field of the member's status, or NULL. A new store at the member's address
 * speaks here until it is a member itself. */
static const char *find_statement(const struct check *check, const char *name)
{
    const struct member_facts *member = check->member;
    bool is_other = member->other != NULL &&
                    !facts_has_address(check->facts, check->facts->reporting, member->address);
    return json_string_value(json_object_get(is_other ? member->other : member->status, name));
}

void check_not_ready(struct check *check)
{
    const char *waits_for = find_statement(check, "waits_for");
    const char *reason = waits_for != NULL ? waits_for : find_statement(check, "reason");
    if (reason == NULL) return;
    struct finding *finding = check_report(check, "%s%s: %s.", check->member->address,
                                           waits_for != NULL ? "" : " is not ready", reason);

    /* Most other problems make nodes unready too, and so do moves. */
    if (check->is_troubled || check->facts->is_moving) finding->severity = SEVERITY_INFO;
}

void check_node_warning(struct check *check)
{
    const char *warning = find_statement(check, "warning");
    if (warning != NULL) check_report(check, "%s warns: %s.", check->member->address, warning);
}

void check_tentative_writes(struct check *check)
{
    const json_t *tentative = json_object_get(check->member->status, "tentative");
    long long count = document_integer(tentative, "writes");
    if (count == 0) return;
    check_report(check,
                 "%s holds %lld tentative write%s, and will send %s when it reaches a quorum.",
                 check->member->address, count, plural_s(count), count == 1 ? "it" : "them");
}

void check_reload_failed(struct check *check)
{
    const json_t *security = json_object_get(check->member->status, "security");
    size_t i;
    const json_t *option;
    json_array_foreach(json_object_get(security, "not_reloaded"), i, option)
    {
        if (!json_is_string(option)) continue;
        check_report(check, "%s cannot use the file of %s; see reload_failed in its log.",
                     check->member->address, json_string_value(option));
    }
}
