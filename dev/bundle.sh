#!/usr/bin/env bash
# Builds a signed bundle for Maven Central's Publisher Portal, and uploads nothing. docs/publishing.md describes the variables.
# Usage: dev/bundle.sh [FILE], by default target/quorate-VERSION-bundle.zip.
set -euo pipefail

absolute() { case $1 in /*) echo "$1" ;; *) echo "$PWD/$1" ;; esac; }
bundle=${1:+$(absolute "$1")}
passphrase_file=${QUORATE_PASSPHRASE_FILE:+$(absolute "$QUORATE_PASSPHRASE_FILE")}
cd "$(dirname "$0")/.."
version=$(dev/version.sh)
bundle=${bundle:-$PWD/target/quorate-$version-bundle.zip}
release_platforms=({linux,macos}-{x86_64,aarch64} windows-x86_64)

problems=()
refuse_if_problems() {
    [ ${#problems[@]} -gt 0 ] || return 0
    printf '%s\n' "${problems[@]}" "No bundle was built; see docs/publishing.md." >&2
    exit 2
}

# require VARIABLE PATTERN DESCRIPTION. It does not show the value, which could be a URL with a password.
require() {
    if [ -z "${!1:-}" ]; then
        problems+=("Set $1 to $3.")
    elif ! [[ ${!1} =~ ^$2$ ]]; then
        problems+=("$1 must be $3.")
    fi
}

# require_platforms PLATFORM...
require_platforms() {
    local platform missing=()
    [ "${QUORATE_PARTIAL:-}" != 1 ] || return 0
    for platform in "${release_platforms[@]}"; do
        [[ " $* " == *" $platform "* ]] || missing+=("$platform")
    done
    [ ${#missing[@]} -eq 0 ] ||
        problems+=("The jar would lack ${missing[*]}. Unset PLATFORMS and QUORATE_LIBRARY, or accept that with QUORATE_PARTIAL=1.")
}

# Writes FILE.asc. Without a passphrase file, gpg's agent asks for the passphrase.
sign() {
    local options=(--quiet --yes --armor --digest-algo SHA512 --local-user "$QUORATE_SIGNING_KEY")
    [ -z "$passphrase_file" ] || options+=(--batch --pinentry-mode loopback --passphrase-file "$passphrase_file")
    gpg "${options[@]}" --detach-sign "$1"
}

url='https://[^/@[:space:]]+(/[^[:space:]]*)?'
developer=' *[^<>; ][^<>;]* <[^<>;@ ]+@[^<>;@ ]+> *'
require QUORATE_GROUP '[a-z0-9_-]+(\.[A-Za-z0-9_-]+)+' "a group ID in a namespace that you have verified, such as org.example"
require QUORATE_URL "$url" "the project's home page, such as https://example.org/quorate, without credentials"
require QUORATE_SCM "$url" "the public git repository, such as https://example.org/quorate.git, without credentials"
require QUORATE_DEVELOPERS "$developer(;$developer)*" "names and addresses, as in 'NAME <EMAIL>; NAME <EMAIL>'"
require QUORATE_SIGNING_KEY '.+' "the fingerprint of a key in gpg --list-secret-keys"
[[ $version != *-SNAPSHOT ]] || problems+=("The version is $version, but a bundle must be a release.")
[ -z "$passphrase_file" ] || { [ -f "$passphrase_file" ] && [ -r "$passphrase_file" ]; } ||
    problems+=("QUORATE_PASSPHRASE_FILE must name a readable file that holds the passphrase.")
[ -z "${1:-}" ] || { [ -d "$(dirname "$bundle")" ] && [ ! -d "$bundle" ]; } ||
    problems+=("$bundle must be a file in a directory that exists.")
for tool in gpg jar lein cargo; do
    command -v $tool >/dev/null || problems+=("Install $tool: it is not on the PATH.")
done

# The same rules as in dev/native-resources.sh.
[ -n "${PLATFORMS:-}${QUORATE_LIBRARY:-}" ] || export PLATFORMS=all
if [ -z "${PLATFORMS:-}" ]; then
    [ "${QUORATE_PARTIAL:-}" = 1 ] ||
        problems+=("With QUORATE_LIBRARY the jar would run on this platform only. Unset it, or accept that with QUORATE_PARTIAL=1.")
elif [ "$PLATFORMS" != all ]; then
    require_platforms "$PLATFORMS"
fi
[ "${PROFILE:-release}" = release ] || problems+=("Unset PROFILE: a release must be fully optimised.")
refuse_if_problems

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

# Now, rather than after an hour of building.
touch "$work/trial"
sign "$work/trial" || problems+=("gpg could not sign with QUORATE_SIGNING_KEY; see above. Check the key, its expiry and its passphrase.")
refuse_if_problems

# In a new directory, so that nothing of another group or version gets in.
lein update-in : assoc :target-path "\"$work\"" -- published
require_platforms "$(jar --list --file "$work/quorate-$version.jar" | sed -n 's,^native/\([^/]*\)/..*,\1,p' | xargs)"
refuse_if_problems

# Central keeps its own metadata. The checksums that it requires, MD5 and SHA-1, are there already.
find "$work/maven" -name 'maven-metadata*' -delete
for file in "$work/maven/${QUORATE_GROUP//.//}"/*/"$version"/*.{jar,pom}; do
    sign "$file"
done
(cd "$work/maven" && find . -type f | cut -c3- | sort | xargs jar --create --no-manifest --file "$work/bundle.zip")
mkdir -p "$(dirname "$bundle")"
mv "$work/bundle.zip" "$bundle"
echo "$bundle"
