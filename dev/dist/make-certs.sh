#!/usr/bin/env bash
# Issues DIR/tls.crt for the given hosts and loopback, valid for a year. Run it again to renew the certificate.
# The first run also creates the key, tls.key, and a CA, ca.crt and ca.key. Keep ca.key off the servers.
set -euo pipefail
[ $# -ge 2 ] || { echo "Usage: $0 DIR HOST..." >&2; exit 2; }
umask 077
mkdir -p "$1"
cd "$1"
shift

names=DNS:localhost,IP:127.0.0.1
for host in "$@"; do
    if [[ $host =~ ^[0-9.]+$|: ]]; then names+=,IP:$host; else names+=,DNS:$host; fi
done

ensure_key() { [ -f "$1" ] || openssl ecparam -genkey -noout -name prime256v1 -out "$1"; }

# sign KEY SUBJECT EXTENSIONS OPTION...: prints a certificate.
sign() {
    openssl req -new -key "$1" -subj "/CN=$2" |
        openssl x509 -req -sha256 -extfile <(printf 'subjectKeyIdentifier=hash\n%b\n' "$3") "${@:4}"
}

if [ ! -s ca.crt ]; then
    ensure_key ca.key
    sign ca.key "Quorate CA" 'basicConstraints=critical,CA:TRUE\nkeyUsage=critical,keyCertSign' \
        -signkey ca.key -days 3650 >ca.crt
fi
ensure_key tls.key
issued=$(sign tls.key Quorate "subjectAltName=$names\nextendedKeyUsage=serverAuth,clientAuth\nauthorityKeyIdentifier=keyid" \
    -CA ca.crt -CAkey ca.key -CAcreateserial -days 365)
# Written in place, because a container's bind mount does not follow a rename.
echo "$issued" >tls.crt
chmod 644 ca.crt tls.crt
