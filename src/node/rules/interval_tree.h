/* interval_tree.h - a set of key ranges that can be searched for the ranges containing a key.
 *
 * Role:       A treap (Seidel and Aragon, 1996) ordered by the ranges' starts, in which each node
 *             records the highest range end in its subtree (Cormen et al., section 14.3). Every
 *             operation takes expected logarithmic time, whatever the ranges are, because the
 *             priorities are random.
 * Thread:     pure.
 * Ownership:  the caller embeds each tree node (struct interval) in an object of its own; the tree
 *             allocates nothing. An empty tree is a NULL root.
 */

#ifndef TL_NODE_INTERVAL_TREE_H
#define TL_NODE_INTERVAL_TREE_H

#include "trilith/wire/event.h"

struct interval {
    /* The caller sets `range` and `priority`, which must not change while the interval is in a
     * tree. */
    const struct event_filter *range;
    uint64_t priority; /* a random number, which balances the tree */
    /* The left and right subtrees, and the range with the highest end in this subtree. Only
     * interval_tree.c uses these two fields. */
    struct interval *children[2];
    const struct event_filter *highest;
};

void interval_insert(struct interval **root, struct interval *interval);
/* Removes an interval, which must be in the tree. */
void interval_remove(struct interval **root, struct interval *interval);
/* Returns any interval that contains the key, or NULL. */
struct interval *interval_find(struct interval *root, struct bytes key);

#endif
