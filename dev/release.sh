#!/usr/bin/env bash
# Builds what users get: target/quorate-VERSION.jar, the Maven repository target/lein/maven, and the archive with the program `quorate`. All have
# native libraries for every platform of docs/platforms.md, or for the PLATFORMS named.
# For profile-guided optimization, run `make profile` first.
set -euo pipefail
cd "$(dirname "$0")/.."

export PLATFORMS=${PLATFORMS:-all}
dev/jar.sh
cp target/lein/quorate-[0-9]*[0-9].jar target/
# Names one that is there; dev/native-resources.sh takes all.
QUORATE_LIBRARY=$(find target/natives -name 'libquorate.*' | head -n 1)
export QUORATE_LIBRARY
dev/dist.sh
ls -l target/quorate-[0-9]*
