#!/usr/bin/env bash
# Builds what `lein ring server` needs.
set -euo pipefail
cd "$(dirname "$0")/.."

dev/deps.sh
lein "do" native-library, server-classes >/dev/null
