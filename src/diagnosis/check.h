/* check.h - what a check reads, and how it reports a finding.
 *
 * To add a check, write a function check_CODE(), add its row to the table in diagnosis.c, and
 * describe the code in docs/api_description.yml.
 */

#ifndef TL_DIAGNOSIS_CHECK_H
#define TL_DIAGNOSIS_CHECK_H

#include "facts.h"

/* The number of links or jobs that a large cluster reports one by one. */
constexpr size_t CHECK_LISTED_MAX = 10;

struct check;

enum check_scope { CHECK_ONCE, CHECK_EACH_MEMBER, CHECK_EACH_REPLICA };

struct check_row {
    const char *code;
    void (*run)(struct check *check);
    enum severity severity;
    enum finding_topic topic;
    enum check_scope scope;
    bool refuses_writes;
};

/* The argument of a check. */
struct check {
    const struct check_row *row;
    const struct facts *facts;
    const json_t *cluster;             /* facts->cluster */
    const struct member_facts *member; /* the member to check; NULL with CHECK_ONCE */
    const json_t *replica;             /* with CHECK_EACH_REPLICA, a group of the member's status */
    bool is_troubled;                  /* true if an earlier row has found an error or a warning */
    bool is_refused;                   /* true if an earlier row has found refused writes */
    struct diagnosis *diagnosis;
};

/* ---- diagnosis.c ---- */

extern const struct check_row check_rows[];
extern const size_t check_rows_count;

/* ---- check.c ---- */

/* Adds a finding with the properties of the check's row, member and replica. The caller may change
 * the result until the next call. */
[[gnu::format(printf, 2, 3)]] struct finding *check_report(struct check *check, const char *format,
                                                           ...);
/* Continues the text of a finding. */
[[gnu::format(printf, 2, 3)]] void finding_append(struct finding *finding, const char *format, ...);
/* Continues the text with "a, b and c". A long list ends with the number of the others. */
void finding_append_members(struct finding *finding, const struct facts *facts,
                            struct member_set members);
/* Returns a duration in a suitable unit, such as "9 min". */
struct phrase phrase_of_duration(long long seconds);

static inline const char *plural_s(long long count)
{
    return count == 1 ? "" : "s";
}

/* ---- check_writes.c ---- */

void check_no_cluster(struct check *check);
void check_forming(struct check *check);
void check_restoring(struct check *check);
void check_other_cluster(struct check *check);
void check_no_quorum(struct check *check);
void check_shard_no_quorum(struct check *check);
void check_too_damaged(struct check *check);
void check_no_space(struct check *check);
void check_read_only(struct check *check);
void check_membership_no_quorum(struct check *check);
void check_below_quorum(struct check *check);
void check_no_leader(struct check *check);
void check_shard_no_leader(struct check *check);
void check_keys_locked(struct check *check);
void check_all_up(struct check *check);
void check_no_redundancy(struct check *check);
void check_can_lose(struct check *check);
void check_tolerance_limited(struct check *check);
void check_must_return(struct check *check);
void check_recovery(struct check *check);

/* ---- check_node.c ---- */

void check_table_damaged(struct check *check);
void check_table_repairing(struct check *check);
void check_log_full(struct check *check);
void check_diverged(struct check *check);
void check_replicas_differ(struct check *check);
void check_node_full(struct check *check);
void check_tentative_writes(struct check *check);
void check_slow_disk(struct check *check);
void check_restarting(struct check *check);
void check_lagging(struct check *check);
void check_slow_commits(struct check *check);
void check_drained(struct check *check);
void check_disk_saturated(struct check *check);
void check_leaving(struct check *check);
void check_demoted(struct check *check);
void check_replaced(struct check *check);
void check_new_store(struct check *check);
void check_not_ready(struct check *check);
void check_node_warning(struct check *check);
void check_reload_failed(struct check *check);

/* ---- check_network.c ---- */

void check_partitioned(struct check *check);
void check_unreachable(struct check *check);
void check_stopped(struct check *check);
void check_still_heard(struct check *check);
void check_link_broken(struct check *check);
void check_cut_off(struct check *check);

/* ---- check_upkeep.c ---- */

void check_replacement_paused(struct check *check);
void check_replacement_blocked(struct check *check);
void check_next_step(struct check *check);
void check_action_needed(struct check *check);
void check_move_blocked(struct check *check);
void check_moving(struct check *check);
void check_secrets_differ(struct check *check);
void check_audit_differs(struct check *check);
void check_audit_failing(struct check *check);
void check_node_open(struct check *check);
void check_cluster_open(struct check *check);
void check_upgrade_unfinished(struct check *check);
void check_job_aborted(struct check *check);
void check_no_zone(struct check *check);
void check_zone_dependent(struct check *check);
void check_zones_spread(struct check *check);
void check_backup(struct check *check);
void check_archive(struct check *check);

#endif
