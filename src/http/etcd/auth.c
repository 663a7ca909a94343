/* auth.c - the service Auth: logins, users and roles.
 *
 * Every stored token is a user. The token root is derived from the secret, and has a row only for
 * its password or its certificate. It counts as a user once it has been added through this service,
 * because scripts that set up etcd begin with that step.
 */

#include "call.h"

struct auth_call {
    struct access_change change;
    const char *user; /* the names in the request, or NULL */
    const char *role;
    bool has_password;
    struct password_hash password;
};

static struct auth_call *auth_of(const struct exchange *exchange)
{
    return call_of(exchange)->state;
}

static bool is_root_user(const char *name)
{
    return strcmp(name, TOKEN_ROOT_NAME) == 0;
}

static bool is_root_role(const char *name)
{
    return strcmp(name, ROLE_ADMIN_NAME) == 0;
}

static bool is_user(const struct stored_token *stored)
{
    return stored != NULL && (stored->token.is_user || !is_root_user(stored->name));
}

static void respond_done(struct exchange *exchange)
{
    Etcd__HeaderResponse response = ETCD__HEADER_RESPONSE__INIT;
    response.header = call_local_header(call_of(exchange));
    call_respond(call_of(exchange), &response);
}

/* Responds with a list that may be too large to be sent without a reservation. */
static void respond_list(struct exchange *exchange, const ProtobufCMessage *response)
{
    if (exchange_reserve(exchange, 2 * protobuf_c_message_get_packed_size(response))) {
        call_respond(call_of(exchange), response);
    } else {
        call_fail(call_of(exchange), ETCD_OVERLOADED);
    }
}

/* ---- Authenticate ---- */

static void respond_token(struct etcd_call *call, char *token)
{
    struct http_remote *remote = call->exchange->request.remote;
    if (remote->on_logged_in != NULL) remote->on_logged_in(remote);

    Etcd__AuthenticateResponse response = ETCD__AUTHENTICATE_RESPONSE__INIT;
    response.header = call_local_header(call);
    response.token = token;
    call_respond(call, &response);
}

static void on_logged_in(struct exchange *exchange, const struct password_hash *hash)
{
    struct etcd_call *call = call_of(exchange);
    const Etcd__AuthenticateRequest *request = call->request;
    const struct secrets *secrets =
        &credentials_status(exchange->server->options.credentials)->secrets;
    if (secrets->count == 0) { /* the only line of the secret file is `open` */
        call_fail(call, ETCD_AUTH_OFF);
        return;
    }

    char ticket[TICKET_TEXT_BYTES];
    ticket_sign(&secrets->all[0], bytes_of(request->name), hash, ticket);
    respond_token(call, ticket);
}

/* Returns whether the password is the text of the named token. */
static bool is_token_text(struct exchange *exchange, const Etcd__AuthenticateRequest *request)
{
    const struct claim claim = {.remote = exchange->request.remote,
                                .tls = exchange->request.tls,
                                .authorizations_count = 1,
                                .authorization = bytes_of(request->password),
                                .is_password = true};
    struct stored_token *token;
    return access_identify(exchange->server, &claim, &token) == REFUSAL_NONE &&
           strcmp(token->name, request->name) == 0;
}

void serve_authenticate(struct etcd_call *call)
{
    const Etcd__AuthenticateRequest *request = call->request;
    struct exchange *exchange = call->exchange;
    struct bytes name = bytes_of(request->name);
    struct bytes password = bytes_of(request->password);

    if (exchange->server->options.credentials == NULL) {
        call_fail(call, ETCD_AUTH_OFF);
    } else if (!token_name_is_valid(name) || password.count > PASSWORD_BYTES_MAX) {
        respond_login_denial(exchange, name, REFUSAL_PASSWORD);
    } else if (is_token_text(exchange, request)) {
        respond_token(call, request->password); /* a text cannot be guessed, and needs no hash */
    } else if (!token_cache_is_ready(exchange->server)) {
        respond_denial(exchange, REFUSAL_TOKENS_STARTING);
    } else if (!access_allows_login(exchange->server, exchange->request.tls)) {
        /* A certificate would not help a client whose token is wrong. */
        bool is_text = bytes_have_prefix(password, bytes_of(TOKEN_TEXT_PREFIX));
        respond_login_denial(exchange, name,
                             is_text ? REFUSAL_PASSWORD : REFUSAL_PASSWORD_CERTIFICATE);
    } else {
        exchange_log_in(exchange, name, password, on_logged_in);
    }
}

/* ---- what the other calls share ---- */

/* Prepares a call that `edit` completes. Responds with an error and returns false unless the caller
 * is an admin, or the request is about the caller (is_own). An anonymous caller is never allowed,
 * because a user would outlast the closing of the cluster. */
static bool admit(struct etcd_call *call, const char *user, const char *role, bool is_own,
                  exchange_on_resume edit)
{
    struct exchange *exchange = call->exchange;
    struct auth_call *auth = call->state = exchange_alloc(exchange, sizeof *auth);
    *auth = (struct auth_call){
        .change = {.edit = edit, .on_done = respond_done}, .user = user, .role = role};

    if (exchange->caller == NULL) {
        call_fail(call, ETCD_CLUSTER_OPEN);
        return false;
    }
    if (!is_own && !exchange_is_admin(exchange)) {
        respond_denial(exchange, REFUSAL_ADMIN_RIGHT);
        return false;
    }
    exchange->is_authorized = true;
    return true;
}

/* Calls admit() for a change, and selects the change for the audit log. */
static bool admit_change(struct etcd_call *call, const char *user, const char *role,
                         exchange_on_resume edit)
{
    struct exchange *exchange = call->exchange;
    exchange->audited_name = user != NULL ? user : role;
    if (user != NULL && role != NULL) {
        size_t bytes = 2 * (TOKEN_NAME_BYTES_MAX + 1);
        char *names = exchange_alloc(exchange, bytes);
        (void)text_format(names, bytes, "%.*s,%.*s", TOKEN_NAME_BYTES_MAX, user,
                          TOKEN_NAME_BYTES_MAX, role);
        exchange->audited_name = names;
    }
    exchange_begin_audit(exchange, exchange->caller == NULL || !exchange_is_admin(exchange));
    return admit(call, user, role, false, edit);
}

/* Continues an admitted call. A caller who is no admin reads only the cache, because it could
 * otherwise use up the few requests of group 0 that its own removal needs. */
static void begin(struct etcd_call *call)
{
    struct access_change *change = &auth_of(call->exchange)->change;
    if (exchange_is_admin(call->exchange)) {
        access_change_begin(call->exchange, change);
    } else {
        change->edit(call->exchange);
    }
}

/* Returns whether a new user or role may have the name. If not, it responds with an error. */
static bool expect_name(struct etcd_call *call, const char *name, enum etcd_status if_empty)
{
    if (token_name_is_valid(bytes_of(name))) return true;
    if (name[0] == '\0') {
        call_fail(call, if_empty);
    } else {
        respond_refusal(call->exchange, REFUSAL_TOKEN_NAME);
    }
    return false;
}

static const struct stored_token *find_token(const struct exchange *exchange)
{
    return token_cache_find_name(&exchange->server->tokens, bytes_of(auth_of(exchange)->user));
}

/* Returns the user of the request. Responds with an error and returns NULL if there is none. */
static const struct stored_token *expect_user(struct exchange *exchange)
{
    const struct stored_token *stored = find_token(exchange);
    if (is_user(stored)) return stored;
    call_fail(call_of(exchange), ETCD_NO_USER);
    return NULL;
}

/* Returns the role of the request. Responds with an error and returns NULL if there is none. */
static const struct role *expect_role(struct exchange *exchange)
{
    const struct stored_role *stored =
        token_cache_find_role(&exchange->server->tokens, bytes_of(auth_of(exchange)->role));
    if (stored != NULL) return &stored->role;
    call_fail(call_of(exchange), ETCD_NO_ROLE);
    return NULL;
}

/* ---- AuthEnable, AuthDisable and AuthStatus: the secret file decides ---- */

/* The caller concludes from a success that a certificate alone no longer opens any key. */
static void confirm_enabled(struct exchange *exchange)
{
    const struct stored_token *any = exchange->server->tokens.any_certificate;
    if (any != NULL && !stored_token_has_expired(any) &&
        (token_allows_some_key(&any->token, RIGHT_READ) || token_may_back_up(&any->token))) {
        call_fail(call_of(exchange), ETCD_ANY_CERTIFICATE);
    } else {
        respond_done(exchange);
    }
}

void serve_auth_enable(struct etcd_call *call)
{
    if (http_is_open(call->exchange->server)) {
        call_fail(call, ETCD_CLUSTER_OPEN);
    } else if (admit_change(call, NULL, NULL, confirm_enabled)) {
        begin(call);
    }
}

void serve_auth_disable(struct etcd_call *call)
{
    if (http_is_open(call->exchange->server)) {
        respond_done(call->exchange);
    } else if (admit_change(call, NULL, NULL, NULL)) {
        call_fail(call, ETCD_CLUSTER_SECURED);
    }
}

void serve_auth_status(struct etcd_call *call)
{
    const struct exchange *exchange = call->exchange;
    Etcd__AuthStatusResponse response = ETCD__AUTH_STATUS_RESPONSE__INIT;
    response.header = exchange->is_admitted ? call_local_header(call) : call_header(call, 0);
    response.enabled = !http_is_open(exchange->server);
    if (exchange->is_admitted)
        response.authrevision = node_applied_revision(exchange->server->node, 0);
    call_respond(call, &response);
}

/* ---- users ---- */

static void on_hashed(struct exchange *exchange, const struct password_hash *hash)
{
    auth_of(exchange)->has_password = true;
    auth_of(exchange)->password = *hash;
    begin(call_of(exchange));
}

static void begin_with_password(struct etcd_call *call, const char *password)
{
    if (password[0] == '\0' || strlen(password) > PASSWORD_BYTES_MAX) {
        call_fail(call, ETCD_BAD_PASSWORD);
    } else {
        exchange_hash_password(call->exchange, bytes_of(password), on_hashed);
    }
}

/* Stores the user with the password of the request, and creates the user if necessary. */
static void put_user(struct exchange *exchange)
{
    const struct auth_call *auth = auth_of(exchange);
    const struct stored_token *present = find_token(exchange);
    bool is_root = is_root_user(auth->user);

    /* A certificate identifies root only after `trilith token add root --certificate`. */
    struct token token = {
        .is_admin = is_root, .is_certificate = !is_root, .created_ms = http_clock_ms()};
    if (present != NULL) token = present->token;

    /* A token's text has served as its password, so it ends like an old password. */
    memset(token.digest, 0, sizeof token.digest);
    token.earlier_count = 0;
    token.is_user = true;
    token.has_password = auth->has_password;
    token.password = auth->password;
    access_put_token(exchange, bytes_of(auth->user), &token);
}

static void add_user(struct exchange *exchange)
{
    if (is_user(find_token(exchange))) {
        call_fail(call_of(exchange), ETCD_USER_EXISTS);
    } else {
        put_user(exchange);
    }
}

/* An empty password counts as none, so that it admits no one. */
void serve_user_add(struct etcd_call *call)
{
    const Etcd__UserAddRequest *request = call->request;
    if (!admit_change(call, request->name, NULL, add_user) ||
        !expect_name(call, request->name, ETCD_USER_EMPTY))
        return;

    bool is_given = request->password[0] != '\0' || request->hashedpassword[0] != '\0';
    if (is_given && (request->options == NULL || !request->options->no_password)) {
        begin_with_password(call, request->password);
    } else {
        begin(call);
    }
}

static void change_password(struct exchange *exchange)
{
    if (is_root_user(auth_of(exchange)->user) || expect_user(exchange) != NULL) put_user(exchange);
}

void serve_change_password(struct etcd_call *call)
{
    const Etcd__PasswordRequest *request = call->request;
    if (admit_change(call, request->name, NULL, change_password))
        begin_with_password(call, request->password);
}

static void delete_user(struct exchange *exchange)
{
    if (is_root_user(auth_of(exchange)->user)) {
        call_fail(call_of(exchange), ETCD_AUTH_MANAGEMENT);
        return;
    }
    const struct stored_token *user = expect_user(exchange);
    if (user != NULL) access_remove_token(exchange, user);
}

void serve_user_delete(struct etcd_call *call)
{
    const Etcd__NameRequest *request = call->request;
    if (admit_change(call, request->name, NULL, delete_user)) begin(call);
}

static void get_user(struct exchange *exchange)
{
    const struct stored_token *user = expect_user(exchange);
    if (user == NULL) return;

    char *names[TOKEN_ROLES_MAX + 1];
    Etcd__RolesResponse response = ETCD__ROLES_RESPONSE__INIT;
    response.header = call_local_header(call_of(exchange));
    response.roles = names;
    for (uint32_t i = 0; i < user->token.roles_count; i++) {
        names[response.n_roles++] =
            (char *)token_cache_find_role(&exchange->server->tokens, user->token.roles[i].name)
                ->name;
    }

    /* The right admin appears as a role, in the order of the names. */
    if (user->token.is_admin) {
        size_t at = response.n_roles++;
        for (; at > 0 && strcmp(names[at - 1], ROLE_ADMIN_NAME) > 0; at--)
            names[at] = names[at - 1];
        names[at] = (char *)ROLE_ADMIN_NAME;
    }
    respond_list(exchange, &response.base);
}

void serve_user_get(struct etcd_call *call)
{
    const Etcd__NameRequest *request = call->request;
    bool is_own = text_is(exchange_caller_name(call->exchange), request->name);
    if (admit(call, request->name, NULL, is_own, get_user)) begin(call);
}

static void list_users(struct exchange *exchange)
{
    const struct token_cache *cache = &exchange->server->tokens;
    Etcd__UsersResponse response = ETCD__USERS_RESPONSE__INIT;
    response.header = call_local_header(call_of(exchange));
    response.users = exchange_alloc(exchange, (cache->count + 1) * sizeof(char *));
    for (uint32_t i = 0; i < cache->count; i++) {
        struct stored_token *stored = cache->slots[i].stored;
        if (is_user(stored)) response.users[response.n_users++] = stored->name;
    }
    respond_list(exchange, &response.base);
}

void serve_user_list(struct etcd_call *call)
{
    if (admit(call, NULL, NULL, false, list_users)) begin(call);
}

/* ---- the roles of a user ---- */

static void grant_role(struct exchange *exchange)
{
    const struct auth_call *auth = auth_of(exchange);
    const struct stored_token *user = expect_user(exchange);
    if (user == NULL) return;
    const struct role *role = NULL;
    if (!is_root_role(auth->role)) {
        role = expect_role(exchange);
        if (role == NULL) return;
    }

    struct token token = user->token;
    if (token_add_role(&token, bytes_of(auth->role), role)) {
        access_put_token(exchange, bytes_of(auth->user), &token);
    } else {
        call_fail(call_of(exchange), ETCD_ROLES_FULL);
    }
}

void serve_grant_role(struct etcd_call *call)
{
    const Etcd__GrantRoleRequest *request = call->request;
    if (admit_change(call, request->user, request->role, grant_role)) begin(call);
}

static void revoke_role(struct exchange *exchange)
{
    const struct auth_call *auth = auth_of(exchange);
    if (is_root_user(auth->user) && is_root_role(auth->role)) {
        call_fail(call_of(exchange), ETCD_AUTH_MANAGEMENT);
        return;
    }
    const struct stored_token *user = expect_user(exchange);
    if (user == NULL) return;

    struct token token = user->token;
    if (token_remove_role(&token, bytes_of(auth->role))) {
        access_put_token(exchange, bytes_of(auth->user), &token);
    } else {
        call_fail(call_of(exchange), ETCD_ROLE_NOT_GRANTED);
    }
}

void serve_revoke_role(struct etcd_call *call)
{
    const Etcd__RevokeRoleRequest *request = call->request;
    if (admit_change(call, request->name, request->role, revoke_role)) begin(call);
}

/* ---- roles ---- */

static void put_role(struct exchange *exchange, const struct role *role)
{
    struct buf *value = role_encode(role);
    access_put(exchange, ACCESS_ROLE, bytes_of(auth_of(exchange)->role), buf_bytes(value));
    buf_release(value);
}

static void add_role(struct exchange *exchange)
{
    const struct token_cache *cache = &exchange->server->tokens;
    if (token_cache_find_role(cache, bytes_of(auth_of(exchange)->role)) != NULL) {
        call_fail(call_of(exchange), ETCD_ROLE_EXISTS);
    } else if (cache->roles_count >= ROLES_MAX) {
        call_fail(call_of(exchange), ETCD_ROLES_FULL);
    } else {
        struct role role = {};
        int err = uv_random(NULL, NULL, &role.id, sizeof role.id, 0, NULL);
        TL_ASSERT(err == 0); /* TLS already depends on the same random source */
        put_role(exchange, &role);
    }
}

void serve_role_add(struct etcd_call *call)
{
    const Etcd__NameRequest *request = call->request;
    if (admit_change(call, NULL, request->name, add_role) &&
        expect_name(call, request->name, ETCD_ROLE_EMPTY))
        begin(call);
}

/* The rows of the role's users need no change, because they name the role's id. */
static void delete_role(struct exchange *exchange)
{
    const char *name = auth_of(exchange)->role;
    if (is_root_role(name)) {
        call_fail(call_of(exchange), ETCD_AUTH_MANAGEMENT);
    } else if (expect_role(exchange) != NULL) {
        access_delete(exchange, ACCESS_ROLE, bytes_of(name));
    }
}

void serve_role_delete(struct etcd_call *call)
{
    const Etcd__RoleRequest *request = call->request;
    if (admit_change(call, NULL, request->role, delete_role)) begin(call);
}

static void get_role(struct exchange *exchange)
{
    static const struct role all_keys = {.grants_count = 1, .grants = {{.right = RIGHT_WRITE}}};
    const struct role *role = expect_role(exchange);
    if (role == NULL) return;
    if (is_root_role(auth_of(exchange)->role)) role = &all_keys;

    uint8_t ends[ROLE_GRANTS_MAX][SHORT_KEY_BYTES_MAX];
    Etcd__Permission permissions[ROLE_GRANTS_MAX];
    Etcd__Permission *list[ROLE_GRANTS_MAX];
    for (uint32_t i = 0; i < role->grants_count; i++) {
        struct bytes key;
        struct bytes range_end;
        grant_to_range(&role->grants[i], ends[i], &key, &range_end);
        Etcd__Permission *permission = list[i] = &permissions[i];
        etcd__permission__init(permission);
        if (role->grants[i].right == RIGHT_WRITE)
            permission->permtype = ETCD__PERMISSION__RIGHT__READWRITE;
        if (role != &all_keys) permission->key = field_of_bytes(key); /* as in etcd */
        permission->range_end = field_of_bytes(range_end);
    }

    Etcd__RoleResponse response = ETCD__ROLE_RESPONSE__INIT;
    response.header = call_local_header(call_of(exchange));
    response.n_perm = role->grants_count;
    response.perm = list;
    respond_list(exchange, &response.base);
}

void serve_role_get(struct etcd_call *call)
{
    const Etcd__RoleRequest *request = call->request;
    const struct stored_token *caller = call->exchange->caller;
    bool is_own = caller != NULL && token_has_role(&caller->token, bytes_of(request->role));
    if (admit(call, NULL, request->role, is_own, get_role)) begin(call);
}

static void list_roles(struct exchange *exchange)
{
    const struct token_cache *cache = &exchange->server->tokens;
    Etcd__RolesResponse response = ETCD__ROLES_RESPONSE__INIT;
    response.header = call_local_header(call_of(exchange));
    response.n_roles = cache->roles_count;
    response.roles = exchange_alloc(exchange, (cache->roles_count + 1) * sizeof(char *));
    for (uint32_t i = 0; i < cache->roles_count; i++) response.roles[i] = cache->roles[i]->name;
    respond_list(exchange, &response.base);
}

void serve_role_list(struct etcd_call *call)
{
    if (admit(call, NULL, NULL, false, list_roles)) begin(call);
}

/* ---- the permissions of a role ---- */

/* Converts a permission to a grant of exactly the same rights, or returns why there is none. */
static enum etcd_status convert_permission(const Etcd__Permission *permission,
                                           struct grant *out_grant)
{
    if (permission == NULL) return ETCD_NO_PERMISSION;
    bool is_read = permission->permtype == ETCD__PERMISSION__RIGHT__READ;
    if (!is_read && permission->permtype != ETCD__PERMISSION__RIGHT__READWRITE)
        return ETCD_WRITE_ONLY;
    return grant_from_range(is_read ? RIGHT_READ : RIGHT_WRITE, bytes_of_field(permission->key),
                            bytes_of_field(permission->range_end), out_grant)
               ? ETCD_OK
               : ETCD_PERMISSION_RANGE;
}

static void grant_permission(struct exchange *exchange)
{
    const Etcd__GrantPermissionRequest *request = call_of(exchange)->request;
    const struct role *present = expect_role(exchange);
    if (present == NULL) return;

    struct role role = *present;
    struct grant grant;
    enum etcd_status status = convert_permission(request->perm, &grant);
    if (status == ETCD_OK && !role_add_grant(&role, grant)) status = ETCD_ROLES_FULL;
    if (status == ETCD_OK) {
        put_role(exchange, &role);
    } else {
        call_fail(call_of(exchange), status);
    }
}

void serve_grant_permission(struct etcd_call *call)
{
    const Etcd__GrantPermissionRequest *request = call->request;
    if (admit_change(call, NULL, request->name, grant_permission)) begin(call);
}

static void revoke_permission(struct exchange *exchange)
{
    const Etcd__RevokePermissionRequest *request = call_of(exchange)->request;
    const struct role *present = expect_role(exchange);
    if (present == NULL) return;

    struct role role = *present;
    struct grant grant;
    if (grant_from_range(RIGHT_READ, bytes_of_field(request->key),
                         bytes_of_field(request->range_end), &grant) &&
        role_remove_grant(&role, grant)) {
        put_role(exchange, &role);
    } else {
        call_fail(call_of(exchange), ETCD_PERMISSION_NOT_GRANTED);
    }
}

void serve_revoke_permission(struct etcd_call *call)
{
    const Etcd__RevokePermissionRequest *request = call->request;
    if (admit_change(call, NULL, request->role, revoke_permission)) begin(call);
}
