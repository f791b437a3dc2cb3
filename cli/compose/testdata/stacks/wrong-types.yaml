services:
  web:
    image: nginx
    deploy: {replicas: many, update_config: {delay: 10, order: sideways}}  #~ 14: replicas: "many" is invalid #~ 46: delay: "10" is invalid #~ 57: order: "sideways" is invalid
    healthcheck: {interval: 5 moons}  #~ 19: interval: "5 moons" is invalid
    ports: 80:80
    networks: {front: {ipv4_address: 10.0.0.300}}
  db: postgres  #~ 3: `image` is missing: it has no default; add it #~ 3: db is text here: expected a map
networks: {front: }
