/* connect.c - creates every client of the command line, so that none lacks the credentials. */

#include <stdio.h>
#include <string.h>
#include <sys/prctl.h>

#include "cli.h"
#include "trilith/client/client_credentials.h"

bool cli_load_credentials(struct cli *cli, const struct trilith_credentials_options *options)
{
    /* A core dump would contain the credentials. The command also works if the call fails. */
    (void)prctl(PR_SET_DUMPABLE, 0L, 0L, 0L, 0L);
    char message[TRILITH_MESSAGE_BYTES];
    cli->credentials = trilith_credentials_create(options, message);
    if (cli->credentials == NULL) (void)fprintf(stderr, "trilith: %s\n", message);
    return cli->credentials != NULL;
}

struct trilith_client *cli_connect(const struct cli *cli, const char *endpoints,
                                   uint32_t timeout_ms)
{
    struct trilith_client *client = trilith_client_create(endpoints, timeout_ms);
    if (client == NULL) return NULL;
    trilith_client_set_routing(client, !cli->is_unrouted);
    if (trilith_client_set_credentials(client, cli->credentials)) return client;
    trilith_client_destroy(client);
    return NULL;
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
