/* overview.h - the parts of /v1/overview, /v1/overview/history and /v1/events.
 *
 * Role:       The recorder keeps the statistics of the last ten minutes, and the observer turns
 *             changes of the status into cluster events. The inquirer gets both from all members
 *             when a client asks, and caches the replies. overview.c builds the responses.
 * Thread:     the loop thread.
 */

#ifndef TL_HTTP_OVERVIEW_H
#define TL_HTTP_OVERVIEW_H

#include "cluster_events.h"
#include "../status/status.h"
#include "trilith/net/inquiries.h"

/* ---- recorder.c ---- */

#define SAMPLE_INTERVAL_MS 1000u
#define SAMPLES_MAX 600u
#define REPORT_SAMPLES_COUNT 5u
#define LARGE_HISTORY_SAMPLES_COUNT 120u /* the samples in a history of a large cluster */

void recorder_create(struct http_server *server);
void recorder_destroy(struct http_server *server);
/* Records a sample of this node's statistics and the states of its replicas, and clears
 * server->traffic. */
void recorder_sample(struct http_server *server);
/* Records the state of a replica, unless it equals the previous state. */
void recorder_add_replica(struct http_server *server, const struct node_group_status *status);
/* Returns this node's reply to an inquiry for its report, history, events or uses of tokens. In a
 * large cluster a report is brief, unless `is_own` says that it is for this node's own round. */
struct buf *recorder_reply(struct http_server *server, enum inquiry_kind kind, raft_group group,
                           bool is_own);
/* Appends an address as a JSON string, or null if it is NULL or not UTF-8. */
void text_add_address(struct text *text, const char *name, const char *address);

/* ---- observer.c ---- */

void observer_create(struct http_server *server);
void observer_destroy(struct http_server *server);
/* Compares the node's status with its status at the previous call, and records the differences as
 * cluster events. */
void observer_check(struct http_server *server);
/* Calls observer_check() if the node has logged an event, or if a batch of changes is due. */
void observer_on_turn(struct http_server *server);
/* Begins to write new events to the data directory. */
void observer_save(struct http_server *server);
/* Records that this node or another member has begun a planned stop. */
void observer_record_stop(struct http_server *server, raft_id id);
/* Returns whether the member has announced a planned stop, and has not returned since. */
bool observer_is_stopped(const struct http_server *server, raft_id id);
/* Records an injected fault. The text continues the sentence "Fault injection ...". */
[[gnu::format(printf, 3, 4)]] void observer_record_fault(struct http_server *server,
                                                         enum cluster_event_level level,
                                                         const char *format, ...);
const struct cluster_event_ring *observer_events(const struct http_server *server);

/* ---- use_keeper.c ---- */

/* Loads server->uses from the data directory. Waits for the disk. */
void use_keeper_open(struct http_server *server);
/* Forgets removed tokens, and saves the uses from time to time. It is called with each sample. */
void use_keeper_sample(struct http_server *server);
/* Returns this node's reply to INQUIRY_TOKEN_USES. */
struct buf *use_keeper_reply(struct http_server *server);
/* Saves and frees the uses. Waits for the disk. */
void use_keeper_close(struct http_server *server);

/* ---- inquirer.c ---- */

/* Below one second, so that a client that polls every second always gets new replies. */
#define ROUND_FRESH_MS 900u
/* A round stays fresh for another second for each further RAFT_MEMBERS_MAX members, up to this
 * limit. The samples of a report must cover the time between two rounds. */
#define ROUND_FRESH_MS_MAX 2900u
#define ROUND_WAIT_MS 500u
/* The inquiries of a round that may be in flight, without those older than ROUND_BATCH_WAIT_MS. */
#define ROUND_BATCH_MAX RAFT_MEMBERS_MAX
#define ROUND_BATCH_WAIT_MS 200u

/* A member of the cluster, and its last reply to an inquiry. */
struct respondent {
    raft_id id;
    char address[ADDRESS_BYTES_MAX];
    uint32_t formats;     /* a format version that the member is known to support, or 0 */
    enum inquiry_end end; /* the outcome of the last inquiry */
    struct buf *reply;    /* owned; the last valid reply, or NULL */
    /* The JSON arrays "samples" and "raft" of a report or history; both point into `reply`. */
    struct bytes samples;
    struct bytes raft;
    /* Owned; the parsed `reply` of a round of reports, or NULL until a request needs it. */
    struct json_t *report;
    uint64_t replied_ns;
    uint64_t inquiry_id; /* the id of the inquiry in flight, or 0 */
    uint64_t asked_ns;
    bool is_queued;   /* true until the member has been asked in this round */
    raft_group group; /* the group that the last inquiry asked about */
    bool is_slow; /* true if the last inquiry was slow; requests then do not wait for this member */
};

/* The replies of all members to one inquiry, in the order of the members. */
struct round {
    enum inquiry_kind kind;
    raft_group group;
    uint64_t begun_ns; /* when the round began; 0 if it is unused */
    bool is_outdated;
    uint32_t respondents_count;
    struct respondent respondents[CLUSTER_MEMBERS_MAX];
    /* The merged events, cached by events_serve(); owned, and freed when a new reply arrives. */
    struct merged_event *merged;
    uint32_t merged_count;
};

/* Receives the replies of the members. The round is borrowed until the callback returns. */
typedef void (*inquirer_on_round)(struct exchange *exchange, struct round *round,
                                  const void *context);
/* Receives a member's reply to a forwarded fault. The reply is borrowed, and has not been
 * validated. */
typedef void (*inquirer_on_passed)(struct exchange *exchange, const char *address,
                                   enum inquiry_end end, struct bytes reply);

void inquirer_create(struct http_server *server);
void inquirer_destroy(struct http_server *server);
/* Calls on_round, now or later, with recent replies of all members to the inquiry. The reports of
 * reachable members are then parsed. Responds with 429 instead if other clients keep all rounds
 * busy. */
void inquirer_ask(struct exchange *exchange, enum inquiry_kind kind, raft_group group,
                  inquirer_on_round on_round, const void *context);
/* Sends INQUIRY_FAULT to the member with this address, and calls on_passed now or later. Responds
 * with an error instead if there is no such member, or if too many faults are under way. */
void inquirer_pass_fault(struct exchange *exchange, struct bytes address, struct bytes body,
                         inquirer_on_passed on_passed);
/* Sends INQUIRY_STOPPING to the members that understand it, and does not wait for replies. */
void inquirer_announce_stop(struct http_server *server);
/* Makes the next request for reports begin a new round. */
void inquirer_outdate(struct http_server *server);
/* Frees the cached histories and parsed reports that no client has asked for recently. */
void inquirer_expire(struct http_server *server);
/* Handles the end of an inquiry. This is inquiry_handlers.on_end, and `context` is the server. */
void inquirer_on_end(void *context, uint64_t id, enum inquiry_end end, struct bytes reply);
bool respondent_is_reachable(const struct round *round, const struct respondent *respondent);

/* ---- overview.c: the handlers ---- */

void overview_serve(struct exchange *exchange);
void overview_history_serve(struct exchange *exchange);
void events_serve(struct exchange *exchange);

#endif
