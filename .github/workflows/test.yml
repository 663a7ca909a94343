# Each job calls one script, so a failure can be reproduced on any machine. The scripts run scripts/quickstart and
# scripts/test on a new Debian system, because the runners have Ubuntu.
name: Test

on:
  push:
    branches: [main]
  pull_request:
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  first-tier:
    name: First tier without privileges, Debian ${{ matrix.release }}
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    strategy:
      fail-fast: false
      matrix:
        release: [12, 13]
    steps:
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0 # The version contains the number of commits.
          persist-credentials: false
      - run: scripts/check-unprivileged
        env:
          RELEASE: ${{ matrix.release }}
      - uses: actions/upload-artifact@v7
        if: failure()
        with:
          name: first-tier-logs-${{ matrix.release }}
          path: unprivileged-logs

  all:
    name: All tests, Debian ${{ matrix.release }}
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    strategy:
      fail-fast: false
      matrix:
        release: [12, 13]
    steps:
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0 # The upgrade test builds an earlier commit.
          persist-credentials: false
      # Ubuntu restricts user namespaces, and randomizes more address bits than the sanitizers of Debian 12 support.
      - name: Prepare the runner
        run: |
          sudo sysctl kernel.apparmor_restrict_unprivileged_userns=0 vm.mmap_rnd_bits=28
          sudo apt-get update -qq
          sudo apt-get install -y -qq debian-archive-keyring debootstrap
      # The runner's apt knows no Debian mirror, so the mirror is that of Debian's image.
      - name: Run scripts/check-fresh
        run: |
          MIRROR=$(docker run --rm "debian:$RELEASE-slim" awk '/^URIs:/ { print $2; exit }' /etc/apt/sources.list.d/debian.sources)
          MIRROR=$MIRROR scripts/check-fresh
        env:
          RELEASE: ${{ matrix.release }}
      - uses: actions/upload-artifact@v7
        if: failure()
        with:
          name: all-logs-${{ matrix.release }}
          path: fresh-logs
