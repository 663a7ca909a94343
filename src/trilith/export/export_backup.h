/* export_backup.h - exports the keys of a source other than the running cluster. */

#ifndef TRILITH_EXPORT_BACKUP_H
#define TRILITH_EXPORT_BACKUP_H

#include "../source/source.h"

/* Exports the source's backup to `path`, and returns the exit code. */
int export_backup(struct cli *cli, struct source *source, const char *path);

#endif
