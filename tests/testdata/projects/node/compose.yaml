name: node
x-usual: &usual
  image: demo
  pull_policy: never
  working_dir: /code
  stop_grace_period: 2s
  # The containers get this machine's programs.
  volumes: [".:/code", "/usr:/usr:ro", "/lib:/lib:ro", "/lib64:/lib64:ro"]
  deploy: {placement: {constraints: [node.hostname==w1]}}
services:
  migrate:
    <<: *usual
    command: sh -c 'echo run >>jobs.log; /usr/local/lib/node-26/node migrate.js'
  web:
    <<: *usual
    command: /usr/local/lib/node-26/node server.js
    depends_on: {migrate: {condition: service_completed_successfully}}
    x-shoal-routes: ["node.test:80"]
