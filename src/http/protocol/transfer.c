/* transfer.c - reads counters that only the kernel's header has, which conflicts with libuv's. */

#include "transfer.h"

#include <linux/tcp.h>
#include <netinet/in.h>

struct tcp_transfer tcp_transfer_of(int fd)
{
    struct tcp_info info = {};
    socklen_t info_bytes = sizeof info;
    (void)getsockopt(fd, IPPROTO_TCP, TCP_INFO, &info, &info_bytes);
    uint32_t sent_ms = info.tcpi_last_data_sent;
    uint32_t received_ms = info.tcpi_last_data_recv;
    bool is_delayed = info.tcpi_notsent_bytes > 0 || info.tcpi_lost > 0;
    bool has_window = info.tcpi_snd_wnd / 2 >= info.tcpi_snd_mss;
    return (struct tcp_transfer){.bytes = info.tcpi_bytes_acked + info.tcpi_bytes_received,
                                 .idle_ms = sent_ms < received_ms ? sent_ms : received_ms,
                                 .is_congested = is_delayed && has_window};
}
