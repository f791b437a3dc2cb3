# Every key that Shoal accepts is here, or in ../excused.txt. See ../probe.sh for WHO, FIRST, ALWAYS and AT_START.
version: "3.8"
name: shop
include: [{path: parts/included.yaml, project_directory: parts/elsewhere, env_file: parts/included.env}]
x-probe: &probe {extends: {file: parts/base.yaml, service: probe}}
x-on-m1: &on-m1 {placement: {constraints: [node.hostname==m1]}}
services:
  plain:
    <<: *probe
    environment:
      WHO: plain
      AT_START: echo printed; exec 2>/dev/null
      FIRST: >-
        process; variables; host_name; links; namespaces pid ipc net uts; count pair;
        names plain web WEB www front linked box pair inner web.shop_default shop-pair-1
    links: ["web:linked"]
    depends_on: [pair, tuned, inner]
    ports: ["8090:80"]
    logging: {driver: json-file, options: {max-size: 1m}}
    deploy: *on-m1
  variables:
    <<: *probe
    command: replaced
    working_dir: /etc
    env_file: [parts/usual.env, {path: parts/raw.env, format: raw}, {path: none.env, required: false}]
    environment:
      WHO: variables
      FIRST: variables; arguments; say directory pwd
      OVERRIDDEN: key
      MERGED: base
      BOTH:
      UNSET:
      DEFAULTS: ${EMPTY:-a} ${EMPTY-b} ${NONE:-${WORD}} ${WORD:+c} $$WORD
      PROJECT: ${COMPOSE_PROJECT_NAME}
      BRACES: "{{x}}"
      FLAG: true
      CAPITAL: True
      WORD_YES: yes
      DECIMAL: 1.10
      OCTAL: 022
  tuned:
    <<: *probe
    environment: {WHO: tuned, FIRST: process; host_name; tuning; limits; modes /dev/other; tmpfs /run /small /long}
    entrypoint: [/bin/probe, own]
    user: app
    group_add: [mail, "77"]
    working_dir: /new/place
    hostname: box
    init: true
    tty: true
    stdin_open: true
    read_only: true
    security_opt: ["no-new-privileges:true"]
    shm_size: 8m
    tmpfs: [/run, "/small:size=1m,mode=700,uid=1000,exec"]
    volumes: [{type: tmpfs, target: /long, tmpfs: {size: 2m, mode: 0750}}]
    devices: [{source: /dev/zero, target: /dev/other, permissions: r}]
    sysctls: {net.core.somaxconn: 777}
    ulimits: {core: 0, nofile: {soft: 500, hard: 600}}
    oom_score_adj: 900
    cpuset: "0"
    cpus: 0.9
    mem_limit: 64m
    cpu_shares: 8192
    pids_limit: 90
    dns: 127.0.0.1
    dns_opt: ["attempts:1"]
    dns_search: shop.test
    extra_hosts: ["nas:10.77.9.9"]
    stop_signal: SIGUSR1
    labels: {of: key}
    label_file: parts/labels
    deploy: *on-m1
  # It listens at its own name, and its check asks there.
  web:
    <<: *probe
    environment: {WHO: web, ROUND: $ROUND, AT_START: "listen=$$(resolved web):80", ALWAYS: say round echo $$ROUND}
    container_name: front
    networks: {default: {aliases: [www]}}
    expose: [80]
    healthcheck: {test: "wget -qO- http://web/", interval: 1s, timeout: 5s, retries: 9, start_period: 30s}
    deploy: {placement: {constraints: [node.hostname==w1]}}
  migrate:
    <<: *probe
    environment: {WHO: migrate, AT_START: "sleep 0.5; touch /out/migrated; exit"}
  follower:
    <<: *probe
    environment: {WHO: follower, AT_START: 'event "$$(names web), migrated: $$(can test -e /out/migrated)"', FIRST: links; names inner far}
    depends_on:
      web: {condition: service_healthy, restart: true}
      migrate: {condition: service_completed_successfully}
      inner: {condition: service_started}
      inactive: {condition: service_started, required: false}
    networks: [default, back, outside]
    ports:
      - 8080:80
      - {name: http, target: 80, published: "8081", host_ip: 127.0.0.1, protocol: tcp, mode: ingress, app_protocol: http}
  pair:
    <<: *probe
    environment: {WHO: pair, FIRST: limits; count pair}
    scale: 2
    deploy:
      replicas: 2
      mode: replicated
      endpoint_mode: vip
      resources: {limits: {cpus: "0.8", memory: 48M, pids: 80}}
  inner:
    <<: *probe
    environment: {WHO: inner, FIRST: links; names web; process; contents /sys/class/net/eth0/mtu}
    networks: [back]
    cap_drop: [ALL]
    cap_add: [CHOWN]
    command: []
    healthcheck: {test: "false", disable: true}
  store:
    <<: *probe
    environment:
      WHO: store
      ROUND: $ROUND
      AT_START: mark /m/named /m/path /m/unnamed /declared /absolute /outside /etc
      FIRST: files /m/* /absolute /device/file
      ALWAYS: contents /m/*/mark /declared/mark /absolute/mark /outside/mark /etc/mark
    restart: always
    volumes:
      - named:/m/named
      - {type: volume, source: renamed, target: /m/nocopy, volume: {nocopy: true}}
      - ./data:/m/path
      - /m/unnamed
      - /run/missing/directory:/absolute
      - {type: bind, source: /run/made, target: /m/made, consistency: cached, bind: {create_host_path: true}}
      - outside:/outside
      - device:/device
  reader:
    <<: *probe
    environment:
      WHO: reader
      FIRST: files /scripts/run; mounts /scripts /named /app.conf; contents /named
      ALWAYS: contents /app.conf
    depends_on: [store]
    volumes: ["./scripts:/scripts", "${PWD}/app.conf:/app.conf:ro", {type: volume, source: named, target: /named, read_only: true}]
  secrets:
    <<: *probe
    environment: {WHO: secrets, FIRST: files /run/secrets/* /text /etc/variable /script, ALWAYS: contents /run/secrets/file}
    secrets: [file, variable, {source: variable, target: owned, uid: "7", gid: "8", mode: 0400}]
    configs: [text, script, {source: variable, target: /etc/variable, uid: "7", gid: "8", mode: 0440}]
  never:
    <<: *probe
    environment:
      WHO: never
      AT_START: listen=
      FIRST: namespaces pid ipc net uts; host_name; mounts /sys
    restart: "no"
    network_mode: host
    pid: host
    ipc: host
    uts: host
    deploy: *on-m1
  # It does not end at its signal, and has keys that Shoal ignores.
  policy:
    <<: *probe
    environment:
      WHO: policy
      AT_START: trap 'event TERM; sleep 6; event late' TERM
      FIRST: say domain grep -c shop.test /proc/sys/kernel/domainname; say "fixed address" eval 'addresses | grep -c -e 10.77.2.2/ -e ::99/'
    stop_grace_period: 2s
    deploy: {restart_policy: {condition: on-failure, delay: 1s, max_attempts: 3, window: 10s}}
    profiles: ["on"]
    domainname: shop.test
    networks: {back: {ipv4_address: 10.77.2.2, ipv6_address: "fd77::99"}, outside: {aliases: [far]}}
  built:
    extends: {file: parts/base.yaml, service: bare}
    build: {context: app, args: [WORD]}
    environment: {WHO: built, FIRST: variables}
  inactive:
    <<: *probe
    environment: {WHO: inactive}
    profiles: ["off"]
networks:
  back:
    driver: bridge
    driver_opts: {com.docker.network.driver.mtu: "1300"}
    internal: true
    attachable: true
    enable_ipv6: true
    labels: {of: key}
    ipam:
      driver: default
      config:
        - {subnet: 10.77.0.0/16, ip_range: 10.77.1.0/24, gateway: 10.77.0.9, aux_addresses: {other: 10.77.1.1}}
        - {subnet: "fd77::/64"}
  outside: {external: true, name: outside}
volumes:
  named: {labels: {of: key}}
  renamed: {name: given-name}
  outside: {external: true}
  device: {driver: local, driver_opts: {type: none, o: bind, device: $DEVICE}}
secrets:
  file: {file: word.txt, name: given-name}
  variable: {environment: WORD}
configs:
  text: {content: "a $WORD", name: given-name}
  script: {file: scripts/run}
  variable: {environment: WORD}
