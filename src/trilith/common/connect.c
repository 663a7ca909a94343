/* connect.c - creates every client of the command line, so that none lacks the credentials. */

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>

#include "cli.h"
#include "endpoints.h"
#include "node_config.h"
#include "trilith/base/utf8.h"
#include "trilith/client/client_credentials.h"
#include "trilith/client/client_endpoint.h"

#define DEFAULT_ENDPOINT "127.0.0.1:8081"

bool cli_load_credentials(struct cli *cli, const struct trilith_credentials_options *options)
{
    /* A core dump would contain the credentials. The command also works if the call fails. */
    (void)prctl(PR_SET_DUMPABLE, 0L, 0L, 0L, 0L);
    char message[TRILITH_MESSAGE_BYTES];
    cli->credentials = trilith_credentials_create(options, message);
    if (cli->credentials == NULL)
        (void)fprintf(stderr, "trilith: %s\n", utf8_masked_of(message).text);
    return cli->credentials != NULL;
}

struct trilith_client *cli_connect(const struct cli *cli, const char *endpoints,
                                   uint32_t timeout_ms)
{
    struct trilith_client *client = trilith_client_create(endpoints, timeout_ms);
    if (client == NULL) return NULL;
    trilith_client_set_routing(client, !cli->is_unrouted);
    trilith_client_set_stop(client, cli_is_past_limit, NULL);
    if (trilith_client_set_credentials(client, cli->credentials)) return client;
    trilith_client_destroy(client);
    return NULL;
}

/* Sets cli->endpoints. The configuration file is not even read if the user has named endpoints, so
 * its credentials cannot reach them. */
static bool choose_endpoints(struct cli *cli, bool has_ca, struct node_config *config)
{
    const char *given = cli->endpoints;
    if (given == NULL && cli->config_file == NULL) given = getenv("TRILITH_ENDPOINTS");
    if (given == NULL) {
        if (!node_config_read(cli->config_file, config)) return false;
        given =
            config->endpoints.count > 0 ? (const char *)config->endpoints.data : DEFAULT_ENDPOINT;
    }

    struct strbuf endpoints = {};
    const char *mistake = endpoints_parse(given, has_ca, &endpoints);
    cli->endpoints = cli->own_endpoints = (char *)endpoints.data;
    if (mistake != NULL) (void)fprintf(stderr, "trilith: endpoints: %s\n", mistake);
    return mistake == NULL;
}

/* Loads the credentials. A token, certificate or secret that the user names takes precedence over
 * the secret of the configuration file. */
static bool choose_credentials(struct cli *cli, struct trilith_credentials_options *options,
                               const struct node_config *config)
{
    bool has_any = trilith_credentials_complete(options);
    if (config->endpoints.count > 0 && options->token_file == NULL &&
        options->secret_file == NULL && options->certificate_file == NULL &&
        options->key_file == NULL) {
        return node_config_load_credentials(config, options->ca_file, cli);
    }
    return !has_any || cli_load_credentials(cli, options);
}

bool cli_allows_plain_token(const struct cli *cli)
{
    return cli->given_credentials->allows_plain_token || client_environment_allows_plain_token();
}

/* Refuses the whole command if one of its endpoints would expose the token, so that the mistake
 * does not stay hidden until a failover. */
static bool check_exposure(struct cli *cli)
{
    if (cli->credentials != NULL)
        cli->credentials->allows_plain_token = cli_allows_plain_token(cli);
    for (const char *list = cli->endpoints; *list != '\0';) {
        char endpoint[CLIENT_ENDPOINT_BYTES_MAX] = "", message[TRILITH_MESSAGE_BYTES];
        (void)client_endpoint_parse(&list, endpoint); /* choose_endpoints() has checked the list */
        if (client_check_endpoint(endpoint, cli->credentials, message)) continue;
        (void)fprintf(stderr, "trilith: %s\n", utf8_masked_of(message).text);
        return false;
    }
    return true;
}

bool cli_open(struct cli *cli)
{
    struct trilith_credentials_options options = *cli->given_credentials;
    /* TRILITH_CA does not count for the endpoints, because it may be set for other commands. */
    struct node_config config = {.path = ""};
    bool is_chosen = choose_endpoints(cli, options.ca_file != NULL, &config) &&
                     choose_credentials(cli, &options, &config);
    node_config_clear(&config);
    if (!is_chosen || !check_exposure(cli)) return false;

    cli->client = cli_connect(cli, cli->endpoints, cli->timeout_ms);
    if (cli->client == NULL) {
        (void)fprintf(stderr, "trilith: endpoints: there are too many\n");
        return false;
    }
    trilith_client_set_cluster(cli->client, "");
    return true;
}

void cli_close(struct cli *cli)
{
    trilith_client_destroy(TL_TAKE(&cli->client));
    trilith_credentials_destroy(TL_TAKE(&cli->credentials));
    free(TL_TAKE(&cli->own_endpoints));
    cli->endpoints = NULL;
}

void cli_stay_at_node(const struct cli *cli, const struct trilith_response *response)
{
    bool is_bound = response != NULL && strchr(cli->endpoints, ',') == NULL;
    trilith_client_set_node(cli->client, is_bound ? response->node : "");
}

/* Returns the URL scheme for members' addresses. If any endpoint uses TLS, the members do too, so
 * that no token is exposed by accident. */
static const char *scheme_of_members(const struct cli *cli)
{
    const char *scheme = client_scheme_of(cli->endpoints);
    for (const char *at = cli->endpoints; *at != '\0'; at += *at == ',') {
        if (client_uses_tls(at, cli->credentials)) return client_scheme_of(at);
        at += strcspn(at, ",");
    }
    return scheme;
}

void cli_member_endpoint(const struct cli *cli, const char *address,
                         char out_endpoint[CLI_ENDPOINT_BYTES])
{
    (void)snprintf(out_endpoint, CLI_ENDPOINT_BYTES, "%s%s", scheme_of_members(cli), address);
}
