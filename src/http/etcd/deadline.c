/* deadline.c - ends a call when the time in its header grpc-timeout has passed.
 *
 * Most clients cancel a call at its deadline, but the cancellation of a client that is paused or
 * cut off does not arrive. The JSON gateway has the same header, as in etcd.
 */

#include "call.h"

#include <stdckdint.h>

#include "trilith/base/alloc.h"

#define NS_PER_MS 1000000u

/* Finds the time at which the call's timeout ends, or UINT64_MAX if the call has no timeout or one
 * of centuries. Returns false if the header is malformed. */
static bool parse_deadline(const struct exchange *exchange, uint64_t *out_deadline_ns)
{
    static const char units[] = {'n', 'u', 'm', 'S', 'M', 'H'};
    static const uint64_t units_ns[TL_COUNT_OF(units)] = {1,          1000,        1000000,
                                                          1000000000, 60000000000, 3600000000000};
    struct bytes text = bytes_make(NULL, 0);
    for (size_t i = 0; i < exchange->request.fields_count; i++) {
        const struct http_field *field = &exchange->request.fields[i];
        if (text_is(field->name, "grpc-timeout")) text = field->value;
    }
    *out_deadline_ns = UINT64_MAX;
    if (text.count == 0) return true;

    const char *unit = memchr(units, text.data[text.count - 1], sizeof units);
    uint64_t count;
    if (unit == NULL || !parse_u64(bytes_make(text.data, text.count - 1), &count)) return false;
    int64_t timeout_ns;
    if (ckd_mul(&timeout_ns, count, units_ns[unit - units])) return true;
    *out_deadline_ns = exchange->begun_ns + (uint64_t)timeout_ns;
    return true;
}

/* Ends the call as its client's cancellation would. A call that has written goes on unless it waits
 * for another client, so that the deadline does not interrupt a deletion of several steps. */
static void on_deadline(uv_timer_t *timer)
{
    struct exchange *exchange = TL_CAST(exchange, timer->data, EXCHANGE_MAGIC);
    struct etcd_call *call = call_of(exchange);
    call->is_overdue = true;
    if (call->stream != NULL) {
        call_stream_end(call, ETCD_DEADLINE);
    } else if (!call->has_written || exchange->is_unlimited) {
        exchange_cancel(exchange);
    }
}

static void on_timer_closed(uv_handle_t *timer)
{
    free(timer);
}

static void close_timer(void *owner)
{
    uv_close((uv_handle_t *)*(uv_timer_t **)owner, on_timer_closed);
}

enum etcd_status call_start_deadline(struct etcd_call *call)
{
    struct exchange *exchange = call->exchange;
    uint64_t deadline_ns;
    if (!parse_deadline(exchange, &deadline_ns)) return ETCD_BAD_TIMEOUT;
    if (deadline_ns == UINT64_MAX) return ETCD_OK;
    uint64_t now_ns = clock_boottime_ns();
    if (now_ns >= deadline_ns) return ETCD_DEADLINE;

    /* The pool closes the timer, but cannot contain it, because libuv releases it a turn later. */
    uv_timer_t *timer = xmalloc(sizeof *timer);
    *(uv_timer_t **)h2o_mem_alloc_shared(exchange->pool, sizeof(uv_timer_t *), close_timer) = timer;
    uv_loop_t *loop = exchange->server->loop;
    int err = uv_timer_init(loop, timer);
    TL_ASSERT(err == 0);
    timer->data = exchange;

    /* libuv counts from the start of the turn, which would end the call too early. */
    uint64_t end_ms = (uv_hrtime() + deadline_ns - now_ns) / NS_PER_MS + 1;
    err = uv_timer_start(timer, on_deadline, end_ms - uv_now(loop), 0);
    TL_ASSERT(err == 0);
    return ETCD_OK;
}
