# The checks that take too long for each change, and those that can begin to fail without any change. Each job calls one
# script or make target, so a failure can be reproduced on any machine.
name: Weekly

on:
  schedule:
    - cron: "17 2 * * 6"
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}

jobs:
  newest-compiler:
    name: Newest ${{ matrix.compiler }}, warnings as errors
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    container:
      image: debian:unstable
      options: --init
    strategy:
      fail-fast: false
      matrix:
        compiler: [gcc, clang]
    steps:
      - run: apt-get update -qq && apt-get install -y -qq ca-certificates git
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0 # The version contains the number of commits.
          persist-credentials: false
      # Debian's default version of a compiler is often not its newest.
      - name: Install the compiler
        run: |
          git config --global --add safe.directory "$PWD"
          compiler=$(apt-cache search --names-only '^${{ matrix.compiler }}-[0-9]+$' | cut -d ' ' -f 1 | sort -V | tail -n 1)
          scripts/install-packages --no-tests "$compiler"
          scripts/install-packages
          echo "CC=$compiler" >>"$GITHUB_ENV"
      - run: CFLAGS="-g1 -O2 -Werror" scripts/build build
      - run: make -C build check -j"$(nproc)" VERBOSE=1

  long:
    name: ${{ matrix.command }}
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    strategy:
      fail-fast: false
      matrix:
        command:
          - scripts/test --long --expect-skips npm
          - scripts/test arm64
          - scripts/test search-128-nodes
          - scripts/test search-fuzz
          - scripts/test search-healing
          - scripts/test search-model
          - scripts/test search-random
          - scripts/test search-sim
          - make -C build coverage
    steps:
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0 # The upgrade test builds an earlier commit.
          persist-credentials: false
      # test.yml explains these settings, and the choice of the mirror.
      - name: Prepare the runner
        run: |
          sudo sysctl kernel.apparmor_restrict_unprivileged_userns=0 vm.mmap_rnd_bits=28
          sudo apt-get update -qq
          sudo apt-get install -y -qq debian-archive-keyring debootstrap
      # scripts/check-fresh deletes its system, and saves only build/test-logs.
      - name: Run the command on a new Debian 12
        run: |
          MIRROR=$(docker run --rm debian:12-slim awk '/^URIs:/ { print $2; exit }' /etc/apt/sources.list.d/debian.sources)
          MIRROR=$MIRROR RELEASE=12 scripts/check-fresh '
              scripts/install-packages --all && scripts/build build || exit
              ${{ matrix.command }} && exit
              mkdir -p build/test-logs
              cp build/fuzz.build/{fuzz_*-*,*.log} build/test-logs 2>/dev/null
              exit 1'
      - uses: actions/upload-artifact@v7
        if: failure()
        with:
          name: logs-${{ strategy.job-index }}
          path: fresh-logs
          if-no-files-found: ignore
