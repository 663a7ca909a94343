/* Tests that compare the interval tree with a plain list of intervals. */

#include "src/node/rules/interval_tree.h"
#include "tests/lib/unit.h"
#include "trilith/base/prng.h"

#define COUNT 200u

static struct entry {
    struct interval interval;
    struct event_filter range;
    uint8_t bounds[2];
    bool is_in;
} entries[COUNT];

static void insert(struct interval **root, struct entry *entry, struct prng *prng)
{
    entry->bounds[0] = (uint8_t)prng_next(prng);
    entry->bounds[1] = (uint8_t)(entry->bounds[0] + prng_between(prng, 0, 4));
    entry->range.start = bytes_make(&entry->bounds[0], prng_between(prng, 0, 999) > 0 ? 1 : 0);
    entry->range.end = bytes_make(&entry->bounds[1], prng_between(prng, 0, 999) > 0 ? 1 : 0);
    entry->interval = (struct interval){.range = &entry->range, .priority = prng_next(prng)};
    interval_insert(root, &entry->interval);
}

Test(interval_tree, finds_an_interval_if_and_only_if_one_contains_the_key, .timeout = 600)
{
    struct prng prng;
    prng_init(&prng, 1);
    struct interval *root = NULL;
    uint32_t found_count = 0;
    for (uint32_t step = 0; step < 20000; step++) {
        struct entry *entry = &entries[prng_between(&prng, 0, COUNT - 1)];
        if (entry->is_in) {
            interval_remove(&root, &entry->interval);
        } else {
            insert(&root, entry, &prng);
        }
        entry->is_in = !entry->is_in;
        const uint8_t byte = (uint8_t)prng_next(&prng);
        const struct bytes key = bytes_make(&byte, 1);
        bool is_covered = false;
        for (uint32_t i = 0; i < COUNT; i++) {
            is_covered |= entries[i].is_in && event_filter_has_key(&entries[i].range, key);
        }
        const struct interval *found = interval_find(root, key);
        cr_assert_eq(found != NULL, is_covered, "step %u", step);
        if (found == NULL) continue;
        cr_assert(((const struct entry *)found)->is_in && event_filter_has_key(found->range, key));
        found_count++;
    }
    cr_assert(found_count > 2000 && found_count < 18000);
}
