#!/usr/bin/env bash
# Usage: example.sh FAT-JAR SERVER-CLASS-PATH
# Runs examples/spring-boot against a server process that starts later, crashes and returns.
set -euo pipefail
jar=$1 server_classpath=$2
# shellcheck source=tests/integrations/processes.sh
source "$(dirname "$0")/processes.sh"

port=$(free_port 2600)

send() { curl -fsS -m 90 -X "$1" "$2" -H 'Content-Type: application/json' -d "$3"; }
health_is() { responds "$shop/actuator/health/quorate" "\"status\":\"$1\""; }

start shop java -Djava.io.tmpdir="$logs" -jar "$jar" --server.port=0 --quorate.servers="127.0.0.1:$(client_port "$port")" \
    --quorate.connect-timeout=10m --quorate.command-timeout=60s --shop.stocktake-period=1s \
    --spring.datasource.url=jdbc:h2:mem:shop
eventually grep -qs 'Connecting to Quorate' "$logs/shop.log"
serve "$port"
eventually grep -q 'Started ShopApplication' "$logs/shop.log"
shop=127.0.0.1:$(sed -n 's/.*Tomcat started on port \([0-9]*\).*/\1/p' "$logs/shop.log")
eventually health_is UP

send PUT "$shop/products/nails" '{"name":"nails","stock":7}'
responds "$shop/products/nails" '"name":"nails","stock":7' || fail "The application lost its own write."
eventually responds "$shop/report" '"items":7[}]'

# JSON jobs over HTTP, in both forms.
send POST "127.0.0.1:$port/_queues/deliveries" '{"productId":"nails","quantity":10}'
send POST "127.0.0.1:$port/_queues/deliveries?format=json" '{"productId":"nails","quantity":100}'
eventually responds "$shop/report" '"items":117[}]'
send POST "127.0.0.1:$port/_queues/deliveries/pause" ''
send POST "$shop/deliveries" '{"productId":"nails","quantity":1000}'
responds "127.0.0.1:$port/_queues/deliveries/jobs" 'productId.*nails.*quantity.*1000' || fail "The job is not JSON."
send POST "127.0.0.1:$port/_queues/deliveries/resume" ''
eventually responds "$shop/report" '"items":1117[}]'

status_is() { [ "$(curl -s -m 90 -o /dev/null -w '%{http_code}' -H 'Content-Type: application/json' -X "${@:2}")" = "$1" ]; }
status_is 400 POST "$shop/deliveries" -d '{"productId":"nails","quantity":-1}' || fail "A negative delivery was accepted."
status_is 400 PUT "$shop/orders/1" -d '{}' || fail "An order without an address was accepted."

# An order needs only the database, and is shipped when the cluster is back.
stop KILL "$port"
eventually health_is DOWN
send PUT "$shop/orders/1" '{"address":"1 Main Street"}'
status_is 409 PUT "$shop/orders/1" -d '{"address":"2 Main Street"}' || fail "An order was placed twice."
serve "$port"
eventually health_is UP
eventually responds "$shop/orders/1" '"state":"SHIPPED"'
[ "$(send POST "$shop/orders/1/invoice" '')" = 1 ] || fail "The first invoice is not number 1."
status_is 404 POST "$shop/orders/2/invoice" || fail "An unknown order got an invoice."
status_is 409 POST "$shop/orders/1/retry" || fail "A shipped order was retried."
send PUT "$shop/products/screws" '{"name":"screws","stock":5}'
eventually responds "$shop/report" '"items":1122[}]'

stop TERM shop
if grep -E 'NoClassDefFoundError|ClassNotFoundException' "$logs/shop.log"; then fail "The fat jar hides a class."; fi
