x-common: &common
  image: 127.0.0.1:1/tools:1
  pull_policy: never
  deploy: {update_config: {monitor: 0s}}
  stop_grace_period: 1s

services:
  core:
    <<: *common
    command: [httpd, -f, -p, "10.77.3.10:80", -h, /www]
    mac_address: "02:00:00:00:00:10"
    networks: {inner: {ipv4_address: 10.77.3.10}}
  client:
    <<: *common
    command: [sleep, "86400"]
    networks: [inner]
  later:
    <<: *common
    command: [sleep, "86400"]
    profiles: [later]
    networks: {inner: {ipv4_address: 10.77.3.2}}
  alone:
    <<: *common
    command: [sleep, "86400"]
    network_mode: none
  vpn:
    <<: *common
    command: [vpn, client]
    cap_add: [NET_ADMIN]
    devices: [/dev/net/tun]
    networks: [inner]
    hostname: gate
    ports: ["8090:8080"]
    restart: always
    healthcheck: {test: [CMD, ping, -c1, -W1, 192.168.77.1], interval: 1s, retries: 30}
  app:
    <<: *common
    command: [sh, -c, "httpd -p 8080 -h /www; echo app runs; exec visit"]
    environment: [RELEASE]
    network_mode: service:vpn
    depends_on: {vpn: {condition: service_healthy}}
    restart: always
  helper:
    <<: *common
    command: [sh, -c, "echo helper >/tmp/who; echo helper runs; exec visit"]
    network_mode: service:vpn
    depends_on: {vpn: {condition: service_healthy}}

networks:
  inner: {ipam: {config: [{subnet: 10.77.3.0/24}]}}
