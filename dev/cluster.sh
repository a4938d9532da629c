#!/usr/bin/env bash
# Runs three ring servers on ports 3000, 4000 and 5000, or on PORTS="A B C", until Ctrl-C. Their data stays in data/PORT.
set -euo pipefail
cd "$(dirname "$0")/.."
# shellcheck source=dev/servers.sh
source dev/servers.sh

read -ra ports <<<"${PORTS:-3000 4000 5000}"
[ ${#ports[@]} -eq 3 ] || fail "PORTS must name three ports, separated by spaces."
trap stop_servers EXIT
trap 'exit 130' INT
trap 'exit 143' TERM HUP

need_free_ports "${ports[@]}"
for port in "${ports[@]}"; do start_gateway "$port" "data/$port"; done
wait_ready "${ports[@]}"
cat <<TEXT

Three servers are running. Try in another terminal:
  curl -XPUT localhost:${ports[1]}/mykey -d mydata
  curl -XGET localhost:${ports[0]}/mykey
  curl localhost:${ports[0]}/_cluster
Or connect from \`make repl\`:
  (require '[quorate.kv :as kv] '[quorate.data :as d])
  (def store (kv/connect {:servers [$(gateways)]}))
  (swap! (d/atom store :visits 0) inc)
Ctrl-C stops the servers.
TEXT
tail -q -n +1 -F "$logs"/* &
follower=$!
trap 'kill "$follower" 2>/dev/null || true; stop_servers' EXIT
wait "${server_group[@]}"
