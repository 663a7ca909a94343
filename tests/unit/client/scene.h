/* scene.h - scripted servers for the tests of the C client. */

#ifndef TL_TEST_CLIENT_SCENE_H
#define TL_TEST_CLIENT_SCENE_H

#include <arpa/inet.h>
#include <pthread.h>

#include "trilith/client.h"

#define HEAD(status) "HTTP/1.1 " status " X\r\nConnection: close\r\n"

/* A scripted server that accepts one connection per response and records the requests. For a NULL
 * response it closes the connection without responding. */
#define RESPONSES_MAX 14u
struct server {
    int listener;
    struct sockaddr_in address; /* all zeros for a free port of 127.0.0.1 */
    char endpoint[64];
    const char *responses[RESPONSES_MAX];
    /* If there are no responses, the server accepts no connection, like a stopped process. */
    uint32_t responses_count;
    uint32_t delay_s; /* the delay before each response */
    bool lingers;     /* whether connections stay open until the client closes them */
    char requests[RESPONSES_MAX][4096];
    /* The number of requests that arrived on a connection after its response. */
    uint32_t late_requests_count;
};

/* A fixture of one or two scripted servers and their client. */
struct scene {
    struct server servers[2];
    pthread_t threads[2];
    uint32_t count;
    struct trilith_client *client;
    struct trilith_response response;
    /* The stream position of each message that a watch received, with "*" if it had events. */
    char seen[256];
};

/* Sends the responses of `context`, a struct server. server_start() runs this in a thread. */
void *serve(void *context);
void server_start(struct server *server, pthread_t *out_thread);
void server_stop(struct server *server, pthread_t thread);
void idempotency_key_of(const char *request, char out_key[64]);
void scene_begin(struct scene *scene, uint32_t count, uint32_t timeout_ms);
void scene_end(struct scene *scene);
void expect_request(const struct server *server, uint32_t index, const char *part);
/* Checks the idempotency keys that the server has received. `expected` has a letter for each
 * distinct key, followed by any sequence number, or a dash for a request without a key. */
void expect_keys(const struct server *server, const char *expected);

#endif
