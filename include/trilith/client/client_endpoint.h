/* client_endpoint.h - the syntax of a list of endpoints.
 *
 * Role:       libtrilith and the command line share this parser. The header is not installed.
 * Thread:     any.
 */

#ifndef TRILITH_CLIENT_ENDPOINT_H
#define TRILITH_CLIENT_ENDPOINT_H

#define CLIENT_ENDPOINT_BYTES_MAX 280u

/* Converts the first endpoint of *list to HOST:PORT, http://HOST:PORT or https://HOST:PORT, and
 * advances *list to the next endpoint or to the end. Blanks may surround an endpoint, and a slash
 * may follow it. A URL without a port has the port of its scheme.
 *
 * Returns NULL, or why the endpoint is refused. The reason does not quote the endpoint, because a
 * URL may contain a password. */
const char *client_endpoint_parse(const char **list, char out_endpoint[CLIENT_ENDPOINT_BYTES_MAX]);

/* Returns whether an address that a node has reported may be used. It must have no characters that
 * could change the host or the path of a request's URL. */
bool client_is_node_address(const char *address);

#endif
