/* Tests of the admission of unauthenticated connections: queueing, time limits and eviction. */

#include <arpa/inet.h>
#include <unistd.h>
#include <uv.h>

#include "tests/lib/unit.h"
#include "trilith/net/admission.h"

#define ENTRIES_COUNT 5u
#define MS 1000000ull

static struct admission admission;
static struct admission_entry entries[ENTRIES_COUNT];

/* Registers a connection from 127.0.0.`host` with admission control. */
static void add_from(struct admission_entry *entry, uint32_t host)
{
    struct sockaddr_in address = {.sin_family = AF_INET, .sin_addr = {htonl(0x7f000000u + host)}};
    socklen_t bytes = sizeof address;
    int fd = socket(AF_INET, SOCK_STREAM, 0);
    cr_assert_eq(bind(fd, (struct sockaddr *)&address, bytes), 0);
    cr_assert_eq(getsockname(fd, (struct sockaddr *)&address, &bytes), 0);
    /* Admission control needs a remote address, so connect the socket to itself. */
    cr_assert_eq(connect(fd, (struct sockaddr *)&address, bytes), 0);
    uv_loop_t loop;
    uv_tcp_t tcp;
    cr_assert(uv_loop_init(&loop) == 0 && uv_tcp_init(&loop, &tcp) == 0);
    cr_assert_eq(uv_tcp_open(&tcp, fd), 0);
    admission_add(&admission, entry, &tcp);
    uv_close((uv_handle_t *)&tcp, NULL);
    cr_assert(uv_run(&loop, UV_RUN_DEFAULT) == 0 && uv_loop_close(&loop) == 0);
}

/* Registers connections 0 and 4 from one IP address, and connections 1 to 3 from another. */
static void add_entries(void)
{
    for (uint32_t i = 0; i < ENTRIES_COUNT; i++) add_from(&entries[i], i % 4 == 0 ? 1 : 2);
    cr_assert_neq(entries[0].source, entries[1].source);
}

TestSuite(admission, .init = add_entries, .timeout = 60);

Test(admission, the_victim_is_the_oldest_of_the_address_with_most)
{
    cr_assert_eq(admission_choose_victim(&admission), &entries[1]);
    cr_assert_null(admission_choose_holder(&admission));
    admission_set_bytes(&admission, &entries[0], 1000);
    admission_set_bytes(&admission, &entries[3], 1);
    admission_set_bytes(&admission, &entries[2], 1);
    admission_set_bytes(&admission, &entries[3], 2);
    cr_assert_eq(admission.bytes, 1003);
    cr_assert_eq(admission_choose_holder(&admission), &entries[3]);
    admission_remove(&admission, &entries[3]);
    admission_remove(&admission, &entries[2]);
    cr_assert_eq(admission.bytes, 1000);
    cr_assert_eq(admission_choose_victim(&admission), &entries[0]);
}

Test(admission, addresses_take_turns_and_the_newest_entry_is_first)
{
    entries[3].steps_count = ADMISSION_EARLY_STEPS;
    const uint32_t arrivals[] = {1, 3, 2, 0, 4, 1};
    for (size_t i = 0; i < TL_COUNT_OF(arrivals); i++)
        admission_enqueue(&admission, &entries[arrivals[i]]);
    const uint32_t order[] = {2, 4, 1, 0, 3};
    for (size_t i = 0; i < TL_COUNT_OF(order); i++)
        cr_assert_eq(admission_dequeue(&admission), &entries[order[i]], "step %zu", i);
    admission_enqueue(&admission, &entries[0]);
    admission_remove(&admission, &entries[0]);
    cr_assert_not(admission_has_queued(&admission));
}

Test(admission, the_kinds_of_one_address_take_turns)
{
    entries[1].kind = 1;
    for (uint32_t i = 1; i <= 3; i++) admission_enqueue(&admission, &entries[i]);
    cr_assert_eq(admission_dequeue(&admission), &entries[1]);
    cr_assert_eq(admission_dequeue(&admission), &entries[3]);
}

/* Simulates event loop iterations of 2 ms in which an unauthenticated connection uses all the
 * processing time that it is allowed. Returns the total time used. */
static uint64_t run_turns(uint64_t from_ns, uint64_t to_ns)
{
    uint64_t used_ns = 0;
    for (uint64_t now_ns = from_ns; now_ns < to_ns; now_ns += 2 * MS) {
        admission_begin_turn(&admission, now_ns);
        admission_enqueue(&admission, &entries[0]);
        while (admission_dequeue(&admission) != NULL) {
            admission_charge(&admission, &entries[0], MS / 10);
            admission_enqueue(&admission, &entries[0]);
        }
        cr_assert_leq(admission.turn_ns, ADMISSION_TURN_NS);
        used_ns += admission.turn_ns;
    }
    return used_ns;
}

Test(admission, outsiders_get_their_share_after_a_burst_and_admitted_ones_a_refund)
{
    cr_assert_eq(run_turns(0, 1000 * MS), 500 * ADMISSION_TURN_NS);
    (void)run_turns(1000 * MS, 2000 * MS);
    cr_assert_not(admission_has_work(&admission));
    uint64_t share_ns = run_turns(2000 * MS, 3000 * MS);
    cr_assert_eq((share_ns + 5 * MS) / (10 * MS), ADMISSION_SHARE_PERCENT);
    admission_admit(&admission, &entries[0]);
    cr_assert_eq(admission.debt_ns, 0);
}
