/* send.h - the steps by which a request or a stream reaches the endpoints.
 *
 * Role:       Each file calls only those that are listed before it here. follow.c comes last, and
 *             is declared in client_internal.h.
 * Thread:     the thread that uses the client.
 */

#ifndef TRILITH_CLIENT_SEND_H
#define TRILITH_CLIENT_SEND_H

#include "../client_state.h"

/* The range of the pause after all endpoints have been tried. */
#define PAUSE_MS_MIN 20u
#define PAUSE_MS_MAX 200u

/* ---- rounds.c ---- */

/* Returns the number of attempts in a round, which reaches every address of every endpoint. */
uint32_t client_round_count(const struct trilith_client *client);
/* Returns whether each endpoint has had at least as many failures as it has addresses to try. */
bool client_have_all_failed(const struct trilith_client *client, const uint32_t *failures);
/* Selects the next endpoint, and the next address of the endpoint that has failed. */
void client_fail_over(struct trilith_client *client);
/* Returns the number of attempts among which the time of a request is divided. */
uint32_t client_shares_count(const struct trilith_client *client);
/* Waits for an endpoint's name like client_names_await(), but not after the client is stopped. */
bool client_await_endpoint(struct trilith_client *client, uint64_t deadline_ms);
/* Records whether TLS failed at the current endpoint. Returns true if it has failed everywhere, and
 * has never worked. Later failures may all come from one node, while the others are down. */
bool client_record_tls(struct trilith_client *client, enum client_verdict verdict);
/* Returns whether to give up on the error "not_enabled" (the feature needs a cluster upgrade).
 * Every endpoint is tried first, because one node may not have applied the upgrade yet. */
bool client_is_not_enabled(const struct trilith_client *client,
                           const struct trilith_response *response, uint32_t tried);
/* Returns whether a failed attempt ends its request because the endpoints lead to another
 * cluster. */
bool client_is_in_other_cluster(struct trilith_client *client, enum client_verdict verdict,
                                struct trilith_response *response);
/* Sleeps for `ms`. Before the first pause, passes the reason to the client's on_waiting. */
void client_pause_after_round(struct trilith_client *client, const struct trilith_response *last,
                              uint32_t ms);

/* ---- transfer.c ---- */

/* Returns true if client->node names the only node that may respond, and another has responded. An
 * error without a node name (from authentication or a proxy) does not count as another node. */
bool client_is_from_other_node(const struct trilith_client *client,
                               const struct trilith_response *response, long http_status);
bool client_has_token(const struct trilith_client *client);
/* Returns the longest idle timeout at a leader, which leaves half of the time for the endpoints. */
uint32_t client_routed_idle_s(const struct trilith_client *client);
/* Sends the request once, to the first address of the target that accepts a connection. */
enum client_verdict client_transfer(struct trilith_client *client, struct target target,
                                    const struct request *request,
                                    struct trilith_response *response);
/* Keeps libcurl from using the connection of the last transfer again. libcurl has no function for
 * that, but a connection whose input has ended is discarded; see block_ended_connection(). */
void client_drop_connection(const struct trilith_client *client);
/* Keeps copies of a process from sharing a session, in which their writes would get in each
 * other's way. A copy from a snapshot has the same pid, but loses its connections. The child of a
 * fork() also gets its own connections; the inherited libcurl handles are not destroyed, because
 * that would end the parent's TLS connections. Returns false if memory is exhausted. */
bool client_detect_copy(struct trilith_client *client);

/* ---- probe.c ---- */

/* Returns whether replicas get TLS, which they do if the current endpoint does. */
bool client_probe_uses_tls(const struct trilith_client *client);
/* Returns whether the node's address has responded since its last failure. Otherwise begins a
 * probe, unless one is running or the address is being avoided. Never waits. */
bool client_probe_is_reachable(struct trilith_client *client, struct client_leader *node);
/* Lets all probes do what is possible without waiting, and records their results. */
void client_probe_advance(struct trilith_client *client);

/* ---- attempt.c ---- */

/* Clears the response, and counts a further attempt in it. */
void client_response_begin(struct trilith_response *response);
/* Extracts the cluster id from the response, and clears the response. The id is "" if the response
 * has none, or if the node has no cluster yet. */
void client_extract_cluster_id(struct trilith_response *response, char out_id[CLUSTER_ID_BYTES]);
/* Sends the request to the current endpoint, once its name is resolved and its cluster is
 * checked. */
enum client_verdict client_attempt(struct trilith_client *client, const struct request *whole,
                                   struct trilith_response *response);

/* ---- run.c ---- */

/* Makes attempts until a response is final, a retry is not allowed, or the timeout has passed. */
enum trilith_status client_run(struct trilith_client *client, struct request *request,
                               struct trilith_response *response);

#endif
