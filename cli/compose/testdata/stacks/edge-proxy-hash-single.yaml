services:
  proxy:
    image: traefik
    deploy:
      labels:
        users: admin:$1$q8eZFHjF  #~ 9: the variable q8eZFHjF is not set
