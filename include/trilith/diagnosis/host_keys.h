/* host_keys.h - the keys with which the hosts of a prefix report, and the rule of the waves.
 *
 * Role:       A host has up to three ordinary keys, which it changes in one transaction:
 *
 *                 .trilith/hosts/PREFIX{.hosts}live-WAVE-DIGEST:ID      the state that it runs
 *                 .trilith/hosts/PREFIX{.hosts}rejected-WAVE-DIGEST:ID  a state that it has refused
 *                 .trilith/hosts/PREFIX{.hosts}report:ID                the details, as JSON
 *
 *             All that the waves depend on precedes the colon. A listing with that delimiter thus
 *             has one item for all hosts that agree, and costs the same for any number of hosts.
 *             The tag keeps the keys in one tablet, so that one state of them needs no checkpoint.
 *             No prefix with hosts may contain the tag, so it also ends PREFIX unambiguously.
 * Thread:     pure.
 */

#ifndef TL_DIAGNOSIS_HOST_KEYS_H
#define TL_DIAGNOSIS_HOST_KEYS_H

#include "trilith/base/strbuf.h"
#include "trilith/wire/token.h"

#define HOSTS_TAG "{.hosts}"
#define HOSTS_DELIMITER ":"

constexpr uint32_t WAVES_MAX = 99;

#define PREFIX_MARKER ".trilith-sync"  /* the last part of a marker's key */
#define PREFIX_UNFINISHED "unfinished" /* the value with which a sync in steps leaves it */

/* Returns whether a name is that of the prefix's marker, or of the marker of a longer prefix. */
bool prefix_is_marker(struct bytes name);
/* Returns whether a key is a marker that shows a half-written state. */
bool prefix_is_unfinished(struct bytes name, struct bytes value);

/* The digest of a state is STATE_DIGEST_EMPTY plus the terms of all its keys except the markers. */
constexpr uint64_t STATE_DIGEST_NONE = 0;
constexpr uint64_t STATE_DIGEST_EMPTY = 1;
uint64_t state_digest_term(struct bytes name, uint64_t revision);

enum host_key_kind { HOST_KEY_LIVE, HOST_KEY_REJECTED, HOST_KEY_REPORT, HOST_KEY_KINDS_COUNT };

struct host_key {
    enum host_key_kind kind;
    uint32_t wave;   /* unused for a report */
    uint64_t digest; /* unused for a report */
    struct bytes id; /* borrowed; empty for a folder of a listing */
};

/* Appends the text with which all keys of a prefix's hosts begin. */
void host_keys_add_base(const char *prefix, struct strbuf *out);
/* Appends the rest of a key. */
void host_key_add(const struct host_key *key, struct strbuf *out);
/* Parses that rest. Returns false if no mirror has written such a key. */
bool host_key_parse(struct bytes name, struct host_key *out_key);

/* What the hosts of each wave have done with one state. All zeros stands for no hosts. */
struct waves {
    struct {
        bool has_applied; /* true if a live host runs the state */
        bool has_pending; /* true if a live host does not */
        bool has_rejected;
    } all[WAVES_MAX + 1];
};

/* Counts a key for the state with this digest. */
void waves_add(struct waves *waves, const struct host_key *key, uint64_t digest);
/* Returns whether a host of this wave may take the state, and otherwise appends the reason. */
bool waves_admit(const struct waves *waves, uint32_t wave, bool has_files,
                 struct strbuf *out_reason);

#endif
