#!/usr/bin/env bash
# Measures the proxy of routes in turns with nginx, HAProxy, Caddy and Traefik: `bench.sh proxy` runs it as
#     proxy.sh PROGRAM PEERS_DIRECTORY
# All end TLS with the same ECDSA certificate, and pass requests over the same way to one nginx task, which answers with 1 KiB.
# Only Shoal writes an access log. The figures are requests for each second of the proxy's own CPU time: the median of ROUNDS.
set -euo pipefail
shoal=$(realpath "$1") peers=$(realpath "$2") rounds=${ROUNDS:-3} seconds=${ROUND_SECONDS:-4}
name=proxy$$ work=$(mktemp -d /var/tmp/shoal.XXXXXX)
lab() { "$shoal" lab --name "$name" "$@"; }
on() { lab exec m1 -- sh -ec "cd $work; $1"; }
trap 'lab down >/dev/null; rm -rf "$work"' EXIT
chmod 755 "$work" && cd "$work"
lab up --managers 1 --workers 0 >/dev/null
nginx=$peers/usr/sbin/nginx
temporary=$(printf '%s_temp_path /tmp/%s; ' client_body body proxy proxy fastcgi fastcgi uwsgi uwsgi scgi scgi)

mkdir -p root/{tmp,etc}
ldd "$nginx" | grep -oE '/(usr/)?lib[^ ]*\.so[.0-9]* ' | xargs cp -L --parents -t root
cp "$nginx" root/nginx
cp /etc/{passwd,group} root/etc
cat >root/nginx.conf <<END
user root; daemon off; pid /tmp/pid; events { worker_connections 4096; }
http { access_log off; keepalive_requests 100000000; client_max_body_size 0; $temporary
       server { listen 80; location / { return 200 $(printf 'x%.0s' $(seq 1024)); } location /put { root /tmp; dav_methods PUT; } } }
END
tar -C root -cf page.tar .
openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=bench -addext subjectAltName=DNS:bench.test \
    -keyout key.pem -out cert.pem 2>/dev/null
cat cert.pem key.pem >both.pem
echo '127.0.0.1 bench.test' >hosts
on "mount --bind hosts /etc/hosts; shoal image import page.tar page; shoal secret create tls both.pem
    shoal service create -q --name web --route host=bench.test,port=80,cert=tls page /nginx -e stderr -c /nginx.conf" >/dev/null

# Where the host's own processes reach its first routed task.
task=127.73.68.1:61000
cat >nginx.conf <<END
worker_processes auto; pid $work/nginx.pid; events { worker_connections 4096; }
http { access_log off; keepalive_requests 100000000; ${temporary//\/tmp/$work}
       upstream task { server $task; keepalive 256; keepalive_requests 100000000; }
       server { listen 8001 ssl http2; ssl_protocols TLSv1.3; ssl_certificate $work/cert.pem; ssl_certificate_key $work/key.pem;
                location / { proxy_pass http://task; proxy_http_version 1.1; proxy_set_header Connection "";
                             proxy_set_header Host \$host; proxy_set_header X-Forwarded-For \$remote_addr; } } }
END
cat >haproxy.conf <<END
defaults
    mode http
    timeout connect 5s
    timeout client 1m
    timeout server 1m
    option forwardfor
listen front
    bind :8002 ssl crt $work/both.pem alpn h2,http/1.1
    server task $task
END
printf '{\nadmin off\nauto_https off\n}\n:8003 {\ntls cert.pem key.pem\nreverse_proxy %s {\ntransport http {\nkeepalive_idle_conns_per_host 256\n}\n}\n}\n' $task >Caddyfile
cat >traefik-routes.yaml <<END
http:
  routers: {all: {rule: "Host(\`bench.test\`)", service: task, tls: {}}}
  services: {task: {loadBalancer: {servers: [{url: "http://$task"}]}}}
tls: {certificates: [{certFile: cert.pem, keyFile: key.pem}]}
END
on "export HOME=$work XDG_CONFIG_HOME=$work XDG_DATA_HOME=$work; exec </dev/null >peers.log 2>&1
    $nginx -e stderr -c $work/nginx.conf; $peers/usr/sbin/haproxy -f haproxy.conf & $peers/usr/bin/caddy run --config Caddyfile &
    $peers/bin/traefik --global.checknewversion=false --entrypoints.tls.address=:8004 --providers.file.filename=traefik-routes.yaml &"
declare -A port=([Shoal]=443 [nginx]=8001 [HAProxy]=8002 [Caddy]=8003 [Traefik]=8004)
declare -A command=([Shoal]='^shoal proxy' [nginx]='^nginx: worker' [HAProxy]='^[^ ]*/haproxy' [Caddy]='^[^ ]*/caddy' [Traefik]='^[^ ]*/traefik')
all=(Shoal nginx HAProxy Caddy Traefik)
for proxy in "${all[@]}"; do
    on "curl -sfk --noproxy '*' --retry 30 --retry-delay 1 --retry-all-errors -o /dev/null https://bench.test:${port[$proxy]}/"
done

# The CPU time of a proxy in hundredths of a second. The task's nginx is in another namespace.
ticks() { on "for pid in \$(pgrep --ns 1 --nslist net -f '${command[$1]}'); do sed 's/.*) //' /proc/\$pid/stat; done" | awk '{ all += $12 + $13 } END { print all }'; }
# measure PROXY CLIENT…: prints the requests for each second of CPU time.
measure() {
    local before said requests
    before=$(ticks "$1")
    said=$(on "${*:2} https://bench.test:${port[$1]}/")
    if grep -E 'Non-2xx| [1-9][0-9]* (failed|5xx)' <<<"$said" >&2; then return 1; fi
    requests=$(awk '/requests in/ { print $1 } /^requests:/ { print $8 }' <<<"$said")
    echo $((requests * 100 / ($(ticks "$1") - before)))
}
row() {
    local proxy
    rm -f ./*.figures
    for _ in $(seq "$rounds"); do for proxy in "${all[@]}"; do measure "$proxy" "${@:2}" >>"$proxy.figures"; done; done
    printf '%-34s' "$1"
    for proxy in "${all[@]}"; do printf '%9d' "$(sort -n "$proxy.figures" | sed -n "$((rounds / 2 + 1))p")"; done
    echo
}
printf '%-34s%9s%9s%9s%9s%9s\n' 'requests for each second of CPU' "${all[@]}"
row 'HTTP/1.1, 64 connections' wrk -t 1 -c 64 -d "${seconds}s"
row 'HTTP/2, 8 connections of 8 streams' h2load -c 8 -m 8 -D "$seconds"
row 'a new connection for each request' h2load --h1 -n $((seconds * 400)) -c $((seconds * 400)) -r 8 --rate-period 20ms

# A new process, so that the memory of the rows above does not count.
renew() { on "kill \$(pgrep -f '${command[Shoal]}'); curl -sfk --noproxy '*' --retry 3 --retry-all-errors -o /dev/null https://bench.test/"; }
memory() { echo "awk '/$1/ { printf \"%d MiB\", \$2 / 1024 }' /proc/\$(pgrep -f '${command[Shoal]}')/status"; }
cat >idle.py <<'END'
import resource, socket, ssl, subprocess, sys

resource.setrlimit(resource.RLIMIT_NOFILE, (11000, 11000))
context = ssl.create_default_context(cafile="cert.pem")
held: list[ssl.SSLSocket] = []
for _ in range(10000):
    held.append(context.wrap_socket(socket.create_connection(("127.0.0.1", 443)), server_hostname="bench.test"))
    held[-1].sendall(b"GET / HTTP/1.1\r\nHost: bench.test\r\n\r\n")
    assert held[-1].recv(4096).startswith(b"HTTP/1.1 200")
subprocess.run(["sh", sys.argv[1]], check=True)
END
memory VmRSS >resident.sh
renew
echo "resident memory at the start: $(on 'sh resident.sh')"
truncate -s 1G large
on "curl -sSfk --noproxy '*' -T large https://bench.test/put-1; curl -sSfk --noproxy '*' --http1.1 -T large https://bench.test/put-1"
echo "at most, after uploads of 1 GiB over HTTP/2 and HTTP/1.1: $(on "$(memory VmHWM)")"
echo "with 10,000 idle TLS connections, each after one request: $(on '/usr/bin/python3 idle.py resident.sh')"
