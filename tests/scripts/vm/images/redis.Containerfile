FROM localhost/debian
RUN apt-get update -qq && apt-get install -y -qq redis-server >/dev/null && rm -rf /var/cache/apt/* /var/lib/apt/lists/*
USER redis
WORKDIR /var/lib/redis
VOLUME /var/lib/redis
EXPOSE 6379
# It writes its data only once a day, and at an orderly end.
CMD ["redis-server", "--protected-mode", "no", "--save", "86400", "1"]
