noinst_LIBRARIES += libnet.a
libnet_a_SOURCES = src/net/address_list.c src/net/admission.c src/net/background.c \
    src/net/connection.c src/net/connection_tls.c src/net/connection_write.c src/net/duplicates.c \
    src/net/faults.c src/net/flusher.c src/net/handshake.c src/net/inquiries.c src/net/listener.c \
    src/net/log_relay.c src/net/log_writer.c src/net/peer.c src/net/prefetcher.c src/net/pump.c \
    src/net/pump_io.c src/net/resolver.c src/net/snapshots.c src/net/thread.c src/net/transport.c \
    src/net/turn.c src/net/worker.c include/trilith/net/admission.h include/trilith/net/faults.h \
    include/trilith/net/inquiries.h include/trilith/net/listener.h include/trilith/net/log_relay.h \
    include/trilith/net/pump.h src/net/net_internal.h
libnet_a_CPPFLAGS = $(AM_CPPFLAGS) $(UV_CFLAGS)
