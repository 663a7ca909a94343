/* wire_samples.h - one valid value of every kind, which are also the examples of
 * src/wire/FORMAT.md, and the checks that all decoders have in common.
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

/* Every sample is a new buf, the caller's. */
struct buf *sample_entry(void); /* sealed: index 7, term 2, group 1, previous hash zero */
struct buf *sample_raft_message(void);
struct buf *sample_command(void); /* payload only */
struct buf *sample_txn(void);
struct buf *sample_compound_txn(void);
struct buf *sample_txn_result(void);
struct buf *sample_decide(void); /* payload only */
struct buf *sample_votes(void);
struct buf *sample_kv_result(void);
struct buf *sample_row(void);
struct buf *sample_record(void);
struct buf *sample_queue_item(void);
struct buf *sample_group_state(void);
struct buf *sample_genesis(void); /* payload only */
struct buf *sample_conf(void);    /* payload only */
struct buf *sample_bootstrap_message(void);
struct buf *sample_placement(void);
struct buf *sample_genesis_sharded(void); /* payload only */
struct buf *sample_placement_sharded(void);
struct buf *sample_inquiry(void);
struct buf *sample_cluster_event(void);
struct buf *sample_hello(void); /* a frame, as the next ones */
struct buf *sample_raft_batch(void);
struct buf *sample_forward(void);
struct buf *sample_forward_reply(void);
struct buf *sample_disk_state(void);
struct buf *sample_report(void);
struct buf *sample_leader_transfer(void);
struct buf *sample_leader_transfer_reply(void);
struct buf *sample_fetch(void); /* of a row */
struct buf *sample_fetch_page(void);
struct buf *sample_fetch_reply(void); /* with the sample row */
struct buf *sample_snapshot_ack(void);
struct buf *sample_digests(void);
struct buf *sample_snapshot_info(void); /* chunk 0 */
struct buf *sample_snapshot_chunk(void);

/* What the samples are made from. */
struct raft_message sample_raft_message_value(void); /* owns its entries */
struct txn sample_txn_value(void); /* its lists are static, and each call resets them */
extern const struct txn_result sample_txn_result_value;
extern const struct command sample_command_value;
extern const struct kv_result sample_kv_result_value;
extern const struct row_header sample_row_value;
extern const struct record sample_record_value;
extern const struct queue_item sample_queue_item_value;
extern const struct group_state sample_group_state_value;
extern const struct genesis sample_genesis_value;
extern const struct genesis sample_genesis_sharded_value;
/* Two shards of one member each. */
void sample_placement_sharded_value(struct placement *out_placement);
extern const struct raft_conf sample_conf_value; /* joint */

/* Fails the test unless `actual` is the block "example: <name>" of FORMAT.md. */
void assert_is_format_example(const char *name, struct bytes actual);

typedef bool (*accepts_function)(struct bytes source);

/* Asserts that every proper prefix is refused. Each is decoded from an allocation of its own size,
 * so that a sanitizer detects a read past the end. */
void assert_refuses_prefixes(struct bytes good, accepts_function accepts);
/* Asserts that the bytes with one more byte after them are refused. */
void assert_refuses_one_byte_more(struct bytes good, accepts_function accepts);
/* Asserts that the bytes with any one bit flipped are refused: for kinds with a checksum. */
void assert_refuses_bit_flips(struct bytes good, accepts_function accepts);

#endif
