/* etcd_users.c - backup --etcd: lists the users and roles that the new cluster needs.
 *
 * etcd reveals no passwords, so a backup cannot contain its users. The list is built twice, as JSON
 * and as a script. Names and keys are untrusted, and reach the script only through add_word().
 */

#include <jansson.h>
#include <stdlib.h>

#include "backup_output.h"
#include "etcd_client.h"
#include "trilith/wire/token.h"
#include "trilith/base/utf8.h"

#define SERVICE "/etcdserverpb.Auth/"
#define BAD_NAME "a name must have " TOKEN_NAME_RULE

struct listing {
    struct etcd_client *client;
    json_t *root;
    struct strbuf script;
    json_t *added_roles; /* an object with the names of the roles that the script adds */
    uint32_t added_users_count;
    bool is_disabled; /* true if authentication is known to be disabled */
};

/* ---- output ---- */

static bool is_printable(uint8_t byte)
{
    return byte >= ' ' && byte <= '~';
}

/* Appends a space and a quoted word of bash. The word is printable ASCII, so it can neither end a
 * comment nor control a terminal. */
static void add_word(struct strbuf *script, struct bytes word)
{
    bool has_escapes = false;
    for (size_t i = 0; i < word.count; i++) has_escapes |= !is_printable(word.data[i]);

    strbuf_printf(script, " %s'", has_escapes ? "$" : "");
    for (size_t i = 0; i < word.count; i++) {
        uint8_t byte = word.data[i];
        if (has_escapes && (!is_printable(byte) || byte == '\'' || byte == '\\')) {
            strbuf_printf(script, "\\%03o", byte);
        } else {
            strbuf_add(script, byte == '\'' ? bytes_of("'\\''") : bytes_make(&byte, 1));
        }
    }
    strbuf_add_byte(script, '\'');
}

/* Begins the line of an item with a command, or with a comment if `refusal` is not NULL. */
static void begin_line(struct listing *listing, json_t *item, const char *refusal,
                       const char *command, const char *name)
{
    if (refusal == NULL) {
        strbuf_printf(&listing->script, "\netcdctl %s --", command);
    } else {
        strbuf_printf(&listing->script, "\n# Refused, because %s: %s", refusal, command);
        cli_json_put(item, "refused", json_string(refusal));
    }
    add_word(&listing->script, bytes_of(name));
}

/* Appends an object to an array of the parent, and returns it. `name` may be NULL. */
static json_t *append_item(json_t *parent, const char *array, const char *name)
{
    json_t *item = json_object();
    int err = json_array_append_new(json_object_get(parent, array), item);
    TL_ASSERT(err == 0);
    if (name != NULL) cli_encode(item, "name", "name_encoding", name, strlen(name));
    return item;
}

/* ---- roles ---- */

/* Returns why no command can grant a permission for the range, or NULL. */
static const char *check_range(struct bytes key, struct bytes end, struct grant *out_grant)
{
    if (key.count > SHORT_KEY_BYTES_MAX) return "the key is too long";
    if (!utf8_is_valid(key)) return "the key is not UTF-8";
    if (!grant_from_range(RIGHT_READ, key, end, out_grant))
        return "the range is not one key, a prefix or all keys";
    struct bytes prefix = out_grant->prefix;
    bool has_zero = prefix.count > 0 && memchr(prefix.data, 0, prefix.count) != NULL;
    return has_zero ? "an argument of etcdctl cannot have a zero byte" : NULL;
}

/* Lists a permission, and returns whether the script grants it. `refusal` is a reason that does not
 * depend on the permission, or NULL. */
static bool add_permission(struct listing *listing, json_t *role, const char *name,
                           const Etcd__Permission *permission, const char *refusal)
{
    static const char *const types[] = {"read", "write", "readwrite"};
    bool is_known = (size_t)permission->permtype < TL_COUNT_OF(types);
    const char *type = is_known ? types[permission->permtype] : "unknown";
    struct bytes key = bytes_make(permission->key.data, permission->key.len);
    struct bytes end = bytes_make(permission->range_end.data, permission->range_end.len);
    json_t *item = append_item(role, "permissions", NULL);
    cli_json_put(item, "type", json_string(type));
    cli_encode(item, "key", "key_encoding", key.data, key.count);
    cli_encode(item, "range_end", "range_end_encoding", end.data, end.count);

    if (!is_known || permission->permtype == ETCD__PERMISSION__RIGHT__WRITE)
        refusal = "a permission must be read or readwrite";
    struct grant grant = {};
    if (refusal == NULL) refusal = check_range(key, end, &grant);

    bool is_prefix = refusal == NULL && !grant.is_single_key;
    begin_line(listing, item, refusal,
               is_prefix ? "role grant-permission --prefix" : "role grant-permission", name);
    strbuf_printf(&listing->script, " %s", type);
    add_word(&listing->script, is_prefix ? grant.prefix : key);
    if (refusal != NULL && end.count > 0) add_word(&listing->script, end);
    return refusal == NULL;
}

static bool read_role(struct listing *listing, char *name)
{
    const char *refusal = token_name_is_valid(bytes_of(name)) ? NULL : BAD_NAME;
    if (json_object_size(listing->added_roles) == ROLES_MAX) refusal = "there are too many roles";
    if (refusal == NULL) cli_json_put(listing->added_roles, name, json_true());
    json_t *role = append_item(listing->root, "roles", name);
    begin_line(listing, role, refusal, "role add", name);
    cli_json_put(role, "permissions", json_array());
    if (strcmp(name, ROLE_ADMIN_NAME) == 0) return true; /* its permissions have no effect */

    Etcd__RoleRequest request = ETCD__ROLE_REQUEST__INIT;
    request.role = name;
    Etcd__RoleResponse *response = etcd_client_call(
        listing->client, SERVICE "RoleGet", &request.base, &etcd__role_response__descriptor);
    if (response == NULL) return false;

    if (refusal != NULL) refusal = "the role is refused";
    for (size_t i = 0, count = 0; i < response->n_perm; i++) {
        if (count == ROLE_GRANTS_MAX) refusal = "the role has too many permissions";
        count += add_permission(listing, role, name, response->perm[i], refusal);
    }
    etcd_free(response);
    return true;
}

/* ---- users ---- */

static bool read_user(struct listing *listing, char *name)
{
    Etcd__NameRequest request = ETCD__NAME_REQUEST__INIT;
    request.name = name;
    Etcd__RolesResponse *response = etcd_client_call(
        listing->client, SERVICE "UserGet", &request.base, &etcd__roles_response__descriptor);
    if (response == NULL) return false;

    const char *refusal = token_name_is_valid(bytes_of(name)) ? NULL : BAD_NAME;
    if (listing->added_users_count == TOKENS_MAX) refusal = "there are too many users";
    bool is_added = refusal == NULL;
    listing->added_users_count += is_added;
    json_t *user = append_item(listing->root, "users", name);
    /* Without the option, etcdctl would make the text after a colon the password. */
    begin_line(listing, user, refusal,
               strchr(name, ':') != NULL ? "user add --no-password" : "user add", name);

    cli_json_put(user, "roles", json_array());
    for (size_t i = 0, count = 0; i < response->n_roles; i++) {
        const char *role = response->roles[i];
        refusal = is_added ? NULL : "the user is refused";
        if (is_added && strcmp(role, ROLE_ADMIN_NAME) != 0) {
            if (json_object_get(listing->added_roles, role) == NULL) {
                refusal = "the role is refused";
            } else if (++count > TOKEN_ROLES_MAX) {
                refusal = "the user has too many roles";
            }
        }
        begin_line(listing, append_item(user, "roles", role), refusal, "user grant-role", name);
        add_word(&listing->script, bytes_of(role));
    }
    etcd_free(response);
    return true;
}

/* ---- the list ---- */

/* Finds out whether authentication is enabled. etcd 3.4 lacks AuthStatus, but in every version the
 * error of a login without a name shows it. */
static bool read_is_enabled(struct etcd_client *client, bool *out_is_enabled)
{
    *out_is_enabled = true;
    if (client->token.count > 0) return true;
    const Etcd__AuthenticateRequest request = ETCD__AUTHENTICATE_REQUEST__INIT;
    etcd_free(etcd_client_call(client, SERVICE "Authenticate", &request.base,
                               &etcd__authenticate_response__descriptor));
    *out_is_enabled = client->response.code == CLIENT_GRPC_INVALID;
    return *out_is_enabled || client->response.code == CLIENT_GRPC_PRECONDITION;
}

static bool read_all(struct listing *listing)
{
    bool is_enabled;
    if (!read_is_enabled(listing->client, &is_enabled)) return false;
    listing->is_disabled = !is_enabled;
    listing->root = json_pack("{s:b,s:[],s:[]}", "enabled", is_enabled, "roles", "users");
    strbuf_printf(&listing->script, "# Authentication is %s in etcd. ",
                  is_enabled ? "enabled" : "disabled");

    const Etcd__Empty request = ETCD__EMPTY__INIT;
    Etcd__UsersResponse *users = etcd_client_call(listing->client, SERVICE "UserList",
                                                  &request.base, &etcd__users_response__descriptor);
    if (users == NULL) return false;
    Etcd__RolesResponse *roles = etcd_client_call(listing->client, SERVICE "RoleList",
                                                  &request.base, &etcd__roles_response__descriptor);
    bool is_read = roles != NULL;
    bool is_empty = is_read && users->n_users + roles->n_roles == 0;
    strbuf_add(&listing->script,
               bytes_of(is_empty ? "It has no users or roles."
                                 : "These commands for bash create its users and roles:"));

    for (size_t i = 0; is_read && i < roles->n_roles; i++)
        is_read = read_role(listing, roles->roles[i]);
    for (size_t i = 0; is_read && i < users->n_users; i++)
        is_read = read_user(listing, users->users[i]);
    etcd_free(roles);
    etcd_free(users);
    return is_read;
}

bool etcd_users_describe(struct etcd_client *client, bool is_json, struct strbuf *out)
{
    struct listing listing = {.client = client, .added_roles = json_object()};
    if (!read_all(&listing)) {
        if (!cli_is_interrupted()) {
            report_warning(
                "the users of etcd cannot be listed: %s%s", client->response.reason,
                client->response.code == CLIENT_GRPC_DENIED ? "; that needs the role root" : "");
        }
    } else if (is_json) {
        char *dump = json_dumps(listing.root, JSON_COMPACT | JSON_ENSURE_ASCII);
        TL_ASSERT(dump != NULL);
        strbuf_printf(out, ",\"auth\":%s", dump);
        free(dump);
    } else {
        strbuf_add(out, strbuf_bytes(&listing.script));
        strbuf_add_byte(out, '\n');
    }
    json_decref(listing.root);
    json_decref(listing.added_roles);
    strbuf_clear(&listing.script);
    return !listing.is_disabled;
}
