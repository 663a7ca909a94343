/* export_versions.h - `export --versions`: writes a past state from the lasting versions. */

#ifndef TRILITH_EXPORT_VERSIONS_H
#define TRILITH_EXPORT_VERSIONS_H

#include "../common/cli.h"

/* Writes the state that the options name to the file, and returns an exit code. */
int export_versions(struct cli *cli, const char *path);

#endif
