/* h2o-probe.c - exits with 0 if libh2o calls the program's replacements of its socket functions.
 *
 * src/http/protocol/socket.c depends on this. A library that was linked with -Bsymbolic-functions
 * calls its own functions instead. configure and scripts/build-h2o run this program, which lets h2o
 * handle one request on a socket that is not open.
 */

#define H2O_USE_LIBUV 1
#include <h2o.h>
#include <stdlib.h>
#include <string.h>

static int has_started, has_stopped, has_written;

void h2o_socket_read_start(h2o_socket_t *socket, h2o_socket_cb on_read)
{
    socket->_cb.read = on_read;
    has_started = 1;
}

void h2o_socket_read_stop(h2o_socket_t *socket)
{
    socket->_cb.read = NULL;
    has_stopped = 1;
}

void h2o_socket_write(h2o_socket_t *socket, h2o_iovec_t *parts, size_t count,
                      h2o_socket_cb on_written)
{
    (void)parts;
    (void)count;
    socket->_cb.write = on_written;
    has_written = 1;
}

int main(void)
{
    static const char request[] = "GET / HTTP/1.1\r\nHost: none\r\n\r\n";
    uv_loop_t *loop = uv_default_loop();
    uv_tcp_t tcp;
    if (loop == NULL || uv_tcp_init(loop, &tcp) != 0) return EXIT_FAILURE;
    h2o_globalconf_t config;
    h2o_context_t context;
    h2o_config_init(&config);
    (void)h2o_config_register_host(&config, h2o_iovec_init(H2O_STRLIT("none")), 65535);
    h2o_context_init(&context, loop, &config);
    h2o_accept_ctx_t accept = {.ctx = &context, .hosts = config.hosts};
    h2o_socket_t *socket = h2o_uv_socket_create((uv_stream_t *)&tcp, NULL);
    h2o_accept(&accept, socket);
    if (has_started) {
        memcpy(h2o_buffer_reserve(&socket->input, sizeof request).base, request, sizeof request);
        socket->input->size = strlen(request);
        socket->_cb.read(socket, NULL);
    }
    /* _Exit() skips the leak check of a sanitizer. */
    _Exit(has_started && has_stopped && has_written ? EXIT_SUCCESS : EXIT_FAILURE);
}
