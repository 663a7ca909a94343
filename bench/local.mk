# trilith-bench, and scripts that measure and compare. The load generator is in src/trilith/load.
bin_PROGRAMS += trilith-bench
trilith_bench_SOURCES = bench/trilith_bench.c $(load_sources)
trilith_bench_CPPFLAGS = $(AM_CPPFLAGS) -I$(top_srcdir)/src/trilith $(JANSSON_CFLAGS)
bench/trilith_bench-trilith_bench.$(OBJEXT): version.h
trilith_bench_LDADD = libtrilith.a libwire.a libsecurity.a libbase.a $(CURL_LIBS) $(JANSSON_LIBS) \
    $(XXHASH_LIBS) $(OPENSSL_LIBS)
EXTRA_DIST += bench/client_javascript.mjs bench/client_javascript.py bench/client_python.py \
    bench/cold.py bench/compare.py bench/watch.py bench/README.md
EXTRA_DIST += bench/compare_kubernetes.py bench/shard_throughput.py

bench-cold: trilithd trilith trilith-bench
	$(install_packages) fio e2fsprogs mount
	$(system_test_environment) $(srcdir)/bench/cold.py $(OPTIONS)
.PHONY: bench-cold
