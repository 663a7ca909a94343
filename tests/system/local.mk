# System tests: real processes on loopback. Those among TESTS are part of `make check`; the others
# have targets of their own, bounded by their options.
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

# CI runs the first ones with sanitizers, and the others in `make distcheck`.
sanitized_system_tests = tests/system/basic.py tests/system/faults.py tests/system/security_hostile.py \
    tests/system/shell.py tests/system/command_line.py
release_system_tests = tests/system/api_description.py tests/system/log_verify.py tests/system/completion.sh \
    tests/system/linear.py tests/system/manual.sh tests/system/one_key_space.py tests/system/set_aside.py
TESTS += $(sanitized_system_tests) $(release_system_tests)
dist_check_SCRIPTS += tests/system/admin_commands.py \
    tests/system/alerts.py tests/system/api_description.py tests/system/backup.py tests/system/basic.py \
    tests/system/compat_causal.py tests/system/log_verify.py tests/system/clocks.py tests/system/completion.sh \
    tests/system/containers.py tests/system/crash.py tests/system/crash_points.py \
    tests/system/dashboard.py tests/system/demo.py tests/system/documents.py \
    tests/system/etcd_clients.py tests/system/etcd_differential.py tests/system/etcd_hostile.py \
    tests/system/experiments.py tests/system/export.py \
    tests/system/failover.py tests/system/compat_key_value_store.py tests/system/faults.py \
    tests/system/growth.py tests/system/image.py tests/system/set_aside.py \
    tests/system/handover.py tests/system/hostile.py tests/system/http2.py tests/system/compat_kvs.py tests/system/lab.py \
    tests/system/library.py tests/system/limits.py tests/system/linear.py tests/system/links.py tests/system/manual.sh \
    tests/system/members.py tests/system/moves.py tests/system/dns_names.py tests/system/one_key_space.py tests/system/overview.py \
    tests/system/power_cut.py tests/system/security_procedures.py tests/system/quickstart.py tests/system/readiness.py \
    tests/system/repair.py tests/system/resharding.py tests/system/security.py tests/system/security_hostile.py \
    tests/system/command_line.py tests/system/locks.py tests/system/service.py tests/system/security_clients.py \
    tests/system/routing.py tests/system/large_restart.py tests/system/shards.py tests/system/shards_status.py tests/system/shell.py \
    tests/system/slow_flush.py tests/system/snapshot.py tests/system/soak.py tests/system/space.py \
    tests/system/fsync.py tests/system/tentative.py tests/system/loop_latency.py tests/system/upgrade.py \
    tests/system/watches.py
dist_check_SCRIPTS += tests/system/node_config.py
dist_check_SCRIPTS += tests/system/etcd_e2e.py tests/system/kubernetes.py tests/system/patroni.py
dist_check_SCRIPTS += tests/system/deployment.py tests/system/package.py tests/system/statefulset.py
dist_check_SCRIPTS += tests/system/archive.py tests/system/h2o.py tests/system/symbolic.sh tests/system/small_machines.py
EXTRA_DIST += tests/system/lib/engine.py tests/system/package.Dockerfile tests/system/lib/package_machine.py \
    tests/system/lib/package_unit.py
EXTRA_DIST += tests/run tests/system/lib/__init__.py tests/system/lib/cluster.py tests/system/lib/disk.py tests/system/lib/etcd_api.py tests/system/lib/load.py \
    tests/system/lib/namespaces.py tests/system/lib/needs.py tests/system/lib/secured.py tests/system/lib/shim.py
EXTRA_DIST += tests/system/library_types.c tests/system/lib/programs.py
EXTRA_DIST += tests/system/lib/browser.py tests/system/screenshots.py
CLEANFILES += axe-core-*.tgz

system_test_environment = builddir='$(abs_builddir)' PYTHONDONTWRITEBYTECODE=1
system_test_needs = trilithd trilith trilith-bench tests/system/sync_shim.so \
    tests/system/clock_shim.so tests/system/client_load
system-test-needs: $(system_test_needs)

# What CI runs beyond `make check`, each test with the length that it has by itself. Each is a target of its own, so
# that `make -j` runs tests that wait beside tests that compute. The longest ones begin.
SYSTEM_TESTS = resharding readiness dashboard members admin_commands alerts backup compat_causal clocks crash demo documents experiments export failover \
    compat_key_value_store growth handover hostile http2 image compat_kvs lab library locks moves dns_names overview power_cut security_procedures quickstart repair routing large_restart security_clients security security_hostile \
    shards shards_status slow_flush snapshot space fsync tentative loop_latency upgrade watches \
    service etcd_clients etcd_differential etcd_hostile
SYSTEM_TESTS += archive deployment h2o node_config small_machines
# These are not about disks. With the variable MEMORY_DIR, a directory of a tmpfs, they have their data there: their many nodes
# would keep a disk busy, and a disk that hangs for all nodes at once causes elections and timeouts at any step.
MEMORY_TESTS = admin_commands alerts backup compat_causal dashboard documents experiments export failover compat_key_value_store growth hostile http2 compat_kvs library locks members dns_names \
    overview security_procedures readiness repair resharding routing security_clients security security_hostile shards shards_status tentative watches \
    etcd_clients etcd_differential etcd_hostile
MEMORY_TESTS += deployment
MEMORY_TESTS += node_config
$(MEMORY_TESTS:%=system-%): data_place = $${MEMORY_DIR:+TRILITH_TEST_DIR=$$MEMORY_DIR TRILITH_ALLOW_ANY_FS=yes}
run_test = env $(data_place) $(system_test_environment) $(srcdir)/tests/run
check-system: $(SYSTEM_TESTS:%=system-%) system-power-cut-planted
$(SYSTEM_TESTS:%=system-%): $(system_test_needs)
	@$(run_test) $(@:system-%=%) $(srcdir)/tests/system/$(@:system-%=%).py
system-library: libtrilith.so.0
system-experiments: system-lab # they use the same ports
# That the power cuts find what they have to find. Needs root and loop devices, like power_cut.py itself.
system-power-cut-planted: $(system_test_needs)
	@$(run_test) power_cut_40 $(srcdir)/tests/system/power_cut.py --expect-loss 40
	@$(run_test) power_cut_41 $(srcdir)/tests/system/power_cut.py --expect-loss 41
	@$(run_test) power_cut_cache $(srcdir)/tests/system/power_cut.py --cache

# Figures that depend on the machine, against their limits: for a quiet one. About twenty minutes.
check-timing: $(system_test_needs)
	$(system_test_environment) $(srcdir)/tests/system/limits.py

# It prints the rates of backup and restore, and needs 8 GB of disk.
check-backup: $(system_test_needs)
	$(system_test_environment) $(srcdir)/tests/system/backup.py --rows 1000000 --only shapes
check-clocks: $(system_test_needs)
	$(system_test_environment) $(srcdir)/tests/system/clocks.py --seeds 50
check-crash: $(system_test_needs)
	$(system_test_environment) $(srcdir)/tests/system/crash.py --rounds 100
# Of a build with --enable-verify.
check-crash-points: $(system_test_needs)
	$(system_test_environment) $(srcdir)/tests/system/crash_points.py
# Needs a Docker engine with Compose, and the ports 8080 to 8086.
check-containers: $(system_test_needs)
	$(system_test_environment) srcdir=$(srcdir) $(srcdir)/tests/system/containers.py
check-failover: $(system_test_needs)
	$(system_test_environment) $(srcdir)/tests/system/failover.py --tries 20
check-handover: $(system_test_needs)
	$(system_test_environment) $(srcdir)/tests/system/handover.py --tries 20 --rounds 5 --long
# Needs root; beside it the same with etcd, where that is installed. About half an hour.
check-links: $(system_test_needs)
	$(system_test_environment) $(srcdir)/tests/system/links.py --rates 20,100,1000 --nodes 3,5 \
	    --delays 0,1,2 --etcd
check-hostile: $(system_test_needs)
	$(system_test_environment) $(srcdir)/tests/system/hostile.py --seconds 10
check-tentative: $(system_test_needs)
	$(system_test_environment) $(srcdir)/tests/system/tentative.py --rounds 30
check-turns: $(system_test_needs)
	$(system_test_environment) $(srcdir)/tests/system/loop_latency.py --seconds 20
check-upgrade: $(system_test_needs)
	$(system_test_environment) $(srcdir)/tests/system/upgrade.py --rounds 5
check-members: $(system_test_needs)
	$(system_test_environment) $(srcdir)/tests/system/members.py --rounds 5
check-power-cut: $(system_test_needs) system-power-cut-planted
	$(system_test_environment) $(srcdir)/tests/system/power_cut.py --cuts 300
soak-power-cut: $(system_test_needs)
	$(system_test_environment) $(srcdir)/tests/system/power_cut.py --cuts 1000
check-repair: $(system_test_needs)
	$(system_test_environment) $(srcdir)/tests/system/repair.py --flips 200
# 6 GB of disk.
check-resharding: $(system_test_needs)
	$(system_test_environment) $(srcdir)/tests/system/resharding.py --rows 1000000
check-rows: $(system_test_needs)
	$(system_test_environment) $(srcdir)/tests/system/large_restart.py --rows 1000000
# 13 GB of disk; about eleven minutes.
check-slow-flush: $(system_test_needs)
	$(system_test_environment) $(srcdir)/tests/system/slow_flush.py --seconds 300 \
	    --roles follower,leader
check-snapshot: $(system_test_needs)
	$(system_test_environment) $(srcdir)/tests/system/snapshot.py --rows 1000000 \
	    --kills 10
# Full disks and maps (loop devices: root).
check-space: $(system_test_needs)
	$(system_test_environment) $(srcdir)/tests/system/space.py
check-soak: $(system_test_needs)
	$(system_test_environment) $(srcdir)/tests/system/soak.py --minutes 10
check-chain: $(system_test_needs)
	$(system_test_environment) $(srcdir)/tests/system/log_verify.py --entries 1000000 --log-retain 1GiB

# Programs that were written for etcd. These targets install what they need. Kubernetes comes from conda-forge, which needs
# micromamba, unless KUBERNETES_BIN names a directory with its programs.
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
	$(srcdir)/scripts/install-packages
	$(system_test_environment) $(srcdir)/tests/system/kubernetes.py --bin '$(KUBERNETES_BIN)' --compare
check-patroni: trilithd trilith
	$(install_packages) patroni python3-etcd postgresql
	$(system_test_environment) $(srcdir)/tests/system/patroni.py
check-etcd-e2e: trilithd
	$(install_packages) curl iproute2 etcd-client golang-go golang-etcd-server-dev
	$(system_test_environment) $(srcdir)/tests/system/etcd_e2e.py

# The relocatable archive on a minimal Debian 13. This target needs a Docker engine.
check-archive: trilithd trilith
	$(install_packages) patchelf
	$(system_test_environment) $(srcdir)/tests/system/archive.py --image debian:trixie-slim
# scripts/quickstart with a libh2o like Ubuntu's, on the system of check-fresh.
check-symbolic:
	RELEASE='$(RELEASE)' $(srcdir)/scripts/check-fresh tests/system/symbolic.sh
.PHONY: check-archive check-symbolic

# This target replaces the pictures of the dashboard in docs/.
screenshots: trilithd trilith trilith-bench
	$(install_packages) chromium chromium-driver fonts-inter pngquant
	$(system_test_environment) $(srcdir)/tests/system/screenshots.py $(srcdir)/docs
.PHONY: screenshots

# The package and the manifests, used as their documents say. Both targets need a Docker engine. RELEASE is 12 or 13, and
# by default that of this machine.
check-package:
	$(install_packages) git
	$(system_test_environment) RELEASE='$(RELEASE)' $(srcdir)/tests/system/package.py
check-statefulset: trilithd trilith $(KUBERNETES_BIN)/kube-apiserver
	$(install_packages)
	$(system_test_environment) $(srcdir)/tests/system/statefulset.py --bin '$(KUBERNETES_BIN)'
.PHONY: check-package check-statefulset
.PHONY: check-etcd-e2e check-kubernetes check-patroni compare-kubernetes
.PHONY: system-test-needs check-system check-backup check-chain check-clocks check-containers check-crash check-crash-points \
    check-failover check-handover check-hostile check-links check-members check-power-cut \
    check-repair check-resharding check-rows check-slow-flush check-snapshot check-soak check-space \
    check-tentative check-timing check-turns check-upgrade soak-power-cut \
    $(SYSTEM_TESTS:%=system-%) system-power-cut-planted
