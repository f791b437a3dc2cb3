services:
  included:
    image: 127.0.0.1:1/probe:1
    pull_policy: never
    environment: {WHO: included, FIRST: variables; contents /file, OWN: $OWN}
    volumes: ["./file:/file:ro", {type: bind, source: "${OUT}", target: /out, bind: {x-shoal-data: none}}]
    deploy: {update_config: {monitor: 0s}}
