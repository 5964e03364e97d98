x-checked: &checked
  interval: 60s
  timeout: 60s
  start_period: 5m
  start_interval: 3s

services:
  web:
    build: web
    ports: ["127.0.0.1:${PORT}:8080"]
    volumes: ["./public:/srv/public:ro"]
    networks: [front]
    depends_on:
      app: {condition: service_healthy}
    healthcheck:
      <<: *checked
      test: [CMD, bash, -c, ": </dev/tcp/localhost/8080"]

  app:
    build: app
    restart: unless-stopped
    read_only: true
    tmpfs: [/tmp]
    cap_drop: [ALL]
    environment:
      DATABASE_URL: postgresql://postgres@db/postgres
      REDIS_URL: redis://cache
    networks: [front, back]
    depends_on:
      db: {condition: service_healthy}
      cache: {condition: service_healthy}
    healthcheck:
      <<: *checked
      test: [CMD, bash, -c, ": </dev/tcp/localhost/8000"]

  db:
    image: debian-shop
    user: postgres
    command: >-
      /usr/lib/postgresql/17/bin/postgres -D /etc/postgresql/17/main
      -c listen_addresses=* -c hba_file=/pg_hba.conf -c jit=off
    stop_signal: SIGINT
    stop_grace_period: 1m
    shm_size: 128mb
    configs: [pg_hba.conf]
    volumes: ["orders:/var/lib/postgresql"]
    networks: [back]
    healthcheck:
      <<: *checked
      test: /usr/lib/postgresql/17/bin/pg_isready --timeout 30

  cache:
    image: debian-shop
    user: redis
    command: [redis-server, --protected-mode, "no", --save, ""]
    networks: [back]
    healthcheck:
      <<: *checked
      test: [CMD, redis-cli, ping]

configs:
  pg_hba.conf:
    content: |
      local all all peer
      host all all samenet trust

networks:
  front:
  back:
    internal: true

volumes:
  orders:
