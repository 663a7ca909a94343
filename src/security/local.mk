noinst_LIBRARIES += libsecurity.a
# These files are also part of libtrilith.
secret_sources = src/security/authority.c src/security/authority.h src/security/secret.c \
    include/trilith/security/secret.h
libsecurity_a_SOURCES = $(secret_sources) src/security/client_chain.c src/security/credentials.c \
    src/security/tls.c src/security/tls_internal.h include/trilith/security/credentials.h \
    include/trilith/security/tls.h src/security/password.c include/trilith/security/password.h \
    src/security/static_program.c include/trilith/security/static_program.h
libsecurity_a_CPPFLAGS = $(AM_CPPFLAGS) $(OPENSSL_CFLAGS)

key_files_sources = tests/lib/key_files.c tests/lib/key_files.h tests/lib/tmpdir.c \
    tests/lib/tmpdir.h
