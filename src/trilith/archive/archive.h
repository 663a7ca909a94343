/* archive.h - prepares a command that uses the archive.
 *
 * Role:       The archive is everything at BACKUP_DESTINATION: the scheduled backups, and the log
 *             that `archive follow` stores. Only a command that uses the archive reads backup.conf.
 * Thread:     one.
 */

#ifndef TRILITH_ARCHIVE_H
#define TRILITH_ARCHIVE_H

#include "../common/cli.h"
#include "settings.h"

/* Protects the process, reads the settings and keys into cli->settings, and prepares pipelines. It
 * is called before cli_open(), because the settings may name the endpoints and credentials. Returns
 * false after it has printed an error. The caller calls archive_end() in both cases. */
bool archive_begin(struct cli *cli, bool is_writing);
void archive_end(struct cli *cli); /* does nothing without archive_begin() */

#endif
