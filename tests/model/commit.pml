/*
 * commit.pml - a model of transactions across tablets and of checkpoints, for spin.
 *
 * check.py lists the instances, and the broken variants that -DBUG_NAME selects.
 *
 * A tablet has one key, whose value is the number of writes to it. It applies a command atomically,
 * as its Raft group does. The results are compared with a sequential model, in which a transaction
 * takes effect at its DECIDE.
 *
 * The network and the timers are modeled as follows:
 * - PREPARE, DECIDE and HOLD are sent at most once. A counter has the copies in flight, and each
 *   copy is lost or applied at any later time. Waiting for a lock is such a delay.
 * - FINISH, RESOLVE, FORGET and RELEASE may be repeated. Once such a command was sent, it can be
 *   applied any number of times, at any later time.
 * - A timer fires at once. Together with the delay of its command, that covers all later times.
 * - A reply arrives at once or never. A later arrival would only delay the receiver's commands.
 *
 * Every step makes progress, so each run ends. No intent, commit record or hold may be left then.
 *
 * Not modeled: the order of waiting commands, the choice between two branches, expiry, the eviction
 * of idempotency records, and the files of a backup.
 */

/* ---- the parameters of the model ---- */

#ifndef TABLETS
#define TABLETS 2 /* the number of tablets (data partitions), at most 3 */
#endif
#ifndef ATTEMPTS
#define ATTEMPTS 1 /* how often a transaction may be tried, including retries */
#endif
#ifndef PUTS
#define PUTS 0 /* the total number of writes outside transactions */
#endif
#ifndef CHECKPOINTS
#define CHECKPOINTS 0
#endif
#ifndef CLOCK_MAX
#define CLOCK_MAX 0 /* the highest start timestamp that a transaction may get */
#endif

/*
 * Request N uses the tablets in the bit set USES_N, and writes those in WRITES_N. With KEYED, all
 * requests have the same idempotency key, so that the second is a client's retry at another node.
 */
#ifndef USES_0
#define USES_0 0
#define WRITES_0 0
#endif
#ifdef USES_1
#define REQUESTS 2
#else
#define REQUESTS 1
#define USES_1 0
#define WRITES_1 0
#endif
#ifndef KEYED
#define KEYED 0
#endif

#define IDS (REQUESTS * ATTEMPTS)
#define BIT(n) (1 << (n))
#define HAS(set, n) (((set) >> (n)) & 1)
#define USES(r) ((r) == 0 -> USES_0 : USES_1)
#define WRITES(r) ((r) == 0 -> WRITES_0 : WRITES_1)
#define HOME(r) (USES(r) >= 4 -> 2 : 1)
#define PARTICIPANTS(r) (USES(r) & ~BIT(HOME(r)))

/* ---- the state variables of the modeled commit protocol ---- */

mtype = { IDLE, PREPARING, DECIDING, RESOLVING, HOLDING, DONE, SUCCEEDED, FAILED };

typedef Tablet {
    byte value;
    byte shared;    /* the set of prepared transactions with a read lock on the key */
    byte exclusive; /* the set of prepared transactions with a write lock on the key */
    byte fence;
    byte hold; /* the id of the checkpoint that pauses this partition's writes, or 0 */
}

typedef Attempt {
    byte start;
    byte prepares[TABLETS]; /* the number of PREPARE commands in flight to each tablet */
    byte decides;           /* the number of requests in flight to decide this transaction */
    byte votes[TABLETS];    /* the value that each participant read when it prepared */
    byte finished;          /* the set of participants that have confirmed the commit */
    bit has_record;         /* whether the deciding partition stores a commit record */
    bit is_resolve_sent;
    bit is_commit_sent;
    bit is_abort_sent;
}

typedef Request {
    mtype phase = IDLE;
    byte attempts; /* how often this transaction has been tried */
    byte id;       /* the id of the transaction's current try; each retry gets a new id */
    byte voted;    /* the set of participants whose votes have arrived */
    bit was_unknown;
    bit is_not_executed; /* whether the client was told that the request was not executed */
    bit is_executed;     /* whether the request has taken effect in the sequential model */
}

typedef Checkpoint {
    mtype phase = IDLE;
    byte holds[TABLETS]; /* the number of commands to pause writes in flight to each partition */
    byte draining;       /* the set of partitions that have paused writes but not yet responded */
    byte drained;        /* the set of partitions that have confirmed pausing their writes */
    byte released;       /* the set of partitions that have confirmed resuming their writes */
    byte position;       /* each partition's value in the checkpoint, packed by POSITION() */
    byte moments[8];     /* the states that the checkpoint may validly capture, as a bit set */
}

Tablet tablets[TABLETS];
Attempt attempts[IDS];
Request requests[REQUESTS];
#if CHECKPOINTS
Checkpoint checkpoints[CHECKPOINTS];
#endif
mtype outcome; /* the result stored under the idempotency key: SUCCEEDED, FAILED or 0 */
byte puts_count;
hidden byte i;

/* ---- the sequential reference model, and the safety properties checked against it ---- */

/* A position packs the values of all tablets into one byte, with two bits for each tablet. */
#define POSITION(t, value) ((value) << 2 * (t))
#define EXPECTED(t) ((sequential >> 2 * (t)) & 3)
byte sequential;

/* These variables are always 0. They put the name of a violation into spin's message. */
hidden byte wrong_value, stale_vote, executed_twice, wrong_response, wrong_checkpoint, left_over;
#define REQUIRE(condition, violation) assert(violation || (condition))

#define IS_EXECUTED(r) (requests[r].is_executed || \
                        KEYED && requests[REQUESTS - 1 - (r)].is_executed)

#if CHECKPOINTS
inline note_moment(c) {
    checkpoints[c].moments[sequential / 8] =
        checkpoints[c].moments[sequential / 8] | BIT(sequential % 8)
}
#endif

/* Atomically increments the values of a set of partitions in the sequential reference model. */
inline write_sequential(set) {
    for (i : 0 .. TABLETS - 1) {
        assert(EXPECTED(i) + HAS(set, i) <= 3); /* Each value is packed into two bits. */
        sequential = sequential + POSITION(i, HAS(set, i))
    }
#if CHECKPOINTS
    for (i : 0 .. CHECKPOINTS - 1) {
        if
        :: checkpoints[i].phase == HOLDING -> note_moment(i)
        :: else
        fi
    }
#endif
    skip /* spin does not allow a d_step to end with a loop. */
}

/* ---- when transaction locks and checkpoints block reads and writes ---- */

#define INTENTS(t) (tablets[t].shared | tablets[t].exclusive)
#define IS_LOCKED(t, is_write) (tablets[t].exclusive || (is_write) && tablets[t].shared)

#ifdef BUG_READ_IGNORES_LOCK
#define CAN_READ(t) true
#else
#define CAN_READ(t) (!IS_LOCKED(t, false))
#endif

#if defined BUG_PUT_IGNORES_SHARED_LOCK
#define CAN_PUT(t) (!IS_LOCKED(t, false) && !tablets[t].hold)
#elif defined BUG_PUT_IGNORES_HOLD
#define CAN_PUT(t) (!IS_LOCKED(t, true))
#else
#define CAN_PUT(t) (!IS_LOCKED(t, true) && !tablets[t].hold)
#endif

#define IS_FREE(r, t) (!IS_LOCKED(t, HAS(WRITES(r), t)))

#ifdef BUG_PREPARE_IGNORES_HOLD
#define CAN_PREPARE(r, t) IS_FREE(r, t)
#else
#define CAN_PREPARE(r, t) (IS_FREE(r, t) && !tablets[t].hold)
#endif

#if defined BUG_DECIDE_IGNORES_HOLD
#define CAN_DECIDE(r, t) IS_FREE(r, t)
#elif defined BUG_DECIDE_IGNORES_LOCK
#define CAN_DECIDE(r, t) (!tablets[t].hold)
#else
#define CAN_DECIDE(r, t) (IS_FREE(r, t) && !tablets[t].hold)
#endif

/* Models reads and writes that involve only one partition. A linearizable read returns a value that
 * was unlocked at some time during the read, so it suffices to check every unlocked value. */
proctype single_tablet(byte t) {
end:
    do
    :: d_step {
        CAN_READ(t) && tablets[t].value != EXPECTED(t) ->
        printf("tablet %d: a read returns %d instead of %d\n", t, tablets[t].value, EXPECTED(t));
        REQUIRE(false, wrong_value)
    }
    :: d_step {
        puts_count < PUTS && CAN_PUT(t) ->
        printf("tablet %d: a plain write\n", t);
        puts_count++;
        tablets[t].value++;
        write_sequential(BIT(t))
    }
    od
}

/* ---- transactions; r is a request, a is one of its attempts, and t is a tablet ---- */

#define IS_WAITING(r, a, state) (requests[r].phase == state && requests[r].id == a)

#ifdef BUG_REPEATED_PREPARE
#define PREPARE_COPIES 2
#else
#define PREPARE_COPIES 1
#endif

#ifdef BUG_REPEATED_DECIDE
#define DECIDE_COPIES 2
#else
#define DECIDE_COPIES 1
#endif

/* A partition refuses to commit transactions that started before its fence, a timestamp. This is
 * the new fence after recovery has declared transaction `a` aborted, so that `a` cannot commit
 * late. */
#if defined BUG_NO_FENCE
#define RAISED_FENCE(a, t) tablets[t].fence
#elif defined BUG_FENCE_FALLS
#define RAISED_FENCE(a, t) (attempts[a].start + 1)
#else
#define RAISED_FENCE(a, t) \
    (tablets[t].fence > attempts[a].start -> tablets[t].fence : attempts[a].start + 1)
#endif

#ifdef BUG_READ_ONLY_IGNORES_FENCE
#define IS_FENCED(r, a, t) (WRITES(r) && attempts[a].start < tablets[t].fence)
#else
#define IS_FENCED(r, a, t) (attempts[a].start < tablets[t].fence)
#endif

#ifdef BUG_EARLY_FORGET
#define CAN_FORGET(r, a) (attempts[a].finished != 0)
#else
#define CAN_FORGET(r, a) (attempts[a].finished == PARTICIPANTS(r))
#endif

#ifdef BUG_RETRY_WITHOUT_KEY
#define CAN_RETRY(r) true
#else
#define CAN_RETRY(r) (KEYED || !requests[r].was_unknown)
#endif

/* Clears a transaction's votes once no step can read them, to reduce spin's state space. */
inline drop_votes(a) {
    for (i : 0 .. TABLETS - 1) {
        attempts[a].votes[i] = (attempts[a].decides -> attempts[a].votes[i] : 0)
    }
}

inline end_request(r) {
    requests[r].phase = DONE;
    requests[r].attempts = 0;
    requests[r].id = 0;
    requests[r].voted = 0;
    requests[r].was_unknown = false
}

inline respond_success(r) {
    printf("request %d: succeeds\n", r);
    REQUIRE(IS_EXECUTED(r), wrong_response);
    end_request(r)
}

inline respond_failure(r) {
    requests[r].is_not_executed = !requests[r].was_unknown;
    printf("request %d: fails, not_executed = %d\n", r, requests[r].is_not_executed);
    REQUIRE(!(requests[r].is_not_executed && requests[r].is_executed), wrong_response);
    end_request(r)
}

inline begin_attempt(r, time) {
#ifdef BUG_UNKNOWN_FORGOTTEN
    requests[r].was_unknown = false;
#endif
#ifdef BUG_REUSED_ID
    requests[r].id = r * ATTEMPTS;
#else
    requests[r].id = r * ATTEMPTS + requests[r].attempts;
#endif
    requests[r].attempts++;
    printf("request %d: begins attempt %d at time %d\n", r, requests[r].id, time);
    attempts[requests[r].id].start = time;
    for (i : 0 .. TABLETS - 1) {
        attempts[requests[r].id].prepares[i] = HAS(PARTICIPANTS(r), i) * PREPARE_COPIES
    }
    requests[r].phase = PREPARING
}

inline abort_attempt(r) {
    printf("request %d: aborts attempt %d\n", r, requests[r].id);
    attempts[requests[r].id].is_abort_sent = true;
    requests[r].voted = 0;
    requests[r].phase = IDLE
}

/* Handles a query for the outcome of a transaction (RESOLVE) that has no commit record: prevents a
 * late commit, and tells the participants to abort. */
inline resolve_as_aborted(a, t) {
    tablets[t].fence = RAISED_FENCE(a, t);
    printf("tablet %d: RESOLVE(%d) returns abort, fence = %d\n", t, a, tablets[t].fence);
    attempts[a].is_abort_sent = true
}

#define CAN_BEGIN(r) \
    (requests[r].phase == IDLE && requests[r].attempts < ATTEMPTS && CAN_RETRY(r))

proctype coordinator(byte r) {
end:
    do
    :: d_step { CAN_BEGIN(r) -> begin_attempt(r, 0) }
#if CLOCK_MAX
    :: d_step { CAN_BEGIN(r) -> begin_attempt(r, CLOCK_MAX) }
#endif
    :: d_step { requests[r].phase == IDLE -> respond_failure(r) }
    :: d_step { /* The coordinator aborts because of a conflict, a checkpoint or a timeout. */
        requests[r].phase == PREPARING ->
        drop_votes(requests[r].id);
        abort_attempt(r)
    }
    :: d_step {
        requests[r].phase == PREPARING && requests[r].voted == PARTICIPANTS(r) ->
        printf("request %d: sends DECIDE(%d)\n", r, requests[r].id);
        attempts[requests[r].id].decides = DECIDE_COPIES;
        requests[r].voted = 0;
        requests[r].phase = DECIDING
    }
    :: d_step {
        requests[r].phase == DECIDING ->
        printf("request %d: the outcome of DECIDE is unknown\n", r);
        requests[r].was_unknown = true;
#ifdef BUG_ABORT_AFTER_UNKNOWN
        abort_attempt(r)
#else
        attempts[requests[r].id].is_resolve_sent = true;
        requests[r].phase = RESOLVING
#endif
    }
    :: d_step {
        requests[r].phase == RESOLVING ->
        if
        :: attempts[requests[r].id].has_record -> respond_success(r)
        :: else ->
            resolve_as_aborted(requests[r].id, HOME(r));
#ifdef BUG_RESOLVE_TRUSTED
            requests[r].was_unknown = false;
#endif
            requests[r].phase = IDLE
        fi
    }
    /* The coordinator's query for the transaction's outcome gets no reply. */
    :: d_step { requests[r].phase == RESOLVING -> requests[r].phase = IDLE }
    :: d_step {
        requests[r].phase != DONE ->
        printf("request %d: the coordinator crashes\n", r);
        if
        :: requests[r].phase == PREPARING -> drop_votes(requests[r].id)
        :: else
        fi;
        end_request(r)
    }
    od
}

inline delete_intent(a, t) {
    tablets[t].shared = tablets[t].shared & ~BIT(a);
    tablets[t].exclusive = tablets[t].exclusive & ~BIT(a)
}

/* Models a two-phase commit participant: partition t prepares, commits or aborts transaction a. */
proctype participant(byte r; byte a; byte t) {
end:
    do
    /* Model a PREPARE message that is lost, or that the participant refuses. */
    :: d_step { attempts[a].prepares[t] -> attempts[a].prepares[t]-- }
    :: d_step {
        /* A PREPARE is applied. The loss of its vote is not modeled separately, because the
         * coordinator may abort even if the vote arrives. */
        attempts[a].prepares[t] && CAN_PREPARE(r, t) ->
        printf("tablet %d: PREPARE(%d)\n", t, a);
        attempts[a].prepares[t]--;
        if
        :: HAS(WRITES(r), t) -> tablets[t].exclusive = tablets[t].exclusive | BIT(a)
        :: else -> tablets[t].shared = tablets[t].shared | BIT(a)
        fi;
#ifndef BUG_NO_INTENT_TIMER
        attempts[a].is_resolve_sent = true;
#endif
        if
        :: IS_WAITING(r, a, PREPARING) ->
            attempts[a].votes[t] = tablets[t].value;
            requests[r].voted = requests[r].voted | BIT(t)
        :: else
        fi
    }
    :: d_step {
        attempts[a].is_commit_sent && (HAS(INTENTS(t), a) || !HAS(attempts[a].finished, t)) ->
        printf("tablet %d: FINISH(%d, commit)\n", t, a);
        tablets[t].value = tablets[t].value + HAS(tablets[t].exclusive, a);
        delete_intent(a, t);
        attempts[a].finished = attempts[a].finished | BIT(t)
    }
    :: d_step {
        attempts[a].is_abort_sent && HAS(INTENTS(t), a) ->
        printf("tablet %d: FINISH(%d, abort)\n", t, a);
        delete_intent(a, t)
    }
    od
}

/* Checks that the transaction has read the state of the sequential model at this moment. */
inline check_reads(r, a, t) {
    REQUIRE(tablets[t].value == EXPECTED(t), wrong_value);
    for (i : 0 .. TABLETS - 1) {
        REQUIRE(!HAS(PARTICIPANTS(r), i) || attempts[a].votes[i] == EXPECTED(i), stale_vote)
    }
}

inline commit(r, a, t) {
    printf("tablet %d: DECIDE(%d) commits\n", t, a);
    REQUIRE(!IS_EXECUTED(r), executed_twice);
    REQUIRE(!requests[r].is_not_executed, wrong_response);
    check_reads(r, a, t);
    requests[r].is_executed = true;
    write_sequential(WRITES(r));
    tablets[t].value = tablets[t].value + HAS(WRITES(r), t);
    attempts[a].has_record = true;
    /* The participants are told to commit, by the coordinator or else by a recovery timer. */
    attempts[a].is_commit_sent = true;
    outcome = (KEYED -> SUCCEEDED : 0)
}

/* Models a transaction's home tablet: the partition that decides and records its outcome. */
proctype home(byte r; byte a; byte t) {
    mtype result;     /* the transaction's outcome, or 0 if no decision was made */
    bit is_committed; /* true if the current step has written a commit record */
end:
    do
    :: atomic { /* Handle the coordinator's request to commit the transaction (DECIDE). */
        attempts[a].decides ->
        if
        :: printf("tablet %d: DECIDE(%d) is lost or refused\n", t, a)
        :: outcome ->
            printf("tablet %d: DECIDE(%d) replays the outcome\n", t, a);
            result = outcome
        :: d_step {
            !outcome && !IS_FENCED(r, a, t) && CAN_DECIDE(r, t) ->
            commit(r, a, t);
            result = SUCCEEDED;
            is_committed = true
        }
        :: d_step {
            !outcome && !IS_FENCED(r, a, t) && CAN_DECIDE(r, t) ->
            printf("tablet %d: DECIDE(%d) finds a failing operation\n", t, a);
            check_reads(r, a, t);
            result = FAILED;
            outcome = (KEYED -> FAILED : 0)
        }
        fi;
        if
        :: skip /* The commit decision never reaches the coordinator. */
        :: d_step {
            IS_WAITING(r, a, DECIDING) ->
            if
            :: is_committed
#ifdef BUG_REPLAY_COMMITS
            :: !is_committed && result == SUCCEEDED -> attempts[a].is_commit_sent = true
#endif
            :: else -> abort_attempt(r)
            fi;
            if
            :: result == SUCCEEDED -> respond_success(r)
            :: result == FAILED -> respond_failure(r)
            :: else
            fi
        }
        fi;
        d_step {
            attempts[a].decides--;
            drop_votes(a);
            result = 0;
            is_committed = false
        }
    }
    :: d_step { /* A query for the outcome aborts a transaction that has no commit record. */
        attempts[a].is_resolve_sent && !attempts[a].has_record &&
            (tablets[t].fence != RAISED_FENCE(a, t) || !attempts[a].is_abort_sent) ->
        resolve_as_aborted(a, t)
    }
    :: d_step {
        attempts[a].has_record && CAN_FORGET(r, a) ->
        printf("tablet %d: FORGET(%d)\n", t, a);
        attempts[a].has_record = false
    }
    od
}

/* ---- checkpoints; checkpoint c has the id c + 1 ---- */

#if CHECKPOINTS

#define ALL_TABLETS (BIT(TABLETS) - 1)

#ifdef BUG_REPEATED_HOLD
#define HOLD_COPIES 2
#else
#define HOLD_COPIES 1
#endif

#ifdef BUG_NO_DRAIN
#define IS_DRAINED(t) true
#else
#define IS_DRAINED(t) (!INTENTS(t))
#endif

#ifdef BUG_EARLY_RELEASE
#define CAN_RELEASE(c, t) HAS(checkpoints[c].drained, t)
#else
#define CAN_RELEASE(c, t) (checkpoints[c].drained == ALL_TABLETS)
#endif

#if defined BUG_NO_VALIDATION
#define FINDS_HOLD(c, t) true
#elif defined BUG_RELEASE_IGNORES_ID
#define FINDS_HOLD(c, t) (tablets[t].hold != 0)
#else
#define FINDS_HOLD(c, t) (tablets[t].hold == c + 1)
#endif

inline end_checkpoint(c) {
    for (i : 0 .. 7) { checkpoints[c].moments[i] = 0 }
    checkpoints[c].draining = 0;
    checkpoints[c].drained = 0;
    checkpoints[c].released = 0;
    checkpoints[c].position = 0;
    checkpoints[c].phase = DONE
}

/* Takes one checkpoint, a consistent cut across all partitions. Checkpoints can overlap, because a
 * deposed leader may continue the checkpoint that it began. */
proctype checkpointer(byte c) {
    d_step {
        for (i : 0 .. TABLETS - 1) { checkpoints[c].holds[i] = HOLD_COPIES }
        note_moment(c);
        checkpoints[c].phase = HOLDING
    }
    d_step { /* End the checkpoint at any time. If it is complete, it must be consistent. */
        REQUIRE(checkpoints[c].released != ALL_TABLETS ||
                HAS(checkpoints[c].moments[checkpoints[c].position / 8],
                    checkpoints[c].position % 8),
                wrong_checkpoint);
        end_checkpoint(c)
    }
}

/* Models how partition t pauses its writes for checkpoint c (HOLD) and resumes them (RELEASE). */
proctype held_tablet(byte c; byte t) {
end:
    do
    /* A checkpoint's command to pause writes (HOLD) is lost or refused. */
    :: d_step { checkpoints[c].holds[t] -> checkpoints[c].holds[t]-- }
    :: d_step {
        checkpoints[c].holds[t] && !tablets[t].hold ->
        printf("tablet %d: HOLD(%d)\n", t, c + 1);
        checkpoints[c].holds[t]--;
        tablets[t].hold = c + 1;
        checkpoints[c].draining = checkpoints[c].draining | (checkpoints[c].phase != DONE) << t
    }
    :: d_step { /* A partition confirms a write pause even if the pause has since ended. */
        HAS(checkpoints[c].draining, t) && IS_DRAINED(t) ->
        printf("tablet %d: responds to HOLD(%d)\n", t, c + 1);
        checkpoints[c].draining = checkpoints[c].draining & ~BIT(t);
        checkpoints[c].drained = checkpoints[c].drained | BIT(t)
    }
    :: d_step {
        CAN_RELEASE(c, t) && !HAS(checkpoints[c].released, t) && FINDS_HOLD(c, t) ->
        printf("tablet %d: RELEASE(%d) returns %d\n", t, c + 1, tablets[t].value);
        tablets[t].hold = 0;
        checkpoints[c].released = checkpoints[c].released | BIT(t);
        checkpoints[c].position = checkpoints[c].position + POSITION(t, tablets[t].value)
    }
#ifndef BUG_NO_HOLD_TIMER
    :: d_step { /* Paused writes resume after a timeout, or a RELEASE whose reply is lost. */
        tablets[t].hold == c + 1 ->
        printf("tablet %d: hold %d ends\n", t, c + 1);
        tablets[t].hold = 0
    }
#endif
    od
}

#endif

init {
    byte n, t;

    atomic {
        for (t : 0 .. TABLETS - 1) {
            run single_tablet(t);
            for (n : 0 .. IDS - 1) {
                if
                :: HAS(PARTICIPANTS(n / ATTEMPTS), t) -> run participant(n / ATTEMPTS, n, t)
                :: t == HOME(n / ATTEMPTS) -> run home(n / ATTEMPTS, n, t)
                :: else
                fi
            }
#if CHECKPOINTS
            for (n : 0 .. CHECKPOINTS - 1) { run held_tablet(n, t) }
#endif
        }
#if CHECKPOINTS
        for (n : 0 .. CHECKPOINTS - 1) { run checkpointer(n) }
#endif
#if USES_0
        for (n : 0 .. REQUESTS - 1) { run coordinator(n) }
#endif
    }
    timeout; /* No other step is possible, so recovery has done all that it can do. */
    d_step {
        for (t : 0 .. TABLETS - 1) { REQUIRE(!INTENTS(t) && !tablets[t].hold, left_over) }
        for (n : 0 .. IDS - 1) { REQUIRE(!attempts[n].has_record, left_over) }
        skip
    }
}
