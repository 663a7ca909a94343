/* notify.c - the protocol of sd_notify(3). It is one datagram, which does not justify a dependency
 * on libsystemd. */

#include "notify.h"

#include <errno.h>
#include <stddef.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/time.h>
#include <sys/un.h>
#include <unistd.h>

#include "trilith/base/log.h"
#include "trilith/base/variables.h"

/* The service manager's queue may be briefly full while a machine boots. A lost READY=1 would fail
 * the start, so sending blocks, but only this long, in case the manager hangs. */
#define SEND_TIMEOUT_S 1

/* Returns 0 or an errno. The name is a path, or "@" and a name in the abstract namespace. */
static int notify_send(const char *name, const char *state)
{
    struct sockaddr_un address = {.sun_family = AF_UNIX};
    size_t name_bytes = strlen(name);
    if (name[0] != '/' && name[0] != '@') return EAFNOSUPPORT;
    if (name_bytes >= sizeof address.sun_path) return ENAMETOOLONG;
    memcpy(address.sun_path, name, name_bytes);
    if (name[0] == '@') address.sun_path[0] = '\0';
    socklen_t address_bytes = (socklen_t)(offsetof(struct sockaddr_un, sun_path) + name_bytes);

    int fd = socket(AF_UNIX, SOCK_DGRAM | SOCK_CLOEXEC, 0);
    if (fd < 0) return errno;
    const struct timeval timeout = {.tv_sec = SEND_TIMEOUT_S};
    bool is_sent =
        setsockopt(fd, SOL_SOCKET, SO_SNDTIMEO, &timeout, sizeof timeout) == 0 &&
        sendto(fd, state, strlen(state), 0, (const struct sockaddr *)&address, address_bytes) >= 0;
    int error = is_sent ? 0 : errno;
    (void)close(fd); /* The datagram is already in the receiver's queue. */
    return error;
}

void notify_manager(const char *state)
{
    const char *name = variables_get("NOTIFY_SOCKET");
    if (name == NULL) return;
    int error = notify_send(name, state);
    if (error != 0) {
        log_event(LOG_LEVEL_WARN, "notify_failed", "state=\"%s\" reason=\"%s\"", state,
                  strerror(error));
    }
}
