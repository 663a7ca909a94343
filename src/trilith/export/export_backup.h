/* export_backup.h - export --backup: exports the keys of a backup, without a cluster. */

#ifndef TRILITH_EXPORT_BACKUP_H
#define TRILITH_EXPORT_BACKUP_H

#include "../common/cli.h"

/* Exports the backup that the first argument names to `path`, and returns the exit code. */
int export_backup(const struct cli *cli, const char *path);

#endif
