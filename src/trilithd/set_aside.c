/* set_aside.c - asks the members whether they can do without a damaged store, and moves its files.
 *
 * The node is not open yet and has nothing else to do, so the question uses blocking sockets. The
 * directory stays locked meanwhile. node/cluster/spare.c makes the member's decision.
 */

#include "set_aside.h"

#include <limits.h>
#include <netdb.h>
#include <signal.h>
#include <stdio.h>
#include <sys/socket.h>
#include <sys/wait.h>
#include <unistd.h>
#include <uv.h>

#include "dial.h"
#include "trilith/base/log.h"
#include "trilith/store/crash.h"
#include "trilith/store/data_dir.h"
#include "trilith/store/log_store.h"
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
    bool is_yes = dial_open(&dial, place, tls, REPLY_TIMEOUT_NS) &&
                  dial_send(&dial, question->frame) && receives_yes(&dial);
    dial_close(&dial);
    return is_yes;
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
    bool is_yes = false;
    for (const struct addrinfo *place = places; place != NULL && !is_yes; place = place->ai_next) {
        is_yes = uv_hrtime() < deadline_ns && confirms(place, question);
    }
    freeaddrinfo(places);
    return is_yes;
}

/* ---- all members ---- */

struct candidates {
    uint32_t count;
    const struct member *members[2 * RAFT_MEMBERS_MAX + 1];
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
    struct candidates candidates = {.count = 0};
    add_candidates(&candidates, options, marked->members, marked->count);
    add_candidates(&candidates, options, options->view, options->view_count);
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

/* Returns the number of tentative writes in the log, or -1 if they cannot be read. */
static int read_tentative_count(const struct options *options)
{
    char path[PATH_MAX];
    (void)snprintf(path, sizeof path, "%s/log", options->data_dir);
    const struct log_store_options log_options = {.dir = path,
                                                  .map_bytes = options->maps.log_bytes,
                                                  .is_read_only = true,
                                                  .is_salvaging = true};
    struct log_store *log = NULL;
    struct outbox outbox = {.count = 0};
    struct tl_fault fault;
    if (log_store_open(&log_options, &log, &fault) != TL_OK) return -1;
    int count = log_store_outbox(log, &outbox, &fault) == TL_OK ? (int)outbox.count : -1;
    outbox_clear(&outbox);
    log_store_close(log);
    return count;
}

/* Writes the number of tentative writes in the log, or "unknown". A child process reads them,
 * because LMDB may crash on the damaged file. */
static void count_tentative(const struct options *options, char *out_text, size_t text_bytes)
{
    int fds[2];
    int count = -1;
    (void)snprintf(out_text, text_bytes, "unknown");
    if (pipe(fds) != 0) return;
    pid_t pid = fork();
    if (pid == 0) {
        store_crash_init(NULL, NULL);
        (void)signal(SIGSEGV, _exit);
        (void)signal(SIGBUS, _exit);
        (void)signal(SIGABRT, _exit);
        count = read_tentative_count(options);
        _exit(write(fds[1], &count, sizeof count) < 0);
    }
    (void)close(fds[1]);
    if (read(fds[0], &count, sizeof count) == sizeof count && count >= 0) {
        (void)snprintf(out_text, text_bytes, "%d", count);
    }
    (void)close(fds[0]);
    if (pid > 0) (void)waitpid(pid, NULL, 0);
}

static enum tl_err keep_store(const char *reason)
{
    log_event(LOG_LEVEL_WARN, "damaged_store_kept", "reason=\"%s\"", reason);
    return TL_OK;
}

static enum tl_err set_aside(const struct options *options, const struct data_dir *dir,
                             const struct data_dir_members *marked,
                             const struct credentials *credentials, struct tl_fault *out_fault)
{
    if (data_dir_has_set_aside(dir)) return keep_store("the folder set-aside exists already");
    if (options->bootstrap_refusal[0] != '\0') {
        return keep_store("a node without data cannot start with this --view or --join");
    }
    const struct member *member = ask_all(options, dir, marked, credentials);
    if (member == NULL) {
        return keep_store("no member confirms that every group has a quorum without this store");
    }
    char count[16];
    count_tentative(options, count, sizeof count);
    /* Log before moving the files: after a crash, the next start completes the move but can no
     * longer count the writes. */
    log_event(LOG_LEVEL_WARN, "set_aside", "confirmed_by=%s tentative_writes_lost=%s",
              member->address, count);
    log_flush();
    return data_dir_set_aside(dir, out_fault);
}

enum tl_err set_aside_if_damaged(const struct options *options,
                                 const struct credentials *credentials, bool *out_is_marked,
                                 struct tl_fault *out_fault)
{
    *out_is_marked = false;
    struct data_dir *dir;
    struct tl_fault fault;
    /* If this fails, the directory is new, or opening the node reports the same problem. */
    if (data_dir_open_to_inspect(options->data_dir, &dir, &fault) != TL_OK) return TL_OK;
    struct data_dir_members marked;
    *out_is_marked =
        strcmp(data_dir_address(dir), options->address) == 0 && data_dir_damaged(dir, &marked);
    enum tl_err err =
        *out_is_marked ? set_aside(options, dir, &marked, credentials, out_fault) : TL_OK;
    data_dir_close(dir);
    return err;
}
