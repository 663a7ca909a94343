/* client_readers.c - the readers that test_follower_gets.py describes, written with libtrilith. */

#include <err.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>

#include "trilith/base/clock.h"
#include "trilith/client.h"

#define READERS_COUNT 8u
#define SLOW_MS 240u
#define TIMEOUT_MS 30000u

static atomic_bool is_over;
static atomic_ulong written, gets_count, slow_count;

static unsigned long read_counter(struct trilith_client *client)
{
    struct trilith_response response;
    enum trilith_status status = trilith_get(client, "n", 1, NULL, &response);
    if (status != TRILITH_OK && status != TRILITH_NOT_FOUND) errx(1, "get: %s", response.message);
    unsigned long value = status == TRILITH_OK ? strtoul((const char *)response.body, NULL, 10) : 0;
    trilith_response_clear(&response);
    return value;
}

static void *run_writer(void *client)
{
    for (written = read_counter(client); !is_over; written++) {
        struct trilith_response response;
        if (trilith_incr(client, "n", 1, 1, NULL, &response) != TRILITH_OK)
            errx(1, "incr: %s", response.message);
        trilith_response_clear(&response);
    }
    return NULL;
}

static void *run_reader(void *client)
{
    for (; !is_over; gets_count++) {
        unsigned long least = written;
        uint64_t began_ms = clock_monotonic_ms();
        if (read_counter(client) < least) errx(1, "a get has missed the value %lu", least);
        slow_count += clock_monotonic_ms() - began_ms > SLOW_MS;
    }
    return NULL;
}

int main(void)
{
    const char *endpoints = getenv("TRILITH_ENDPOINTS");
    struct trilith_client *clients[1 + READERS_COUNT];
    pthread_t threads[1 + READERS_COUNT];
    for (uint32_t i = 0; i <= READERS_COUNT; i++) {
        clients[i] = endpoints != NULL ? trilith_client_create(endpoints, TIMEOUT_MS) : NULL;
        if (clients[i] == NULL) errx(2, "TRILITH_ENDPOINTS is not valid");
        if (pthread_create(&threads[i], NULL, i == 0 ? run_writer : run_reader, clients[i]) != 0)
            errx(1, "a thread cannot be started");
    }

    while (getchar() != EOF) continue;
    is_over = true;
    for (uint32_t i = 0; i <= READERS_COUNT; i++) {
        (void)pthread_join(threads[i], NULL);
        trilith_client_destroy(clients[i]);
    }
    (void)printf("%lu %lu\n", gets_count, slow_count);
    return 0;
}
