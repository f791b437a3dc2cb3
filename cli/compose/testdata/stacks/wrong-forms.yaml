services:
  web:
    image: nginx
    ports: [8000-8010:80-82, http]  #~ 13: ports: "8000-8010" is invalid: expected a range of 3 ports, as in the target #~ 30: target: "http" is invalid
    volumes: [data:/a:ro:z, "data::/b", data:/c:fast]  #~ 15: volumes: "data:/a:ro:z" is invalid #~ 29: volumes: "data::/b" is invalid #~ 41: the option "fast" has no effect
    restart: sometimes  #~ 5: `restart` works differently: it becomes deploy.restart_policy, if that is missing #~ 5: restart: "sometimes" is invalid
    tmpfs: /run:color=blue  #~ 5: the option "color=blue" has no effect
volumes: {data: }
