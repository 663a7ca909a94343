# trilith-bench, and scripts that measure and compare. The load generator is in src/trilith/load.
bin_PROGRAMS += trilith-bench
trilith_bench_SOURCES = bench/trilith_bench.c bench/protocols.c bench/protocols.h $(load_sources)
trilith_bench_CPPFLAGS = $(AM_CPPFLAGS) -I$(top_srcdir)/src/trilith $(JANSSON_CFLAGS)
bench/trilith_bench-trilith_bench.$(OBJEXT): version.h
trilith_bench_LDADD = libtrilith.a libwire.a libsecurity.a libbase.a $(CURL_LIBS) $(JANSSON_LIBS) \
    $(XXHASH_LIBS) $(OPENSSL_LIBS)
EXTRA_DIST += bench/client_python.py \
    bench/cold.py bench/compare.py bench/cost.py bench/cost.txt bench/links.py bench/scale_cost.py \
    bench/compare_kubernetes.py bench/shard_throughput.py bench/timing.py bench/watch.py bench/README.md \
    bench/compare_history.py bench/memory.py bench/rest.py bench/client_overload.mjs bench/client_overload.py
EXTRA_DIST += bench/chart.py bench/configuration.py bench/counts.py bench/import.py \
    bench/large_tables.py bench/pauses.py bench/roles.py bench/snapshot.py bench/versions.py

# ---- counted costs ----
# This program needs the headers of Valgrind, so only `scripts/test cost` builds it.
EXTRA_PROGRAMS = bench/lockstep
CLEANFILES += bench/lockstep
bench_lockstep_SOURCES = bench/lockstep.c
bench_lockstep_CPPFLAGS = $(AM_CPPFLAGS) -I$(top_srcdir) $(UV_CFLAGS)
bench_lockstep_LDFLAGS = $(AM_LDFLAGS) -Wl,--wrap=worker_start,--wrap=thread_start,--wrap=log_store_has_unflushed_meta
bench_lockstep_LDADD = $(trilithd_LDADD)

# ---- the clients beside those of etcd ----
EXTRA_PROGRAMS += bench/client_drivers/driver
CLEANFILES += bench/client_drivers/driver
bench_client_drivers_driver_SOURCES = bench/client_drivers/driver.c bench/client_drivers/driver.h \
    bench/client_drivers/gateway.c bench/client_drivers/library.c
bench_client_drivers_driver_CPPFLAGS = $(AM_CPPFLAGS) $(CURL_CFLAGS) $(JANSSON_CFLAGS)
bench_client_drivers_driver_LDADD = $(trilith_bench_LDADD)
EXTRA_DIST += bench/clients.py bench/client_drivers/__init__.py bench/client_drivers/driver.py \
    bench/client_drivers/driver.ts bench/client_drivers/plain.py bench/client_drivers/runners.py

# ---- the pictures of the dashboard in docs/ ----
screenshots: trilithd trilith trilith-bench
	$(install_packages) chromium chromium-driver fonts-inter pngquant
	builddir='$(abs_builddir)' PYTHONDONTWRITEBYTECODE=1 $(srcdir)/scripts/screenshots.py
.PHONY: screenshots
