noinst_LIBRARIES += libsecurity.a
# libtrilith has these files, too.
secret_sources = src/security/authority.c src/security/authority.h src/security/secret.c \
    include/trilith/security/secret.h
libsecurity_a_SOURCES = $(secret_sources) src/security/credentials.c src/security/tls.c \
    src/security/tls_internal.h include/trilith/security/credentials.h \
    include/trilith/security/tls.h
libsecurity_a_CPPFLAGS = $(AM_CPPFLAGS) $(OPENSSL_CFLAGS)
