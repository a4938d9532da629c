#!/usr/bin/env bash
# Usage: failover.sh FAT-JAR SERVER-CLASS-PATH
# Runs two instances of the project in failover/ on three servers, kills the leader and stops an instance, each during a run.
set -euo pipefail
jar=$1 server_classpath=$2
# shellcheck source=tests/integrations/processes.sh
source "$(dirname "$0")/processes.sh"

ports=("$(free_port 2650)")
ports+=("$(free_port $((ports[0] + 1)))")
ports+=("$(free_port $((ports[1] + 1)))")
ticks=$logs/ticks.log
touch "$ticks"

runs() { grep -c ^end "$ticks" || true; }
has_run() { [ "$(runs)" -ge "$1" ]; }
three_more_runs() { eventually has_run $(($(runs) + 3)); }
is_running() { tail -n 1 "$ticks" | grep ^begin >"$logs/running"; }

find_leader() {
    responds "127.0.0.1:${ports[0]}/_cluster" '^[^[]*"leader":"localhost:([0-9]+)"' && leader=${BASH_REMATCH[1]}
}

for port in "${ports[@]}"; do serve "$port" "CLUSTER=$(others "$port")"; done
for name in first second; do
    start $name env "QUORATE_SERVERS=$(gateways | tr -d '"' | tr ' ' ,)" \
        java -Djava.io.tmpdir="$logs" -jar "$jar" --ticks.file="$ticks"
done
for name in first second; do eventually grep -qs 'Started Ticks' "$logs/$name.log"; done
for port in "${ports[@]}"; do eventually curl -sf -m 60 -o /dev/null "127.0.0.1:$port/_health"; done
three_more_runs

eventually find_leader
eventually is_running
stop KILL "$leader"
three_more_runs

eventually is_running
if grep -q " ${pid[first]}$" "$logs/running"; then busy=first other=second; else busy=second other=first; fi
stop TERM $busy
three_more_runs
stop TERM $other

[ -z "$(awk '/^begin/ { print $2 }' "$ticks" | sort | uniq -d)" ] || fail "A tick ran twice."
[ "$(sed -n 'p;n' "$ticks")" = "$(sed -n 'n;s/^end/begin/p' "$ticks")" ] || fail "Runs overlapped, or one was cut short."
awk '/^begin/ { print $3 }' "$ticks" | sort --check --numeric-sort --unique || fail "The fencing tokens do not increase."
if grep -E ' ERROR |NoClassDefFoundError' "$logs"/{first,second}.log; then fail "An instance logged an error."; fi
