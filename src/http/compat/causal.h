/* causal.h - functions for both of the families /key-value-store and /kvs.
 *
 * Role:       Their clients send the time of the last answer with each request. Every request is
 *             linearizable, which includes causal consistency, so the time has no effect and no
 *             request waits for it.
 * Thread:     the loop thread.
 */

#ifndef TL_HTTP_CAUSAL_H
#define TL_HTTP_CAUSAL_H

#include "compat.h"

/* Decimal digits, in microseconds; empty is none: 0. False: anything else. */
bool causal_parse_time(struct bytes text, uint64_t *out_time_us);

/* When the write was applied; of a repeated request, when the original was. */
uint64_t causal_time_of(const struct kv_result *result);

/* Takes the key (a copy is not made) and, from the headers, conditions and the Idempotency-Key: all
 * that exchange_write() and exchange_read() need beside a command. */
const struct failure *causal_take_request(struct exchange *exchange, struct bytes key);

/* Adds the row's value as JSON: JSON content as it is, other content as a string. False, and
 * nothing is added: it is not UTF-8. */
bool causal_add_value(struct text *text, const struct row_view *row);
/* The same, but everything is a string: of JSON content its text. */
bool causal_add_value_text(struct text *text, const struct row_view *row);

/* The headers of a failure that is answered in a family's own form: whether the request may have
 * been executed, and when to try again. Both of these families answer 503 where failure->status is
 * 504: their clients know no other status for a request without a quorum. */
int causal_respond_outcome(struct exchange *exchange, const struct failure *failure);

#endif
