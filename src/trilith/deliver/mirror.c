#include "../common/cli.h"
int cli_mirror(struct cli *cli)
{
    return cli->args_count;
}
