# The containers get this machine's programs. The test writes tls.pem and staff.htpasswd.
name: site
x-usual: &usual
  image: page
  stop_grace_period: 0s
  working_dir: /app
  volumes: ["./app:/app:ro", "/usr:/usr:ro", "/lib:/lib:ro", "/lib64:/lib64:ro"]
  deploy: {update_config: {monitor: 0s}, rollback_config: {monitor: 0s}}
services:
  web:
    <<: *usual
    command: /usr/bin/python3 -B -m gunicorn --bind :80 --workers 1 --worker-class sync shop:site
    x-shoal-routes:
      - {host: shop.test, port: 80, cert: tls, compress: true, hsts: true, max-body: 1m, page: sorry}
      - {host: www.shop.test, redirect: shop.test, cert: tls}
      - {host: "*.shop.test", port: 80, cert: tls}
      - {host: shop.test, path: /admin, port: 80, cert: tls, compress: true, auth: staff}
      - {host: shop.test, path: /office, port: 80, cert: tls, allow: [172.31.0.2/32], strip: true}
      - {host: unbuffered.test, port: 80, buffer: "off"}
  mirror:
    <<: *usual
    command: /usr/bin/python3 -B mirror.py
    ports: ["0.0.0.0:8081:80"]
    x-shoal-routes: [mirror.test:80]
  rpc:
    <<: *usual
    command: /usr/bin/python3 -B rpc.py
    x-shoal-routes: [{host: rpc.shop.test, port: 80, protocol: h2c, cert: tls}]
  chat:
    <<: *usual
    command: /usr/bin/python3 -B -m gunicorn --bind :80 --threads 32 chat:site
    deploy: {replicas: 2, update_config: {monitor: 0s}}
    x-shoal-routes: [{host: chat.test, port: 80, sticky: true}, {host: loose.test, port: 80}]
secrets:
  tls: {file: ./tls.pem}
  staff: {file: ./staff.htpasswd}
configs:
  sorry: {file: ./sorry.html}
