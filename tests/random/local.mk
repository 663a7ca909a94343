# Random commands on the real store, and larger memory pages (docs/testing/random-commands.md).
noinst_PROGRAMS += trilith-random
trilith_random_SOURCES = tests/random/compare.c tests/random/generator.c tests/random/main.c \
    tests/random/queue.c tests/random/random.h tests/random/replica.c tests/random/run.c \
    tests/random/sizes.c tests/lib/large_pages.c tests/lib/large_pages.h tests/lib/tmpdir.c \
    tests/lib/tmpdir.h $(model_sources)
trilith_random_CPPFLAGS = $(AM_CPPFLAGS) -I$(top_srcdir) $(LMDB_CFLAGS)
trilith_random_LDADD = libkv.a $(STORE_LIBS)
trilith_random_LDFLAGS = -Wl,--wrap=lmdb_env_create_file

# The sample includes a seed in which LMDB fails to split a page of 4 KiB.
check-random-sample: trilith-random
	./trilith-random --seed 1001 --seeds 12
# Each run begins at another seed.
RANDOM_SECONDS = 3600
check-random-long: trilith-random
	./trilith-random --seed $$(date +%s)000 --seconds $(RANDOM_SECONDS)

store_unit_tests = tests/unit/test_log_store tests/unit/test_memtable tests/unit/test_prefetch \
    tests/unit/test_snapshot tests/unit/test_store_durable tests/unit/test_view_threads
check-page-sizes: trilith-random tests/lib/page_shim.so $(store_unit_tests)
	set -e; for bytes in 16384 65536; do \
	    export LD_PRELOAD='$(abs_builddir)/tests/lib/page_shim.so' PAGE_SHIM_BYTES=$$bytes; \
	    for test in $(store_unit_tests); do $$test; done; \
	    ./trilith-random --queue --seed 2; \
	    ./trilith-random --queue --seed 2 --old-pages $$((bytes < 32768 ? bytes : 32768)); done
	./trilith-random --queue --seed 2 --old-pages 32768
.PHONY: check-page-sizes check-random-long check-random-sample
