FROM localhost/debian
RUN apt-get update -qq && apt-get install -y -qq nginx-light >/dev/null && rm -rf /var/cache/apt/* /var/lib/apt/lists/*
RUN ln -sf /dev/stdout /var/log/nginx/access.log && ln -sf /dev/stderr /var/log/nginx/error.log
WORKDIR /var/www/html
RUN echo 'served by nginx' >index.html
WORKDIR /var/www/html
EXPOSE 80
STOPSIGNAL SIGQUIT
CMD ["nginx", "-g", "daemon off;"]
