# System tests run real processes on loopback; see docs/testing/system-tests.md. `make help` describes the targets.

# tests/system cannot be distributed as a whole, because a build puts objects and logs in a directory of that name.
EXTRA_DIST += pyproject.toml tests/conftest.py tests/system/first_tier.sh tests/system/lib tests/system/plugins \
    tests/system/stored_formats
EXTRA_DIST += tests/system/api tests/system/backups tests/system/cli tests/system/clients tests/system/etcd \
    tests/system/installation tests/system/monitoring tests/system/older_apis tests/system/replication \
    tests/system/security tests/system/sharding tests/system/storage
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

noinst_PROGRAMS += tests/system/client_load
tests_system_client_load_SOURCES = tests/system/client_load.c
tests_system_client_load_LDADD = libtrilith.a libbase.a $(CURL_LIBS) $(JANSSON_LIBS) $(OPENSSL_LIBS)

noinst_PROGRAMS += tests/system/client_service
tests_system_client_service_SOURCES = tests/system/client_service.c
tests_system_client_service_CPPFLAGS = $(AM_CPPFLAGS) $(JANSSON_CFLAGS)
tests_system_client_service_LDADD = $(tests_system_client_load_LDADD)

# The objects of the server and of the command line, with a hook that makes certain entries fatal.
poisoned_programs = tests/system/poisoned/trilithd tests/system/poisoned/trilith
noinst_PROGRAMS += $(poisoned_programs)
tests_system_poisoned_trilithd_SOURCES = tests/system/poison.c
tests_system_poisoned_trilithd_LDADD = $(trilithd_OBJECTS) $(trilithd_LDADD)
tests_system_poisoned_trilithd_DEPENDENCIES = trilithd$(EXEEXT)
tests_system_poisoned_trilith_SOURCES = tests/system/poison.c
tests_system_poisoned_trilith_LDADD = $(trilith_OBJECTS) $(trilith_LDADD)
tests_system_poisoned_trilith_DEPENDENCIES = trilith$(EXEEXT)

system_test_needs = trilithd trilith trilith-backup trilith-bench tests/system/client_load \
    tests/system/clock_shim.so tests/system/sync_shim.so
system_test_needs += $(poisoned_programs)
system-test-needs: $(system_test_needs)
.PHONY: system-test-needs

system_test_environment = builddir='$(abs_builddir)' PYTHONDONTWRITEBYTECODE=1
# The system's Python runs the tests, because the first one in PATH may not see the modules of packages.
pytest = $(system_test_environment) /usr/bin/python3 -m pytest
# $(run_system)NAME.py runs one file of tests, and shows its output.
run_system = $(pytest) -s -v --no-skips $(abs_srcdir)/tests/system/*/test_

# ---- the system tests of `make check` and `make check-system` ----
TESTS += tests/system/first_tier.sh
check-system: $(system_test_needs) libtrilith.so.1
	$(pytest) $(srcdir)/tests/system -n auto -m 'not alone'
	$(pytest) $(srcdir)/tests/system -m alone
# `make system NAME=FILE OPTIONS=ARGUMENTS` runs the tests of test_FILE.py.
system: $(system_test_needs) libtrilith.so.1
	@test -f $(srcdir)/tests/system/*/'test_$(NAME).py' || \
	    { echo "NAME is '$(NAME)', but must be one of the names that \`make help\` lists." >&2; exit 2; }
	$(run_system)$(NAME).py $(OPTIONS)
.PHONY: check-system system

# ---- long tests ----
# long-NAME runs test_NAME.py with the options of this table, or with those of `make long-NAME OPTIONS=...`.
LONG_TESTS = backup clocks crash disk_damage emptied_disks failover handover hostile large_restart log_verify long_keys loop_latency members \
    folders log_archive log_archive_defects log_archiver power_cut repair resharding slow_flush snapshot soak tentative transactions \
    undelete upgrade client_examples client_scenarios etcd_lists
long-backup: OPTIONS = --set rows=1000000 -k shapes
long-client_examples: OPTIONS = -k faults --set rounds=20
long-client_scenarios: OPTIONS = --tier 3
long-clocks: OPTIONS = --set seeds=50
long-crash: OPTIONS = --set rounds=100
long-disk_damage: OPTIONS = -k random_damage --set rounds=200
long-emptied_disks: OPTIONS = --tier all
long-etcd_lists: OPTIONS = --tier 3
long-failover: OPTIONS = --set tries=20
long-handover: OPTIONS = --tier all --set tries=20 --set rounds=5
long-folders: OPTIONS = --tier 2,3
long-hostile: OPTIONS = --set seconds=10
long-large_restart: OPTIONS = --set rows=1000000
long-log_archive: OPTIONS = --tier all --set rounds=10 --set restores=20
long-log_archive_defects: OPTIONS = --tier all
long-log_archiver: OPTIONS = --tier all
long-log_verify: OPTIONS = --set entries=1000000 --set log_retain=1GiB
long-long_keys: OPTIONS = -k memory --set watches=100000
long-loop_latency: OPTIONS = --set seconds=20
long-members: OPTIONS = --set rounds=5
long-power_cut: OPTIONS = -k random_cuts --set cuts=300
long-repair: OPTIONS = --set flips=200
long-resharding: OPTIONS = --tier 3
long-slow_flush: OPTIONS = --tier all --set seconds=300
long-snapshot: OPTIONS = --set rows=1000000 --set kills=10
long-soak: OPTIONS = --tier 3 --set minutes=10
long-tentative: OPTIONS = --set rounds=30
long-transactions: OPTIONS = -k bank --set faults=40 --set backups=50
long-undelete: OPTIONS = -k large_deletion --set keys=50000
long-upgrade: OPTIONS = --set rounds=5

long_targets = $(LONG_TESTS:%=long-%) long-links check-scale check-exchange check-volumes
check-long: $(long_targets)
# scripts/release runs each of these targets as a step of its own, so that it can resume between them.
list-long:
	@echo $(long_targets)
$(LONG_TESTS:%=long-%): $(system_test_needs)
	$(run_system)$(@:long-%=%).py --measure $(OPTIONS)
.PHONY: check-long list-long $(LONG_TESTS:%=long-%)

check-soak: trilithd trilith tests/system/client_service
	$(run_system)client_soak.py --tier 3 $(OPTIONS)
check-workers: trilithd trilith
	$(install_packages) python3-celery python3-gevent python3-gunicorn
	$(run_system)client_python.py --tier 3 -k workers
.PHONY: check-soak check-workers

# ---- large clusters ----
# Up to 72 nodes would saturate one disk, so their data is in memory.
in_memory = TRILITH_TEST_DIR=$${TRILITH_TEST_DIR:-/dev/shm}
run_scale = $(in_memory) $(run_system)
check-scale: $(system_test_needs)
	$(run_scale)scale.py --measure -k lost_zone --set shards=24 --set spares=0 --set idle=30 --set replace_after=10
	$(run_scale)scale.py --measure --tier 3
	$(run_system)healing.py --tier all
	$(run_scale)contention.py --measure --tier 3
	$(run_scale)distant_zones.py --measure --tier 3
	$(in_memory) $(run_bench)scale_cost.py
.PHONY: check-scale

# Exchanges all machines of eight clusters twice, with the default times. This takes half an hour.
check-exchange: $(system_test_needs)
	$(run_scale)exchange.py --tier 3 $(OPTIONS)
.PHONY: check-exchange

# Ten loads of ten minutes on limited disks. With -s, the workers of `-n` would lose their figures.
check-volumes: trilithd trilith trilith-bench
	TRILITH_TEST_DIR=$${TRILITH_TEST_DIR:-.} $(pytest) -v --no-skips --dist load --tier 3 \
	    $(abs_srcdir)/tests/system/storage/test_long_jobs.py \
	    $(abs_srcdir)/tests/system/storage/test_volumes.py $(OPTIONS)
.PHONY: check-volumes

# ---- tests that need a special build ----
check-crash-points: $(system_test_needs)
	$(run_system)crash_points.py --tier 3
.PHONY: check-crash-points

# ---- programs that were written for etcd ----
# These targets install what they need. Kubernetes comes from conda-forge, which needs micromamba, unless
# KUBERNETES_BIN names a directory with its programs.
install_packages = $(srcdir)/scripts/install-packages --no-tests python3 openssl
KUBERNETES_BIN = kubernetes/bin
kubernetes/bin/kube-apiserver:
	@command -v micromamba >/dev/null || \
	    { echo "Install micromamba, or set KUBERNETES_BIN to a directory with the programs of Kubernetes." >&2; exit 1; }
	micromamba create -q -y -p '$(abs_builddir)/kubernetes' --override-channels -c conda-forge kubernetes-server=1.34 kubernetes-client=1.34
check-kubernetes: trilithd trilith $(KUBERNETES_BIN)/kube-apiserver
	$(install_packages) etcd-server
	$(run_system)kubernetes.py --tier 3 --set bin='$(KUBERNETES_BIN)' $(OPTIONS)
compare-kubernetes: trilithd trilith $(KUBERNETES_BIN)/kube-apiserver
	$(srcdir)/scripts/install-packages --all
	$(system_test_environment) $(srcdir)/bench/compare_kubernetes.py --bin '$(KUBERNETES_BIN)'
check-patroni: trilithd trilith
	$(install_packages) patroni python3-etcd postgresql
	$(run_system)patroni.py --tier 3
check-etcd-e2e: trilithd
	$(install_packages) curl iproute2 etcd-client golang-go golang-etcd-server-dev
	$(run_system)etcd_e2e.py --tier 3 $(OPTIONS)
.PHONY: check-etcd-e2e check-kubernetes check-patroni compare-kubernetes

# ---- ways to install and deploy ----
# These targets need a Docker engine. RELEASE is 12 or 13, and by default the Debian release of this machine.
check-archive: trilithd trilith
	$(install_packages) patchelf
	$(run_system)archive.py --tier 3
# SeaweedFS comes from conda-forge, unless WEED names its program. PACKAGES may name a directory with built packages.
WEED = seaweedfs/bin/weed
seaweedfs/bin/weed:
	@command -v micromamba >/dev/null || { echo "Install micromamba, or set WEED to the program of SeaweedFS." >&2; exit 1; }
	micromamba create -q -y -p '$(abs_builddir)/seaweedfs' --override-channels -c conda-forge seaweedfs
check-backup-s3: $(WEED)
	$(srcdir)/scripts/install-packages --all
	RELEASE='$(RELEASE)' $(run_system)backup_s3.py --tier 3 --set weed='$(WEED)' --set packages='$(PACKAGES)' $(OPTIONS)
check-containers: $(system_test_needs)
	$(run_system)containers.py --tier 3
check-package:
	$(install_packages) git
	RELEASE='$(RELEASE)' $(run_system)package.py --tier 3 $(OPTIONS)
check-statefulset: trilithd trilith $(KUBERNETES_BIN)/kube-apiserver
	$(install_packages)
	$(run_system)statefulset.py --tier 3 --set bin='$(KUBERNETES_BIN)'
check-unprivileged:
	RELEASE='$(RELEASE)' $(srcdir)/scripts/check-unprivileged
.PHONY: check-archive check-backup-s3 check-containers check-package check-statefulset check-unprivileged

# These targets bootstrap a minimal Debian, and need root or sudo.
check-fresh:
	RELEASE='$(RELEASE)' $(srcdir)/scripts/check-fresh
check-symbolic:
	RELEASE='$(RELEASE)' $(srcdir)/scripts/check-fresh tests/system/installation/symbolic.sh
.PHONY: check-fresh check-symbolic

check-arm64: trilithd trilith
	$(srcdir)/scripts/install-packages
	$(srcdir)/scripts/check-arm64 arm64 env $(run_system)architectures.py --tier 3
.PHONY: check-arm64

# Runs the quickstart in gVisor, which has its own loopback and discards file writes, so the programs are built first.
check-gvisor: all
	$(install_packages) curl runsc
	cd $(srcdir) && runsc --rootless --network=none do scripts/quickstart --once
.PHONY: check-gvisor
