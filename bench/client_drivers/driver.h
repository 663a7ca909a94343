/* driver.h - the operations of the driver for C. __init__.py describes them.
 *
 * Thread: one thread for each client. Any failure ends the process.
 */

#ifndef BENCH_CLIENT_DRIVERS_DRIVER_H
#define BENCH_CLIENT_DRIVERS_DRIVER_H

#include <stddef.h>
#include <stdint.h>

constexpr size_t DRIVER_VALUE_BYTES = 100;

struct task {
    const char *key;
    const char *value; /* the DRIVER_VALUE_BYTES that a put writes */
    size_t items_count;
    uint64_t revision;
};

/* Runs an operation once, and returns the number of its items. */
typedef size_t operation_fn(void *client, const struct task *task);

struct client_kind {
    void *(*create)(const char *url);
    void (*destroy)(void *client);
    operation_fn *get, *put, *scan, *watch;
    operation_fn *lock; /* acquires and releases the lock once */
};

extern const struct client_kind library_kind; /* libtrilith */
extern const struct client_kind gateway_kind; /* etcd's gateway, with libcurl and jansson */

#endif
