/* driver.c - the driver for C. __init__.py describes its input and output. */

#include "driver.h"

#include <err.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <threads.h>

constexpr size_t WAITERS_COUNT = 10;

struct waiter {
    const struct client_kind *kind;
    void *client;
    const struct task *task;
    thrd_t thread;
};

struct driver {
    const struct client_kind *kind;
    const char *url;
    void *client;
    struct waiter waiters[WAITERS_COUNT];
};

static int waiter_run(void *context)
{
    struct waiter *waiter = context;
    size_t count = 0;
    while (count < waiter->task->items_count / WAITERS_COUNT) {
        count += waiter->kind->lock(waiter->client, waiter->task);
    }
    return (int)count;
}

static size_t driver_contend(struct driver *driver, const struct task *task)
{
    for (size_t i = 0; i < WAITERS_COUNT; i++) {
        struct waiter *waiter = &driver->waiters[i];
        if (waiter->client == nullptr) waiter->client = driver->kind->create(driver->url);
        waiter->kind = driver->kind;
        waiter->task = task;
        if (thrd_create(&waiter->thread, waiter_run, waiter) != thrd_success) errx(1, "no thread");
    }

    size_t total = 0;
    for (size_t i = 0; i < WAITERS_COUNT; i++) {
        int count = 0;
        if (thrd_join(driver->waiters[i].thread, &count) == thrd_success) total += (size_t)count;
    }
    return total;
}

static size_t driver_run(struct driver *driver, const char *operation, const struct task *task)
{
    const struct client_kind *kind = driver->kind;
    if (strcmp(operation, "get") == 0) return kind->get(driver->client, task);
    if (strcmp(operation, "put") == 0) return kind->put(driver->client, task);
    if (strcmp(operation, "scan") == 0) return kind->scan(driver->client, task);
    if (strcmp(operation, "watch") == 0) return kind->watch(driver->client, task);
    if (strcmp(operation, "lock") == 0) return driver_contend(driver, task);
    if (strcmp(operation, "connect") != 0) errx(1, "unknown operation %s", operation);

    void *client = kind->create(driver->url);
    size_t count = kind->get(client, task);
    kind->destroy(client);
    return count;
}

static const char *next_word(char **line)
{
    const char *word = strsep(line, " ");
    if (word == nullptr) errx(1, "a task has too few words");
    return word;
}

int main(int argc, char **argv)
{
    if (argc != 3) errx(2, "usage: driver etcd|trilith URL");
    struct driver driver = {
        .kind = strcmp(argv[1], "etcd") == 0 ? &gateway_kind : &library_kind,
        .url = argv[2],
    };
    driver.client = driver.kind->create(driver.url);
    char value[DRIVER_VALUE_BYTES];
    memset(value, 'v', sizeof value);
    putchar('\n');

    for (char line[256]; fflush(stdout) == 0 && fgets(line, sizeof line, stdin) != nullptr;) {
        char *rest = line;
        const char *operation = next_word(&rest);
        size_t repeats = strtoul(next_word(&rest), nullptr, 10);
        struct task task = {.key = next_word(&rest), .value = value};
        task.items_count = strtoul(next_word(&rest), nullptr, 10);
        task.revision = strtoull(next_word(&rest), nullptr, 10);

        size_t total = 0;
        for (size_t i = 0; i < repeats; i++) total += driver_run(&driver, operation, &task);
        printf("%zu\n", total);
    }
    driver.kind->destroy(driver.client);
    return 0;
}
