# Functions that run ring servers; other scripts source this file. It must work with macOS's bash 3.2 and BSD tools.
# shellcheck shell=bash

ready_seconds=180          # three Leiningens and three servers may start on few cores
server_group=()            # port → process group of `lein ring server` and its JVMs
logs=$(mktemp -d)

fail() { printf '\n%s\n' "$*" >&2; exit 1; }

port_used() { (exec 3<>"/dev/tcp/127.0.0.1/$1") 2>/dev/null; }

client_port() { echo $(($1 + 20000)); }

# free_port FROM: prints the first port from FROM on that is free, as are its raft and client ports.
free_port() {
    local port=$1
    while port_used "$port" || port_used $((port + 10000)) || port_used "$(client_port "$port")"; do
        port=$((port + 1))
    done
    echo "$port"
}

# need_free_ports PORT...: fails if an HTTP port, its raft port (PORT + 10000) or its client port is in use.
need_free_ports() {
    local port each
    for port in "$@"; do
        for each in "$port" $((port + 10000)) "$(client_port "$port")"; do
            if port_used "$each"; then fail "Port $each is in use. Stop the program that listens there, or set PORTS."; fi
        done
    done
}

# shellcheck disable=SC2154  # the script that sources this file sets `ports`
others() { local port; for port in "${ports[@]}"; do [ "$port" = "$1" ] || printf 'http://localhost:%s\n' "$port"; done | paste -sd, -; }

# start_server PORT DATA_DIR [NAME=VALUE...]: in the background, in its own process group.
start_server() {
    local port=$1 data=$2 cluster
    shift 2
    cluster=$(others "$port")
    printf '$ CLUSTER=%s PORT=%s%s lein ring server\n' "$cluster" "$port" "${*:+ $*}"
    set -m
    env "CLUSTER=$cluster" "PORT=$port" "DATA_DIR=$data" "$@" \
        lein ring server >"$logs/$port" 2>&1 </dev/null &
    server_group[port]=$!
    set +m
}

# start_gateway PORT DATA_DIR [NAME=VALUE...]: starts a server that also accepts clients.
start_gateway() { start_server "$@" "CLIENT_PORT=$(client_port "$1")"; }

# Prints the :servers of kv/connect.
gateways() { local port; for port in "${ports[@]}"; do printf '"localhost:%s"\n' "$(client_port "$port")"; done | paste -sd' ' -; }

server_runs() { kill -0 -- "-${server_group[$1]}" 2>/dev/null; }

# wait_ready PORT...: waits until each server reports a quorum.
wait_ready() {
    local port deadline=$((SECONDS + ready_seconds))
    for port in "$@"; do
        until curl -sf -m 10 -o /dev/null "localhost:$port/_health"; do
            server_runs "$port" || { cat "$logs/$port" >&2; fail "The server on port $port stopped. Its log is above."; }
            [ $SECONDS -lt $deadline ] || { cat "$logs/$port" >&2; fail "The server on port $port was not ready within $ready_seconds s. Its log is above."; }
            sleep 0.5
        done
    done
}

# kill_server PORT: sends SIGKILL to Leiningen and to the server's JVM.
kill_server() {
    printf '$ kill -9 the server on port %s\n' "$1"
    kill -KILL -- "-${server_group[$1]}"
    wait "${server_group[$1]}" 2>/dev/null || true
    unset "server_group[$1]"
}

# stop_servers: sends SIGTERM to all running servers, and SIGKILL to those still alive after ten seconds.
stop_servers() {
    local port deadline=$((SECONDS + 10))
    for port in "${!server_group[@]}"; do kill -TERM -- "-${server_group[$port]}" 2>/dev/null || true; done
    for port in "${!server_group[@]}"; do
        while server_runs "$port" && [ $SECONDS -lt $deadline ]; do sleep 0.1; done
        kill -KILL -- "-${server_group[$port]}" 2>/dev/null || true
        wait "${server_group[$port]}" 2>/dev/null || true
    done
    rm -rf "$logs"
}
