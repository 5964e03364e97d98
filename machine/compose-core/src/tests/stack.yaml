# A stack file that Docker's client and Compose read alike, with every key that both know.
services:
  web:
    image: web:1
    command: serve --title 'a $$b'
    entrypoint: [/init, -v]
    environment: { B: "2", A: "{{.Task.Slot}}" }
    hostname: front
    cap_add: [net_admin]
    cap_drop: [ALL]
    dns: [192.0.2.2, 192.0.2.1]
    dns_search: example.org
    extra_hosts: ["z:192.0.2.9", "a:192.0.2.8"]
    healthcheck: { test: check, interval: 90s, timeout: 2s, retries: 4, start_period: 1m, start_interval: 1s }
    init: true
    labels: { team: shop }
    logging: { driver: local, options: { max-size: 1m } }
    networks: { front: { aliases: [www] }, outside: {} }
    ports: ["8080:80", "53:53/udp", "9000", "70-71:60-61"]
    read_only: true
    stdin_open: true
    stop_grace_period: 20s
    stop_signal: SIGINT
    sysctls: { net.core.somaxconn: 9 }
    tty: true
    ulimits: { nproc: 5, nofile: { soft: 1, hard: 2 } }
    user: "33"
    working_dir: /app
    volumes: ["/etc/localtime:/etc/localtime:ro", "shared:/shared:ro"]
    configs: [site, { source: theirs, target: /etc/theirs, uid: "1", gid: "2", mode: 0440 }]
    secrets: [token]
    deploy:
      replicas: 3
      labels: { public: "yes" }
      placement: { constraints: [node.role==worker], preferences: [{ spread: node.labels.zone }] }
      resources:
        limits: { cpus: "0.57", memory: 512M, pids: 99 }
        reservations: { cpus: "0.1", memory: 64M, generic_resources: [{ discrete_resource_spec: { kind: ssd, value: 1 } }] }
  db:
    image: db
    restart: on-failure:3
    volumes:
      - data:/data:nocopy
      - /srv/archive:/archive
      - /scratch
      - { type: tmpfs, target: /tmp, tmpfs: { size: 1000000 } }
    deploy:
      endpoint_mode: dnsrr
      update_config: { delay: 5s, failure_action: rollback, max_failure_ratio: 0.5, monitor: 9s }
      rollback_config: { parallelism: 0, order: stop-first }
  agent:
    image: agent
    healthcheck: { disable: true }
    ports: [{ target: 1, published: 2, mode: host }]
    deploy: { mode: global, restart_policy: { condition: any, delay: 1s, max_attempts: 2, window: 1m } }
  report:
    image: report
    deploy: { mode: replicated-job, replicas: 2, placement: { max_replicas_per_node: 1 } }
  worker:
    image: worker
networks:
  front: { attachable: true, internal: true, driver_opts: { encrypted: "" }, ipam: { config: [{ subnet: 10.9.0.0/24 }] } }
  outside: { external: true }
volumes:
  data: { labels: { kind: db } }
  shared: { name: common, driver: local, driver_opts: { type: nfs, device: ":/x" } }
configs:
  site: { file: site.conf, labels: { a: b } }
  theirs: { external: true }
secrets:
  token: { file: site.conf }
