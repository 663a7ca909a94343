/* Tests of the rules behind the metrics of expiry and of the process, and of the metrics port. */

#include <sys/prctl.h>
#include <unistd.h>

#include "http_client.h"
#include "src/http/status/metrics.h"
#include "tests/lib/unit.h"

#define DAY_S INT64_C(86400)
#define NOBODY 65534

Test(renewal, is_due_in_the_last_tenth_but_at_most_for_two_weeks)
{
    cr_assert_not(renewal_is_due((struct validity){1000, 2000}, 1900));
    cr_assert(renewal_is_due((struct validity){1000, 2000}, 1901));
    cr_assert_not(renewal_is_due((struct validity){0, 365 * DAY_S}, 351 * DAY_S));
    cr_assert(renewal_is_due((struct validity){0, 365 * DAY_S}, 351 * DAY_S + 1));
}

Test(renewal, a_certificate_counts_until_it_has_been_unused_for_a_period)
{
    const struct validity old = {0, 100 * DAY_S};
    const struct validity renewed = {99 * DAY_S, 200 * DAY_S};
    struct recent_certificates recent = {};
    int64_t now_s = renewed.begin_s;
    recent_certificates_add(&recent, old, now_s);
    for (int period = 0; period < 3; period++, now_s += RENEWAL_PERIOD_S) {
        recent_certificates_add(&recent, renewed, now_s);
        struct certificate_uses uses = recent_certificates_sum(&recent, now_s);
        cr_assert_eq(uses.is_due, period < 2);
        cr_assert_eq(uses.expiry_s, period < 2 ? old.end_s : renewed.end_s);
    }
    cr_assert_eq(recent_certificates_sum(&recent, now_s + RENEWAL_PERIOD_S).expiry_s, 0);
}

Test(process_metrics, an_undumpable_process_lists_its_descriptors_unless_it_has_many_connections)
{
    static struct http_server counted;
    uid_t user = geteuid();
    bool has_changed = seteuid(NOBODY) == 0; /* root could list them in any case */
    cr_assert_eq(prctl(PR_SET_DUMPABLE, 0), 0);
    uint32_t before = process_list_fds(&counted);
    int fd = dup(STDERR_FILENO);
    uint32_t after = process_list_fds(&counted);
    if (has_changed) cr_assert_eq(seteuid(user), 0);
    cr_assert_eq(prctl(PR_SET_DUMPABLE, 1), 0);
    cr_assert_eq(after, before + 1);

    cr_assert_eq(close(fd), 0);
    counted.connections_count = PROCESS_LISTED_CONNECTIONS_MAX + 1;
    cr_assert_eq(process_list_fds(&counted), after + counted.connections_count);
}

Test(metrics_port, serves_the_largest_cluster, .init = server_begin, .fini = server_end)
{
    /* This makes the only listener that of the metrics port. */
    server->options.metrics_port = 1;
    server->main_listeners_count = 0;
    cr_assert_eq(request("GET", "/v1/status", "", NULL)->status, 404);

    static const struct pump_peer_metrics peer;
    fake.peer_metrics = &peer;
    while (fake.status.members_count < CLUSTER_MEMBERS_MAX)
        fake.status.members[fake.status.members_count++] = fake.status.members[1];
    for (uint32_t i = 0; i < GRPC_METHODS_MAX; i++)
        histogram_add(&server->counters.etcd_methods[i].duration_us, 1);
    cr_assert_eq(request("GET", "/metrics", "", NULL)->status, 200);
}
