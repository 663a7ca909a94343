/* publish.c - see publish.h. */

#include "publish.h"

#include <pwd.h>
#include <stdlib.h>
#include <unistd.h>

#include "../common/report.h"
#include "../versions/rules.h"
#include "steps.h"
#include "trilith/base/utf8.h"
#include "trilith/client/client_txn.h"
#include "trilith/wire/txn.h"

constexpr size_t TEXT_BYTES_MAX = 200;

bool sync_needs_release(const struct sync_plan *plan, const struct sync_origin *origin)
{
    if (plan->changes_count > 0 || plan->is_unfinished) return true;

    const struct release_record *record = sync_scope_record(plan->scope);
    if (record == NULL) return !origin->is_rollback;
    char digest[HASH_TEXT_BYTES];
    hash_format(plan->digest, digest);
    if (strcmp(record->all->digest, digest) != 0) return true;
    return !origin->is_rollback && (record->all->is_rollback || plan->has_older_marker);
}

/* Copies the beginning of a text, as far as it is UTF-8. */
static void copy_text(struct bytes text, char out[TEXT_BYTES_MAX + 1])
{
    size_t count = utf8_valid_count(bytes_make(text.data, TL_MIN(text.count, TEXT_BYTES_MAX)));
    (void)snprintf(out, TEXT_BYTES_MAX + 1, "%.*s", (int)count,
                   count > 0 ? (const char *)text.data : "");
}

static struct bytes find_user(void)
{
    const char *name = getenv("SUDO_USER");
    const struct passwd *user = getpwuid(getuid());
    return bytes_of(name != NULL ? name : user != NULL ? user->pw_name : "");
}

static json_t *list_contested(const struct sync_scope *scope)
{
    json_t *list = json_array();
    const char *inner;
    json_t *is_contested;
    json_object_foreach(scope->owners, inner, is_contested)
    {
        if (json_is_true(is_contested)) (void)json_array_append_new(list, json_string(inner));
    }
    return list;
}

/* Reads the revision and the log time of the last step. Returns an exit code. */
static int read_writer(const struct sync_plan *plan, const struct buf *key, struct release *release)
{
    [[gnu::cleanup(trilith_response_clear)]] struct trilith_response response;
    enum trilith_status status =
        trilith_get(plan->cli->client, key->data, key->count, NULL, &response);
    if (status == TRILITH_NOT_FOUND) return TRILITH_CONDITION_FAILED;
    if (status != TRILITH_OK) return cli_report(&response, status, report_verb());
    release->revision = response.revision;
    release->time_us = strtoull(response.causal_token, NULL, 10);
    return TRILITH_OK;
}

/* Returns the present time on the clock of the lasting versions, with which a rollback compares the
 * horizon. The log time serves only if that clock cannot be read, because outages delay it. */
static uint64_t read_time_us(const struct sync_plan *plan, uint64_t log_time_us)
{
    const struct bytes prefix = bytes_of(plan->prefix);
    [[gnu::cleanup(rules_clear)]] struct rules rules = {};
    if (!rules_try_read(plan->cli, prefix, RULES_ADVANCE_CLOCK, &rules)) return log_time_us;

    /* The horizon may come from a tablet whose clock is ahead. */
    const struct rule *rule = rules_find_covering(&rules, prefix);
    return TL_MAX(rules.time_us, rule != NULL ? rule->horizon_us : 0);
}

/* Adds the release to the record, unless another sync has begun. Returns an exit code. */
static int write_record(const struct sync_plan *plan, const struct buf *writer, const char *nonce,
                        struct release *release)
{
    /* The previous sync may have recorded its release after the plan was made. */
    [[gnu::cleanup(releases_clear)]] struct releases releases;
    [[gnu::cleanup(trilith_response_clear)]] struct trilith_response response;
    enum trilith_status status =
        releases_read_within(plan->cli, plan->prefix, &releases, &response);
    if (status != TRILITH_OK) return cli_report(&response, status, report_verb());
    const struct release_record *record = releases_find(&releases, bytes_of(plan->prefix));
    release->number = record != NULL ? record->all->number + 1 : 1;
    char *value = release_record_extend(record, release);

    struct client_txn txn = {};
    client_txn_add_condition(&txn, &(struct trilith_condition){TRILITH_IF_VALUE, writer->data,
                                                               writer->count, .value = nonce,
                                                               .value_bytes = strlen(nonce)});
    client_txn_add_op(&txn, CLIENT_TXN_THEN,
                      &(struct trilith_op){TRILITH_OP_PUT, writer->data,
                                           writer->count - strlen(RELEASES_WRITER), value,
                                           strlen(value), .content_type = "application/json"});
    for (uint32_t i = 0; i < TL_MIN(plan->markers_count, TXN_COMPOUND_LIST_MAX - 1); i++) {
        const struct trilith_op deletion = {TRILITH_OP_DELETE, plan->markers[i]->data,
                                            .key_bytes = plan->markers[i]->count};
        client_txn_add_op(&txn, CLIENT_TXN_THEN, &deletion);
    }
    char *json = client_txn_finish(&txn);
    TL_ASSERT(json != NULL);

    trilith_response_clear(&response);
    status = trilith_txn_json(plan->cli->client, json, strlen(json), NULL, &response);
    free(json);
    free(value);
    return status == TRILITH_OK || status == TRILITH_CONDITION_FAILED
               ? (int)status
               : cli_report(&response, status, report_verb());
}

int sync_publish(const struct sync_plan *plan, const struct sync_origin *origin, const char *nonce,
                 uint64_t *out_number)
{
    const char *given = plan->cli->options->message;
    char author[TEXT_BYTES_MAX + 1], message[TEXT_BYTES_MAX + 1], digest[HASH_TEXT_BYTES];
    copy_text(origin->author.count > 0 ? strbuf_bytes(&origin->author) : find_user(), author);
    copy_text(given != NULL ? bytes_of(given) : strbuf_bytes(&origin->message), message);
    [[gnu::cleanup(json_decrefp)]] json_t *contested = list_contested(plan->scope);
    struct release release = {.is_rollback = origin->is_rollback,
                              .commit_s = origin->commit_s,
                              .contested = contested,
                              .author = author,
                              .message = message,
                              .changes_count = plan->changes_count,
                              .exclusions = plan->scope->exclusions,
                              .base = plan->position,
                              .digest = digest};

    struct buf *writer = sync_writer_key(bytes_of(plan->prefix));
    struct sync_state state;
    int code = read_writer(plan, writer, &release);
    if (code == TRILITH_OK) {
        release.time_us = read_time_us(plan, release.time_us);
        code = sync_plan_verify(plan, true, &state);
    }
    if (code == TRILITH_OK) {
        release.position = state.position;
        hash_format(state.digest, digest);
        code = write_record(plan, writer, nonce, &release);
    }
    buf_release(writer);
    *out_number = release.number;
    if (code == TRILITH_OK) return code;

    if (code == TRILITH_CONDITION_FAILED)
        (void)report_error("another sync or client has changed %s meanwhile", plan->prefix);
    (void)report_error("%s, but the release %s recorded; repeat the command",
                       plan->changes_count > 0 ? "the changes were written" : "nothing differed",
                       code == TRILITH_UNKNOWN ? "may not be" : "is not");
    /* That code would promise that nothing was executed. */
    return code == TRILITH_UNAVAILABLE ? TRILITH_ERROR : code;
}
