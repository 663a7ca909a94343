/* wire_samples.h - a valid sample of each encoded message and record, and checks for all decoders.
 * The samples are also the examples in src/wire/FORMAT.md.
 *
 * Thread:     pure.
 */

#ifndef TL_WIRE_SAMPLES_H
#define TL_WIRE_SAMPLES_H

#include "trilith/wire/attempt.h"
#include "trilith/wire/conf_entry.h"
#include "trilith/wire/digest_report.h"
#include "trilith/wire/fetch.h"
#include "trilith/wire/frame.h"
#include "trilith/wire/placement.h"
#include "trilith/wire/raft_message.h"
#include "trilith/wire/snapshot_chunk.h"
#include "trilith/wire/txn.h"

/* Each sample function returns a new buffer, which the caller must release. */
/* Returns log entry 7 of group 1, with term 2 and a previous hash of zero. */
struct buf *sample_entry(void);
struct buf *sample_raft_message(void);
struct buf *sample_authored_command(void);
struct buf *sample_command(void); /* Returns a command without its log entry header. */
struct buf *sample_txn(void);
struct buf *sample_compound_txn(void);
struct buf *sample_txn_result(void);
/* Returns the command that decides a two-phase commit, without its log entry header. */
struct buf *sample_decide(void);
struct buf *sample_votes(void);
struct buf *sample_kv_result(void);
struct buf *sample_row(void);
struct buf *sample_record(void);
struct buf *sample_queue_item(void);
struct buf *sample_group_state(void);
/* Returns a cluster's founding record (genesis) without its log entry header. */
struct buf *sample_genesis(void);
struct buf *sample_conf(void); /* Returns a Raft configuration without its log entry header. */
struct buf *sample_bootstrap_message(void);
struct buf *sample_placement(void);
/* Returns a sharded cluster's founding record (genesis) without its log entry header. */
struct buf *sample_genesis_sharded(void);
struct buf *sample_placement_sharded(void);
struct buf *sample_inquiry(void);
struct buf *sample_cluster_event(void);
/* Returns a complete hello frame. The samples of other peer messages also include the frame
 * header. */
struct buf *sample_hello(void);
struct buf *sample_raft_batch(void);
struct buf *sample_forward(void);
struct buf *sample_forward_reply(void);
struct buf *sample_disk_state(void);
struct buf *sample_report(void);
struct buf *sample_leader_transfer(void);
struct buf *sample_leader_transfer_reply(void);
struct buf *sample_fetch(void); /* Returns a request to fetch a single row. */
struct buf *sample_fetch_page(void);
struct buf *sample_fetch_reply(void); /* Returns a fetch reply that contains the sample row. */
struct buf *sample_snapshot_ack(void);
struct buf *sample_digests(void);
/* Returns chunk 0 of a snapshot, which describes the snapshot. */
struct buf *sample_snapshot_info(void);
struct buf *sample_snapshot_chunk(void);

/* The following are the decoded values from which the encoded samples are built. */
/* The caller must release the log entries of the returned Raft message. */
struct raft_message sample_raft_message_value(void);
/* Returns the sample transaction. Its lists are static, and each call resets them. */
struct txn sample_txn_value(void);
extern const struct txn_result sample_txn_result_value;
extern const struct command sample_command_value;
extern const struct kv_result sample_kv_result_value;
extern const struct row_header sample_row_value;
extern const struct record sample_record_value;
extern const struct queue_item sample_queue_item_value;
extern const struct group_state sample_group_state_value;
extern const struct genesis sample_genesis_value;
extern const struct genesis sample_genesis_sharded_value;
/* Fills in a sample assignment of replicas to members, with two shards of one member each. */
void sample_placement_sharded_value(struct placement *out_placement);
extern const struct raft_conf sample_conf_value; /* a sample joint Raft configuration */

/* Fails the test unless `actual` is the block "example: <name>" of FORMAT.md. */
void assert_is_format_example(const char *name, struct bytes actual);

typedef bool (*accepts_function)(struct bytes source);

/* Asserts that a decoder refuses every truncation of a valid encoding. Each input has an exactly
 * sized buffer, so that sanitizers detect reads past the end. */
void assert_refuses_prefixes(struct bytes good, accepts_function accepts);
/* Asserts that a decoder refuses a valid encoding followed by an extra byte. */
void assert_refuses_one_byte_more(struct bytes good, accepts_function accepts);
/* Asserts that a decoder refuses every single-bit change of a checksummed encoding. */
void assert_refuses_bit_flips(struct bytes good, accepts_function accepts);

#endif
