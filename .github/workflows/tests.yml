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
      # The image has no locale, so the JDK would read file names as ASCII.
      LANG: C.UTF-8
    container:
      # dev/deps.sh installs Debian's packages.
      image: rust:1.100-bookworm
      # Tests kill servers and wait for them to disappear, trace them with strace, and start Chromium.
      options: --init --cap-add=SYS_PTRACE --shm-size=2g
    steps:
      - uses: actions/checkout@de0fac2e4500dabe0009e67214ff5f5447ce83dd # v6.0.2
        with:
          # Some tests build earlier releases.
          fetch-depth: 0
          persist-credentials: false
      - uses: actions/setup-java@be666c2fcd27ec809703dec50e508c2fdc7f6654 # v5.2.0
        with:
          distribution: temurin
          java-version: 25
      - uses: mamba-org/setup-micromamba@f457c30a868e4760d3a6fcea5f25dc655b8edf39 # v3.2.1
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      - uses: actions/setup-node@820762786026740c76f36085b0efc47a31fe5020 # v7.0.0
        with:
          node-version: 26
      - uses: actions/setup-go@b7ad1dad31e06c5925ef5d2fc7ad053ef454303e # v7.0.0
        with:
          go-version-file: benches/peers/go/go.mod
          cache: false
      # Debian's are too old, and setup-python has builds for Ubuntu only, which do not start in this container.
      - name: Install Python, GCC and Maven
        shell: bash
        run: |
          micromamba create --yes --prefix /opt/conda --channel conda-forge "python=$(cat .python-version)" gcc=16 maven
          # conda-forge's Maven lags behind too, so it only fetches the current one.
          /opt/conda/bin/mvn --batch-mode org.apache.maven.plugins:maven-dependency-plugin:3.11.0:unpack \
            -Dartifact=org.apache.maven:apache-maven:3.10.3:tar.gz:bin -DoutputDirectory=/opt -Dproject.basedir=/tmp
          mkdir /opt/bin
          ln -s /opt/conda/bin/{python3,gcc} /opt/apache-maven-3.10.3/bin/mvn /opt/bin
          echo /opt/bin >>"$GITHUB_PATH"
      - run: git config --system --add safe.directory "$GITHUB_WORKSPACE"
      - run: rustup component add clippy rustfmt
      # Java takes the home directory from the user database, and scripts must find the same ~/.m2.
      - run: HOME=/root make ci-full
      - if: failure()
        uses: actions/upload-artifact@043fb46d1a93c77aae656e7c1c64a875d1fc6a0a # v7.0.1
        with:
          name: test-logs
          path: target/tests
          retention-days: 14
