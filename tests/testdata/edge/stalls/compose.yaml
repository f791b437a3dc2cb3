# The containers get this machine's programs.
name: stalls
x-usual: &usual
  image: page
  stop_grace_period: 0s
  volumes: ["./app:/app:ro", "${NGINX}:/nginx:ro", "/usr:/usr:ro", "/lib:/lib:ro", "/lib64:/lib64:ro"]
  deploy: {update_config: {monitor: 0s}}
services:
  files:
    <<: *usual
    command: [sh, -c, 'cd /www; truncate -s 30000 small; truncate -s 100G endless; exec /nginx -e stderr -p /tmp -c /app/nginx.conf']
    ulimits: {nofile: 16384}
    x-shoal-routes: [files.test:80, {host: h2c.test, port: 81, protocol: h2c}]
  deaf:
    <<: *usual
    command: /usr/bin/python3 -B /app/deaf.py
    ulimits: {nofile: 16384}
    x-shoal-routes: [{host: deaf.test, port: 80, check: none, buffer: "off"}]
