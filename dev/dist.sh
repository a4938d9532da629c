#!/usr/bin/env bash
# Builds target/quorate-VERSION.tar.gz: the program `quorate` with its server, which needs Java only. QUORATE_LIBRARY may name a native library
# that is there already.
set -euo pipefail
cd "$(dirname "$0")/.."

dev/native-resources.sh
# For Leiningen's task native-library, which need not build anything then.
QUORATE_LIBRARY=$(realpath -- "${QUORATE_LIBRARY:-${CARGO_TARGET_DIR:-target}/release/libquorate.so}")
export QUORATE_LIBRARY
lein with-profile +server uberjar

version=$(sed -n 's/^(defproject quorate "\(.*\)"$/\1/p' project.clj)
name=quorate-$version
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
mkdir -p "$folder/$name/bin" "$folder/$name/lib"
cp bin/quorate "$folder/$name/bin/"
# Without compression, classes load a tenth faster.
mkdir "$folder/classes"
(cd "$folder/classes" && jar --extract --file "$OLDPWD/target/lein/quorate-server.jar" \
    && jar --create --no-compress --manifest META-INF/MANIFEST.MF --file "$folder/$name/lib/quorate-server.jar" .)
# Only a server that runs can tell which classes it loads, and dev/servers.sh needs Linux's setsid.
if [ "$(uname -s)" = Linux ] && [ -d "$folder/classes/native/linux-$(uname -m)" ]; then
    dev/class-list.sh "$folder/$name/lib/quorate-server.jar" >"$folder/classes/quorate/cli/classes.txt"
    jar --update --no-compress --file "$folder/$name/lib/quorate-server.jar" -C "$folder/classes" quorate/cli/classes.txt
else
    echo "The jar gets no list of classes, so it starts a little more slowly: for one, build on Linux, with a library for this machine." >&2
fi
cp dev/dist/* LICENSE "$folder/$name/"
tar -C "$folder" -czf "target/$name.tar.gz" "$name"
echo "target/$name.tar.gz"
