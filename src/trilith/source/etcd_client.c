/* etcd_client.c - see etcd_client.h. */

#include "etcd_client.h"

#include <stdlib.h>

#include "../common/endpoints.h"
#include "../common/retry.h"
#include "../common/report.h"
#include "trilith/base/alloc.h"
#include "trilith/base/variables.h"
#include "trilith/client/client_credentials.h"

#define USER_VARIABLE "ETCDCTL_USER"
#define PASSWORD_VARIABLE "ETCDCTL_PASSWORD"

/* Parses the URL into `endpoint`. Returns what is wrong with the options, or NULL. */
static const char *check_options(const struct cli *cli, const char *url, struct strbuf *endpoint)
{
    const struct trilith_credentials_options *options = cli->given_credentials;
    if (options->token_file != NULL || options->secret_file != NULL || strchr(url, '@') != NULL) {
        return "authenticate with --client-cert and --client-key, or with " USER_VARIABLE;
    }
    const char *user = variables_get(USER_VARIABLE);
    if (user != NULL && strchr(user, ':') == NULL && variables_get(PASSWORD_VARIABLE) == NULL) {
        return USER_VARIABLE " must have the form NAME:PASSWORD unless " PASSWORD_VARIABLE
                             " is set";
    }
    if (strchr(url, ',') != NULL) return "expected the URL of one member";
    return endpoints_parse(url, options->ca_file != NULL, endpoint);
}

int etcd_client_open(struct etcd_client *out_client, struct cli *cli, const char *url)
{
    *out_client = (struct etcd_client){.timeout_ms = cli->timeout_ms};
    const char *mistake = check_options(cli, url, &out_client->endpoint);
    if (mistake != NULL) {
        (void)report_error("--etcd: %s", mistake);
        return TRILITH_USAGE;
    }
    /* The credentials of the environment or of a shell are for Trilith, so only options count. */
    const struct trilith_credentials_options *options = cli->given_credentials;
    bool has_credentials =
        options->ca_file != NULL || options->certificate_file != NULL || options->key_file != NULL;
    if (has_credentials && !cli_load_credentials(cli, options)) return TRILITH_USAGE;

    const char *endpoint = (const char *)out_client->endpoint.data;
    struct trilith_credentials *credentials = has_credentials ? cli->credentials : NULL;
    if (variables_get(USER_VARIABLE) != NULL && !client_uses_tls(endpoint, credentials) &&
        !client_is_loopback(endpoint) && !cli_allows_plain_token(cli)) {
        (void)report_error(
            "--etcd: %s would get the password in plain text; " CLIENT_ADVICE_EXPOSED, endpoint);
        return TRILITH_USAGE;
    }

    out_client->channel = client_grpc_create(&(struct client_grpc_settings){
        .endpoint = endpoint,
        .credentials = credentials,
        .timeout_ms = cli->timeout_ms,
        .is_stopped = cli_is_interrupted,
    });
    TL_ASSERT(out_client->channel != NULL);
    return TRILITH_OK;
}

void etcd_client_close(struct etcd_client *client)
{
    client_grpc_destroy(client->channel);
    strbuf_clear(&client->endpoint);
    strbuf_clear(&client->token);
}

void etcd_free(void *response)
{
    protobuf_c_message_free_unpacked(response, NULL);
}

static void *attempt_call(struct etcd_client *client, const char *path,
                          const ProtobufCMessage *request, const ProtobufCMessageDescriptor *type)
{
    struct client_grpc_response *response = &client->response;
    struct buf *packed = buf_create(protobuf_c_message_get_packed_size(request));
    packed->count = (uint32_t)protobuf_c_message_pack(request, packed->data);
    client_grpc_call(client->channel, path, (const char *)client->token.data, buf_bytes(packed),
                     response);
    buf_release(packed);
    if (response->code != CLIENT_GRPC_OK) return NULL;
    client->has_connected = true;
    void *message =
        protobuf_c_message_unpack(type, NULL, response->message.count, response->message.data);
    if (message == NULL) {
        *response = (struct client_grpc_response){.code = CLIENT_GRPC_UNKNOWN,
                                                  .reason = "the response is malformed"};
    }
    return message;
}

/* Returns whether the last call has failed with this text. etcd's own client also compares the
 * texts, because these errors share their codes with others. */
static bool has_failed_with(const struct etcd_client *client, const char *text)
{
    return client->response.code != CLIENT_GRPC_OK && strstr(client->response.reason, text) != NULL;
}

/* Returns whether a new login may solve the last error. Each change of users or roles outdates a
 * JWT, which etcd 3.4 reports in other words, and authentication may have been enabled. */
static bool needs_login(const struct etcd_client *client)
{
    return client->response.code == CLIENT_GRPC_UNAUTHENTICATED ||
           has_failed_with(client, "revision of auth store is old") ||
           has_failed_with(client, "revision in header is old") ||
           (client->is_auth_off && has_failed_with(client, "user name is empty"));
}

/* Gets a token if a user is named and etcd needs one. Returns false after an error. */
static bool maybe_authenticate(struct etcd_client *client)
{
    const char *user = variables_get(USER_VARIABLE);
    if (user == NULL || client->token.count > 0 || client->is_auth_off) return true;
    Etcd__AuthenticateRequest request = ETCD__AUTHENTICATE_REQUEST__INIT;
    request.password = xstrdup(user);
    request.name = strsep(&request.password, ":");
    if (request.password == NULL) request.password = getenv(PASSWORD_VARIABLE);
    Etcd__AuthenticateResponse *response =
        attempt_call(client, "/etcdserverpb.Auth/Authenticate", &request.base,
                     &etcd__authenticate_response__descriptor);
    free(request.name);
    client->is_auth_off = has_failed_with(client, "authentication is not enabled");
    if (response == NULL) return client->is_auth_off;
    strbuf_add(&client->token, bytes_of("token: "));
    strbuf_add(&client->token, bytes_make(response->token, strcspn(response->token, "\r\n")));
    etcd_free(response);
    return true;
}

/* The first call is not repeated, because its failure usually means that an option is wrong. The
 * time for retries begins after the first failure, which may have taken a whole timeout. */
void *etcd_client_call(struct etcd_client *client, const char *path,
                       const ProtobufCMessage *request, const ProtobufCMessageDescriptor *type)
{
    struct retry retry = {};
    for (bool is_first = true;; is_first = false) {
        void *response =
            maybe_authenticate(client) ? attempt_call(client, path, request, type) : NULL;
        bool is_login_due = needs_login(client);
        if (!is_login_due && client->response.code != CLIENT_GRPC_UNAVAILABLE) return response;
        if (is_first) retry = retry_begin(client->timeout_ms);
        if (is_login_due) {
            strbuf_clear(&client->token);
            client->is_auth_off = false;
        }
        if (!client->has_connected || cli_is_interrupted() || !retry_pause(&retry)) return NULL;
    }
}

int etcd_client_report(const struct etcd_client *client)
{
    if (cli_is_interrupted()) return TRILITH_ERROR;
    const struct client_grpc_response *response = &client->response;
    bool is_unavailable = response->code == CLIENT_GRPC_UNAVAILABLE;
    const char *advice = "";
    if (response->code == CLIENT_GRPC_OUT_OF_RANGE) {
        advice = "; stop the programs that write to etcd, and repeat the command";
    } else if (!client->has_connected) {
        advice = is_unavailable ? "; check the URL and its scheme, --ca and --client-cert"
                                : "; check --client-cert and " USER_VARIABLE;
    }
    (void)report_error("%s: %s%s", (const char *)client->endpoint.data, response->reason, advice);
    return is_unavailable ? TRILITH_UNAVAILABLE : TRILITH_ERROR;
}
