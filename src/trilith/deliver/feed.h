/* feed.h - keeps a tree equal to one state of a prefix, by reads and a watch.
 *
 * Role:       Within one Raft group, a line of the watch is a whole commit, so the cluster sends
 *             only the changes. Across tablets it is not, so a line only tells that the prefix has
 *             to be read again, at a checkpoint.
 * Errors:     A function prints nothing. The caller clears the response in any case.
 * Thread:     one.
 */

#ifndef TRILITH_FEED_H
#define TRILITH_FEED_H

#include "tree.h"

enum feed_change {
    FEED_UNCHANGED,
    FEED_CHANGED, /* the tree has a newer state */
    FEED_STALE,   /* the tree is invalid until the next read */
};

/* The caller sets the first four fields, and zeroes the others. */
struct feed {
    const struct cli *cli;
    const char *prefix;
    size_t path_bytes_max;
    bool follows;

    struct tree tree;
    char cluster[TRILITH_CLUSTER_BYTES];
    char position[TRILITH_POSITION_BYTES]; /* the tree's position, if the feed follows */
    uint64_t watched_ms;                   /* the time of the last watch's first line, or 0 */
    enum feed_change change;               /* the result of the last watch */
};

/* Reads the whole prefix. After a failure, the tree is invalid. */
enum trilith_status feed_read(struct feed *feed, struct trilith_response *out_response);
/* Watches the prefix until it changes, or until the client is stopped. */
enum trilith_status feed_watch(struct feed *feed, struct trilith_response *out_response);
/* Asks for what the watch has not told of the changed keys: their content types and expiry. */
enum trilith_status feed_complete(struct feed *feed, struct trilith_response *out_response);

#endif
