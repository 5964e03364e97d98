services:
  web:
    command: [httpd, -f]
    environment: [PLAIN=other, ADDED=1, EMPTY=now, NUMBER=]
    ports: ["8081:81", "8082:82"]
    logging: { options: { max-size: 2m } }
    networks: { front: { aliases: [site] } }
    secrets: [{ source: password, target: renamed }]
    deploy: { labels: { more: x }, replicas: 1 }
  everything:
    entrypoint: /bin/sh -ec
    tty: false
    init: false
    user: ""
    cap_add: [SYS_TIME]
    dns: [10.0.0.4]
    extra_hosts: { b: 10.0.0.5 }
    ulimits: { nofile: 30 }
    healthcheck: { test: [CMD, "true"], retries: 5 }
    logging: { driver: local }
    volumes: ["kept:/data", "/more"]
    deploy:
      placement: { constraints: [node.platform.os == linux] }
      resources: { limits: { memory: 60M } }
      update_config: { parallelism: 2 }
  agent:
    deploy: { restart_policy: { delay: 0s, max_attempts: 0 } }
volumes:
  nfs: { driver_opts: { type: tmpfs } }
