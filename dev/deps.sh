#!/usr/bin/env bash
# Checks for the tools that the build needs, and with the argument "ci" or "packages" for those of `make ci` or `make test-packages`.
# Installs missing Debian packages as root or with sudo, and names everything else.
set -euo pipefail

purpose=${1:-}
rust_min=100    # of 1.x
java_min=25
maven_repo=/usr/share/maven-repo

fail() { printf '%s\n' "$*" >&2; exit 1; }

check_toolchains() {
    command -v cargo >/dev/null || fail "Rust is missing: install cargo and rustc 1.$rust_min or newer."
    local minor
    minor=$(rustc --version | sed -n 's/^rustc 1\.\([0-9]*\)\..*/\1/p')
    [ "${minor:-0}" -ge $rust_min ] || fail "Rust 1.$rust_min or newer is needed; this is $(rustc --version)."
    command -v javac >/dev/null || fail "A JDK is missing: install JDK $java_min or newer, such as Temurin."
    local feature
    feature=$(javac -version 2>&1 | sed -n 's/^javac \([0-9]*\).*/\1/p')
    [ "${feature:-0}" -ge $java_min ] || fail "JDK $java_min or newer is needed; this is $(javac -version 2>&1)."
}

missing_packages() {
    command -v lein >/dev/null || echo leiningen
    command -v cc >/dev/null || echo gcc libc6-dev
    command -v curl >/dev/null || echo curl
    if [ "$purpose" = packages ]; then
        command -v mvn >/dev/null || echo maven
        command -v gradle >/dev/null || echo gradle
        command -v gpg >/dev/null || echo gnupg
        command -v python3 >/dev/null || echo python3
    fi
    [ "$purpose" = ci ] || return 0
    # For tests/stock-ring on Debian machines that cannot reach Clojars. Elsewhere Leiningen downloads Ring.
    if command -v apt-get >/dev/null; then
        [ -d $maven_repo/ring/ring-core ] || echo libring-core-clojure
        [ -d $maven_repo/ring/ring-jetty-adapter ] || echo libring-jetty-adapter-clojure
    fi
    command -v gofmt >/dev/null || echo golang-go
    command -v npm >/dev/null || echo npm
    command -v openssl >/dev/null || echo openssl
    command -v shellcheck >/dev/null || echo shellcheck
    # For I/O errors and clock jumps in the crash tests.
    command -v strace >/dev/null || echo strace
    command -v faketime >/dev/null || echo faketime
    # For examples/bank.
    command -v mvn >/dev/null || echo maven
    # For tests/openapi and the manual's site.
    python3 -c 'import ensurepip' 2>/dev/null || echo python3-venv
    # Reads the Compose file and the Kubernetes manifest.
    python3 -c 'import yaml' 2>/dev/null || /usr/bin/python3 -c 'import yaml' 2>/dev/null || echo python3-yaml
    # For the console.
    command -v chromedriver >/dev/null || echo chromium chromium-driver fonts-dejavu-core
}

install() {
    command -v apt-get >/dev/null || fail "Packages are missing. Install the equivalents of these Debian packages: $*"
    local as_root=(env)
    if [ "$(id -u)" -ne 0 ]; then
        if ! command -v sudo >/dev/null || ! { sudo -n true 2>/dev/null || [ -t 0 ]; }; then
            fail "Packages are missing. Install them as root: apt-get install $*"
        fi
        as_root=(sudo)
    fi
    echo "Installing $*"
    local log
    log=$(mktemp)
    if ! { "${as_root[@]}" apt-get update && "${as_root[@]}" env DEBIAN_FRONTEND=noninteractive \
            apt-get install -y --no-install-recommends "$@"; } >"$log" 2>&1 </dev/null; then
        cat "$log" >&2
        rm -f "$log"
        fail "apt-get failed to install: $*"
    fi
    rm -f "$log"
}

# The console's linter, which Debian lacks. CI requires it; clj-kondo is optional.
install_biome() {
    if PATH=$PATH:target/biome/bin command -v biome >/dev/null; then return; fi
    local version=2.6.12
    npm install --silent --global --prefix "$PWD/target/biome" @biomejs/biome@$version ||
        fail "Could not install biome $version with npm. Put it on the PATH."
}

# Checks the hosted workflows.
install_actionlint() {
    if PATH=$PATH:target/actionlint/bin command -v actionlint >/dev/null; then return; fi
    local version=1.7.12
    if command -v micromamba >/dev/null; then
        micromamba create --quiet --yes --prefix "$PWD/target/actionlint" --channel conda-forge actionlint=$version && return
    else
        GOBIN=$PWD/target/actionlint/bin go install github.com/rhysd/actionlint/cmd/actionlint@v$version && return
    fi
    fail "Could not install actionlint $version with micromamba or Go. Put it on the PATH."
}

# For tests/versions.
install_oldest_jdk() {
    # shellcheck source=dev/jdks.sh
    . "$(dirname "$0")/jdks.sh"
    [ -z "$(find_jdk QUORATE_OLDEST_JDK $oldest_java)" ] || return 0
    if command -v micromamba >/dev/null; then
        micromamba create --quiet --yes --prefix "$PWD/target/jdk-$oldest_java" --channel conda-forge openjdk=$oldest_java && return
    fi
    fail "Could not install JDK $oldest_java with micromamba. Install it, and name its home directory in QUORATE_OLDEST_JDK."
}

# extract PACKAGE PATH: puts one program of a Debian package in target/PROGRAM. Installing it would start a server.
extract() {
    local package=$1 path=$2 program=${2##*/} download
    if PATH=$PATH:target/$program command -v "$program" >/dev/null; then return; fi
    download=$(mktemp -d)
    if (cd "$download" && timeout 120 apt-get download "$package" && dpkg-deb -x ./*.deb .) >"$download/log" 2>&1; then
        mkdir -p "target/$program"
        mv "$download/$path" "target/$program/"
    else
        cat "$download/log" >&2
        echo "Could not download $program, so its test will be skipped. Run apt-get update, or put it on the PATH." >&2
    fi
    rm -rf "$download"
}

# Tests the alert rules.
install_promtool() {
    local package=prometheus
    # Later versions of Debian package it separately.
    if apt-cache show promtool 2>/dev/null | grep '^Filename:' >/dev/null; then package=promtool; fi
    extract $package usr/bin/promtool
}

# Checks the console's type annotations.
install_typescript() {
    [ -x target/typescript/bin/tsc ] || npm install --silent --global --prefix "$PWD/target/typescript" typescript@7.1.2 ||
        fail "Could not install TypeScript with npm."
}

# Debian's is too old for the Python of .python-version.
install_mypy() {
    [ -x target/mypy/bin/mypy ] ||
        { python3 -m venv --clear target/mypy && target/mypy/bin/pip install --quiet --disable-pip-version-check mypy==2.5.0; } ||
        fail "Could not install mypy with pip."
}

check_toolchains
missing=$(missing_packages)
if [ -n "$missing" ]; then
    # shellcheck disable=SC2086  # a list of package names
    install $missing
    still=$(missing_packages)
    [ -z "$still" ] || fail "Still missing after the installation: ${still//$'\n'/ }"
fi
[ "$purpose" = ci ] || exit 0
install_actionlint
install_biome
install_mypy
install_oldest_jdk
install_promtool
install_typescript
extract nginx usr/sbin/nginx
"$(dirname "$0")/../tests/openapi/install.sh"
