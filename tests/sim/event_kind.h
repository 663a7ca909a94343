/* event_kind.h - the kinds of events that the simulator schedules in virtual time.
 *
 * Role:       Names each kind, and the meaning of the fields of struct sim_event for it.
 * Thread:     pure.
 */
#ifndef TL_SIM_EVENT_KIND_H
#define TL_SIM_EVENT_KIND_H

enum event_kind {
    EVENT_START, /* starts a node; if `a` is 1, even a node that was switched off */
    EVENT_TURN,
    EVENT_TIMER,      /* a node's timer fires; `a` identifies the timer */
    EVENT_LOG_COMMIT, /* a log commit becomes durable */
    /* Tells a node that the log batch in `data` is done; `a` is the negated error code. */
    EVENT_LOG_DONE,
    EVENT_FLUSH_COMMIT,
    EVENT_FLUSH_DONE, /* tells a node that a flush is done; `a` is the negated error code */
    EVENT_LOG_READ,
    EVENT_PREFETCH, /* runs the prefetch job in `data` */
    EVENT_SNAPSHOT, /* runs the first of a node's queued snapshot jobs */
    EVENT_SNAPSHOT_DONE,
    /* Delivers the network frame in `data`; `a` identifies the connection, and `b` is its kind. */
    EVENT_FRAME,
    EVENT_BOOTSTRAP_ASK,
    EVENT_BOOTSTRAP_REPLY,
    EVENT_STOP_CHECK,
    EVENT_CRASH,
    EVENT_CONNECT, /* tries to connect the machines `a` and `b` */
    /* A node detects that its link to `peer` broke; `a` is the link's generation (which changes
     * with each reconnection), and `b` is its enum peer_class. */
    EVENT_LINK_DOWN,
    EVENT_REFUSED,  /* a node's connection to `peer` is refused; `b` is an enum peer_class */
    EVENT_REQUEST,  /* the client request in `data` reaches its node */
    EVENT_READ_NOW, /* executes the delayed read request in `data` */
    EVENT_REPLY,    /* the response in `data` reaches its client */
    EVENT_CLIENT_NEXT,
    EVENT_CLIENT_REPEAT,  /* a client retries request number `a` */
    EVENT_CLIENT_GIVE_UP, /* a client's request number `a` times out */
    EVENT_FAULT,
    EVENT_HEAL, /* ends network partition number `a` */
    EVENT_OPERATOR,
    EVENT_ROLLBACK, /* continues the `a`-th replacement of a disk by an older copy */
    EVENT_HUNG,     /* checks that a leader whose log commits hang has stepped down */
    EVENT_DEPOSAL,  /* cuts the node `peer` off from the network; `a` is the reason */
    EVENT_MOMENT,   /* injects fault `a` into the node `peer`, if it still runs process `b` */
    EVENT_MOMENT_NEXT,
    EVENT_SPACE, /* ends period number `a` of full file systems */
    EVENT_PAUSE, /* pauses the node `peer` again, just after it has resumed */
    EVENT_ROT,   /* checks that process `a` of the node `peer` has exited after finding damage */
    EVENT_UPGRADE,
    EVENT_WATCHER,      /* runs the next step of the watching client `peer` */
    EVENT_WATCH_RESUME, /* the watching client `peer` resumes its watch number `a` */
    EVENT_CHECKPOINT,   /* the client `peer` requests a checkpoint */
    EVENT_VERSIONS,     /* runs the next step of the client `peer` of versions.c */
    EVENT_OUTAGE,
    EVENT_SURVEY,
    EVENT_STORM_END,
    EVENT_LIVENESS_CHECK,
};

#endif
