name: django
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
    command: sh -c 'echo run >>jobs.log; /usr/bin/python3 manage.py migrate'
  web:
    <<: *usual
    command: /usr/bin/python3 -m gunicorn --bind :80 --workers 2 --graceful-timeout 1 shop.wsgi
    depends_on: {migrate: {condition: service_completed_successfully}}
    x-shoal-routes: ["django.test:80"]
