# A task that closes each connection at once. Only the last check of `shoal up` asks it.
name: dead
services:
  web:
    image: page
    command: nc -ll -p 80 -e true
    stop_grace_period: 0s
    deploy: {update_config: {monitor: 0s}}
    x-shoal-routes: [{host: dead.test, port: 80, auth: testers}]
secrets:
  testers: {file: ./staff.htpasswd}
