/* archiver.h - follows the logs of a cluster, and writes them into segments.
 *
 * Thread:     one.
 */

#ifndef TRILITH_ARCHIVER_H
#define TRILITH_ARCHIVER_H

#include "../common/cli.h"
#include "segment.h"

struct archiver_options {
    const char *dir; /* the directory in which segments wait until the caller has stored them */
    uint64_t interval_ms;
    const struct log_span *end; /* the stored file to continue, or NULL */
    uint64_t timeline;          /* the highest timeline of the stored files */
};

/* Archives until standard output is closed, or until it has printed an error.
 *
 * Each line on standard output is "TIMELINE TIME NAME". The caller stores the segment NAME, and
 * then deletes it from the directory. All writes before the Unix time TIME, in milliseconds, can
 * then be restored. TIME is 0 if the segment has no restore point, and NAME is empty if nothing
 * has changed. */
void archiver_run(struct cli *cli, const struct archiver_options *options);

#endif
