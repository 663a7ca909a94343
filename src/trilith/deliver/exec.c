#include "../common/cli.h"
int cli_exec(struct cli *cli)
{
    return cli->args_count;
}
