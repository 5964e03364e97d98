version: "3.13"
x-base: &base
  image: ${IMAGE:-busybox}
  stop_grace_period: 0s
  logging: &logging
    driver: json-file
    options: { max-size: 1m, max-file: 2 }
services:
  web:
    <<: *base
    command: httpd -f -p '80' -h "/etc"
    ports: ["8081:80", "9000-9001:90-91/udp"]
    secrets: [password]
    configs: [{ source: page, target: /etc/index.html, mode: 0440, uid: "7" }]
    networks:
      front: { aliases: [www] }
      back:
    environment:
      PLAIN: text
      NUMBER: 1.50
      OCTAL: 010
      WORD: yes
      EMPTY: ""
      GREETING:
      ABSENT:
      PRICE: $$5 ${GREETING}-$GREETING ${UNSET-a} ${EMPTY:-b} ${EMPTY-c}
    env_file: app.env
    deploy:
      replicas: ${REPLICAS:-2}
      labels: [tier=front]
  everything:
    <<: *base
    entrypoint: [sh, -c]
    command: ["sleep 1000"]
    hostname: "{{.Node.Hostname}}"
    user: "1:2"
    working_dir: /tmp
    init: true
    tty: true
    stdin_open: true
    read_only: true
    stop_signal: SIGINT
    oom_score_adj: 5
    restart: on-failure:3
    depends_on: [web]
    container_name: ignored
    cap_add: [net_admin, CAP_CHOWN]
    cap_drop: [ALL, NET_ADMIN]
    dns: 10.0.0.1
    dns_search: [b.test, a.test]
    extra_hosts: ["z:10.0.0.2", "a=10.0.0.3", "six:[::1]"]
    labels: { a: 1, b: }
    sysctls: [net.core.somaxconn=100]
    ulimits: { nproc: 100, nofile: { soft: 10, hard: 20 } }
    healthcheck: { test: exit 0, interval: 1m30s, timeout: 2s, retries: 2, start_period: 1s, start_interval: 2s }
    networks: [outside, default]
    secrets: [{ source: shared, target: other, gid: "3" }, password]
    ports:
      - { target: 53, published: 5353, protocol: udp, mode: host }
      - { target: 54 }
      - 55
      - 7000-7001:56
    volumes:
      - data:/data:nocopy
      - ./app.env:/app.env:ro,rslave
      - ~/x:/home
      - /anonymous
      - nfs:/nfs:z
      - kept:/kept
      - { type: tmpfs, target: /scratch, tmpfs: { size: 1000000 } }
      - { type: bind, source: ../up, target: /up, read_only: true }
      - { type: volume, source: data, target: /part, volume: { subpath: a } }
    deploy:
      replicas: 0
      labels: [rmachine.volumes=ignore]
      endpoint_mode: VIP
      placement:
        constraints: [node.role == manager]
        preferences: [{ spread: node.labels.zone }]
        max_replicas_per_node: 2
      resources:
        limits: { cpus: "0.57", memory: 50M, pids: 10 }
        reservations:
          cpus: "0.1"
          memory: 10m
          generic_resources: [{ discrete_resource_spec: { kind: gpu, value: 2 } }]
      update_config: { delay: 3s, order: start-first, failure_action: rollback, max_failure_ratio: 0.3 }
      rollback_config: { parallelism: 0, monitor: 1s }
  agent:
    <<: *base
    command: sleep 1000
    networks: [host]
    healthcheck: { disable: true }
    deploy:
      mode: global
      restart_policy: { condition: on-failure, delay: 1s, max_attempts: 3, window: 1m }
  job:
    image: busybox
    deploy: { mode: replicated-job, replicas: 0 }
networks:
  front:
    attachable: true
    labels: { a: b }
    driver_opts: { com.docker.network.driver.mtu: 1400 }
    ipam: { config: [{ subnet: 10.88.0.0/24 }] }
  back: { name: backend, internal: true }
  unused:
  outside: { external: true }
  host: { external: { name: host } }
volumes:
  data:
  nfs: { driver: local, driver_opts: { type: nfs, o: addr=10.0.0.9, device: ":/x" }, labels: [a=b] }
  kept: { external: true, name: elsewhere }
secrets:
  password: { file: ./app.env, labels: { a: b } }
  shared: { external: true }
configs:
  page: { file: app.env, name: page-1, template_driver: golang }
