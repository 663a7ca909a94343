/* interval_tree.c - a randomized search tree (treap) that finds key ranges containing a key. */

#include "interval_tree.h"

enum { LEFT, RIGHT };

static bool ends_above(const struct event_filter *range, struct bytes key)
{
    return range->end.count == 0 || bytes_compare(range->end, key) > 0;
}

/* Returns the side of `parent` on which `interval` belongs. Ties between equal range starts are
 * broken by the random priority with its 32-bit halves swapped. The priority itself also determines
 * a node's depth, so ordering by it would turn equal starts into a linked list. */
static int side_of(const struct interval *interval, const struct interval *parent)
{
    int order = bytes_compare(interval->range->start, parent->range->start);
    if (order != 0) return order > 0 ? RIGHT : LEFT;
    uint64_t own = interval->priority << 32 | interval->priority >> 32;
    uint64_t other = parent->priority << 32 | parent->priority >> 32;
    if (own != other) return own > other ? RIGHT : LEFT;
    return (uintptr_t)interval > (uintptr_t)parent ? RIGHT : LEFT;
}

static void update(struct interval *interval)
{
    interval->highest = interval->range;
    for (int side = LEFT; side <= RIGHT && interval->highest->end.count > 0; side++) {
        const struct interval *child = interval->children[side];
        if (child != NULL && ends_above(child->highest, interval->highest->end)) {
            interval->highest = child->highest;
        }
    }
}

/* Rotates the subtree, so that the child on `side` becomes its root. */
static void rotate(struct interval **root, int side)
{
    struct interval *parent = *root;
    struct interval *child = parent->children[side];
    parent->children[side] = child->children[!side];
    child->children[!side] = parent;
    update(parent);
    update(child);
    *root = child;
}

void interval_insert(struct interval **root, struct interval *interval)
{
    struct interval *parent = *root;
    if (parent == NULL) {
        interval->children[LEFT] = interval->children[RIGHT] = NULL;
        interval->highest = interval->range;
        *root = interval;
        return;
    }
    int side = side_of(interval, parent);
    interval_insert(&parent->children[side], interval);
    if (parent->children[side]->priority > parent->priority) {
        rotate(root, side);
    } else {
        update(parent);
    }
}

void interval_remove(struct interval **root, struct interval *interval)
{
    TL_ASSERT(*root != NULL);
    int side;
    if (*root == interval) {
        struct interval *left = interval->children[LEFT];
        struct interval *right = interval->children[RIGHT];
        if (left == NULL || right == NULL) {
            *root = left != NULL ? left : right;
            return;
        }
        side = left->priority > right->priority ? RIGHT : LEFT;
        rotate(root, !side);
    } else {
        side = side_of(interval, *root);
    }
    interval_remove(&(*root)->children[side], interval);
    update(*root);
}

/* Returns any interval that contains the key, or NULL. The search goes left whenever some range in
 * the left subtree ends above the key, and need not backtrack: if that range does not contain the
 * key, it starts above the key, and so do all ranges in the right subtree, which start no
 * earlier. */
struct interval *interval_find(struct interval *root, struct bytes key)
{
    while (root != NULL && ends_above(root->highest, key)) {
        if (event_filter_has_key(root->range, key)) return root;
        struct interval *left = root->children[LEFT];
        root = left != NULL && ends_above(left->highest, key) ? left : root->children[RIGHT];
    }
    return NULL;
}
