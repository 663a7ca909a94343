/* hosts.h - the hosts of a prefix and of all prefixes within it, judged by the present states.
 *
 * Role:       No read needs a checkpoint. The hosts of each prefix are read as one state.
 * Errors:     A function prints nothing, and leaves the reason in the response of `hosts`.
 * Thread:     one.
 */

#ifndef TRILITH_HOSTS_H
#define TRILITH_HOSTS_H

#include "../common/cli.h"
#include "trilith/diagnosis/rollout.h"

/* The caller sets the first two fields, and zeroes the others. */
struct hosts {
    const struct cli *cli;
    const char *prefix;
    struct rollout rollout;
    json_t *digests; /* the digest of each prefix's present state, when it was last read */
    struct trilith_response response;
};

/* Reads and judges the hosts again. A prefix's own keys are read only when it is first found. */
enum trilith_status hosts_read(struct hosts *hosts);
/* Reads the keys of all those prefixes again, and tells whether the hosts need a new judgement. */
enum trilith_status hosts_refresh(struct hosts *hosts, bool *out_has_changed);
void hosts_clear(struct hosts *hosts);

#endif
