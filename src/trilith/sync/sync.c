#include "../common/cli.h"
int cli_sync(struct cli *cli)
{
    return cli->args_count;
}
