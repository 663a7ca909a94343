/* foreign_reader.c - see foreign_reader.h. */

#include "foreign_reader.h"

#include <lmdb.h>
#include <signal.h>
#include <sys/prctl.h>
#include <sys/wait.h>
#include <unistd.h>

#include "trilith/base/assert.h"

static void begin_transactions(const char *dir, uint32_t count)
{
    MDB_env *env;
    TL_ASSERT(mdb_env_create(&env) == MDB_SUCCESS);
    TL_ASSERT(mdb_env_open(env, dir, MDB_RDONLY | MDB_NOTLS, 0) == MDB_SUCCESS);
    for (uint32_t i = 0; i < count; i++) {
        MDB_txn *txn;
        int rc = mdb_txn_begin(env, NULL, MDB_RDONLY, &txn);
        if (rc == MDB_READERS_FULL) break;
        TL_ASSERT(rc == MDB_SUCCESS);
    }
}

pid_t foreign_reader_start(const char *dir, uint32_t count)
{
    pid_t pid = fork();
    TL_ASSERT(pid >= 0);
    if (pid == 0) {
        (void)prctl(PR_SET_PDEATHSIG, SIGKILL); /* a failed test leaves no process behind */
        begin_transactions(dir, count);
        for (;;) (void)raise(SIGSTOP);
    }

    int status;
    TL_ASSERT(waitpid(pid, &status, WUNTRACED) == pid && WIFSTOPPED(status));
    return pid;
}

void foreign_reader_kill(pid_t pid)
{
    TL_ASSERT(kill(pid, SIGKILL) == 0 && waitpid(pid, NULL, 0) == pid);
}
