/* mirror.h - the state of the verb mirror, which mirror.c and mirror_apply.c share.
 *
 *   read --> tree in memory --publish--> generation --reload--> command --prune
 *                ^                           ^                     |
 *   watch -------+                           +---- switch back ----+
 *
 * Role:       Each of the four tasks has its own schedule, and is repeated after its own failures,
 *             so none of them blocks another.
 * Thread:     one.
 */

#ifndef TRILITH_MIRROR_H
#define TRILITH_MIRROR_H

#include "../fleet/reporter.h"
#include "feed.h"
#include "mirror_dir.h"
#include "schedule.h"

/* The last complete state of the prefix that the mirror has seen. */
struct mirror_state {
    uint64_t digest;
    char position[TRILITH_POSITION_BYTES];
    uint64_t permanent_digest; /* the digest without the keys that expire */
    uint64_t permanent_ms;     /* when those other keys were first seen as they are */
    bool is_current;           /* true if the current generation equals the state */
    uint32_t failures_count;   /* how often the mirror has switched back from the state */
    uint64_t retry_ms;         /* the earliest time of the next switch to the state */
};

struct mirror {
    struct cli *cli;
    bool follows;
    struct mirror_dir dir;
    struct feed feed;          /* its tree is valid unless a read is scheduled */
    struct reporter *reporter; /* NULL without --wave */
    struct schedule read, publish, reload, prune;
    uint64_t informed_ms; /* when the last read or watch has ended */

    struct mirror_state state;
    json_t *expiring;       /* the files of the current generation that are known to expire */
    uint64_t unfinished_ms; /* since when the prefix has been half-written, or 0 */
    bool awaits_waves;      /* true if only the lower waves keep the state from being published */
    bool is_admitted;       /* true if they have just admitted it */
    bool owes_command;      /* true if the command must run, whatever the directory has recorded */
    struct strbuf trouble;  /* the error that keeps the files behind, or empty */
};

enum publish_outcome {
    PUBLISH_DONE,
    PUBLISH_HELD, /* the state may be taken later, if it lasts */
    PUBLISH_FAILED,
};

/* Makes the tree's state the current generation, if all rules allow that. Prints any error, and
 * schedules what follows. */
enum publish_outcome mirror_publish(struct mirror *mirror);
/* Brings the plain files and the service to the current generation, or switches back. Returns false
 * after it has printed an error. */
bool mirror_reload(struct mirror *mirror);

/* Prints an error as one line, whatever names it contains, and clears it. Returns false. */
bool mirror_print_error(struct strbuf *error);
/* Prints and clears an error that keeps the files behind, unless `cause` is that of the last. */
void mirror_report_trouble(struct mirror *mirror, struct bytes cause, struct strbuf *error);

#endif
