# A site that gets a password in a later release. The test sets GUARD to a further key of its route.
name: staging
services:
  web:
    image: page
    command: [sh, -c, 'echo $$RELEASE >/www/release; exec serve']
    environment: [RELEASE]
    stop_grace_period: 0s
    deploy: {update_config: {monitor: 0s}, rollback_config: {monitor: 0s}}
    x-shoal-routes: ["host=staging.test,port=80${GUARD:-}"]
secrets:
  testers: {file: ./staff.htpasswd}
