# The images on which test_package.py builds and installs the Debian packages. SUITE is bookworm or trixie.
ARG SUITE=bookworm

# A minimal Debian image with a user who may run sudo.
FROM debian:$SUITE-slim AS minimal
# Remove the Docker-specific settings that drop documentation, keep services from starting, and empty apt's cache.
RUN rm -f /etc/dpkg/dpkg.cfg.d/docker* /usr/sbin/policy-rc.d /etc/apt/apt.conf.d/docker-clean && \
    echo 'APT::Install-Recommends "false";' >/etc/apt/apt.conf.d/no-recommends && \
    apt-get update -qq && \
    DEBIAN_FRONTEND=noninteractive apt-get install -y -qq sudo git >/dev/null && \
    useradd --create-home --shell /bin/bash admin && \
    echo 'admin ALL=(ALL:ALL) NOPASSWD: ALL' >/etc/sudoers.d/admin

# The image of a cluster's machine, with systemd and ssh.
FROM minimal AS machine
RUN apt-get update -qq && \
    DEBIAN_FRONTEND=noninteractive apt-get install -y -qq systemd dbus curl openssh-server >/dev/null && \
    runuser -l admin -c 'ssh-keygen -q -t ed25519 -N "" -f ~/.ssh/id_ed25519 && cp .ssh/id_ed25519.pub .ssh/authorized_keys' && \
    echo "db? $(cat /etc/ssh/ssh_host_ed25519_key.pub)" >/etc/ssh/ssh_known_hosts
# Download the dependencies into apt's cache without installing them, because the test machines cannot reach a mirror.
ARG DEPENDS
RUN apt-get update -qq && apt-get satisfy -y -qq --download-only "$DEPENDS"
STOPSIGNAL SIGRTMIN+3
# systemd needs a writable cgroup hierarchy. In the container's cgroup namespace, the new mount shows only its own part.
CMD ["sh", "-ec", "umount -R /sys/fs/cgroup; mount -t cgroup2 cgroup2 /sys/fs/cgroup; exec /lib/systemd/systemd"]
