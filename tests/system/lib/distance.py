"""A network with a long round trip between its hosts.

Packets between the hosts pass through TUN devices and a process that delays them, because not every
kernel has netem. The program itself reaches every host without a delay. It must have a private
network namespace, and needs `tun`.
"""

import fcntl
import multiprocessing
import os
import select
import signal
import socket
import struct
import time

from collections import deque

from lib.namespaces import Network, run

TUN = "/dev/net/tun"
# These constants are from linux/if_tun.h.
TUNSETIFF, IFF_TUN, IFF_NO_PI = 0x400454CA, 0x0001, 0x1000
# A large MTU keeps the process that simulates network latency from becoming the bottleneck.
MTU = 16000


def open_device(network, i):
    """Routes the packets from host i to the other hosts through a new TUN device, and returns its
    descriptor."""
    device = os.open(TUN, os.O_RDWR)
    fcntl.ioctl(device, TUNSETIFF, struct.pack("16sH22x", b"far", IFF_TUN | IFF_NO_PI))
    run("ip", "link", "set", "far", "netns", str(network.holders[i].pid))
    ip = [*network.inside(i), "ip"]
    run(*ip, "link", "set", "far", "mtu", str(MTU), "txqueuelen", "10000", "up")
    for host in network.hosts:
        if host != network.hosts[i]:
            run(*ip, "route", "add", host, "dev", "far", "src", network.hosts[i])
    return device


def delay_packets(devices, delay, parent):
    """Passes each IPv4 packet to the device of its destination after `delay` seconds, until the
    parent process has ended."""
    # The nodes need their network while the parent stops them.
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    queue = deque()  # The queue of packets needs no limit, because TCP's windows bound its length.
    while os.getppid() == parent:
        timeout = max(0, queue[0][0] - time.monotonic()) if queue else 1
        for device in select.select(devices.values(), [], [], timeout)[0]:
            packet = os.read(device, MTU)
            if packet[0] >> 4 == 4 and packet[16:20] in devices:
                queue.append((time.monotonic() + delay, packet))
        while queue and queue[0][0] <= time.monotonic():
            packet = queue.popleft()[1]
            os.write(devices[packet[16:20]], packet)


class DistantNetwork(Network):
    def __init__(self, count, round_trip_ms):
        super().__init__(count)
        devices = {
            socket.inet_aton(host): open_device(self, i) for i, host in enumerate(self.hosts)
        }
        self.router = multiprocessing.get_context("fork").Process(
            target=delay_packets, daemon=True, args=(devices, round_trip_ms / 2000, os.getpid())
        )
        self.router.start()

    def close(self):
        self.router.kill()
        self.router.join()
        super().close()
