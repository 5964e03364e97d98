# PostgreSQL on every manager, with Patroni for failover and HAProxy in front. See docs/guides/database.md.
version: "3.8"

services:
  patroni:
    image: localhost/database:17
    command: [sh, /with-secrets, patroni, /etc/patroni.yml]
    user: postgres
    # A member keeps its name and its volume when its task is replaced.
    hostname: "{{.Node.Hostname}}"
    volumes:
      - data:/var/lib/postgresql
    configs:
      - { source: patroni, target: /etc/patroni.yml }
      - { source: with-secrets, target: /with-secrets }
      - { source: ready, target: /ready }
    secrets: [store, password, tls]
    # Updates wait until the member has caught up. Copying a large database may take hours, and repairs are Patroni's job.
    healthcheck:
      test: [CMD, bash, /ready]
      interval: 5s
      retries: 10000
    stop_grace_period: 1m
    deploy:
      mode: global
      endpoint_mode: dnsrr
      placement:
        constraints: [node.role == manager]
      update_config: { parallelism: 1, delay: 15s }

  proxy:
    image: localhost/database:17
    command: [/usr/sbin/haproxy, -W, -f, /etc/haproxy.cfg]
    user: haproxy
    configs:
      - { source: haproxy, target: /etc/haproxy.cfg }
    ports:
      - 5432:5432
    deploy:
      replicas: 2
      placement:
        max_replicas_per_node: 1

volumes:
  data:

configs:
  patroni: { file: patroni.yml }
  haproxy: { file: haproxy.cfg }
  with-secrets: { file: with-secrets }
  ready: { file: ready }

secrets:
  store: { external: true, name: "${STORE_SECRET:?name the secret that has the certificate}" }
  password: { external: true, name: db-password }
  tls: { external: true, name: db-tls }
