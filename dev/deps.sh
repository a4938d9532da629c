#!/usr/bin/env bash
# Checks the toolchains, and installs the other tools that are missing: Debian's packages as root or with sudo, the rest
# into target.
#   dev/deps.sh            for the build, `make demo` and `make test`
#   dev/deps.sh ci         also for `make verify` and `make ci`
#   dev/deps.sh full       also for `make ci-full`
#   dev/deps.sh packages   for the build and `make test-packages`
set -euo pipefail
cd "$(dirname "$0")/.."

purpose=${1:-build}
maven_repo=/usr/share/maven-repo
lock_waits_max=120 # of five seconds each

fail() { printf '%s\n' "$*" >&2; exit 1; }

missing_packages() {
    command -v lein >/dev/null || echo leiningen
    command -v cc >/dev/null || echo gcc libc6-dev
    command -v curl >/dev/null || echo curl
    if [ "$purpose" = packages ]; then
        command -v gradle >/dev/null || echo gradle
        command -v gpg >/dev/null || echo gnupg
    fi
    [[ $purpose = ci || $purpose = full ]] || return 0
    # For tests/stock-ring on Debian machines that cannot reach Clojars. Elsewhere Leiningen downloads Ring.
    if command -v apt-get >/dev/null; then
        [ -d $maven_repo/ring/ring-core ] || echo libring-core-clojure
        [ -d $maven_repo/ring/ring-jetty-adapter ] || echo libring-jetty-adapter-clojure
    fi
    command -v openssl >/dev/null || echo openssl
    command -v shellcheck >/dev/null || echo shellcheck
    # For I/O errors and clock jumps in the crash tests.
    command -v strace >/dev/null || echo strace
    command -v faketime >/dev/null || echo faketime
    # Reads the Compose file and the Kubernetes manifest.
    python3 -c 'import yaml' 2>/dev/null || /usr/bin/python3 -c 'import yaml' 2>/dev/null || echo python3-yaml
    [ "$purpose" = full ] || return 0
    # For the console, and the manual's site.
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
    local log waits=0
    log=$(mktemp)
    # A new machine often runs its own apt-get. DPkg::Lock::Timeout would not wait for the lock of the package lists.
    local apt=("${as_root[@]}" env LC_ALL=C DEBIAN_FRONTEND=noninteractive apt-get)
    until { "${apt[@]}" update && "${apt[@]}" install -y --no-install-recommends "$@"; } >"$log" 2>&1 </dev/null; do
        if ! grep -q 'Could not get lock' "$log" || [ $waits -eq $lock_waits_max ]; then
            cat "$log" >&2
            rm -f "$log"
            fail "apt-get failed to install: $*"
        fi
        [ $((waits++)) -gt 0 ] || echo "Waiting for another apt-get to finish, for up to ten minutes."
        sleep 5
    done
    rm -f "$log"
}

# pinned INSTALLER FOLDER PACKAGE...: fills target/FOLDER, unless it has these versions.
pinned() {
    local installer=$1 folder=$PWD/target/$2
    shift 2
    [ "$(cat "$folder/versions" 2>/dev/null)" != "$*" ] || return 0
    echo "Installing $*"
    rm -rf "$folder"
    "$installer" "$folder" "$@" || fail "Could not install $*; see above."
    echo "$*" >"$folder/versions"
}

with_npm() { npm install --loglevel error --no-fund --global --prefix "$@" >/dev/null; }

with_pip() { python3 -m venv "$1" && "$1/bin/pip" install --quiet --disable-pip-version-check --no-compile "${@:2}"; }

# Building it takes a minute.
actionlint_with_conda_or_go() {
    if command -v micromamba >/dev/null; then
        micromamba create --quiet --yes --prefix "$1" --channel conda-forge "$2"
    else
        GOBIN=$1/bin go install "github.com/rhysd/actionlint/cmd/${2/=/@v}"
    fi
}

# dev/verify.sh puts these folders on its PATH.
install_linters() {
    pinned actionlint_with_conda_or_go actionlint actionlint=1.7.12
    pinned with_npm node-linters @biomejs/biome@2.6.13 typescript@7.1.2
    pinned with_pip python-linters mypy==2.5.0 ruff==0.17.9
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

case $purpose in
    build) dev/require.sh rust jdk ;;
    ci | full) dev/require.sh rust jdk maven node python go gcc ;;
    packages) dev/require.sh rust jdk maven python ;;
    *) fail "Usage: $0 [ci|full|packages]" ;;
esac
missing=$(missing_packages)
if [ -n "$missing" ]; then
    # shellcheck disable=SC2086  # a list of package names
    install $missing
    still=$(missing_packages)
    [ -z "$still" ] || fail "Still missing after the installation: ${still//$'\n'/ }"
fi
[[ $purpose = ci || $purpose = full ]] || exit 0
install_linters
[ "$purpose" = full ] || exit 0
install_promtool
extract nginx usr/sbin/nginx
tests/openapi/install.sh
