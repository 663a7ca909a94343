/* revision.c - see revision.h. */

#include "revision.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

/* Returns the version that a write has repeated, or NULL. Only the node knows all such writes. */
static const struct trilith_version *find_repeated(struct trilith_client *client,
                                                   const struct trilith_version_index *index,
                                                   uint64_t revision)
{
    size_t at = 0;
    while (at < index->versions_count && index->versions[at].revision > revision) at++;
    if (at == 0 || at == index->versions_count) return NULL;

    struct trilith_response response;
    (void)trilith_get_version(client, index->key, index->key_bytes, revision, &response);
    bool is_unknown = response.http_status == 410; /* the caller's own read reports other errors */
    trilith_response_clear(&response);
    return is_unknown ? NULL : &index->versions[at];
}

const struct trilith_version *revision_find(struct trilith_client *client,
                                            const struct trilith_version_index *index,
                                            uint64_t revision)
{
    const struct trilith_version *found = NULL;
    for (size_t i = 0; i < index->versions_count; i++) {
        if (index->versions[i].revision != revision) continue;
        found = &index->versions[i];
        if (found->change != TRILITH_CHANGE_TOUCH) break;
    }
    return found != NULL ? found : find_repeated(client, index, revision);
}

const char *revision_explain(const struct trilith_version *version)
{
    if (version == NULL) return "is not among the kept versions of this key";
    if (!version_is_present(version)) return "deleted the key, and has no value";
    return version->is_purged ? "has been purged" : NULL;
}

bool revision_lacks_index(const struct trilith_response *response)
{
    return response->http_status == 404 || response->http_status == 403;
}

/* Replaces the response with an error about the revision, and returns `status`. */
static enum trilith_status refuse(struct trilith_response *response, enum trilith_status status,
                                  uint64_t revision, const char *reason)
{
    trilith_response_clear(response);
    (void)snprintf(response->message, sizeof response->message,
                   "revision %" PRIu64 " %s; `trilith history` lists the versions", revision,
                   reason);
    return status;
}

/* Reads the revision from the present row or from the short history. */
static enum trilith_status read_recent(struct trilith_client *client, struct bytes key,
                                       uint64_t revision, struct trilith_response *out_response)
{
    /* The present value may be older than the history. */
    enum trilith_status status = trilith_get(client, key.data, key.count, NULL, out_response);
    if (status == TRILITH_OK && out_response->revision == revision) return status;
    if (status != TRILITH_OK && status != TRILITH_NOT_FOUND) return status;

    /* A node would wait for a position that it has not reached. */
    if (revision <= out_response->group_revision) {
        char position[32];
        (void)snprintf(position, sizeof position, "%" PRIu64, revision);
        trilith_response_clear(out_response);
        status = trilith_get_at(client, key.data, key.count, position, out_response);
        if (status == TRILITH_OK && out_response->revision == revision) return status;
        if (status != TRILITH_OK && status != TRILITH_NOT_FOUND) return status;
    }
    return refuse(out_response, TRILITH_NOT_FOUND, revision, "has written no value of this key");
}

enum trilith_status revision_read(struct trilith_client *client, struct bytes key,
                                  uint64_t revision, struct trilith_response *out_response)
{
    enum trilith_status status = trilith_versions(client, key.data, key.count, out_response);
    const struct trilith_versions_page *page = trilith_versions_result(out_response);
    if (status != TRILITH_OK && !revision_lacks_index(out_response)) return status;

    const struct trilith_version_index *index =
        page != NULL && page->indexes_count == 1 ? page->indexes : NULL;
    if (index == NULL || (revision < index->first_revision && index->purged_us == 0)) {
        trilith_response_clear(out_response);
        return read_recent(client, key, revision, out_response);
    }

    const struct trilith_version *version = revision_find(client, index, revision);
    const char *reason = revision_explain(version);
    if (reason != NULL) {
        bool is_deletion = version != NULL && !version_is_present(version);
        return refuse(out_response, is_deletion ? TRILITH_NOT_FOUND : TRILITH_ERROR, revision,
                      reason);
    }
    trilith_response_clear(out_response);
    status = trilith_get_version(client, key.data, key.count, revision, out_response);
    if (status == TRILITH_OK) out_response->revision = revision;
    return status;
}
