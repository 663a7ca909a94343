/* maintenance.h - checks, repairs and rewrites the tables of this node.
 *
 *   repair.c    a replica with a damaged table asks for a snapshot
 *   recheck.c   a suspect table that no peer replaces returns to service after a check
 *   defrag.c    a replica replaces its table by a compact copy
 *   scrub.c     the background check of tables and logs for damage
 */

#ifndef TL_NODE_MAINTENANCE_H
#define TL_NODE_MAINTENANCE_H

#include "../snapshot/snapshot.h"

/* ---- defrag.c ---- */
/* Begins the rewrite of a table that is mostly free pages, when no other replica is rewritten. */
void node_defrag_plan(struct node *node);
uint64_t node_defrag_deadline(const struct node *node);
/* Returns whether the group's table has been copied for so long that the replica should not lead.
 * A leader's writes would wait while it applies the entries of that time again. */
bool node_defrag_is_slow(const struct node_group *group);

/* ---- repair.c ---- */
void node_repairs_step(struct node *node);
uint64_t node_repairs_deadline(const struct node *node);
enum tl_err node_on_repair(struct node *node, raft_id peer, struct bytes payload);
/* Forgets the progress of a repair after the table was replaced, unless that is still damaged. */
void node_repair_reset(struct node_group *group);

/* ---- recheck.c ---- */
/* Begins the check of a damaged replica's table, if the table is only suspect and no peer has
 * replaced it in time. */
void node_recheck_step(struct node_group *group);
void node_recheck_done(struct node *node, enum tl_err err, const struct tl_fault *fault);
/* Deletes the marker of a suspect table that matches its log, and in which the job has found no
 * damage. Fails if the job's result is inconclusive. */
enum tl_err node_recheck_unmark(struct node_group *group, const struct node_snapshot_job *job,
                                struct tl_fault *out_fault);
void node_recheck_close(struct node *node);

/* ---- scrub.c ---- */
/* Logs and counts what a successful check has found on the disk. */
void node_scrub_report_disk(struct node *node, const struct node_snapshot_job *job);
/* Schedules the first scrub, and verifies the small tables of a node that has recovered its groups.
 * Returns an error if the table of group 0 is damaged, or if a table cannot be read. */
enum tl_err node_scrub_open(struct node *node, struct tl_fault *out_fault);
void node_scrub_step(struct node *node);
uint64_t node_scrub_deadline(const struct node *node);
void node_scrub_done(struct node *node, enum tl_err err, const struct tl_fault *fault);
bool node_scrub_is_using(const struct node_group *group);

#endif
