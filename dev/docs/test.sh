#!/usr/bin/env bash
# Builds the manual's site, and checks its HTML. `dev/docs/test.sh chromium` tries it in a browser instead.
set -euo pipefail
cd "$(dirname "$0")/../.."

dev/docs/build.sh
python=target/docs-venv/bin/python
if [ "${1:-}" = chromium ]; then
    tests=(InChromium)
else
    tests=(Hooks Pages)
    target/python-linters/bin/mypy --strict --python-executable $python --cache-dir target/mypy-cache dev/docs/*.py
fi
PYTHONDONTWRITEBYTECODE=1 timeout 900 $python dev/docs/test_site.py "${tests[@]}"
