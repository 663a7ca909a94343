/* fetch.h - reads and watches of any group, with or without a replica on this node. */

#ifndef TL_NODE_FETCH_H
#define TL_NODE_FETCH_H

#include "../requests/requests.h"

/* ---- fetch.c ---- */
/* Finds nodes for the fetches without one. Called in each pass, before the reads. */
void node_fetches_seek(struct node *node);
/* Answers fetches from the views on this node, and ends those whose deadline is over. Called once
 * per turn. */
void node_fetches_step(struct node *node);
TL_MUST_CHECK enum tl_err node_on_fetch(struct node *node, raft_id peer, struct bytes payload);
TL_MUST_CHECK enum tl_err node_on_fetch_reply(struct node *node, raft_id peer,
                                              struct bytes payload);
void node_fetches_link_lost(struct node *node, raft_id peer);
void node_fetches_close(struct node *node);

/* ---- view.c ---- */
/* Reads the rows for the fetch, until node_monotonic_ns() is limit_ns. *out_is_done false: the next
 * call continues after fetch->seen. The result is valid until the next call. Errors:
 * TL_ERR_NOT_FOUND: there is no such row; TL_ERR_FULL: no reader is free; any other: the node has
 * failed. */
TL_MUST_CHECK enum tl_err node_group_fetch(struct node_group *group, struct node_fetch *fetch,
                                           uint64_t limit_ns, struct fetch_result *out_result,
                                           bool *out_is_done);
/* Like node_group_fetch(), for FETCH_EVENTS. The group has a history. Errors as history_read(). */
TL_MUST_CHECK enum tl_err node_group_fetch_events(struct node_group *group,
                                                  const struct fetch *fetch,
                                                  struct fetch_result *out_result);

/* ---- watch.c ---- */
/* Returns the empty buffer for the result of one history_read(). */
struct buf *node_take_events(struct node *node);
/* Wakes and serves watches. Called once per turn, after the entries were applied. */
void node_watches_step(struct node *node);
uint64_t node_watches_deadline(const struct node *node);
void node_watches_close(struct node *node);

#endif
