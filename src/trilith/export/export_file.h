/* export_file.h - writes the file of an export, whose keys come from a cluster or from a backup.
 *
 * Role:       Each key is one line of JSON. The last line has the number of keys, and is written
 *             only after the source has been read to its end, so a truncated file is detected.
 *             In a regular file, that line also names the cluster.
 * Errors:     A function that fails has printed the reason on standard error.
 * Thread:     one.
 */

#ifndef TRILITH_EXPORT_FILE_H
#define TRILITH_EXPORT_FILE_H

#include "../common/cli.h"
#include "../common/output_file.h"

/* The caller sets the first three fields, and opens `output`. */
struct export_file {
    const struct cli *cli;
    uint32_t tablets_count;
    char cluster_id[CLI_ID_BYTES]; /* the cluster that the keys come from */
    struct output_file output;
    uint32_t missing; /* bit n is set if keys of tablet n may be missing */
    bool has_failed;  /* true after a failed write */
    uint64_t keys_count;
    uint64_t leased_count;      /* the exported keys that have a lease */
    uint64_t bookkeeping_count; /* the records of releases and reports of hosts that are left out */
};

/* Writes an item without its revision, version and lease, which are meaningless
 * in another cluster. A key with a lease keeps its `ttl`. The bookkeeping of releases refers to
 * revisions, so it is left out unless --prefix asks for it. Returns false if a write has failed. */
bool export_file_add(struct export_file *file, const struct trilith_item *item);

/* Completes the file and prints a summary if the source's exit code is TRILITH_OK, and otherwise
 * discards the file. Returns the exit code of the export. */
int export_file_end(struct export_file *file, int code);

/* Tells the user that an export or an import has left out keys of the bookkeeping, if it has. */
void export_note_bookkeeping(uint64_t count);

#endif
