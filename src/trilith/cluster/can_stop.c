/* can_stop.c - members can-stop: whether every group keeps its quorum without one member, or
 * without the members of a zone.
 *
 * Only a group's leader knows which replicas are complete. A replica counts if the leader
 * replicates to it, it has the committed entries, and its node responds to this command with the
 * expected store, is ready, and has an intact table.
 *
 * A member must also stay while such a replica gets its history from its peers, because the member
 * may be the last that has the events.
 *
 * The check runs twice, and the second result decides. The pause lets the leaders notice a failure
 * that has just happened. It also lets followers, which always lag a little under load, reach the
 * commit indexes of the first check.
 */

#include <jansson.h>
#include <stdio.h>
#include <string.h>

#include "cluster.h"
#include "trilith/base/clock.h"

#include "trilith/wire/quorum.h"
#include "trilith/wire/tablet.h"

#define VERB "members can-stop"
#define GROUPS_COUNT (TABLETS_COUNT + 1u)
#define PAUSE_MS 700 /* more than two default election timeouts */

/* The reasons why a member must not be stopped. A higher value is a worse result. */
enum obstacle {
    NO_OBSTACLE,
    LOSES_HISTORY,
    LOSES_QUORUM,
    LOSES_LAST_COPY,
    IS_UNKNOWN,
    OBSTACLES_COUNT
};

struct check {
    const char *address; /* the address of the member to be stopped; NULL with `zone` */
    const char *zone;    /* the zone to be stopped; NULL with `address` */
    struct cli_survey survey;
    long long commits[GROUPS_COUNT]; /* the first commit index seen for each group; 0 if none yet */
    uint64_t groups[OBSTACLES_COUNT];
    json_t *uncounted; /* maps the address of each voter that does not count to the reason */
};

/* ---- replicas ---- */

/* Returns the only element with this address, or NULL. The documents name replicas by address,
 * which is ambiguous while one store or replica replaces another. */
static const json_t *find_only(const json_t *array, const char *address)
{
    const json_t *found = NULL;
    size_t i;
    json_t *element;
    json_array_foreach(array, i, element)
    {
        if (strcmp(cli_json_text(element, "address"), address) != 0) continue;
        if (found != NULL) return NULL;
        found = element;
    }
    return found;
}

/* Returns the reason why the replica at this address does not count toward the quorum, or NULL if
 * it counts. */
static const char *find_defect(const struct check *check, const struct cli_member *leader,
                               uint32_t id, const char *address)
{
    const struct cli_member *member = cli_survey_find(&check->survey, address);
    if (member == NULL) return "it is not a member";
    if (member->other != NULL) return "it runs with a different data directory";
    if (member->cluster == NULL) return "it does not respond";
    const json_t *entry = find_only(json_object_get(leader->cluster, "members"), address);
    if (strcmp(cli_json_text(entry, "store_id"), cli_json_text(member->entry, "store_id")) != 0) {
        return "its store is being replaced";
    }

    if ((document_damaged_groups(member->status) >> id & 1) != 0) return "its table is damaged";
    if (!json_is_true(json_object_get(member->status, "ready"))) return "it is not ready";
    if (document_find_group(member->cluster, id) == NULL) return "it has no replica";
    const json_t *group = document_find_group(leader->cluster, id);
    if (document_lists(json_object_get(group, "differing"), address))
        return "its state differs from the leader's";

    /* A group that is already full must not prevent the restarts that give it more space. */
    bool accepts_data = id > 0 && !document_is_out_of_space(group);
    const json_t *disk = json_object_get(member->status, "disk");
    if (accepts_data && !json_is_string(json_object_get(disk, "space"))) {
        return "it does not report its free space";
    }
    if (accepts_data && document_is_out_of_space(disk)) {
        return "it has no free space for new data";
    }

    if (member == leader) return NULL;
    const json_t *peer = find_only(json_object_get(group, "peers"), address);
    if (peer == NULL) return "its replica is being replaced";
    if (!json_is_true(json_object_get(peer, "active"))) return "the leader does not reach it";
    bool is_complete = strcmp(cli_json_text(peer, "state"), "replicate") == 0 &&
                       cli_json_integer(peer, "match") >= check->commits[id];
    return is_complete ? NULL : "it lags behind the leader";
}

/* ---- groups ---- */

/* Returns whether the node at this address is to be stopped. */
static bool is_stopped(const struct check *check, const char *address)
{
    if (check->zone == NULL) return strcmp(address, check->address) == 0;
    const struct cli_member *member = cli_survey_find(&check->survey, address);
    return member != NULL && strcmp(document_zone_of(member->entry), check->zone) == 0;
}

/* Returns whether some member to be stopped has a replica of the group, or may have one. Every
 * member has a replica of group 0. */
static bool is_involved(const struct check *check, uint32_t id)
{
    for (size_t i = 0; i < check->survey.members_count; i++) {
        const char *address = check->survey.members[i].address;
        if (!is_stopped(check, address)) continue;
        const json_t *own = cli_survey_find(&check->survey, address)->cluster;
        if (document_find_group(own, 0) == NULL || document_find_group(own, id) != NULL)
            return true;
    }
    return false;
}

/* Returns the voters in a group's entry, as positions in the survey. */
static struct voters read_voters(const struct cli_survey *survey, const json_t *group)
{
    struct voters voters = {};
    for (uint32_t half = 0; half < 2; half++) {
        const json_t *addresses = json_object_get(group, half == 0 ? "voters" : "outgoing");
        for (uint32_t i = 0; i < TL_MIN(survey->members_count, CLUSTER_MEMBERS_MAX); i++) {
            const struct cli_member *member = &survey->members[i];
            if (document_lists(addresses, member->address) &&
                cli_survey_find(survey, member->address) == member)
                member_set_add(&voters.halves[half], i);
        }
        voters.unlisted_counts[half] =
            (uint32_t)json_array_size(addresses) - member_set_count(voters.halves[half]);
    }
    return voters;
}

/* Checks whether a configuration keeps its quorum without the members to be stopped. */
static enum obstacle check_voters(struct check *check, const struct cli_member *leader, uint32_t id,
                                  struct voters voters)
{
    const struct cli_member *members = check->survey.members;
    struct member_set all = voters_all(&voters), staying = {}, counted = {};
    MEMBER_SET_FOR_EACH (i, all) {
        if (!is_stopped(check, members[i].address)) member_set_add(&staying, i);
    }
    if (member_set_equal(staying, all)) return NO_OBSTACLE;

    json_t *uncounted = json_object();
    MEMBER_SET_FOR_EACH (i, staying) {
        const char *defect = find_defect(check, leader, id, members[i].address);
        if (defect == NULL) member_set_add(&counted, i);
        if (defect != NULL) cli_json_put(uncounted, members[i].address, json_string(defect));
    }

    /* Some voter must be connected to a quorum, so that it can lead. */
    bool keeps_quorum = false;
    MEMBER_SET_FOR_EACH (i, counted) {
        struct member_set linked = counted;
        MEMBER_SET_FOR_EACH (k, counted) {
            if (i == k || !cli_is_link_down(&check->survey, i, k)) continue;
            member_set_remove(&linked, k);
            cli_json_put(uncounted, members[i].address,
                         json_string("its link to another voter is broken"));
        }
        keeps_quorum |= !quorum_judge(&voters, linked, linked, NULL).is_lost;
    }

    if (!keeps_quorum) (void)json_object_update(check->uncounted, uncounted);
    json_decref(uncounted);
    if (keeps_quorum) return NO_OBSTACLE;
    return member_set_is_empty(counted) ? LOSES_LAST_COPY : LOSES_QUORUM;
}

/* Returns whether the member may still need events of the group from a member to be stopped. */
static bool needs_history(const struct check *check, const struct cli_member *member, uint32_t id)
{
    const json_t *group = document_find_group(member->status, id);
    return json_is_true(json_object_get(group, "backfilling")) &&
           !is_stopped(check, member->address) && is_involved(check, id);
}

static enum obstacle check_group(struct check *check, uint32_t id)
{
    const struct cli_survey *survey = &check->survey;
    const struct cli_member *leader = cli_survey_leader(survey, id);
    if (leader == NULL) return is_involved(check, id) ? IS_UNKNOWN : NO_OBSTACLE;
    if (check->commits[id] == 0) {
        check->commits[id] = cli_json_integer(document_find_group(leader->cluster, id), "commit");
    }

    /* A replica that may become the next leader may still have the previous configuration. */
    enum obstacle worst = NO_OBSTACLE;
    for (size_t i = 0; i < survey->members_count; i++) {
        const struct cli_member *member = &survey->members[i];
        if (member != leader && find_defect(check, leader, id, member->address) != NULL) continue;
        const json_t *group = document_find_group(member->cluster, id);
        enum obstacle obstacle = check_voters(check, leader, id, read_voters(survey, group));
        if (obstacle == NO_OBSTACLE && needs_history(check, member, id)) obstacle = LOSES_HISTORY;
        if (obstacle > worst) worst = obstacle;
    }
    return worst;
}

static const char *kind_of(const struct check *check)
{
    return check->zone != NULL ? "zone" : "address";
}

static const char *name_of(const struct check *check)
{
    return check->zone != NULL ? check->zone : check->address;
}

static int code_of(const struct check *check)
{
    if ((check->groups[LOSES_QUORUM] | check->groups[LOSES_LAST_COPY]) != 0) {
        return TRILITH_CONDITION_FAILED;
    }
    if (check->groups[IS_UNKNOWN] != 0) return TRILITH_UNAVAILABLE;
    return check->groups[LOSES_HISTORY] != 0 ? TRILITH_CONDITION_FAILED : TRILITH_OK;
}

/* Surveys the cluster, and sorts each group into check->groups by its obstacle. Returns a nonzero
 * exit code if there is no result. */
static int run_check(struct cli *cli, struct check *check)
{
    cli_survey_end(&check->survey);
    int code = cli_get_cluster(cli, VERB, &check->survey);
    if (code != TRILITH_OK) return code;

    if (check->survey.members_count == 0) {
        (void)fprintf(stderr, "trilith: " VERB ": there is no cluster yet\n");
        return TRILITH_UNAVAILABLE;
    }

    /* Every member is involved in group 0, so this checks whether any member matches. */
    if (!is_involved(check, 0)) {
        (void)fprintf(stderr, "trilith: " VERB ": no member has the %s \"%s\"\n", kind_of(check),
                      name_of(check));
        return TRILITH_NOT_FOUND;
    }

    memset(check->groups, 0, sizeof check->groups);
    (void)json_object_clear(check->uncounted);
    uint32_t groups_count = document_is_sharded(check->survey.cluster) ? GROUPS_COUNT : 2;
    for (uint32_t id = 0; id < groups_count; id++) {
        check->groups[check_group(check, id)] |= UINT64_C(1) << id;
    }
    return TRILITH_OK;
}

/* ---- output ---- */

static const struct {
    const char *name;
    const char *label;
} outputs[OBSTACLES_COUNT] = {
    [LOSES_HISTORY] = {"would_lose_history",
                       "Groups whose history of changes another node is still copying"},
    [LOSES_QUORUM] = {"would_lose_quorum", "Groups that would lose their quorum"},
    [LOSES_LAST_COPY] = {"would_lose_last_copy", "Groups that would lose their last complete copy"},
    [IS_UNKNOWN] = {"unknown", "Groups whose state is unknown, because no leader responds"},
};

static void print_json(const struct check *check)
{
    json_t *root = json_pack("{s:s, s:b}", kind_of(check), name_of(check), "can_stop",
                             code_of(check) == TRILITH_OK);
    for (int obstacle = LOSES_HISTORY; obstacle < OBSTACLES_COUNT; obstacle++) {
        cli_json_put(root, outputs[obstacle].name, document_group_array(check->groups[obstacle]));
    }
    cli_json_put(root, "not_counted", json_incref(check->uncounted));
    json_t *must_return = json_object_get(check->survey.cluster, "must_return");
    if (json_array_size(must_return) > 0) {
        long long count = cli_json_integer(check->survey.cluster, "must_return_count");
        cli_json_put(root, "must_return", json_incref(must_return));
        cli_json_put(root, "must_return_count", json_integer(count));
    }
    cli_print_json(root);
    json_decref(root);
}

static void print_text(const struct check *check)
{
    (void)printf("%s%s %s be stopped.\n", check->zone != NULL ? "Zone " : "", name_of(check),
                 code_of(check) == TRILITH_OK ? "can" : "must not");
    for (int obstacle = LOSES_HISTORY; obstacle < OBSTACLES_COUNT; obstacle++) {
        if (check->groups[obstacle] == 0) continue;
        (void)printf("%s:", outputs[obstacle].label);
        for (uint64_t set = check->groups[obstacle]; set != 0; set &= set - 1) {
            (void)printf(" %d", __builtin_ctzll(set));
        }
        (void)printf("\n");
    }
    const char *address;
    json_t *defect;
    json_object_foreach(check->uncounted, address, defect)
    {
        (void)printf("%s does not count: %s.\n", address, json_string_value(defect));
    }
    cli_print_findings(&check->survey, TOPIC_MUST_RETURN);
}

int cli_can_stop(struct cli *cli)
{
    struct check check = {.address = cli->options->members.zone == NULL ? cli->args[1] : NULL,
                          .zone = cli->options->members.zone,
                          .uncounted = json_object()};
    int code = run_check(cli, &check);
    if (code == TRILITH_OK) {
        clock_sleep_ms(PAUSE_MS); /* waking early is harmless */
        code = run_check(cli, &check);
    }
    if (code == TRILITH_OK) {
        (cli->format == CLI_FORMAT_JSON ? print_json : print_text)(&check);
        code = code_of(&check);
    }
    cli_survey_end(&check.survey);
    json_decref(check.uncounted);
    return code;
}
