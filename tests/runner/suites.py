"""All steps of the tests, with their sizes. Within a suite, the steps start in this order.

Unit tests are found in the makefiles, and system tests of the tiers 1 to 3 by their markers.
"""

import hashlib
import re

from step import HALF, IDLE, QUARTER, ROOT, WHOLE, Step

PYTEST = '/usr/bin/python3 -m pytest -q --results="$RESULTS"'
BUILD = "tests/runner/build.sh"
NEW_CODE = "tests/lint/new_code.py"
SYSTEM_FILES = {
    path.stem.removeprefix("test_"): path.relative_to(ROOT)
    for path in sorted(ROOT.glob("tests/system/*/test_*.py"))
}
MAKEFILES = "".join(path.read_text() for path in sorted(ROOT.glob("[st]*/*/local.mk")))
UNIT_TESTS = re.findall(r"(?m)^tests_unit_test_(\w+)_SOURCES =", MAKEFILES)
# The unit tests that run many nodes, tablets or rows, as a pattern for Criterion for each program.
# The program "node" is heavy as a whole, so the suites leave it out with without_node().
HEAVY_TESTS = {
    "http": "http_shards/tablets_send_*",
    "import_row": "import_input/an_endless_*",
    "log_redo": "log_redo/every_reader_*",
    "memtable": "view_count/*_many_long_keys",
    "placement": "placement_heal/converges_*",
    "raft": "raft_membership/largest_group_*",
    "snapshot": "page_split/every_failed_call_*",
    "sweep": "log_sweep/an_old_log_*",
}
BASIC_FILES = "basic basic_commands basic_failures basic_start"
# The checksums of the scripts with which the static archive has last passed its tests.
ARCHIVE_SUMS = "tests/runner/archive.sha256"


def pytest(names, options="", **settings):
    """Returns the command that runs the files test_NAME.py, with values for their settings."""
    paths = [str(SYSTEM_FILES[name]) for name in names.split()]
    values = [f"--set {name}={value}" for name, value in settings.items()]
    return " ".join(filter(None, [PYTEST, *paths, options, *values]))


def large(name, options="", share=QUARTER, after=("build",), **settings):
    """Returns a step that repeats system tests with larger sizes."""
    command = pytest(name, f"--tier 1,2,3 {options}".strip(), **settings)
    return Step(f"large-{name}", command, share, after)


def files_of_tier(number):
    """Returns the names of the files that have a marker for this tier."""
    marker = f"mark.tier({number})"
    return [name for name, path in SYSTEM_FILES.items() if marker in (ROOT / path).read_text()]


def third_tier(first, shares):
    """Returns a step for each file that has tests of the third tier, beginning with the steps that
    run alone, and the names in `first`. `shares` has the files that need more than a quarter of the
    machine."""
    steps = []
    for name in dict.fromkeys([*first, *files_of_tier(3)]):
        text = (ROOT / SYSTEM_FILES[name]).read_text()
        after = ("build-old",) if "build_old" in text else ("build",)
        command = pytest(name, "--tier 3 -m 'not alone'")
        steps.append(Step(f"long-{name}", command, shares.get(name, QUARTER), after))
    steps.append(Step("long-alone", f"{PYTEST} --tier 3 -m alone"))
    return sorted(steps, key=lambda step: step.share != WHOLE)


def unit_steps(prefix, directory, is_heavy):
    """Returns a step for each program that has such unit tests, by the name of the program."""
    steps = {}
    for name in HEAVY_TESTS if is_heavy else UNIT_TESTS:
        command = f"cd {directory}; tests/unit/test_{name}"
        if pattern := HEAVY_TESTS.get(name):
            command += f" --filter '{pattern}'" if is_heavy else f" --filter '!({pattern})'"
        # Criterion starts a session for each test, and Linux divides the CPU time equally among
        # sessions (see "autogroup" in sched(7)). So unit tests cannot run in idle time.
        step = f"{prefix}-heavy-{name}" if is_heavy else f"{prefix}-{name}"
        build = "build-asan-node" if (prefix, name) == ("asan-unit", "node") else f"build-{prefix}"
        steps[name] = Step(step, command, HALF, (build,))
    return steps


def without_node(steps):
    return [step for name, step in steps.items() if name != "node"]


def lint(script, after):
    return Step(f"lint-{script.partition('.')[0]}", f"tests/lint/{script}", IDLE, after)


def asan_system(name, files, options):
    """Returns a step that runs system tests with the programs of the build for AddressSanitizer."""
    command = "builddir=build-asan " + pytest(files, f"-n auto {options}")
    return Step(name, command, after=("build-asan",))


def have_archive_scripts_changed():
    rows = map(str.split, (ROOT / ARCHIVE_SUMS).read_text().splitlines())
    return any(hashlib.sha256((ROOT / name).read_bytes()).hexdigest() != old for old, name in rows)


def simulator(name, first=1, **seeds):
    """Returns a step that simulates a number of seeds of each profile."""
    commands = [
        f"./trilith-sim --seed {first} --seeds {count}"
        + f" --profile {profile}" * (profile != "mixed")
        for profile, count in seeds.items()
    ]
    return Step(name, "; ".join(["cd build", *commands]), IDLE)


def page_size(kib):
    """Returns a step that tests the store with imitated memory pages of this size."""
    names = "log_store memtable prefetch snapshot store_durable view_threads"
    command = (
        f"cd build; export LD_PRELOAD=$PWD/tests/lib/page_shim.so PAGE_SHIM_BYTES={kib << 10}; "
        f"for name in {names}; do tests/unit/test_$name; done; ./trilith-random --queue --seed 2; "
        f"./trilith-random --queue --seed 2 --old-pages {min(kib, 32) << 10}"
    )
    return Step(f"pages-{kib}k", command, WHOLE, ("build-unit",))


def healing(name, variables):
    """Returns a step that tries all short sequences of failures, joins and removals of nodes."""
    command = f"{variables} build/tests/unit/test_placement --filter 'placement_heal/*'"
    return Step(name, command, HALF, ("build-unit",))


def if_installed(name, check=None):
    """Returns the beginning of a command that is skipped if a program is missing."""
    skip = f"echo 'test: skipped: not installed: {name}'; exit 77"
    return f"{check or f'type {name}'} || {{ {skip}; }}; "


def install(packages):
    return f"scripts/install-packages --no-tests {packages}; "


def from_conda(directory, program, packages):
    """Returns the beginning of a command that needs programs that Debian lacks."""
    create = f'micromamba create -qy -p "$PWD/build/{directory}" --override-channels -c conda-forge'
    return f"[ -x build/{directory}/bin/{program} ] || {create} {packages}; "


# The package is not installed, because it would replace the BusyBox with which many systems boot.
BUSYBOX = (
    "[ -x build/busybox/bin/busybox ] || { rm -rf build/busybox; "
    "scripts/debian-packages unpack $(dpkg --print-architecture) build/busybox busybox-static; }; "
)

# The first tier, except for its unit tests, most of which `--all` runs under AddressSanitizer.
FIRST = [
    Step("build", f"{BUILD} optimized", after=()),
    Step("build-unit", f"{BUILD} unit build"),
    *(
        lint(name, after=())
        for name in ("format.sh", "links.py", "manual_size.py", "new_code.py", "tidy.sh")
    ),
    *(lint(name, after=("build",)) for name in ("abi.py", "constants.py", "targets.py")),
    simulator("sim-sample", first=1001, mixed=10),
    # The sample includes a seed in which LMDB fails to split a page of 4 KiB.
    Step("random-sample", "cd build; ./trilith-random --seed 1001 --seeds 12", IDLE),
    Step("first-tier", pytest(" ".join(files_of_tier(1)), "--tier 1 -n auto"), HALF),
]
OPTIMIZED_UNIT = unit_steps("unit", "build", is_heavy=False)
# Only `--long` needs the unit tests of the node under AddressSanitizer.
ASAN_PROGRAMS = " ".join(f"tests/unit/test_{name}" for name in UNIT_TESTS if name != "node")
ASAN_BUILDS = [
    Step("build-asan", f"{BUILD} asan", IDLE),
    Step("build-asan-unit", f"{BUILD} unit build-asan {ASAN_PROGRAMS}", IDLE, ("build-asan",)),
]
ASAN_UNIT = unit_steps("asan-unit", "build-asan", is_heavy=False)
# Each year's release of black formats some lines differently.
BLACK = (
    if_installed("black 23", "black --version | grep '^black, 23'")
    + "find bench clients examples scripts tests -name '*.py' -exec tests/lint/changed.py {} + | "
    "xargs -r black --check --config pyproject.toml"
)
ARCHIVE = [
    # The step `archive` checks that the flag has not reached the programs.
    Step(
        "build-archive",
        "rm -rf build/archive; CPPFLAGS=-DTL_SMALL_MAPS "
        "scripts/build-archive $(dpkg --print-architecture) build/archive",
        IDLE,
    ),
    Step(
        "archive",
        BUSYBOX
        + pytest("archive", "--tier 4", directory="build/archive")
        + f'; sums=$(sha256sum $(cut -c 67- {ARCHIVE_SUMS})); echo "$sums" >{ARCHIVE_SUMS}',
        HALF,
        ("build-archive",),
    ),
]

BUILD_OLD = Step("build-old", "cd tests/system; /usr/bin/python3 -B -m lib.old_version", IDLE)
SECOND = [
    BUILD_OLD,
    *ASAN_BUILDS,
    *(ARCHIVE if have_archive_scripts_changed() else []),
    # This compiles the test files once. Otherwise each of pytest's workers would.
    Step("build-pytest", "/usr/bin/python3 -m pytest -q --collect-only --tier all", HALF),
    OPTIMIZED_UNIT["node"],
    *unit_steps("unit", "build", is_heavy=True).values(),
    Step(
        "second-tier",
        f"{PYTEST} --tier 2 -n auto -m 'not alone'",
        after=("build-pytest", "build-old"),
    ),
    Step("alone", f"{PYTEST} --tier 2 -m alone"),
    asan_system(
        "asan-system",
        f"{BASIC_FILES} crash_points exits faults security_hostile shell",
        "--tier 1,2,4 -k 'not (TestWithShards or membership_changes or the_switch or rebuild_survives)'",
    ),
    Step("cost", if_installed("valgrind") + "make -s -C build bench/lockstep; bench/cost.py", HALF),
    Step(
        "make-check",
        "SYSTEM_TESTS=manual make -s -C build check "
        "TESTS='tests/unit/test_base tests/system/first_tier.sh'",
        HALF,
        ("build-unit",),
    ),
    *without_node(ASAN_UNIT),
    Step("fuzz-corpus", "cd build-asan; ../tests/fuzz/run.py --replay", HALF, ("build-asan-unit",)),
    simulator("sim-mixed", mixed=40),
    simulator("sim-tablets", transactions=1, contention=1, lasting=1, exchange=1),
    simulator("sim-group", watches=8, expiry=8, restarts=8, learners=3, keys=2),
    simulator("sim-versions", versions=8),
    Step("random-versions", "cd build; ./trilith-random --versions --seed 1 --seeds 8", IDLE),
    Step("old-pages", "cd build; ./trilith-random --queue --seed 2 --old-pages 32768", IDLE),
    Step("patches", "tests/planted/run.py --check", IDLE),
    Step("shellcheck", if_installed("shellcheck") + "tests/lint/shellcheck.sh", IDLE),
    Step("clang-tidy", if_installed("clang-tidy-22") + "make -s -C build clang-tidy", IDLE),
    Step(
        "ruff",
        if_installed("micromamba, which fetches ruff", "type micromamba")
        + from_conda("ruff", "ruff", "ruff=0.16.9")
        + f"PATH=$PWD/build/ruff/bin:$PATH {NEW_CODE} ruff",
        IDLE,
    ),
    Step("mypy", if_installed("mypy", "/usr/bin/python3 -m mypy -V") + f"{NEW_CODE} mypy", IDLE),
    Step("eslint", f"{NEW_CODE} eslint", IDLE),
    Step("tsc", f"{NEW_CODE} tsc", IDLE, ("eslint",)),
    Step("black", BLACK, IDLE),
]

LONG = [
    BUILD_OLD,
    *ASAN_BUILDS,
    Step("build-asan-node", f"{BUILD} unit build-asan", IDLE, ("build-asan-unit",)),
    Step("build-tsan", f"{BUILD} tsan", IDLE),
    *ARCHIVE,
    Step("planted-sim", "tests/planted/run.py --detector sim", IDLE),
    # With this many seeds, the simulator fails if one of its counters is still zero.
    simulator("sim-counters", mixed=2000),
    simulator("sim-profiles", rollback=100, lasting=30, exchange=20, contention=30, versions=200),
    simulator("sim-more-tablets", transactions=8, zones=3),
    simulator("sim-more-group", watches=30, expiry=30, restarts=30, learners=10, keys=8),
    Step(
        "clang-tidy-all",
        if_installed("clang-tidy-22") + "FILES=all make -s -C build clang-tidy",
        IDLE,
    ),
    Step("format-all", f"export FILES=all; tests/lint/format.sh; {BLACK}", IDLE),
    Step("model", "tests/model/check.py", IDLE),
    Step(
        "asan-random",
        "cd build-asan; ./trilith-random --seed 1001 --seeds 12",
        IDLE,
        ("build-asan",),
    ),
    Step("random-counters", "cd build; ./trilith-random --versions --seed 9 --seeds 206", IDLE),
    Step(
        "sim-coverage",
        "tests/sim/coverage.py . build/sim-coverage.build "
        "--with-h2o=$(scripts/build-h2o --if-needed)",
        IDLE,
    ),
    *third_tier(
        first=("client_soak", "exchange", "healing"),
        shares=dict.fromkeys(
            ("contention", "distant_zones", "etcd_lists", "exchange", "scale", "soak"), HALF
        )
        # On a busy machine, clients renew their leases too late, and stalls change leaders.
        | dict.fromkeys(("client_scenarios", "long_jobs"), WHOLE),
    ),
    Step("planted-unit", "tests/planted/run.py --detector unit", QUARTER),
    Step("planted-system", "tests/planted/run.py --detector system", QUARTER),
    large("backup", "-k shapes", rows=300_000),
    large("client_examples", "-k 'faults or increments'", rounds=3, increments=10_000),
    large("clocks", seeds=10),
    large("compat_causal", "-k same_load", rounds=4),
    large("crash", rounds=50),
    large("disk_damage", "-k random_damage", rounds=30),
    large("failed_writes", "-k single_node", frames=20),
    large("failover", tries=20),
    large("handover", "-k 'not flush_never_ends'", tries=20, rounds=2),
    large("hostile", "-m 'not alone'", seconds=10),
    large("large_restart", rows=1_000_000),
    large("log_archive", rounds=3, restores=20),
    large("log_verify", entries=200_000, log_retain="1GiB"),
    large("long_keys", "-k memory", watches=100_000),
    large("loop_latency", seconds=10),
    large("members", rounds=5),
    large("mirror_faults", rounds=20, shards=2),
    large("power_cut", "-k random_cuts", cuts=100),
    large("recover", "-k kill", kills=1000),
    large("redo", "-k all_nodes", cuts=25),
    large("repair", "-k flipped", flips=100),
    large("resharding", "-k nothing_is_lost", kills=15),
    large("rollout_faults", rounds=8, shards=2),
    large("slow_flush", "-k follower", seconds=60),
    large("snapshot", rows=400_000, kills=6, rate=0),
    large("sweeps", "-k power_cuts", cuts=10),
    large("tentative", rounds=10),
    large("transactions", "-k bank", faults=20, backups=20),
    large("undelete", "-k large_deletion", keys=30_000),
    large("upgrade", "-k rolling", after=("build-old",), rounds=3),
    large("watches", "-k arrive_once", changes=100_000),
    Step(
        "workers",
        install("python3-celery python3-gunicorn") + pytest("client_python", "--tier 4"),
        QUARTER,
    ),
    Step(
        "previous-libraries",
        install("python3-aiohttp") + pytest("client_waiters", "--tier 4"),
        HALF,
    ),
    large("scale", "-k lost_zone", WHOLE, shards=24, spares=0, idle=30, replace_after=10),
    # With fast clocks, a busy machine causes elections, in which the time of the log falls behind.
    Step("clocks-upgrade", pytest("clocks", "--tier 4"), after=("build-old",)),
    Step("volume", pytest("volumes", "--tier 4 -k steady_volume-plain", minutes=3)),
    Step("volume-restart", pytest("volumes", "--tier 4 -k 'restart and plain'", minutes=3)),
    *ASAN_UNIT.values(),
    *unit_steps("asan-unit", "build-asan", is_heavy=True).values(),
    asan_system(
        "asan-long",
        "command_line crash_points etcd_users security_hostile",
        "--tier all -k 'not a_thousand_right_logins'",
    ),
    Step("tsan-unit", "cd build-tsan; tests/unit/test_view_threads", HALF, ("build-tsan",)),
    Step("tsan-system", "builddir=build-tsan " + pytest(BASIC_FILES), HALF, ("build-tsan",)),
    healing("healing-4", "HEAL_EVENTS=4"),
    healing("healing-overlaps", "HEAL_EVENTS=3 HEAL_OVERLAPS=1"),
    Step("sector-cuts", "REDO_CRASHES=50000 build/tests/unit/test_log_redo", HALF, ("build-unit",)),
    page_size(16),
    page_size(64),
    Step("fuzz", "cd build; ../tests/fuzz/run.py --seconds 10", HALF),
]

FILES = "$PWD/build/release"  # the files to publish
KUBERNETES = from_conda("kubernetes", "kube-apiserver", "kubernetes-{server,client}=1.34")
KUBERNETES_BIN = "$PWD/build/kubernetes/bin"


def pack_debian(release):
    """Returns a step that builds the packages for a release of Debian in a container."""
    directory = f"$PWD/build/debian-{release}"
    command = f"RELEASE={release} PYTHONPATH=tests/system /usr/bin/python3 -B -m lib.package"
    publish = f"install -D -m 644 -t {FILES} {directory}/*.deb"
    return Step(f"pack-debian-{release}", f"{command} {directory}; {publish}", HALF, ())


def pack_archive(architecture):
    """Returns a step that builds the static archive, and the image with its programs."""
    archive = f"archive=$(scripts/build-archive {architecture} {FILES})"
    return Step(f"pack-{architecture}", f'{archive}; scripts/build-image "$archive" {FILES}', HALF)


def package_tests(release):
    """Returns the steps that test the packages for a release of Debian. These steps mostly wait for
    timers in containers, so they run beside the steps that compile."""
    variable, directory = f"RELEASE={release} ", f"$PWD/build/debian-{release}"
    package = variable + pytest("package", "--tier 4", packages=directory)
    backup = variable + pytest("backup_s3", "--tier 4", packages=directory)
    built = f"pack-debian-{release}"
    return [
        Step(f"package-{release}", package, QUARTER, ("build", built)),
        Step(f"backup-s3-{release}", backup, QUARTER, ("build-seaweedfs", built)),
    ]


def release_test(name, files, after, share=QUARTER, prefix=""):
    """Returns a step that tests some of the files to publish, which the steps `after` have built."""
    return Step(name, prefix + pytest(files, "--tier 4", directory=FILES), share, ("build", *after))


def fresh(release):
    """Returns a step that runs the two commands of README.md on a new system."""
    commands = "'scripts/quickstart --once && scripts/test --expect-skips ^$'"
    return Step(f"fresh-{release}", f"RELEASE={release} scripts/check-fresh {commands}", HALF, ())


# `scripts/release --files` runs the steps whose names begin with "pack", and two short tests.
RELEASE = [
    Step(
        "pack-source", f"make -s -C build dist; install -D -m 644 -t {FILES} build/trilith-*.tar.xz"
    ),
    pack_debian(12),
    pack_debian(13),
    pack_archive("amd64"),
    pack_archive("arm64"),
    Step("pack-clients", f"scripts/build-clients {FILES}", QUARTER),
    # Debian 13 has no h2o, so a release must remain buildable when Debian 12 has left the mirrors.
    Step("pack-h2o", f"mkdir -p {FILES}; scripts/build-h2o --download {FILES}", QUARTER),
    # The LGPL and the GPL require the exact sources beside the static programs and the images.
    Step(
        "pack-debian-sources",
        "sort -u build-static/image-*/root/usr/local/share/doc/trilith/licenses/SOURCES | "
        "xargs scripts/debian-packages download build/debian-sources; "
        f"tar -C build -cf {FILES}/trilith-$(scripts/version)-debian-sources.tar debian-sources",
        QUARTER,
        ("pack-amd64", "pack-arm64"),
    ),
    Step("build-seaweedfs", from_conda("seaweedfs", "weed", "seaweedfs"), QUARTER),
    *package_tests(12),
    *package_tests(13),
    release_test("archive-amd64", "archive", ["pack-amd64"], prefix=BUSYBOX),
    release_test("archive-service", "archive_service", ["pack-amd64"]),
    release_test("archive-arm64", "archive_arm64", ["pack-arm64"], HALF, install("qemu-user")),
    release_test(
        "images", "release_images", ["pack-amd64", "pack-arm64"], prefix=install("qemu-user")
    ),
    Step(
        "clients",
        pytest("client_packages", "--tier 2,3", directory=FILES),
        QUARTER,
        ("build", "pack-clients"),
    ),
    Step(
        "workflows",
        from_conda("actionlint", "actionlint", "actionlint") + "build/actionlint/bin/actionlint",
        QUARTER,
    ),
    # All unit tests are built, but only the tests that read files of the archive run. The
    # archive has no history from which to build the previous version.
    Step(
        "distcheck",
        "SYSTEM_TESTS='completion manual one_key_space stored_formats' "
        "PYTEST_ADDOPTS='-k \"not skipped_the_last_mark\"' "
        "make -s -j$(nproc) -C build distcheck CFLAGS='-O0 -Werror' "
        "AM_MAKEFLAGS='TESTS=\"$(lint_tests) tests/unit/test_raft tests/system/first_tier.sh\"'",
        HALF,
        ("build", "pack-source"),
    ),
    fresh(12),
    fresh(13),
    Step("symbolic", "scripts/check-fresh tests/system/installation/symbolic.sh", HALF, ()),
    Step("containers", pytest("containers", "--tier 4"), QUARTER),
    # The containers above have the image of the Dockerfile, and the pods here that of the release.
    Step(
        "statefulset",
        f"{KUBERNETES}image=$(docker load -qi {FILES}/trilith-*-image-amd64.tar.gz | cut -d ' ' -f 3); "
        + pytest("statefulset", "--tier 4", bin=KUBERNETES_BIN, image="$image"),
        QUARTER,
        ("build", "pack-amd64"),
    ),
    # The remaining steps run alone, because they install packages or need free CPU time.
    # The static programs take the place of the others, beside the tests' own programs. The test
    # that is left out needs a preloaded library.
    Step(
        "archive-first-tier",
        "rm -rf build/static; mkdir build/static; ln -sr build/{tests,trilith-bench} build/static; "
        f"tar -xzf {FILES}/trilith-*-linux-amd64.tar.gz -C build/static --strip-components=1; "
        "ln -sr build/static/bin/* build/static; "
        f"builddir=build/static {PYTEST} --tier 1 -n auto -k 'not a_port_that_is_taken_during'",
        after=("build", "pack-amd64"),
    ),
    Step("arm64", "scripts/check-arm64 build/arm64 " + pytest("architectures", "--tier 4")),
    Step("kubernetes", KUBERNETES + pytest("kubernetes", "--tier 4", bin=KUBERNETES_BIN)),
    Step("patroni", install("patroni python3-etcd postgresql") + pytest("patroni", "--tier 4")),
    Step("etcd-e2e", install("golang-go golang-etcd-server-dev") + pytest("etcd_e2e", "--tier 4")),
    Step(
        "go-java",
        install("golang-go golang-etcd-server-dev default-jdk-headless")
        + pytest("go_java", "--tier 4"),
    ),
    Step("bench-timing", "bench/timing.py"),
]

MEASURE = "--tier 4 --measure -s"
IN_MEMORY = "TRILITH_TEST_DIR=${TRILITH_TEST_DIR:-/dev/shm} "  # 72 nodes would saturate one disk.
ON_REQUEST = [
    Step("bench-archive", pytest("log_archive", MEASURE)),
    Step(
        "bench-clients",
        install("python3-etcd3") + "make -s -C build bench/client_drivers/driver; bench/clients.py",
    ),
    Step("bench-cold", install("fio") + "bench/cold.py"),
    Step("bench-configuration", install("time") + "bench/configuration.py"),
    Step("bench-counts", "bench/counts.py"),
    Step("bench-dashboard", pytest("overview", MEASURE)),
    Step("bench-dashboard-tasks", pytest("dashboard_tasks", MEASURE)),
    Step("bench-import", "bench/import.py"),
    Step("bench-kubernetes", f"{KUBERNETES}bench/compare_kubernetes.py --bin {KUBERNETES_BIN}"),
    Step("bench-large-tables", "bench/large_tables.py"),
    Step("bench-links", "bench/links.py --rates 20,100,1000 --nodes 3,5 --delays 0,1,2 --etcd"),
    Step("bench-memory", "bench/memory.py"),
    Step("bench-overload", f"{IN_MEMORY}bench/client_overload.py"),
    Step("bench-pauses", "bench/pauses.py"),
    Step("bench-rest", "bench/rest.py"),
    Step("bench-roles", "bench/roles.py"),
    Step("bench-scale", f"{IN_MEMORY}bench/scale_cost.py"),
    Step("bench-snapshot", "bench/snapshot.py"),
    Step("bench-transactions", pytest("transactions", MEASURE)),
    Step("bench-versions", "bench/versions.py"),
    # With -s, the workers of `-n` would lose their figures.
    Step(
        "bench-volumes",
        "TRILITH_TEST_DIR=${TRILITH_TEST_DIR:-build} "
        + pytest("volumes", "--tier 4 --measure --dist load"),
    ),
    Step("search-full-disks", pytest("full_disk", "--tier 4")),
    Step("search-fuzz", "cd build; ../tests/fuzz/run.py --seconds 300"),
    healing("search-healing", "HEAL_EVENTS=6 HEAL_NO_REMOVALS=1"),
    Step("search-model", "tests/model/check.py --large", after=()),
    Step("search-random", "cd build; ./trilith-random --seed $(date +%s)000 --seconds 3600"),
    simulator(
        "search-sim",
        "$(date +%s)000",
        mixed=1000,
        lasting=200,
        exchange=200,
        contention=200,
        versions=400,
    ),
    Step(
        "search-versions",
        "cd build; ./trilith-random --versions --seed $(date +%s)000 --seconds 1800",
    ),
    # Three seeds have every kind of outage, and the fourth has random faults too.
    Step(
        "search-128-nodes", "cd build; ./trilith-sim --seed 1 --seeds 4 --profile zones --nodes 128"
    ),
    # gVisor has its own loopback and discards file writes, so the programs are built first.
    Step(
        "gvisor", install("runsc") + "runsc --rootless --network=none do scripts/quickstart --once"
    ),
]

SUITES = {
    "first": [*FIRST, *without_node(OPTIMIZED_UNIT)],
    "all": FIRST + SECOND,
    "long": LONG,
    "release": RELEASE,
    "on request": ON_REQUEST,
}
STEPS = {step.name: step for steps in SUITES.values() for step in steps}
