name: Tests

on:
  push:
    branches: [main]
  pull_request:
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: true

jobs:
  linux:
    name: All tests and linters on Linux
    runs-on: ubuntu-24.04
    timeout-minutes: 240
    env:
      # The image has no locale, so JDK 17 would read sources and file names as ASCII.
      LANG: C.UTF-8
    container:
      # dev/deps.sh installs Debian's packages.
      image: rust:1.95-bookworm
      # Tests kill servers and wait for them to disappear, trace them with strace, and start Chromium.
      options: --init --cap-add=SYS_PTRACE --shm-size=2g
    steps:
      - uses: actions/checkout@de0fac2e4500dabe0009e67214ff5f5447ce83dd # v6.0.2
        with:
          # Some tests build earlier releases.
          fetch-depth: 0
          persist-credentials: false
      - id: newest-jdk
        uses: actions/setup-java@be666c2fcd27ec809703dec50e508c2fdc7f6654 # v5.2.0
        with:
          distribution: temurin
          java-version: 25
      - name: Install the toolchains
        run: |
          git config --system --add safe.directory "$GITHUB_WORKSPACE"
          apt-get update
          apt-get install -y --no-install-recommends openjdk-17-jdk-headless
          rustup component add clippy rustfmt
      # Java takes the home directory from the user database, and scripts must find the same ~/.m2.
      - run: |
          export JAVA_HOME=/usr/lib/jvm/java-17-openjdk-amd64
          HOME=/root PATH="$JAVA_HOME/bin:$PATH" make ci
        env:
          QUORATE_NEWEST_JDK: ${{ steps.newest-jdk.outputs.path }}
      - if: failure()
        uses: actions/upload-artifact@043fb46d1a93c77aae656e7c1c64a875d1fc6a0a # v7.0.1
        with:
          name: test-logs
          path: target/tests
          retention-days: 14

  oldest-rust:
    name: Build with the oldest supported Rust
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@de0fac2e4500dabe0009e67214ff5f5447ce83dd # v6.0.2
        with:
          persist-credentials: false
      - run: make oldest-rust
