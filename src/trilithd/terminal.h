/* terminal.h - fault injection from the terminal of the server.
 *
 * Thread:     the main thread; commands are read and executed on a separate thread.
 */

#ifndef TL_TRILITHD_TERMINAL_H
#define TL_TRILITHD_TERMINAL_H

#include "trilith/http/http_server.h"

/* Starts a thread that reads commands from standard input, until its end or an error, and prints
 * the responses to standard output. Each command becomes a request to this server at `host`. */
void terminal_open(const char *host, const struct http_server *http,
                   const struct credentials_options *files);

#endif
