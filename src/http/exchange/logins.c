/* logins.c - checks and hashes passwords, without delaying the loop or other clients.
 *
 * One hash is computed at a time, on libuv's thread pool. The addresses take turns, and the logins
 * of one address are served in order. Verdicts are remembered, so that many clients with the same
 * password, right or outdated, cost one hash.
 *
 * Invariants:
 *   1. A remembered verdict makes a guess cheap, because a client can see that its response is not
 *      immediate. So only the first login of an address is looked up, and only while the address is
 *      within its limit of failures. After a miss, the address gets no further lookup until the
 *      password has proved right or a failure has been counted.
 *   2. An unknown name takes the same steps as a wrong password.
 */

#include "exchange.h"

#include "trilith/base/alloc.h"
#include "trilith/net/admission.h"

#define LOGINS_MAX 4096u
#define FAILURES_BURST 20u
#define FAILURE_INTERVAL_NS UINT64_C(200000000) /* the time between failures after the burst */
/* The longest wait of a login whose address is at its limit of failures. */
#define LIMITED_WAIT_NS UINT64_C(3000000000)
#define THREAD_SHARES 4u /* the failures of an address get one such share of the thread */
/* An address without a failure in this time takes its first turn before the others. */
#define SUSPICION_NS UINT64_C(60000000000)
#define VERDICTS_COUNT 4096u
#define TURN_LOGINS_MAX 32u
/* Each address has two sources; see exchange_log_in(). New passwords have a source of their own, so
 * that failed logins do not delay an admin. */
#define NEW_PASSWORDS_SOURCE (2 * ADMISSION_SOURCES_COUNT)

/* The waiting logins of one address. */
struct login_source {
    h2o_linklist_t link;    /* the link in logins->active */
    h2o_linklist_t waiting; /* the logins, oldest first */
    uint32_t count;
    bool has_missed; /* true if the first login was looked up, and waits for the thread */
    /* True from the cancellation of such a login until the source's next hash. Its lookups then
     * wait for the thread, so that many addresses cannot guess faster than the thread. */
    bool owes_hash;
    uint64_t forgotten_ns; /* the time at which all failures so far are forgotten */
};

struct login {
    struct exchange *exchange;
    struct login_source *source;
    h2o_linklist_t link;
    struct bytes name; /* empty for a new password */
    struct bytes password;
    exchange_on_hashed on_hashed;
};

/* The hash that is being computed. It has copies of its input, because the client may leave. */
struct hash_job {
    uv_work_t work;
    struct login_source *source; /* NULL if there is no job */
    struct login *login;         /* NULL if the login has ended */
    uint8_t attempt[SHA256_BYTES];
    uint64_t began_ns;
    /* The thread uses only these fields. */
    bool is_new;
    uint8_t password[PASSWORD_BYTES_MAX];
    size_t password_bytes;
    struct password_hash hash;
    enum tl_err err;
};

struct logins {
    uint32_t count;
    h2o_linklist_t active; /* the sources that may have logins, in the order of their turns */
    struct hash_job job;
    struct password_hash decoy; /* random bytes in place of the hash of an unknown user */
    struct login_source sources[NEW_PASSWORDS_SOURCE + 1];
    /* The digests of earlier attempts, indexed by their first bytes. The tables are separate, so
     * that wrong passwords cannot displace right ones. */
    uint8_t accepted[VERDICTS_COUNT][SHA256_BYTES];
    uint8_t refused[VERDICTS_COUNT][SHA256_BYTES];
};

static struct login *first_of(const struct login_source *source)
{
    return TL_CONTAINER_OF(source->waiting.next, struct login, link);
}

static size_t verdict_index(const uint8_t attempt[SHA256_BYTES])
{
    return get_u64(attempt) % VERDICTS_COUNT;
}

/* ---- the limit of failures ---- */

/* Counts a failure whose hash has taken hash_ns. A slow hash counts more, so that an address cannot
 * keep the thread of a slow machine busy. */
static void count_failure(struct login_source *source, uint64_t hash_ns)
{
    uint64_t now_ns = clock_boottime_ns();
    uint64_t cost_ns = TL_MAX(FAILURE_INTERVAL_NS, THREAD_SHARES * hash_ns);
    source->forgotten_ns = TL_MAX(source->forgotten_ns, now_ns) + TL_MIN(cost_ns, LIMITED_WAIT_NS);
}

static bool is_limited(const struct login_source *source, uint64_t now_ns)
{
    return source->forgotten_ns > now_ns + FAILURES_BURST * FAILURE_INTERVAL_NS;
}

/* ---- the end of a login ---- */

static void leave_queue(struct exchange *exchange)
{
    struct logins *logins = exchange->server->logins;
    struct login *login = exchange->login;
    struct login_source *source = login->source;
    if (source->has_missed && first_of(source) == login) { /* invariant 1 */
        source->has_missed = false;
        source->owes_hash = true;
        count_failure(source, 0);
    }

    if (logins->job.login == login) logins->job.login = NULL;
    h2o_linklist_unlink(&login->link);
    source->count--;
    logins->count--;
    exchange->request.remote->first_login = LOGIN_ENDED;
}

/* A guess is audited even if its client does not wait for the refusal; see invariant 1. */
static void abandon(struct exchange *exchange)
{
    leave_queue(exchange);
    if (exchange->login->name.count == 0) return;
    audit_credentials(exchange->server, exchange->request.remote, exchange->login->name,
                      "the login was canceled before its password was checked");
}

void respond_login_denial(struct exchange *exchange, struct bytes name, enum refusal refusal)
{
    if (refusal != REFUSAL_TOKENS_STARTING) {
        audit_credentials(exchange->server, exchange->request.remote, name,
                          failure_of_refusal(refusal)->message);
    }
    respond_denial(exchange, refusal);
}

static void refuse(struct login *login, enum refusal refusal)
{
    leave_queue(login->exchange);
    exchange_wait_end(login->exchange);
    respond_login_denial(login->exchange, login->name, refusal);
}

static void succeed(struct login *login, struct password_hash hash)
{
    struct exchange *exchange = login->exchange;
    leave_queue(exchange);
    exchange_wait_end(exchange);
    login->on_hashed(exchange, &hash);
}

/* ---- hashing ---- */

static void run_job(uv_work_t *work)
{
    struct hash_job *job = TL_CONTAINER_OF(work, struct hash_job, work);
    struct bytes password = bytes_make(job->password, job->password_bytes);
    job->err = job->is_new ? password_hash_create(password, &job->hash)
                           : password_verify(password, &job->hash);
    explicit_bzero(job->password, sizeof job->password);
}

/* Records the verdict. A right password is accepted only by the next lookup, because the user may
 * have changed in the meantime. */
static void on_job_done(uv_work_t *work, int status)
{
    TL_ASSERT(status == 0); /* a job is never canceled */
    struct logins *logins = work->data;
    struct hash_job *job = &logins->job;
    struct login_source *source = TL_TAKE(&job->source);
    struct login *login = TL_TAKE(&job->login);

    size_t index = verdict_index(job->attempt);
    if (job->err == TL_OK && !job->is_new)
        memcpy(logins->accepted[index], job->attempt, SHA256_BYTES);
    if (job->err == TL_ERR_DENIED) memcpy(logins->refused[index], job->attempt, SHA256_BYTES);
    if (job->err != TL_OK) count_failure(source, clock_boottime_ns() - job->began_ns);

    /* The source takes its next turn after those that have arrived during the job. */
    h2o_linklist_unlink(&source->link);
    h2o_linklist_insert(&logins->active, &source->link);

    if (login == NULL) return;
    if (job->err != TL_OK) {
        refuse(login, job->err == TL_ERR_DENIED ? REFUSAL_PASSWORD : REFUSAL_LOGINS_FULL);
    } else if (job->is_new) {
        succeed(login, job->hash);
    }
}

static void start_job(struct http_server *server, struct login *login)
{
    struct hash_job *job = &server->logins->job;
    job->source = login->source;
    job->source->owes_hash = false;
    job->login = login;
    job->began_ns = clock_boottime_ns();
    job->is_new = login->name.count == 0;
    job->password_bytes = login->password.count;
    memcpy(job->password, login->password.data, login->password.count);
    job->work.data = server->logins;
    int err = uv_queue_work(server->loop, &job->work, run_job, on_job_done);
    TL_ASSERT(err == 0);
}

bool logins_is_hashing(const struct http_server *server)
{
    return server->logins != NULL && server->logins->job.source != NULL;
}

uint32_t logins_count(const struct http_server *server)
{
    return server->logins != NULL ? server->logins->count : 0;
}

/* ---- taking turns ---- */

/* Ends the login if its verdict is known. Otherwise the login gets the thread, or waits for it. */
static void look_up(struct http_server *server, struct login *login)
{
    struct logins *logins = server->logins;
    const struct stored_token *user = token_cache_find_user(&server->tokens, login->name);
    const struct password_hash *hash = user != NULL ? &user->token.password : &logins->decoy;
    const struct bytes parts[] = {bytes_make(hash, sizeof *hash), login->name, bytes_make("", 1),
                                  login->password};
    uint8_t attempt[SHA256_BYTES];
    sha256(parts, TL_COUNT_OF(parts), attempt);

    login->source->has_missed = false;
    if (sha256_equal(logins->accepted[verdict_index(attempt)], attempt)) {
        succeed(login, *hash);
    } else if (sha256_equal(logins->refused[verdict_index(attempt)], attempt)) {
        refuse(login, REFUSAL_PASSWORD);
    } else if (logins_is_hashing(server)) {
        login->source->has_missed = true;
    } else {
        logins->job.hash = *hash;
        memcpy(logins->job.attempt, attempt, SHA256_BYTES);
        start_job(server, login);
    }
}

/* Takes one step with the first login of the source. Returns false if that login has to wait. */
static bool step(struct http_server *server, struct login_source *source, uint64_t now_ns)
{
    struct login *login = first_of(source);
    bool needs_thread = source->has_missed || source->owes_hash || login->name.count == 0;
    if (server->state != SERVER_OPEN || !token_cache_is_ready(server)) {
        refuse(login, REFUSAL_TOKENS_STARTING); /* the client then tries another node */
    } else if (logins_is_hashing(server) &&
               (needs_thread || server->logins->job.source == source)) {
        return false;
    } else if (login->name.count == 0) {
        start_job(server, login);
    } else if (!is_limited(source, now_ns)) {
        look_up(server, login);
    } else if (now_ns >= login->exchange->begun_ns + LIMITED_WAIT_NS) {
        refuse(login, REFUSAL_LOGINS_FULL);
    } else {
        exchanges_wake_later(server);
        return false;
    }
    return true;
}

bool logins_on_turn(struct http_server *server)
{
    struct logins *logins = server->logins;
    if (logins == NULL || logins->count == 0) return false;
    uint64_t now_ns = clock_boottime_ns();
    uint32_t steps_count = 0;

    for (h2o_linklist_t *link = logins->active.next; link != &logins->active;) {
        struct login_source *source = TL_CONTAINER_OF(link, struct login_source, link);
        link = link->next;
        while (source->count > 0 && step(server, source, now_ns)) {
            if (++steps_count < TURN_LOGINS_MAX) continue;
            h2o_linklist_unlink(&source->link);
            h2o_linklist_insert(&logins->active, &source->link);
            http_server_stay_awake(server);
            return true;
        }
        if (source->count == 0 && logins->job.source != source) h2o_linklist_unlink(&source->link);
    }
    return false;
}

/* ---- new logins ---- */

static struct logins *create_logins(void)
{
    struct logins *logins = xcalloc(1, sizeof *logins);
    int err = uv_random(NULL, NULL, &logins->decoy, sizeof logins->decoy, 0, NULL);
    TL_ASSERT(err == 0); /* TLS already depends on the same random source */
    h2o_linklist_init_anchor(&logins->active);
    for (size_t i = 0; i < TL_COUNT_OF(logins->sources); i++) {
        h2o_linklist_init_anchor(&logins->sources[i].waiting);
    }
    return logins;
}

/* Refuses the newest login of the address that has the most. */
static void shed_login(struct logins *logins)
{
    const struct login_source *longest = &logins->sources[0];
    for (size_t i = 1; i < TL_COUNT_OF(logins->sources); i++) {
        if (logins->sources[i].count > longest->count) longest = &logins->sources[i];
    }
    refuse(TL_CONTAINER_OF(longest->waiting.prev, struct login, link), REFUSAL_LOGINS_FULL);
}

static void enqueue(struct exchange *exchange, uint32_t source_index, struct login request)
{
    TL_ASSERT(request.password.count <= PASSWORD_BYTES_MAX);
    struct http_server *server = exchange->server;
    if (server->logins == NULL) server->logins = create_logins();
    struct logins *logins = server->logins;
    struct login_source *source = &logins->sources[source_index];

    struct login *login = exchange->login = exchange_alloc(exchange, sizeof *login);
    *login = request;
    login->exchange = exchange;
    login->source = source;
    h2o_linklist_insert(&source->waiting, &login->link);
    if (!h2o_linklist_is_linked(&source->link)) {
        bool is_suspect =
            source->forgotten_ns != 0 && clock_boottime_ns() < source->forgotten_ns + SUSPICION_NS;
        h2o_linklist_insert(is_suspect ? &logins->active : logins->active.next, &source->link);
    }
    source->count++;
    logins->count++;

    exchange->on_cancel = abandon;
    exchange_wait_begin(exchange, EXCHANGE_HANDLING);
    exchanges_wake_later(server); /* in case this turn has already served the logins */
    if (logins->count > LOGINS_MAX) shed_login(logins);
}

void exchange_log_in(struct exchange *exchange, struct bytes name, struct bytes password,
                     exchange_on_hashed on_valid)
{
    TL_ASSERT(name.count > 0);
    struct http_remote *remote = exchange->request.remote;
    if (remote->first_login == LOGIN_NONE) remote->first_login = LOGIN_WAITING;
    exchange->is_unlimited = true; /* a client that has left must not cost a hash */

    /* Go's client logs in before each stream. Attackers at its address must not hinder that. */
    bool is_known = bytes_equal(exchange_caller_name(exchange), name);
    enqueue(exchange, 2 * remote->source + is_known,
            (struct login){.name = name, .password = password, .on_hashed = on_valid});
}

void exchange_hash_password(struct exchange *exchange, struct bytes password,
                            exchange_on_hashed on_hashed)
{
    TL_ASSERT(exchange->is_authorized);
    enqueue(exchange, NEW_PASSWORDS_SOURCE,
            (struct login){.password = password, .on_hashed = on_hashed});
}
