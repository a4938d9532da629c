#!/usr/bin/env bash
# Runs the tests of server processes, or those of the given namespaces; the same as `make test ONLY=quorate.cluster`.
exec "$(dirname "$0")/../../dev/test.sh" only "${@:-quorate.cluster}"
