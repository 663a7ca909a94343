/* export_etcd.h - export --format etcd: writes a snapshot that etcd can restore.
 *
 * Thread:     one.
 */

#ifndef TRILITH_EXPORT_ETCD_H
#define TRILITH_EXPORT_ETCD_H

#include "../source/source.h"

/* Writes the keys and leases of a source without shards to `path`, and returns the exit code.
 *
 * The export of the running cluster or of etcd fails if that source changes meanwhile. Clients may
 * have seen later revisions than any other source has, so its revision is raised as in a restore.
 * That includes an etcd in which leases have ended during the copy, or whose changes are allowed.
 */
int export_etcd(struct cli *cli, struct source *source, const char *path);

#endif
