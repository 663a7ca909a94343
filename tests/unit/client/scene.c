/* scene.c - scripted servers for the tests of the C client. */

#include "scene.h"

#include <stdio.h>
#include <string.h>
#include <unistd.h>

#include "tests/lib/unit.h"

void *serve(void *context)
{
    struct server *server = context;
    for (uint32_t i = 0; i < server->responses_count; i++) {
        int connection = accept(server->listener, NULL, NULL);
        ssize_t count = read(connection, server->requests[i], sizeof server->requests[i] - 1);
        cr_assert_gt(count, 0);
        const char *response = server->responses[i];
        (void)sleep(server->delay_s);
        if (response != NULL) {
            cr_assert_eq(write(connection, response, strlen(response)), (ssize_t)strlen(response));
        }
        char byte;
        if (server->lingers && read(connection, &byte, 1) > 0) server->late_requests_count++;
        close(connection);
    }
    return NULL;
}

void server_start(struct server *server, pthread_t *out_thread)
{
    struct sockaddr_in address = {.sin_family = AF_INET, .sin_addr.s_addr = htonl(INADDR_LOOPBACK)};
    if (server->address.sin_family != 0) address = server->address;
    socklen_t address_bytes = sizeof address;
    server->listener = socket(AF_INET, SOCK_STREAM, 0);
    cr_assert_eq(bind(server->listener, (struct sockaddr *)&address, sizeof address), 0);
    cr_assert_eq(listen(server->listener, 8), 0);
    cr_assert_eq(getsockname(server->listener, (struct sockaddr *)&address, &address_bytes), 0);
    snprintf(server->endpoint, sizeof server->endpoint, "127.0.0.1:%u", ntohs(address.sin_port));
    cr_assert_eq(pthread_create(out_thread, NULL, serve, server), 0);
}

void server_stop(struct server *server, pthread_t thread)
{
    cr_assert_eq(pthread_join(thread, NULL), 0);
    close(server->listener);
}

void idempotency_key_of(const char *request, char out_key[64])
{
    const char *header = strstr(request, "Idempotency-Key: ");
    cr_assert_not_null(header, "request without a key: %s", request);
    cr_assert_eq(sscanf(header, "Idempotency-Key: %63s", out_key), 1);
}

void scene_begin(struct scene *scene, uint32_t count, uint32_t timeout_ms)
{
    char endpoints[160];
    scene->count = count;
    for (uint32_t i = 0; i < count; i++) server_start(&scene->servers[i], &scene->threads[i]);
    snprintf(endpoints, sizeof endpoints, "%s,%s", scene->servers[0].endpoint,
             scene->servers[1].endpoint);
    scene->client = trilith_client_create(endpoints, timeout_ms);
}

void scene_end(struct scene *scene)
{
    trilith_response_clear(&scene->response);
    trilith_client_destroy(scene->client);
    for (uint32_t i = 0; i < scene->count; i++) server_stop(&scene->servers[i], scene->threads[i]);
}

void expect_request(const struct server *server, uint32_t index, const char *part)
{
    cr_assert_not_null(strstr(server->requests[index], part), "%s", server->requests[index]);
}

void expect_keys(const struct server *server, const char *expected)
{
    char keys[RESPONSES_MAX][64];
    uint32_t keys_count = 0;
    char text[128] = "";
    for (uint32_t i = 0; i < server->responses_count; i++) {
        const char *request = server->requests[i];
        char letter = '-';
        if (strstr(request, "Idempotency-Key") != NULL) {
            idempotency_key_of(request, keys[keys_count]);
            uint32_t at = 0;
            while (strcmp(keys[at], keys[keys_count]) != 0) at++;
            if (at == keys_count) keys_count++;
            letter = (char)('a' + at);
        }
        const char *sequence = strstr(request, "Trilith-Sequence: ");
        sequence = sequence != NULL ? sequence + strlen("Trilith-Sequence: ") : "";
        snprintf(text + strlen(text), sizeof text - strlen(text), "%s%c%.*s", i > 0 ? " " : "",
                 letter, (int)strcspn(sequence, "\r"), sequence);
    }
    cr_assert_str_eq(text, expected);
}
