/* event_index.c - an AVL tree of events, ordered by key and then by offset.
 *
 * Invariants:
 *   1. the heights of a node's subtrees differ by at most one, which bounds the recursion whatever
 *      keys the clients choose.
 *   2. offset_max is the highest offset in a subtree, so that a search skips subtrees of old
 *   events.
 */

#include "event_index.h"

#include "trilith/base/alloc.h"

#define OFFSET_BITS 58
#define OFFSET_MAX ((UINT64_C(1) << OFFSET_BITS) - 1)
#define HEIGHT_MAX 63u

struct event_node {
    struct event_node *children[2]; /* the lower and the higher events */
    const uint8_t *encoded;
    uint64_t offset_max;
    uint64_t offset : OFFSET_BITS;
    uint64_t height : 64 - OFFSET_BITS;
};

static uint32_t height_of(const struct event_node *node)
{
    return node != NULL ? (uint32_t)node->height : 0;
}

/* Computes the node's height and offset_max from its children. */
static void summarize(struct event_node *node)
{
    uint32_t height = 0;
    node->offset_max = node->offset;
    for (uint32_t side = 0; side < 2; side++) {
        const struct event_node *child = node->children[side];
        if (child == NULL) continue;
        height = TL_MAX(height, height_of(child));
        node->offset_max = TL_MAX(node->offset_max, child->offset_max);
    }
    TL_ASSERT(height < HEIGHT_MAX); /* invariant 1 */
    node->height = (height + 1) & HEIGHT_MAX;
}

/* Makes the child on the given side the root of the subtree. */
static void rotate(struct event_node **link, bool side)
{
    struct event_node *node = *link;
    struct event_node *child = node->children[side];
    TL_ASSERT(child != NULL);
    node->children[side] = child->children[!side];
    child->children[!side] = node;
    summarize(node);
    summarize(child);
    *link = child;
}

/* Restores the invariants at a node after one of its subtrees has gained or lost an event. */
static void balance(struct event_node **link)
{
    struct event_node *node = *link;
    bool side = height_of(node->children[1]) > height_of(node->children[0]);
    const struct event_node *tall = node->children[side];
    if (tall == NULL || height_of(tall) <= height_of(node->children[!side]) + 1) {
        summarize(node);
        return;
    }
    if (height_of(tall->children[!side]) > height_of(tall->children[side]))
        rotate(&node->children[side], !side);
    rotate(link, side);
}

/* Returns the link to the subtree of the node in which the event belongs. */
static struct event_node **link_towards(struct event_node *node, struct bytes key, uint64_t offset)
{
    int order = bytes_compare(key, event_key_at(node->encoded));
    return &node->children[order != 0 ? order > 0 : offset > node->offset];
}

void event_index_add(struct event_node **index, const uint8_t *encoded, uint64_t offset)
{
    if (*index != NULL) {
        event_index_add(link_towards(*index, event_key_at(encoded), offset), encoded, offset);
    } else {
        *index = xmalloc(sizeof **index);
        TL_ASSERT(offset <= OFFSET_MAX);
        **index = (struct event_node){.encoded = encoded, .offset = offset & OFFSET_MAX};
    }
    balance(index);
}

void event_index_remove(struct event_node **index, struct bytes key, uint64_t offset)
{
    struct event_node *node = *index;
    TL_ASSERT(node != NULL);
    if (node->offset != offset) {
        event_index_remove(link_towards(node, key, offset), key, offset);
    } else if (node->children[1] == NULL) {
        *index = node->children[0];
        free(node);
        return;
    } else {
        /* The next event moves into this node. */
        const struct event_node *next = node->children[1];
        while (next->children[0] != NULL) next = next->children[0];
        node->encoded = next->encoded;
        node->offset = next->offset;
        event_index_remove(&node->children[1], event_key_at(node->encoded), node->offset);
    }
    balance(index);
}

void event_index_drop(struct event_node **index, struct event_node **dropped)
{
    struct event_node **link = index;
    while (*link != NULL) link = &(*link)->children[1];
    *link = *dropped;
    *dropped = TL_TAKE(index);
}

size_t event_index_free(struct event_node **dropped, size_t steps_max)
{
    /* Rotations move the lowest node to the root. Each node is moved at most once. */
    size_t count = 0;
    for (size_t i = 0; i < steps_max && *dropped != NULL; i++) {
        struct event_node *root = *dropped;
        struct event_node *lower = root->children[0];
        if (lower != NULL) {
            root->children[0] = lower->children[1];
            lower->children[1] = root;
            *dropped = lower;
        } else {
            *dropped = root->children[1];
            free(root);
            count++;
        }
    }
    return count;
}

/* Returns the event that is nearest to `key` on the given side of it, or NULL. */
static const uint8_t *find(const struct event_node *node, struct bytes key, bool side,
                           bool is_inclusive, uint64_t offset_min)
{
    for (; node != NULL && node->offset_max >= offset_min; node = node->children[side]) {
        int order = bytes_compare(event_key_at(node->encoded), key);
        bool is_beyond = key.count == 0 || (order == 0 ? is_inclusive : (order > 0) == side);
        if (!is_beyond) continue;
        const uint8_t *nearer = find(node->children[!side], key, side, is_inclusive, offset_min);
        if (nearer != NULL) return nearer;
        if (node->offset >= offset_min) return node->encoded;
    }
    return NULL;
}

const uint8_t *event_index_above(const struct event_node *index, struct bytes key,
                                 bool is_inclusive, uint64_t offset_min)
{
    return find(index, key, true, is_inclusive, offset_min);
}

const uint8_t *event_index_below(const struct event_node *index, struct bytes key,
                                 uint64_t offset_min)
{
    const uint8_t *latest = find(index, key, false, false, offset_min);
    return latest != NULL ? event_index_above(index, event_key_at(latest), true, offset_min) : NULL;
}
