#!/usr/bin/env bash
# Builds what `lein ring server` needs. The native library takes longest, so it begins first, and the rest gets what it leaves of the processors.
set -euo pipefail
cd "$(dirname "$0")/.."

# Cargo need not wait until Leiningen is installed. `lein native-library` then waits for its lock, and reports what fails.
if ! command -v lein >/dev/null && command -v cargo >/dev/null && command -v cc >/dev/null && [ -z "${QUORATE_LIBRARY:-}" ]; then
    cargo build --profile "${QUORATE_PROFILE:-checks}" --locked -p quorate-bridge &
    early=$!
    trap 'kill "$early" 2>/dev/null || true' EXIT
fi
dev/deps.sh
lein native-library &
classes=0
nice -n 19 lein server-classes >/dev/null || classes=$?
wait $!
trap - EXIT
exit $classes
