#!/usr/bin/env bash
# Usage: deploy.sh FAT-JAR SERVER-CLASS-PATH NEW-FAT-JAR
# Replaces two instances of examples/spring-boot with its second version (version2.patch) under load. One is stopped and
# the other killed, each in the middle of a tick. No field, job or tick may be lost, or take effect twice.
set -euo pipefail
old_jar=$(realpath "$1") server_classpath=$2 new_jar=$3
# shellcheck source=tests/integrations/processes.sh
source "$(dirname "$0")/processes.sh"

port=$(free_port 2700)
database_port=$(free_port $((port + 1)))
database="jdbc:h2:tcp://127.0.0.1:$database_port/shop"
queues=127.0.0.1:$port/_queues
h2=(java -Djava.io.tmpdir="$logs" -Dh2.bindAddress=127.0.0.1 -cp "$logs/h2.jar")
declare -A url=()

send() { curl -fsS -m 300 -o /dev/null -X "$1" "$2" -H 'Content-Type: application/json' -d "${3:-}"; }
field() { curl -fsS -m 60 "$1" | sed -nE "s/.*\"$2\":\"?([^\",}]*).*/\1/p"; }
sql() { "${h2[@]}" org.h2.tools.Shell -url "$database" -user '' -password '' -sql "$1" | sed -n 2p; }
expect() { [ "$2" = "$3" ] || fail "$1: expected $2, but found $3."; }

# deploy NAME JAR ARGUMENT...
deploy() {
    start "$1" java -Djava.io.tmpdir="$logs" -jar "$2" --server.port=0 --quorate.name="$1" "${@:3}" \
        --quorate.servers="127.0.0.1:$(client_port "$port")" --quorate.connect-timeout=10m --quorate.session-timeout=20s \
        --quorate.command-timeout=60s --quorate.jobs.grace-period=5m --spring.lifecycle.timeout-per-shutdown-phase=6m \
        --spring.datasource.url="$database" --spring.datasource.hikari.connection-timeout=300000 \
        --spring.jdbc.template.query-timeout=5m
    eventually grep -qs 'Started ShopApplication' "$logs/$1.log"
    url[$1]=127.0.0.1:$(sed -n 's/.*Tomcat started on port \([0-9]*\).*/\1/p' "$logs/$1.log")
    eventually responds "${url[$1]}/actuator/health/readiness" '"status":"UP"'
}

# Each round sends an order and a delivery to every instance in $logs/routes. A request that fails ends the test.
# The count of pieces begins with the pallet that was sent before.
load() {
    local orders=0 pieces=1000 address unit size
    while [ -s "$logs/routes" ]; do
        while read -r address unit size; do
            send PUT "$address/orders/$((++orders))" '{"address":"1 Main Street"}'
            send POST "$address/deliveries" "{\"productId\":\"nails\",\"quantity\":1,\"unit\":\"$unit\"}"
            pieces=$((pieces + size))
        done <"$logs/routes"
        echo "$orders $pieces" >>"$logs/rounds"
        sleep 0.1
    done
}

rounds() { wc -l <"$logs/rounds"; }
has_sent() { [ "$(rounds)" -ge "$1" ]; }
more_load() { eventually has_sent $(($(rounds) + 10)); }

# route NAME...: the load balancer. Only the new version knows pallets.
route() {
    local name
    for name; do
        if [[ $name = old-* ]]; then echo "${url[$name]} BOX 10"; else echo "${url[$name]} PALLET 1000"; fi
    done >"$logs/next-routes"
    mv "$logs/next-routes" "$logs/routes"
}

has_ticked() { [ "$(field "$queues/shop.stocktake/stats" completed)" -ge "$1" ]; }
more_ticks() { eventually has_ticked $(($(field "$queues/shop.stocktake/stats" completed) + 2)); }
is_empty() { responds "$queues/$1/stats" '"count":0[,}]'; }
is_held() { responds "$queues/shop.stocktake/jobs?state=held" '"holder":"(old-[12])"' && holder=${BASH_REMATCH[1]}; }

# Freezes the database, so that the next tick stays with the instance that takes it, and sets $holder.
hold_a_tick() {
    send POST "$queues/shop.stocktake/pause"
    eventually responds "$queues/shop.stocktake/stats" '"held":0[,}]'
    kill -STOP "${pid[database]}"
    send POST "$queues/shop.stocktake/resume"
    eventually is_held
}

(cd "$logs" && jar xf "$old_jar" BOOT-INF/lib && mv BOOT-INF/lib/h2-*.jar h2.jar && rm -r BOOT-INF)
start database "${h2[@]}" org.h2.tools.Server -tcp -tcpPort "$database_port" -baseDir "$logs" -ifNotExists
serve "$port"
eventually port_used "$database_port"
deploy old-1 "$old_jar" --shop.stocktake-period=1s
deploy old-2 "$old_jar" --shop.stocktake-period=1s
send PUT "${url[old-1]}/products/nails" '{"name":"nails","stock":0}'

# A job that only the new version can decode. Once that runs, it may win every job, since the last winner polls first.
send POST "$queues/deliveries?format=json" '{"productId":"nails","quantity":1,"unit":"PALLET"}'
eventually grep -qs PALLET "$logs"/old-{1,2}.log
send POST "$queues/deliveries/pause" # Until the product is complete, since a PUT replaces its stock.

# The first new instance leaves the ticks to the old ones.
deploy new-1 "$new_jar" --shop.stocktake-period=-
send PUT "${url[new-1]}/products/nails" '{"name":"nails","stock":0,"supplier":"Acme"}'
send PUT "${url[old-2]}/products/nails" '{"name":"Nails","stock":0}'
send POST "$queues/deliveries/resume"

touch "$logs/rounds"
route old-1 old-2 new-1
start load load
more_load
more_ticks
route new-1
more_load

hold_a_tick
kill -TERM "${pid[$holder]}"
eventually responds "${url[$holder]}/actuator/health/readinessState" OUT_OF_SERVICE
kill -CONT "${pid[database]}"
await_exit "$holder"
expect "Ticks that a clean shutdown failed" 0 "$(field "$queues/shop.stocktake/stats" failed)"
more_load

hold_a_tick
stop KILL "$holder"
kill -CONT "${pid[database]}"
deploy new-2 "$new_jar" --shop.stocktake-period=1s
route new-1 new-2
more_load
more_ticks

route
wait "${pid[load]}" || fail "A request failed."
unset 'pid[load]'
read -r orders pieces < <(tail -n 1 "$logs/rounds")
send DELETE "$queues/shop.stocktake/schedules/shop.stocktake"
outbox_is_empty() { [ "$(sql 'select count(*) from outbox')" = 0 ]; }
eventually outbox_is_empty
for queue in shipments deliveries shop.stocktake; do eventually is_empty $queue; done

for queue in shipments deliveries shop.stocktake shop.outbox; do
    expect "Dead letters of $queue" 0 "$(field "$queues/$queue/stats" dead)"
done
expect "Shipped orders" "$orders" "$(sql "select count(*) from orders join parcels on order_id = id where state = 'SHIPPED'")"
ticks=$(field "$queues/shop.stocktake/stats" completed)
expect "Stocktakes" "$ticks" "$(sql 'select count(*) from stocktakes')"
eventually responds "${url[new-2]}/products/nails" "\"stock\":$pieces,"
expect "The product" "{\"name\":\"Nails\",\"stock\":$pieces,\"supplier\":\"Acme\"}" "$(curl -fsS -m 60 "${url[new-2]}/products/nails")"
echo "$orders orders, $pieces pieces and $ticks ticks."
