bin_PROGRAMS += trilithd
dist_man_MANS += docs/trilithd.8
dist_bashcompletion_DATA += scripts/completions/trilithd
trilithd_SOURCES = src/trilithd/main.c src/trilithd/options.c src/trilithd/settings.c \
    src/trilithd/terminal.c src/trilithd/options.h src/trilithd/options_internal.h \
    src/trilithd/terminal.h src/trilithd/set_aside.c src/trilithd/set_aside.h \
    src/trilithd/dial.c src/trilithd/dial.h src/trilithd/security.c src/trilithd/security.h
trilithd_SOURCES += src/trilithd/notify.c src/trilithd/notify.h src/trilithd/backoff.c \
    src/trilithd/backoff.h src/trilithd/machine.c src/trilithd/machine.h src/trilithd/write_hooks.c
trilithd_SOURCES += src/trilithd/heap.c src/trilithd/heap.h
trilithd_CPPFLAGS = $(AM_CPPFLAGS) $(UV_CFLAGS)
trilithd_LDADD = libhttp.a libbackup.a libnet.a libnode.a libdiagnosis.a libplacement.a libkv.a libstore.a libraft.a libwire.a \
    libsecurity.a libencoding.a libbase.a $(OPENSSL_LIBS) \
    $(H2O_LIBS) $(UV_LIBS) $(LMDB_LIBS) $(JANSSON_LIBS) $(XXHASH_LIBS) \
    $(NGHTTP2_LIBS) $(PROTOBUF_C_LIBS) -lpthread -lm -ldl
