# System tests run real processes on loopback. `make help` describes the targets.

# The directory itself cannot be distributed, because a build has its objects and logs under the same name.
EXTRA_DIST += $(srcdir)/tests/system/*.py $(srcdir)/tests/system/*.sh tests/system/lib tests/system/library_types.c \
    tests/system/etcd_streams.js tests/system/package.Dockerfile tests/system/stored_formats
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

system_test_needs = trilithd trilith trilith-bench tests/system/client_load tests/system/clock_shim.so \
    tests/system/sync_shim.so
system-test-needs: $(system_test_needs)
.PHONY: system-test-needs

system_test_environment = builddir='$(abs_builddir)' PYTHONDONTWRITEBYTECODE=1

# ---- tests of `make check` ----
# scripts/test runs the first list with sanitizers, and the second one in `make distcheck`.
sanitized_system_tests = tests/system/basic.py tests/system/command_line.py tests/system/faults.py \
    tests/system/security_hostile.py tests/system/shell.py
release_system_tests = tests/system/api_description.py tests/system/completion.sh tests/system/linear.py \
    tests/system/log_verify.py tests/system/manual.sh tests/system/one_key_space.py tests/system/set_aside.py \
    tests/system/log_damage.py tests/system/stored_formats.py
TESTS += $(sanitized_system_tests) $(release_system_tests)

# ---- tests of `make check-system` ----
# Each test has a target system-NAME, so that `make -j` runs several at once. The longest tests start first.
# small_machines and snapshot keep the disk busy, so they run beside tests that have their data in memory.
SYSTEM_TESTS = small_machines resharding readiness dashboard members transactions snapshot backup_schedule client_python \
    client_javascript client_generated
SYSTEM_TESTS += admin_commands alerts archive backup backup_shards balancer_cli checkpoints clocks cold_cache \
    compat_causal compat_key_value_store compat_kvs crash demo deployment disk_damage dns_names documents etcd_clients \
    etcd_differential etcd_hostile etcd_locks etcd_recovery etcd_streams etcd_txns experiments export failover fsync \
    growth h2o handover hostile http2 image lab large_restart library locks loop_latency moves node_config old_names \
    overview power_cut quickstart repair routing salvage scale security security_clients security_hostile security_procedures \
    service sessions shards shards_status slow_flush space tentative transactions_power_cut \
    undelete upgrade watches

# These tests need no real disk. If MEMORY_DIR names a directory on a tmpfs, they keep their data there. Their many
# nodes would keep a disk busy, and a disk that stalls for all nodes at once causes elections and timeouts.
MEMORY_TESTS = admin_commands alerts backup backup_schedule backup_shards balancer_cli checkpoints \
    compat_causal compat_key_value_store \
    compat_kvs dashboard deployment disk_damage dns_names documents etcd_clients etcd_differential etcd_hostile etcd_locks \
    etcd_recovery etcd_streams etcd_txns experiments export failover growth handover hostile http2 library locks \
    members moves node_config old_names overview readiness repair resharding routing salvage scale security security_clients \
    security_hostile security_procedures service sessions shards shards_status space tentative transactions undelete upgrade \
    watches client_python client_javascript client_generated
$(MEMORY_TESTS:%=system-%): data_place = $${MEMORY_DIR:+TRILITH_TEST_DIR=$$MEMORY_DIR TRILITH_ALLOW_ANY_FS=yes}

run_test = env $(data_place) $(system_test_environment) $(srcdir)/tests/run
check-system: $(SYSTEM_TESTS:%=system-%) system-power-cut-planted
$(SYSTEM_TESTS:%=system-%): $(system_test_needs)
	@$(run_test) $(@:system-%=%) $(srcdir)/tests/system/$(@:system-%=%).py
system-library: libtrilith.so.1
# These two tests use the same ports.
system-experiments: system-lab
# Checks that power_cut.py detects lost writes, and runs its case of a failed flush.
system-power-cut-planted: $(system_test_needs)
	@$(run_test) power_cut_40 $(srcdir)/tests/system/power_cut.py --expect-loss 40
	@$(run_test) power_cut_41 $(srcdir)/tests/system/power_cut.py --expect-loss 41
	@$(run_test) power_cut_cache $(srcdir)/tests/system/power_cut.py --cache
.PHONY: check-system $(SYSTEM_TESTS:%=system-%) system-power-cut-planted

# ---- long tests ----
# long-NAME runs NAME.py with the options of this table, or with those of `make long-NAME OPTIONS=...`.
LONG_TESTS = backup clocks crash disk_damage failover handover hostile large_restart links log_verify loop_latency members \
    power_cut repair resharding slow_flush snapshot soak tentative transactions undelete upgrade client_python client_javascript
long-backup: OPTIONS = --rows 1000000 --only shapes
long-client_javascript: OPTIONS = --only faults --rounds 20
long-client_python: OPTIONS = --only faults --rounds 20
long-clocks: OPTIONS = --seeds 50
long-crash: OPTIONS = --rounds 100
long-disk_damage: OPTIONS = --only rounds --rounds 200
long-failover: OPTIONS = --tries 20
long-handover: OPTIONS = --tries 20 --rounds 5 --long
long-hostile: OPTIONS = --seconds 10
long-large_restart: OPTIONS = --rows 1000000
long-links: OPTIONS = --rates 20,100,1000 --nodes 3,5 --delays 0,1,2 --etcd
long-log_verify: OPTIONS = --entries 1000000 --log-retain 1GiB
long-loop_latency: OPTIONS = --seconds 20
long-members: OPTIONS = --rounds 5
long-power_cut: OPTIONS = --cuts 300
long-repair: OPTIONS = --flips 200
long-resharding: OPTIONS = --rows 1000000
long-slow_flush: OPTIONS = --seconds 300 --roles follower,leader
long-snapshot: OPTIONS = --rows 1000000 --kills 10
long-soak: OPTIONS = --minutes 10
long-tentative: OPTIONS = --rounds 30
long-transactions: OPTIONS = --only bank --faults 40 --backups 50
long-undelete: OPTIONS = --keys 50000 --only large_deletion
long-upgrade: OPTIONS = --rounds 5

check-long: $(LONG_TESTS:%=long-%) check-scale
$(LONG_TESTS:%=long-%): $(system_test_needs)
	$(system_test_environment) $(srcdir)/tests/system/$(@:long-%=%).py $(OPTIONS)
long-power_cut: system-power-cut-planted
.PHONY: check-long $(LONG_TESTS:%=long-%)

# ---- large clusters ----
# Up to 72 nodes would saturate one disk, so their data is in MEMORY_DIR, or else in /dev/shm.
scale_environment = TRILITH_TEST_DIR=$${MEMORY_DIR:-/dev/shm} TRILITH_ALLOW_ANY_FS=yes $(system_test_environment)
check-scale: $(system_test_needs)
	$(scale_environment) $(srcdir)/tests/system/scale.py --only zones --shards 24 --spares 0 --idle 30 --replace-after 10
	$(scale_environment) $(srcdir)/tests/system/scale.py --only growth,upgrade
	$(scale_environment) $(srcdir)/tests/system/distant_zones.py
	$(scale_environment) $(srcdir)/tests/system/scale_cost.py
.PHONY: check-scale

# ---- tests that need a special build or a quiet machine ----
check-crash-points: $(system_test_needs)
	$(system_test_environment) $(srcdir)/tests/system/crash_points.py
check-timing: $(system_test_needs)
	$(system_test_environment) $(srcdir)/tests/system/limits.py
.PHONY: check-crash-points check-timing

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
	$(install_packages)
	$(system_test_environment) $(srcdir)/tests/system/kubernetes.py --bin '$(KUBERNETES_BIN)'
compare-kubernetes: trilithd trilith $(KUBERNETES_BIN)/kube-apiserver
	$(srcdir)/scripts/install-packages --all
	$(system_test_environment) $(srcdir)/tests/system/kubernetes.py --bin '$(KUBERNETES_BIN)' --compare
check-patroni: trilithd trilith
	$(install_packages) patroni python3-etcd postgresql
	$(system_test_environment) $(srcdir)/tests/system/patroni.py
check-etcd-e2e: trilithd
	$(install_packages) curl iproute2 etcd-client golang-go golang-etcd-server-dev
	$(system_test_environment) $(srcdir)/tests/system/etcd_e2e.py
.PHONY: check-etcd-e2e check-kubernetes check-patroni compare-kubernetes

# ---- ways to install and deploy ----
# These targets need a Docker engine. RELEASE is 12 or 13, and by default the Debian release of this machine.
check-archive: trilithd trilith
	$(install_packages) patchelf
	$(system_test_environment) $(srcdir)/tests/system/archive.py --image debian:trixie-slim
# SeaweedFS comes from conda-forge, unless WEED names its program. PACKAGES may name a directory with built packages.
WEED = seaweedfs/bin/weed
seaweedfs/bin/weed:
	@command -v micromamba >/dev/null || { echo "Install micromamba, or set WEED to the program of SeaweedFS." >&2; exit 1; }
	micromamba create -q -y -p '$(abs_builddir)/seaweedfs' --override-channels -c conda-forge seaweedfs
check-backup-s3: $(WEED)
	$(srcdir)/scripts/install-packages --all
	$(system_test_environment) RELEASE='$(RELEASE)' $(srcdir)/tests/system/backup_s3.py --weed '$(WEED)' --packages '$(PACKAGES)'
check-containers: $(system_test_needs)
	$(system_test_environment) srcdir=$(srcdir) $(srcdir)/tests/system/containers.py
check-package:
	$(install_packages) git
	$(system_test_environment) RELEASE='$(RELEASE)' $(srcdir)/tests/system/package.py
check-statefulset: trilithd trilith $(KUBERNETES_BIN)/kube-apiserver
	$(install_packages)
	$(system_test_environment) $(srcdir)/tests/system/statefulset.py --bin '$(KUBERNETES_BIN)'
check-unprivileged:
	RELEASE='$(RELEASE)' $(srcdir)/scripts/check-unprivileged
.PHONY: check-archive check-backup-s3 check-containers check-package check-statefulset check-unprivileged

# These targets bootstrap a minimal Debian, and need root or sudo.
check-fresh:
	RELEASE='$(RELEASE)' $(srcdir)/scripts/check-fresh
check-symbolic:
	RELEASE='$(RELEASE)' $(srcdir)/scripts/check-fresh tests/system/symbolic.sh
.PHONY: check-fresh check-symbolic

# gVisor has its own loopback, and discards what is written to the file system. So the programs are built before.
check-gvisor: all
	$(install_packages) curl runsc
	cd $(srcdir) && runsc --rootless --network=none do scripts/quickstart --once
.PHONY: check-gvisor

# ---- the pictures of the dashboard in docs/ ----
screenshots: trilithd trilith trilith-bench
	$(install_packages) chromium chromium-driver fonts-inter pngquant
	$(system_test_environment) $(srcdir)/tests/system/screenshots.py $(srcdir)/docs
.PHONY: screenshots
