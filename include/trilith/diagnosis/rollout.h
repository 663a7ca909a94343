/* rollout.h - judges the hosts of prefixes by their keys, for `trilith hosts` and GET /v1/hosts.
 *
 * Role:       The caller adds the hosts' keys in any order, and then has them judged once.
 * Thread:     one for each rollout.
 * Errors:     none. Keys that no mirror has written are ignored.
 */

#ifndef TL_DIAGNOSIS_ROLLOUT_H
#define TL_DIAGNOSIS_ROLLOUT_H

#include <jansson.h>

#include "trilith/diagnosis/host_keys.h"

enum host_state : uint8_t {
    HOST_APPLIED,
    HOST_REJECTED,
    HOST_WAITING, /* for a lower wave */
    HOST_BEHIND,
    HOST_SILENT,
    HOST_STATES_COUNT,
};

extern const char *const host_state_names[HOST_STATES_COUNT];

/* A host owns all that it points to. */
struct host {
    char *prefix, *id;
    struct host_key *keys; /* its keys except for the report, without their ids */
    uint32_t keys_count;
    uint32_t wave;
    /* The texts of its report; NULL for those that are missing or empty. */
    char *name, *directory, *position, *rejection, *trouble;

    /* The results of rollout_judge(). */
    bool is_live;
    enum host_state state;
    struct strbuf reason; /* may be empty */

    uint64_t release; /* the result of rollout_find_releases(); 0 if it is unknown */
};

enum rollout_state : uint8_t {
    ROLLOUT_PENDING,
    ROLLOUT_DELIVERED, /* all live hosts have applied the present state */
    ROLLOUT_REJECTED,
    ROLLOUT_NO_HOSTS, /* no host is live */
    ROLLOUT_STATES_COUNT,
};

extern const char *const rollout_state_names[ROLLOUT_STATES_COUNT];

/* All zeros is a rollout without hosts. */
struct rollout {
    struct host *all; /* owned; sorted by prefix, wave and name once they are judged */
    uint32_t count;
    json_t *indexes; /* owned; each host's index by its prefix and id, until they are judged */

    /* The results of rollout_judge(). */
    enum rollout_state state;
    uint32_t counts[HOST_STATES_COUNT];
    uint32_t live_count;
    struct strbuf hold; /* why a pending rollout cannot go on by itself; empty if it can */
};

/* Adds a key of a host of this prefix. `name` is the part that follows HOSTS_TAG. */
void rollout_add_key(struct rollout *rollout, struct bytes prefix, struct bytes name,
                     struct bytes value);
/* Judges the hosts. `digests` has the digest of the present state of each of their prefixes. */
void rollout_judge(struct rollout *rollout, const json_t *digests);
/* Finds the release that each judged host runs. release_records.h describes `records`. */
void rollout_find_releases(struct rollout *rollout, const json_t *records);
void rollout_clear(struct rollout *rollout);

const char *host_name(const struct host *host);
/* Returns the host as a new object, with the members of `trilith hosts` except for the release. */
json_t *host_json(const struct host *host);
json_t *host_json_with_release(const struct host *host);

#endif
