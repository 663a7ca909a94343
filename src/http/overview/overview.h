/* overview.h - the parts of /v1/overview, /v1/overview/history and /v1/events.
 *
 * Role:       The recorder keeps the figures of the last ten minutes, and the observer turns
 *             changes of the status into notices. The inquirer gets both from all members when a
 *             client asks, and caches the replies. overview.c builds the responses.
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

void recorder_create(struct http_server *server);
void recorder_destroy(struct http_server *server);
/* Adds a sample and the states of the replicas, and clears server->traffic. */
void recorder_sample(struct http_server *server);
/* Adds the state of a replica, unless it equals the previous one. */
void recorder_note_replica(struct http_server *server, const struct node_group_status *status);
/* Returns this node's reply to an inquiry of any kind except INQUIRY_FAULT. */
struct buf *recorder_reply(struct http_server *server, enum inquiry_kind kind, raft_group group);
/* Appends an address as a JSON string, or null if it is NULL or not UTF-8. */
void text_add_address(struct text *text, const char *address);

/* ---- observer.c ---- */

void observer_create(struct http_server *server);
void observer_destroy(struct http_server *server);
/* Compares the node's status with that of the last call, and records the differences. */
void observer_check(struct http_server *server);
/* Calls observer_check() if the node has logged an event, or if a notice is due. */
void observer_on_turn(struct http_server *server);
/* Records an injected fault. The text continues the sentence "Fault injection ...". */
__attribute__((format(printf, 3, 4))) void observer_note_fault(struct http_server *server,
                                                               enum cluster_event_level level,
                                                               const char *format, ...);
const struct cluster_event_ring *observer_events(const struct http_server *server);

/* ---- inquirer.c ---- */

#define ROUND_FRESH_MS 900u /* A client that asks once a second always gets a new round. */
#define ROUND_WAIT_MS 500u

/* A respondent is a member with its last reply. */
struct respondent {
    raft_id id;
    char address[ADDRESS_BYTES_MAX];
    enum inquiry_end end; /* tells how the last inquiry has ended */
    struct buf *reply;    /* is owned, and is the last valid reply or NULL */
    struct bytes samples; /* These two arrays are parts of a report or history in `reply`. */
    struct bytes raft;
    uint64_t replied_ns;
    uint64_t inquiry_id; /* is not 0 while an inquiry is under way */
    uint64_t asked_ns;
    raft_group group; /* is the group that the last inquiry has named */
    bool is_slow;     /* Requests do not wait for the member, because it has just made them wait. */
};

/* A round has the replies of all members to one question, in the order of the members. */
struct round {
    enum inquiry_kind kind;
    raft_group group;
    uint64_t begun_ns; /* is 0 while the round is unused */
    bool is_outdated;
    uint32_t respondents_count;
    struct respondent respondents[RAFT_MEMBERS_MAX];
    /* events_serve() keeps the merged notices here. They are freed when a reply arrives. */
    struct merged_event *merged;
    uint32_t merged_count;
};

/* The round is borrowed until the function returns. */
typedef void (*inquirer_on_round)(struct exchange *exchange, struct round *round,
                                  const void *context);
/* The reply is borrowed, and is not validated. */
typedef void (*inquirer_on_passed)(struct exchange *exchange, const char *address,
                                   enum inquiry_end end, struct bytes reply);

void inquirer_create(struct http_server *server);
void inquirer_destroy(struct http_server *server);
/* Calls on_round, now or later, with a round that is recent. Responds with 429 instead if other
 * clients keep all rounds busy. */
void inquirer_ask(struct exchange *exchange, enum inquiry_kind kind, raft_group group,
                  inquirer_on_round on_round, const void *context);
/* Sends INQUIRY_FAULT to the member with this address, and calls on_passed now or later. Responds
 * with an error instead if there is no such member, or if too many faults are under way. */
void inquirer_pass_fault(struct exchange *exchange, struct bytes address, struct bytes body,
                         inquirer_on_passed on_passed);
/* Makes the next request for reports begin a new round. */
void inquirer_outdate(struct http_server *server);
/* Frees the histories that no client has asked for recently. */
void inquirer_expire(struct http_server *server);
/* Is the on_end of struct inquiry_handlers; the context is the server. */
void inquirer_on_end(void *context, uint64_t id, enum inquiry_end end, struct bytes reply);
bool respondent_is_reachable(const struct respondent *respondent);

/* ---- overview.c: the handlers ---- */

void overview_serve(struct exchange *exchange);
void overview_history_serve(struct exchange *exchange);
void events_serve(struct exchange *exchange);

#endif
