#!/usr/bin/env bash
# Builds the manual's site, and checks it as HTML and in Chromium.
set -euo pipefail
cd "$(dirname "$0")/../.."

dev/docs/build.sh
python=target/docs-venv/bin/python
target/mypy/bin/mypy --strict --python-executable $python --cache-dir target/site-mypy dev/docs/hooks.py dev/docs/test_site.py
PYTHONDONTWRITEBYTECODE=1 timeout 900 $python dev/docs/test_site.py
