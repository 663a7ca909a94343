/* renewals.c - lets the renewals of leases and expiring keys share log commits.
 *
 * A log commit writes several pages, however small its entries are. A leader therefore leaves
 * renewals in their groups' queues for a moment, and then proposes all of them in one pass. One
 * such period is a "round". A renewal is stamped when it is proposed, and gets its response after
 * its commit, so the wait cannot make anything expire early. Any other write of the group takes the
 * waiting renewals along, so that it is not delayed and the order of the writes is kept.
 *
 * A client that renews many leases one after another pays each wait with all its later leases. The
 * leader cannot recognize such a client, which may use any connection to any node. Two rules
 * protect it:
 *
 *   - A renewal waits only while the lease's age, the time since its last renewal, is near a third
 *     of the TTL, which is when clients renew. Each wait makes the client's later leases older, so
 *     all its waits together cannot exceed the width of that window. Half of the TTL as the only
 *     limit would not do: a client that begins with new leases would lose that half, and its pause
 *     before the next cycle would take most of the rest.
 *   - After a round in which a renewal has waited alone, a growing number of renewals do not wait.
 */

#include "requests.h"

#define WAIT_US_MAX 250000ull
#define TTL_SHARE 25u    /* a renewal waits for at most 1/25 of its TTL */
#define TIMEOUT_SHARE 8u /* a renewal waits for at most 1/8 of its request's timeout */
/* The window extends to either side of a third of the TTL by a sixth of the shortest TTL in use,
 * because a client may renew leases with short TTLs after those with long TTLs. */
#define WINDOW_US_MAX 2000000ull
#define TTL_IN_USE_NS 60000000000ull
/* The number of renewals that ends a round, so that the reserved places do not run out. */
#define WAITING_MAX (NODE_RENEWALS_MAX / 4)
#define LIST_LEASES_MAX 64u /* the most leases of a command that waits */
#define EXEMPT_FACTOR 8u
#define EXEMPT_MAX 512u

/* ---- how long a renewal may wait ---- */

void node_renewals_note_ttl(struct node *node, uint64_t ttl_s)
{
    struct node_renewals *renewals = &node->requests.renewals;
    if (ttl_s > renewals->shortest_ttl_s && node->now_ns < renewals->shortest_until_ns) return;
    renewals->shortest_ttl_s = ttl_s;
    renewals->shortest_until_ns = node->now_ns + TTL_IN_USE_NS;
}

/* Returns for how long the renewal of a deadline may wait. */
static uint64_t deadline_slack_us(struct node *node, uint64_t now_us, uint64_t deadline_us,
                                  uint64_t ttl_s)
{
    node_renewals_note_ttl(node, ttl_s);
    uint64_t renewed_us = deadline_of_ttl(now_us, ttl_s);
    if (deadline_us == 0 || deadline_us > renewed_us) return 0;

    uint64_t age_us = renewed_us - deadline_us;
    uint64_t ttl_us = ttl_s * 1000000;
    uint64_t window_us =
        TL_MIN(node->requests.renewals.shortest_ttl_s * 1000000 / 6, WINDOW_US_MAX);
    if (age_us < ttl_us / 3 - window_us || age_us >= ttl_us / 3 + window_us) return 0;
    return TL_MIN(ttl_us / 3 + window_us - age_us, ttl_us / TTL_SHARE);
}

static uint64_t touch_slack_us(const struct node_group *group, const struct command *command,
                               uint64_t now_us)
{
    uint8_t buffer[ENV_KEY_BYTES_MAX];
    struct bytes env_key = env_key_make(ENV_KEY_ROW, command->key, buffer);
    struct bytes row;
    struct row_header header;
    if (command->ttl_s == 0 || kv_table_get(group->storage.kv, env_key, &row) != TL_OK) return 0;
    if (row_decode(row, true, &header) != TL_OK) return 0;
    return deadline_slack_us(group->node, now_us, header.expiry.deadline_us, command->ttl_s);
}

static uint64_t leases_slack_us(const struct node_group *group, const struct command *command,
                                uint64_t now_us)
{
    uint64_t slack_us = WAIT_US_MAX;
    for (uint32_t i = 0; i < renew_count(command) && slack_us > 0; i++) {
        uint8_t buffer[ENV_KEY_BYTES_MAX];
        struct bytes env_key = lease_key_make(renew_lease(command, i), bytes_make(NULL, 0), buffer);
        struct bytes value;
        struct lease lease;
        if (kv_table_get(group->storage.kv, env_key, &value) != TL_OK) return 0;
        if (lease_decode(env_key, value, &lease) != TL_OK) return 0;
        uint64_t own_us = deadline_slack_us(group->node, now_us, lease.deadline_us, lease.ttl_s);
        slack_us = TL_MIN(slack_us, own_us);
    }
    return slack_us;
}

/* Returns for how long after its arrival a renewal may wait. Returns 0 after an error of the table,
 * which is reported when the entry is applied. */
static uint64_t slack_ns(struct node_group *group, const struct node_write *write)
{
    if (!node_group_may_stamp(group) || group->snapshot.installing != NULL) return 0;
    if (node_is_cold(group->node)) return 0; /* the loop thread must not wait for the disk */

    const struct command command = node_write_command(write);
    /* A long list is worth a commit, and looking up its leases would prolong the turn. */
    if (command.type == COMMAND_RENEW && renew_count(&command) > LIST_LEASES_MAX) return 0;

    uint64_t now_us = node_group_read_lease_clock(group);
    if (kv_table_begin(group->storage.kv) != TL_OK) return 0;
    uint64_t slack_us = command.type == COMMAND_TOUCH ? touch_slack_us(group, &command, now_us)
                                                      : leases_slack_us(group, &command, now_us);
    kv_table_end(group->storage.kv);

    uint64_t timeout_ns = write->deadline_ns - TL_MIN(write->submitted_ns, write->deadline_ns);
    return TL_MIN(TL_MIN(slack_us, WAIT_US_MAX) * 1000, timeout_ns / TIMEOUT_SHARE);
}

/* ---- rounds ---- */

/* Adds a write to the current round, if the write is a renewal that may wait. */
static void maybe_join_round(struct node_group *group, struct node_write *write)
{
    struct node *node = group->node;
    struct node_renewals *renewals = &node->requests.renewals;
    write->renewal_round = NODE_NEVER;
    if (!command_has_flag(command_type_of(entry_payload(write->entry)), CMD_RENEWAL)) return;
    if (renewals->exempt_count > 0) {
        renewals->exempt_count--;
        return;
    }

    uint64_t limit_ns = write->submitted_ns + slack_ns(group, write);
    if (limit_ns <= node->now_ns) return;

    if (renewals->end_ns == 0) {
        renewals->round++;
        renewals->end_ns = limit_ns;
        renewals->is_shared = false;
    }
    renewals->end_ns = TL_MIN(renewals->end_ns, limit_ns);
    renewals->is_shared = renewals->is_shared || node->requests.renewals_count > 1;
    write->renewal_round = renewals->round;
    write->peer_wait_ns += renewals->end_ns - TL_MIN(node->now_ns, renewals->end_ns);
    node->metrics.renewal_waits_count++;
}

static bool is_round_possible(const struct node *node)
{
    return !node->is_stopping && node->requests.renewals_count < WAITING_MAX;
}

bool node_group_defer_renewals(struct node_group *group)
{
    const struct node_renewals *renewals = &group->node->requests.renewals;
    if (!is_round_possible(group->node)) return false;
    for (struct node_write *write = group->writes.queued.first; write != NULL;
         write = write->next) {
        if (write->renewal_round == 0) maybe_join_round(group, write);
        if (renewals->end_ns == 0 || write->renewal_round != renewals->round) return false;
    }
    return true;
}

void node_renewals_step(struct node *node)
{
    struct node_renewals *renewals = &node->requests.renewals;
    if (renewals->end_ns == 0 || (node->now_ns < renewals->end_ns && is_round_possible(node)))
        return;

    uint32_t grown_count = TL_MAX(renewals->backoff_count, 1u) * EXEMPT_FACTOR;
    renewals->backoff_count = renewals->is_shared ? 0 : TL_MIN(grown_count, EXEMPT_MAX);
    renewals->exempt_count = renewals->backoff_count;
    renewals->end_ns = 0;
}

uint64_t node_renewals_deadline(const struct node *node)
{
    return node->requests.renewals.end_ns != 0 ? node->requests.renewals.end_ns : NODE_NEVER;
}
