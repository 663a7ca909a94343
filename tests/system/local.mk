# System tests run real processes on loopback; see docs/testing/system-tests.md.

# tests/system cannot be distributed as a whole, because a build puts objects and logs in a directory of that name.
EXTRA_DIST += pyproject.toml tests/conftest.py tests/system/first_tier.sh tests/system/lib tests/system/plugins \
    tests/system/stored_formats
EXTRA_DIST += tests/system/api tests/system/backups tests/system/cli tests/system/clients tests/system/etcd \
    tests/system/harness tests/system/installation tests/system/monitoring tests/system/older_apis \
    tests/system/replication tests/system/security tests/system/sharding tests/system/storage
CLEANFILES += axe-core-*.tgz

# ---- programs that the tests use ----
noinst_PROGRAMS += tests/system/sync_shim.so
tests_system_sync_shim_so_SOURCES = tests/system/sync_shim.c
tests_system_sync_shim_so_CPPFLAGS = $(AM_CPPFLAGS) $(LMDB_CFLAGS)
tests_system_sync_shim_so_CFLAGS = $(AM_CFLAGS) -fPIC -Wno-pedantic -Wno-missing-prototypes
tests_system_sync_shim_so_LDFLAGS = -shared
tests_system_sync_shim_so_LDADD = -ldl

noinst_PROGRAMS += tests/system/clock_shim.so
tests_system_clock_shim_so_SOURCES = tests/system/clock_shim.c
tests_system_clock_shim_so_CFLAGS = $(AM_CFLAGS) -fPIC -Wno-pedantic -Wno-missing-prototypes
tests_system_clock_shim_so_LDFLAGS = -shared
tests_system_clock_shim_so_LDADD = -ldl

noinst_PROGRAMS += tests/system/kill_shim.so
tests_system_kill_shim_so_SOURCES = tests/system/kill_shim.c
tests_system_kill_shim_so_CFLAGS = $(tests_system_clock_shim_so_CFLAGS)
tests_system_kill_shim_so_LDFLAGS = -shared
tests_system_kill_shim_so_LDADD = -ldl

noinst_PROGRAMS += tests/system/fail_shim.so
tests_system_fail_shim_so_SOURCES = tests/system/fail_shim.c
tests_system_fail_shim_so_CFLAGS = $(tests_system_clock_shim_so_CFLAGS)
tests_system_fail_shim_so_LDFLAGS = -shared
tests_system_fail_shim_so_LDADD = -ldl

noinst_PROGRAMS += tests/system/client_load
tests_system_client_load_SOURCES = tests/system/client_load.c
tests_system_client_load_LDADD = libtrilith.a libbase.a $(CURL_LIBS) $(JANSSON_LIBS) $(OPENSSL_LIBS)

noinst_PROGRAMS += tests/system/client_readers
tests_system_client_readers_SOURCES = tests/system/client_readers.c
tests_system_client_readers_LDADD = $(tests_system_client_load_LDADD)

noinst_PROGRAMS += tests/system/client_service
tests_system_client_service_SOURCES = tests/system/client_service.c
tests_system_client_service_CPPFLAGS = $(AM_CPPFLAGS) $(JANSSON_CFLAGS)
tests_system_client_service_LDADD = $(tests_system_client_load_LDADD)

# A sanitizer would slow the volume down. LDFLAGS enables it too, and follows a program's own flags.
noinst_PROGRAMS += tests/system/volume_server
tests_system_volume_server_SOURCES = tests/system/volume_server.c
tests_system_volume_server_CFLAGS = $(AM_CFLAGS) -fno-sanitize=all
tests_system_volume_server_LINK = $(CCLD) $(CFLAGS) $(LDFLAGS) -fno-sanitize=all -o $@

# The objects of the server and of the command line, with a hook that makes certain entries fatal.
poisoned_programs = tests/system/poisoned/trilithd tests/system/poisoned/trilith
noinst_PROGRAMS += $(poisoned_programs)
tests_system_poisoned_trilithd_SOURCES = tests/system/poison.c
tests_system_poisoned_trilithd_LDADD = $(trilithd_OBJECTS) $(trilithd_LDADD)
tests_system_poisoned_trilithd_DEPENDENCIES = trilithd$(EXEEXT)
tests_system_poisoned_trilith_SOURCES = tests/system/poison.c
tests_system_poisoned_trilith_LDADD = $(trilith_OBJECTS) $(trilith_LDADD)
tests_system_poisoned_trilith_DEPENDENCIES = trilith$(EXEEXT)

system_test_needs = trilithd trilith trilith-bench tests/system/client_load tests/system/client_readers \
    tests/system/clock_shim.so tests/system/sync_shim.so tests/system/volume_server
system_test_needs += tests/system/fail_shim.so tests/system/kill_shim.so $(poisoned_programs)
system-test-needs: $(system_test_needs)
.PHONY: system-test-needs

TESTS += tests/system/first_tier.sh
