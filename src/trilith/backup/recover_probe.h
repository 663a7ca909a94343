/* recover_probe.h - finds out whether a node, or another recovery, runs at an address.
 *
 * Role:       A recovery responds at its node's address before it probes the other members. So of
 *             two recoveries that run at the same time, at least one notices the other.
 * Thread:     one.
 */

#ifndef TRILITH_RECOVER_PROBE_H
#define TRILITH_RECOVER_PROBE_H

#include "../archive/pipeline.h"
#include "trilith/base/address.h"

/* A process that responds to probes. All zeros is a responder that does not run. */
struct responder {
    struct pipeline pipeline;
    char body[96]; /* the body of its responses, which no other responder has */
};

/* Starts to respond at an address. Returns NULL, or the reason why that is not possible. */
const char *responder_start(struct responder *responder, const struct address *address);
void responder_stop(struct responder *responder);

enum probe_result {
    PROBE_SILENT,
    PROBE_FOREIGN, /* A web server responds that is not a node. */
    PROBE_NODE,
    PROBE_RECOVERY,
};

/* Finds out what runs at HOST:PORT. A response of `own` counts as silence. */
enum probe_result probe_address(const char *address, const struct responder *own);

#endif
