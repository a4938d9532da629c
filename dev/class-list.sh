#!/usr/bin/env bash
# Prints the classes that a server loads until it is ready, in order: the list for quorate.impl.Preloader. Usage: dev/class-list.sh SERVER-JAR
set -euo pipefail
# shellcheck source=dev/servers.sh
source "$(dirname "$0")/servers.sh"
trap stop_servers EXIT

port=$(free_port 17000)
# None of the caller's variables may reach the server: CLUSTER would make it a member of a real cluster.
env -i "PATH=$PATH" setsid java "-Xlog:class+load,class+init:file=$logs/classes:none:filecount=0" \
    -jar "$1" serve --port "$port" --data-dir "$logs/data" >"$logs/$port" 2>&1 </dev/null &
server_group[$port]=$!
wait_ready "$port"
# Not those of the JDK's own archive, nor those that were generated, nor what `quorate.ring.handler/load-late` loads. Nor those that never run: verifying
# them would load still more.
awk -F "[ ']" '$1 == "quorate.ring.queues__init" { exit }
               $3 ~ /^(file|jrt):/ { loaded[n++] = $1 }
               $2 == "Initializing" { gsub("/", ".", $4); runs[$4] = 1 }
               END { for (i = 0; i < n; i++) if (loaded[i] in runs) print loaded[i] }' "$logs/classes"
