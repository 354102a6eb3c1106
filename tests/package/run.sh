#!/usr/bin/env bash
# Installs the Debian package into a root of its own and runs the first session of README from there, with Autobahn.
# The root is this machine's, seen through a layer that is thrown away; its network has nothing but a loopback.
#
# PACKAGE names the .deb; without it, it is built. Needs root, Debian, and `tests/interop/run.sh install`.
set -euo pipefail
cd "$(dirname "$0")/../.."

readonly READY_S=${READY_S:-60}
target=$(cargo metadata --format-version 1 --no-deps |
    python3 -c 'import json, sys; print(json.load(sys.stdin)["target_directory"])')

# Whatever is mounted and started here ends with the namespaces of this script.
if [ -z "${INSIDE:-}" ]; then
    if [ "$(id -u)" -ne 0 ] || ! command -v dpkg >/dev/null; then
        echo "skipped the package: that takes root and dpkg"
        exit 0
    fi
    [ -n "${PACKAGE:-}" ] || deploy/package
    export INSIDE=1 PACKAGE=${PACKAGE:-$(ls "$target"/package/signalbox_*.deb)}
    exec unshare --mount --net --pid --fork --mount-proc --kill-child "$0"
fi

fail() {
    echo "the package: $*" >&2
    [ ! -e "$layer/log" ] || tail -n 30 "$layer/log" >&2
    exit 1
}

ip link set lo up
layer=$(mktemp -d)
mount -t tmpfs tmpfs "$layer"
mkdir "$layer"/{changed,work,root}
mount -t overlay overlay -o "lowerdir=/,upperdir=$layer/changed,workdir=$layer/work" "$layer/root"
for folder in proc dev sys; do mount --rbind "/$folder" "$layer/root/$folder"; done
cp "$PACKAGE" "$layer/root/signalbox.deb"
in_root() { chroot "$layer/root" "$@"; }

in_root env DEBIAN_FRONTEND=noninteractive dpkg --install /signalbox.deb >"$layer/log" 2>&1 || fail "is not installed"
in_root signalbox config check /etc/signalbox/signalbox.toml >"$layer/log" 2>&1 || fail "its configuration has a mistake"
in_root loadgen --help >"$layer/log" 2>&1 || fail "has no loadgen"
for file in usr/share/man/man1/signalbox.1.gz usr/share/bash-completion/completions/signalbox \
    lib/systemd/system/signalbox-control.service lib/systemd/system/signalbox-data.service \
    lib/systemd/system/signalbox-bridge.service; do
    [ -s "$layer/root/$file" ] || fail "has no $file"
done

install -d -o "$(in_root id -u signalbox)" -m 700 "$layer/root/var/lib/signalbox"
ready() { in_root python3 -c 'import urllib.request as r; r.urlopen("http://127.0.0.1:18081/ready")' 2>/dev/null; }
start_node() {
    chroot --userspec=signalbox:signalbox "$layer/root" \
        signalbox run --config /etc/signalbox/signalbox.toml >"$layer/log" 2>&1 &
    node=$!
    for _ in $(seq "$((READY_S * 10))"); do
        if ready; then break; fi
        kill -0 $node 2>/dev/null || fail "its node has ended"
        sleep 0.1
    done
    ready || fail "its node is not ready after $READY_S s"
}
stop_node() {
    kill -TERM $node
    wait $node || fail "its node does not drain"
}
start_node

sed -n '/^## First session/,/^## /p' README.md | sed -n '/^```python/,/^```/p' | sed '1d;$d' >"$layer/hello.py"
python=${AUTOBAHN_PYTHON:-$target/interop/venv/bin/python}
said=$(timeout 60 "$python" "$layer/hello.py" 2>&1) || fail "the first session fails: $said"
for line in 'event: hello' '2 + 3 = 5'; do
    grep -qF "$line" <<<"$said" || fail "the first session does not say \"$line\" but: $said"
done

# Root administers a node that runs as another user.
operate() { in_root signalbox "$@" --config /etc/signalbox/signalbox.toml; }
operate user add ann --password-stdin <<<'correct horse' >/dev/null || fail "root cannot add a user"
operate backup create /root/signalbox.backup >/dev/null || fail "root cannot make a backup"
operate user remove ann >/dev/null || fail "root cannot remove a user"
stop_node
operate backup restore /root/signalbox.backup >/dev/null || fail "root cannot restore a backup"
start_node
operate user show ann >/dev/null || fail "the backup has not brought the user back"
stop_node
echo "the package: installed, its node served the first session and came back from a backup"
