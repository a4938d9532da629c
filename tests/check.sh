# shellcheck shell=bash
# For scripts that test a thing after the other: `check`, and `summary` at the end. They set $work, a folder that is deleted at the end.
# ONLY_CHECKS=REGEX selects checks by their description.
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
passed=0
failed=0

check() { # what holds, command...
    local what=$1 began=$SECONDS status
    shift
    [[ $what =~ ${ONLY_CHECKS:-.} ]] || return 0
    # Not as a condition: within one, functions go on after a command that fails.
    set +e
    (set -e && "$@") >"$work/out" 2>&1 </dev/null
    status=$?
    set -e
    if [ $status = 0 ]; then
        echo "PASS $what ($((SECONDS - began)) s)"
        passed=$((passed + 1))
    else
        echo "FAIL $what"
        tail -n 40 "$work/out"
        failed=$((failed + 1))
    fi
}

summary() {
    echo "$passed passed, $failed failed"
    [ "$failed" = 0 ] && [ "$passed" -gt 0 ]
}
