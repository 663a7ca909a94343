/* source_cluster.c - the running cluster as a source: fetches a snapshot of each group.
 *
 * A snapshot exists on one node only, so each member has its own client, which never fails over.
 * After a failure the group restarts on the best remaining member. The snapshot of the next group
 * is requested early, so that its node prepares it while the current one is read. Similarly, a
 * second thread requests the next chunk while the current chunk is checked and written. That
 * thread also keeps the snapshots from expiring, however long the output blocks.
 *
 * The tablets of a sharded cluster are saved at a checkpoint instead. Their snapshots are
 * registered on the members before the checkpoint is taken. After a failure all tablets restart
 * with a new checkpoint, because no other member has the state of the old one.
 *
 * --allow-missing omits the groups that have no quorum. They are chosen in advance, because the
 * file's head lists its groups. A checkpoint needs all groups, so if any group is omitted, the
 * others are saved one by one. */

#include <errno.h>
#include <inttypes.h>
#include <jansson.h>
#include <semaphore.h>
#include <stdatomic.h>
#include <stdlib.h>
#include <sys/random.h>
#include <time.h>

#include "source.h"
#include "trilith/client/client_pool.h"
#include "trilith/wire/attempt.h"

#define REQUEST_TIMEOUT_MS_MIN 7000u /* above the 5 s that a node waits for a snapshot */
/* A request gets --timeout divided by this, so that a hung node leaves time for others. */
#define REQUEST_TIMEOUT_SHARE 3u
#define ELECTION_WAIT_MS 5000u /* the time for a group to regain its quorum before it is omitted */
#define QUICK_FAILURE_MS 1000u
#define REPEATS_MAX 2u   /* the retries of a request after a lost connection */
#define RENEWALS_MAX 8u  /* the failed snapshots of a group that may extend its deadline */
#define RENEW_MS 10000u  /* far below the minute after which an unused snapshot expires */
#define EXPIRY_MS 60000u /* that minute */
/* The longest total wait for the pauses between checkpoints, which --timeout does not cover. */
#define PAUSES_MS_MAX 120000u
#define PAUSE_POLL_MS 500u
#define SNAPSHOT_ID_BYTES 16u
#define PATH_BYTES 64u

struct provider {
    const struct cli_member *member;
    struct trilith_client *client; /* created on first use */
    bool is_checked;         /* true if the node reported our cluster id and has responded since */
    bool is_silent;          /* true if the last request has waited in vain for a response */
    uint32_t failures_count; /* the failures for the current group, or for all tablets */
    uint32_t tablets_count;  /* the snapshots that it has registered for the current checkpoint */
    bool has_failed; /* true if it has not responded to a registration for that checkpoint */
    bool is_asked;   /* true if it has been asked for the current tablet */
};

/* A snapshot that a node holds for this command. */
struct held {
    struct provider *provider; /* the node that holds the snapshot; NULL if there is no snapshot */
    char id[SNAPSHOT_ID_BYTES + 1];
    bool uses_checkpoint;
};

/* A request for one chunk of a snapshot, and its result. */
struct chunk_request {
    const struct held *held;
    uint32_t number;
    bool is_wanted; /* false if the pool's thread only has to renew the snapshots */
    struct trilith_response response;
    bool is_ok;
    uint64_t busy_ms; /* when the node last reported that it is preparing the snapshot, or 0 */
};

struct fetch {
    struct cli *cli;
    struct backup_output *output;
    void (*on_progress)(void); /* may be NULL */
    struct provider *providers;
    size_t providers_count;
    uint32_t single_groups;             /* the set of groups that are saved without a checkpoint */
    struct held ahead;                  /* the snapshot of the next group, requested early */
    struct held tablets[TABLETS_COUNT]; /* the unread snapshots of the current checkpoint */
    struct provider *culprit; /* the member that a failure of the current checkpoint is due to */
    bool has_tablet_chunks;   /* true if the output has chunks of a checkpoint */
    uint64_t renewed_ms;      /* when the pool's thread last renewed the snapshots */
    sem_t is_awaited;         /* posted when the main thread wants the result of the pool's job */
    /* The remaining fields describe the current group. */
    raft_group group;
    struct hash128 written_id; /* the id of the snapshot whose chunks the output contains */
    uint32_t written_count;
    uint64_t progress_ms;     /* when the current attempt last made progress, or 0 */
    bool is_denied;           /* true if a node has refused the token */
    bool is_busy;             /* true if the last failed request was refused as `busy` */
    bool has_found_full;      /* true if a node has had no place for another snapshot */
    bool lacks_checkpoint;    /* true if the current attempt has requested its checkpoint in vain */
    atomic_bool is_abandoned; /* true once the current attempt has ended */
    char error[1024];
};

enum outcome {
    OUTCOME_DONE,
    OUTCOME_RETRY,  /* The snapshot has failed, and fetch->error has the reason. */
    OUTCOME_BROKEN, /* The group would have to restart, but the output is a pipe. */
    OUTCOME_FATAL,  /* The output has failed, or a signal has arrived. */
};

/* ---- requests ---- */

static const char *name_of(const struct provider *provider)
{
    return provider->member->is_balanced ? provider->member->address : provider->member->endpoint;
}

static void set_error(struct fetch *fetch, const struct provider *provider, const char *reason)
{
    (void)snprintf(fetch->error, sizeof fetch->error, "%s: %s", name_of(provider), reason);
}

/* Records why a request failed. The errors no_group, from a member without a replica, and busy say
 * nothing about the cause, so they do not replace an earlier error. */
static void record_failure(struct fetch *fetch, const struct provider *provider,
                           const struct trilith_response *response)
{
    fetch->is_busy = strcmp(response->code, "busy") == 0;
    fetch->has_found_full |= strcmp(response->code, "overloaded") == 0;
    if ((fetch->is_busy || strcmp(response->code, "no_group") == 0) && fetch->error[0] != '\0')
        return;
    fetch->is_denied |= response->http_status == 401 || response->http_status == 403;
    if (response->http_status == 0) {
        (void)snprintf(fetch->error, sizeof fetch->error, "%s", response->message);
    } else if (response->code[0] == '\0') {
        set_error(fetch, provider, response->message);
    } else {
        (void)snprintf(fetch->error, sizeof fetch->error, "%s: %s (%s, HTTP %d)", name_of(provider),
                       response->message, response->code, response->http_status);
    }
}

/* Sends a request once. The caller clears the response in any case. */
static bool request(struct provider *provider, const char *method, const char *path,
                    const char *json, struct trilith_response *out_response)
{
    uint64_t begun_ms = clock_monotonic_ms();
    enum trilith_status status =
        trilith_request(provider->client, method, path, json, json != NULL ? strlen(json) : 0,
                        cli_json_headers, false, out_response);
    if (out_response->http_status == 0) provider->is_checked = false;
    /* A request that a signal has ended does not show whether the node responds. */
    if (cli_is_past_limit(NULL)) return status == TRILITH_OK;
    provider->is_silent =
        out_response->http_status == 0 && clock_monotonic_ms() - begun_ms >= QUICK_FAILURE_MS;
    return status == TRILITH_OK;
}

/* Returns the JSON of a successful response, or NULL. */
static json_t *request_json(struct fetch *fetch, struct provider *provider, const char *method,
                            const char *path, const char *json)
{
    struct trilith_response response;
    json_t *root = NULL;
    if (request(provider, method, path, json, &response)) {
        root = cli_parse_json(&response);
        if (root == NULL) set_error(fetch, provider, "the response is not JSON");
    } else {
        record_failure(fetch, provider, &response);
    }
    trilith_response_clear(&response);
    return root;
}

/* Creates the provider's client if necessary, and checks the node's cluster id. After a lost
 * connection, a node of another cluster may have the member's address. */
static bool connect_provider(struct fetch *fetch, struct provider *provider)
{
    if (provider->client == NULL) {
        uint32_t timeout_ms =
            TL_MAX(fetch->cli->timeout_ms / REQUEST_TIMEOUT_SHARE, REQUEST_TIMEOUT_MS_MIN);
        provider->client = cli_connect_member(fetch->cli, provider->member, timeout_ms);
        if (provider->client == NULL) {
            set_error(fetch, provider, "the address is not of the form HOST:PORT");
            return false;
        }
        trilith_client_set_single_attempt(provider->client);
    }

    if (provider->is_checked) return true;
    json_t *status = request_json(fetch, provider, "GET", "/v1/status", NULL);
    if (status == NULL) return false;
    const char *id = cli_json_text(status, "cluster_id");
    provider->is_checked = strcmp(id, fetch->cli->identity.cluster_id) == 0;
    if (!provider->is_checked) set_error(fetch, provider, "the node is not in this cluster");
    json_decref(status);
    return provider->is_checked;
}

/* ---- snapshots ---- */

/* Ranks a member as the provider of a group's snapshot; lower is better. Followers are preferred,
 * because a leader has more work. */
static uint64_t rank_provider(const struct provider *provider, raft_group group, bool is_ahead)
{
    const json_t *replica = document_find_group(provider->member->status, group);
    bool is_leader = strcmp(cli_json_text(replica, "role"), "leader") == 0;
    uint64_t rank = is_ahead ? 0 : provider->failures_count;
    rank = 2 * rank + !provider->is_checked;
    rank = 2 * rank + (replica == NULL);
    rank = 2 * rank + !provider->member->is_endpoint;
    return 2 * rank + is_leader;
}

static struct provider *choose_provider(const struct fetch *fetch, raft_group group)
{
    bool is_ahead = group != fetch->group;
    struct provider *best = &fetch->providers[0];
    for (size_t i = 1; i < fetch->providers_count; i++) {
        struct provider *provider = &fetch->providers[i];
        if (rank_provider(provider, group, is_ahead) < rank_provider(best, group, is_ahead)) {
            best = provider;
        }
    }
    return best;
}

/* Requests a snapshot of the group's present state, or of its state at a checkpoint unless that is
 * 0. The result has no provider after a failure. */
static struct held hold(struct fetch *fetch, struct provider *provider, raft_group group,
                        uint64_t checkpoint)
{
    struct held held = {};
    if (!connect_provider(fetch, provider)) return held;

    char body[64], field[40] = "";
    if (checkpoint != 0) {
        (void)snprintf(field, sizeof field, ",\"checkpoint\":\"%016" PRIx64 "\"", checkpoint);
    }
    (void)snprintf(body, sizeof body, "{\"group\":%" PRIu32 "%s}", group, field);
    json_t *root = request_json(fetch, provider, "POST", "/v1/snapshots", body);
    if (root == NULL) return held;

    /* The id becomes part of request paths, so only its exact form is accepted. */
    const char *id = cli_json_text(root, "id");
    if (strspn(id, "0123456789abcdef") == SNAPSHOT_ID_BYTES && id[SNAPSHOT_ID_BYTES] == '\0') {
        held.provider = provider;
        held.uses_checkpoint = checkpoint != 0;
        memcpy(held.id, id, sizeof held.id);
    } else {
        set_error(fetch, provider, "the response has no snapshot id");
    }
    json_decref(root);
    return held;
}

static void format_path(const struct held *held, char out_path[PATH_BYTES])
{
    (void)snprintf(out_path, PATH_BYTES, "/v1/snapshots/%s", held->id);
}

/* Sends a request for a snapshot as a whole, and ignores the result. */
static void notify(const struct held *held, const char *method)
{
    char path[PATH_BYTES];
    format_path(held, path);
    struct trilith_response response;
    (void)request(held->provider, method, path, NULL, &response);
    trilith_response_clear(&response);
}

/* Deletes a snapshot on its node. An unresponsive node is skipped; it drops the snapshot by itself
 * after a minute. */
static void release(struct held *held)
{
    cli_begin_cleanup();
    if (held->provider != NULL && !held->provider->is_silent) notify(held, "DELETE");
    held->provider = NULL;
}

/* ---- the pool's thread ----
 *
 * During a job, this thread owns all providers, and the main thread changes no struct held. */

static bool is_ending(const struct fetch *fetch)
{
    return cli_is_interrupted() || atomic_load(&fetch->is_abandoned);
}

/* Renews all snapshots, if that is due. One request renews all tablets of a member. A failure is
 * ignored, because it may be temporary, and a lost snapshot is noticed when it is read. */
static void maybe_renew(struct fetch *fetch, const struct held *reading)
{
    if (clock_monotonic_ms() < fetch->renewed_ms + RENEW_MS) return;
    if (!reading->uses_checkpoint) notify(reading, "GET");
    if (fetch->ahead.provider != NULL) notify(&fetch->ahead, "GET");
    for (uint32_t i = 0; i < TABLETS_COUNT && !is_ending(fetch); i++) {
        uint32_t first = 0;
        while (fetch->tablets[first].provider != fetch->tablets[i].provider) first++;
        if (first == i && fetch->tablets[i].provider != NULL) notify(&fetch->tablets[i], "GET");
    }
    fetch->renewed_ms = clock_monotonic_ms();
}

static void report_progress(const struct fetch *fetch)
{
    if (fetch->on_progress != NULL) fetch->on_progress();
}

/* Fetches a chunk, and retries while the node is preparing the snapshot. The first `busy` response
 * does not count as progress, because the node may still be waiting for a quorum. */
static void get_chunk(struct fetch *fetch, struct chunk_request *get)
{
    struct provider *provider = get->held->provider;
    char path[PATH_BYTES];
    (void)snprintf(path, sizeof path, "/v1/snapshots/%s/%" PRIu32, get->held->id, get->number);
    uint32_t repeats_count = 0;
    for (bool was_busy = false;;) {
        get->is_ok = request(provider, "GET", path, NULL, &get->response);
        if (get->is_ok) {
            provider->is_checked = true; /* Only the process that we checked knows the snapshot. */
            report_progress(fetch);
            return;
        }

        uint64_t now_ms = clock_monotonic_ms();
        bool is_busy = strcmp(get->response.code, "busy") == 0;
        if (is_busy && was_busy) {
            get->busy_ms = now_ms;
            report_progress(fetch);
        }
        was_busy = is_busy;
        bool is_repeated =
            get->response.http_status == 0 && !provider->is_silent && repeats_count++ < REPEATS_MAX;
        if (is_ending(fetch) || (!is_busy && !is_repeated)) return;
        trilith_response_clear(&get->response);
        maybe_renew(fetch, get->held);
        clock_sleep_ms(CLI_PAUSE_MS);
    }
}

/* Executes a struct chunk_request, and renews the snapshots until the main thread awaits it. */
static void run_job(void *context, struct trilith_client *client, void *job)
{
    struct fetch *fetch = context;
    struct chunk_request *get = job;
    TL_ASSERT(client == get->held->provider->client);
    if (get->is_wanted) get_chunk(fetch, get);
    struct timespec until;
    do {
        if (!is_ending(fetch)) maybe_renew(fetch, get->held);
        (void)clock_gettime(CLOCK_MONOTONIC, &until); /* cannot fail with these arguments */
        until.tv_sec++;
    } while (sem_clockwait(&fetch->is_awaited, CLOCK_MONOTONIC, &until) != 0);
}

/* ---- one group ---- */

static enum outcome write_chunk(struct fetch *fetch, const struct held *held, struct bytes chunk)
{
    enum tl_err err = backup_output_add(fetch->output, chunk);
    if (err == TL_ERR_IO) return OUTCOME_FATAL;
    if (err != TL_OK) {
        set_error(fetch, held->provider, backup_writer_summary(fetch->output->writer)->reason);
        return OUTCOME_RETRY;
    }
    fetch->written_count++;
    fetch->has_tablet_chunks |= held->uses_checkpoint;
    fetch->progress_ms = clock_monotonic_ms();
    return OUTCOME_DONE;
}

/* Removes the chunks of this group and of all later ones from the output. */
static enum outcome rewind_output(struct fetch *fetch, raft_group group)
{
    if (fetch->output->file.is_stream) return OUTCOME_BROKEN;
    if (backup_writer_rewind(fetch->output->writer, group) == TL_OK) return OUTCOME_DONE;
    progress_clear(&fetch->output->progress);
    output_file_report(&fetch->output->file);
    return OUTCOME_FATAL;
}

/* Processes chunk 0 of a snapshot. Snapshots with equal ids have the same chunks, so a partly
 * written group resumes if the id is unchanged, and otherwise restarts. */
static enum outcome handle_first_chunk(struct fetch *fetch, const struct held *held,
                                       struct bytes chunk, uint32_t *out_chunks_count)
{
    struct snapshot_info info;
    enum tl_err err = snapshot_info_decode(chunk, &info);
    if (err != TL_OK) {
        set_error(fetch, held->provider,
                  err == TL_ERR_NEWER_FORMAT   ? "the snapshot needs a newer version of trilith"
                  : err == TL_ERR_OLDER_FORMAT ? tl_err_text(err)
                                               : "the first chunk of the snapshot is damaged");
        return OUTCOME_RETRY;
    }
    *out_chunks_count = info.chunks_count;

    if (fetch->written_count > 0) {
        if (hash_equal(info.id, fetch->written_id) && fetch->written_count < info.chunks_count) {
            return OUTCOME_DONE;
        }
        enum outcome outcome = rewind_output(fetch, fetch->group);
        if (outcome != OUTCOME_DONE) return outcome;
        fetch->written_count = 0;
    }

    fetch->written_id = info.id;
    return write_chunk(fetch, held, chunk);
}

/* Writes the chunk of a finished request, or records why the request failed. */
static enum outcome handle_chunk(struct fetch *fetch, const struct chunk_request *get,
                                 uint32_t *chunks_count)
{
    fetch->progress_ms = TL_MAX(fetch->progress_ms, get->busy_ms);
    if (!get->is_ok) {
        record_failure(fetch, get->held->provider, &get->response);
        return OUTCOME_RETRY;
    }
    struct bytes chunk = bytes_make(get->response.body, get->response.body_bytes);
    return get->number == 0 ? handle_first_chunk(fetch, get->held, chunk, chunks_count)
                            : write_chunk(fetch, get->held, chunk);
}

static void await_job(struct fetch *fetch, struct client_pool *pool)
{
    (void)sem_post(&fetch->is_awaited); /* cannot overflow, because each job takes its post */
    client_pool_wait(pool);
}

/* Fetches and writes all chunks. A job runs during each write, and fetches the next chunk. Chunk 0
 * is not overlapped, because it decides which chunk comes next. */
static enum outcome read_chunks(struct fetch *fetch, const struct held *held,
                                struct client_pool *pool)
{
    struct chunk_request next = {};
    uint32_t chunks_count = 1;
    enum outcome outcome = OUTCOME_DONE;
    for (uint32_t number = 0; number < chunks_count && outcome == OUTCOME_DONE;
         number = fetch->written_count) {
        if (!next.is_wanted) {
            next = (struct chunk_request){.held = held, .number = number, .is_wanted = true};
            client_pool_submit(pool, &next);
            await_job(fetch, pool);
        }

        /* The job is submitted even if no chunk is wanted, because it renews the snapshots while
         * the output blocks. */
        struct chunk_request current = next;
        next = (struct chunk_request){.held = held, .number = number + 1};
        next.is_wanted = current.is_ok && next.number < chunks_count && !cli_is_interrupted();
        client_pool_submit(pool, &next);
        outcome = handle_chunk(fetch, &current, &chunks_count);
        trilith_response_clear(&current.response);

        if (cli_is_interrupted()) outcome = OUTCOME_FATAL;
        atomic_store(&fetch->is_abandoned, outcome != OUTCOME_DONE);
        await_job(fetch, pool);
    }

    trilith_response_clear(&next.response);
    return outcome;
}

static enum outcome read_snapshot(struct fetch *fetch, const struct held *held)
{
    atomic_store(&fetch->is_abandoned, false);
    struct client_pool *pool = client_pool_create(&held->provider->client, 1, run_job, fetch);
    if (pool == NULL) {
        progress_clear(&fetch->output->progress);
        (void)report_error("a thread cannot be created");
        return OUTCOME_FATAL;
    }
    enum outcome outcome = read_chunks(fetch, held, pool);
    client_pool_destroy(pool);
    return outcome;
}

/* Requests the next group's snapshot early. If that fails, it is requested again when the group is
 * reached. */
static void hold_ahead(struct fetch *fetch)
{
    if ((fetch->single_groups >> (fetch->group + 1) & 1) == 0 || fetch->ahead.provider != NULL)
        return;
    struct provider *provider = choose_provider(fetch, fetch->group + 1);
    if (provider->is_checked) fetch->ahead = hold(fetch, provider, fetch->group + 1, 0);
}

/* Reads the held snapshot, or a new one if there is none, and releases it. */
static enum outcome attempt(struct fetch *fetch, struct held *held)
{
    bool is_new = held->provider == NULL;
    struct provider *provider = is_new ? choose_provider(fetch, fetch->group) : held->provider;
    if (provider->failures_count > 0) clock_sleep_ms(CLI_PAUSE_MS);
    if (is_new) *held = hold(fetch, provider, fetch->group, 0);
    enum outcome outcome = OUTCOME_RETRY;
    if (held->provider != NULL) {
        if (provider->failures_count == 0) hold_ahead(fetch);
        outcome = read_snapshot(fetch, held);
        release(held);
    }
    if (outcome == OUTCOME_RETRY) {
        /* A snapshot that was requested early may just have expired. */
        if (is_new) provider->failures_count++;
        release(&fetch->ahead); /* The node may need that snapshot slot. */
    }
    return cli_is_interrupted() ? OUTCOME_FATAL : outcome;
}

/* ---- the tablets at a checkpoint ---- */

/* Ranks a member as the provider of a tablet; lower is better. The tablets are spread over the
 * members, so that these prepare their snapshots in parallel. */
static uint64_t rank_for_tablet(const struct provider *provider, raft_group tablet)
{
    const json_t *replica = document_find_group(provider->member->status, tablet);
    uint64_t rank = 2 * (uint64_t)provider->failures_count + !provider->is_checked;
    rank = 2 * rank + (replica == NULL);
    rank = TABLETS_COUNT * rank + provider->tablets_count;
    return 2 * rank + (strcmp(cli_json_text(replica, "role"), "leader") == 0);
}

/* Registers the tablet's snapshot on the best member that accepts it. */
static bool register_tablet(struct fetch *fetch, raft_group tablet, uint64_t checkpoint)
{
    struct held *held = &fetch->tablets[tablet - 1];
    for (size_t i = 0; i < fetch->providers_count; i++) fetch->providers[i].is_asked = false;
    while (held->provider == NULL) {
        struct provider *best = NULL;
        for (size_t i = 0; i < fetch->providers_count; i++) {
            struct provider *provider = &fetch->providers[i];
            if (provider->has_failed || provider->is_asked) continue;
            if (best == NULL || rank_for_tablet(provider, tablet) < rank_for_tablet(best, tablet))
                best = provider;
        }
        if (best == NULL || fetch->is_denied || cli_is_interrupted()) return false;
        *held = hold(fetch, best, tablet, checkpoint);
        best->tablets_count += held->provider != NULL;
        /* A member that responds may still have other tablets. */
        best->is_asked = true;
        best->has_failed = !best->is_checked;
        best->failures_count += best->has_failed;
    }
    return true;
}

/* Registers a snapshot of each tablet, takes the checkpoint, and records its indexes. */
static bool request_checkpoint(struct fetch *fetch)
{
    uint64_t checkpoint = 0;
    while (checkpoint <= CHECKPOINT_ANY) {
        if (getrandom(&checkpoint, sizeof checkpoint, 0) == sizeof checkpoint) continue;
        (void)snprintf(fetch->error, sizeof fetch->error, "getrandom: %s", strerror(errno));
        return false;
    }

    /* The snapshots are registered first, because a replica keeps its state at the checkpoint only
     * for a snapshot that it already knows. */
    for (size_t i = 0; i < fetch->providers_count; i++) {
        fetch->providers[i].tablets_count = 0;
        fetch->providers[i].has_failed = false;
    }
    for (raft_group tablet = 1; tablet <= TABLETS_COUNT; tablet++) {
        fetch->group = tablet;
        if (!register_tablet(fetch, tablet, checkpoint)) return false;
    }

    fetch->group = 1;
    fetch->culprit = fetch->tablets[0].provider;
    char path[PATH_BYTES];
    format_path(&fetch->tablets[0], path);
    json_t *root = request_json(fetch, fetch->culprit, "POST", path, NULL);
    bool is_valid = root != NULL;
    fetch->lacks_checkpoint = !is_valid;

    /* A replica's snapshot is later than the checkpoint if its table was replaced meanwhile, so the
     * writer has to compare the indexes. */
    for (uint32_t i = 0; i < TABLETS_COUNT && is_valid; i++) {
        json_int_t index = json_integer_value(json_array_get(json_object_get(root, "indexes"), i));
        backup_writer_require_index(fetch->output->writer, i + 1, (raft_index)index);
        is_valid = index > 0;
        if (!is_valid)
            set_error(fetch, fetch->culprit, "the response lacks an index of the checkpoint");
    }
    json_decref(root);
    return is_valid;
}

/* Reads all tablets at a new checkpoint, and releases their snapshots. After a failure it removes
 * all tablets from the output. */
static enum outcome attempt_tablets(struct fetch *fetch)
{
    fetch->culprit = NULL;
    fetch->lacks_checkpoint = fetch->is_busy = false;
    enum outcome outcome = request_checkpoint(fetch) ? OUTCOME_DONE : OUTCOME_RETRY;

    /* The loop continues after a failure, to release the remaining snapshots. */
    for (raft_group tablet = 1; tablet <= TABLETS_COUNT; tablet++) {
        struct held *held = &fetch->tablets[tablet - 1];
        if (outcome == OUTCOME_DONE) {
            fetch->group = tablet;
            fetch->written_count = 0;
            fetch->culprit = held->provider;
            outcome = read_snapshot(fetch, held);
        }
        release(held);
    }
    if (cli_is_interrupted()) return OUTCOME_FATAL;
    if (outcome != OUTCOME_RETRY) return outcome;

    if (fetch->culprit != NULL && !fetch->is_busy) fetch->culprit->failures_count++;
    clock_sleep_ms(CLI_PAUSE_MS);
    /* No other member has the state of this checkpoint, so the next attempt needs a new one, and
     * cannot use the tablets that are already written. */
    outcome = fetch->has_tablet_chunks ? rewind_output(fetch, 1) : OUTCOME_DONE;
    fetch->has_tablet_chunks = false;
    return outcome == OUTCOME_DONE ? OUTCOME_RETRY : outcome;
}

/* ---- all groups ---- */

static int report_group(const struct fetch *fetch, enum outcome outcome)
{
    progress_clear(&fetch->output->progress);
    if (outcome == OUTCOME_BROKEN) {
        (void)report_error("the snapshot of group %" PRIu32 " failed after a part of "
                           "it was written, and a pipe cannot be rewound; repeat the backup: %s",
                           fetch->group, fetch->error);
    } else if (fetch->lacks_checkpoint) {
        (void)report_error("no checkpoint has succeeded: %s", fetch->error);
    } else {
        (void)report_error("group %" PRIu32 " made no progress for %.7g s: %s", fetch->group,
                           fetch->cli->timeout_ms / 1000.0, fetch->error);
    }
    return TRILITH_UNAVAILABLE;
}

/* Fetches one group. With is_checkpoint, the group is 1, and all tablets are fetched. */
static int fetch_group(struct fetch *fetch, raft_group group, bool is_checkpoint)
{
    fetch->group = group;
    fetch->written_count = 0;
    fetch->error[0] = '\0';
    fetch->has_found_full = false;
    for (size_t i = 0; i < fetch->providers_count; i++) fetch->providers[i].failures_count = 0;

    /* A snapshot that was requested early is not used if its node has stopped responding since. */
    struct held held = fetch->ahead;
    fetch->ahead.provider = NULL;
    if (held.provider != NULL && !held.provider->is_checked) held.provider = NULL;

    uint64_t deadline_ms = clock_monotonic_ms() + fetch->cli->timeout_ms;
    uint64_t paused_ms = 0;
    for (uint32_t renewals_count = 0;;) {
        uint64_t begun_ms = clock_monotonic_ms();
        fetch->progress_ms = 0;
        enum outcome outcome = is_checkpoint ? attempt_tablets(fetch) : attempt(fetch, &held);
        if (outcome == OUTCOME_DONE) return TRILITH_OK;
        if (outcome == OUTCOME_FATAL) return TRILITH_ERROR;
        if (fetch->is_denied) {
            progress_clear(&fetch->output->progress);
            (void)report_error("%s", fetch->error);
            return TRILITH_ERROR;
        }

        /* Progress extends the deadline only a few times, so that snapshots that always fail midway
         * do not keep the backup running for ever. */
        if (fetch->progress_ms != 0 && renewals_count++ < RENEWALS_MAX) {
            deadline_ms = fetch->progress_ms + fetch->cli->timeout_ms;
        }

        /* The cluster pauses between two checkpoints. That wait does not count against
         * --timeout. */
        if (fetch->lacks_checkpoint && fetch->is_busy && paused_ms < PAUSES_MS_MAX) {
            while (clock_monotonic_ms() < begun_ms + PAUSE_POLL_MS) clock_sleep_ms(CLI_PAUSE_MS);
            uint64_t spent_ms = clock_monotonic_ms() - begun_ms;
            paused_ms += spent_ms;
            deadline_ms += spent_ms;
        }

        /* The snapshots of killed backups keep their places until they expire. The default
         * timeout alone would end before that. */
        uint64_t expiry_ms = fetch->has_found_full && !fetch->cli->has_timeout ? EXPIRY_MS : 0;
        if (outcome == OUTCOME_BROKEN || clock_monotonic_ms() >= deadline_ms + expiry_ms) {
            return report_group(fetch, outcome);
        }
    }
}

static uint32_t count_data_groups(const struct cli_survey *survey)
{
    return document_is_sharded(survey->cluster) ? TABLETS_COUNT : 1;
}

/* Returns the set of groups for which no responding replica reports a quorum. */
static uint32_t find_unavailable(const struct cli_survey *survey)
{
    uint32_t groups = 0;
    for (raft_group group = 0; group <= count_data_groups(survey); group++) {
        bool has_quorum = false;
        for (size_t i = 0; i < survey->members_count; i++) {
            const json_t *replica = document_find_group(survey->members[i].status, group);
            has_quorum |= json_is_true(json_object_get(replica, "has_quorum"));
        }
        if (!has_quorum) groups |= 1u << group;
    }
    return groups;
}

/* Repeats the survey for a while if a group has no quorum, because it may be electing a leader. */
static int await_elections(struct cli *cli, struct cli_survey *survey)
{
    uint64_t deadline_ms = clock_monotonic_ms() + TL_MIN(cli->timeout_ms, ELECTION_WAIT_MS);
    int code = TRILITH_OK;
    while (code == TRILITH_OK && find_unavailable(survey) != 0 &&
           clock_monotonic_ms() < deadline_ms) {
        if (cli_is_interrupted()) return TRILITH_ERROR;
        clock_sleep_ms(CLI_PAUSE_MS);
        cli_survey_end(survey);
        code = cli_survey_begin(cli, report_verb(), survey);
    }
    return code;
}

static int fetch_groups(struct cli *cli, const struct cli_survey *survey, uint32_t omitted,
                        const struct source *source, struct backup_output *output)
{
    struct backup_head head = {.data_groups_count = count_data_groups(survey)};
    head.groups = backup_all_groups(&head) & ~omitted;
    if (survey->members_count == 0 ||
        !backup_parse_hex(bytes_of(cli->identity.cluster_id), head.cluster_id.bytes,
                          sizeof head.cluster_id.bytes)) {
        (void)report_error("the nodes have not formed a cluster yet");
        return TRILITH_UNAVAILABLE;
    }
    if (head.groups >> 1 == 0) {
        (void)report_error("no data group has a quorum; stop the nodes, and "
                           "save them with --dir");
        return TRILITH_UNAVAILABLE;
    }
    if (omitted != 0 && !backup_output_check_new(output)) return TRILITH_ERROR;

    bool is_checkpoint = head.data_groups_count > 1 && omitted == 0;
    backup_output_begin(output, head);
    struct fetch fetch = {.cli = cli,
                          .output = output,
                          .on_progress = source->on_progress,
                          .providers = calloc(survey->members_count, sizeof *fetch.providers),
                          .providers_count = survey->members_count,
                          .renewed_ms = clock_monotonic_ms(),
                          .single_groups = is_checkpoint ? 1u : head.groups};
    TL_ASSERT(fetch.providers != NULL);
    (void)sem_init(&fetch.is_awaited, 0, 0); /* cannot fail with these arguments */
    for (size_t i = 0; i < fetch.providers_count; i++) {
        const struct cli_member *member = &survey->members[i];
        fetch.providers[i] =
            (struct provider){.member = member, .is_checked = member->status != NULL};
    }

    int code = TRILITH_OK;
    for (raft_group group = 0; group <= head.data_groups_count && code == TRILITH_OK; group++) {
        if ((fetch.single_groups >> group & 1) != 0) code = fetch_group(&fetch, group, false);
    }
    if (code == TRILITH_OK && is_checkpoint) code = fetch_group(&fetch, 1, true);

    release(&fetch.ahead);
    for (size_t i = 0; i < fetch.providers_count; i++) {
        trilith_client_destroy(fetch.providers[i].client);
    }
    free(fetch.providers);
    (void)sem_destroy(&fetch.is_awaited);
    return code;
}

int source_cluster_save(struct cli *cli, struct source *source, struct backup_output *output)
{
    struct cli_survey survey;
    bool allows_missing = cli->options->allows_missing;
    int code = cli_survey_begin(cli, report_verb(), &survey);
    if (code == TRILITH_OK && allows_missing) code = await_elections(cli, &survey);
    if (code == TRILITH_OK) {
        uint32_t unavailable = find_unavailable(&survey);
        source->is_partial = allows_missing && unavailable != 0;
        code = fetch_groups(cli, &survey, source->is_partial ? unavailable : 0, source, output);
        if (code == TRILITH_UNAVAILABLE && !allows_missing && unavailable != 0 &&
            document_is_sharded(survey.cluster)) {
            (void)report_error("`backup --allow-missing` saves the groups that have a quorum");
        }
    }
    cli_survey_end(&survey);
    return code;
}
