/* history_reader.h - reads all changes of a key or a range that the nodes still have.
 *
 * Role:       Watches from the oldest revisions that the members report, and ends at the present.
 * Thread:     one.
 */

#ifndef TRILITH_HISTORY_READER_H
#define TRILITH_HISTORY_READER_H

#include "../common/cli.h"
#include "trilith/diagnosis/position.h"
#include "trilith/base/strbuf.h"
#include "trilith/wire/tablet.h"

/* A parsed position. It has one part for each tablet, or a single part for one key and in a cluster
 * without shards. */
struct history_reader {
    struct cli *cli;
    struct bytes key; /* the key to read; its data is NULL for the range of the options */
    /* The key's last change, at which the reader ends, or 0 if that is not known. */
    uint64_t last_revision;
    /* The callback for the events of one revision, which have their previous values. */
    void (*on_events)(void *context, uint32_t part, const struct json_t *events);
    void *context;
    /* These fields are results. No change after `oldest` and up to `reached` was skipped. */
    uint64_t oldest[TABLETS_COUNT];
    struct position reached;
    uint32_t trimmed; /* bit n is set if part n has had revisions that were not read */
};

/* Reads the history, and returns an exit code after printing any error. */
int history_reader_run(struct history_reader *reader);

#endif
