#!/usr/bin/env bash
# Makes the data folder that tests/releases/mod.rs opens: one of every kind of stored thing, and a backup of it.
# Run it once for each release, with that release's executable:
#
#   tests/releases/fill.sh EXECUTABLE tests/releases/VERSION.tar.gz
#
# It needs curl and mosquitto-clients, and runs in a network namespace of its own.
set -euo pipefail
[ -n "${IS_INSIDE:-}" ] || IS_INSIDE=1 exec unshare --map-root-user --net "$0" "$@"
executable=$(realpath "$1")
archive=$(realpath -m "$2")
specification=$(realpath "$(dirname "$0")/../../docs/reference/shop.json")
folder=$(mktemp -d)
trap 'jobs -p | xargs -r kill; wait; rm -r "$folder"' EXIT
cd "$folder"
ip link set lo up
printf '%s\n' 'data_dir = "data"' '[consensus]' 'bootstrap_expect = 1' '[[listener]]' '[[listener]]' \
    'transport = "mqtt"' >node.toml
sb() { "$executable" "$@" --config node.toml; }
"$executable" run --config node.toml >log 2>&1 &
node=$!
until curl -fs 127.0.0.1:18081/ready; do sleep 0.1; done

sb realm add com.example.open --anonymous anybody --history com.example.log
sb realm add com.example.shop
shop() { sb "$@" --realm com.example.shop; }
sb realm secure com.example.shop --methods password,ticket
shop group add staff
for user in ann disabled deleted; do
    shop user add $user --group staff --password-stdin <<<'correct horse'
done
shop user disable disabled
shop user remove deleted
shop source add all 127.0.0.0/8 password
shop source add all 127.0.0.0/8 ticket
shop grant add staff publish com.example. --match prefix
shop grant add staff publish com.example.secret --deny
shop api-key add ann backup >api-key
shop ticket issue ann >ticket
sb token add grafana --role viewer >token
sb api load "$specification"

until sb kv put colour green; do sleep 0.1; done
sb kv put shape round --store crdt
mosquitto_pub -q 1 -r -t plant/state -m running
mosquitto_sub -i meter -c -q 2 -t 'orders/#' -E
mosquitto_sub -i worker -c -q 1 -t '$share/workers/jobs/#' -E
mosquitto_pub -q 1 -t orders/1 -m paid
mosquitto_pub -q 2 -t orders/2 -m shipped
mosquitto_pub -q 1 -t jobs/resize -m 42
sb lock acquire deploy --ttl-ms 60000 >lock-token

sb backup create "$folder/backup"
kill $node
wait $node
find data -mindepth 1 -maxdepth 1 \( -name '*.lock' -o -name '*.token' -o -name 'audit.log' -o -type s \) -delete
tar --create --gzip --sparse --owner=0 --group=0 --file "$archive" data backup api-key ticket token lock-token
