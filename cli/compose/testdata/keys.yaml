# Every key of the table, each with a value that has an effect. The test `every_key_has_an_effect_or_is_reported` removes
# them one by one, and expects another project or other diagnostics.
version: "3.8"
name: every
include:
  - path: keys/included.yaml
    project_directory: keys/elsewhere
    env_file: keys/included.env
models: {llm: {model: ai/smollm2}}
services:
  web:
    image: nginx
    annotations: {a: b}
    attach: false
    blkio_config: {weight: 10}
    build: .
    cap_add: [NET_ADMIN]
    cap_drop: [ALL]
    cgroup: host
    cgroup_parent: parent
    cgroupns_mode: host
    command: nginx -g "daemon off;"
    configs: [{source: file, target: /file, uid: "1", gid: "2", mode: 0440, x-shoal-on-change: SIGHUP}]
    container_name: front
    cpu_count: 1
    cpu_percent: 1
    cpu_period: 1
    cpu_quota: 1
    cpu_rt_period: 1
    cpu_rt_runtime: 1
    cpu_shares: 1
    cpuset: "0"
    credential_spec: {file: f}
    depends_on: {db: {condition: service_healthy, required: false, restart: true}}
    deploy:
      endpoint_mode: dnsrr
      labels: {a: b}
      mode: replicated
      placement:
        constraints: [node.role==manager]
        max_replicas_per_node: 1
        x-shoal-rebalance: true
        preferences: [{spread: node.labels.zone}]
      replicas: 2
      resources:
        limits: {cpus: "0.5", memory: 50M, pids: 100}
        reservations:
          cpus: 0.25
          devices: [{capabilities: [gpu]}]
          generic_resources: [{discrete_resource_spec: {kind: gpu, value: 2}}]
          memory: 20M
      restart_policy: {condition: on-failure, delay: 5s, max_attempts: 3, window: 120s}
      rollback_config: &policy
        delay: 10s
        failure_action: continue
        max_failure_ratio: 0.3
        monitor: 60s
        order: start-first
        parallelism: 2
        x-shoal-timeout: 1m
      update_config: *policy
      x-shoal-replace-after: 2m
      x-shoal-schedule: "0 3 * * *"
    develop: {watch: [{path: src, action: rebuild}]}
    device_cgroup_rules: ["c 1:3 mr"]
    devices: [{source: /dev/fuse, target: /dev/fuse2, permissions: r}]
    dns: 8.8.8.8
    dns_opt: [use-vc]
    dns_search: example.com
    domainname: example.com
    entrypoint: /run.sh
    env_file: [{path: keys/raw.env, format: raw}, {path: keys/none.env, required: false}]
    environment: {A: b}
    expose: [3000]
    external_links: [redis]
    extra_hosts: ["somehost:162.242.195.82"]
    gpus: all
    group_add: [mail]
    healthcheck: {test: exit 0, interval: 1s, timeout: 1s, retries: 5, start_period: 1s, start_interval: 1s}
    hostname: web
    init: true
    ipc: host
    isolation: process
    label_file: keys/labels
    labels: {c: d}
    links: [db:database]
    logging: {driver: json-file, options: {max-size: 1m}}
    mac_address: 02:42:ac:11:65:43
    mem_swappiness: 1
    memswap_limit: 1g
    models: [llm]
    networks:
      front:
        aliases: [www]
        driver_opts: {a: b}
        gw_priority: 1
        interface_name: eth0
        ipv4_address: 10.0.9.9
        ipv6_address: fd00::9
        link_local_ips: [169.254.8.8]
        mac_address: 02:42:ac:11:65:44
        priority: 1
    oom_kill_disable: true
    oom_score_adj: 100
    pid: host
    platform: linux/amd64
    ports:
      - {target: 80, published: 8080, host_ip: 127.0.0.1, protocol: udp, mode: host, name: http, app_protocol: http}
    post_start: [{command: "true"}]
    pre_start: [{command: "true"}]
    pre_stop: [{command: "true"}]
    privileged: true
    provider: {type: cloud}
    pull_policy: always
    pull_refresh_after: 24h
    read_only: true
    runtime: runc
    secrets: [{source: file, target: /file, uid: "1", gid: "2", mode: 0440, x-shoal-on-change: none}]
    security_opt: [no-new-privileges]
    shm_size: 64m
    stdin_open: true
    stop_grace_period: 20s
    stop_signal: SIGUSR1
    storage_opt: {size: 1G}
    sysctls: {net.core.somaxconn: 1024}
    tmpfs: /run:size=64m
    tty: true
    ulimits: {nproc: 65535, nofile: {soft: 20000, hard: 40000}}
    use_api_socket: true
    user: "1000"
    userns_mode: auto
    uts: host
    volumes:
      - {type: volume, source: data, target: /data, read_only: true, volume: {nocopy: true, subpath: a, labels: {a: b}}}
      - type: bind
        source: ./src
        target: /src
        consistency: cached
        bind: {create_host_path: true, propagation: rslave, recursive: disabled, selinux: z, x-shoal-data: shared, x-shoal-send: all}
      - {type: tmpfs, target: /tmp, tmpfs: {size: 10m, mode: 01777, x-shoal-exec: true, x-shoal-uid: 7, x-shoal-gid: 7}}
      - {type: volume, target: /image, image: {subpath: a}}
    volumes_from: [db]
    working_dir: /code
    x-shoal-docker-api: read
    x-shoal-allow-from: ["db:80"]
    x-shoal-allow-to: ["203.0.113.0/24:443"]
    x-shoal-disposable: [/app/cache]
    x-shoal-keep: [/app/jobs]
    x-shoal-resolve-early: true
    x-shoal-gives-up: [old]
    x-shoal-routes: ["shop.example.com/api:8000"]
    x-shoal-snapshots: {every: 1h, keep: 7d, before: sync, recover-after: 10m}
  db:
    extends: {file: keys/base.yaml, service: base}
    cpus: 0.5
    healthcheck: {disable: true}
    mem_limit: 1g
    mem_reservation: 512m
    network_mode: host
    pids_limit: 100
    restart: unless-stopped
    scale: 2
  agent:
    image: busybox
    deploy: {mode: global}
  extra:
    image: busybox
    profiles: [extra]
networks:
  front:
    attachable: true
    driver: macvlan
    driver_opts: {encrypted: ""}
    enable_ipv4: false
    enable_ipv6: true
    internal: true
    ipam:
      config: [{subnet: 10.0.9.0/24, ip_range: 10.0.9.0/25, gateway: 10.0.9.1, aux_addresses: {host: 10.0.9.2}}]
      driver: custom
      options: {a: b}
    labels: {a: b}
    x-shoal-policy: enforce
    x-shoal-hosts: ["db=192.0.2.10"]
  outside: {external: true, name: shared}
volumes:
  data:
    driver: local
    driver_opts: {type: nfs}
    labels: {a: b}
    x-cluster-spec: {group: g}
  outside: {external: true, name: shared}
secrets:
  file: {file: key.pem, labels: {a: b}, template_driver: golang, driver: vault, driver_opts: {a: b}}
  variable: {environment: KEY}
  outside: {external: true, name: shared}
configs:
  file: {file: app.conf, labels: {a: b}, template_driver: golang}
  text: {content: "a: b"}
  variable: {environment: KEY}
  outside: {external: true, name: shared}
