#!/usr/bin/env bash
# Starts an ACME CA for tests in the present network namespace, and returns when it answers:
#     pebble.sh DIRECTORY ADDRESS LIFE_SECONDS NAME=IP…
# Its directory is https://ADDRESS:14000/dir. It sends the challenge of each NAME to its IP, and knows no other name.
# DIRECTORY gets pebble.pem (for --acme-ca), issuer.pem (for clients), pebble.log, and `pids`, the processes to end.
# With EAB_KEY, it needs an external account binding with that key, and the id `customer`.
set -euo pipefail
cd "$1"
address=$2 life=$3
shift 3
needs_binding=false binding="\"customer\": \"${EAB_KEY:-}\""
[ -z "${EAB_KEY:-}" ] || needs_binding=true
openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=pebble -keyout pebble.key -out pebble.pem \
    -addext "subjectAltName=IP:$address,IP:127.0.0.1" -addext basicConstraints=critical,CA:false 2>/dev/null
cat >pebble.json <<END
{"pebble": {
    "listenAddress": "$address:14000", "managementListenAddress": "127.0.0.1:15000", "httpPort": 80, "tlsPort": 443,
    "certificate": "pebble.pem", "privateKey": "pebble.key", "certificateValidityPeriod": $life,
    "externalAccountBindingRequired": $needs_binding, "externalAccountMACKeys": {${EAB_KEY:+$binding}}
}}
END
pebble-challtestsrv -defaultIPv4 '' -defaultIPv6 '' -dns01 127.0.0.1:8053 -http01 '' -https01 '' -tlsalpn01 '' \
    -management 127.0.0.1:8055 </dev/null >dns.log 2>&1 &
echo $! >pids
PEBBLE_VA_NOSLEEP=1 PEBBLE_WFE_NONCEREJECT=0 PEBBLE_AUTHZREUSE=0 pebble -config pebble.json -dnsserver 127.0.0.1:8053 \
    </dev/null >pebble.log 2>&1 &
echo $! >>pids
ask() { curl -sSf --noproxy '*' --retry 30 --retry-delay 1 --retry-connrefused "$@" 2>>curl.log; }
ask --cacert pebble.pem -o issuer.pem https://127.0.0.1:15000/roots/0
for record; do
    ask -d "{\"host\": \"${record%=*}\", \"addresses\": [\"${record#*=}\"]}" http://127.0.0.1:8055/add-a
done
