FROM debian-shop
RUN chown www-data /var/lib/nginx \
    && ln -sf /dev/stdout /var/log/nginx/access.log \
    && ln -sf /dev/stderr /var/log/nginx/error.log
COPY nginx.conf /etc/nginx/
USER www-data
STOPSIGNAL SIGQUIT
CMD ["nginx", "-g", "daemon off;"]
