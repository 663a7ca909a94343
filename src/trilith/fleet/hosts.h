/* hosts.h - the hosts of a prefix and of all prefixes within it, judged by the present states.
 *
 * Role:       No read needs a checkpoint. The hosts of each prefix are read as one state.
 * Errors:     A function prints nothing, and leaves the reason in the response of `hosts`.
 * Thread:     one.
 */

#ifndef TRILITH_HOSTS_H
#define TRILITH_HOSTS_H

#include <jansson.h>

#include "../common/cli.h"
#include "trilith/base/strbuf.h"

enum host_state {
    HOST_APPLIED,
    HOST_REJECTED,
    HOST_WAITING, /* for a lower wave */
    HOST_BEHIND,
    HOST_SILENT,
    HOST_STATES_COUNT,
};

extern const char *const host_state_names[HOST_STATES_COUNT];

struct host {
    const char *prefix; /* borrowed from the digests */
    char *id;           /* owned */
    json_t *report;     /* owned; NULL if it is missing or malformed */
    uint32_t wave;
    bool is_live;
    enum host_state state;
    struct strbuf reason; /* may be empty */
};

/* The caller sets the first two fields, and zeroes the others. */
struct hosts {
    const struct cli *cli;
    const char *prefix;
    struct host *all; /* sorted by prefix, wave and name */
    uint32_t count;
    uint32_t counts[HOST_STATES_COUNT];
    json_t *digests; /* the digest of each prefix's present state, when it was last read */
    struct trilith_response response;
};

/* Reads and judges the hosts again. A prefix's own keys are read only when it is first found. */
enum trilith_status hosts_read(struct hosts *hosts);
/* Reads the keys of all those prefixes again, and tells whether the hosts need a new judgement. */
enum trilith_status hosts_refresh(struct hosts *hosts, bool *out_has_changed);
void hosts_clear(struct hosts *hosts);

const char *host_name(const struct host *host);
/* Returns the host as a new object, with the members of `trilith hosts` except for the release. */
json_t *host_json(const struct host *host);

#endif
