#include "../common/cli.h"
int cli_versions_rollback(struct cli *cli)
{
    return cli->args_count;
}
