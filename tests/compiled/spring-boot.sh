#!/usr/bin/env bash
# Usage: spring-boot.sh FAT-JAR SERVER-CLASS-PATH
# Runs examples/spring-boot against a server process that starts later, crashes and returns.
set -euo pipefail
# shellcheck source=dev/servers.sh
source "$(dirname "$0")/../../dev/servers.sh"

jar=$1 classpath=$2 app='' server=''
port=$(free_port 2600)
client_port=$(free_port 11200)

finish() {
    local status=$? process
    for process in $app $server; do kill -KILL "$process" 2>/dev/null || true; done
    wait
    [ $status = 0 ] || tail -n 15 "$logs"/*.log
    rm -rf "$logs"
}
trap finish EXIT

eventually() {
    local deadline=$((SECONDS + 600)) process
    until "$@"; do
        for process in $app $server; do kill -0 "$process" || fail "A process exited while waiting for: $*"; done
        [ $SECONDS -lt $deadline ] || fail "Timed out waiting for: $*"
        sleep 0.3
    done
}

serve() {
    PORT=$port CLIENT_PORT=$client_port DATA_DIR=$logs/data \
        java -cp "$classpath" quorate.cli.Main serve >>"$logs/server.log" 2>&1 &
    server=$!
}

responds() { [[ $(curl -s -m 60 "$1") =~ $2 ]]; }

stock() {
    curl -fsS -m 90 -XPUT "$shop/products/$1" -H 'Content-Type: application/json' -d "{\"name\":\"$1\",\"stock\":$2}"
}

java -Djava.io.tmpdir="$logs" -jar "$jar" --server.port=0 --quorate.servers="127.0.0.1:$client_port" \
    --quorate.connect-timeout=10m --quorate.command-timeout=60s --shop.stocktake-period=1s \
    >"$logs/app.log" 2>&1 &
app=$!
eventually grep -qs 'Waiting for Quorate' "$logs/app.log"
serve
eventually grep -q 'Started ShopApplication' "$logs/app.log"
shop=127.0.0.1:$(sed -n 's/.*Tomcat started on port \([0-9]*\).*/\1/p' "$logs/app.log")
eventually responds "$shop/actuator/health" '"quorate":[{]"status":"UP"'

stock nails 7
responds "$shop/products/nails" '"name":"nails","stock":7' || fail "The application lost its own write."
eventually responds "$shop/report" '"items":7[}]'
eventually responds "127.0.0.1:$port/%5B%22products%22%20%22nails%22%5D?keys=edn" ':stock 7'

kill -KILL "$server"
wait "$server" || true
server=
eventually responds "$shop/actuator/health" '"quorate":[{]"status":"DOWN"'
serve
eventually responds "$shop/actuator/health" '"quorate":[{]"status":"UP"'
stock screws 5
eventually responds "$shop/report" '"items":12[}]'

kill -TERM "$app"
timeout 120 tail --pid="$app" -f /dev/null || fail "The application did not exit after SIGTERM."
app=
if grep -E 'NoClassDefFoundError|ClassNotFoundException' "$logs/app.log"; then fail "The fat jar hides a class."; fi
