#include "../common/cli.h"
int cli_du(struct cli *cli)
{
    return cli->args_count;
}
