noinst_LIBRARIES += libsecurity.a
# These files are also part of libtrilith.
secret_sources = src/security/authority.c src/security/authority.h src/security/secret.c \
    include/trilith/security/secret.h
libsecurity_a_SOURCES = $(secret_sources) src/security/client_chain.c src/security/credentials.c \
    src/security/tls.c src/security/tls_internal.h include/trilith/security/credentials.h \
    include/trilith/security/tls.h src/security/password.c include/trilith/security/password.h
libsecurity_a_CPPFLAGS = $(AM_CPPFLAGS) $(OPENSSL_CFLAGS)

key_files_sources = tests/lib/key_files.c tests/lib/key_files.h tests/lib/tmpdir.c \
    tests/lib/tmpdir.h

if HAVE_CRITERION
check_PROGRAMS += tests/unit/test_security
tests_unit_test_security_SOURCES = $(key_files_sources) tests/fuzz/fuzz_security.c \
    tests/fuzz/fuzz.h tests/unit/security/test_secret.c tests/unit/security/test_tls.c
tests_unit_test_security_CPPFLAGS = $(AM_CPPFLAGS) -I$(top_srcdir) $(OPENSSL_CFLAGS) $(CRITERION_CFLAGS)
tests_unit_test_security_LDADD = libsecurity.a libbase.a $(OPENSSL_LIBS) $(XXHASH_LIBS) $(UNIT_LIBS)
endif
