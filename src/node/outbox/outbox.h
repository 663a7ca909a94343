/* outbox.h - the outbox, which stores writes accepted without a quorum until they can be sent. */

#ifndef TL_NODE_OUTBOX_H
#define TL_NODE_OUTBOX_H

#include "../fetch/fetch.h"

enum tl_err node_outbox_open(struct node *node, struct tl_fault *out_fault);
/* Acknowledges the writes accepted without a quorum that are now on disk, and sends the next such
 * write to its leader. Called once per iteration of the event loop. */
void node_outbox_step(struct node *node);
uint64_t node_outbox_deadline(const struct node *node);
/* Records that the pending disk write of the outbox (the queue of writes accepted without a quorum)
 * has become durable. */
void node_outbox_written(struct node *node);
void node_outbox_close(struct node *node);

#endif
