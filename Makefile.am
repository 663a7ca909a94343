AM_CFLAGS = $(TL_CFLAGS)
AM_CPPFLAGS = -I$(top_srcdir)/include $(XXHASH_CFLAGS)

bin_PROGRAMS =
noinst_LIBRARIES =
noinst_PROGRAMS =
check_PROGRAMS =
check_LIBRARIES =
lib_LIBRARIES =
pkginclude_HEADERS =
dist_man_MANS =
# Where bash-completion looks for the prefixes in XDG_DATA_DIRS.
bashcompletiondir = $(datadir)/bash-completion/completions
dist_bashcompletion_DATA =
dist_check_SCRIPTS =
ARFLAGS = cr
EXTRA_DIST = README.md LICENSE docs/guarantees.md docs/operations.md docs/correctness.md \
    docs/alerts.yml docs/architecture.md docs/experiments.md docs/performance.md docs/sharding.md \
    docs/style.md CHANGELOG.md CONTRIBUTING.md scripts/build scripts/install-packages scripts/lab \
    scripts/quickstart scripts/test .dockerignore compose.yml Dockerfile docker/shards/compose.yml \
    docker/partition/compose.yml docker/partition/groups.sh docker/partition/lab.sh \
    docker/partition/partition.sh docker/partition/reconnect.sh docker/partition/start-node
EXTRA_DIST += docker/secure/compose.yml
EXTRA_DIST += docs/README.md scripts/check-fresh tests/planted tests/unit/no_criterion.sh
EXTRA_DIST += docs/operations/platforms.md scripts/build-archive scripts/build-h2o scripts/debian-mirror \
    scripts/h2o-probe.c
CLEANFILES =

AM_DISTCHECK_CONFIGURE_FLAGS = --with-h2o='$(H2O_DIR)'
# trilithd contains a private libh2o, so its license notices are installed too.
if PRIVATE_H2O
doc_DATA = copyright.h2o
copyright.h2o:
	$(AM_V_GEN)cp '$(H2O_DIR)/copyright' $@
CLEANFILES += copyright.h2o
endif

AM_TESTS_ENVIRONMENT = srcdir='$(srcdir)'; export srcdir; builddir='$(builddir)'; export builddir; \
    LSAN_OPTIONS='suppressions=$(abs_srcdir)/tests/lib/lsan.supp:print_suppressions=0'; \
    export LSAN_OPTIONS;
TESTS = tests/lint/tidy.sh tests/lint/links.py tests/lint/constants.py $(check_PROGRAMS)
if !HAVE_CRITERION
TESTS += tests/unit/no_criterion.sh
endif
EXTRA_DIST += tests/sim/coverage.py tests/sim/coverage.min tests/lint/tidy.sh \
    tests/lint/figures.py tests/lib/lsan.supp .clang-format
EXTRA_DIST += docs/operations/backup.md docs/operations/capacity.md docs/operations/configure.md \
    docs/operations/containers.md docs/operations/members.md docs/operations/monitor.md \
    docs/operations/troubleshoot.md docs/operations/upgrade.md tests/lint/links.py
EXTRA_DIST += docs/dashboard.png docs/dashboard-partition.png docs/dashboard-shards.png
EXTRA_DIST += docs/etcd.md docs/examples.md docs/security.md docs/watches.md
EXTRA_DIST += docs/older-apis.md docs/limits.md docs/operations/hardware.md tests/lint/constants.py
EXTRA_DIST += examples/README.md examples/config_store.py examples/counter.py examples/lock.py \
    examples/transfer.c examples/trilith.py examples/work_queue.py

# The header changes only when the version does, so that nothing is rebuilt without need.
version.h: FORCE
	@echo "#define TL_VERSION \"$$($(srcdir)/scripts/version)\"" >$@.$$$$ && \
	    if cmp -s $@.$$$$ $@; then rm $@.$$$$; else mv $@.$$$$ $@; fi
src/trilithd/trilithd-main.$(OBJEXT) src/trilith/trilith-main.$(OBJEXT): version.h
FORCE:
dist-hook:
	$(srcdir)/scripts/version >$(distdir)/.tarball-version
EXTRA_DIST += scripts/version
CLEANFILES += version.h

# One library per layer, lowest first: a layer that reaches upwards does not link.
include src/base/local.mk
include src/security/local.mk
include src/wire/local.mk
include src/raft/local.mk
include src/store/local.mk
include src/kv/local.mk
include src/node/local.mk
include src/net/local.mk
include src/http/local.mk
include src/client/local.mk
include src/trilithd/local.mk
include src/trilith/local.mk
include tests/sim/local.mk
include tests/system/local.mk
include bench/local.mk

# ---- the Debian package, and other files for deployments ----
EXTRA_DIST += debian/changelog debian/control debian/copyright debian/rules debian/source/format \
    debian/libtrilith-dev.install debian/libtrilith0.install \
    debian/trilith.conf debian/trilith.docs debian/trilith.install debian/trilith.links \
    debian/trilith.postinst debian/trilith.postrm debian/trilith.prerm \
    debian/trilith.service debian/trilith.sysusers \
    deploy/kubernetes.yml docs/grafana.json docs/operations/install.md \
    docs/operations/kubernetes.md scripts/build-deb
# The packages are built from the files of a release, and are left in the directory deb.
deb:
	$(srcdir)/scripts/install-packages --no-tests debhelper
	$(MAKE) -s distdir distdir=deb.build
	$(srcdir)/scripts/build-deb deb.build deb
.PHONY: deb

# ---- parts of `make check` that CI runs in other builds ----
# Under ThreadSanitizer, what has threads in it.
check-threads: tests/unit/test_view_threads trilithd trilith trilith-bench
	tests/unit/test_view_threads
	$(system_test_environment) $(LOG_COMPILER) $(srcdir)/tests/system/basic.py || test $$? -eq 77
# The simulator over 250 seeds, in two batches that take equally long with `make -j2`.
check-sim: check-sim-first check-sim-second
check-sim-first: trilith-sim
	./trilith-sim --seed 1 --seeds 140
check-sim-second: trilith-sim
	./trilith-sim --seed 141 --seeds 110
	for profile in watches expiry restarts; do \
	    ./trilith-sim --seed 1 --seeds 30 --profile $$profile || exit 1; done
# This shows that the fuzz targets build and run. It is too short to find much.
check-fuzz: fuzz
	for name in etcd http security wire; do ./fuzz_$$name -runs=2000 -seed=1 -verbosity=0 || exit 1; done
# Checks that the tests detect the planted bugs, in a copy of the sources. PLANTED has arguments for
# tests/planted/run.py; without any, all bugs are planted.
check-planted:
	$(MAKE) -s distdir distdir=planted.build
	$(srcdir)/tests/planted/run.py --with-h2o='$(H2O_DIR)' planted.build $(PLANTED)
# In so many seeds each counter must have counted something.
check-sim-long: trilith-sim
	./trilith-sim --seed 1 --seeds 2000
# Which branches of the core and its host simulation alone takes, in a build of its own; fails below
# tests/sim/coverage.min.
sim-coverage:
	$(srcdir)/tests/sim/coverage.py $(abs_srcdir) sim-coverage.build --with-h2o='$(H2O_DIR)'
# Files, fields, circles of calls, asserts and words, before and after a change of structure.
figures: all
	$(srcdir)/tests/lint/figures.py $(abs_builddir)
# This runs the commands of README.md on a newly bootstrapped Debian. It needs root or sudo. RELEASE is 12 or
# 13, and by default that of this machine.
check-fresh:
	RELEASE='$(RELEASE)' $(srcdir)/scripts/check-fresh
clean-local:
	rm -rf planted.build sim-coverage.build fresh-logs go-cache kubernetes deb deb.build
.PHONY: check-fresh check-fuzz check-threads check-sim check-sim-first check-sim-long check-planted \
    check-sim-second figures sim-coverage

# A test that ends by an assertion, as it should, cannot remove its directory.
mostlyclean-local:
	rm -rf tmpdir.* old-*
