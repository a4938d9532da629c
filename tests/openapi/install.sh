#!/usr/bin/env bash
# Installs the pinned tools of the OpenAPI tests into target/openapi, unless they are there.
set -euo pipefail
cd "$(dirname "$0")/../.."

cmp -s tests/openapi/requirements.txt target/openapi/requirements.txt && exit
dev/require.sh python
python3 -m venv --clear target/openapi
target/openapi/bin/pip install --quiet --disable-pip-version-check --no-compile --no-deps \
    --requirement tests/openapi/requirements.txt
cp tests/openapi/requirements.txt target/openapi/
