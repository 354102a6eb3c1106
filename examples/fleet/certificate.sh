#!/usr/bin/env bash
# Makes a key and a certificate for each name, in keys/. The first run also makes the authority that signs them.
set -euo pipefail
umask 077
mkdir -p keys
cd keys

new() {
    openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes -days 365 "$@" 2>openssl.log ||
        { cat openssl.log >&2 && return 1; }
}

[ -f ca.pem ] || new -subj '/CN=Fleet authority' -addext keyUsage=critical,keyCertSign,cRLSign -keyout ca.key -out ca.pem
for name in "$@"; do
    new -subj "/CN=$name" -CA ca.pem -CAkey ca.key -keyout "$name.key" -out "$name.pem" \
        -addext basicConstraints=critical,CA:FALSE -addext "subjectAltName=DNS:$name"
done
