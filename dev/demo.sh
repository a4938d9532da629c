#!/usr/bin/env bash
# Starts three ring servers and shows, step by step, how they handle failures. Exits with 0 only if every step succeeds.
set -euo pipefail
cd "$(dirname "$0")/.."
# shellcheck source=dev/servers.sh
source dev/servers.sh

# macOS uses port 5000 for AirPlay.
a=$(free_port 3000) b=$(free_port 4000) c=$(free_port 5000)
ports=("$a" "$b" "$c")
data=$(mktemp -d)
answer_seconds=20    # ample time for an election, and for a node to catch up

finish() {
    local status=$?
    stop_servers
    rm -rf "$data"
    [ $status -eq 0 ] || printf '\nThe demo failed.\n' >&2
}
trap finish EXIT
trap 'exit 130' INT
trap 'exit 143' TERM HUP

say() { printf '\n== %s\n' "$*"; }

# shown ARGUMENTS...: prints the curl command, quoted for a shell.
shown() {
    local line='$ curl' argument
    for argument in "$@"; do
        case $argument in *[!A-Za-z0-9:/._=-]*) argument="'$argument'" ;; esac
        line+=" $argument"
    done
    printf '%s\n' "$line"
}

# request STATUS BODY ARGUMENTS...: sends one request; succeeds if status and body are as expected. Sets $answer to both.
request() {
    local status=$1 body=$2
    shift 2
    answer=$(curl -sS -m 15 -w ' %{http_code}' "$@" 2>&1) || return 1
    [ "${answer##* }" = "$status" ] || return 1
    # shellcheck disable=SC2254  # a pattern
    case ${answer% *} in $body) ;; *) return 1 ;; esac
}

# see STATUS BODY ARGUMENTS...: repeats the request until the expected answer comes, for $answer_seconds at most. BODY is a pattern.
see() {
    local deadline=$((SECONDS + answer_seconds))
    shown "${@:3}"
    until request "$@"; do
        [ $SECONDS -lt $deadline ] || fail "Expected $1 \"$2\"; the last answer was: $answer"
        sleep 0.3
    done
    printf '%s\n' "$answer"
}

# refused ARGUMENTS...: the server must answer 503 with Retry-After within five seconds.
refused() {
    local headers started=$SECONDS
    shown "$@"
    headers=$(curl -sS -m 15 -i "$@" | tr -d '\r') || fail "The server did not answer."
    [[ $headers == "HTTP/1.1 503"* && $headers == *$'\nRetry-After: '* ]] || fail "Expected a refusal (503); got: $headers"
    [ $((SECONDS - started)) -le 5 ] || fail "The 503 took longer than 5 s."
    printf '%s\n' "${headers##*$'\n'} 503"
}

# Starts a Clojure process for `evaluate`. It takes the unused slot 0 among the servers, so it is stopped with them.
start_client() {
    mkfifo "$data/forms" "$data/results"
    set -m
    lein run -m clojure.main dev/demo_client.clj "$data/forms" "$data/results" >"$logs/client" 2>&1 </dev/null &
    server_group[0]=$!
    set +m
    exec 4<>"$data/forms" 5<>"$data/results"
}

# evaluate RESULT FORM: evaluates FORM in the client, once, and sets $answer. RESULT is a pattern.
evaluate() {
    printf 'user=> %s\n' "$2"
    printf '%s\n' "$2" >&4
    read -r -t "$ready_seconds" answer <&5 || { cat "$logs/client" >&2; fail "The client did not answer. Its log is above."; }
    printf '%s\n' "$answer"
    # shellcheck disable=SC2254  # a pattern
    case $answer in $1) ;; *) fail "Expected $1." ;; esac
}

say "Start three servers with empty disks"
for port in "${ports[@]}"; do start_gateway "$port" "$data/$port"; done
wait_ready "${ports[@]}"

say "Write to one node, read from all"
see 201 created -XPUT "localhost:$b/mykey" -d mydata
for port in "${ports[@]}"; do see 200 mydata -XGET "localhost:$port/mykey"; done

say "Kill one server: the other two still accept writes"
kill_server "$c"
see 201 created -XPUT "localhost:$a/mykey" -d 'written by two'
see 200 'written by two' -XGET "localhost:$b/mykey"

say "Kill a second one: without a majority, writes and reads are refused"
kill_server "$b"
refused -XPUT "localhost:$a/mykey" -d 'written by one'
refused -XGET "localhost:$a/mykey"
see 200 'written by two' -XGET "localhost:$a/mykey?consistency=local"

say "Restart both: they catch up"
start_gateway "$b" "$data/$b"
start_gateway "$c" "$data/$c"
wait_ready "$a" "$b" "$c"
# The refused write may still be in the remaining server's log and take effect, but then on every node.
see 200 'written by *' -XGET "localhost:$a/mykey"
settled=${answer% *}
for port in "$b" "$c"; do see 200 "$settled" -XGET "localhost:$port/mykey?consistency=local"; done
see 201 created -XPUT "localhost:$c/mykey" -d 'written by three'
for port in "${ports[@]}"; do see 200 'written by three' -XGET "localhost:$port/mykey"; done

say "Delete one server's data: it joins again as a new member"
kill_server "$c"
printf '$ rm -r the data directory of the server on port %s\n' "$c"
rm -r "${data:?}/$c"
see 201 created -XPUT "localhost:$b/meanwhile" -d 'while it was away'
start_gateway "$c" "$data/$c" JOIN=true
wait_ready "$c"
see 200 'while it was away' -XGET "localhost:$c/meanwhile?consistency=local"
see 200 'written by three' -XGET "localhost:$c/mykey?consistency=local"
see 201 created -XPUT "localhost:$c/mykey" -d 'written by the one that was wiped'
for port in "${ports[@]}"; do see 200 'written by the one that was wiped' -XGET "localhost:$port/mykey"; done

say "Connect an application: it needs no name, disk or port"
start_client
evaluate "#'*" "(def store (kv/connect {:servers [$(gateways)], :default-command-timeout 20000}))"
evaluate "#'*" '(def lock (l/acquire!! store :report))'
evaluate "#'*" '(def visits (d/atom store :visits 0))'
evaluate '"localhost:*"' '(:gateway (raft/status store))'
gateway=${answer//[!0-9]/}

say "Kill its server while it writes: every update counts exactly once, and it keeps its lock"
evaluate "#'*" '(def counting (future (dotimes [_ 500] (swap! visits inc) (Thread/sleep 5))))'
evaluate '[1-9]*' '(d/wait-for visits #(<= 100 %) 60000 :timeout)'
kill_server "$gateway"
evaluate 500 '(do @counting @visits)'
evaluate '"localhost:*"' '(:gateway (raft/status store))'
evaluate true '(:succeeded? (kv/put!! store :report "done" {:while lock}))'

say "Every step held."
