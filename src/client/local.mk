lib_LIBRARIES += libtrilith.a
libtrilith_a_SOURCES = src/client/client.c src/client/client_names.c src/client/client_ops.c \
    src/client/client_lock.c src/client/client_routes.c src/client/client_watch.c \
    src/client/client_pool.c src/client/client_internal.h include/trilith/client_pool.h \
    src/client/client_credentials.c include/trilith/client_credentials.h $(secret_sources)
libtrilith_a_CPPFLAGS = $(AM_CPPFLAGS) $(CURL_CFLAGS) $(JANSSON_CFLAGS) $(OPENSSL_CFLAGS)
pkginclude_HEADERS += include/trilith/client.h

if HAVE_CRITERION
check_PROGRAMS += tests/unit/test_client
tests_unit_test_client_SOURCES = tests/lib/net_names.c tests/unit/client/test_client.c \
    tests/unit/client/test_credentials.c tests/unit/client/test_routes.c tests/lib/net_names.h
tests_unit_test_client_CPPFLAGS = $(AM_CPPFLAGS) -I$(top_srcdir) -I$(top_srcdir)/src/client \
    $(CRITERION_CFLAGS)
tests_unit_test_client_LDADD = libtrilith.a libwire.a libbase.a $(CURL_LIBS) $(JANSSON_LIBS) \
    $(XXHASH_LIBS) $(OPENSSL_LIBS) $(CRITERION_LIBS) -lpthread
endif
