/* set_aside.c - rebuilds a damaged log, or else moves the store's files if the members can do
 * without the store.
 *
 * The node is not open yet and has nothing else to do, so the question uses blocking sockets. The
 * directory stays locked meanwhile. node/cluster/spare.c makes the member's decision.
 */

#include "set_aside.h"

#include <limits.h>
#include <netdb.h>
#include <stdio.h>
#include <sys/socket.h>
#include <unistd.h>
#include <uv.h>

#include "dial.h"
#include "trilith/base/log.h"
#include "trilith/node/node.h"
#include "trilith/store/data_dir.h"
#include "trilith/store/log_rebuild.h"
#include "trilith/store/table.h"
#include "trilith/wire/frame.h"

#define ASK_TIMEOUT_NS 5000000000ull
#define REPLY_TIMEOUT_NS 1000000000ull
/* The time for which a member must keep confirming. Another damaged node appears healthy for a
 * moment after it starts, until its log check reaches the damage. */
#define CONFIRM_NS 1000000000ull
#define ASK_PAUSE_US 100000u
#define REPLY_BYTES_MAX 1024u /* sufficient, because this reply contains no placement */

/* ---- one question ---- */

struct question {
    struct bytes frame;
    const struct credentials *credentials; /* NULL if the node uses no TLS */
};

static bool receive(struct dial *dial, uint8_t *at, size_t bytes)
{
    for (size_t done = 0, count; done < bytes; done += count) {
        count = dial_receive(dial, at + done, bytes - done);
        if (count == 0) return false;
    }
    return true;
}

static bool receives_yes(struct dial *dial)
{
    uint8_t reply[REPLY_BYTES_MAX];
    struct frame_header header;
    if (!receive(dial, reply, FRAME_HEADER_BYTES) || frame_header_decode(reply, &header) != TL_OK ||
        header.type != FRAME_BOOTSTRAP || header.payload_bytes > sizeof reply ||
        !receive(dial, reply, header.payload_bytes)) {
        return false;
    }
    struct bytes payload = bytes_make(reply, header.payload_bytes);
    struct bootstrap_message message;
    return frame_payload_is_valid(&header, payload) &&
           bootstrap_message_decode(payload, &message) == TL_OK &&
           message.status == JOIN_STATUS_SPARE;
}

static bool ask_at(const struct addrinfo *place, const struct question *question)
{
    const struct credentials *credentials = question->credentials;
    struct tls *tls = credentials != NULL ? credentials_connect_peer(credentials) : NULL;
    struct dial dial;
    bool is_approved = dial_open(&dial, place, tls, REPLY_TIMEOUT_NS) &&
                       dial_send(&dial, question->frame) && receives_yes(&dial);
    dial_close(&dial);
    return is_approved;
}

static bool confirms(const struct addrinfo *place, const struct question *question)
{
    if (!ask_at(place, question)) return false;
    for (uint64_t end_ns = uv_hrtime() + CONFIRM_NS; uv_hrtime() < end_ns;) {
        (void)usleep(ASK_PAUSE_US); /* waking early is harmless */
        if (!ask_at(place, question)) return false;
    }
    return true;
}

static bool ask_member(const struct member *member, const struct question *question,
                       uint64_t deadline_ns)
{
    struct address address;
    if (address_parse(bytes_of(member->peer_address), &address) != TL_OK) return false;
    char port[8];
    (void)snprintf(port, sizeof port, "%u", (unsigned)address.port);
    const struct addrinfo hints = {.ai_socktype = SOCK_STREAM, .ai_flags = AI_NUMERICSERV};
    struct addrinfo *places;
    if (getaddrinfo(address.host, port, &hints, &places) != 0) return false;
    bool is_approved = false;
    for (const struct addrinfo *place = places; place != NULL && !is_approved;
         place = place->ai_next) {
        is_approved = uv_hrtime() < deadline_ns && confirms(place, question);
    }
    freeaddrinfo(places);
    return is_approved;
}

/* ---- all members ---- */

struct candidates {
    uint32_t count;
    const struct member *members[2 * CLUSTER_MEMBERS_MAX + 1];
};

static void add_candidates(struct candidates *candidates, const struct options *options,
                           const struct member *members, uint32_t count)
{
    for (uint32_t i = 0; i < count; i++) {
        bool is_new = strcmp(members[i].address, options->address) != 0;
        for (uint32_t k = 0; k < candidates->count && is_new; k++) {
            is_new = strcmp(members[i].peer_address, candidates->members[k]->peer_address) != 0;
        }
        if (is_new) candidates->members[candidates->count++] = &members[i];
    }
}

static struct buf *make_question(const struct options *options, const struct data_dir *dir)
{
    struct bootstrap_message message = {.store_id = *data_dir_store_id(dir),
                                        .cluster_id = bootstrap_spare_id};
    memcpy(message.address, options->address, sizeof message.address);
    memcpy(message.peer_address, options->peer_address, sizeof message.peer_address);
    struct buf *payload = bootstrap_message_encode(&message);
    struct buf *frame = frame_create(FRAME_BOOTSTRAP, buf_bytes(payload));
    buf_release(payload);
    return frame;
}

/* Asks the known members whether the cluster can do without this store. Returns the first member
 * that confirms, or NULL. */
static const struct member *ask_all(const struct options *options, const struct data_dir *dir,
                                    const struct data_dir_members *marked,
                                    const struct credentials *credentials)
{
    struct candidates candidates = {};
    add_candidates(&candidates, options, marked->members, marked->count);
    add_candidates(&candidates, options, options->seeds, options->seeds_count);
    add_candidates(&candidates, options, &options->join, options->has_join ? 1 : 0);
    if (candidates.count == 0) return NULL;

    struct buf *frame = make_question(options, dir);
    const struct question question = {.frame = buf_bytes(frame), .credentials = credentials};
    const struct member *found = NULL;
    uint64_t deadline_ns = uv_hrtime() + ASK_TIMEOUT_NS;
    for (uint32_t i = 0; found == NULL && uv_hrtime() < deadline_ns; i++) {
        if (i >= candidates.count) (void)usleep(ASK_PAUSE_US); /* waking early is harmless */
        const struct member *member = candidates.members[i % candidates.count];
        if (ask_member(member, &question, deadline_ns)) found = member;
    }
    buf_release(frame);
    return found;
}

/* ---- the decision ---- */

struct tables {
    const struct options *options;
    const struct data_dir *dir;
    bool is_group_0_suspect; /* true once a rebuild has failed for that reason */
};

static bool is_table_intact(struct table *table)
{
    struct table_reader *reader = NULL;
    struct table_totals totals;
    struct tl_fault fault;
    raft_index index;
    if (table_reader_create(table, &reader) != TL_OK) return false;
    bool is_intact = table_reader_begin(reader, &index, &fault) == TL_OK;
    if (is_intact) {
        is_intact = table_verify(reader, NULL, NULL, &totals, &fault) == TL_OK;
        table_reader_end(reader);
    }
    table_reader_destroy(reader);
    return is_intact;
}

/* Implements log_rebuild.get_flushed. The table of group 0 is checked completely, because its
 * damage causes the same mark as that of the log. If it is suspect, only the second rebuild uses
 * it. */
static bool get_flushed(void *context, raft_group group, uint64_t number, struct raft_base *out)
{
    struct tables *tables = context;
    char path[PATH_MAX];
    struct tl_fault fault;
    struct table *table = NULL;
    const struct data_dir_table name = {.group = group, .number = number};
    /* A table that is opened for writing is made durable first. */
    const struct table_options options = {.dir = path,
                                          .group = group,
                                          .map_bytes = tables->options->maps.table_bytes,
                                          .readers_max = 4};
    if (data_dir_table_path(tables->dir, name, path, sizeof path, &fault) != TL_OK) return false;

    enum table_marker mark = table_get_marker(path);
    bool may_open = mark == TABLE_MARKER_NONE;
    if (group == 0 && table_marker_is_suspect(mark)) {
        may_open = tables->is_group_0_suspect;
        tables->is_group_0_suspect = true;
    }
    if (!may_open || table_open(&options, &table, &fault) != TL_OK) return false;

    const struct group_state *state = table_state(table);
    *out = (struct raft_base){.index = state->index,
                              .term = state->term,
                              .hash = state->chain_hash,
                              .time_us = state->time_us};
    bool is_intact = group != 0 || is_table_intact(table);
    table_close(table);
    return is_intact;
}

/* Returns whether the log was rebuilt. Sets *out_tentative_count to the number of tentative writes
 * in the log, or to -1 if that is unknown. */
static bool rebuild_log(struct tables *tables, int64_t *out_tentative_count)
{
    const struct options *options = tables->options;
    char path[PATH_MAX];
    (void)snprintf(path, sizeof path, "%s/log", options->data_dir);
    struct node_options defaults;
    node_options_init(&defaults);
    struct log_rebuild rebuild = {.options = {.dir = path,
                                              .map_bytes = options->maps.log_bytes,
                                              .map_headroom_bytes = options->maps.headroom_bytes,
                                              .prefill_bytes = defaults.log_prefill_bytes},
                                  .get_flushed = get_flushed,
                                  .context = tables};

    struct tl_fault fault = {.group = UINT32_MAX};
    enum tl_err err = log_rebuild_run(&rebuild, &fault);
    *out_tentative_count = rebuild.outbox_count;
    if (err != TL_OK) {
        log_event(LOG_LEVEL_WARN, "log_not_rebuilt", "reason=\"%s\"", fault.reason);
        return false;
    }

    for (raft_group group = 0; group < LOG_STORE_GROUPS_MAX; group++) {
        if ((rebuild.shortened_groups >> group & 1) == 0) continue;
        log_event(LOG_LEVEL_WARN, "flushed_entries_dropped", "group=%u", group);
    }
    log_event(LOG_LEVEL_WARN, "log_rebuilt", NULL);
    return true;
}

/* Returns a member that confirms that the store may be set aside, or logs why there is none. */
static const struct member *find_confirmation(const struct options *options,
                                              const struct data_dir *dir,
                                              const struct data_dir_members *marked,
                                              const struct credentials *credentials)
{
    const char *reason = "no member confirms that every group has a quorum without this store";
    const struct member *member = NULL;
    if (data_dir_has_set_aside(dir)) {
        reason = "the folder set-aside exists already";
    } else if (options->bootstrap_refusal[0] != '\0') {
        reason = "a node without data cannot start with these options";
    } else {
        member = ask_all(options, dir, marked, credentials);
    }
    if (member == NULL) log_event(LOG_LEVEL_WARN, "damaged_store_kept", "reason=\"%s\"", reason);
    return member;
}

static enum tl_err set_aside(const struct data_dir *dir, const struct member *member,
                             int64_t tentative_count, struct tl_fault *out_fault)
{
    char count[24] = "unknown";
    if (tentative_count >= 0)
        (void)snprintf(count, sizeof count, "%lld", (long long)tentative_count);
    /* Log before moving the files: after a crash, the next start completes the move but can no
     * longer count the writes. */
    log_event(LOG_LEVEL_WARN, "set_aside", "confirmed_by=%s tentative_writes_lost=%s",
              member->address, count);
    log_flush();
    return data_dir_set_aside(dir, out_fault);
}

enum tl_err repair_if_damaged(const struct options *options, const struct credentials *credentials,
                              enum store_repair *repair, struct tl_fault *out_fault)
{
    struct data_dir *dir;
    struct tl_fault fault;
    if (*repair == STORE_REPAIR_ENDED) return TL_OK;
    /* If this fails, the directory is new, or opening the node reports the same problem. */
    if (data_dir_open_to_inspect(options->data_dir, &dir, &fault) != TL_OK) return TL_OK;
    struct data_dir_members marked;
    enum tl_err err = TL_OK;
    if (strcmp(data_dir_address(dir), options->address) == 0 && data_dir_damaged(dir, &marked)) {
        int64_t tentative_count = -1;
        struct tables tables = {.options = options, .dir = dir};
        bool is_rebuilt = *repair == STORE_REPAIR_NONE && rebuild_log(&tables, &tentative_count);
        const struct member *member =
            is_rebuilt ? NULL : find_confirmation(options, dir, &marked, credentials);

        if (member != NULL) {
            err = set_aside(dir, member, tentative_count, out_fault);
        } else if (tables.is_group_0_suspect) {
            /* No peer can replace the table, so the node will check it. The directory's marker may
             * also stand for the log, and so is deleted only after a rebuild. */
            is_rebuilt = rebuild_log(&tables, &tentative_count);
        }
        *repair = is_rebuilt ? STORE_REPAIR_REBUILT : STORE_REPAIR_ENDED;
    }
    data_dir_close(dir);
    return err;
}
