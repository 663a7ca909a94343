/* observer.c - records changes of the node's status as cluster events.
 *
 * The observer checks the status after each turn in which the node has logged an event, and once a
 * second. So the node needs no second way to report events, and a turn without events costs one
 * comparison.
 *
 * The events of a node are unavailable while it is down. Therefore every node records what it sees
 * of the others, and gives these events a key by which cluster_events_merge() recognizes
 * duplicates. The same change in several groups is collected in a batch, which becomes one event.
 *
 * A process records only changes that it has seen, and not the state that it finds at its start.
 */

#include "overview.h"

#include <stdio.h>

#include "info_file.h"
#include "trilith/base/alloc.h"
#include "trilith/base/strbuf.h"

#define NS_PER_MS 1000000u
#define BATCHES_MAX (CLUSTER_MEMBERS_MAX + 8u)
/* The time within which reports of different members count as the same occurrence. Members detect
 * the loss of a node after one to five seconds. */
#define WINDOW_MS 6000u
/* The quiet time for elections of tablets. A preferred leader gets its tablets back in steps that
 * are a second apart, and these should become one event. */
#define TABLET_ELECTIONS_QUIET_MS 1500u
#define REFUSALS_REPORT_NS UINT64_C(60000000000) /* minimum time between two reports of refusals */
#define GROUPS_TEXT_BYTES 64u
#define TERMS_TEXT_BYTES 384u
/* The time after which a member that has announced a stop and is still up counts as running. A stop
 * takes at most ten seconds. */
#define STOP_NS_MAX UINT64_C(15000000000)

enum kind {
    KIND_STARTED,
    KIND_STOPPED,
    KIND_ELECTION,
    KIND_LEADER_LOST,
    KIND_MEMBER_DOWN,
    KIND_MEMBER_UP,
    KIND_MEMBER_ADDED,
    KIND_MEMBER_REMOVED,
    KIND_SNAPSHOT,
    KIND_MOVE,
    KIND_PLACEMENT,
    KIND_REPLACEMENT_WAITS,
    KIND_DISK_FULL,
    KIND_DISK_OK,
    KIND_DAMAGE,
    KIND_REPAIR,
    KIND_FAULT,
    KIND_RECORDS_FULL,
    KINDS_COUNT
};
static_assert(KINDS_COUNT <= CLUSTER_EVENT_KINDS_MAX, "the ring counts every kind");

/* The kinds of cluster events. A batch ends after quiet_ms without a change in another group, and
 * at the latest after ten times that long. */
static const struct {
    const char *name;
    enum cluster_event_level level;
    uint32_t quiet_ms;
} kinds[KINDS_COUNT] = {
    [KIND_STARTED] = {"started", CLUSTER_EVENT_INFO, 0},
    [KIND_STOPPED] = {"stopped", CLUSTER_EVENT_INFO, 0},
    [KIND_ELECTION] = {"election", CLUSTER_EVENT_INFO, 500},
    [KIND_LEADER_LOST] = {"leader_lost", CLUSTER_EVENT_WARNING, 500},
    [KIND_MEMBER_DOWN] = {"member_down", CLUSTER_EVENT_WARNING, 0},
    [KIND_MEMBER_UP] = {"member_up", CLUSTER_EVENT_INFO, 0},
    [KIND_MEMBER_ADDED] = {"member_added", CLUSTER_EVENT_INFO, 0},
    [KIND_MEMBER_REMOVED] = {"member_removed", CLUSTER_EVENT_INFO, 0},
    [KIND_SNAPSHOT] = {"snapshot", CLUSTER_EVENT_INFO, 2000},
    [KIND_MOVE] = {"move", CLUSTER_EVENT_INFO, 0},
    [KIND_PLACEMENT] = {"placement", CLUSTER_EVENT_INFO, 0},
    [KIND_REPLACEMENT_WAITS] = {"replacement_waits", CLUSTER_EVENT_WARNING, 0},
    [KIND_DISK_FULL] = {"disk_full", CLUSTER_EVENT_ERROR, 0},
    [KIND_DISK_OK] = {"disk_ok", CLUSTER_EVENT_INFO, 0},
    [KIND_DAMAGE] = {"damage", CLUSTER_EVENT_ERROR, 500},
    [KIND_REPAIR] = {"repair", CLUSTER_EVENT_INFO, 500},
    [KIND_FAULT] = {"fault", CLUSTER_EVENT_WARNING, 0},
    [KIND_RECORDS_FULL] = {"idempotency_limit", CLUSTER_EVENT_WARNING, 0},
};

struct batch {
    uint64_t groups; /* bit n is set for group n; 0 if the batch is unused */
    enum kind kind;
    raft_id subject;
    bool is_own;                      /* true if the subject is this node */
    char address[ADDRESS_BYTES_MAX];  /* the address of the member `subject` */
    raft_group group;                 /* the last data group that was added, or 0 */
    raft_term terms[NODE_GROUPS_MAX]; /* the Raft term of each group in `groups` */
    uint64_t time_ms;
    uint64_t begun_ns;
    uint64_t due_ns;
};

struct seen_replica {
    enum raft_role role;
    raft_term term;
    raft_id leader;
    raft_term elected_term; /* the last term in which a leader was known */
    uint64_t elected_ns;    /* when that leader became known */
    uint64_t installs_count;
    bool is_damaged;
};

/* What this process has last seen of a member. For a while after its start, a node only assumes
 * that all members are up. */
enum liveness { LIVENESS_UNSEEN = 0, LIVENESS_LIVE, LIVENESS_DOWN };

/* The planned stop of another member. */
struct stop {
    raft_id id;
    uint64_t announced_ns;
    bool has_left; /* true once the member has lost its connection or has been down */
};

struct observer {
    struct cluster_event_ring events;
    struct info_file *file; /* owned; NULL without a data directory */
    uint32_t stops_count;
    struct stop stops[CLUSTER_MEMBERS_MAX];
    uint64_t node_events_count;
    uint64_t checked_ns;
    uint64_t resumed_ns; /* when this node last continued after a pause */
    uint64_t due_ns;     /* when the next batch ends; 0 if there is none */
    struct batch batches[BATCHES_MAX];
    /* True once the node has been ready. Before that, a starting or joining node applies old
     * placement changes, which must not be recorded. */
    bool was_ready;
    struct node_status node;                     /* the node's status at the previous check */
    enum liveness liveness[CLUSTER_MEMBERS_MAX]; /* the liveness of each member of `node` */
    struct seen_replica replicas[NODE_GROUPS_MAX];
    uint64_t wanted[TABLETS_COUNT]; /* a checksum of each tablet's intended replicas */
    bool is_moving;
    uint64_t refusals_count;  /* records_refusals_count at the last report */
    uint64_t refusals_due_ns; /* earliest time of the next report */
};

/* ---- events ---- */

static struct cluster_event make_event(enum kind kind)
{
    return (struct cluster_event){.time_ms = http_clock_ms(),
                                  .group = CLUSTER_EVENT_NO_GROUP,
                                  .level = kinds[kind].level,
                                  .kind = bytes_of(kinds[kind].name)};
}

static uint64_t key_of(enum kind kind, raft_id subject, uint64_t detail)
{
    uint8_t bytes[24];
    put_u64(bytes, hash_checksum(bytes_of(kinds[kind].name)));
    put_u64(bytes + 8, subject);
    put_u64(bytes + 16, detail);
    return hash_checksum(bytes_make(bytes, sizeof bytes));
}

/* Returns an event that other nodes record too. Its key is derived from the kind, subject and
 * detail, so that duplicates can be merged. */
static struct cluster_event make_shared(enum kind kind, raft_id subject, uint64_t detail,
                                        uint32_t window_ms)
{
    struct cluster_event event = make_event(kind);
    event.key = key_of(kind, subject, detail);
    event.window_ms = window_ms;
    return event;
}

[[gnu::format(printf, 4, 5)]] static void record(struct observer *observer, enum kind kind,
                                                 struct cluster_event event, const char *format,
                                                 ...)
{
    char text[CLUSTER_EVENT_TEXT_BYTES_MAX];
    va_list args;
    va_start(args, format);
    (void)vsnprintf(text, sizeof text, format, args); /* large enough for two addresses */
    va_end(args);
    event.text = bytes_of(text);
    cluster_event_ring_add(&observer->events, kind, &event);
}

void observer_record_fault(struct http_server *server, enum cluster_event_level level,
                           const char *format, ...)
{
    char text[CLUSTER_EVENT_TEXT_BYTES_MAX];
    va_list args;
    va_start(args, format);
    (void)vsnprintf(text, sizeof text, format, args);
    va_end(args);
    struct cluster_event event = make_event(KIND_FAULT);
    event.level = level;
    record(server->observer, KIND_FAULT, event, "Fault injection %s.", text);
}

/* Returns whether this node has recorded an event with the key `begin`, and none with the key `end`
 * since then. The events of earlier processes count too. */
static bool is_unfinished(const struct observer *observer, uint64_t begin, uint64_t end)
{
    return cluster_event_ring_find(&observer->events, begin) >
           cluster_event_ring_find(&observer->events, end);
}

static struct buf *encode_events(const void *ring)
{
    return cluster_event_ring_encode(ring);
}

static const struct info_file_kind file_kind = {.name = "events",
                                                .lost_event = "events_lost",
                                                .not_saved_event = "events_not_saved",
                                                .is_valid = cluster_events_are_valid,
                                                .encode = encode_events};

/* Adds the events that earlier processes have stored. Kinds of other versions are dropped. */
static void load_events(struct observer *observer)
{
    struct buf *stored = info_file_read(observer->file);
    if (stored == NULL) return;
    struct reader reader = reader_make(buf_bytes(stored));
    struct cluster_event event;
    while (cluster_event_decode(&reader, &event) == TL_OK) {
        for (uint32_t kind = 0; kind < KINDS_COUNT; kind++) {
            if (text_is(event.kind, kinds[kind].name))
                cluster_event_ring_add(&observer->events, kind, &event);
        }
    }
    buf_release(stored);
}

void observer_save(struct http_server *server)
{
    struct observer *observer = server->observer;
    if (observer->file != NULL) info_file_maybe_save(observer->file, observer->events.added_count);
}

/* ---- planned stops ---- */

/* Returns the index of a member's stop, or stops_count if the member has announced none. */
static uint32_t find_stop(const struct observer *observer, raft_id id)
{
    uint32_t at = 0;
    while (at < observer->stops_count && observer->stops[at].id != id) at++;
    return at;
}

bool observer_is_stopped(const struct http_server *server, raft_id id)
{
    return find_stop(server->observer, id) < server->observer->stops_count;
}

void observer_record_stop(struct http_server *server, raft_id id)
{
    struct observer *observer = server->observer;
    bool is_own = id == node_self(server->node);
    const char *address = is_own ? server->options.address : describe_address(server, id);
    uint32_t at = find_stop(observer, id);
    if (address == NULL || at == CLUSTER_MEMBERS_MAX) return;
    record(observer, KIND_STOPPED, make_shared(KIND_STOPPED, id, 0, WINDOW_MS),
           "%s was shut down on request.", address);
    if (is_own) return;
    if (at == observer->stops_count) observer->stops_count++;
    observer->stops[at] = (struct stop){.id = id, .announced_ns = clock_boottime_ns()};
}

/* ---- batches ---- */

static uint32_t count_data_groups(const struct batch *batch)
{
    return (uint32_t)__builtin_popcountll(batch->groups >> 1);
}

/* Describes the batch's groups as " of ...". The only data group of an unsharded cluster is not
 * named, and group 0 is named only if the batch has no data group. */
static void name_groups(const struct observer *observer, const struct batch *batch,
                        char out_text[GROUPS_TEXT_BYTES])
{
    uint32_t count = count_data_groups(batch);
    if (count == 0) {
        (void)text_format(out_text, GROUPS_TEXT_BYTES, " of the membership group");
    } else if (count > 1) {
        (void)text_format(out_text, GROUPS_TEXT_BYTES, " of %u tablets", count);
    } else if (observer->node.is_sharded) {
        (void)text_format(out_text, GROUPS_TEXT_BYTES, " of tablet %u", batch->group);
    } else {
        out_text[0] = '\0';
    }
}

/* Writes a sentence with the term of each group of a sharded cluster, from which the dashboard
 * takes the term of one group. The text stays empty for a single group, or if it does not fit. */
static void name_terms(const struct observer *observer, const struct batch *batch,
                       char out_text[TERMS_TEXT_BYTES])
{
    out_text[0] = '\0';
    if (!observer->node.is_sharded || __builtin_popcountll(batch->groups) == 1) return;

    struct strbuf list = {};
    for (uint64_t left = batch->groups; left != 0; left &= left - 1) {
        int group = __builtin_ctzll(left);
        strbuf_printf(&list, "%s %d=%llu", left == batch->groups ? " Terms by group:" : ",", group,
                      (unsigned long long)batch->terms[group]);
    }
    strbuf_add_byte(&list, '.');
    if (list.count < TERMS_TEXT_BYTES) memcpy(out_text, list.data, list.count + 1);
    strbuf_clear(&list);
}

static struct cluster_event event_of_batch(const struct batch *batch)
{
    struct cluster_event event = make_event(batch->kind);
    if (batch->kind == KIND_ELECTION && count_data_groups(batch) == 1) {
        uint64_t detail = batch->terms[batch->group] * NODE_GROUPS_MAX + batch->group;
        event = make_shared(batch->kind, batch->subject, detail, CLUSTER_EVENT_WINDOW_UNLIMITED);
    } else if (batch->kind == KIND_LEADER_LOST && !batch->is_own) {
        event = make_shared(batch->kind, batch->subject, 0, WINDOW_MS);
    }
    event.time_ms = batch->time_ms;
    event.groups = batch->groups;
    if (count_data_groups(batch) <= 1) event.group = batch->group;
    return event;
}

static void batch_end(struct http_server *server, struct batch *batch)
{
    struct observer *observer = server->observer;
    enum kind kind = batch->kind;
    const struct cluster_event event = event_of_batch(batch);
    bool is_single = count_data_groups(batch) <= 1;
    const char *who = batch->address;
    char of[GROUPS_TEXT_BYTES];
    name_groups(observer, batch, of);
    char terms[TERMS_TEXT_BYTES];
    name_terms(observer, batch, terms);
    batch->groups = 0;

    if (kind == KIND_ELECTION && is_single) {
        record(observer, kind, event, "%s was elected leader%s in term %llu.%s", who, of,
               (unsigned long long)batch->terms[batch->group], terms);
    } else if (kind == KIND_ELECTION) {
        record(observer, kind, event, "%s was elected leader%s.%s", who, of, terms);
    } else if (kind == KIND_LEADER_LOST && batch->is_own) {
        record(observer, kind, event,
               "%s lost contact with a majority and stepped down as leader%s.", who, of);
    } else if (kind == KIND_LEADER_LOST) {
        record(observer, kind, event, "%s lost contact with %s, the leader%s.",
               server->options.address, who, of);
    } else if (kind == KIND_SNAPSHOT) {
        record(observer, kind, event, "%s installed %s%s.", who,
               is_single ? "a snapshot" : "snapshots", of);
    } else if (kind == KIND_DAMAGE) {
        record(observer, kind, event, "%s found damage in its %s%s.", who,
               is_single ? "table" : "tables", of);
    } else {
        record(observer, kind, event, "%s repaired its %s%s from another replica.", who,
               is_single ? "table" : "tables", of);
    }
}

/* Returns the batch for this kind and subject, or else an unused batch. */
static struct batch *batch_find(struct http_server *server, enum kind kind, raft_id subject)
{
    struct batch *batches = server->observer->batches;
    struct batch *spare = &batches[0];
    for (uint32_t i = 0; i < BATCHES_MAX; i++) {
        if (batches[i].groups == 0) {
            spare = &batches[i];
        } else if (batches[i].kind == kind && batches[i].subject == subject) {
            return &batches[i];
        }
    }
    if (spare->groups != 0) batch_end(server, spare);
    return spare;
}

static void batch_add(struct http_server *server, enum kind kind, raft_id subject,
                      const struct node_group_status *status)
{
    const char *address = describe_address(server, subject);
    if (address == NULL) return;
    struct batch *batch = batch_find(server, kind, subject);
    uint64_t bit = UINT64_C(1) << status->group;
    uint64_t now_ns = clock_boottime_ns();

    /* A repeat for the same group is a new occurrence. An event has the time of its batch's
     * beginning, so an election must not join a batch that is older than the previous election. */
    bool is_overtaken = kind == KIND_ELECTION && batch->groups != 0 &&
                        batch->begun_ns < server->observer->replicas[status->group].elected_ns;
    if ((batch->groups & bit) != 0 || is_overtaken) batch_end(server, batch);
    if (batch->groups == 0) {
        *batch = (struct batch){.kind = kind,
                                .subject = subject,
                                .is_own = subject == node_self(server->node),
                                .time_ms = http_clock_ms(),
                                .begun_ns = now_ns};
        (void)text_format(batch->address, sizeof batch->address, "%s", address);
    }

    if (batch->groups == 0 || status->group != 0) batch->group = status->group;
    batch->terms[status->group] = status->raft.term;
    batch->groups |= bit;

    bool is_stepwise = kind == KIND_ELECTION && server->observer->node.is_sharded;
    uint64_t quiet_ms = is_stepwise ? TABLET_ELECTIONS_QUIET_MS : kinds[kind].quiet_ms;
    uint64_t quiet_ns = quiet_ms * NS_PER_MS;
    batch->due_ns = TL_MIN(now_ns + quiet_ns, batch->begun_ns + 10 * quiet_ns);
}

static void batches_end_due(struct http_server *server)
{
    struct observer *observer = server->observer;
    uint64_t now_ns = clock_boottime_ns();
    observer->due_ns = 0;
    for (uint32_t i = 0; i < BATCHES_MAX; i++) {
        struct batch *batch = &observer->batches[i];
        if (batch->groups == 0) continue;
        if (batch->due_ns <= now_ns) {
            batch_end(server, batch);
        } else if (observer->due_ns == 0 || batch->due_ns < observer->due_ns) {
            observer->due_ns = batch->due_ns;
        }
    }
}

/* ---- changes ---- */

/* Returns the index of a member, or members_count if there is no such member. */
static uint32_t find_member(const struct node_status *node, raft_id id)
{
    uint32_t at = 0;
    while (at < node->members_count && store_id_raft(&node->members[at].store_id) != id) at++;
    return at;
}

/* Returns whether the replica has lost contact with its leader. A leadership transfer raises the
 * term at once, whereas a replica that has lost contact keeps its term until it wins a pre-vote. */
static bool has_lost_leader(const struct observer *observer, const struct seen_replica *seen,
                            const struct raft_status *raft)
{
    const struct node_status *node = &observer->node;
    uint32_t at = find_member(node, seen->leader);
    if (raft->leader == seen->leader || at == node->members_count) return false;
    if (!node->member_is_connected[at]) return true;
    /* A replica also loses its leader when it or the leader is removed from the group. */
    bool is_changing = observer->is_moving || node->member_roles[at] == MEMBER_LEAVING;
    return !is_changing && raft->term == seen->term && raft->leader == RAFT_ID_NONE;
}

static void check_replica(struct http_server *server, const struct node_status *node,
                          raft_group group)
{
    struct observer *observer = server->observer;
    struct seen_replica *seen = &observer->replicas[group];
    struct node_group_status status;
    node_get_group_status(server->node, group, &status);
    const struct raft_status *raft = &status.raft;
    raft_id self = node_self(server->node);

    if (raft->role != seen->role || raft->term != seen->term || raft->leader != seen->leader) {
        recorder_add_replica(server, &status);
    }

    if (group != 0 && has_lost_leader(observer, seen, raft)) {
        batch_add(server, KIND_LEADER_LOST, seen->leader, &status);
    }
    if (raft->leader != RAFT_ID_NONE && raft->term != seen->elected_term) {
        seen->elected_term = raft->term;
        /* With shards only the new leader records an election, because nodes hold different tablets
         * and their batches could not be merged. */
        bool is_shared = !node->is_sharded && group == NODE_DATA_GROUP;
        if (is_shared || raft->leader == self)
            batch_add(server, KIND_ELECTION, raft->leader, &status);
        seen->elected_ns = clock_boottime_ns();
    }

    if (status.is_damaged != seen->is_damaged) {
        batch_add(server, status.is_damaged ? KIND_DAMAGE : KIND_REPAIR, self, &status);
    } else if (raft->installs_count > seen->installs_count && !status.is_damaged) {
        batch_add(server, KIND_SNAPSHOT, self, &status);
    }

    seen->role = raft->role;
    seen->term = raft->term;
    seen->leader = raft->leader;
    seen->installs_count = raft->installs_count;
    seen->is_damaged = status.is_damaged;
}

static void check_replicas(struct http_server *server, const struct node_status *node)
{
    uint64_t held = 0;
    for (uint32_t i = 0; i < node->groups_count; i++) {
        check_replica(server, node, node->groups[i]);
        held |= UINT64_C(1) << node->groups[i];
    }
    for (raft_group group = 0; group < NODE_GROUPS_MAX; group++) {
        if ((held >> group & 1) == 0) server->observer->replicas[group] = (struct seen_replica){};
    }
}

/* Forgets the stops of members that have returned or were removed. */
static void check_stops(struct observer *observer, const struct node_status *node)
{
    for (uint32_t i = observer->stops_count; i-- > 0;) {
        struct stop *stop = &observer->stops[i];
        uint32_t at = find_member(node, stop->id);
        if (at < node->members_count && !describe_is_live(node, at)) {
            stop->has_left = true;
        } else if (at == node->members_count || stop->has_left ||
                   clock_boottime_ns() - stop->announced_ns > STOP_NS_MAX) {
            *stop = observer->stops[--observer->stops_count];
        }
    }
}

/* Records that a member has failed or returned, and returns its new liveness. */
static enum liveness check_liveness(struct observer *observer, const struct node_status *node,
                                    uint32_t at, enum liveness before)
{
    enum liveness now = before;
    if (describe_is_live(node, at)) now = LIVENESS_LIVE;
    if (!node->member_is_up[at]) now = LIVENESS_DOWN;
    if (now == before || before == LIVENESS_UNSEEN) return now;

    const char *address = node->members[at].address;
    raft_id id = store_id_raft(&node->members[at].store_id);
    const struct cluster_event down = make_shared(KIND_MEMBER_DOWN, id, 0, WINDOW_MS);
    const struct cluster_event up = make_shared(KIND_MEMBER_UP, id, 0, WINDOW_MS);
    /* The member's own events describe a planned stop and the next start. */
    if (now == LIVENESS_DOWN && find_stop(observer, id) == observer->stops_count) {
        record(observer, KIND_MEMBER_DOWN, down, "%s stopped responding.", address);
    } else if (now == LIVENESS_LIVE && is_unfinished(observer, down.key, up.key) &&
               is_unfinished(observer, down.key, key_of(KIND_STOPPED, id, 0))) {
        record(observer, KIND_MEMBER_UP, up, "%s is responding again.", address);
    }
    return now;
}

static void check_members(struct observer *observer, const struct node_status *node)
{
    const struct node_status *before = &observer->node;
    enum liveness liveness[CLUSTER_MEMBERS_MAX] = {};
    for (uint32_t i = 0; i < node->members_count; i++) {
        raft_id id = store_id_raft(&node->members[i].store_id);
        uint32_t at = find_member(before, id);
        bool is_new = at == before->members_count;
        if (is_new && observer->was_ready) {
            record(observer, KIND_MEMBER_ADDED,
                   make_shared(KIND_MEMBER_ADDED, id, 0, CLUSTER_EVENT_WINDOW_UNLIMITED),
                   "%s was added to the cluster.", node->members[i].address);
        }
        liveness[i] =
            check_liveness(observer, node, i, is_new ? LIVENESS_UNSEEN : observer->liveness[at]);
    }
    memcpy(observer->liveness, liveness, sizeof liveness);

    for (uint32_t i = 0; i < before->members_count && observer->was_ready; i++) {
        raft_id id = store_id_raft(&before->members[i].store_id);
        if (find_member(node, id) < node->members_count) continue;
        const char *address = before->members[i].address;
        bool has_successor = false;
        for (uint32_t k = 0; k < node->members_count; k++) {
            has_successor = has_successor || strcmp(node->members[k].address, address) == 0;
        }
        record(observer, KIND_MEMBER_REMOVED,
               make_shared(KIND_MEMBER_REMOVED, id, 0, CLUSTER_EVENT_WINDOW_UNLIMITED),
               "%s%s was removed from the cluster.",
               has_successor ? "The previous data directory of " : "", address);
    }
}

static void check_tablets(struct http_server *server, const struct node_status *node)
{
    struct observer *observer = server->observer;
    struct node_tablet_status tablets[TABLETS_COUNT];
    uint32_t count = node_get_tablets(server->node, tablets);
    uint32_t changed_count = 0;
    bool is_settled = true;
    bool has_move = false; /* a tablet without a leader is not settled either */
    for (uint32_t i = 0; i < count; i++) {
        /* The sum of the ids does not depend on the order of the replicas. */
        uint64_t wanted = 0;
        for (uint32_t k = 0; k < tablets[i].replicas_count; k++) wanted += tablets[i].replicas[k];
        changed_count += wanted != observer->wanted[i];
        observer->wanted[i] = wanted;
        is_settled = is_settled && tablets[i].is_settled;
        has_move = has_move || (tablets[i].has_quorum && !tablets[i].is_settled);
    }

    const struct cluster_event began = make_shared(KIND_MOVE, RAFT_ID_NONE, 0, WINDOW_MS);
    const struct cluster_event finished = make_shared(KIND_MOVE, RAFT_ID_NONE, 1, WINDOW_MS);
    if (!observer->was_ready) {
        /* The further steps of a move that is older than this process begin no new move. */
        observer->is_moving = has_move;
    } else if (changed_count > 0 && !observer->is_moving) {
        observer->is_moving = true;
        record(observer, KIND_MOVE, began, "Replicas of %u tablet%s began to move.", changed_count,
               changed_count > 1 ? "s" : "");
    } else if (changed_count == 0 && observer->is_moving && is_settled) {
        observer->is_moving = false;
        if (!is_unfinished(observer, began.key, finished.key)) return;
        int shards_count = __builtin_popcount(node->shards);
        record(observer, KIND_MOVE, finished,
               "The move of tablets finished, and the cluster has %d shard%s.", shards_count,
               shards_count > 1 ? "s" : "");
    }
}

static void check_replacement(struct observer *observer, const struct node_replacement_status *now)
{
    const struct node_replacement_status *before = &observer->node.replacement;
    if (now->decisions_count != before->decisions_count) {
        record(observer, KIND_PLACEMENT, make_event(KIND_PLACEMENT), "%s", now->decision);
    }
    if (now->obstacle != NULL && strcmp(now->reason, before->reason) != 0) {
        record(observer, KIND_REPLACEMENT_WAITS, make_event(KIND_REPLACEMENT_WAITS), "%s",
               now->reason);
    }
    if (observer->was_ready && now->paused_until_us != before->paused_until_us) {
        record(observer, KIND_PLACEMENT,
               make_shared(KIND_PLACEMENT, RAFT_ID_NONE, now->paused_until_us, WINDOW_MS),
               "The replacement of dead members is %s.",
               now->paused_until_us > 0 ? "paused" : "no longer paused");
    }
}

static void check_store(struct http_server *server, const struct node_status *node)
{
    struct observer *observer = server->observer;
    const char *address = server->options.address;
    if (node->is_diverged && !observer->node.is_diverged) {
        record(observer, KIND_DAMAGE, make_event(KIND_DAMAGE),
               "%s stopped serving, because its data differs from that of the other replicas.",
               address);
    }

    if (node->space_lack == observer->node.space_lack) return;
    if (node->space_lack == TL_OK) {
        record(observer, KIND_DISK_OK, make_event(KIND_DISK_OK), "%s has free space again.",
               address);
    } else {
        record(observer, KIND_DISK_FULL, make_event(KIND_DISK_FULL),
               node->space_lack == TL_ERR_MAP_FULL ? "%s has reached the limit of --map-size."
                                                   : "The disk of %s is full.",
               address);
    }
}

/* Reports the writes that were refused for lack of a free idempotency record. */
static void check_refusals(struct http_server *server)
{
    struct observer *observer = server->observer;
    unsigned long long count = server->counters.records_refusals_count - observer->refusals_count;
    if (count == 0 || clock_boottime_ns() < observer->refusals_due_ns) return;
    observer->refusals_count += count;
    observer->refusals_due_ns = clock_boottime_ns() + REFUSALS_REPORT_NS;
    log_event(LOG_LEVEL_WARN, "idempotency_limit",
              "refused=%llu see=\"Trilith-Sequence, --idempotency-records\"", count);
    record(observer, KIND_RECORDS_FULL, make_event(KIND_RECORDS_FULL),
           "%s refused %llu write%s, because the limit of idempotency records is reached.",
           server->options.address, count, count > 1 ? "s" : "");
}

/* Keeps members marked as up for a while after this node was paused, because all members seem
 * silent until their messages have been read. */
static void ignore_silence_after_pause(struct observer *observer, struct node_status *node)
{
    const uint64_t pause_ns = UINT64_C(2000000) * SAMPLE_INTERVAL_MS; /* two sample intervals */
    uint64_t now_ns = clock_boottime_ns();
    if (now_ns - observer->checked_ns > pause_ns) observer->resumed_ns = now_ns;
    observer->checked_ns = now_ns;
    for (uint32_t i = 0; now_ns - observer->resumed_ns < pause_ns && i < node->members_count; i++) {
        uint32_t at = find_member(&observer->node, store_id_raft(&node->members[i].store_id));
        if (at == observer->node.members_count) continue;
        node->member_is_up[i] |= observer->node.member_is_up[at];
    }
}

void observer_check(struct http_server *server)
{
    struct observer *observer = server->observer;
    struct node_status node;
    node_get_status(server->node, &node);
    ignore_silence_after_pause(observer, &node);
    check_store(server, &node);
    check_refusals(server);
    check_members(observer, &node);
    check_stops(observer, &node);
    check_replacement(observer, &node.replacement);
    check_tablets(server, &node);
    observer->node = node;
    check_replicas(server, &node);
    observer->was_ready = observer->was_ready || node_is_ready(server->node);
    batches_end_due(server);
}

void observer_on_turn(struct http_server *server)
{
    struct observer *observer = server->observer;
    uint64_t count = pump_get_metrics(server->pump)->node_events_count;
    bool is_due = observer->due_ns != 0 && observer->due_ns <= clock_boottime_ns();
    if (count == observer->node_events_count && !is_due) return;
    observer->node_events_count = count;
    observer_check(server);
}

void observer_create(struct http_server *server)
{
    server->observer = xcalloc(1, sizeof *server->observer);
    server->observer->checked_ns = clock_boottime_ns();
    if (server->options.data_dir != NULL) {
        server->observer->file =
            info_file_create(server->options.data_dir, &file_kind, &server->observer->events);
        load_events(server->observer);
    }
    record(server->observer, KIND_STARTED, make_event(KIND_STARTED), "%s started with version %s.",
           server->options.address, server->options.version);
}

void observer_destroy(struct http_server *server)
{
    struct observer *observer = server->observer;
    for (uint32_t i = 0; i < BATCHES_MAX; i++) {
        if (observer->batches[i].groups != 0) batch_end(server, &observer->batches[i]);
    }
    if (observer->file != NULL) info_file_destroy(observer->file, observer->events.added_count);
    cluster_event_ring_deinit(&observer->events);
    free(TL_TAKE(&server->observer));
}

const struct cluster_event_ring *observer_events(const struct http_server *server)
{
    return &server->observer->events;
}
