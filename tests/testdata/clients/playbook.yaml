# Variables: state (present or absent) and greeting. Many values are spelled as Shoal would not spell them.
- hosts: localhost
  connection: local
  gather_facts: false
  vars:
    ansible_python_interpreter: /usr/bin/python3
  tasks:
    - name: The service goes before what it uses
      when: state == "absent"
      community.docker.docker_swarm_service: { name: web, state: absent }
    - community.docker.docker_network:
        name: blue
        state: "{{ state }}"
        driver: overlay
        attachable: true
        driver_options: { com.docker.network.driver.mtu: 1400 }
        ipam_config: [{ subnet: 10.80.0.0/24 }]
        labels: { team: shop }
    - community.docker.docker_secret: { name: key, data: canary, state: "{{ state }}" }
    - community.docker.docker_config: { name: motd, data: welcome, state: "{{ state }}" }
    - when: state == "present"
      community.docker.docker_node: { hostname: w1, labels: { zone: a } }
    - when: state == "present"
      community.docker.docker_swarm_service:
        name: web
        image: page
        command: serve
        replicas: 2
        env: { GREETING: "{{ greeting }}", AGE: "3" }
        labels: { team: shop }
        container_labels: { tier: front }
        networks: [{ name: blue, aliases: [www] }]
        secrets: [{ secret_name: key }]
        configs: [{ config_name: motd, filename: /etc/motd, mode: 0440 }]
        publish: [{ published_port: 8080, target_port: 80 }]
        mounts: [{ type: tmpfs, target: /cache, tmpfs_size: 1M }]
        hosts: { db: 10.80.0.200 }
        cap_add: [CAP_NET_ADMIN]
        healthcheck: { test: [CMD, "true"], interval: 1s }
        limits: { cpus: 0.5, memory: 64M }
        logging: { driver: json-file, options: { max-size: 10m } }
        placement: { constraints: [node.labels.zone == a] }
        restart_config: { condition: on-failure, delay: 1s }
        update_config: { parallelism: 2, order: start-first, monitor: 1s }
        stop_grace_period: 2s
