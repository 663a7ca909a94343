/* terminal.h - fault injection from the terminal of the server.
 *
 * Thread:     the main thread; reads and answers on one of its own.
 */

#ifndef TL_TRILITHD_TERMINAL_H
#define TL_TRILITHD_TERMINAL_H

#include "trilith/http/http_server.h"

/* Starts to read commands from standard input, line by line until its end or an error, and prints
 * the answers to standard output. Each command is a request to this server, which listens at
 * `host`. */
void terminal_open(const char *host, const struct http_server *http,
                   const struct credentials_options *files);

#endif
