# Random commands on the real store, and larger memory pages (docs/testing/tools.md).
noinst_PROGRAMS += trilith-random
trilith_random_SOURCES = tests/random/compare.c tests/random/generator.c tests/random/main.c \
    tests/random/queue.c tests/random/random.h tests/random/replica.c tests/random/run.c \
    tests/random/sizes.c tests/random/versions.c tests/lib/large_pages.c tests/lib/large_pages.h \
    tests/lib/tmpdir.c tests/lib/tmpdir.h $(model_sources)
trilith_random_CPPFLAGS = $(AM_CPPFLAGS) -I$(top_srcdir) $(LMDB_CFLAGS)
trilith_random_LDADD = libkv.a $(STORE_LIBS)
trilith_random_LDFLAGS = -Wl,--wrap=lmdb_env_create_file
