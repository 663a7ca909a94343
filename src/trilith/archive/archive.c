/* archive.c - see archive.h. */

#include "archive.h"

#include <fcntl.h>
#include <sys/mman.h>
#include <unistd.h>

#include "../common/node_config.h"
#include "../common/report.h"
#include "pipeline.h"
#include "trilith/base/alloc.h"

/* Copies the private key into memory. age reads the key for each segment, which a pipe does not
 * allow, and may run as a user who cannot read the file. */
static bool copy_identity(struct cli_archive *options)
{
    static char copy_path[32];
    const char *path = options->identity;
    if (strstr(path, "AGE-SECRET-KEY-") != NULL) /* A message must not repeat the key. */
        return report_error("--identity takes the name of a file, not the key itself");

    int input = strcmp(path, "-") == 0 ? dup(STDIN_FILENO) : open(path, O_RDONLY);
    int copy = input >= 0 ? memfd_create("identity", 0) : -1;
    if (copy < 0 || !stage_copy(input, copy, NULL, NULL)) return report_errno(path);
    (void)close(input);
    (void)snprintf(copy_path, sizeof copy_path, "/dev/fd/%d", copy);
    options->identity = copy_path;
    return true;
}

/* Checks that --config names the file of a node. A command that needs no node would otherwise
 * ignore a backup.conf in that option, and use another destination than the user has meant. */
static bool check_node_config(const char *path)
{
    struct node_config config;
    bool is_valid = node_config_read(path, &config);
    node_config_clear(&config);
    return is_valid || report_error("--config names the file of a node; the settings of the "
                                    "archive are named with --backup-config");
}

bool archive_begin(struct cli *cli, bool is_writing)
{
    struct cli_archive *options = &cli->options->archive;
    cli_protect_process();
    pipeline_prepare();
    if (cli->config_file != NULL && !check_node_config(cli->config_file)) return false;
    if (options->identity != NULL && !copy_identity(options)) return false;
    pipeline_inherit_descriptors();

    cli->settings = xcalloc(1, sizeof *cli->settings);
    return settings_read(cli->settings, options->config_file, is_writing);
}

void archive_end(struct cli *cli)
{
    if (cli->settings != NULL) settings_clear(cli->settings);
    free(TL_TAKE(&cli->settings));
}
