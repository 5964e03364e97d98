# Traefik with TLS in front of two applications, with Redis and Prometheus. See README.md.

# A new task must be healthy before the old one stops. If it fails, the update is undone.
x-update: &update
  order: start-first
  failure_action: rollback
x-health: &health
  interval: 5s
  start_period: 2m
# A volume stays on its machine, and its service waits for that machine.
x-with-data: &with-data
  placement:
    constraints: [node.labels.web-data == true, node.role == manager]

services:
  traefik:
    image: ${TRAEFIK_IMAGE:-traefik:v3.7}
    command: [traefik]
    environment:
      TRAEFIK_ENTRYPOINTS_HTTPS_ADDRESS: ":443"
      TRAEFIK_ENTRYPOINTS_HTTPS_ASDEFAULT: "true"
      TRAEFIK_ENTRYPOINTS_HTTPS_HTTP_TLS: "true"
      TRAEFIK_PROVIDERS_SWARM_EXPOSEDBYDEFAULT: "false"
      TRAEFIK_PROVIDERS_SWARM_NETWORK: web_front
      TRAEFIK_PROVIDERS_FILE_FILENAME: /tls.yml
      # Traefik must close an idle connection before a stopping task does, or a POST sent at that moment fails.
      TRAEFIK_SERVERSTRANSPORT_FORWARDINGTIMEOUTS_IDLECONNTIMEOUT: 2s
      TRAEFIK_METRICS_PROMETHEUS: "true"
      TRAEFIK_GLOBAL_CHECKNEWVERSION: "false"
      TRAEFIK_GLOBAL_SENDANONYMOUSUSAGE: "false"
      # /ping is routed by the labels below, so a task is healthy only once it has read the swarm's routes.
      TRAEFIK_PING_MANUALROUTING: "true"
    ports: ["443:443"]
    networks: [front]
    volumes: [/var/run/docker.sock:/var/run/docker.sock]
    configs: [tls.yml]
    secrets: [cert.pem, key.pem]
    healthcheck:
      <<: *health
      test: [CMD, wget, -qO-, "http://127.0.0.1:8080/ping"]
    stop_grace_period: 20s
    deploy:
      mode: global
      placement:
        constraints: [node.role == manager]
      update_config: *update
      labels:
        traefik.enable: "true"
        traefik.swarm.lbswarm: "true"
        traefik.http.routers.ping.rule: Path(`/ping`)
        traefik.http.routers.ping.entrypoints: traefik
        traefik.http.routers.ping.service: ping@internal
        traefik.http.services.traefik.loadbalancer.server.port: "8080"
        prometheus.port: "8080"

  api:
    image: ${API_IMAGE:-localhost/web-api}
    command: [python3, /api.py]
    user: nobody
    environment:
      VERSION: ${VERSION:-1}
      REDIS_PASSWORD_FILE: /run/secrets/redis-password
    networks: [front, back]
    secrets: [redis-password]
    healthcheck:
      <<: *health
      test: [CMD, wget, -qO-, "http://127.0.0.1:8000/api/version"]
    deploy:
      replicas: 3
      update_config: *update
      rollback_config: { order: start-first }
      labels:
        traefik.enable: "true"
        traefik.swarm.lbswarm: "true"
        traefik.http.routers.api.rule: PathPrefix(`/api/`)
        traefik.http.services.api.loadbalancer.server.port: "8000"
        prometheus.port: "8000"

  site:
    image: ${NGINX_IMAGE:-nginx:1.26-alpine}
    command: [nginx, -c, /nginx.conf]
    stop_signal: SIGQUIT
    networks: [front]
    configs:
      - nginx.conf
      - { source: index.html, target: /srv/index.html }
    healthcheck:
      <<: *health
      test: [CMD, wget, -qO-, "http://127.0.0.1/"]
    deploy:
      replicas: 2
      update_config: *update
      rollback_config: { order: start-first }
      labels:
        traefik.enable: "true"
        traefik.swarm.lbswarm: "true"
        traefik.http.routers.site.rule: PathPrefix(`/`)
        traefik.http.services.site.loadbalancer.server.port: "80"

  redis:
    image: ${REDIS_IMAGE:-redis:8.0}
    command: [redis-server, /redis.conf]
    networks: [back]
    volumes: [redis:/data]
    configs: [redis.conf]
    secrets: [redis-password]
    deploy: *with-data

  prometheus:
    image: ${PROMETHEUS_IMAGE:-prom/prometheus:v2.42.0}
    entrypoint: [prometheus, --config.file=/prometheus.yml, --storage.tsdb.path=/prometheus]
    user: "0" # for the socket
    networks: [front]
    volumes: [prometheus:/prometheus, /var/run/docker.sock:/var/run/docker.sock]
    configs: [prometheus.yml]
    labels:
      prometheus.port: "9090"
    deploy: *with-data

networks:
  front: { name: web_front, attachable: true }
  back: { internal: true }

volumes:
  redis:
  prometheus:

secrets:
  cert.pem: { file: cert.pem }
  key.pem: { file: key.pem }
  redis-password: { file: redis-password }

configs:
  # A config cannot change, so each version of the page has a name of its own.
  index.html: { file: index.html, name: "web_index-${VERSION:-1}.html" }
  nginx.conf: { file: nginx.conf }
  prometheus.yml: { file: prometheus.yml }
  redis.conf: { file: redis.conf, template_driver: golang }
  tls.yml: { file: tls.yml }
