/* raft_names.h - the names of Raft's messages, for the reports of tests. */

#ifndef TL_TESTS_RAFT_NAMES_H
#define TL_TESTS_RAFT_NAMES_H

#include "trilith/wire/raft_message.h"

static inline const char *raft_message_type_name(enum raft_message_type type)
{
    switch (type) {
    case RAFT_PREVOTE:
        return "prevote";
    case RAFT_PREVOTE_REPLY:
        return "prevote_reply";
    case RAFT_VOTE:
        return "vote";
    case RAFT_VOTE_REPLY:
        return "vote_reply";
    case RAFT_APPEND:
        return "append";
    case RAFT_APPEND_REPLY:
        return "append_reply";
    case RAFT_HEARTBEAT:
        return "heartbeat";
    case RAFT_HEARTBEAT_REPLY:
        return "heartbeat_reply";
    case RAFT_READ:
        return "read";
    case RAFT_READ_REPLY:
        return "read_reply";
    case RAFT_TIMEOUT_NOW:
        return "timeout_now";
    }
    return "unknown";
}

#endif
