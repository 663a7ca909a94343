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
ARFLAGS = cr
CLEANFILES = werror.stamp
install_packages = $(srcdir)/scripts/install-packages --no-tests python3 openssl

# A directory is distributed with all its files. debian and docker are listed by file, because a package build leaves
# its output in the first, and docker/secure/private has secrets.
EXTRA_DIST = .clang-format .dockerignore CHANGELOG-EARLIER.md CHANGELOG.md CONTRIBUTING.md Dockerfile LICENSE \
    README.md SECURITY.md compose.yml deploy docs examples mkdocs.yml scripts
EXTRA_DIST += debian/changelog debian/control debian/copyright debian/libtrilith-dev.install \
    debian/libtrilith2.install debian/rules debian/source/format debian/trilith.conf debian/trilith.docs \
    debian/trilith.install debian/trilith.links debian/trilith.postinst debian/trilith.postrm debian/trilith.prerm \
    debian/trilith.service debian/trilith.sysusers debian/template-unit.sed debian/trilith.trilith-backup.service \
    debian/trilith.trilith-backup.timer debian/archive-unit.sed debian/destination-unit.sed \
    debian/trilith-mirror@.service
EXTRA_DIST += docker/partition/compose.yml docker/partition/groups.sh docker/partition/lab.sh \
    docker/partition/partition.sh docker/partition/reconnect.sh docker/partition/start-node \
    docker/secure/compose.yml docker/shards/compose.yml
EXTRA_DIST += clients/javascript/README.md clients/javascript/package.json clients/javascript/src \
    clients/javascript/test clients/javascript/tsconfig.json package.json
EXTRA_DIST += clients/python/README.md clients/python/pyproject.toml clients/python/tests clients/python/trilith
# The folder tests/fuzz cannot be listed as a whole, because the build puts object files into it.
EXTRA_DIST += tests/fuzz/corpus tests/fuzz/fuzz_api.c tests/fuzz/fuzz_backup.c tests/fuzz/fuzz_client.c \
    tests/fuzz/fake_server.c tests/fuzz/fake_server.h tests/fuzz/fuzz_connection.c tests/fuzz/guarded_parser.c \
    tests/fuzz/guarded_pool.c tests/fuzz/programs.mk tests/fuzz/run.py tests/fuzz/zero_hash.c
EXTRA_DIST += tests/lint/changed.py tests/lint/owners.py
EXTRA_DIST += $(lint_tests) tests/lib/lsan.supp tests/model tests/planted tests/runner tests/sim/coverage.min \
    tests/sim/coverage.py tests/unit/no_criterion.sh
EXTRA_DIST += .clang-tidy tests/lint/eslint.config.cjs tests/lint/older_files.txt \
    tests/lint/shellcheck.sh tests/lint/words.sh
dist-hook:
	find $(distdir) -name __pycache__ -prune -exec rm -rf {} +
	$(srcdir)/scripts/version >$(distdir)/.tarball-version

AM_DISTCHECK_CONFIGURE_FLAGS = CC='$(CC)' --with-h2o='$(H2O_DIR)'
# trilithd contains a private libh2o, so its license notices are installed too.
if PRIVATE_H2O
doc_DATA = copyright.h2o
copyright.h2o:
	$(AM_V_GEN)cp '$(H2O_DIR)/copyright' $@
CLEANFILES += copyright.h2o
endif

AM_TESTS_ENVIRONMENT = srcdir='$(srcdir)'; export srcdir; builddir='$(builddir)'; export builddir;
lint_tests = tests/lint/abi.py tests/lint/constants.py tests/lint/format.sh tests/lint/links.py tests/lint/new_code.py \
    tests/lint/manual_size.py tests/lint/targets.py tests/lint/tidy.sh
TESTS = $(lint_tests) $(check_PROGRAMS)
if !HAVE_CRITERION
TESTS += tests/unit/no_criterion.sh
endif

# The header changes only when the version does, so that nothing is rebuilt without need.
version.h: FORCE
	@echo "#define TL_VERSION \"$$($(srcdir)/scripts/version)\"" >$@.$$$$ && \
	    if cmp -s $@.$$$$ $@; then rm $@.$$$$; else mv $@.$$$$ $@; fi
src/trilithd/trilithd-main.$(OBJEXT) src/trilith/trilith-main.$(OBJEXT): version.h
FORCE:
CLEANFILES += version.h

# Each layer is a library. The lowest comes first, and a layer that calls a higher one does not link.
include src/base/local.mk
include src/encoding/local.mk
include src/security/local.mk
include src/wire/local.mk
include src/raft/local.mk
include src/store/local.mk
include src/kv/local.mk
include src/placement/local.mk
include src/diagnosis/local.mk
include src/node/local.mk
include src/net/local.mk
include src/http/local.mk
include src/client/local.mk
include src/trilithd/local.mk
include src/backup/local.mk
include src/trilith/local.mk
include tests/unit/local.mk
include tests/sim/local.mk
include tests/random/local.mk
include tests/system/local.mk
include bench/local.mk

help:
	@cat $(srcdir)/scripts/make-help.txt
.PHONY: help

# The prerequisites are the generated files that sources include.
compile-commands: version.h src/http/ui_files.inc src/encoding/etcd.pb-c.c
	@$(srcdir)/scripts/compile-commands.py -f Makefile -f $(srcdir)/tests/fuzz/programs.mk $(PROGRAMS) \
	    $(check_PROGRAMS) $(EXTRA_PROGRAMS) fuzz-programs
.PHONY: compile-commands

# ---- the Debian packages ----
# They are built from the files of a release.
deb:
	$(srcdir)/scripts/install-packages --no-tests build-essential debhelper
	$(MAKE) -s distdir distdir=deb.build
	$(srcdir)/scripts/build-deb deb.build deb
.PHONY: deb

# ---- tests; scripts/test runs all others ----
# Unlike `make check`, this target builds nothing. A test that exits with 77 was skipped.
lint:
	@status=0; for test in $(lint_tests); do \
	    srcdir='$(srcdir)' builddir=. $(srcdir)/$$test || test $$? -eq 77 || status=1; done; exit $$status
clang-tidy: version.h src/http/ui_files.inc src/encoding/etcd.pb-c.c
	@$(srcdir)/tests/lint/new_code.py clang-tidy -std=c23 $(DEFS) $(DEFAULT_INCLUDES) $(libhttp_a_CPPFLAGS) \
	    $(libstore_a_CPPFLAGS) $(libtrilith_a_CPPFLAGS) $(trilith_CPPFLAGS) $(tests_unit_test_client_CPPFLAGS) \
	    -I$(top_srcdir)/tests/lib -I$(top_srcdir)/src/trilith -I$(top_srcdir)/src/trilithd $(CPPFLAGS)
coverage:
	$(srcdir)/scripts/install-packages
	$(install_packages) clang-22 libclang-rt-22-dev llvm-22
	UNIT='$(UNIT)' TIER='$(TIER)' NAME='$(NAME)' $(srcdir)/scripts/coverage coverage.build --with-h2o='$(H2O_DIR)'
check-fresh:
	RELEASE='$(RELEASE)' $(srcdir)/scripts/check-fresh
.PHONY: check-fresh clang-tidy coverage lint

clean-local:
	rm -rf actionlint archive arm64 busybox deb deb.build debian-1? debian-sources fresh-logs fuzz.build go-cache \
	    kubernetes npm-* planted-* python-* release seaweedfs sim-coverage.build static unprivileged-logs
# Tests that expect an assertion to fail cannot remove their directories. upgrade.py keeps its builds in old-*.
mostlyclean-local:
	rm -rf coverage.build old-* tmpdir.*
