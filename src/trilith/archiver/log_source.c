/* log_source.c - see log_source.h. */

#include "log_source.h"

#include "../source/backup_output.h"

#include <inttypes.h>
#include <jansson.h>

#include "../common/report.h"
#include "trilith/base/alloc.h"

#define PAGE_BYTES_MAX (SEGMENT_BYTES_MAX - SEGMENT_ENTRIES_BYTES - 4096u)
/* The time for which an unavailable replica is awaited, if all others lack an entry. No restore
 * point is stored meanwhile. */
#define ABSENT_REPLICA_WAIT_S 60u

struct log_member {
    const struct cli_member *member;
    struct trilith_client *client; /* NULL if the member has not responded to the survey */
    uint32_t groups;               /* the set of groups that the member may be asked for */
    uint32_t led_groups;
    uint32_t learner_groups;
    uint32_t compacted_groups; /* the set of groups for which the member has lacked an entry */
};

void log_source_deinit(struct log_source *source)
{
    for (size_t i = 0; i < source->survey.members_count && source->members != NULL; i++)
        trilith_client_destroy(source->members[i].client);
    free(TL_TAKE(&source->members));
    cli_survey_end(&source->survey);
    trilith_response_clear(&source->response);
}

static struct log_member connect_member(const struct cli *cli, const struct cli_member *surveyed)
{
    struct log_member member = {.member = surveyed};
    if (surveyed->status != NULL)
        member.client = cli_connect_member(cli, surveyed, cli->timeout_ms);
    if (member.client == NULL) return member;
    trilith_client_set_single_attempt(member.client);
    for (raft_group group = 0; group < BACKUP_GROUPS_MAX; group++) {
        const json_t *replica = document_find_group(surveyed->status, group);
        if (json_is_true(json_object_get(replica, "has_quorum"))) member.groups |= 1u << group;
        if (strcmp(cli_json_text(replica, "role"), "leader") == 0) member.led_groups |= 1u << group;
        const json_t *conf = document_find_group(surveyed->cluster, group);
        if (!document_lists(json_object_get(conf, "voters"), surveyed->address))
            member.learner_groups |= 1u << group;
    }
    return member;
}

bool log_source_survey(struct log_source *source)
{
    log_source_deinit(source);
    struct cli_survey *survey = &source->survey;
    if (cli_survey_begin(source->cli, "archive", survey) != TRILITH_OK) return false;
    if (survey->members_count == 0 ||
        !backup_parse_hex(bytes_of(source->cli->identity.cluster_id), source->cluster_id.bytes,
                          sizeof source->cluster_id.bytes)) {
        return report_error("the nodes have not formed a cluster yet");
    }
    if (source->groups_count == 0)
        source->groups_count = document_is_sharded(survey->cluster) ? BACKUP_GROUPS_MAX : 2;
    source->members = xcalloc(survey->members_count, sizeof *source->members);
    for (size_t i = 0; i < survey->members_count; i++)
        source->members[i] = connect_member(source->cli, &survey->members[i]);
    return true;
}

/* Returns a follower, or else the leader. A learner comes last, because it may be far behind. */
static struct log_member *choose_member(struct log_source *source, raft_group group)
{
    struct log_member *leader = NULL, *learner = NULL;
    for (size_t i = 0; i < source->survey.members_count; i++) {
        struct log_member *member = &source->members[i];
        if ((member->groups >> group & 1) == 0) continue;
        if ((member->led_groups >> group & 1) != 0) {
            leader = member;
        } else if ((member->learner_groups >> group & 1) != 0) {
            learner = member;
        } else {
            return member;
        }
    }
    return leader != NULL ? leader : learner;
}

static bool fail(struct log_source *source, const struct log_member *member, const char *reason)
{
    (void)snprintf(source->error, sizeof source->error, "%s: %s", member->member->address, reason);
    return false;
}

static bool request(struct log_source *source, struct log_member *member, const char *method,
                    const char *path)
{
    struct trilith_response *response = &source->response;
    trilith_response_clear(response);
    if (trilith_request(member->client, method, path, NULL, 0, NULL, false, response) == TRILITH_OK)
        return true;
    if (response->http_status != 0) return fail(source, member, response->message);

    /* Without a response, the client's message names the endpoint already. */
    member->groups = member->led_groups = 0;
    (void)snprintf(source->error, sizeof source->error, "%s", response->message);
    return false;
}

static bool parse_page(struct bytes body, raft_group group, raft_index from, uint32_t limit,
                       struct log_page *out_page)
{
    struct reader reader = reader_make(body);
    const struct log_page_head *head = &out_page->head;
    if (body.count > PAGE_BYTES_MAX || !log_page_head_read(&reader, &out_page->head)) return false;
    out_page->entries = bytes_skip(body, LOG_PAGE_HEAD_BYTES);
    if (from == 0 || from > head->commit) return reader_is_done(&reader);
    out_page->end = (struct log_chain){group, from - 1, head->previous_hash};
    struct bytes entry;
    do {
        if (!log_chain_read(&out_page->end, &reader, &entry)) return false;
    } while (reader_left(&reader) > 0);
    return out_page->end.index <= head->commit && out_page->end.index - from < limit;
}

/* Asks a leader of group 0 for the time, because it knows the clocks of all voters. The page that
 * was read last stays valid. */
static bool read_clock(struct log_source *source, uint64_t *out_time_ms)
{
    struct trilith_response kept = source->response;
    source->response = (struct trilith_response){};
    *out_time_ms = 0;
    for (size_t i = 0; i < source->survey.members_count && *out_time_ms == 0; i++) {
        struct log_member *member = &source->members[i];
        if ((member->led_groups & 1) == 0) continue;
        if (!request(source, member, "GET", "/v1/log/raw?group=0")) continue;
        struct bytes body = bytes_make(source->response.body, source->response.body_bytes);
        struct log_page page;
        if (parse_page(body, 0, 0, 0, &page)) *out_time_ms = page.head.time_ms;
    }
    trilith_response_clear(&source->response);
    source->response = kept;

    if (*out_time_ms != 0) return true;
    (void)snprintf(source->error, sizeof source->error,
                   "the clocks of two members disagree, and no third clock is known yet");
    return false;
}

/* Returns whether a member that has not sent the entry may have it nevertheless. */
static bool may_have_entry(const struct log_source *source, const struct log_member *member,
                           raft_group group, raft_index index)
{
    if ((member->compacted_groups >> group & 1) != 0) return false;
    /* A node that does not respond, or is starting, lists no groups. */
    if (document_find_group(member->member->status, 0) != NULL) {
        const json_t *replica = document_find_group(member->member->status, group);
        return cli_json_number(replica, "last") > 0 && cli_json_number(replica, "first") <= index;
    }

    static const char *const lists[] = {"voters", "outgoing", "learners"};
    for (size_t i = 0; i < source->survey.members_count; i++) {
        const json_t *conf = document_find_group(source->survey.members[i].cluster, group);
        for (size_t k = 0; k < TL_COUNT_OF(lists); k++) {
            if (document_lists(json_object_get(conf, lists[k]), member->member->address))
                return true;
        }
    }
    return false;
}

bool log_source_wait_for_replica(struct log_source *source, raft_group group, raft_index index)
{
    uint64_t now_ms = clock_monotonic_ms(), *until_ms = &source->absent_until_ms[group];
    if (source->absent_indexes[group] != index)
        *until_ms = now_ms + ABSENT_REPLICA_WAIT_S * UINT64_C(1000);
    source->absent_indexes[group] = index;

    for (size_t i = 0; i < source->survey.members_count && now_ms < *until_ms; i++) {
        if (!may_have_entry(source, &source->members[i], group, index)) continue;
        (void)fail(source, &source->members[i],
                   "this member may have the next entry, but is unavailable");
        return true;
    }
    return false;
}

enum tl_err log_source_read(struct log_source *source, raft_group group, raft_index from,
                            uint32_t limit, struct log_page *out_page)
{
    char path[96], range[64] = "";
    if (from != 0) (void)snprintf(range, sizeof range, "&from=%" PRIu64 "&limit=%u", from, limit);
    (void)snprintf(path, sizeof path, "/v1/log/raw?group=%u%s", group, range);
    (void)snprintf(source->error, sizeof source->error, "no replica with a quorum responds");
    const struct trilith_response *response = &source->response;
    enum tl_err err = TL_ERR_NO_QUORUM;
    for (struct log_member *member; (member = choose_member(source, group)) != NULL;) {
        if (request(source, member, "GET", path)) {
            struct bytes body = bytes_make(response->body, response->body_bytes);
            if (parse_page(body, group, from, limit, out_page)) {
                uint64_t *time_ms = &out_page->head.time_ms;
                return *time_ms != 0 || read_clock(source, time_ms) ? TL_OK : TL_ERR_NO_QUORUM;
            }
            (void)fail(source, member, "the response has invalid entries");
        }
        if (strcmp(response->code, "compacted") == 0) {
            err = TL_ERR_COMPACTED;
            member->compacted_groups |= 1u << group;
        }
        member->groups &= ~(1u << group);
    }
    return err;
}

static bool create_checkpoint(struct log_source *source, struct log_span *point)
{
    struct log_member *member = choose_member(source, 0);
    if (member == NULL) {
        (void)snprintf(source->error, sizeof source->error, "group 0 has no quorum");
        return false;
    }
    if (!request(source, member, "POST", "/v1/checkpoints?indexes=true")) {
        /* Other members may reach the tablets that this member does not. */
        if (strcmp(source->response.code, "busy") != 0) member->groups &= ~1u;
        return false;
    }
    json_t *root = cli_parse_json(&source->response);
    const json_t *tablets = json_object_get(root, "tablets");
    bool is_valid = json_array_size(tablets) == TABLETS_COUNT;
    for (uint32_t i = 0; i < TABLETS_COUNT; i++) {
        point->to[i + 1] = cli_json_number(json_array_get(tablets, i), "index");
        point->revision += cli_json_number(json_array_get(tablets, i), "revision");
    }
    json_decref(root);
    return is_valid || fail(source, member, "the response lacks the indexes of the checkpoint");
}

bool log_source_find_point(struct log_source *source, struct log_span *out_point)
{
    *out_point = (struct log_span){};
    struct log_page page;
    if (source->groups_count > 2) {
        if (!create_checkpoint(source, out_point)) return false;
    } else {
        if (log_source_read(source, 1, 0, 0, &page) != TL_OK) return false;
        out_point->to[1] = page.head.commit;
        out_point->revision = page.head.revision;
    }
    /* The clock is read after all indexes. The times in entries are not used, because they can lag
     * by hours. */
    if (log_source_read(source, 0, 0, 0, &page) != TL_OK) return false;
    out_point->to[0] = page.head.commit;
    out_point->time_ms = page.head.time_ms;
    return true;
}
