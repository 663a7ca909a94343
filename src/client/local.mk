lib_LIBRARIES += libtrilith.a
libtrilith_a_SOURCES = src/client/client.c src/client/client_names.c src/client/client_ops.c \
    src/client/client_lock.c src/client/client_retry.c src/client/client_routes.c src/client/client_watch.c \
    src/client/client_txn.c src/client/client_headers.c \
    src/client/client_response.c src/base/address.c src/base/base64.c src/base/clock.c src/base/utf8.c \
    src/client/client_cluster.c src/client/client_scan.c include/trilith/client/client_results.h \
    include/trilith/client/client_txn.h \
    src/client/client_direct.c src/client/client_replicas.c include/trilith/client/client_replicas.h \
    src/client/client_tls.c src/client/client_tls.h \
    src/client/client_endpoint.c include/trilith/client/client_endpoint.h \
    src/client/client_settings.c src/client/client_state.h include/trilith/client/client_waiting.h \
    src/client/client_pool.c src/client/client_internal.h include/trilith/client/client_pool.h \
    src/client/client_credentials.c include/trilith/client/client_credentials.h $(secret_sources)
libtrilith_a_SOURCES += src/client/send/attempt.c src/client/send/follow.c src/client/send/probe.c \
    src/client/send/rounds.c src/client/send/run.c src/client/send/send.h src/client/send/transfer.c
libtrilith_a_SOURCES += src/client/decode/members.c src/client/decode/members.h src/client/decode/results.c \
    src/encoding/json.c src/encoding/json_reader.c
# The library has its own end of a failed assertion, which must not replace that of the programs.
libtrilith_a_CPPFLAGS = $(AM_CPPFLAGS) $(CURL_CFLAGS) $(JANSSON_CFLAGS) $(OPENSSL_CFLAGS) \
    -Dtl_assert_failed=client_assert_failed
libtrilith_a_CFLAGS = $(AM_CFLAGS) -fPIC
pkginclude_HEADERS += include/trilith/client.h

# The shared library has the same objects. Its number increases with each release that changes a
# struct or a function of client.h incompatibly, which tests/lint/abi.py notices.
sharedlibdir = $(libdir)
sharedlib_PROGRAMS = libtrilith.so.2
libtrilith_so_2_SOURCES =
libtrilith_so_2_DEPENDENCIES = libtrilith.a src/client/exports.map
libtrilith_so_2_LDFLAGS = -shared -Wl,-soname,libtrilith.so.2 \
    -Wl,--version-script=$(srcdir)/src/client/exports.map
libtrilith_so_2_LDADD = $(libtrilith_a_OBJECTS) $(CURL_LIBS) $(JANSSON_LIBS) $(OPENSSL_LIBS)
install-data-hook:
	ln -sf libtrilith.so.2 '$(DESTDIR)$(libdir)/libtrilith.so'
uninstall-local:
	rm -f '$(DESTDIR)$(libdir)/libtrilith.so'

pkgconfigdir = $(libdir)/pkgconfig
pkgconfig_DATA = src/client/trilith.pc
EXTRA_DIST += src/client/abi.txt src/client/exports.map clients/cases.json
