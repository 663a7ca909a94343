/* job_state.h - the state of the rule that ends long jobs (snapshot/long_job.c). */

#ifndef TL_NODE_JOB_STATE_H
#define TL_NODE_JOB_STATE_H

#include "trilith/node/status.h"

struct long_job {
    enum node_job_kind kind;
    raft_group group;
    uint64_t progress_ns; /* when the job last made progress */
    bool has_spool;       /* true once a temporary file has replaced the read transaction */
    const char *verdict;  /* the reason why the owner has to end the job, or NULL */
    enum tl_err error;    /* with a verdict: TL_ERR_NO_SPACE or TL_ERR_TIMEOUT */

    /* The remaining fields describe the files when the job began. */
    uint64_t table_number;
    uint64_t table_file_bytes;
    uint64_t log_file_bytes;
    uint64_t log_used_bytes;
    uint64_t free_bytes;
};

struct aborted_job {
    const char *reason; /* the job's verdict, or NULL */
    raft_group group;
    uint64_t time_ns;
};

#endif
