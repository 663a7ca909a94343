/* client_load.c - a client of libtrilith that must not see one failure.
 *
 *     client_load HOST:PORT,... KEY
 *
 * Until standard input ends, the program increments KEY and checks that the value has risen by
 * exactly one. It prints the number of rounds and the duration of the slowest request, and exits
 * with 1 at the first error or wrong value.
 */

#include <inttypes.h>
#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

#include "trilith/client.h"

#define TIMEOUT_MS 10000u

static uint64_t clock_ms(void)
{
    struct timespec now;
    (void)clock_gettime(CLOCK_MONOTONIC, &now);
    return (uint64_t)now.tv_sec * 1000u + (uint64_t)now.tv_nsec / 1000000u;
}

/* Returns whether the input has ended. The short wait leaves CPU time for other tests. */
static bool is_over(void)
{
    struct pollfd input = {.fd = 0, .events = POLLIN};
    return poll(&input, 1, 1) != 0;
}

static bool fail(const char *what, uint64_t round, const struct trilith_response *response)
{
    (void)fprintf(stderr, "client_load: round %" PRIu64 ": %s: HTTP %d %s, %u attempts, \"%.*s\"\n",
                  round, what, response->http_status, response->message, response->attempts_count,
                  (int)response->body_bytes, (const char *)response->body);
    return false;
}

static bool run_round(struct trilith_client *client, const char *key, uint64_t round)
{
    struct trilith_response response;
    enum trilith_status status = trilith_incr(client, key, strlen(key), 1, NULL, &response);
    if (status != TRILITH_OK) return fail("incr", round, &response);
    trilith_response_clear(&response);
    status = trilith_get(client, key, strlen(key), NULL, &response);
    if (status != TRILITH_OK) return fail("get", round, &response);
    if (strtoull((const char *)response.body, NULL, 10) != round) {
        return fail("another value", round, &response);
    }
    trilith_response_clear(&response);
    return true;
}

int main(int argc, char **argv)
{
    struct trilith_client *client = argc == 3 ? trilith_client_create(argv[1], TIMEOUT_MS) : NULL;
    if (client == NULL) {
        (void)fprintf(stderr, "client_load HOST:PORT,... KEY\n");
        return 2;
    }
    uint64_t slowest_ms = 0;
    uint64_t round = 0;
    bool is_valid = true;
    while (is_valid && !is_over()) {
        uint64_t began_ms = clock_ms();
        is_valid = run_round(client, argv[2], ++round);
        uint64_t took_ms = clock_ms() - began_ms;
        if (took_ms > slowest_ms) slowest_ms = took_ms;
    }
    (void)printf("%" PRIu64 " %" PRIu64 "\n", round, slowest_ms);
    trilith_client_destroy(client);
    return is_valid ? 0 : 1;
}
