/* conf_entry.h - a group's configuration, and its encoding in log entries.
 *
 * Role:       Encoding of configurations (src/wire/FORMAT.md 8): the payload of ENTRY_CONF, which
 *             the log store and a table's state also store. raft.h says how a configuration decides
 *             votes and commitment.
 * Thread:     pure.
 */

#ifndef TL_CONF_ENTRY_H
#define TL_CONF_ENTRY_H

#include "trilith/base/codec.h"
#include "trilith/wire/entry.h"

/* A group's Raft configuration. It is joint while outgoing_count > 0 (Ongaro's thesis, 4.3): votes,
 * commitment, reads and CheckQuorum then need a majority of both `voters` and `outgoing`. A voter
 * that is being demoted is in both `outgoing` and `learners`, and becomes a learner when the group
 * leaves the joint configuration. */
struct raft_conf {
    uint32_t voters_count;
    uint32_t outgoing_count;
    uint32_t learners_count;
    raft_id voters[RAFT_MEMBERS_MAX];
    raft_id outgoing[RAFT_MEMBERS_MAX];
    raft_id learners[CLUSTER_MEMBERS_MAX];
    uint64_t epoch; /* epoch of the placement that defined this configuration; 0 for the genesis */
};

/* Returns whether the configuration is valid: it has a voter, no id 0, no id twice in one of its
 * lists, no learner that is also a voter, and at most CLUSTER_MEMBERS_MAX members in all. */
bool raft_conf_is_valid(const struct raft_conf *conf);

/* Returns a new ENTRY_CONF entry, not sealed. The configuration must be valid. */
struct buf *conf_entry_create(const struct raft_conf *conf);
/* Returns entry 1 of a tablet, not sealed: a configuration that also contains the format version of
 * the genesis. */
struct buf *conf_entry_create_first(const struct raft_conf *conf, uint8_t formats);

/* Decodes the configuration in the payload of an ENTRY_CONF or an ENTRY_GENESIS. Returns TL_OK, or
 * TL_ERR_INVALID for any other bytes. */
enum tl_err conf_payload_decode(struct bytes payload, struct raft_conf *out_conf);

/* Implements entry_formats() for the payload of a genesis or a configuration. */
uint32_t conf_payload_formats(struct bytes payload);

#endif
