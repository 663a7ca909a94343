/* access.c - identifies the caller of a request, and checks the caller's rights to keys. */

#include "exchange.h"

#define SCHEME "Bearer "

bool http_is_open(const struct http_server *server)
{
    const struct credentials *credentials = server->options.credentials;
    return credentials == NULL || credentials_status(credentials)->secrets.has_open;
}

/* ---- authentication ---- */

bool request_is_grpc(const struct http_request *request)
{
    if (!text_is(request->method, "POST")) return false;
    for (size_t i = 0; i < request->fields_count; i++) {
        const struct http_field *field = &request->fields[i];
        if (!text_is(field->name, "content-type")) continue;
        return media_type_is(field->value, "application/grpc") ||
               media_type_is(field->value, "application/grpc+proto");
    }
    return false;
}

struct claim claim_of(const struct http_request *request)
{
    struct claim claim = {.remote = request->remote, .tls = request->tls};
    for (size_t i = 0; i < request->fields_count; i++) {
        struct bytes name = request->fields[i].name;
        if (!text_is(name, "authorization") &&
            !(text_is(name, "token") && request_is_grpc(request)))
            continue;
        /* python-etcd3 sends its token twice: as metadata, and as the credentials of the call. */
        if (claim.authorizations_count > 0 && text_is(name, "token") &&
            bytes_equal(claim.authorization, request->fields[i].value))
            continue;
        claim.authorizations_count++;
        claim.authorization = request->fields[i].value;
    }
    claim.is_scrape = text_is(request->target, "/metrics") &&
                      (text_is(request->method, "GET") || text_is(request->method, "HEAD"));
    return claim;
}

bool access_allows_login(const struct http_server *server, struct tls *tls)
{
    const struct credentials *credentials = server->options.credentials;
    if (tls == NULL || !credentials_status(credentials)->has_client_ca) return true;
    const char *name;
    enum client_certificate certificate = credentials_client_name(credentials, tls, &name);
    /* Several common names could hide a blocked one. */
    if (certificate != CERTIFICATE_NAMED && certificate != CERTIFICATE_NAMELESS) return false;

    const struct stored_token *own = token_cache_find_certificate(&server->tokens, bytes_of(name));
    if (own != NULL) return !stored_token_has_expired(own);
    return token_cache_find_blocked(&server->tokens, bytes_of(name)) == NULL;
}

static_assert(TICKET_NAME_BYTES_MAX == TOKEN_NAME_BYTES_MAX, "every token can have a ticket");

/* Authenticates a caller by the result of a login. A signature is computed even if the user does
 * not exist, so that the time of the refusal does not reveal a name. */
static enum refusal identify_ticket(struct http_server *server, struct tls *tls, struct bytes text,
                                    struct stored_token **out_token)
{
    static const struct password_hash no_hash;
    uint8_t buffer[TICKET_NAME_BYTES_MAX];
    struct bytes name = ticket_name(text, buffer);
    if (name.count == 0) return REFUSAL_UNKNOWN_TOKEN;
    if (!token_cache_is_ready(server)) return REFUSAL_TOKENS_STARTING;
    *out_token = token_cache_find_name(&server->tokens, name);
    if (!access_allows_login(server, tls)) return REFUSAL_TICKET_CERTIFICATE;

    struct stored_token *user = token_cache_find_user(&server->tokens, name);
    const struct secrets *secrets = &credentials_status(server->options.credentials)->secrets;
    bool is_signed =
        ticket_is_valid(secrets, text, name, user != NULL ? &user->token.password : &no_hash);
    return is_signed && user != NULL ? REFUSAL_NONE : REFUSAL_TICKET_ENDED;
}

/* Removes the spaces and the scheme from an Authorization value. Returns whether it had SCHEME. */
static bool strip_scheme(struct bytes *text)
{
    *text = text_trim(*text);
    size_t scheme_bytes = TL_MIN(text->count, strlen(SCHEME));
    if (!text_is_nocase(bytes_make(text->data, scheme_bytes), SCHEME)) return false;
    *text = text_trim(bytes_skip(*text, scheme_bytes));
    return true;
}

/* Finds the token of a text or ticket. Sets *out_token even if that token is refused. */
static enum refusal find_bearer_token(struct http_server *server, const struct claim *claim,
                                      struct stored_token **out_token)
{
    struct bytes text = claim->authorization;
    if (!strip_scheme(&text) && !bytes_have_prefix(text, bytes_of(TOKEN_TEXT_PREFIX))) {
        return REFUSAL_CREDENTIAL; /* only etcd's clients send a token without a scheme */
    }
    if (text.count != TOKEN_TEXT_BYTES - 1)
        return identify_ticket(server, claim->tls, text, out_token);

    /* The root token is not stored in group 0, so it works before that group can be read. */
    if (credentials_is_root(server->options.credentials, text)) {
        *out_token = server->tokens.root;
        return REFUSAL_NONE;
    }

    if (!token_cache_is_ready(server)) return REFUSAL_TOKENS_STARTING;
    const struct earlier_text *earlier;
    struct stored_token *stored = token_cache_find_text(&server->tokens, text, &earlier);
    if (stored == NULL) return REFUSAL_UNKNOWN_TOKEN;
    *out_token = stored;
    if (earlier != NULL && http_clock_ms() >= earlier->end_ms) return REFUSAL_TOKEN_REPLACED;
    return stored_token_has_expired(stored) ? REFUSAL_TOKEN_EXPIRED : REFUSAL_NONE;
}

/* Authenticates a caller by a text or ticket. A connection logs a repeated refusal once. */
static enum refusal identify_bearer(struct http_server *server, const struct claim *claim,
                                    struct stored_token **out_token)
{
    struct stored_token *stored = NULL;
    enum refusal refusal = find_bearer_token(server, claim, &stored);
    if (refusal == REFUSAL_NONE) *out_token = stored;
    if (refusal == REFUSAL_TOKENS_STARTING || claim->is_password) return refusal;

    if (refusal != REFUSAL_NONE && refusal != claim->remote->token_refusal) {
        audit_credentials(server, claim->remote, bytes_of(stored != NULL ? stored->name : ""),
                          failure_of_refusal(refusal)->message);
    }
    claim->remote->token_refusal = refusal;
    return refusal;
}

/* Finds the token of a client certificate. That is the token that was created for its name, even if
 * it has expired, and otherwise the token for any certificate. */
static enum refusal find_certificate_token(struct http_server *server,
                                           enum client_certificate certificate, struct bytes name,
                                           struct stored_token **out_token)
{
    /* A name that no row can have could not be blocked either. */
    bool is_named = certificate == CERTIFICATE_NAMED && token_name_is_valid(name);
    if (!is_named && certificate != CERTIFICATE_NAMELESS) return REFUSAL_BAD_CERTIFICATE;
    if (!token_cache_is_ready(server)) return REFUSAL_TOKENS_STARTING;

    const struct token_cache *cache = &server->tokens;
    struct stored_token *stored = token_cache_find_certificate(cache, name);
    if (stored == NULL) {
        if (cache->any_certificate == NULL)
            return is_named ? REFUSAL_UNKNOWN_CERTIFICATE : REFUSAL_NAMELESS_CERTIFICATE;
        if (token_cache_find_blocked(cache, name) != NULL) return REFUSAL_BLOCKED_CERTIFICATE;
        stored = cache->any_certificate;
    }

    if (stored_token_has_expired(stored)) return REFUSAL_TOKEN_EXPIRED;
    *out_token = stored;
    return REFUSAL_NONE;
}

/* Authenticates a caller by the client certificate. A refusal is logged once for the connection,
 * and not for each of its requests. */
static enum refusal identify_certificate(struct http_server *server, const struct claim *claim,
                                         struct stored_token **out_token)
{
    const char *name;
    enum client_certificate certificate =
        credentials_client_name(server->options.credentials, claim->tls, &name);
    if (certificate == CERTIFICATE_ABSENT) return REFUSAL_NO_TOKEN;

    enum refusal refusal = find_certificate_token(server, certificate, bytes_of(name), out_token);
    bool lacks_token =
        refusal == REFUSAL_UNKNOWN_CERTIFICATE || refusal == REFUSAL_NAMELESS_CERTIFICATE;
    if (refusal == REFUSAL_TOKENS_STARTING || (lacks_token && claim->is_optional)) return refusal;
    if (refusal != REFUSAL_NONE && refusal != claim->remote->certificate_refusal) {
        audit_certificate(server, claim->remote, name,
                          refusal == REFUSAL_BAD_CERTIFICATE
                              ? credentials_client_problem(claim->tls)
                              : failure_of_refusal(refusal)->message);
    }
    claim->remote->certificate_refusal = refusal;
    if (refusal == REFUSAL_NONE) audit_certificate_use(server, claim, name);
    return refusal;
}

/* Returns whether the header has a bearer token of another system. */
static bool is_foreign_bearer(struct bytes authorization)
{
    return strip_scheme(&authorization) &&
           !bytes_have_prefix(authorization, bytes_of(TOKEN_TEXT_PREFIX));
}

static enum refusal identify(struct http_server *server, const struct claim *claim,
                             struct stored_token **out_token)
{
    *out_token = NULL;
    if (claim->remote->is_on_metrics_port) return REFUSAL_ROUTE; /* that port admits no caller */
    if (server->options.credentials == NULL) return REFUSAL_NONE;
    bool is_open = http_is_open(server);
    if (claim->tls == NULL && !is_open && !server->options.allows_plain_http) {
        return REFUSAL_TLS_REQUIRED;
    }

    if (claim->authorizations_count > 1) return REFUSAL_CREDENTIAL;
    if (claim->authorizations_count == 1) {
        /* In Kubernetes, Prometheus sends the token of its service account to every target. */
        if (claim->is_scrape && claim->tls != NULL && is_foreign_bearer(claim->authorization)) {
            enum refusal refusal = identify_certificate(server, claim, out_token);
            if (refusal != REFUSAL_NO_TOKEN) return refusal;
        }
        return identify_bearer(server, claim, out_token);
    }

    enum refusal refusal =
        claim->tls != NULL ? identify_certificate(server, claim, out_token) : REFUSAL_NO_TOKEN;
    bool is_anonymous = refusal == REFUSAL_NO_TOKEN || refusal == REFUSAL_BAD_CERTIFICATE ||
                        refusal == REFUSAL_NAMELESS_CERTIFICATE;
    return is_open && is_anonymous ? REFUSAL_NONE : refusal;
}

/* Records the use of a token, unless the connection has done so since the last sample. */
static void record_use(struct http_server *server, const struct claim *claim,
                       const struct stored_token *stored)
{
    struct http_remote *remote = claim->remote;
    if (remote->used_token == stored && remote->used_sample == server->samples_count) return;
    remote->used_token = stored;
    remote->used_sample = server->samples_count;

    struct token_client client = {.time_ms = TL_MIN(http_clock_ms(), TOKEN_TIME_MS_MAX)};
    const char *port = strrchr(remote->address, ':');
    memcpy(client.address, remote->address,
           port != NULL ? (size_t)(port - remote->address) : strlen(remote->address));
    if (stored->token.is_any_certificate && claim->tls != NULL) {
        const char *name;
        (void)credentials_client_name(server->options.credentials, claim->tls, &name);
        if (token_name_is_valid(bytes_of(name))) memcpy(client.certificate, name, strlen(name) + 1);
    }
    token_uses_add(&server->uses, stored->name, &client);
}

enum refusal access_identify(struct http_server *server, const struct claim *claim,
                             struct stored_token **out_token)
{
    enum refusal refusal = identify(server, claim, out_token);
    if (refusal == REFUSAL_NONE && *out_token != NULL) record_use(server, claim, *out_token);
    return refusal;
}

/* ---- refusals ---- */

/* Tickets are not listed, because their clients log in again, which needs no leader. */
bool exchange_denial_is_provisional(const struct exchange *exchange, const struct failure *failure)
{
    static const enum refusal refusals[] = {
        REFUSAL_PASSWORD,           REFUSAL_PASSWORD_CERTIFICATE, REFUSAL_UNKNOWN_TOKEN,
        REFUSAL_TOKEN_EXPIRED,      REFUSAL_UNKNOWN_CERTIFICATE,  REFUSAL_NAMELESS_CERTIFICATE,
        REFUSAL_BLOCKED_CERTIFICATE};
    if (http_is_open(exchange->server) || !exchange_precedes_confirmation(exchange)) return false;

    for (size_t i = 0; i < TL_COUNT_OF(refusals); i++) {
        if (failure == failure_of_refusal(refusals[i])) return true;
    }
    return strcmp(failure->code, "forbidden") == 0;
}

void respond_denial(struct exchange *exchange, enum refusal refusal)
{
    const struct failure *failure = failure_of_refusal(refusal);
    exchange->server->counters.denials[refusal]++;
    exchange->is_position_hidden = true;

    /* Clients give up after 401 and 403, but try another node after 503. etcd's API applies the
     * same rule when it translates the failure. */
    if (exchange->family != FAMILY_ETCD && exchange_denial_is_provisional(exchange, failure))
        failure = failure_of_refusal(REFUSAL_TOKENS_UNCONFIRMED);
    if (failure->status == 401) respond_header(exchange, "WWW-Authenticate", bytes_of("Bearer"));
    respond_failure(exchange, failure);
}

/* ---- rights ---- */

/* Returns the caller's rights. An anonymous caller is admitted only when authentication is
 * disabled, and has the rights of root. */
static const struct token *rights_of(const struct exchange *exchange)
{
    TL_ASSERT(exchange->is_admitted);
    const struct stored_token *caller = exchange->caller;
    return caller != NULL ? &caller->token : &exchange->server->tokens.root->token;
}

bool exchange_is_admin(const struct exchange *exchange)
{
    return rights_of(exchange)->is_admin;
}

bool exchange_may_read(const struct exchange *exchange, struct bytes key)
{
    return token_allows_key(rights_of(exchange), RIGHT_READ, key);
}

bool exchange_may_write(const struct exchange *exchange, struct bytes key)
{
    return token_allows_key(rights_of(exchange), RIGHT_WRITE, key);
}

static bool conclude(struct exchange *exchange, bool is_allowed, enum refusal refusal)
{
    exchange->is_authorized = false;
    if (!is_allowed) {
        respond_denial(exchange, refusal);
        return false;
    }
    if (exchange->defers_audit) return true;
    if (exchange->audited_read != NULL && !exchange_await_audit(exchange)) return false;
    exchange->is_authorized = true;
    return true;
}

bool exchange_authorize_key(struct exchange *exchange, enum right right)
{
    if (right == RIGHT_READ) exchange_note_key(exchange, exchange->key);
    return conclude(exchange, token_allows_key(rights_of(exchange), right, exchange->key),
                    right == RIGHT_READ ? REFUSAL_READ_RIGHT : REFUSAL_WRITE_RIGHT);
}

bool exchange_allows_range(const struct exchange *exchange, enum right right,
                           const struct scan_range *range)
{
    return token_allows_range(rights_of(exchange), right, range->prefix, range->start, range->end);
}

bool exchange_authorize_range(struct exchange *exchange, enum right right,
                              const struct scan_range *range)
{
    if (right == RIGHT_READ) exchange_note_range(exchange, range);
    return conclude(exchange, exchange_allows_range(exchange, right, range),
                    right == RIGHT_READ ? REFUSAL_RANGE_RIGHT : REFUSAL_RANGE_WRITE_RIGHT);
}

bool exchange_authorize_deletion(struct exchange *exchange, const struct scan_range *range)
{
    exchange_audit_deletion(exchange, range, !exchange_allows_range(exchange, RIGHT_WRITE, range));
    return exchange_authorize_range(exchange, RIGHT_WRITE, range);
}

enum refusal exchange_identify_again(struct exchange *exchange)
{
    const struct claim claim = claim_of(&exchange->request);
    struct stored_token *caller;
    enum refusal refusal = access_identify(exchange->server, &claim, &caller);
    if (refusal != REFUSAL_NONE) return refusal;

    if (caller != NULL) caller->refs_count++;
    stored_token_release(exchange->caller);
    exchange->caller = caller;
    return REFUSAL_NONE;
}

enum refusal exchange_check_again(struct exchange *exchange, const struct scan_range *range)
{
    enum refusal refusal = exchange_identify_again(exchange);
    if (refusal != REFUSAL_NONE) return refusal;
    if (range == NULL)
        return token_may_write(rights_of(exchange)) ? REFUSAL_NONE : REFUSAL_LEASE_RIGHT;
    return exchange_allows_range(exchange, RIGHT_READ, range) ? REFUSAL_NONE : REFUSAL_RANGE_RIGHT;
}

bool exchange_authorize_leases(struct exchange *exchange)
{
    return conclude(exchange, token_may_write(rights_of(exchange)), REFUSAL_LEASE_RIGHT);
}

bool exchange_authorize_lease_read(struct exchange *exchange, bool is_only_ttl)
{
    return conclude(exchange, token_may_write(rights_of(exchange)) || is_only_ttl,
                    REFUSAL_LEASE_RIGHT);
}

struct bytes exchange_caller_name(const struct exchange *exchange)
{
    return exchange->caller != NULL ? bytes_of(exchange->caller->name) : bytes_make(NULL, 0);
}

/* Many clients share the token for any certificate, so its name alone would not tell them apart. */
struct bytes exchange_author(const struct exchange *exchange, char space[AUTHOR_BYTES_MAX + 1])
{
    const struct stored_token *caller = exchange->caller;
    const char *name;
    if (caller == NULL || !caller->token.is_any_certificate || exchange->request.tls == NULL ||
        credentials_client_name(exchange->server->options.credentials, exchange->request.tls,
                                &name) != CERTIFICATE_NAMED ||
        !token_name_is_valid(bytes_of(name))) {
        return exchange_caller_name(exchange);
    }
    (void)text_format(space, AUTHOR_BYTES_MAX + 1, "%s (%s)", caller->name, name);
    return bytes_of(space);
}

uint16_t exchange_tenant(const struct exchange *exchange)
{
    return exchange->caller != NULL && !http_is_open(exchange->server) ? exchange->caller->tenant
                                                                       : 0;
}

/* Returns whether the result of a command or operation depends on its key's value. A new type
 * does so unless it is listed here. */
static bool shows_value(enum command_type type)
{
    return type != COMMAND_PUT && type != COMMAND_DELETE && type != COMMAND_TOUCH &&
           type != COMMAND_TXN;
}

bool exchange_authorize_write(struct exchange *exchange, enum command_type type)
{
    if (shows_value(type) || exchange->options.condition != CONDITION_NONE)
        exchange_note_key(exchange, exchange->key);
    return exchange_authorize_key(exchange, RIGHT_WRITE);
}

static void note_txn(struct exchange *exchange, const struct txn *txn)
{
    for (uint32_t i = 0; i < txn->conditions_count; i++)
        exchange_note_key(exchange, txn->conditions[i].key);
    for (uint32_t branch = 0; branch < TXN_BRANCHES_COUNT; branch++) {
        for (uint32_t i = 0; i < txn->ops_count[branch]; i++) {
            const struct txn_op *op = &txn->ops[branch][i];
            if (shows_value(op->type)) exchange_note_key(exchange, op->key);
        }
    }
}

bool exchange_authorize_txn(struct exchange *exchange, const struct txn *txn)
{
    if (exchange->server->options.audited_count > 0) note_txn(exchange, txn);
    return conclude(exchange, token_allows_txn(rights_of(exchange), txn), REFUSAL_TXN_RIGHT);
}

/* The hash is a cryptographic one, so that a client cannot construct a collision with the key of
 * another token. */
struct hash128 exchange_hash_idempotency_key(const struct exchange *exchange, struct bytes key)
{
    if (exchange->caller == NULL) return hash_bytes(key);
    const char *name = exchange->caller->name;
    const struct bytes parts[] = {bytes_make(name, strlen(name) + 1), key};
    uint8_t digest[SHA256_BYTES];
    sha256(parts, TL_COUNT_OF(parts), digest);
    return (struct hash128){.low = get_u64(digest), .high = get_u64(digest + sizeof(uint64_t))};
}
