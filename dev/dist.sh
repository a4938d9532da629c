#!/usr/bin/env bash
# Builds target/quorate-VERSION.tar.gz: the `quorate` command and server, which need only Java.
# QUORATE_LIBRARY may name a prebuilt native library.
set -euo pipefail
cd "$(dirname "$0")/.."

lein uberjar

version=$(dev/version.sh)
name=quorate-$version
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
mkdir -p "$folder/$name/bin" "$folder/$name/lib"
cp bin/quorate "$folder/$name/bin/"
cp target/lein/quorate-server.jar "$folder/$name/lib/"
cp dev/dist/* LICENSE "$folder/$name/"
(cd "$folder" && jar --extract --file "$name/lib/quorate-server.jar" META-INF/licenses && mv META-INF/licenses "$name/")
tar -C "$folder" -czf "target/$name.tar.gz" "$name"
echo "target/$name.tar.gz"
