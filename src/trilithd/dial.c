/* dial.c - a blocking connection with a deadline, with or without TLS. */

#include "dial.h"

#include <poll.h>
#include <sys/socket.h>
#include <unistd.h>
#include <uv.h>

static bool wait_for(const struct dial *dial, short events)
{
    uint64_t now_ns = uv_hrtime();
    struct pollfd watched = {.fd = dial->fd, .events = events};
    return now_ns < dial->deadline_ns &&
           poll(&watched, 1, (int)((dial->deadline_ns - now_ns) / 1000000)) == 1;
}

static bool send_raw(const struct dial *dial, struct bytes bytes)
{
    while (bytes.count > 0) {
        if (!wait_for(dial, POLLOUT)) return false;
        ssize_t count = send(dial->fd, bytes.data, bytes.count, MSG_NOSIGNAL);
        if (count <= 0) return false;
        bytes = bytes_skip(bytes, (size_t)count);
    }
    return true;
}

static size_t receive_raw(const struct dial *dial, uint8_t *out_bytes, size_t capacity)
{
    ssize_t count = wait_for(dial, POLLIN) ? recv(dial->fd, out_bytes, capacity, 0) : 0;
    return count > 0 ? (size_t)count : 0;
}

static bool send_records(const struct dial *dial)
{
    struct buf *records = tls_take_output(dial->tls);
    bool is_sent = records == NULL || send_raw(dial, buf_bytes(records));
    buf_release(records);
    return is_sent;
}

static bool receive_records(const struct dial *dial)
{
    uint8_t records[TLS_RECORD_BYTES];
    size_t count = receive_raw(dial, records, sizeof records);
    tls_feed(dial->tls, bytes_make(records, count));
    return count > 0;
}

static bool handshake(const struct dial *dial)
{
    for (;;) {
        enum tls_state state = tls_handshake(dial->tls);
        if (!send_records(dial)) return false;
        if (state != TLS_HANDSHAKING) return state == TLS_ESTABLISHED;
        if (!receive_records(dial)) return false;
    }
}

bool dial_open(struct dial *dial, const struct addrinfo *place, struct tls *tls,
               uint64_t timeout_ns)
{
    *dial = (struct dial){
        .fd = socket(place->ai_family, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0),
        .tls = tls,
        .deadline_ns = uv_hrtime() + timeout_ns,
    };
    if (dial->fd < 0) return false;
    (void)connect(dial->fd, place->ai_addr, place->ai_addrlen); /* SO_ERROR reports the result */
    int error = 0;
    socklen_t error_bytes = sizeof error;
    return wait_for(dial, POLLOUT) &&
           getsockopt(dial->fd, SOL_SOCKET, SO_ERROR, &error, &error_bytes) == 0 && error == 0 &&
           (tls == NULL || handshake(dial));
}

void dial_close(struct dial *dial)
{
    if (dial->fd >= 0) (void)close(dial->fd); /* no response is expected any more */
    dial->fd = -1;
    tls_destroy(TL_TAKE(&dial->tls));
}

bool dial_send(struct dial *dial, struct bytes bytes)
{
    if (dial->tls == NULL) return send_raw(dial, bytes);
    return tls_write(dial->tls, &bytes, 1) && send_records(dial);
}

size_t dial_receive(struct dial *dial, uint8_t *out_bytes, size_t capacity)
{
    if (dial->tls == NULL) return receive_raw(dial, out_bytes, capacity);
    size_t count = 0;
    while (count == 0 && tls_state(dial->tls) == TLS_ESTABLISHED &&
           (tls_has_input(dial->tls) || receive_records(dial))) {
        count = tls_read(dial->tls, out_bytes, capacity);
    }
    return count;
}
