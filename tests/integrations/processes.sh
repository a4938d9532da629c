# shellcheck shell=bash
# For scripts that run servers and applications as processes. They set $server_classpath. Logs go to $logs.
# shellcheck source=dev/servers.sh
source "$(dirname "${BASH_SOURCE[0]}")/../../dev/servers.sh"

declare -A pid=() # name → process id, for those that should be running

finish() {
    local status=$? process
    for process in "${pid[@]}"; do kill -KILL "$process" 2>/dev/null || true; done
    wait 2>/dev/null
    [ $status = 0 ] || tail -n 6 "$logs"/*.log
    rm -rf "$logs"
}
trap finish EXIT

# start NAME COMMAND...
start() {
    local name=$1
    shift
    "$@" >>"$logs/$name.log" 2>&1 &
    pid[$name]=$!
}

# serve PORT [NAME=VALUE...]: starts a server, whose name is its HTTP port.
serve() {
    local port=$1
    shift
    start "$port" env "PORT=$port" "CLIENT_PORT=$(client_port "$port")" "DATA_DIR=$logs/data-$port" "$@" \
        java -cp "${server_classpath:?}" quorate.cli.Main serve
}

# stop SIGNAL NAME
stop() {
    kill "-$1" "${pid[$2]}"
    await_exit "$2"
}

await_exit() {
    timeout 120 tail --pid="${pid[$1]}" -s 0.1 -f /dev/null || fail "$1 did not exit after its signal."
    wait "${pid[$1]}" 2>/dev/null || true
    unset "pid[$1]"
}

eventually() {
    local deadline=$((SECONDS + 600)) name
    until "$@"; do
        for name in "${!pid[@]}"; do kill -0 "${pid[$name]}" || fail "$name exited while waiting for: $*"; done
        [ $SECONDS -lt $deadline ] || fail "Timed out waiting for: $*"
        sleep 0.2
    done
}

responds() { [[ $(curl -s -m 60 "$1") =~ $2 ]]; }
