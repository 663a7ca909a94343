/* causal.h - functions that the APIs /key-value-store and /kvs share.
 *
 * Role:       Clients of these APIs send the time of the last response with each request. Every
 *             request is linearizable, which includes causal consistency, so the time has no effect
 *             and no request waits for it.
 * Thread:     the loop thread.
 */

#ifndef TL_HTTP_CAUSAL_H
#define TL_HTTP_CAUSAL_H

#include "compat.h"

/* Parses a time in microseconds from decimal digits. An empty text gives 0, which means no time.
 * Returns false for any other text. */
bool causal_parse_time(struct bytes text, uint64_t *out_time_us);

/* Returns the time at which a write was applied. For a retried request, that is the time of the
 * original write. */
uint64_t causal_time_of(const struct kv_result *result);

/* Sets the exchange's key, which is borrowed, and parses conditions and the Idempotency-Key from
 * the headers. After that exchange_write() and exchange_read() can be called. Returns the error for
 * an invalid header, otherwise NULL. */
const struct failure *causal_parse_request(struct exchange *exchange, struct bytes key);

/* Adds the row's value as the member `name`: JSON content as it is, other content as a string.
 * Returns false and adds nothing if other content is not UTF-8. */
bool causal_add_value(struct text *text, const char *name, const struct row_view *row);
/* Like causal_add_value(), but adds JSON content as a string too. */
bool causal_add_value_text(struct text *text, const char *name, const struct row_view *row);

/* Adds the headers of an error whose body has the API's own format: whether the request may have
 * been executed, and when to retry. Returns the status to send. That is 503 instead of 504, because
 * clients of these APIs know no other status for a request without a quorum. */
int causal_respond_outcome(struct exchange *exchange, const struct failure *failure);

#endif
