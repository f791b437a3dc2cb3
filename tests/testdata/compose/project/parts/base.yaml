services:
  bare:
    volumes: [{type: bind, source: "${OUT}", target: /out, bind: {propagation: rprivate, x-shoal-data: none}}]
    deploy: {update_config: {monitor: 0s}}
  probe:
    extends: bare
    image: 127.0.0.1:1/probe:1
    pull_policy: never
