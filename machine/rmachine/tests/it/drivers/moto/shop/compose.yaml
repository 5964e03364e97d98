# A shop that stores orders in PostgreSQL. Its worker writes a receipt for each order into the shared uploads.
x-app: &app
  build: app
  init: true
  user: nobody
  env_file: app.env
  environment:
    PGHOST: postgres
    PGUSER: ${DB_USER}
    GREETING: ${GREETING:-${FALLBACK}}
    USER: ""

services:
  db:
    image: runtime
    container_name: postgres
    user: nobody
    command: [sh, /start]
    environment: { PGUSER: "${DB_USER}" }
    configs: [start]
    volumes: [pgdata:/data]
    ports: ["127.0.0.1:5432:5432"]
    shm_size: 96m
    mem_limit: 512m
    stop_signal: SIGINT
    restart: unless-stopped
    healthcheck: { test: "pg_isready -h 127.0.0.1", interval: 1s, start_period: 2m, start_interval: 1s }

  migrate:
    <<: *app
    command: [sh, /app/migrate]
    restart: "no"
    depends_on:
      db: { condition: service_healthy }

  web:
    <<: *app
    command: [sh, /app/serve]
    volumes: [./uploads:/uploads]
    secrets: [token]
    tmpfs: [/scratch]
    restart: unless-stopped
    stop_grace_period: 10s
    deploy: { replicas: 2 }
    healthcheck: { test: "wget -q -O /dev/null 127.0.0.1:8000/cgi-bin/version", interval: 2s, retries: 3, timeout: 10s }
    depends_on:
      migrate: { condition: service_completed_successfully }

  worker:
    <<: *app
    command: [sh, /app/work]
    volumes: [./uploads:/uploads]
    restart: unless-stopped
    depends_on:
      migrate: { condition: service_completed_successfully }

  proxy:
    image: runtime
    init: true
    command: [httpd, -f, -p, "80", -h, /srv]
    volumes: [./proxy.conf:/etc/proxy.conf:ro, ./public:/srv:ro]
    ports: ["8080:80"]
    restart: unless-stopped
    depends_on:
      web: { condition: service_healthy }

configs:
  start:
    content: |
      [ -e /data/pg/PG_VERSION ] || initdb -N -A trust -U "$$PGUSER" -D /data/pg
      echo 'host all all all trust' > /data/pg/pg_hba.conf
      exec postgres -D /data/pg -h '*' -k /tmp -c fsync=off -c jit=off

secrets:
  token: { environment: TOKEN }

volumes:
  pgdata:
