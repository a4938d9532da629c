#!/usr/bin/env bash
# Prints the version in project.clj.
set -euo pipefail
cd "$(dirname "$0")/.."

sed -n 's/^(defproject [^ ]* "\([^"]*\)".*/\1/p' project.clj | grep . || { echo "project.clj states no version." >&2; exit 1; }
