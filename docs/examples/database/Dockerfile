FROM debian:13-slim
RUN apt-get update \
 && apt-get install -y --no-install-recommends postgresql-17 patroni python3-etcd haproxy \
 && rm -rf /var/lib/apt/lists/* /var/lib/postgresql/17
