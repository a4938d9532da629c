# shellcheck shell=bash disable=SC2154  # dev/bench.sh reads this file
# Builds release 0.3.0 in BASELINE_SOURCE if it is measured, unless BASELINE_LIBRARY and BASELINE_CLASSPATH name a build.
# shellcheck source=benches/programs.sh
. benches/programs.sh
if measured 0.3.0 || [[ ${options[*]} == *--prepare* ]]; then
    build_release 0.3.0 "${BASELINE_LIBRARY:-}" "${BASELINE_CLASSPATH:-}" "${BASELINE_SOURCE:-}"
    export BASELINE_LIBRARY=$release_library BASELINE_CLASSPATH=$release_classpath
fi
