/* queue.c - a job queue beside the heartbeats of its workers.
 *
 * The newest jobs share a leaf with the small deadline items of the heartbeats. With pages of 16
 * KiB or more, LMDB sooner or later fails to split that leaf.
 */

#include "random.h"

#include <stdio.h>

#define FLUSHES_COUNT 1000u
#define WORKERS_COUNT 29u
#define JOB_BYTES_MAX 2200u
#define JOBS_PER_FLUSH_MAX 20u

static void send_for_key(struct run *run, struct command command, const char *folder,
                         uint32_t number)
{
    char key[32];
    (void)snprintf(key, sizeof key, "%s/%08u", folder, number);
    command.key = bytes_of(key);
    run_append(run, &command);
}

void generate_queue(struct run *run)
{
    struct replica *replica = &run->replicas[0];
    uint32_t first = 0, next = 0;
    for (uint64_t round = 1; round <= FLUSHES_COUNT; round++) {
        for (uint32_t i = below(JOBS_PER_FLUSH_MAX + 1); i > 0; i--) {
            struct buf *job = value_create(FORM_BYTES, below(JOB_BYTES_MAX + 1));
            send_for_key(run, (struct command){.type = COMMAND_PUT, .value = buf_bytes(job)},
                         "jobs", next++);
            buf_release(job);
        }
        for (uint32_t i = below(JOBS_PER_FLUSH_MAX + 1); i > 0 && first < next; i--)
            send_for_key(run, (struct command){.type = COMMAND_DELETE}, "jobs", first++);

        const struct command heartbeat = {
            .type = COMMAND_PUT, .is_timed = true, .ttl_s = 600, .stamp_us = round * 1000000};
        for (uint32_t i = 0; i < WORKERS_COUNT; i++) {
            if (round == 1 || (round + i) % 6 == 0) send_for_key(run, heartbeat, "alive", i);
        }

        replica_catch_up(replica);
        replica_flush(replica, 0);
        if (round % 100 == 0) replica_restart(replica);
    }
    replica_install(&run->replicas[1], replica);
}
