# A node of Trilith. Build it with: docker build -t trilith --build-arg VERSION=$(scripts/version) .
# The target "lab" adds iptables, for docker/partition.

FROM debian:bookworm-slim AS build
WORKDIR /src
COPY scripts/debian-mirror scripts/debian-packages scripts/fetch-gcc scripts/install-packages scripts/
RUN scripts/install-packages --no-tests
COPY . .
ARG VERSION
RUN printf %s "${VERSION:-}" >.tarball-version && \
    autoreconf -fi >/dev/null && ./configure -q && make -s -j"$(nproc)" trilithd trilith >/dev/null && \
    install -s -D -t /out/bin trilithd trilith
# The packages that have the shared libraries which the programs need.
RUN ldd /out/bin/* | awk '$2 == "=>" {print "*/" $1}' | sort -u | xargs dpkg -S | \
    cut -d: -f1 | sort -u >/out/packages

FROM debian:bookworm-slim AS root
COPY --from=build /out/packages /usr/local/share/trilith/packages
# The health check needs curl, and the archive needs the other packages that are named here.
RUN apt-get update -qq && \
    DEBIAN_FRONTEND=noninteractive xargs apt-get install -y -qq --no-install-recommends age ca-certificates curl rclone zstd \
        </usr/local/share/trilith/packages >/dev/null && \
    rm -rf /var/lib/apt/lists/* && \
    groupadd --system --gid 999 trilith && \
    useradd --system --uid 999 --gid 999 --no-create-home --home-dir /var/lib/trilith trilith && \
    install -d -o trilith -g trilith /var/lib/trilith
COPY --from=build /out/bin/ /usr/local/bin/
RUN trilithd --version && trilith --version

# scripts/build-image uses the rest of this file too, with a root that has the static programs of a release.
FROM root AS base
# HTTP and Raft, if the node's address has port 8080.
EXPOSE 8080 18080
# HTTP comes in through published ports, whatever the node's address is.
ENV TRILITH_LISTEN=0.0.0.0 TRILITH_DATA_DIR=/var/lib/trilith
# The user's home is the data directory, which a new node refuses if a shell has left its history there.
ENV HOME=/tmp
VOLUME /var/lib/trilith
HEALTHCHECK --interval=5s --timeout=3s --start-period=30s \
    CMD a=${TRILITH_ADDRESS:-${SOCKET_ADDRESS:-$ip_port}}; \
        curl -fsS --noproxy '*' "http://127.0.0.1:${a##*:}/readyz"
ENTRYPOINT ["trilithd"]

FROM base AS lab
RUN apt-get update -qq && \
    DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends iptables >/dev/null && \
    rm -rf /var/lib/apt/lists/*
COPY docker/partition/start-node /usr/local/bin/
ENTRYPOINT ["start-node"]

FROM base AS trilith
# Kubernetes can check runAsNonRoot only against a number.
USER 999:999
