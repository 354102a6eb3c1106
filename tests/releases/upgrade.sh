#!/usr/bin/env bash
# Upgrades a cluster of three nodes from release 0.1.0 to this checkout, node by node, as docs/operating/upgrades.md says.
# After each step, events and calls must cross between all nodes, and nothing that was stored may be missing.
#
#   tests/releases/upgrade.sh
#
# It builds commit 0718959 in target/release-0.1.0, unless OLD names an executable of it. BIN is the folder with the new
# signalbox and loadgen, by default target/release. It needs curl and mosquitto-clients, and runs in namespaces of its own.
set -euo pipefail
top=$(realpath "$(dirname "$0")/../..")
if [ -z "${OLD:-}" ]; then
    mkdir -p "$top/target/release-0.1.0"
    git -C "$top" archive 0718959 | tar -x -C "$top/target/release-0.1.0"
    cargo build --release --locked --manifest-path "$top/target/release-0.1.0/Cargo.toml"
    export OLD=$top/target/release-0.1.0/target/release/signalbox
fi
[ -n "${IS_INSIDE:-}" ] || IS_INSIDE=1 exec unshare --map-root-user --net --pid --kill-child --mount-proc "$0"
old=$(realpath "$OLD")
bin=$(realpath "${BIN:-$top/target/release}")
folder=$(mktemp -d)
trap '[ $? -eq 0 ] || tail -n 20 "$folder"/node?.log; rm -rf "$folder"' EXIT
cd "$folder"
ip link set lo up
(umask 077 && head -c 32 /dev/urandom | od -An -tx1 | tr -d ' \n' >keys)
pids=() executables=()

sb() { "${executables[$1]}" "${@:2}" --config "node$1.toml"; }

eventually() {
    for _ in {1..300}; do
        "$@" >last 2>&1 && return
        sleep 0.2
    done
    echo "failed: $*" && cat last && return 1
}

start() {
    executables[$1]=$2
    "$2" run --config "node$1.toml" >>"node$1.log" 2>&1 &
    pids[$1]=$!
}

sees_all() { [ "$(sb "$1" cluster members | grep -c alive)" -eq 3 ]; }
retains() { [ "$(mosquitto_sub -p "1${1}883" -t "step/$2" -C 1 -W 1)" = "$2" ]; }

# Stores something on each node, then asks each node for all that was stored so far.
check() {
    for n in 1 2 3; do
        eventually curl -fs "127.0.0.1:1${n}081/ready"
        eventually sees_all $n
    done
    for n in 1 2 3; do
        steps+=("step$1node$n")
        sb $n user add "step$1node$n" --password-stdin <<<'correct horse' >/dev/null
        eventually sb $n kv put "step$1node$n" stored
        mosquitto_pub -p "1${n}883" -q 1 -r -t "step/step$1node$n" -m "step$1node$n"
        mosquitto_pub -p "1${n}883" -q 1 -t orders -m "step$1node$n"
    done
    for n in 1 2 3; do
        for step in "${steps[@]}"; do
            eventually sb $n user show "$step"
            eventually sb $n kv get "$step"
            eventually retains $n "$step"
        done
        far=$((n % 3 + 1))
        for load in pubsub rpc; do
            "$bin/loadgen" $load --address "127.0.0.1:1${n}082" --far-address "127.0.0.1:1${far}082" \
                --router-pid none --duration 300ms --warmup 100ms --quiet >/dev/null
        done
    done
    echo "passed with $1 of 3 nodes upgraded"
}

for n in 1 2 3; do
    cat >node$n.toml <<END
data_dir = "node$n"
[[listener]]
transport = "rawsocket"
address = "127.0.0.1:1${n}082"
[[listener]]
transport = "mqtt"
address = "127.0.0.1:1${n}883"
[admin]
address = "127.0.0.1:1${n}081"
[consensus]
bootstrap_expect = 3
[cluster]
discovery = "static"
seeds = ["127.0.0.1:11083", "127.0.0.1:12083", "127.0.0.1:13083"]
address = "127.0.0.1:1${n}083"
key_file = "keys"
END
    start $n "$old"
done
steps=()
for n in 1 2 3; do eventually sees_all $n; done
eventually mosquitto_sub -p 11883 -i meter -c -q 1 -t orders -E
check 0
for node in 1 2 3; do
    kill "${pids[$node]}"
    wait "${pids[$node]}"
    start $node "$bin/signalbox"
    check $node
done
diff <(mosquitto_sub -p 12883 -i meter -c -q 1 -t orders -C ${#steps[@]} -W 30 | sort) <(printf '%s\n' "${steps[@]}")
echo "passed: the persistent session got all ${#steps[@]} messages"
