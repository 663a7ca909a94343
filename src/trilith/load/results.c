/* results.c - counts the responses of a load, and keeps every latency for exact quantiles. */

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#include "state.h"
#include "trilith/base/clock.h"

uint64_t load_next_due_ns(void)
{
    uint64_t rate = bench.settings->rate;
    if (rate == 0) return 0;
    return bench.start_ns + bench.begun_count / rate * SECOND_NS +
           bench.begun_count % rate * SECOND_NS / rate;
}

static bool is_measured(uint64_t began_ns)
{
    return bench.settings->is_once || began_ns >= bench.start_ns + WARMUP_NS;
}

static void record_latency(uint64_t began_ns, uint64_t now_ns)
{
    if (!is_measured(began_ns) || bench.latencies_count == SAMPLES_MAX) return;
    uint64_t latency_us = (now_ns - began_ns) / 1000;
    bench.latencies_us[bench.latencies_count++] = (uint32_t)TL_MIN(latency_us, UINT32_MAX);
}

/* Records how long the requests have waited that were due before end_ns, but were never sent. */
static void record_unsent(uint64_t end_ns, uint64_t now_ns)
{
    if (bench.settings->rate == 0 || bench.settings->is_once) return;
    for (; load_next_due_ns() < end_ns && bench.latencies_count < SAMPLES_MAX; bench.begun_count++)
        record_latency(load_next_due_ns(), now_ns);
}

void load_count_response(struct connection *c)
{
    uint64_t now = clock_monotonic_ns();
    int status = c->response.status;
    bench.responded_ns = now;
    bench.result.responses_count++;
    /* The responses of other nodes must not prolong the grace period of a node that refuses. */
    bool is_accepted = status != 401 && status < 500 && now > bench.refused_ns + SECOND_NS;
    if (is_accepted && bench.credentials != NULL)
        client_credentials_record_success(bench.credentials);

    if (status == 200 || status == 201) {
        bench.result.ok_count += is_measured(c->sent_ns);
        record_latency(c->due_ns != 0 ? c->due_ns : c->sent_ns, now);
    } else if (status == 404) {
        bench.result.not_found_count++;
    } else if (status == 403 || (status == 401 && !load_tolerate_refusal(false))) {
        bench.result.failed_count++;
        load_note_denial(c);
    } else {
        bench.result.failed_count++;
        bool is_kept = bench.settings->is_once && bench.failed_keys_count < FAILURES_MAX;
        if (is_kept) bench.failed_keys[bench.failed_keys_count++] = c->key;
    }
}

static int compare_u32(const void *a, const void *b)
{
    return TL_COMPARE(*(const uint32_t *)a, *(const uint32_t *)b);
}

static uint32_t quantile_us(unsigned permille)
{
    size_t count = bench.latencies_count;
    return count > 0 ? bench.latencies_us[(count - 1) * permille / 1000] : 0;
}

void load_sum_up(struct load_result *out_result)
{
    uint64_t now = clock_monotonic_ns();
    uint64_t begin_ns = bench.start_ns + (bench.settings->is_once ? 0 : WARMUP_NS);
    uint64_t end_ns = bench.settings->is_once ? now : TL_MIN(now, bench.end_ns);
    record_unsent(end_ns, now);
    qsort(bench.latencies_us, bench.latencies_count, sizeof *bench.latencies_us, compare_u32);
    *out_result = bench.result;
    if (end_ns > begin_ns) { /* the load may have been stopped in the warm-up */
        out_result->seconds = (double)(end_ns - begin_ns) / 1e9;
        out_result->ok_per_s = (double)bench.result.ok_count / out_result->seconds;
    }
    out_result->p50_us = quantile_us(500);
    out_result->p99_us = quantile_us(990);
    out_result->p999_us = quantile_us(999);
    out_result->max_us = quantile_us(1000);
}

void load_print_json(const struct load_result *result)
{
    (void)printf(
        "{\"ops_per_s\":%.0f,\"responses\":%" PRIu64 ",\"ok\":%" PRIu64 ",\"not_found\":%" PRIu64
        ",\"failed\":%" PRIu64 ",\"forwarded\":%" PRIu64 ",\"by_followers\":%" PRIu64
        ",\"seconds\":%.2f,\"p50_us\":%u,\"p99_us\":%u,\"p999_us\":%u,\"max_us\":%u}\n",
        result->ok_per_s, result->responses_count, result->ok_count, result->not_found_count,
        result->failed_count, result->forwarded_count, result->follower_count, result->seconds,
        result->p50_us, result->p99_us, result->p999_us, result->max_us);
}
