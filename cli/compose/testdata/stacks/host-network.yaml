services:
  agent: {image: agent, network_mode: host, pid: host}  #~ 25: `network_mode` works differently
  probe: {image: probe, networks: [host]}
networks: {host: {external: true, name: host}}
